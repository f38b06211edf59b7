//! The known nodes and the status of each, with a digest that every change updates.
//!
//! Within one incarnation a member's status only advances (`Unknown < Alive < Held < Dead`, unsettled < settled), so merging two views is
//! commutative. A node that must revoke something (it was declared dead, or it was paused) starts a new incarnation.

use std::collections::BTreeMap;
use std::time::Duration;

use super::anti_entropy::AntiEntropy;
use super::contact::Contact;
use super::eligible::EligibleSet;
use super::hash;
use super::watch::Watch;
use crate::ownership::message::{
    Asks, MAX_MULTIPLIER, MAX_WATCHERS, MemberEntry, NodeName, Status,
};

/// Whether two SWIM incarnation numbers are close enough to come from the same agent process. A running agent increments its number by one,
/// while a restart jumps to the wall clock in milliseconds.
pub(crate) fn is_same_agent(one: u64, other: u64) -> bool {
    const MAX_STEP_WITHOUT_RESTART: u64 = 100;
    one.abs_diff(other) <= MAX_STEP_WITHOUT_RESTART
}

/// The state of one known node. All nodes agree on the fields up to `eligible`; the others are local.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) hash: u64,
    pub(crate) incarnation: u64,
    pub(crate) status: Status,
    pub(crate) settled: bool,
    /// The node's requests for longer liveness timeouts, a drain or a rebalance. Cancelling one needs a new incarnation number.
    pub(crate) asks: Asks,
    pub(crate) eligible: EligibleSet,
    /// While the member's agent is away (`Held`): when its VIPs fail over.
    pub(crate) hold_until: Duration,
    /// The end of the latest period in which the member could keep its VIPs without an agent.
    pub(crate) held: Option<Duration>,
    /// When the member returned after this node had considered it dead.
    pub(crate) rejoined: Option<Duration>,
    pub(crate) watch: Watch,
    pub(crate) contact: Contact,
    pub(crate) anti_entropy: AntiEntropy,
}

impl Member {
    fn new(name: &NodeName) -> Self {
        Self {
            hash: hash::bytes(name.as_str().as_bytes()),
            incarnation: 0,
            status: Status::Unknown,
            settled: false,
            asks: Asks::default(),
            eligible: EligibleSet::default(),
            hold_until: Duration::ZERO,
            held: None,
            rejoined: None,
            watch: Watch::default(),
            contact: Contact::default(),
            anti_entropy: AntiEntropy::default(),
        }
    }

    /// Whether the member keeps its VIPs: its agent is alive or briefly away.
    pub(crate) fn live(&self) -> bool {
        matches!(self.status, Status::Alive | Status::Held)
    }

    /// Whether the member is live and its messages arrive.
    pub(crate) fn is_reachable(&self) -> bool {
        self.live() && !self.contact.is_lan_only()
    }

    /// Whether the member may be given VIPs and choose VIP owners.
    pub(crate) fn candidate(&self) -> bool {
        self.status == Status::Alive && self.settled && !self.contact.is_lan_only()
    }

    /// The multiplier for this member's failure detection timers.
    pub(crate) fn multiplier(&self) -> u32 {
        let known = if self.contact.is_multiplier_stale() {
            MAX_MULTIPLIER
        } else {
            self.asks.multiplier
        };
        u32::from(known.clamp(1, MAX_MULTIPLIER))
    }

    /// The larger of the member's timeout multiplier and the monitoring node's (`judge`): a slow node often misses heartbeats itself.
    pub(crate) fn multiplier_with(&self, judge: u8) -> u32 {
        self.multiplier().max(judge.into())
    }

    fn digest(&self) -> u64 {
        if self.status == Status::Unknown {
            return 0;
        }
        // Only an alive member reports its timer, drain and rebalance requests.
        let asks = match self.status {
            Status::Alive => self.asks,
            _ => Asks::default(),
        };
        let flags = u64::from(asks.balance) << 17
            | u64::from(asks.relief) << 16
            | u64::from(asks.multiplier) << 8
            | (self.status as u64) << 1
            | u64::from(self.settled);
        let eligible = if self.live() {
            self.eligible.digest()
        } else {
            0
        };
        hash::pair(
            hash::pair(self.hash, self.incarnation),
            hash::pair(flags, eligible),
        )
    }
}

/// A snapshot of one member's state, for readers outside the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The member's node name.
    pub node: NodeName,
    /// The member's status in this node's view.
    pub status: Status,
    /// Whether the member has learnt which node owns each VIP.
    pub settled: bool,
    /// The member's requests for longer liveness timeouts, a drain or a rebalance.
    pub asks: Asks,
    /// The member's incarnation number, which rises when it restarts or refutes a status.
    pub incarnation: u64,
    /// Whether the member's messages arrive, or are not expected. `false`: only LAN replies show that it is alive.
    pub speaks: bool,
    /// Since when the member's messages have been missing although it is alive.
    pub unheard: Option<Duration>,
    /// Since when the member, which is alive, has reported missing this node's messages.
    pub misses_me: Option<Duration>,
    /// How many VIPs the member may announce.
    pub eligible: usize,
    /// When the member's last message arrived, on the state machine's clock.
    pub heard: Option<Duration>,
}

/// A node's liveness as used to decide between two nodes that claim one VIP. A later variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// The member is dead or was never seen.
    Absent,
    /// The member is alive but has not learnt the VIP owners yet.
    Unsettled,
    /// The member announces the VIPs that it claims.
    Announcing,
}

/// All known nodes, including this one.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    map: BTreeMap<NodeName, Member>,
    digest: u64,
}

