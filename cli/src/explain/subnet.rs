//! The `ferrolb explain` step about a VIP that clients may not find: announced on layer 2 outside the node's subnets, or only by BGP inside
//! one. Never a fault, because routers may have routes to the VIP that no node sees.

use std::net::IpAddr;

use ferrolb_api::reason::Reason;
use ferrolb_node::internal::status::{AddressStatus, ServiceStatus};
use ipnet::IpNet;

use super::titles::SUBNET;
use crate::reply_path;
use crate::steps::{CheckStep, Mark, step};

/// Warns about the first VIP that is announced on layer 2 outside this node's subnets, or only by BGP inside one.
pub(super) async fn of_node(service: &ServiceStatus, client: Option<IpAddr>) -> Option<CheckStep> {
    let host = reply_path::interfaces().await.ok()?;
    let subnet = |ip| {
        host.iter()
            .find_map(|link| reply_path::subnet(&host, link, ip))
    };
    let mut addresses = service.addresses.iter();
    let says = addresses.find_map(|address| warning(address, subnet(address.ip), client))?;
    Some(step(SUBNET, Mark::Warning, Some(says)))
}

/// A warning if the VIP is announced on layer 2 outside this node's subnets, or only by BGP inside one. `subnet`: this node's subnet that
/// contains the VIP. Pure.
fn warning(
    address: &AddressStatus,
    subnet: Option<IpNet>,
    client: Option<IpAddr>,
) -> Option<String> {
    let (ip, is_routed) = (address.ip, address.bgp.is_some());
    let is_only_routed = is_routed && address.barred == Some(Reason::NoAdvertisement);
    match subnet {
        None if !is_routed && !address.interfaces.is_empty() => Some(format!(
            "{ip} is in no subnet of the node that announces it, so clients reach it only by a route to this LAN: add that route, or \
             give the pool IPs from the nodes' subnet"
        )),
        Some(net) if is_only_routed && client.is_none_or(|client| net.contains(&client)) => {
            Some(format!(
                "only BGP announces {ip}, but clients in its subnet {net} do not use a router to reach it: add an L2Advertisement for \
                 its pool"
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_announcement_that_does_not_fit_the_subnet_is_named() {
        let layer2 = AddressStatus {
            ip: "192.0.2.10".parse().unwrap(),
            node: Some("a".into()),
            interfaces: ["eth0".to_owned()].into(),
            reason: Reason::Announced,
            barred: None,
            bgp: None,
        };
        let route = ferrolb_bgp::status::RouteStatus {
            peers: Default::default(),
            announced_to: Default::default(),
            withheld: Default::default(),
            detailed_reason: None,
            elsewhere: Default::default(),
            nodes: Default::default(),
        };
        let both = AddressStatus {
            bgp: Some(route.into()),
            ..layer2.clone()
        };
        let routed = AddressStatus {
            node: None,
            interfaces: [].into(),
            barred: Some(Reason::NoAdvertisement),
            ..both.clone()
        };
        let lan = "192.0.2.0/24";
        for (address, subnet, client, expected) in [
            (&layer2, lan, "", "nothing"),
            (&layer2, "", "", "in no subnet"),
            (&both, "", "", "nothing"),
            (&both, lan, "", "nothing"),
            (&routed, "", "", "nothing"),
            (&routed, lan, "", "L2Advertisement"),
            (&routed, lan, "192.0.2.50", "L2Advertisement"),
            (&routed, lan, "198.51.100.7", "nothing"),
        ] {
            let says = warning(address, subnet.parse().ok(), client.parse().ok());
            let says = says.as_deref().unwrap_or("nothing");
            assert!(
                says.contains(expected),
                "{address:?} {subnet} {client}: {says}"
            );
        }
    }
}
