//! The link states (interface reports) of all members, and which members have acknowledged this node's link states. Pure.
//!
//! A dead member's link states are kept: they still identify the LAN of the VIPs in its subnets.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::forwarding::{Exclusion, Forwarding, KeptFlows};
use ferrolb_api::hand_back::Report;

use super::link_state::{LinkState, Reachability, Steering, Update};
use crate::member_report::{MemberReport, Reports};
use crate::ownership::message::NodeName;

/// A node's interface report that is fewer than this many versions behind the stored one was reordered in transit. A report further behind
/// comes from a restarted agent.
const MAX_REORDERING: u64 = 1024;
/// How many times the retransmission delay of an interface report doubles. Older releases never acknowledge updates.
const MAX_BACKOFF_EXPONENT: u32 = 6;
/// After this many interface reports to a member that has sent none, the member is assumed to run an older release.
const COPIES_BEFORE_REPORT: u32 = 3;

/// An interface of another member.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemoteLink<'a> {
    pub member: &'a NodeName,
    pub link: &'a LinkState,
    /// The remote node is alive and its interface is up, so the interface can answer probes.
    pub is_up: bool,
}

/// The state that this node reports in an [`Update`]: its readiness for direct server return (DSR), its default forwarding method, the DSR
/// flows that it still serves for other nodes, and its bit mask of BGP routers.
pub(crate) type OwnSteering = (Steering, Forwarding, Option<KeptFlows>, u64);

#[derive(Debug, Default)]
struct Member {
    is_alive: bool,
    /// The member's agent is responding, or is briefly away.
    is_live: bool,
    /// Whether the member accepts direct forwarding. `Ready` survives an agent restart, but not a node failure.
    steering: Steering,
    /// Whether the node last reported that it accepts packets sent by direct forwarding (direct server return).
    is_ready: bool,
    /// The direct server return flows that the node still serves although their hash buckets now map to other nodes. Remains valid while
    /// the node's agent restarts, because its kernel keeps serving the flows.
    kept: Option<KeptFlows>,
    hand_back: Report,
    report: Option<MemberReport>,
    routers: u64,
    forwarding: Forwarding,
    version: Option<u64>,
    links: Vec<LinkState>,
    /// The version of this node's interface reports that the member has acknowledged.
    acked: Option<u64>,
    copies: u32,
    next_copy: u64,
}

#[derive(Debug)]
pub(super) struct Database {
    version: u64,
    own: Vec<LinkState>,
    /// The version of this node's report to other nodes in which its list of interfaces last changed.
    own_since: u64,
    steering: OwnSteering,
    members: BTreeMap<NodeName, Member>,
}

impl Database {
    /// Creates an empty link-state database. The initial `version` must be random.
    pub(super) fn new(version: u64) -> Self {
        Self {
            version,
            own: Vec::new(),
            own_since: version,
            steering: Default::default(),
            members: BTreeMap::new(),
        }
    }

