//! The tables of `ferrolb status`, in kubectl's style. Names and messages are untrusted, so all text is sanitised for the terminal.

use std::fmt::Write;
use std::net::IpAddr;

use ferrolb_api::quote::harmless;
use ferrolb_bgp::status::PeerStatus;
use ferrolb_node::internal::status::{
    ClusterNode, ClusterStatus, ControlPlaneStatus, Controller, Health, MemberStatus, NodeStatus,
    PoolUsage, ServiceHealth, ServiceStatus, grouped,
};

/// The maximum number of Services explained in each section below the status tables.
const MAX_REASON_LINES: usize = 50;

/// Renders a node's status as tables. `wide` shows all Service columns.
pub(crate) fn render(status: &NodeStatus, wide: bool) -> String {
    let (node, version) = (&status.node, &status.version);
    let settled = if status.settled {
        "settled"
    } else {
        "not settled"
    };
    let (mut text, health) = (String::new(), Health::of_node(status));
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
        node_tables(&mut text, status, &health, wide);
    }
    findings(&mut text, &health, &status.notes);
    text
}

fn member_state(member: &MemberStatus) -> String {
    if member.draining {
        format!("{:?},Draining", member.state)
    } else {
        format!("{:?}", member.state)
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

fn node_tables(text: &mut String, status: &NodeStatus, health: &Health, wide: bool) {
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
    let all = status.services.iter().map(AsRef::as_ref);
    services(text, all.clone(), health, wide);
    pools(text, &status.pools);
    let unanswered = all.flat_map(|s| {
        let ips = s.external_ips.iter().filter(|a| a.answered == Some(false));
        ips.map(|a| format!("{}: {}", s.key, a.message))
    });
    let title = "externalIPs that no node answers for";
    section(text, title, unanswered, MAX_REASON_LINES);
}

/// Renders a cluster's status as tables. `wide` shows all Service columns.
pub(crate) fn render_cluster(status: &ClusterStatus, wide: bool) -> String {
    let head = format!("Cluster {} (ferrolb {})", status.server, status.version);
    let mut text = format!("{}\n\n", harmless(&head));
    let nodes = status.nodes.iter();
    columns(
        &mut text,
        &["NODE", "AGENT", "HEARD", "VERSION", "ANNOUNCES", "PROXY"],
        nodes.map(|n| {
            let conditions = n.conditions.iter().map(|c| format!(",{c:?}"));
            vec![
                n.name.clone(),
                format!("{:?}{}", n.agent, String::from_iter(conditions)),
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
        let line = format!("Controller {name} (ferrolb {version}), last seen {heard}");
        text.push_str(&format!("\n{}\n", harmless(&line)));
    }
    let health = Health::of_cluster(status);
    services(&mut text, status.services.iter(), &health, wide);
    pools(&mut text, &status.pools);
    findings(&mut text, &health, &status.notes);
    text
}

/// Appends why the nodes chose their datapaths, with one line for each reason.
fn proxy_reasons(text: &mut String, nodes: &[ClusterNode]) {
    let reasons = nodes.iter().flat_map(|n| &n.proxy_reason);
    let counted = grouped(reasons.map(|reason| (reason, ())));
    if !counted.is_empty() {
        text.push('\n');
    }
    for (reason, group) in counted {
        let (count, all) = (group.len(), nodes.len());
        let _ = writeln!(text, "On {count} of {all} nodes, {}", harmless(reason));
    }
}

fn services<'s>(
    text: &mut String,
    services: impl Iterator<Item = &'s ServiceStatus>,
    health: &Health,
    wide: bool,
) {
    let rows = services.zip(&health.services);
    text.push('\n');
    if wide {
        columns(text, &WIDE_COLUMNS, rows.map(service))
    } else {
        columns(text, &NARROW_COLUMNS, rows.map(brief))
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

/// A Service's row in the default table, which fits 80 columns.
fn brief((s, health): (&ServiceStatus, &ServiceHealth)) -> Vec<String> {
    vec![
        s.key.to_string(),
        addresses(s),
        announcers(s),
        format!("{}/{}", s.endpoints.used, s.endpoints.total),
        health.state.clone(),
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

/// Appends the degraded Services, problems and notes below the tables.
fn findings(text: &mut String, health: &Health, notes: &[String]) {
    let services = health.degraded.iter().cloned();
    let title = "Services that are not fully served";
    section(text, title, services, MAX_REASON_LINES);
    let others = health.foreign.iter().cloned();
    section(text, "Left to other controllers", others, MAX_REASON_LINES);
    let problems = health.problems.iter().map(|finding| finding.text.clone());
    section(text, "Problems", problems, usize::MAX);
    for note in notes {
        let _ = writeln!(text, "\nNote: {}", harmless(note));
    }
}

/// Appends a title with up to `limit` indented lines, or nothing if there are no lines.
fn section(text: &mut String, title: &str, lines: impl Iterator<Item = String>, limit: usize) {
    for (index, line) in lines.enumerate() {
        if index == 0 {
            let _ = writeln!(text, "\n{title}:");
        } else if index == limit {
            return text.push_str("  There are more; -o json shows all.\n");
        }
        let _ = writeln!(text, "  {}", harmless(&line));
    }
}

fn service((s, health): (&ServiceStatus, &ServiceHealth)) -> Vec<String> {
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
        health.state.clone(),
        health.reason.clone(),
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

/// Appends a table with left-aligned columns, three spaces apart, no trailing blanks.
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
