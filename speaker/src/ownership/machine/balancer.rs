//! Spreads the VIPs evenly, as long as any member asks for it (`ferrolb rebalance`). See rule 20 in docs/design/protocol.md.
//!
//! Otherwise a VIP stays where it is, because each move breaks the connections to it. So after a node has returned, it has no VIPs. The
//! leader moves one VIP after another (a planned move), from the nodes with the most to those with the fewest.

use std::net::IpAddr;
use std::time::Duration;

use super::placer::{Placement, Placer};
use super::preferences::Preferences;
use super::view::View;
use crate::ownership::member::table::Member;
use crate::ownership::message::{NodeName, Status};

#[derive(Clone, Debug, Default)]
pub(super) struct Balancer {
    next_move: Duration,
}

impl Balancer {
    /// When this node may move the next VIP.
    pub(super) fn due(&self, view: &View) -> Option<Duration> {
        let is_active =
            view.is_settled() && is_balancing(view, view.me()) && !view.is_partitioned();
        is_active.then_some(self.next_move)
    }

    /// The VIP to move now, if any. `is_busy`: an earlier move is still unacknowledged.
    pub(super) fn tick(
        &mut self,
        view: &View,
        placer: &Placer,
        preferences: &Preferences,
        is_busy: bool,
    ) -> Option<Placement> {
        let now = view.now();
        let Some(due) = self.due(view) else {
            self.next_move = Duration::ZERO;
            return None;
        };
        if now < due {
            return None;
        }
        self.next_move = now + view.timers().balance;
        if is_busy {
            return None;
        }
        let placement = find_move(view, placer, preferences);
        if placement.is_none() {
            self.next_move = now + view.timers().prefer;
        }
        placement
    }
}

/// Whether `node` is the leader and any alive member requests an even spread of VIPs.
pub(super) fn is_balancing(view: &View, node: &NodeName) -> bool {
    let asks = |m: &Member| m.status == Status::Alive && m.asks.balance;
    view.placer() == Some(node) && view.members().iter().any(|(_, m)| asks(m))
}

/// Finds a VIP to move from a heavily loaded node to an equally suitable node with at least two fewer VIPs.
fn find_move(view: &View, placer: &Placer, preferences: &Preferences) -> Option<Placement> {
    let candidates = view.members().candidates();
    let mut nodes: Vec<_> = candidates
        .map(|(name, m)| (view.claims().load(name), name, m))
        .collect();
    nodes.sort_by_key(|(load, name, _)| (*load, *name));
    nodes.iter().rev().find_map(|(high, from, _)| {
        let mut fewer = nodes.iter().take_while(|(load, ..)| load + 2 <= *high);
        fewer.find_map(|(_, to, m)| {
            let fits = |a: &&IpAddr| {
                let suits = preferences.rank(view, to, a) >= preferences.rank(view, from, a);
                suits && m.eligible.contains(a) && !placer.contains(a)
            };
            Some(Placement {
                addr: *view.claims().of(from).find(fits)?,
                to: (*to).clone(),
                owned: true,
            })
        })
    })
}
