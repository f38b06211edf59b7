//! Gives the machine what others wish: which nodes an address prefers, whether this one is being drained, and whether the addresses
//! are to be spread evenly.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::config::Orders;
use super::node::Node;
use crate::desired::preference::Preferences;
use crate::ownership::machine::Event;

impl Node {
    /// An administrator asked something of this machine, or took it back.
    pub(super) fn ordered(&mut self, orders: Orders) {
        self.changed |= self.orders.unserved != orders.unserved;
        self.orders = orders;
        self.renew_drain();
        self.renew_balance();
    }

    /// A node that is asked by hand or by its Node object to have the addresses spread evenly passes that on. An annotation counts
    /// until the time in it.
    pub(super) fn renew_balance(&mut self) {
        let node = self.state.nodes().get(self.me.as_str());
        let until = node.and_then(|node| node.rebalance_until);
        let now = i64::try_from(super::clock().wall / 1000).unwrap_or(i64::MAX);
        let asked = self.orders.rebalance || until.is_some_and(|until| until > now);
        if asked != self.machine.is_asking_for_balance() {
            tracing::info!(
                "{}",
                match asked {
                    true => "asked to spread the addresses evenly over the nodes",
                    false => "no longer asked to spread the addresses evenly",
                }
            );
            self.event(Event::Balance(asked));
        }
    }

    /// A node that is drained by hand or by its Node object asks the others to take its addresses over.
    fn renew_drain(&mut self) {
        let node = self.state.nodes().get(self.me.as_str());
        let asked = self.orders.drained || self.orders.unserved;
        let draining = asked || node.is_some_and(|node| node.draining);
        if draining != self.machine.is_draining() && !self.hands_over {
            tracing::info!(
                draining,
                "{}",
                match draining {
                    true =>
                        "this node is being drained: others take over its addresses if they can",
                    false => "this node is no longer being drained",
                }
            );
            self.event(Event::Drain(draining));
        }
    }

    /// Recomputes the preferences of these addresses.
    pub(super) fn renew_preferences(&mut self, dirty: &BTreeSet<IpAddr>) {
        self.renew_drain();
        let mut preferences = Preferences::new(&self.state, self.members.keys());
        let mut changed = BTreeMap::new();
        for address in dirty {
            let now = preferences.of(*address);
            if now.as_ref() != self.machine.weights(address) {
                changed.insert(*address, now);
            }
        }
        if !changed.is_empty() {
            self.event(Event::Preferred(changed));
        }
    }
}
