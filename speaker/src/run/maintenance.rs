//! Turns drain, rebalance and stop requests into state machine events.

use std::collections::BTreeSet;

use ferrolb_api::view::Node;

use super::config::{Orders, Stop};
use crate::clock;
use crate::ownership::message::Status;
use crate::ownership::{Event, Machine};
use crate::problem::Problem;

/// The maintenance requests for this node, made by hand or through its Node object.
#[derive(Debug, Default)]
pub(super) struct Maintenance {
    orders: Orders,
    /// This node is about to stop, and first hands its VIPs to other nodes.
    handing_over: bool,
}

/// Whether a Node is cordoned, but has no request to drain its VIPs.
pub(super) fn is_cordoned(node: &Node) -> bool {
    node.draining && !node.is_drained()
}

impl Maintenance {
    /// Stores new drain and rebalance requests. Returns true if [`Maintenance::problem`] changed.
    pub(super) fn set_orders(&mut self, orders: Orders) -> bool {
        let has_changed = self.orders.unserved != orders.unserved;
        self.orders = orders;
        has_changed
    }

    /// An `Unserved` problem if the external service proxy on this node is not serving.
    pub(super) fn problem(&self, me: &str) -> Option<Problem> {
        self.orders.unserved.then(|| Problem::Unserved {
            node: me.to_owned(),
        })
    }

    /// The event that begins or ends a drain, if the requested state differs from the state machine's.
    pub(super) fn drain(&self, node: Option<&Node>, machine: &Machine) -> Option<Event> {
        let asked = self.orders.drained || self.orders.unserved;
        let draining = asked || node.is_some_and(Node::is_drained);
        if draining == machine.is_draining() || self.handing_over {
            return None;
        }
        let what = if draining {
            "this node is being drained: other nodes take over its VIPs if they can"
        } else {
            "this node is no longer being drained"
        };
        tracing::info!(draining, "{what}");
        Some(Event::Drain(draining))
    }

    /// The event that starts or ends a rebalance. The Node annotation applies until the time that it contains.
    pub(super) fn balance(&self, node: Option<&Node>, machine: &Machine) -> Option<Event> {
        let until = node.and_then(|node| node.rebalance_until);
        let now = i64::try_from(clock::wall() / 1000).unwrap_or(i64::MAX);
        let asked = self.orders.rebalance || until.is_some_and(|until| until > now);
        if asked == machine.is_asking_for_balance() {
            return None;
        }
        let what = if asked {
            "VIP rebalancing requested"
        } else {
            "VIP rebalancing is no longer requested"
        };
        tracing::info!("{what}");
        Some(Event::Balance(asked))
    }

    /// The event that hands this node's VIPs to other nodes before the agent stops. `None` if the kernel answers for the VIPs until the
    /// agent is back (`lingers`), or if no other member is alive.
    pub(super) fn hand_over(
        &mut self,
        why: Stop,
        lingers: bool,
        node: Option<&Node>,
        machine: &Machine,
    ) -> Option<Event> {
        // Treat a stop on a NotReady node as a machine shutdown: the kubelet reports NotReady before it terminates the pods.
        let leaves = why == Stop::Leave || node.is_some_and(|node| node.unready);
        let mut members = machine.members().into_iter();
        let has_successor = members.any(|m| m.node != *machine.me() && m.status == Status::Alive);
        if (lingers && !leaves) || !has_successor {
            return None;
        }
        self.handing_over = true;
        Some(if lingers {
            // Drain instead of withdrawing, so that the kernel keeps answering for the VIPs that no other node takes.
            Event::Drain(true)
        } else {
            Event::Eligible(BTreeSet::new())
        })
    }

    pub(super) fn is_handing_over(&self) -> bool {
        self.handing_over
    }
}
