//! Which nodes are better for an address than others.
//!
//! A node that is being drained is the last choice. Among the others, the nodes that the address's advertisements prefer come first. So
//! an address is never silent because of a wish: a node that nobody wants announces it if no other node can.
//!
//! The elected member also moves an address to a better node while its owner announces it (a planned move). The owner answers until
//! its successor speaks. Only one member does this, with its own view of the preferences: two views would move addresses back and
//! forth.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::Machine;
use crate::ownership::member::table::Member;
use crate::ownership::message::{Asks, NodeName, Status};

/// How much the advertisements of an address prefer each node. A node that is missing here has weight 0.
pub type Weights = Arc<BTreeMap<NodeName, u32>>;

/// The bit of a weight which says that the node's endpoints stay, while those of another node terminate. An address moves to such a node
/// at once: a terminating Pod may close its port at any moment.
pub const LASTS: u32 = 1 << 31;

/// How good a node is for an address. The greater rank is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    stays: bool,
    weight: u32,
}

/// Which nodes may take an address.
pub(super) enum Takers {
    All,
    /// Those with a greater rank.
    Above(Rank),
    None,
}

impl Takers {
    pub(super) fn allow(&self, rank: Rank) -> bool {
        match self {
            Self::All => true,
            Self::Above(least) => rank > *least,
            Self::None => false,
        }
    }
}

impl Machine {
    /// What this node asks of the others.
    pub(super) fn asks(&self) -> Asks {
        self.members
            .get(&self.me)
            .map_or(Asks::default(), |m| m.asks)
    }

    /// Changes that.
    pub(super) fn wish(&mut self, new: Asks) {
        let old = self.asks();
        if old == new {
            return;
        }
        let me = self.me.clone();
        self.change_member(&me, |m| {
            m.asks = new;
            if old.and(new) != new {
                // Within one incarnation a node only asks for more.
                m.incarnation = m.incarnation.saturating_add(1);
            }
        });
        if let Some(entry) = self.members.entry(&me, self.now()) {
            self.outbox.notices.insert(me, entry);
        }
    }

    /// The preferences of these addresses changed; `None`: the address has none.
    pub(super) fn preferred(&mut self, changed: BTreeMap<IpAddr, Option<Weights>>) {
        for (addr, weights) in changed {
            match weights {
                Some(weights) => self.weights.insert(addr, weights),
                None => self.weights.remove(&addr),
            };
            self.dirty.insert(addr);
        }
        self.urgent = true;
    }

    pub(super) fn rank(&self, node: &NodeName, addr: &IpAddr) -> Rank {
        let weight = |weights: &Weights| weights.get(node).copied();
        Rank {
            stays: self.members.get(node).is_none_or(|m| !m.asks.relief),
            weight: self.weights.get(addr).and_then(weight).unwrap_or(0),
        }
    }

    /// How long a better node must be available before this address moves to it. `None`: no node can be better than its claimant.
    pub(super) fn moves_after(&self, addr: &IpAddr) -> Option<Duration> {
        let rank = self.rank(&self.claims.claim(addr)?.node, addr);
        let most = self.weights.get(addr).and_then(|w| w.values().max());
        if !rank.stays || most.is_some_and(|most| most & !rank.weight & LASTS != 0) {
            Some(Duration::ZERO)
        } else if most.is_some_and(|most| *most > rank.weight) {
            Some(self.config.prefer)
        } else {
            None
        }
    }

    /// How long an owner answers while its successor has not spoken. If it could go on, it waits until the successor would count as
    /// dead.
    pub(super) fn waits_for(&self, successor: &NodeName, could_go_on: bool) -> Duration {
        let patience = self.members.get(successor).map_or(1, Member::patience);
        match could_go_on {
            true => self.config.declare_unanswered * patience + self.config.tail,
            false => self.config.tail,
        }
    }

    /// Which nodes may take an address: all if it is an orphan, and otherwise those that are better than its claimant. If its claimant's
    /// agent does not speak, it cannot hand the address over now.
    pub(super) fn takers(&self, addr: &IpAddr) -> Takers {
        let orphan = self.placer.orphans.get(addr);
        if orphan.is_none_or(|o| o.moves_after.is_none()) {
            return Takers::All;
        }
        let claimant = self.claims.claim(addr).map(|claim| &claim.node);
        let speaks = |node: &&NodeName| {
            let member = self.members.get(node);
            member.is_some_and(|m| m.status == Status::Alive)
        };
        let claimant = claimant.filter(speaks);
        claimant.map_or(Takers::None, |node| Takers::Above(self.rank(node, addr)))
    }

    /// Whether this node is being drained.
    pub fn is_draining(&self) -> bool {
        self.asks().relief
    }

    /// Whether this node asks for an even spread of the addresses.
    pub fn is_asking_for_balance(&self) -> bool {
        self.asks().balance
    }

    /// The preferences of an address, as they were last given.
    pub fn weights(&self, addr: &IpAddr) -> Option<&Weights> {
        self.weights.get(addr)
    }
}
