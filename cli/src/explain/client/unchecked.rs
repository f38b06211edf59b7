//! The `ferrolb explain` step that names the nodes whose reply path was not checked. A node can look up only its own routes, but replies
//! also leave from other announcers, from the targets of direct forwarding, and from every node with a BGP route. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_node::internal::status::ServiceStatus;

use super::is_reachable_by;
use crate::explain::answer::Answer;
use crate::explain::kernel::names;
use crate::explain::titles::DIRECT;
use crate::reply_path;
use crate::steps::{CheckStep, Mark};

const TITLE: &str = "all nodes that send replies have a route to the client";

/// The `ferrolb explain` step that lists the unchecked reply paths when only the node `own` was queried.
pub(super) fn of_node(
    own: &str,
    service: &ServiceStatus,
    client: Option<IpAddr>,
) -> Option<CheckStep> {
    let mut nodes = senders(service, client);
    nodes.remove(own);
    step(service, client, nodes)
}

/// The `ferrolb explain` step that lists the reply paths that the nodes' `answers` do not cover.
pub(super) fn of_cluster(
    answers: &[Answer],
    service: &ServiceStatus,
    client: Option<IpAddr>,
) -> Option<CheckStep> {
    let has = |answer: &Answer, title| answer.quoted.iter().any(|step| step.title == title);
    let mut nodes = senders(service, client);
    // The Kubernetes API does not show which nodes receive direct forwarding (DSR) traffic. So with DSR, any node whose agent returned no
    // checks may send replies to clients.
    let is_direct = answers.iter().any(|answer| has(answer, DIRECT));
    for answer in answers {
        if has(answer, reply_path::TITLE) {
            nodes.remove(answer.node.as_str());
        } else if is_direct && answer.quoted.is_empty() {
            nodes.insert(&answer.node);
        }
    }
    step(service, client, nodes)
}

/// The layer 2 announcers and the direct forwarding targets of the IPs that `client` can use.
fn senders(service: &ServiceStatus, client: Option<IpAddr>) -> BTreeSet<&str> {
    let vips = service.addresses.iter().map(|a| (a.ip, a.node.as_deref()));
    let external = service
        .external_ips
        .iter()
        .map(|a| (a.ip, a.node.as_deref()));
    let targets = service.direct.iter().flat_map(|direct| {
        let nodes = direct.targets.keys();
        nodes.map(|node| (direct.server.ip(), Some(node.as_str())))
    });
    let all = vips.chain(external).chain(targets);
    all.filter_map(|(ip, node)| node.filter(|_| is_reachable_by(client, ip)))
        .collect()
}

fn step(
    service: &ServiceStatus,
    client: Option<IpAddr>,
    nodes: BTreeSet<&str>,
) -> Option<CheckStep> {
    let mut gaps = Vec::new();
    let mut vips = service
        .addresses
        .iter()
        .filter(|a| is_reachable_by(client, a.ip));
    if vips.any(|a| a.bgp.as_ref().is_some_and(|route| route.is_announced())) {
        gaps.push("for traffic that arrives by BGP".to_owned());
    }
    if !nodes.is_empty() {
        gaps.push(format!(
            "on {} (run this command there, without --kubeconfig)",
            names(&Vec::from_iter(nodes))
        ));
    }
    (!gaps.is_empty()).then(|| CheckStep {
        title: TITLE,
        mark: Mark::Unknown,
        says: format!("not checked {}", gaps.join(", or ")),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use ferrolb_api::forwarding::DirectStatus;
    use ferrolb_api::reason::Reason;
    use ferrolb_node::internal::status::ServiceState;

    use super::*;
    use crate::explain::answer::QueryError;

    /// An IPv4 Service that node-2 announces.
    fn service() -> ServiceStatus {
        crate::explain::tests::service(ServiceState::Serving, Reason::Announced)
    }

    #[track_caller]
    fn assert_names(step: Option<CheckStep>, gap: &str) {
        let step = step.unwrap();
        assert_eq!(step.mark, Mark::Unknown);
        assert!(step.says.contains(gap), "{step:?}");
    }

    #[test]
    fn a_node_names_the_announcer_the_other_targets_and_bgp() {
        let mut service = service();
        assert_eq!(of_node("node-2", &service, None), None);
        assert_names(of_node("node-1", &service, None), "on node-2 (");
        service.direct = [DirectStatus {
            server: "192.0.2.1:80".parse().unwrap(),
            protocol: "TCP".to_owned(),
            interface: "eth0".to_owned(),
            targets: [("node-2".into(), 1), ("node-3".into(), 1)].into(),
            excluded: [].into(),
            by_address: false,
        }]
        .into();
        assert_names(of_node("node-2", &service, None), "on node-3 (");
        let route = r#"{"peers": [], "announcedTo": [], "elsewhere": false}"#;
        service.addresses[0].bgp = serde_json::from_str(route).unwrap();
        assert_names(of_node("node-2", &service, None), "by BGP");
        assert_eq!(of_node("node-2", &service, "fd00::1".parse().ok()), None);
    }

    #[test]
    fn a_cluster_names_a_silent_node_only_if_that_node_may_send_replies() {
        let answer = |node, titles: &[&'static str]| Answer {
            quoted: Vec::from_iter(
                titles
                    .iter()
                    .map(|title| crate::steps::step(title, Mark::Good, None)),
            ),
            ..QueryError::TimedOut.of(node)
        };
        let step = |announcer, other| {
            let answers = [answer("node-2", announcer), answer("node-3", other)];
            of_cluster(&answers, &service(), None)
        };
        assert_eq!(step(&[reply_path::TITLE], &[]), None);
        assert_eq!(step(&[reply_path::TITLE, DIRECT], &[DIRECT]), None);
        assert_names(step(&[reply_path::TITLE, DIRECT], &[]), "on node-3 (");
        assert_names(step(&[], &[]), "on node-2 (");
    }
}
