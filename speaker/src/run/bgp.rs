//! Tells BGP what this node may announce. All that follows from one change goes out in one step, so that no route is withdrawn for a moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::bgp::{Input, InputKey, NodeContext, OtherNode};
use ferrolb_api::delta::{self, Delta};
use ferrolb_api::forwarding::Lans;
use ferrolb_api::reason::Reason;

use crate::ownership::machine::Machine;
use crate::ownership::message::Status;
use crate::serving::{self, LocalNode};
use crate::state::State;

#[derive(Debug)]
pub(super) struct BgpFeed {
    to: Option<Arc<delta::Sender<InputKey, Input>>>,
    /// `None`: BGP has never been configured, and so costs nothing.
    sent: Option<NodeContext>,
    is_node_stale: bool,
    routers: BTreeMap<String, u64>,
    pending: Delta<InputKey, Input>,
    /// The addresses that wait for an endpoint on this node.
    without_endpoint: BTreeSet<IpAddr>,
}

impl BgpFeed {
    pub(super) fn new(to: Option<Arc<delta::Sender<InputKey, Input>>>) -> Self {
        Self {
            to,
            sent: None,
            is_node_stale: true,
            routers: BTreeMap::new(),
            pending: Delta::new(),
            without_endpoint: BTreeSet::new(),
        }
    }

    fn is_active(&self, state: &State) -> bool {
        self.to.is_some() && (self.sent.is_some() || state.bgp().is_used())
    }

    /// This node, the members or the objects may have changed.
    pub(super) fn touch(&mut self) {
        self.is_node_stale = true;
    }

    /// Takes in the sessions of the other members.
    pub(super) fn set_lans(&mut self, lans: Option<&Lans>) {
        if let Some(lans) = lans.filter(|lans| lans.routers != self.routers) {
            (self.routers, self.is_node_stale) = (lans.routers.clone(), true);
        }
    }

    pub(super) fn lacks_endpoint(&self, address: IpAddr) -> bool {
        self.without_endpoint.contains(&address)
    }

    pub(super) fn decide(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        state: &State,
        local: LocalNode<'_>,
    ) {
        if !self.is_active(state) {
            return;
        }
        for &address in addresses {
            let candidate = serving::candidate(state, local, address);
            match candidate.as_ref().is_some_and(|c| {
                matches!(c.share, Err(Reason::NoLocalEndpoint | Reason::NoEndpoints))
            }) {
                true => self.without_endpoint.insert(address),
                false => self.without_endpoint.remove(&address),
            };
            self.pending
                .insert(Some(address), candidate.map(Input::Address));
        }
    }

    /// Call it when every address is decided. `is_complete`: all that can be served is.
    pub(super) fn send(
        &mut self,
        state: &State,
        local: LocalNode<'_>,
        machine: &Machine,
        is_complete: bool,
    ) {
        let Some(to) = self
            .to
            .as_ref()
            .filter(|_| self.is_node_stale && self.is_active(state))
        else {
            return;
        };
        let members = machine
            .members()
            .into_iter()
            .filter(|member| member.node != *machine.me());
        let others = members.filter_map(|member| {
            let labels = serving::labels(
                state,
                LocalNode {
                    name: member.node.as_str(),
                    ..local
                },
            )
            .ok()?;
            Some(OtherNode {
                name: member.node.as_str().into(),
                labels,
                is_active: member.status == Status::Alive && !member.asks.relief,
                routers: self.routers.get(member.node.as_str()).copied().unwrap_or(0),
            })
        });
        let node = NodeContext {
            objects: Arc::clone(state.bgp()),
            labels: serving::own_labels(state),
            is_draining: machine.is_draining(),
            is_leaving: state.own_node().is_some_and(|node| node.unready),
            others: others.collect(),
        };
        if self.sent.as_ref() != Some(&node) {
            self.pending
                .insert(None, Some(Input::Node(Box::new(node.clone()))));
        }
        to.send(std::mem::take(&mut self.pending));
        if is_complete {
            to.complete();
        }
        (self.sent, self.is_node_stale) = (Some(node), false);
    }
}
