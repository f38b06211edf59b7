//! Chooses a virtual server's two classes (nftables chains): one accepts or refuses new connections, and one decides on SNAT.
//!
//! The layout keeps affinity and port translation working for clients. Under externalTrafficPolicy Local, the server on the
//! address holds the endpoints of this node. Traffic from the node and its pods is marked and reaches a second server that holds
//! all endpoints. kube-proxy's nftables backend makes the same distinction.

use crate::datapath::rules::class;
use crate::linux::nft::rule::{Family, Verdict};
use crate::plan::{Clients, Masquerade, Served};

/// The nftables verdict for new connections to a virtual server.
pub(super) fn verdict(served: &Served, family: Family) -> Verdict {
    match (served.clients, served.inside_reaches_all) {
        (Clients::Served, false) => Verdict::Accept,
        (Clients::Served, true) => Verdict::Goto(class::int_mark(family)),
        (Clients::Dropped, false) => Verdict::Goto(class::DROP),
        (Clients::Dropped, true) => Verdict::Goto(class::int_only(family)),
        (Clients::Rejected, _) => Verdict::Goto(class::REJECT),
    }
}

/// The chain that decides on SNAT for a virtual server. `None` means the default chain for Service IPs, which needs no element.
pub(super) fn masquerade(served: &Served, family: Family) -> Option<&'static str> {
    Some(match served.masquerade {
        Masquerade::Outsiders if served.bind => return None,
        Masquerade::Everybody => class::masq_all(family),
        Masquerade::Outsiders => class::masq_off(family),
        Masquerade::Node => class::masq_node(family),
        Masquerade::NodeAndFar => class::masq_far(family),
    })
}
