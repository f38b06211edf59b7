//! Which nodes are better for a VIP than others. See rules 18 and 19 in docs/design/protocol.md.
//!
//! The node weights come from `ranking`. A VIP never goes unannounced because of them: the worst node announces it if no other node can.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::event::{CORDONED_BIT, PINNED_BIT, READY_ENDPOINTS_BIT, UNSERVED_BIT, Weights};
use super::view::View;
use crate::ownership::message::NodeName;

/// How good a node is for a VIP. The greater rank is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether the node reaches the endpoints, has a ready one, and is not being drained. A difference here moves a VIP at once.
    fitness: [bool; 3],
    weight: u32,
}

impl Rank {
    pub(crate) fn new(weight: u32, is_drained: bool) -> Self {
        let fitness = [
            weight & UNSERVED_BIT == 0,
            weight & READY_ENDPOINTS_BIT != 0,
            !is_drained && weight & CORDONED_BIT == 0,
        ];
        let weight = weight & !(CORDONED_BIT | PINNED_BIT);
        Self { fitness, weight }
    }

    pub(super) fn is_drained(self) -> bool {
        let [.., is_available] = self.fitness;
        !is_available
    }
}

/// The node preference weights of each VIP that has any.
#[derive(Clone, Debug, Default)]
pub(super) struct Preferences(BTreeMap<IpAddr, Weights>);

impl Preferences {
    /// Stores the changed node preference weights, by VIP. `None` removes a VIP's weights.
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
        Rank::new(self.weight(node, addr), is_drained(view, node))
    }

    /// A node's rank for a VIP that it already serves. A cordon is ignored if a move would break sessions.
    pub(super) fn rank_as_owner(&self, view: &View, node: &NodeName, addr: &IpAddr) -> Rank {
        let mut weight = self.weight(node, addr);
        if weight & PINNED_BIT != 0 {
            weight &= !CORDONED_BIT;
        }
        Rank::new(weight, is_drained(view, node))
    }

    fn weight(&self, node: &NodeName, addr: &IpAddr) -> u32 {
        let weight = self.get(addr).and_then(|weights| weights.get(node));
        weight.copied().unwrap_or(0)
    }

    /// How long a better node must be available before this VIP moves to it. `None`: no node can be better than its owner.
    pub(super) fn moves_after(&self, view: &View, addr: &IpAddr) -> Option<Duration> {
        let rank = self.rank_as_owner(view, &view.claims().claim(addr)?.node, addr);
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

fn is_drained(view: &View, node: &NodeName) -> bool {
    view.members().get(node).is_some_and(|m| m.asks.relief)
}
