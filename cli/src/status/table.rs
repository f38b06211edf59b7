//! The tables of `ferrolb status`, in kubectl's style. Names and messages may come from anybody who may write an object, so everything
//! is made harmless for the terminal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::IpAddr;

use ferrolb_api::problem::Problem;
use ferrolb_api::quote::harmless;
use ferrolb_api::view::ServiceType;
use ferrolb_bgp::status::PeerStatus;
use ferrolb_node::report::view::{
    ClusterNode, ClusterStatus, ControlPlaneStatus, Controller, MemberStatus, NodeStatus,
    PoolUsage, ServiceState, ServiceStatus,
};
use ferrolb_proxy::snapshot::LOST_CONNECTIONS;

use super::absent::{absent_agents, absent_members};
use crate::problem::is_reported_as;

/// The most Services for which a sentence is printed.
const MAX_REASON_LINES: usize = 50;

/// The output of `status` for people. `wide`: with all columns of the Services.
pub(crate) fn render(status: &NodeStatus, wide: bool) -> String {
    let (node, version) = (&status.node, &status.version);
    let settled = if status.settled {
        "settled"
    } else {
        "not settled"
    };
    let mut text = String::new();
    if let Some(plane) = &status.control_plane {
        let head = format!(
            "Member {node} of the control plane {} (ferrolb {version}, {settled})",
            plane.address
        );
        let _ = writeln!(text, "{}\n", harmless(&head));
        api_servers(&mut text, status, plane);
    } else {
        let head = format!(
            "Node {node} (ferrolb {version}, proxy {}, {settled})",
            status.proxy
        );
        let _ = writeln!(text, "{}", harmless(&head));
        node_tables(&mut text, status, wide);
    }
    let absent = absent_members(status).map(|(_, says)| says);
    problems(&mut text, &status.problems, absent);
    for note in &status.notes {
        let _ = writeln!(text, "\nNote: {}", harmless(note));
    }
    text
}

fn member_state(member: &MemberStatus) -> String {
    match member.draining {
        true => format!("{:?},Draining", member.state),
        false => format!("{:?}", member.state),
    }
}

fn api_servers(text: &mut String, status: &NodeStatus, plane: &ControlPlaneStatus) {
    let row = |m: &MemberStatus| {
        let server = plane
            .api_servers
            .get(&m.name)
            .map_or_else(|| "<unknown>".to_owned(), |state| format!("{state:?}"));
        vec![
            m.name.clone(),
            member_state(m),
            server,
            if m.addresses > 0 { "yes" } else { "" }.to_owned(),
        ]
    };
    columns(
        text,
        &["MEMBER", "STATE", "API-SERVER", "HOLDER"],
        status.members.iter().map(row),
    );
}

fn node_tables(text: &mut String, status: &NodeStatus, wide: bool) {
    if let Some(reason) = &status.proxy_reason {
        let _ = writeln!(text, "{}", harmless(reason));
    }
    text.push('\n');
    columns(
        text,
        &["MEMBER", "STATE", "ANNOUNCES", "ELECTED"],
        status.members.iter().map(|m| {
            vec![
                m.name.clone(),
                member_state(m),
                m.addresses.to_string(),
                if m.elected { "yes" } else { "" }.to_owned(),
            ]
        }),
    );
    peers(text, &status.peers);
    let losses = status.losses.iter().filter(|(_, loss)| loss.problem);
    let losing = losses.map(|(key, _)| key.clone()).collect();
    let all = status.services.iter().map(AsRef::as_ref);
    services(text, all, &losing, wide);
    pools(text, &status.pools);
    reasons(text, status.services.iter().map(AsRef::as_ref));
    unanswered(text, status.services.iter().map(AsRef::as_ref));
}

/// The same output for a whole cluster.
pub(crate) fn render_cluster(status: &ClusterStatus, wide: bool) -> String {
    let head = format!("Cluster {} (ferrolb {})", status.server, status.version);
    let mut text = format!("{}\n\n", harmless(&head));
    let nodes = status.nodes.iter();
    columns(
        &mut text,
        &["NODE", "AGENT", "HEARD", "VERSION", "ANNOUNCES", "PROXY"],
        nodes.map(|n| {
            vec![
                n.name.clone(),
                format!("{:?}", n.agent),
                n.heard_seconds_ago
                    .map_or_else(none, |s| format!("{} ago", age(s))),
                n.version.clone().unwrap_or_else(none),
                n.addresses.to_string(),
                n.proxy.clone().unwrap_or_else(none),
            ]
        }),
    );
    proxy_reasons(&mut text, &status.nodes);
    if let Some(Controller {
        name: Some(name),
        version,
        heard_seconds_ago,
    }) = &status.controller
    {
        let heard = heard_seconds_ago.map_or_else(none, |s| format!("{} ago", age(s)));
        let version = version.clone().unwrap_or_else(none);
        let line = format!("Controller {name} (ferrolb {version}), heard {heard}");
        text.push_str(&format!("\n{}\n", harmless(&line)));
    }
    let losses = status
        .problems
        .iter()
        .filter(|p| is_reported_as(p, LOST_CONNECTIONS));
    let losing = losses.filter_map(|p| Some(p.subject.object()?.1.to_string()));
    services(&mut text, status.services.iter(), &losing.collect(), wide);
    pools(&mut text, &status.pools);
    reasons(&mut text, status.services.iter());
    problems(&mut text, &status.problems, absent_agents(status));
    text
}

