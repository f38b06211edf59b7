//! Explains why a node announces a VIP to no BGP peer, and how to fix that.

use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::internal::DetailedReason::{Basic, BetterNode};
use ferrolb_api::reason::Reason;
use ferrolb_bgp::status::RouteStatus;

use super::unannounced::{self, Unannounced};

/// Why `node` withholds the route to `ip`, as a message fragment. `None` if the node announces the route.
pub fn why(ip: IpAddr, node: &str, route: &RouteStatus) -> Option<String> {
    Some(match route.reason()? {
        Basic(Reason::NodeNotSelected) => "spec.nodeSelectors of the BGPAdvertisements selects other nodes".to_owned(),
        Basic(Reason::NoPeer) => {
            "the node has no BGPPeer that the BGPAdvertisements select. Check the advertisements' spec.peers, the peers' \
             spec.nodeSelectors, and the reported problems".to_owned()
        }
        Basic(Reason::NoPeerOfFamily) => {
            let family = Family::of(ip);
            format!("a BGPPeer gets only routes of its own family. Add one with an {family} address, or set spec.dualStackAddressFamily")
        }
        Basic(Reason::PeerDown) => format!("its BGP session with {} is down, or does not carry this IP family", route.peers.join(" or ")),
        Basic(Reason::NodeDraining) => "the node is being drained, and other nodes announce the VIP".to_owned(),
        // Older agents report `EndpointElsewhere` instead of `BetterNode`.
        BetterNode | Basic(Reason::EndpointElsewhere) => {
            "better-placed nodes announce the VIP: this node cannot reach the endpoints, has only terminating endpoints, has none for a \
             Service that shares the VIP, or has lost a LAN".to_owned()
        }
        Basic(Reason::NoEndpoints) => "the Service has no serving endpoint, so its route is withdrawn".to_owned(),
        Basic(reason) => unannounced::why(&Unannounced { ip, pool: None, node, reason, owned: None, advertised: None, unreadable: &[] }),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_withheld_route_is_explained_whichever_version_reports_it() {
        for (detail, reason) in [
            ("", "EndpointElsewhere"),
            (r#","detailedReason":"BetterNode""#, "BetterNode"),
            (
                r#","detailedReason":"FromANewerAgent""#,
                "EndpointElsewhere",
            ),
        ] {
            let json = format!(
                r#"{{"peers":[],"announcedTo":[],"elsewhere":true,"withheld":"EndpointElsewhere"{detail}}}"#
            );
            let route: RouteStatus = serde_json::from_str(&json).unwrap();
            assert_eq!(route.reason().unwrap().to_string(), reason);
            let why = why([192, 0, 2, 1].into(), "a", &route).unwrap();
            assert!(why.starts_with("better-placed nodes"), "{why}");
        }
    }
}
