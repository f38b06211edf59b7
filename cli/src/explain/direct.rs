//! The direct forwarding (DSR) step: which nodes get the connections, and which node gets a given client's.

use std::net::{IpAddr, SocketAddr};

use ferrolb_api::forwarding::DirectStatus;
use ferrolb_node::internal::status::ServiceStatus;
use ferrolb_proxy::datapath::direct::buckets::{bucket, owners};

use super::kernel::names;
use super::titles::DIRECT;
use crate::steps::{CheckStep, Mark};

/// The direct forwarding step for one node. `None` if the Service does not use direct forwarding.
pub(super) fn of_node(
    service: &ServiceStatus,
    client: Option<IpAddr>,
    port: Option<u16>,
) -> Option<CheckStep> {
    let is_asked =
        |one: &&DirectStatus| client.is_none_or(|client| client.is_ipv4() == one.server.is_ipv4());
    // Group the Service ports by forwarding path, because most ports share one.
    let (mut ways, mut mark) = (Vec::<(String, Vec<String>)>::new(), Mark::Good);
    for one in service.direct.iter().filter(is_asked) {
        let (mut says, server) = (
            describe_path(one, client, port),
            format!("{}/{}", one.server, one.protocol),
        );
        if !one.excluded.is_empty() {
            says += &format!("; as seen on {}, {}", one.interface, one.exclusions());
            if !one.targets.is_empty() {
                says += ", so those endpoints get no external traffic";
            }
            mark = Mark::Warning;
        }
        match ways.iter_mut().find(|(known, _)| *known == says) {
            Some((_, servers)) => servers.push(server),
            None => ways.push((says, vec![server])),
        }
    }
    let says = match ways.as_slice() {
        [] => return None,
        all @ [(_, first), ..] if all.iter().all(|(_, servers)| servers == first) => {
            Vec::from_iter(all.iter().map(|(says, _)| says.as_str())).join("; ")
        }
        all => Vec::from_iter(
            all.iter()
                .map(|(says, servers)| format!("{}: {says}", format_list(servers))),
        )
        .join(". "),
    };
    let says = match mark {
        Mark::Warning => format!("direct forwarding excludes some nodes. {says}"),
        _ => says,
    };
    Some(CheckStep {
        title: DIRECT,
        mark,
        says,
    })
}

fn format_list(all: &[String]) -> String {
    names(&Vec::from_iter(all.iter().map(String::as_str)))
}

fn describe_path(one: &DirectStatus, client: Option<IpAddr>, port: Option<u16>) -> String {
    let (owners, interface) = (owners(&one.targets), &one.interface);
    if owners.is_empty() {
        return format!(
            "there are no targets on {interface} that could carry the traffic, so the announcing node chooses the endpoint"
        );
    }
    let port = port.filter(|_| !one.by_address);
    if let Some(client) = client.filter(|_| one.by_address || port.is_some())
        && let Some(node) = owners.get(bucket(client, port))
    {
        let (from, unless) = match port {
            Some(port) => (SocketAddr::new(client, port).to_string(), ""),
            None => (
                client.to_string(),
                ", unless another target remembers the client",
            ),
        };
        return format!(
            "a new connection from {from} goes over {interface} to {node}{unless}. That node answers directly"
        );
    }
    let total: u64 = one.targets.values().map(|weight| u64::from(*weight)).sum();
    let percent = |weight: &u32| (u64::from(*weight) * 100 + total / 2) / total;
    let shares = Vec::from_iter(
        one.targets
            .iter()
            .map(|(node, weight)| format!("{node} ({}%)", percent(weight))),
    );
    let by = match client {
        _ if one.by_address => "address",
        Some(_) => "address and port (name it with --client-port)",
        None => "address and port",
    };
    format!(
        "new connections go over {interface} to {}, by the client's {by}",
        format_list(&shares)
    )
}
