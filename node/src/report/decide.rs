//! Decides the state of one Service from collected facts. Pure.
//!
//! An agent collects the facts from its components, and `ferrolb status --kubeconfig` from the API. Nothing changes the result afterwards.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::internal::{NODE_IPS_CLASS, NODE_IPS_POOL};
use ferrolb_api::near::typo_of;
use ferrolb_api::quote::quoted;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Service, ServiceType, TargetPort, TrafficPolicy};
use smol_str::{SmolStr, format_smolstr};

use super::endpoints::count;
use super::model::{
    AddressStatus, EndpointCount, ExternalIpStatus, FOREIGN_PREFIX, ServiceState, ServiceStatus,
};
use crate::authority::Allocation;

/// Whether a Service's IPs are programmed in the node's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Programmed {
    /// The Service is fully programmed.
    Yes,
    /// The Service is not fully programmed yet.
    No,
    /// Another service proxy handles the traffic, so ferrolb does not program the Service.
    Elsewhere,
    /// The caller cannot see a node's kernel. Holds the message to show instead.
    Unasked(&'static str),
}

/// Why a node's proxy or the controller refuses something that a Service requests.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// The cause of the refusal in one word.
    pub reason: Reason,
    /// A message with the cause of the refusal and the fix.
    pub message: String,
}

/// Everything that the state of a Service depends on.
pub struct ServiceFacts<'a> {
    /// The Service, and why it has its IPs.
    pub allocation: &'a Allocation,
    /// The load-balancer IPs and their announcers.
    pub vips: Vec<AddressStatus>,
    /// Whether the Service is programmed in the kernel.
    pub programmed: Programmed,
    /// The Service's endpoint counts.
    pub endpoints: EndpointCount,
    /// All EndpointSlices, or `None` if the nodes of the endpoints are unknown.
    pub slices: Option<&'a EndpointIndex>,
    /// The first of the Service's requests that the proxy or the controller refuses.
    pub refusal: Option<Refusal>,
}

/// Decides the status of a Service. Two costly facts are collected on demand: `orphan` returns why no node announces a VIP, and `hint`
/// names an object that may have been meant for a Service without endpoints.
pub fn decide(
    mut facts: ServiceFacts<'_>,
    orphan: impl FnOnce(&AddressStatus) -> (Reason, String),
    hint: impl FnOnce() -> Option<String>,
) -> ServiceStatus {
    let view = &facts.allocation.service;
    if uses_node_ips(facts.allocation) {
        facts.vips = view.vips().map(node_ip_status).collect();
    }
    let (mut state, mut reason, mut message) = first_fault(&facts, orphan, hint);
    if let Some(slices) = facts.slices
        && let Some(text) = local_policy_fault(reason, view, &facts.vips, slices)
    {
        (state, reason, message) = (ServiceState::Pending, Reason::NoLocalEndpoint, text);
    }
    let is_well = state == ServiceState::Serving || reason == Reason::OtherClass;
    let foreign = &facts.allocation.message;
    if is_well && facts.endpoints.missing_port.is_none() && foreign.starts_with(FOREIGN_PREFIX) {
        (state, message) = (ServiceState::Serving, foreign.clone());
        if view.ingress.is_empty() && !view.ingress_is_mixed {
            state = ServiceState::Pending;
            message += ". That controller has removed the load-balancer IP. To get a new one now, remove the annotation \
                        metallb.io/ip-allocated-from-pool";
        }
    }
    if let Some(refusal) = facts.refusal {
        // If a VIP is unannounced because the proxy refused to program it, show the proxy's message, which has the root cause.
        let is_cause = facts.programmed == Programmed::Yes
            && [reason, refusal.reason] == [Reason::NotProgrammed; 2];
        if state == ServiceState::Serving || is_cause {
            (state, reason, message) = (ServiceState::Refused, refusal.reason, refusal.message);
        }
    }
    let external_ips = view.external_ips.iter();
    let external_ips = external_ips.filter(|ip| view.vips().all(|vip| vip != **ip));
    ServiceStatus {
        key: view.key.clone(),
        service_type: Some(view.service_type),
        cluster_ips: view.cluster_ips.as_slice().into(),
        source_ranges: view.source_ranges.as_slice().into(),
        direct: Box::default(),
        left_out: Default::default(),
        addresses: facts.vips.into(),
        external_ips: external_ips.map(unknown_announcer_status).collect(),
        ports: ports(view),
        pool: facts.allocation.pool.clone(),
        endpoints: facts.endpoints,
        state,
        reason,
        message,
    }
}

fn uses_node_ips(allocation: &Allocation) -> bool {
    allocation.pool.as_deref() == Some(NODE_IPS_POOL)
}

/// The status of a node IP, which needs no announcer.
fn node_ip_status(ip: IpAddr) -> AddressStatus {
    AddressStatus {
        ip,
        node: None,
        interfaces: Default::default(),
        reason: Reason::Programmed,
        barred: None,
        bgp: None,
    }
}

