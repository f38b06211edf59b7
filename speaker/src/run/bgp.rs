//! Sends BGP the VIPs that this node may announce. All effects of one change are sent together, so that no route is withdrawn for a moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::bgp::{Candidate, Input, InputKey, NodeContext, OtherNode};
use ferrolb_api::delta::{self, Delta};
use ferrolb_api::forwarding::Lans;
use ferrolb_api::internal::send_if_changed;
use ferrolb_api::reason::Reason;
use tokio::sync::watch;

use super::config::SpeakerWiring;
use crate::layer2::hello::Topology;
use crate::member_report::Reports;
use crate::ownership::Machine;
use crate::ownership::directory::Directory;
use crate::ownership::message::Status;
use crate::ranking::{Ranking, Unserved};
use crate::serving::{self, LocalNode};
use crate::state::State;

/// Sets this node's BGP traffic share for a VIP to 0 if this node is drained or other nodes serve the VIP better. In that case, also
/// narrows `candidate.nodes` to the better nodes.
fn rank(candidate: &mut Candidate, address: IpAddr, ranking: &mut Ranking<'_>, is_drained: bool) {
    let mut better = ranking.better_nodes(address, is_drained);
    if let (Some(better), Some(able)) = (&mut better, &candidate.nodes) {
        better.retain(|node| able.contains(*node));
    }
    if is_drained || better.as_ref().is_some_and(|all| !all.is_empty()) {
        candidate.share = Ok(0);
        if let Some(better) = better {
            candidate.nodes = Some(better.into_iter().map(Into::into).collect());
        }
    }
}

#[derive(Debug)]
pub(super) struct BgpFeed {
    is_drained: bool,
    /// BGP has had its first complete list of VIPs.
    is_complete: bool,
    sessions: watch::Sender<BTreeMap<String, BTreeSet<IpAddr>>>,
    to: Option<Arc<delta::Sender<InputKey, Input>>>,
    /// The node-wide inputs last sent to the BGP speaker. `None`: BGP has never been configured.
    sent: Option<NodeContext>,
    is_node_stale: bool,
    routers: BTreeMap<String, u64>,
    pending: Delta<InputKey, Input>,
    /// The VIPs that wait for an endpoint on this node.
    without_endpoint: BTreeSet<IpAddr>,
}

impl BgpFeed {
    pub(super) fn new(wiring: &SpeakerWiring) -> Self {
        Self {
            is_drained: false,
            is_complete: false,
            sessions: wiring.other_sessions.clone(),
            to: wiring.bgp.clone(),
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

    /// Marks the BGP speaker's node-wide inputs for resending, because this node, the members or Kubernetes objects may have changed.
    pub(super) fn mark_stale(&mut self) {
        self.is_node_stale = true;
    }

    /// Records whether this node is drained. Returns whether all VIPs must be re-evaluated.
    pub(super) fn set_drained(&mut self, is_drained: bool, state: &State) -> bool {
        let is_news = is_drained != self.is_drained;
        self.is_drained = is_drained;
        is_news && self.is_active(state)
    }

    /// Publishes the BGP sessions that other members report.
    pub(super) fn set_reports(&self, reports: &Reports) {
        let all = reports
            .iter()
            .map(|(name, report)| (name.to_string(), report.routers.clone()));
        send_if_changed(&self.sessions, all.collect());
    }

    /// Records the BGP sessions of members on older versions, which send one bit per router.
    pub(super) fn set_lans(&mut self, lans: Option<&Lans>) {
        if let Some(lans) = lans.filter(|lans| lans.routers != self.routers) {
            self.routers.clone_from(&lans.routers);
            self.is_node_stale = true;
        }
    }

    pub(super) fn is_starting(&self, state: &State) -> bool {
        self.is_active(state) && !self.is_complete
    }

    pub(super) fn lacks_endpoint(&self, address: IpAddr) -> bool {
        self.without_endpoint.contains(&address)
    }

    pub(super) fn decide(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        state: &State,
        local: LocalNode<'_>,
        unserved: &Unserved,
        members: &Directory,
    ) {
        if !self.is_active(state) {
            return;
        }
        // Rank nodes for BGP without the LAN topology: a router detects by itself when its path to a node fails.
        let topology = Topology::default();
        let mut ranking = Ranking::new(state, &topology, unserved, members.all().keys());
        for &address in addresses {
            let mut candidate = serving::candidate(state, local, address);
            if let Some(candidate) = candidate.as_mut().filter(|c| c.share.is_ok()) {
                rank(candidate, address, &mut ranking, self.is_drained);
            }
            if candidate.as_ref().is_some_and(|c| {
                matches!(c.share, Err(Reason::NoLocalEndpoint | Reason::NoEndpoints))
            }) {
                self.without_endpoint.insert(address)
            } else {
                self.without_endpoint.remove(&address)
            };
            self.pending
                .insert(Some(address), candidate.map(Input::Address));
        }
    }

    /// Sends the pending changes to BGP. Call once every VIP is evaluated. `is_pending`: the proxy or the ranking is about to change
    /// the decisions.
    pub(super) fn send(
        &mut self,
        state: &State,
        local: LocalNode<'_>,
        machine: &Machine,
        is_pending: bool,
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
                is_active: member.status == Status::Alive
                    && !(member.asks.relief && machine.is_draining()),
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
        // Mark the VIP list for BGP as complete. A statically configured node without ferrolb's proxy has no proxy sync to wait for, so it
        // waits until it has learnt the VIP owners from the other nodes.
        if !is_pending && (local.programmed.is_some() || !local.listed || machine.is_settled()) {
            self.is_complete = true;
            to.complete();
        }
        self.sent = Some(node);
        self.is_node_stale = is_pending && !self.is_complete;
    }
}
