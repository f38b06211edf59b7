//! The link states of all members, and who has acknowledged this node's. Pure.
//!
//! Those of a dead member stay: its LAN is still the LAN of the addresses in its subnets.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::forwarding::{Exclusion, Forwarding, KeptFlows};
use ferrolb_api::hand_back::Report;

use super::link_state::{LinkState, Reachability, Steering, Update};
use crate::member_report::{MemberReport, Reports};
use crate::ownership::message::NodeName;

/// An update that is at most so many versions behind was overtaken. Any other comes from a new process.
const MAX_REORDERING: u64 = 1024;
/// The pause between two copies of an update doubles so many times. An older release never acknowledges one.
const MAX_BACKOFF_EXPONENT: u32 = 6;
/// After so many copies, a member that has sent no update counts as one of an older release.
const COPIES_BEFORE_REPORT: u32 = 3;

/// An interface of another member.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemoteLink<'a> {
    pub member: &'a NodeName,
    pub link: &'a LinkState,
    /// The member is alive and the interface is up, so it can answer.
    pub is_up: bool,
}

/// This node's steering state, default forwarding method, kept flows, and bit mask of BGP routers, as in [`Update`].
pub(crate) type OwnSteering = (Steering, Forwarding, Option<KeptFlows>, u64);

#[derive(Debug, Default)]
struct Member {
    is_alive: bool,
    /// Its agent is heard, or is briefly away.
    is_live: bool,
    /// `Ready` lasts through a restart of its agent, but not through its death.
    steering: Steering,
    /// Its last update said `Ready`.
    is_ready: bool,
    /// The flows that the member keeps. Like the table in its kernel, this lasts through a restart until the next agent is ready.
    kept: Option<KeptFlows>,
    hand_back: Report,
    report: Option<MemberReport>,
    routers: u64,
    forwarding: Forwarding,
    version: Option<u64>,
    links: Vec<LinkState>,
    /// The version of this node's link states that it has.
    acked: Option<u64>,
    copies: u32,
    next_copy: u64,
}

#[derive(Debug)]
pub(super) struct Database {
    version: u64,
    own: Vec<LinkState>,
    /// The first version that had `own` as it is now.
    own_since: u64,
    steering: OwnSteering,
    members: BTreeMap<NodeName, Member>,
}

impl Database {
    /// `version` is a random number.
    pub(super) fn new(version: u64) -> Self {
        Self {
            version,
            own: Vec::new(),
            own_since: version,
            steering: Default::default(),
            members: BTreeMap::new(),
        }
    }

    /// The other members.
    pub(super) fn set_members(&mut self, others: &BTreeSet<&NodeName>) {
        self.members.retain(|name, _| others.contains(name));
        for &name in others {
            self.members.entry(name.clone()).or_default();
        }
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The members whose agents are heard. Returns whether that is news.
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

    /// Which members are alive or held. Returns whether that is news.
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
                // It may come back with an empty kernel. The next update asks it.
                m.steering = Steering::Starting;
                m.acked = None;
            }
        }
        changed
    }

    /// The other members, each with what keeps it from being a target of direct forwarding.
    pub(super) fn exclusions(&self) -> impl Iterator<Item = (&NodeName, Option<Exclusion>)> {
        self.members
            .iter()
            .map(|(name, m)| match (m.is_live, m.steering) {
                (true, Steering::Ready) => (name, None),
                (true, Steering::Unsupported) => (name, Some(Exclusion::Unsupported)),
                _ => (name, Some(Exclusion::Silent)),
            })
    }

    /// The members whose agents run and have programmed their kernels.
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

    /// Stores the reports that came with a member's update, unless a newer update has arrived.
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

    /// Whether all live members have sent their link states, except those that never will. `is_late`: an agent that hears this node would
    /// have answered by now.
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

    /// Whether a member has sent its link states after it learnt of the last change of this node's.
    pub(super) fn is_up_to_date(&self, member: &NodeName) -> bool {
        let age = |version| self.version.wrapping_sub(version);
        let acked = self.members.get(member).and_then(|m| m.acked);
        acked.is_some_and(|acked| age(acked) <= age(self.own_since))
    }

    /// Returns whether that is news.
    pub(super) fn set_steering(&mut self, steering: OwnSteering) -> bool {
        let is_news = self.steering != steering;
        if is_news {
            self.steering = steering;
            self.next_version();
        }
        is_news
    }

    /// Starts a new version of this node's update, so that it is sent to all members again.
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

    /// Whether this node has said that members answer on an interface. Then one more answer changes nothing.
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

    /// Takes a member's update, and returns the answer if it wants one.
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

    /// The updates to send in this round.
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

    /// The members that are alive and do not know this protocol.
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
