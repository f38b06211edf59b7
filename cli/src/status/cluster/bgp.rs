//! Which nodes announce a Service by BGP, as their ServiceBGPStatus objects and their Leases say. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_api::object::Kind;
use ferrolb_api::reason::Reason;
use ferrolb_bgp::run::SESSION_DOWN;
use ferrolb_bgp::status::RouteStatus;
use smol_str::SmolStr;

use super::heartbeat::Heartbeats;

/// The BGP route status of one Service. `statuses` has the node and the peers of each ServiceBGPStatus. Such an object survives its
/// sessions and its node, so the agents' Leases decide which objects count.
pub(super) fn route(
    statuses: &[(String, Vec<String>)],
    heartbeats: Option<&Heartbeats>,
) -> Option<Arc<RouteStatus>> {
    let (mut peers, mut announced_to, mut nodes) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (node, of_node) in statuses {
        let heartbeat = heartbeats.and_then(|all| all.get(node));
        let down = heartbeat
            .iter()
            .flat_map(|one| one.problems())
            .filter(|problem| problem.kind == SESSION_DOWN);
        let is_down = |peer: &str| {
            down.clone().any(|problem| matches!(problem.subject.object(), Some((Kind::BgpPeer, key)) if key.name() == peer))
        };
        for peer in of_node.iter().map(SmolStr::from) {
            if heartbeat.is_none_or(|one| one.is_fresh()) && !is_down(&peer) {
                announced_to.insert(peer.clone());
                nodes.insert(SmolStr::from(node));
            }
            peers.insert(peer);
        }
    }
    let withheld = nodes.is_empty().then_some(Reason::PeerDown);
    let [peers, announced_to, nodes] = [peers, announced_to, nodes].map(Arc::<[_]>::from_iter);
    (!peers.is_empty()).then(|| {
        RouteStatus {
            peers,
            announced_to,
            withheld,
            detailed_reason: None,
            elsewhere: false,
            nodes,
        }
        .into()
    })
}