/// Why nodes have their datapaths, with one line for each reason.
fn proxy_reasons(text: &mut String, nodes: &[ClusterNode]) {
    let mut counted: BTreeMap<&str, usize> = BTreeMap::new();
    for reason in nodes.iter().filter_map(|n| n.proxy_reason.as_deref()) {
        *counted.entry(reason).or_default() += 1;
    }
    if !counted.is_empty() {
        text.push('\n');
    }
    let all = nodes.len();
    for (reason, count) in counted {
        let _ = writeln!(text, "On {count} of {all} nodes, {}", harmless(reason));
    }
}

/// `losing`: the Services whose lost connections are a problem, as `NAMESPACE/NAME`.
fn services<'s>(
    text: &mut String,
    services: impl Iterator<Item = &'s ServiceStatus>,
    losing: &BTreeSet<String>,
    wide: bool,
) {
    let state = |s: &ServiceStatus| {
        if s.state == ServiceState::Serving && losing.contains(&s.key.to_string()) {
            return ("Losing".to_owned(), LOST_CONNECTIONS.to_owned());
        }
        (format!("{:?}", s.state), s.reason.to_string())
    };
    text.push('\n');
    match wide {
        true => columns(text, &WIDE_COLUMNS, services.map(|s| service(s, state(s)))),
        false => columns(
            text,
            &NARROW_COLUMNS,
            services.map(|s| brief(s, state(s).0)),
        ),
    }
}

fn peers(text: &mut String, peers: &[PeerStatus]) {
    let row = |peer: &PeerStatus| {
        let (state, bfd) = (
            format!("{:?}", peer.session.state),
            peer.bfd.map_or_else(none, |state| format!("{state:?}")),
        );
        vec![
            peer.name.to_string(),
            peer.address.ip().to_string(),
            state,
            peer.session.prefixes.to_string(),
            bfd,
        ]
    };
    if !peers.is_empty() {
        text.push('\n');
        columns(
            text,
            &["PEER", "ADDRESS", "SESSION", "PREFIXES", "BFD"],
            peers.iter().map(row),
        );
    }
}

fn pools(text: &mut String, pools: &[PoolUsage]) {
    let row = |pool: &PoolUsage| {
        let available = match pool.available {
            0..1_000_000_000 => pool.available.to_string(),
            _ => "billions".to_owned(),
        };
        let (name, family) = (pool.name.clone(), pool.family.clone());
        vec![name, family, pool.assigned.to_string(), available]
    };
    if !pools.is_empty() {
        text.push('\n');
        let head = ["POOL", "FAMILY", "ASSIGNED", "AVAILABLE"];
        columns(text, &head, pools.iter().map(row));
    }
}

const NARROW_COLUMNS: [&str; 5] = ["SERVICE", "EXTERNAL-IP", "NODE", "ENDPOINTS", "STATE"];

const WIDE_COLUMNS: [&str; 11] = [
    "NAMESPACE",
    "SERVICE",
    "TYPE",
    "CLUSTER-IP",
    "EXTERNAL-IP",
    "PORTS",
    "POOL",
    "NODE",
    "ENDPOINTS",
    "STATE",
    "REASON",
];

/// What fits into 80 columns.
fn brief(s: &ServiceStatus, state: String) -> Vec<String> {
    vec![
        s.key.to_string(),
        addresses(s),
        announcers(s),
        format!("{}/{}", s.endpoints.used, s.endpoints.total),
        state,
    ]
}

/// Load-balancer addresses and externalIPs, in one column as kubectl has them.
fn addresses(s: &ServiceStatus) -> String {
    let vips = s.addresses.iter().map(|a| a.ip);
    let all = vips.chain(s.external_ips.iter().map(|a| a.ip));
    list(all.map(|ip| ip.to_string()))
}

fn announcers(s: &ServiceStatus) -> String {
    let of_vips = s.addresses.iter().map(|a| match a.node.as_deref() {
        None if a.is_lent() => Some("<host>"),
        None if a.is_announced() => Some("<BGP>"),
        node => node,
    });
    let of_external_ips = s.external_ips.iter().map(|a| match a.answered {
        Some(_) => a.node.as_deref(),
        None => Some("<unknown>"),
    });
    let all = of_vips.chain(of_external_ips);
    list(all.map(|node| node.unwrap_or("<none>").to_owned()))
}