/// The status of an externalIP whose announcer is unknown, as in the cluster-wide view.
fn unknown_announcer_status(ip: &IpAddr) -> ExternalIpStatus {
    ExternalIpStatus {
        ip: *ip,
        node: None,
        interfaces: Default::default(),
        answered: None,
        message: format!("only the agents report which node announces {ip}"),
    }
}

/// Why clients of the Service port at `index` are refused although endpoints are ready.
fn missing_port(view: &Service, ready: u32, index: u16) -> Option<String> {
    const MATCH_PORTS: &str =
        "Use the same port name and protocol in the Service and its endpoints";
    let port = view.ports.get(usize::from(index))?;
    let number = format!("port {}/{}", port.port, port.protocol);
    let protocol = port.protocol;
    let (article, wanted, remedy) = match (&port.target_port, port.name.as_str()) {
        (TargetPort::Name(name), _) => (
            "a",
            format!(
                "{protocol} port that matches spec.ports[{index}].targetPort {}",
                quoted(name)
            ),
            format!("Use the name of a {protocol} container port"),
        ),
        (TargetPort::Number(_), "") => (
            "an",
            format!("unnamed {protocol} port to match spec.ports[{index}]"),
            MATCH_PORTS.to_owned(),
        ),
        (TargetPort::Number(_), name) => (
            "a",
            format!(
                "{protocol} port with the name {} of spec.ports[{index}]",
                quoted(name)
            ),
            MATCH_PORTS.to_owned(),
        ),
    };
    let have = match ready {
        1 => format!("1 ready endpoint, but it has no {wanted}"),
        n => format!("{n} ready endpoints, but none has {article} {wanted}"),
    };
    Some(format!(
        "clients of {number} are refused: the Service has {have}. {remedy}"
    ))
}

/// The status message for a Service of another load-balancer class. `without` means that it has no VIP yet.
fn other_class_message(view: &Service, without: bool) -> String {
    match &view.load_balancer_class {
        _ if !without => "another load balancer announces the Service's VIPs".to_owned(),
        Some(class) if class == NODE_IPS_CLASS => format!(
            "the class {NODE_IPS_CLASS} needs a Kubernetes cluster, and a ferrolb installation without a class of its own. Otherwise, \
             create the Service without this class, and list the node's IP in a pool"
        ),
        Some(class) if typo_of(class, &[NODE_IPS_CLASS]).is_some() => format!(
            "spec.loadBalancerClass is {}; did you mean {NODE_IPS_CLASS}? The field is immutable, so create the Service again",
            quoted(class)
        ),
        Some(class) => format!(
            "spec.loadBalancerClass is {}, and no load balancer of that class has assigned an IP. Install that load balancer, or create \
             the Service without the field",
            quoted(class)
        ),
        None => "the Service has no spec.loadBalancerClass, and no other load balancer has assigned an IP. Install one, or create the \
                 Service with ferrolb's class"
            .to_owned(),
    }
}

/// The status message that explains why a Service has no ready endpoint.
fn unserved(view: &Service, endpoints: u32, hint: impl FnOnce() -> Option<String>) -> String {
    if let Some(hint) = (endpoints == 0).then(hint).flatten() {
        return format!(
            "connections are refused, because the Service has no usable endpoint. {hint}"
        );
    }
    let why = match endpoints {
        0 if view.selector.is_empty() => format!(
            "has no endpoint and no spec.selector. Set the selector, or write an EndpointSlice with the label kubernetes.io/service-name: {}",
            view.key.name()
        ),
        0 => format!(
            "has no endpoint. Check that spec.selector matches the labels of pods in namespace {}",
            view.key.namespace()
        ),
        1 => "has one endpoint, which is not ready. Check the pod".to_owned(),
        n => format!("has {n} endpoints, and none is ready. Check the pods"),
    };
    format!("connections are refused, because the Service {why}")
}

fn ports(view: &Service) -> Box<[SmolStr]> {
    let ports = view.ports.iter().map(|p| match p.node_port {
        Some(node_port) => format_smolstr!("{}:{node_port}/{}", p.port, p.protocol),
        None => format_smolstr!("{}/{}", p.port, p.protocol),
    });
    ports.collect()
}

