//! Rules 18 and 19: which nodes are better for an address than others.
//!
//! The weights come from `ranking`. An address is never silent because of them: the worst node announces it if no other node can.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::event::{READY_ENDPOINTS_BIT, UNSERVED_BIT, Weights};
use super::view::View;
use crate::ownership::message::NodeName;

/// How good a node is for an address. The greater rank is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether the node reaches the endpoints, has a ready one, and is not being drained. A difference here moves an address at once.
    fitness: [bool; 3],
    weight: u32,
}

impl Rank {
    pub(crate) fn new(weight: u32, is_drained: bool) -> Self {
        let fitness = [
            weight & UNSERVED_BIT == 0,
            weight & READY_ENDPOINTS_BIT != 0,
            !is_drained,
        ];
        Self { fitness, weight }
    }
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
        let is_drained = view.members().get(node).is_some_and(|m| m.asks.relief);
        Rank::new(self.get(addr).and_then(weight).unwrap_or(0), is_drained)
    }

    /// How long a better node must be available before this address moves to it. `None`: no node can be better than its claimant.
    pub(super) fn moves_after(&self, view: &View, addr: &IpAddr) -> Option<Duration> {
        let rank = self.rank(view, &view.claims().claim(addr)?.node, addr);
        let weights = self.get(addr).into_iter().flat_map(|all| all.values());
        let best = weights
            .chain(&[0])
            .map(|weight| Rank::new(*weight, false))
            .max()?;
        if best.fitness > rank.fitness {
            Some(Duration::ZERO)
        } else if best > rank {
            Some(view.timers().prefer)
        } else {
            None
        }
    }
}
