//! Spreads the addresses evenly, as long as any member asks for it (`ferrolb rebalance`).
//!
//! Otherwise an address stays where it is, because each move breaks the connections to it. So after a node has returned, it has none.
//! The elected member moves one address after another (a planned move), from the nodes with the most to those with the fewest.

use std::net::IpAddr;
use std::time::Duration;

use super::{Action, Machine};
use crate::ownership::member::table::Member;
use crate::ownership::message::{NodeName, Status};

impl Machine {
    /// Whether this is the member that moves addresses to spread them evenly now.
    pub(super) fn is_balanced_by(&self, node: &NodeName) -> bool {
        let asks = |m: &Member| m.status == Status::Alive && m.asks.balance;
        self.placer() == Some(node) && self.members.iter().any(|(_, m)| asks(m))
    }

    /// Whether this node is the one.
    fn balances(&self) -> bool {
        self.start.is_none() && self.is_balanced_by(&self.me) && !self.is_apart()
    }

    /// When the next address may move.
    pub(super) fn balance_at(&self) -> Option<Duration> {
        self.balances().then_some(self.next_move)
    }

    /// Moves an address, if one is due.
    pub(super) fn balance(&mut self, out: &mut Vec<Action>) {
        if !self.balances() {
            self.next_move = Duration::ZERO;
            return;
        }
        let now = self.now();
        if now < self.next_move {
            return;
        }
        self.next_move = now + self.config.balance;
        if !self.placer.grants.is_empty() {
            return;
        }
        let Some((addr, node)) = self.uneven() else {
            self.next_move = now + self.config.prefer;
            return;
        };
        if let Some(claim) = self.give(addr, &node, true, out) {
            self.grant(node, vec![claim], out);
        }
    }

    /// An address of a node that has many, and a node with at least two fewer that suits it as well.
    fn uneven(&self) -> Option<(IpAddr, NodeName)> {
        let candidates = self.members.candidates();
        let mut nodes: Vec<_> = candidates
            .map(|(name, m)| (self.claims.load(name), name, m))
            .collect();
        nodes.sort_by_key(|(load, name, _)| (*load, *name));
        nodes.iter().rev().find_map(|(most, from, _)| {
            let fewer = nodes.iter().take_while(|(load, ..)| load + 2 <= *most);
            fewer.into_iter().find_map(|(_, to, m)| {
                let fits = |a: &&IpAddr| {
                    let suits = self.rank(to, a) >= self.rank(from, a);
                    suits && m.eligible.contains(a) && !self.placer.orphans.contains_key(a)
                };
                let addr = self.claims.of(from).find(fits)?;
                Some((*addr, (*to).clone()))
            })
        })
    }
}