impl Members {
    pub(crate) fn new<'a>(known: impl IntoIterator<Item = &'a NodeName>) -> Self {
        let map = known
            .into_iter()
            .map(|n| (n.clone(), Member::new(n)))
            .collect();
        Self { map, digest: 0 }
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// How many nodes are known: the denominator of every majority.
    pub(crate) fn known(&self) -> usize {
        self.map.len()
    }

    pub(crate) fn get(&self, name: &NodeName) -> Option<&Member> {
        self.map.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NodeName, &Member)> {
        self.map.iter()
    }

    /// Changes a member and updates the membership digest that heartbeats carry.
    pub(crate) fn update<R>(
        &mut self,
        name: &NodeName,
        f: impl FnOnce(&mut Member) -> R,
    ) -> Option<R> {
        let member = self.map.get_mut(name)?;
        let before = member.digest();
        let result = f(member);
        self.digest ^= before ^ member.digest();
        Some(result)
    }

    /// Mutable access to a member, for local fields that the membership digest excludes (timers, suspicion).
    pub(crate) fn local_state_mut(&mut self, name: &NodeName) -> Option<&mut Member> {
        self.map.get_mut(name)
    }

    /// Mutable access to every member, for local fields that the membership digest excludes.
    pub(crate) fn all_local_state_mut(&mut self) -> impl Iterator<Item = (&NodeName, &mut Member)> {
        self.map.iter_mut()
    }

    pub(crate) fn add(&mut self, name: &NodeName) {
        self.map
            .entry(name.clone())
            .or_insert_with(|| Member::new(name));
    }

    pub(crate) fn remove(&mut self, name: &NodeName) {
        if let Some(member) = self.map.remove(name) {
            self.digest ^= member.digest();
        }
    }

    pub(crate) fn live(&self, name: &NodeName) -> bool {
        self.get(name).is_some_and(Member::live)
    }

    /// Whether the member's agent is running.
    pub(crate) fn is_alive(&self, name: &NodeName) -> bool {
        self.get(name).is_some_and(|m| m.status == Status::Alive)
    }

    pub(crate) fn heard(&self, name: &NodeName) -> bool {
        self.get(name).is_some_and(Member::is_reachable)
    }

    /// The precedence of a node's VIP ownership claims. A node that is still rejoining does not know which VIPs it owned, so it ranks
    /// lower.
    pub(crate) fn standing(&self, name: &NodeName) -> Standing {
        match self.get(name) {
            Some(m) if m.live() && (m.settled || m.status == Status::Held) => Standing::Announcing,
            Some(m) if m.live() => Standing::Unsettled,
            _ => Standing::Absent,
        }
    }

    /// The names of the alive members, excluding `me`.
    pub(crate) fn peers(&self, me: &NodeName) -> Vec<NodeName> {
        self.map
            .iter()
            .filter(|(n, m)| m.status == Status::Alive && *n != me)
            .map(|(n, _)| n.clone())
            .collect()
    }

    /// The reachable members that have learnt the VIP owners, lowest name first.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = (&NodeName, &Member)> {
        self.map.iter().filter(|(_, m)| m.candidate())
    }

    /// The alive nodes to which `name` sends heartbeats, chosen by rendezvous hashing.
    pub(crate) fn watchers_of(&self, name: &NodeName, hash: u64) -> Vec<NodeName> {
        let mut best: Vec<(u64, &NodeName)> = Vec::with_capacity(MAX_WATCHERS + 1);
        for (n, m) in &self.map {
            if m.status != Status::Alive || n == name {
                continue;
            }
            let score = (hash::pair(hash, m.hash), n);
            let at = best.partition_point(|b| *b > score);
            if at < MAX_WATCHERS {
                best.insert(at, score);
                best.truncate(MAX_WATCHERS);
            }
        }
        best.into_iter().map(|(_, n)| n.clone()).collect()
    }

    /// Whether node `name` sends its heartbeats to `watcher`. Cheaper than [`Members::watchers_of`]: usually returns after a few
    /// comparisons.
    pub(crate) fn is_watcher(&self, watcher: &NodeName, name: &NodeName, hash: u64) -> bool {
        let others = |(n, m): &(&NodeName, &Member)| m.status == Status::Alive && *n != name;
        let Some((_, own)) = self.map.get_key_value(watcher).filter(others) else {
            return false;
        };
        let own = (hash::pair(hash, own.hash), watcher);
        let all = self.map.iter().filter(others);
        let mut better = all.filter(|(n, m)| (hash::pair(hash, m.hash), *n) > own);
        better.nth(MAX_WATCHERS - 1).is_none()
    }

    /// The entry that this node sends to others about a member.
    pub(crate) fn entry(&self, name: &NodeName, now: Duration) -> Option<MemberEntry> {
        let member = self.get(name)?;
        let left = match member.status {
            Status::Held => member.hold_until.saturating_sub(now),
            _ => Duration::ZERO,
        };
        Some(MemberEntry {
            node: name.clone(),
            incarnation: member.incarnation,
            status: member.status,
            settled: member.settled,
            asks: member.asks,
            hold_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        })
    }

    /// A snapshot of each member. Reports of lost messages older than `recently` are ignored.
    pub(crate) fn views(&self, recently: Duration) -> Vec<MemberView> {
        self.map
            .iter()
            .map(|(n, m)| MemberView {
                node: n.clone(),
                status: m.status,
                settled: m.settled,
                asks: m.asks,
                incarnation: m.incarnation,
                speaks: !m.contact.is_lan_only(),
                unheard: m
                    .contact
                    .unheard_since()
                    .filter(|_| m.status == Status::Alive),
                misses_me: m
                    .contact
                    .misses_me_since(recently)
                    .filter(|_| m.status == Status::Alive),
                eligible: m.eligible.addresses().len(),
                heard: m.contact.last_heard(),
            })
            .collect()
    }
}
