//! Checks for asymmetric routing: replies to clients behind a router should leave on the interface where the requests arrive.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_host::{HostSnapshot, Link};
use ferrolb_node::internal::status::NodeStatus;
use ferrolb_node::proxy_choice::datapath_named;
use ferrolb_proxy::datapath::Kind;
use ferrolb_speaker::layer2::link::Patterns;
use ferrolb_speaker::layer2::link::choose::candidates;

use crate::reply_path::{self, TITLE, subnet};
use crate::steps::{CheckStep, Mark};

/// A VIP or node IP, and the interfaces on which its requests arrive.
type Arrival<'a> = (IpAddr, Vec<&'a Link>);

/// Checks that replies from the local agent's VIPs leave on the ingress interface. If no agent runs, the VIPs are unknown, so checks this
/// machine's own IPs instead, assuming the `planned` datapath.
pub(super) async fn check(node: Option<&NodeStatus>, planned: Option<Kind>) -> CheckStep {
    let datapath = node.map_or(planned, |node| datapath_named(&node.proxy));
    let step = |mark, says| CheckStep {
        title: TITLE,
        mark,
        says,
    };
    let host = match reply_path::interfaces().await {
        Ok(host) => host,
        Err(error) => return step(Mark::Unknown, error.to_string()),
    };
    let patterns = Patterns::default();
    let lans: Vec<&Link> = candidates(&host, &patterns).collect();
    let arrivals = match node {
        Some(node) => of_services(&host, &lans, node),
        None => of_machine(&host, &lans),
    };
    let (mut warned, mut warnings) = (BTreeSet::new(), Vec::new());
    for (address, links) in arrivals {
        let Some(link) = links.first() else { continue };
        // Warn about asymmetric routing once per interface and subnet, because one routing fix covers all IPs in the subnet.
        let place = (link.index, subnet(&host, link, address));
        if warned.contains(&place) {
            continue;
        }
        let way = reply_path::of(&host, address, &links, None, datapath);
        if let (finding, Some(cure)) = (&way.finding, &way.cure) {
            warned.insert(place);
            warnings.push(match (node, place.1) {
                (None, Some(net)) => {
                    format!("{finding}. This matters only for a pool in {net}. {cure}")
                }
                _ => way.says(),
            });
        }
    }
    if warnings.is_empty() {
        step(Mark::Good, String::new())
    } else {
        step(Mark::Warning, warnings.join(". "))
    }
}

/// The VIPs that the node announces or may take over on its subnets, each with its ingress interfaces.
fn of_services<'a>(
    host: &'a HostSnapshot,
    lans: &[&'a Link],
    node: &NodeStatus,
) -> Vec<Arrival<'a>> {
    let services = || node.services.iter();
    let vips = services()
        .flat_map(|s| &s.addresses)
        .filter(|a| a.barred.is_none());
    let external = services()
        .flat_map(|s| &s.external_ips)
        .filter(|a| a.node.is_some());
    let all = vips.map(|a| (a.ip, &a.interfaces));
    let all = all.chain(external.map(|a| (a.ip, &a.interfaces)));
    let arrival = |(ip, names): (IpAddr, &std::sync::Arc<[String]>)| {
        let near = lans
            .iter()
            .copied()
            .filter(|link| subnet(host, link, ip).is_some());
        if names.is_empty() {
            (ip, near.collect())
        } else {
            (
                ip,
                host.iter()
                    .filter(|link| names.contains(&link.name))
                    .collect(),
            )
        }
    };
    all.map(arrival).collect()
}

fn of_machine<'a>(host: &HostSnapshot, lans: &[&'a Link]) -> Vec<Arrival<'a>> {
    let is_link_local = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let mut all = Vec::new();
    for &link in lans {
        let own = host.addresses(link.index).map(|address| address.net.addr());
        let own = own.filter(|ip| !is_link_local(*ip) && subnet(host, link, *ip).is_some());
        all.extend(own.map(|ip| (ip, vec![link])));
    }
    all
}
