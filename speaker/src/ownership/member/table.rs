//! The known nodes and the status of each, with a digest that every change updates.
//!
//! Within one incarnation belief only grows (`Unknown < Alive < Held < Dead`, unsettled < settled), so merging two views is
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

/// Whether two incarnations belong to one process. A running agent adds one at a time, and a restart adds the milliseconds since the
/// previous start.
pub(crate) fn is_same_agent(one: u64, other: u64) -> bool {
    const MAX_STEP_WITHOUT_RESTART: u64 = 100;
    one.abs_diff(other) <= MAX_STEP_WITHOUT_RESTART
}

/// One known node: a row of the table. The first fields are what all nodes agree on; the others only this node knows.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) hash: u64,
    pub(crate) incarnation: u64,
    pub(crate) status: Status,
    pub(crate) settled: bool,
    /// What it asks of the others. Within one incarnation it only grows.
    pub(crate) asks: Asks,
    pub(crate) eligible: EligibleSet,
    /// While `Held`: when the hold ends.
    pub(crate) hold_until: Duration,
    /// When its last hold ended or ends.
    pub(crate) held: Option<Duration>,
    /// When it came back after this node had taken it for dead.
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

    /// It keeps its addresses: its agent is alive or briefly away.
    pub(crate) fn live(&self) -> bool {
        matches!(self.status, Status::Alive | Status::Held)
    }

    /// The same, and its messages arrive.
    pub(crate) fn speaks(&self) -> bool {
        self.live() && !self.contact.is_lan_only()
    }

    /// It may be given addresses and may place them.
    pub(crate) fn candidate(&self) -> bool {
        self.status == Status::Alive && self.settled && !self.contact.is_lan_only()
    }

    /// The multiplier by which its silence is judged.
    pub(crate) fn multiplier(&self) -> u32 {
        let known = if self.contact.is_multiplier_stale() {
            MAX_MULTIPLIER
        } else {
            self.asks.multiplier
        };
        u32::from(known.clamp(1, MAX_MULTIPLIER))
    }

    /// The same, or its judge's own multiplier if that is larger: a slow node is often the one that did not listen.
    pub(crate) fn multiplier_with(&self, judge: u8) -> u32 {
        self.multiplier().max(judge.into())
    }

    fn digest(&self) -> u64 {
        if self.status == Status::Unknown {
            return 0;
        }
        // Only a member that speaks says what it asks.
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

/// A member, for readers outside the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The node.
    pub node: NodeName,
    /// Its status in this node's view.
    pub status: Status,
    /// Whether it is settled.
    pub settled: bool,
    /// What it asks of the others.
    pub asks: Asks,
    /// Its incarnation.
    pub incarnation: u64,
    /// Its messages arrive, or are not expected. `false`: it is alive only because it answers on the LAN.
    pub speaks: bool,
    /// It is alive, and since then its messages have not arrived.
    pub unheard: Option<Duration>,
    /// It is alive, and since then it says that this node's messages do not arrive there.
    pub misses_me: Option<Duration>,
    /// How many addresses it may announce.
    pub eligible: usize,
    /// When it was last heard directly, measured from the machine's origin of time.
    pub heard: Option<Duration>,
}

/// What the claims of a member are worth, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// It is dead or was never heard.
    Absent,
    /// It is alive and not settled.
    Unsettled,
    /// It announces what it claims.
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

    /// Changes a member and updates the digest.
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

    /// Changes fields that no digest covers (timers, suspicion).
    pub(crate) fn touch(&mut self, name: &NodeName) -> Option<&mut Member> {
        self.map.get_mut(name)
    }

    /// The same for all of them.
    pub(crate) fn touch_all(&mut self) -> impl Iterator<Item = (&NodeName, &mut Member)> {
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

    /// Whether its agent is there.
    pub(crate) fn is_alive(&self, name: &NodeName) -> bool {
        self.get(name).is_some_and(|m| m.status == Status::Alive)
    }

    pub(crate) fn heard(&self, name: &NodeName) -> bool {
        self.get(name).is_some_and(Member::speaks)
    }

    /// What its claims are worth. A node that has just come back does not know what it claimed, so another claimant is better.
    pub(crate) fn standing(&self, name: &NodeName) -> Standing {
        match self.get(name) {
            Some(m) if m.live() && (m.settled || m.status == Status::Held) => Standing::Announcing,
            Some(m) if m.live() => Standing::Unsettled,
            _ => Standing::Absent,
        }
    }

    /// Names of those whose agents speak, without `me`.
    pub(crate) fn peers(&self, me: &NodeName) -> Vec<NodeName> {
        self.map
            .iter()
            .filter(|(n, m)| m.status == Status::Alive && *n != me)
            .map(|(n, _)| n.clone())
            .collect()
    }

    /// Settled members whose agents speak, lowest name first.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = (&NodeName, &Member)> {
        self.map.iter().filter(|(_, m)| m.candidate())
    }

    /// The first live nodes by rendezvous for `name`: the nodes that it heartbeats.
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

    /// Whether `watcher` is one of [`Members::watchers_of`]. For most nodes a few others show that it is not, so asking this for
    /// every node costs much less than n squared.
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

    /// What I would report to others about it.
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

    /// `recently`: what a member said before counts no more.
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