    /// Sets the other members, and drops the interface reports of removed ones.
    pub(super) fn set_members(&mut self, others: &BTreeSet<&NodeName>) {
        self.members.retain(|name, _| others.contains(name));
        for &name in others {
            self.members.entry(name.clone()).or_default();
        }
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Sets the members whose agents are responding. Returns true if the set changed.
    pub(super) fn set_alive(&mut self, alive: &BTreeSet<NodeName>) -> bool {
        let mut changed = false;
        for (name, m) in &mut self.members {
            if m.is_alive != alive.contains(name) {
                m.is_alive = !m.is_alive;
                m.copies = 0;
                m.next_copy = 0;
                changed = true;
            }
        }
        changed
    }

    /// Sets the members whose agents are responding or briefly away. Returns true if the set changed.
    pub(super) fn set_live(&mut self, is_live: impl Fn(&NodeName) -> bool) -> bool {
        let mut changed = false;
        for (name, m) in self
            .members
            .iter_mut()
            .filter(|(name, m)| m.is_live != is_live(name))
        {
            m.is_live = is_live(name);
            changed = true;
            if !m.is_live && m.steering == Steering::Ready {
                // A failed node may reboot and lose its direct forwarding rules, so treat it as not ready until it reports again.
                m.steering = Steering::Starting;
                m.acked = None;
            }
        }
        changed
    }

    /// The other members, each with the reason, if any, why it cannot be a target of direct forwarding.
    pub(super) fn exclusions(&self) -> impl Iterator<Item = (&NodeName, Option<Exclusion>)> {
        self.members
            .iter()
            .map(|(name, m)| match (m.is_live, m.steering) {
                (true, Steering::Ready) => (name, None),
                (true, Steering::Unsupported) => (name, Some(Exclusion::Unsupported)),
                _ => (name, Some(Exclusion::Silent)),
            })
    }

    /// The other nodes whose agents are running and report that they are ready for direct forwarding (direct server return).
    pub(super) fn current(&self) -> impl Iterator<Item = &NodeName> {
        let is_current = |m: &Member| m.is_alive && m.is_ready && m.steering == Steering::Ready;
        self.members
            .iter()
            .filter_map(move |(name, m)| is_current(m).then_some(name))
    }

    pub(super) fn routers(&self) -> impl Iterator<Item = (&NodeName, u64)> {
        self.members
            .iter()
            .filter(|(_, m)| m.is_live && m.routers != 0)
            .map(|(name, m)| (name, m.routers))
    }

    pub(super) fn reports(&self) -> Reports {
        let live = self.members.iter().filter(|(_, m)| m.is_live);
        live.filter_map(|(name, m)| Some((name.clone(), m.report.clone()?)))
            .collect()
    }

    pub(super) fn kept(&self) -> impl Iterator<Item = (&NodeName, KeptFlows)> {
        self.members
            .iter()
            .filter_map(|(name, m)| Some((name, m.kept?)))
    }

    pub(super) fn hand_back(&self, member: &NodeName) -> Report {
        self.members
            .get(member)
            .map_or(Report::Absent, |m| m.hand_back)
    }

    /// Stores the status reports appended to a node's interface report, unless a newer version has already arrived.
    pub(super) fn set_reports(
        &mut self,
        from: &NodeName,
        version: u64,
        hand_back: Report,
        report: Option<MemberReport>,
    ) {
        if let Some(m) = self.members.get_mut(from)
            && m.version == Some(version)
        {
            m.hand_back = hand_back;
            m.report = report;
        }
    }

    /// Whether a live member has `--forwarding direct`.
    pub(super) fn is_direct_by_default(&self) -> bool {
        self.members
            .values()
            .any(|m| m.is_live && m.forwarding == Forwarding::Direct)
    }

    /// Whether no live node's interface report is still awaited. Nodes that ignore repeated requests are not awaited, nor are running
    /// agents once their reply is overdue (`is_late`).
    pub(super) fn is_complete(&self, is_late: bool) -> bool {
        let is_awaited = |m: &Member| {
            m.is_live
                && m.version.is_none()
                && m.copies < COPIES_BEFORE_REPORT
                && !(is_late && m.is_alive)
        };
        !self.members.values().any(is_awaited)
    }

    pub(super) fn is_alive(&self, member: &NodeName) -> bool {
        self.members.get(member).is_some_and(|m| m.is_alive)
    }

    pub(super) fn set_own(&mut self, links: Vec<LinkState>) {
        if links != self.own {
            self.own = links;
            self.next_version();
            self.own_since = self.version;
        }
    }

    /// Whether a member's latest update acknowledges this node's current interface reports.
    pub(super) fn is_up_to_date(&self, member: &NodeName) -> bool {
        let age = |version| self.version.wrapping_sub(version);
        let acked = self.members.get(member).and_then(|m| m.acked);
        acked.is_some_and(|acked| age(acked) <= age(self.own_since))
    }

    /// Sets the direct forwarding state that this node reports. Returns true if it changed.
    pub(super) fn set_steering(&mut self, steering: OwnSteering) -> bool {
        let is_news = self.steering != steering;
        if is_news {
            self.steering = steering;
            self.next_version();
        }
        is_news
    }

    /// Starts a new version of this node's interface report, so that it is sent to all members again.
    pub(super) fn next_version(&mut self) {
        self.version = self.version.wrapping_add(1);
        for m in self.members.values_mut().filter(|m| m.version.is_some()) {
            m.copies = 0;
            m.next_copy = 0;
        }
    }

    pub(super) fn own(&self) -> &[LinkState] {
        &self.own
    }

    /// Whether this node's interface report already states that members reply on the interface.
    pub(super) fn reaches_members(&self, index: u32) -> bool {
        let mut own = self.own.iter();
        own.any(|link| link.index == index && link.reachability == Reachability::Members)
    }

    /// The interfaces of all other members.
    pub(super) fn links(&self) -> impl Iterator<Item = RemoteLink<'_>> + Clone {
        self.members.iter().flat_map(|(member, m)| {
            m.links.iter().map(move |link| RemoteLink {
                member,
                link,
                is_up: m.is_alive && link.reachability > Reachability::Down,
            })
        })
    }

    /// Stores another node's interface report. If that node asked for an acknowledgement, returns this node's own report to send back.
    pub(super) fn receive(&mut self, from: &NodeName, update: Update) -> Option<Update> {
        let m = self.members.get_mut(from)?;
        let behind = m.version.map(|held| held.wrapping_sub(update.version));
        if behind.is_none_or(|by| !(1..MAX_REORDERING).contains(&by)) {
            m.version = Some(update.version);
            m.links = update.links;
            m.acked = Some(update.ack);
            m.forwarding = update.forwarding;
            if (m.steering, update.steering) != (Steering::Ready, Steering::Starting) {
                m.steering = update.steering;
            }
            m.is_ready = update.steering == Steering::Ready;
            m.routers = update.routers;
            if update.steering != Steering::Starting {
                m.kept = update.kept;
            }
        }
        let answer = |m: &Member| update_for(m, self.version, &self.own, self.steering);
        update.wants_ack.then(|| answer(m))
    }

    /// The interface reports to send in this LAN discovery interval, with their recipients.
    pub(super) fn due(&mut self, round: u64) -> Vec<(NodeName, Update)> {
        let mut due = Vec::new();
        for (name, m) in &mut self.members {
            if m.is_alive && m.acked != Some(self.version) && m.next_copy <= round {
                m.next_copy = round + (1 << m.copies.min(MAX_BACKOFF_EXPONENT));
                m.copies = m.copies.saturating_add(1);
                due.push((
                    name.clone(),
                    update_for(m, self.version, &self.own, self.steering),
                ));
            }
        }
        due
    }

    /// The members that have never answered an interface report, and so are assumed to run an older release.
    pub(super) fn older_members(&self) -> impl Iterator<Item = &NodeName> {
        let is_older = |m: &Member| m.version.is_none() && m.copies >= COPIES_BEFORE_REPORT;
        let all = self.members.iter();
        all.filter_map(move |(name, m)| is_older(m).then_some(name))
    }
}

fn update_for(
    member: &Member,
    version: u64,
    own: &[LinkState],
    (steering, forwarding, kept, routers): OwnSteering,
) -> Update {
    Update {
        version,
        ack: member.version.unwrap_or_default(),
        wants_ack: member.acked != Some(version),
        links: own.to_vec(),
        adjacencies: Vec::new(),
        steering,
        forwarding,
        kept,
        routers,
    }
}
