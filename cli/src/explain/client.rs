//! The steps of `ferrolb explain --client`: whether the source ranges admit a client, whether the announcing node accepts its packets, and
//! the reply path.

mod unchecked;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_host::Link;
use ferrolb_host::name::ipv4_sysctl;
use ferrolb_host::route::rp_filter_drops;
use ferrolb_node::internal::status::ServiceStatus;
use ferrolb_proxy::datapath::Kind;
use ipnet::IpNet;

use super::answer::{Answer, WORST_FIRST, quote};
use super::titles::REVERSE_PATH;
use crate::reply_path::{self, ReplyPath};
use crate::steps::{CheckStep, Mark};

const SOURCE_RANGES_TITLE: &str = "it admits the client";
/// The results of a check that did not pass, the worst first. When several IPs or nodes are checked, the worst result is shown.
const NON_PASSING_MARKS: [Mark; 3] = [Mark::Fault, Mark::Warning, Mark::Unknown];

/// The `ferrolb explain` steps for `client`: the `loadBalancerSourceRanges` check, followed by the routing checks in `ways`. Pure.
pub(super) fn steps(
    service: &ServiceStatus,
    client: Option<IpAddr>,
    ways: Vec<CheckStep>,
) -> Vec<CheckStep> {
    let Some(client) = client else {
        return ways;
    };
    let family = Family::of(client);
    if service.addresses.iter().any(|a| Family::of(a.ip) == family) {
        return [vec![admitted(&service.source_ranges, client)], ways].concat();
    }
    // `loadBalancerSourceRanges` does not apply to externalIPs.
    if service
        .external_ips
        .iter()
        .any(|a| Family::of(a.ip) == family)
    {
        return ways;
    }
    vec![CheckStep {
        title: SOURCE_RANGES_TITLE,
        mark: Mark::Unknown,
        says: format!("not checked, because the Service has no external {family} address"),
    }]
}

/// Whether the source ranges of a Service admit a client.
fn admitted(ranges: &[IpNet], client: IpAddr) -> CheckStep {
    let of_family = |range: &&IpNet| Family::of(range.addr()) == Family::of(client);
    let ranges: Vec<&IpNet> = ranges.iter().filter(of_family).collect();
    let (mark, says) = match ranges.iter().find(|range| range.contains(&client)) {
        Some(range) => (Mark::Good, format!("{client} is in {range}")),
        None if ranges.is_empty() => (Mark::Good, "no source range limits it".to_owned()),
        None => (
            Mark::Fault,
            format!(
                "{client} is in no range of spec.loadBalancerSourceRanges, so its packets are dropped: add {} there",
                IpNet::from(client)
            ),
        ),
    };
    let title = SOURCE_RANGES_TITLE;
    CheckStep { title, mark, says }
}

/// The IPs that `node` announces or is a direct forwarding target for, each with its interface names.
fn announced<'a>(service: &'a ServiceStatus, node: &str) -> BTreeMap<IpAddr, &'a [String]> {
    let vips = service.addresses.iter().map(|a| (a.ip, &*a.interfaces));
    let all = vips.chain(service.external_ips.iter().map(|a| (a.ip, &*a.interfaces)));
    let mut all = BTreeMap::from_iter(all.filter(|(_, interfaces)| !interfaces.is_empty()));
    for direct in service
        .direct
        .iter()
        .filter(|d| d.targets.contains_key(node))
    {
        all.entry(direct.server.ip())
            .or_insert(std::slice::from_ref(&direct.interface));
    }
    all
}

/// Whether `client` has the IP family of `ip`. `None` stands for any client.
fn is_reachable_by(client: Option<IpAddr>, ip: IpAddr) -> bool {
    client.is_none_or(|client| Family::of(client) == Family::of(ip))
}

/// The diagnostic steps about the client's path through this node, and about the paths that this node cannot check.
pub(super) async fn node_path_steps(
    node: &str,
    service: &ServiceStatus,
    client: Option<IpAddr>,
    datapath: Option<Kind>,
) -> Vec<CheckStep> {
    let mut steps = check_routes(node, service, client, datapath).await;
    if let Some(unchecked) = unchecked::of_node(node, service, client) {
        for step in steps.iter_mut().filter(|step| step.mark == Mark::Good) {
            step.says += &format!(" (checked on {node})");
        }
        steps.push(unchecked);
    }
    steps
}

/// Checks this machine's routes for a client's packets and the replies. Without `client`, assumes a client behind a
/// router. Only the announcing node and the direct forwarding targets know on which interfaces the packets arrive.
async fn check_routes(
    node: &str,
    service: &ServiceStatus,
    client: Option<IpAddr>,
    datapath: Option<Kind>,
) -> Vec<CheckStep> {
    let announced: Vec<_> = announced(service, node)
        .into_iter()
        .filter(|(ip, _)| is_reachable_by(client, *ip))
        .collect();
    if announced.is_empty() {
        let says = if service.addresses.iter().any(|a| a.node.is_none()) {
            "not checked for a VIP that no node announces on layer 2".to_owned()
        } else {
            "only that node can check this: run this command there, without --kubeconfig".to_owned()
        };
        return Vec::from_iter(client.map(|_| reverse_path(Mark::Unknown, says)));
    }
    let host = match reply_path::interfaces().await {
        Ok(host) => host,
        Err(error) => return vec![replies(Mark::Unknown, error.to_string())],
    };
    let mut all = Vec::new();
    for (address, names) in announced {
        let arrivals: Vec<&Link> = host.iter().filter(|l| names.contains(&l.name)).collect();
        let way = reply_path::of(&host, address, &arrivals, client, datapath);
        let taken = match client {
            Some(client) => Some(check_rp_filter(client, address, names, &way).await),
            None => None,
        };
        let replies = match &taken {
            // Skip the reply path if `rp_filter` drops the client's requests: the `rp_filter` check already shows the fix.
            Some(taken) if taken.mark == Mark::Fault => replies(
                Mark::Unknown,
                "not checked, because the requests are dropped".to_owned(),
            ),
            _ => replies(way.mark, way.says()),
        };
        all.push(taken.into_iter().chain([replies]).collect::<Vec<_>>());
    }
    let has = |steps: &&Vec<CheckStep>, mark| steps.iter().any(|step| step.mark == mark);
    let worst = NON_PASSING_MARKS
        .into_iter()
        .find_map(|mark| all.iter().find(|steps| has(steps, mark)));
    worst.or(all.first()).cloned().unwrap_or_default()
}

