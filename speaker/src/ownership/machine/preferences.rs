//! Rules 18 and 19: which nodes are better for an address than others.
//!
//! A node that is being drained is the last choice. Among the others, the nodes that the address's advertisements prefer come first. So
//! an address is never silent because of a preference: a node that nobody wants announces it if no other node can.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::event::{READY_ENDPOINTS_BIT, Weights};
use super::view::View;
use crate::ownership::message::NodeName;

/// How good a node is for an address. The greater rank is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    stays: bool,
    weight: u32,
}

/// The weights of the addresses that have any.
#[derive(Clone, Debug, Default)]
pub(super) struct Preferences(BTreeMap<IpAddr, Weights>);

impl Preferences {
    /// The weights of these addresses changed; `None`: the address has none.
    pub(super) fn update(&mut self, view: &mut View, changed: BTreeMap<IpAddr, Option<Weights>>) {
        for (addr, weights) in changed {
            match weights {
                Some(weights) => self.0.insert(addr, weights),
                None => self.0.remove(&addr),
            };
            view.mark_dirty(addr);
        }
        view.request_tick();
    }

    pub(super) fn get(&self, addr: &IpAddr) -> Option<&Weights> {
        self.0.get(addr)
    }

    pub(super) fn rank(&self, view: &View, node: &NodeName, addr: &IpAddr) -> Rank {
        let weight = |weights: &Weights| weights.get(node).copied();
        Rank {
            stays: view.members().get(node).is_none_or(|m| !m.asks.relief),
            weight: self.get(addr).and_then(weight).unwrap_or(0),
        }
    }

    /// How long a better node must be available before this address moves to it. `None`: no node can be better than its claimant.
    pub(super) fn moves_after(&self, view: &View, addr: &IpAddr) -> Option<Duration> {
        let rank = self.rank(view, &view.claims().claim(addr)?.node, addr);
        let best = self.get(addr).and_then(|w| w.values().max());
        if !rank.stays || best.is_some_and(|best| best & !rank.weight & READY_ENDPOINTS_BIT != 0) {
            Some(Duration::ZERO)
        } else if best.is_some_and(|best| *best > rank.weight) {
            Some(view.timers().prefer)
        } else {
            None
        }
    }
}