/// A sentence for each externalIP for which no node answers.
fn unanswered<'s>(text: &mut String, services: impl Iterator<Item = &'s ServiceStatus>) {
    let all = services.flat_map(|s| s.external_ips.iter().map(move |a| (&s.key, a)));
    for (index, (key, address)) in all.filter(|(_, a)| a.answered == Some(false)).enumerate() {
        match index {
            0 => text.push_str("\nexternalIPs that no node answers for:\n"),
            MAX_REASON_LINES => return text.push_str("  There are more; -o json shows all.\n"),
            _ => {}
        }
        let _ = writeln!(
            text,
            "  {}",
            harmless(&format!("{key}: {}", address.message))
        );
    }
}

/// Whether a Service is not served, or not on all its ports.
pub(crate) fn is_lacking(s: &ServiceStatus) -> bool {
    let partly = s.state == ServiceState::Serving && s.endpoints.missing_port.is_some();
    partly || matches!(s.state, ServiceState::Pending | ServiceState::Refused)
}

/// Whether a Service waits for an address from another load balancer.
fn is_left(s: &ServiceStatus) -> bool {
    let balanced = s.service_type == Some(ServiceType::LoadBalancer);
    s.state == ServiceState::Ignored && balanced && s.addresses.is_empty()
}

/// How many Services with the same sentence are named.
const MAX_NAMED_SERVICES: usize = 3;

/// A sentence for each Service that is not served, or not on all its ports. Services with the same sentence share it.
fn reasons<'s>(text: &mut String, services: impl Iterator<Item = &'s ServiceStatus>) {
    let waits = |s: &&ServiceStatus| (is_lacking(s) || is_left(s)) && !s.message.is_empty();
    let mut lines: Vec<(&str, Vec<String>)> = Vec::new();
    let mut at = BTreeMap::new();
    for s in services.filter(waits) {
        let index = *at.entry(s.message.as_str()).or_insert(lines.len());
        if index == lines.len() {
            lines.push((&s.message, Vec::new()));
        }
        if let Some((_, names)) = lines.get_mut(index) {
            names.push(s.key.to_string());
        }
    }
    for (index, (message, names)) in lines.iter().enumerate() {
        match index {
            0 => text.push_str("\nServices that are not fully served:\n"),
            MAX_REASON_LINES => {
                text.push_str("  There are more; -o json shows all.\n");
                return;
            }
            _ => {}
        }
        let (named, others) = names.split_at(names.len().min(MAX_NAMED_SERVICES));
        let more = match others.len() {
            0 => String::new(),
            n => format!(" and {n} more"),
        };
        let line = format!("{}{more}: {message}", named.join(", "));
        let _ = writeln!(text, "  {}", harmless(&line));
    }
}

/// `absent`: sentences about the nodes that are not heard.
fn problems(text: &mut String, problems: &[Problem], absent: impl Iterator<Item = String>) {
    let all = absent.chain(problems.iter().map(ToString::to_string));
    for (index, problem) in all.enumerate() {
        let head = if index == 0 { "\nProblems:\n" } else { "" };
        let _ = writeln!(text, "{head}  {}", harmless(&problem));
    }
}

fn service(s: &ServiceStatus, (state, reason): (String, String)) -> Vec<String> {
    vec![
        s.key.namespace().to_owned(),
        s.key.name().to_owned(),
        list(s.service_type.iter().map(|of| format!("{of:?}"))),
        list(s.cluster_ips.iter().map(IpAddr::to_string)),
        addresses(s),
        list(s.ports.iter().map(ToString::to_string)),
        s.pool.as_deref().unwrap_or("<none>").to_owned(),
        announcers(s),
        format!("{}/{}", s.endpoints.used, s.endpoints.total),
        state,
        reason,
    ]
}

fn none() -> String {
    "<none>".to_owned()
}

/// A duration in one unit, as kubectl shows ages.
fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    let text = items.collect::<Vec<_>>().join(",");
    if text.is_empty() {
        "<none>".to_owned()
    } else {
        text
    }
}

/// Left-aligned columns, three spaces apart, no trailing blanks.
fn columns(text: &mut String, head: &[&str], rows: impl Iterator<Item = Vec<String>>) {
    let rows = rows.map(|row| row.iter().map(|c| harmless(c).into_owned()).collect());
    let rows: Vec<Vec<String>> = std::iter::once(head.iter().map(ToString::to_string).collect())
        .chain(rows)
        .collect();
    let widths: Vec<usize> = (0..head.len())
        .map(|i| {
            rows.iter()
                .filter_map(|r| r.get(i))
                .map(|c| c.chars().count())
                .max()
                .unwrap_or(0)
        })
        .collect();
    for row in rows {
        let line: String = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:<width$}   "))
            .collect();
        let _ = writeln!(text, "{}", line.trim_end());
    }
}
