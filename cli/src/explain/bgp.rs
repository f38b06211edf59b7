//! The `ferrolb explain` step about BGP: which peers get a Service's routes from a node, and why the others do not. Pure.

use ferrolb_api::reason::Reason;
use ferrolb_bgp::status::{PeerStatus, SessionState};
use ferrolb_node::internal::status::{NodeStatus, ServiceStatus};
use ferrolb_node::report::unrouted;

use super::titles::BGP;
use crate::steps::{CheckStep, Mark};

/// Explains why a BGP peer does not get a route that it should get.
fn describe_missing_route(peer: &PeerStatus, family: &str) -> String {
    let why = match peer.session.state {
        SessionState::Established => peer.session.withheld.get(family),
        _ => peer.session.last_error.as_ref(),
    };
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    format!(
        "The session with {} ({}) is in the state {:?}{why}",
        peer.name, peer.address, peer.session.state
    )
}

pub(super) fn of_node(status: &NodeStatus, service: &ServiceStatus) -> Option<CheckStep> {
    let (mut mark, mut sentences) = (Mark::Good, Vec::new());
    for (address, route) in service
        .addresses
        .iter()
        .filter_map(|address| Some((address, address.bgp.as_ref()?)))
    {
        let ip = address.ip;
        sentences.push(match unrouted::why(ip, &status.node, route) {
            None => format!(
                "This node announces {ip} to {}",
                route.announced_to.join(", ")
            ),
            Some(_) if route.withheld == Some(Reason::PeerDown) => {
                format!("This node announces {ip} to no router")
            }
            Some(why) => format!("This node does not announce {ip} by BGP: {why}"),
        });
        let missing = status.peers.iter().filter(|peer| {
            route.peers.contains(&peer.name) && !route.announced_to.contains(&peer.name)
        });
        let troubles =
            Vec::from_iter(missing.map(|peer| {
                describe_missing_route(peer, &ferrolb_api::Family::of(ip).to_string())
            }));
        if !address.is_announced() {
            mark = Mark::Fault;
        } else if mark == Mark::Good && !(troubles.is_empty() && route.is_announced()) {
            mark = Mark::Warning;
        }
        sentences.extend(troubles);
    }
    (!sentences.is_empty()).then(|| CheckStep {
        title: BGP,
        mark,
        says: sentences.join(". "),
    })
}