/// State, reason and message of a Service: the first problem on the way from the pool to the client.
fn first_fault(
    facts: &ServiceFacts<'_>,
    orphan: impl FnOnce(&AddressStatus) -> (Reason, String),
    hint: impl FnOnce() -> Option<String>,
) -> (ServiceState, Reason, String) {
    let (allocation, programmed, endpoints) = (facts.allocation, facts.programmed, facts.endpoints);
    let (view, vips) = (&allocation.service, facts.vips.as_slice());
    if !view.is_proxied() {
        let what = match view.service_type {
            ServiceType::ExternalName => "an alias",
            _ if view.headless => "headless",
            _ => "assigned to another proxy by the label service.kubernetes.io/service-proxy-name",
        };
        return (
            ServiceState::Ignored,
            Reason::NotProxied,
            format!("the Service is {what}: no rules are programmed"),
        );
    }
    match allocation.reason {
        Reason::Allocated | Reason::NotLoadBalancer | Reason::OtherClass => {}
        reason @ (Reason::NoMajority
        | Reason::NotSettled
        | Reason::NoLocalEndpoint
        | Reason::NodeNotSelected) => {
            return (ServiceState::Pending, reason, allocation.message.clone());
        }
        reason => return (ServiceState::Refused, reason, allocation.message.clone()),
    }
    if programmed == Programmed::Elsewhere && allocation.reason != Reason::Allocated {
        let (state, text) = match allocation.reason {
            Reason::OtherClass => (
                ServiceState::Ignored,
                other_class_message(view, vips.is_empty()),
            ),
            _ => (
                ServiceState::Serving,
                "another proxy serves the Service".to_owned(),
            ),
        };
        return (state, allocation.reason, text);
    }
    if programmed == Programmed::No {
        let text = "the Service's IPs are not programmed on this node yet. If this persists, check the node's problems".to_owned();
        return (ServiceState::Pending, Reason::NotProgrammed, text);
    }
    // For a Service of another `loadBalancerClass`, skip the VIP announcement checks: this node only proxies its traffic.
    let vips = match allocation.reason {
        Reason::OtherClass if vips.is_empty() => {
            return (
                ServiceState::Pending,
                Reason::OtherClass,
                other_class_message(view, true),
            );
        }
        Reason::OtherClass => &[],
        _ => vips,
    };
    if let Some(alone) = vips
        .iter()
        .filter(|v| !v.is_lent())
        .find(|v| !v.is_announced() && (v.reason != Reason::NoEndpoints || endpoints.used > 0))
    {
        let (reason, text) = orphan(alone);
        return (ServiceState::Pending, reason, text);
    }
    let missing = || Some(missing_port(view, endpoints.ready, endpoints.missing_port?));
    if endpoints.used == 0 {
        if let Some(text) = missing().flatten() {
            return (ServiceState::Pending, Reason::PortNotFound, text);
        }
        return (
            ServiceState::Pending,
            Reason::NoEndpoints,
            unserved(view, endpoints.total, hint),
        );
    }
    if let Some(vip) = vips.first() {
        let mut text = if uses_node_ips(allocation) {
            "the nodes serve the Service on their own IPs".to_owned()
        } else {
            let announcers = vip.announcers().unwrap_or_default();
            format!("{} is announced {announcers}", vip.ip)
        };
        if let Some(missing) = missing().flatten() {
            text = format!("{text}; {missing}");
        }
        return (ServiceState::Serving, Reason::Announced, text);
    }
    let (reason, text) = match programmed {
        Programmed::Unasked(text) => (allocation.reason, text),
        _ => (Reason::Programmed, "the Service's IPs are programmed"),
    };
    (ServiceState::Serving, reason, text.to_owned())
}

/// The message for a Service that is unreachable because of `externalTrafficPolicy: Local`: its VIP is unannounced, or is announced from a
/// node that has endpoints only for another Service that shares the VIP.
pub(crate) fn local_policy_fault(
    reason: Reason,
    view: &Service,
    vips: &[AddressStatus],
    slices: &EndpointIndex,
) -> Option<String> {
    if reason == Reason::NoLocalEndpoint {
        return endpoints_elsewhere(vips.iter().find(|a| !a.is_announced())?.ip, view, slices);
    }
    if reason != Reason::Announced || view.external_policy != TrafficPolicy::Local {
        return None;
    }
    let mut announced = vips.iter().filter_map(|a| Some((a.ip, a.node.as_deref()?)));
    let (ip, node) =
        announced.find(|(_, node)| count(slices, &view.key, view, Some(node)).local == Some(0))?;
    Some(format!(
        "{ip} is announced by {node}, which has no endpoint of this Service, and spec.externalTrafficPolicy is Local. Run one of the \
         Service's pods there, set the policy to Cluster, or give the Service its own VIP"
    ))
}

/// The message for an unannounced VIP with `externalTrafficPolicy: Local`. Points to the nodes with endpoints, because only they know why
/// they do not announce it.
fn endpoints_elsewhere(ip: IpAddr, view: &Service, slices: &EndpointIndex) -> Option<String> {
    let all = slices.of(&view.key).flat_map(|slice| &slice.endpoints);
    let serving = all.filter(|e| e.ready || e.serving);
    let nodes: BTreeSet<&str> = serving.filter_map(|e| e.node.as_deref()).collect();
    let first = quoted(nodes.first()?);
    let nodes = match nodes.len() - 1 {
        0 => format!("node {first}"),
        more => format!("node {first} and {more} more"),
    };
    Some(format!(
        "no node announces {ip}. spec.externalTrafficPolicy of the Service is Local, and its endpoints run only on {nodes}. Check that \
         ferrolb runs there: the agent's status shows the cause, such as a node that is not on the VIP's LAN"
    ))
}