/// Whether `rp_filter` lets the packets of a client in on one of these interfaces.
async fn check_rp_filter(
    client: IpAddr,
    address: IpAddr,
    interfaces: &[String],
    way: &ReplyPath,
) -> CheckStep {
    let (IpAddr::V4(client), IpAddr::V4(address)) = (client, address) else {
        return reverse_path(Mark::Good, "rp_filter does not apply to IPv6".to_owned());
    };
    let mut found = reverse_path(Mark::Unknown, String::new());
    for interface in interfaces {
        let drops = format!("rp_filter drops the client's packets on {interface}");
        let is_dropped = if way.fails_strict_rp_filter && is_strict(interface) {
            Ok(true)
        } else {
            rp_filter_drops(client, address, interface).await
        };
        let (mark, says) = match (is_dropped, &way.cure) {
            // One interface that accepts the packets is enough, because the client is behind only one.
            (Ok(false), _) => {
                return reverse_path(
                    Mark::Good,
                    format!("rp_filter accepts the packets on {interface}"),
                );
            }
            (Ok(true), Some(_)) => (Mark::Fault, format!("{drops}. The cause: {}", way.says())),
            (Ok(true), None) => (
                Mark::Fault,
                format!(
                    "{drops}, because the route back to {client} leads elsewhere. Run `sysctl net/ipv4/conf/{interface}/rp_filter=2`"
                ),
            ),
            (Err(error), _) => (
                Mark::Unknown,
                format!("the route to {client} is not known: {error}"),
            ),
        };
        found = reverse_path(mark, says);
    }
    found
}

/// Whether `rp_filter` is strict on an interface. The higher of the interface's value and `conf/all/rp_filter` applies.
fn is_strict(interface: &str) -> bool {
    let value = |of| {
        let text = std::fs::read_to_string(ipv4_sysctl(of, "rp_filter")).ok()?;
        text.trim().parse::<u8>().ok()
    };
    value("all").max(value(interface)) == Some(1)
}

/// The diagnostic steps about the client's path through a cluster, from the agents' `answers`. Pure.
pub(super) fn cluster_path_steps(
    answers: &[Answer],
    service: &ServiceStatus,
    client: Option<IpAddr>,
) -> Vec<CheckStep> {
    let mut steps = quote_routes(answers, client);
    steps.extend(unchecked::of_cluster(answers, service, client));
    steps
}

fn quote_routes(answers: &[Answer], client: Option<IpAddr>) -> Vec<CheckStep> {
    let unsaid = || reverse_path(Mark::Unknown, "that node reported no result".to_owned());
    let taken = client.map(|_| quote(answers, REVERSE_PATH, WORST_FIRST).unwrap_or_else(unsaid));
    let replies = quote(answers, reply_path::TITLE, NON_PASSING_MARKS)
        .or_else(|| quote(answers, reply_path::TITLE, WORST_FIRST));
    taken.into_iter().chain(replies).collect()
}

fn reverse_path(mark: Mark, says: String) -> CheckStep {
    let title = REVERSE_PATH;
    CheckStep { title, mark, says }
}

fn replies(mark: Mark, says: String) -> CheckStep {
    let title = reply_path::TITLE;
    CheckStep { title, mark, says }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn ranges_limit_the_clients_of_their_own_family() {
        for (ranges, client, mark) in [
            (&[][..], "192.0.2.1", Mark::Good),
            (&["10.0.0.0/8", "192.0.2.0/24"], "192.0.2.1", Mark::Good),
            (&["10.0.0.0/8"], "192.0.2.1", Mark::Fault),
            (&["10.0.0.0/8"], "2001:db8::1", Mark::Good),
            (&["fd00::/8"], "2001:db8::1", Mark::Fault),
        ] {
            let nets: Vec<IpNet> = ranges.iter().map(|range| range.parse().unwrap()).collect();
            assert_eq!(
                admitted(&nets, client.parse().unwrap()).mark,
                mark,
                "{ranges:?} {client}"
            );
        }
    }

    #[test]
    fn of_all_nodes_the_one_that_knows_is_quoted() {
        let answer = |node: &str, mark| Answer {
            election: String::new(),
            node: node.to_owned(),
            mark: Mark::Good,
            says: String::new(),
            error: String::new(),
            quoted: vec![
                reverse_path(mark, "so".to_owned()),
                replies(mark, "so".to_owned()),
            ],
        };
        let answers = [
            answer("a", Mark::Unknown),
            answer("b", Mark::Good),
            answer("c", Mark::Fault),
        ];
        let client = "192.0.2.1".parse().ok();
        let worst = reverse_path(Mark::Fault, "c: so".to_owned());
        assert_eq!(quote_routes(&answers, client)[0], worst);
        let doubt = replies(Mark::Unknown, "a: so".to_owned());
        assert_eq!(quote_routes(&answers[..2], None), [doubt]);
        assert_eq!(quote_routes(&answers[..1], client)[0].mark, Mark::Unknown);
    }
}
