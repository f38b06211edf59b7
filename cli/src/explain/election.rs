//! The `ferrolb explain` step about the VIP owner election: each node's role in announcing a Service's VIPs. Pure.

use std::collections::BTreeMap;

use ferrolb_api::reason::Reason;
use ferrolb_node::internal::status::{AddressStatus, NodeStatus, ServiceStatus};

use super::answer::Answer;
use super::kernel::names;
use super::titles::{ELECTION, THIS_NODE};
use crate::steps::{CheckStep, Mark};

/// Whether any VIP of the Service has an elected owner. A node or API server IP, or a VIP that only BGP announces, has none.
pub(super) fn applies(service: &ServiceStatus) -> bool {
    service
        .addresses
        .iter()
        .filter(|a| !a.is_lent() && (a.is_announced() || !service.awaits_takeover()))
        .any(|a| a.bgp.is_none() || a.barred != Some(Reason::NoAdvertisement))
}

/// The `ferrolb explain` step with one node's role in the VIP owner election. Never a fault: another step reports an unannounced VIP.
pub(super) fn of_node(status: &NodeStatus, service: &ServiceStatus) -> CheckStep {
    let part = |address: &AddressStatus| {
        let ip = address.ip;
        match address.barred {
            _ if address.node.as_deref() == Some(&status.node) => {
                let on = address.interfaces.join(", ");
                let protocol = if ip.is_ipv4() { "ARP" } else { "NDP" };
                let asked = match status.answered.get(&ip) {
                    None => String::new(),
                    Some(0) => format!(" and has seen no {protocol} request for it yet"),
                    Some(1) => format!(" and has answered 1 {protocol} request"),
                    Some(count) => format!(" and has answered {count} {protocol} requests"),
                };
                format!("announces {ip} on {on}{asked}")
            }
            Some(reason) => format!("may not announce {ip}, because {}", describe_reason(reason)),
            None => format!("may take over {ip}"),
        }
    };
    let parts: Vec<String> = service.addresses.iter().map(part).collect();
    step(service, format!("{THIS_NODE}{}", parts.join("; ")))
}

/// Merges all nodes' roles in the VIP owner election, grouping identical sentences. `None`: no node reported a role.
pub(super) fn of_cluster(answers: &[Answer], service: &ServiceStatus) -> Option<CheckStep> {
    let mut parts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for answer in answers.iter().filter(|answer| !answer.election.is_empty()) {
        let nodes = parts.entry(&answer.election).or_default();
        nodes.push(&answer.node);
    }
    let said = |(part, nodes): (&&str, &Vec<&str>)| format!("{} {part}", names(nodes));
    let says: Vec<String> = parts.iter().take(MAX_SENTENCES).map(said).collect();
    (!says.is_empty()).then(|| step(service, says.join(". ")))
}

/// The maximum number of distinct sentences in the step about the VIP owner election, roughly one per possible reason.
const MAX_SENTENCES: usize = 12;

fn step(service: &ServiceStatus, says: String) -> CheckStep {
    let mark = if service.addresses.iter().all(|a| a.node.is_some()) {
        Mark::Good
    } else {
        Mark::Unknown
    };
    let title = ELECTION;
    CheckStep { title, mark, says }
}

fn describe_reason(reason: Reason) -> String {
    let text = match reason {
        Reason::AddressOwned => "the IP belongs to another host",
        Reason::AddressUnchecked => "the check for an IP conflict is still running",
        Reason::NoAdvertisement => "no L2Advertisement covers the VIP",
        Reason::NodeNotSelected => "the L2Advertisements select other nodes",
        Reason::NodeExcluded => {
            "of the label exclude-from-external-load-balancers, and it runs without --ignore-exclude-lb"
        }
        Reason::NetworkUnavailable => "of the condition NetworkUnavailable",
        Reason::NodeLeaving => "the Node is being deleted or is out of service",
        Reason::NoLocalEndpoint => "the traffic policy is Local and no ready endpoint runs there",
        Reason::NotProgrammed => "the VIP is not programmed in the kernel yet",
        Reason::NoInterface => "no suitable interface is up",
        Reason::MemberUnheard => "an unreachable member announces the VIP",
        other => return format!("of {other}"),
    };
    format!("{text} ({reason})")
}
