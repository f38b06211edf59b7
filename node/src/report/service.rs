//! Derives the status of one Service from what is known about it. Pure. A node gets this knowledge from its own parts, `ferrolb
//! status --kubeconfig` from the cluster's API.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::family::Family;
use ferrolb_api::quote::quoted;
use ferrolb_api::reason::Reason;
use ferrolb_api::traffic::choices::Choices;
use ferrolb_api::view::{Endpoint, Service, ServiceType, TargetPort, TrafficPolicy};
use smol_str::{SmolStr, format_smolstr};

use super::view::{AddressStatus, EndpointCount, ExternalIpStatus, ServiceState, ServiceStatus};
use crate::authority::Allocation;

/// Whether the addresses of a Service are in a kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Programmed {
    /// They are.
    Yes,
    /// Not yet.
    No,
    /// Another proxy serves the traffic, so only the external addresses matter here.
    Elsewhere,
    /// Whoever builds the status cannot know it, for this reason.
    Unasked(&'static str),
}

/// The status of a Service. `orphan` returns the reason why no node announces an address, `hint` a sentence about an EndpointSlice
/// that may have been meant for a Service without endpoints.
pub fn status(
    key: &ObjectKey,
    allocation: &Allocation,
    vips: Vec<AddressStatus>,
    programmed: Programmed,
    endpoints: EndpointCount,
    orphan: impl FnOnce(&AddressStatus) -> (Reason, String),
    hint: impl FnOnce() -> Option<String>,
) -> ServiceStatus {
    let view = &allocation.service;
    let (state, reason, message) = state(allocation, &vips, programmed, endpoints, orphan, hint);
    let external_ips = view.external_ips.iter();
    let external_ips = external_ips.filter(|ip| view.vips().all(|vip| vip != **ip));
    ServiceStatus {
        key: key.clone(),
        service_type: Some(view.service_type),
        cluster_ips: view.cluster_ips.as_slice().into(),
        source_ranges: view.source_ranges.as_slice().into(),
        direct: Box::default(),
        left_out: Default::default(),
        addresses: vips.into(),
        external_ips: external_ips.map(unasked).collect(),
        ports: ports(view),
        pool: allocation.pool.clone(),
        endpoints,
        state,
        reason,
        message,
    }
}

/// An externalIP, for somebody who is not a node.
fn unasked(ip: &IpAddr) -> ExternalIpStatus {
    ExternalIpStatus {
        ip: *ip,
        node: None,
        interfaces: Default::default(),
        answered: None,
        message: format!("only the nodes know who answers for {ip}"),
    }
}

/// Why clients of a port are refused although endpoints are ready.
fn missing_port(view: &Service, ready: u32, index: u16) -> Option<String> {
    const MATCH_PORTS: &str =
        "Give the ports of the endpoints and of the Service the same name and protocol";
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
            format!("Use the name of a {protocol} port of the containers"),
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

/// Whose the addresses of a Service of another class are.
fn left(view: &Service, without: bool) -> String {
    match &view.load_balancer_class {
        _ if !without => "another load balancer announces its addresses".to_owned(),
        Some(class) => format!(
            "its spec.loadBalancerClass is {}, and no load balancer of that class has given it an address. Install that one, or create the \
             Service without the field",
            quoted(class)
        ),
        None => "it has no spec.loadBalancerClass, and no other load balancer has given it an address. Install one, or create the Service \
                 with the class of this one"
            .to_owned(),
    }
}

/// Why a Service without a ready endpoint has none.
fn unserved(view: &Service, endpoints: u32, hint: impl FnOnce() -> Option<String>) -> String {
    if let Some(hint) = (endpoints == 0).then(hint).flatten() {
        return format!("connections are refused, because it has no usable endpoint. {hint}");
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
    format!("connections are refused, because it {why}")
}

fn ports(view: &Service) -> Box<[SmolStr]> {
    let ports = view.ports.iter().map(|p| match p.node_port {
        Some(node_port) => format_smolstr!("{}:{node_port}/{}", p.port, p.protocol),
        None => format_smolstr!("{}/{}", p.port, p.protocol),
    });
    ports.collect()
}

/// State, reason and message of a Service: the first problem on the way from the pool to the client.
fn state(
    allocation: &Allocation,
    vips: &[AddressStatus],
    programmed: Programmed,
    endpoints: EndpointCount,
    orphan: impl FnOnce(&AddressStatus) -> (Reason, String),
    hint: impl FnOnce() -> Option<String>,
) -> (ServiceState, Reason, String) {
    let view = &allocation.service;
    if !view.is_proxied() {
        let what = match view.service_type {
            ServiceType::ExternalName => "an alias",
            _ if view.headless => "headless",
            _ => "assigned to another proxy by the label service.kubernetes.io/service-proxy-name",
        };
        return (
            ServiceState::Ignored,
            Reason::NotProxied,
            format!("it is {what}: nothing is programmed for it"),
        );
    }
    match allocation.reason {
        Reason::Allocated | Reason::NotLoadBalancer | Reason::OtherClass => {}
        reason @ (Reason::NoMajority | Reason::NotSettled) => {
            return (ServiceState::Pending, reason, allocation.message.clone());
        }
        reason => return (ServiceState::Refused, reason, allocation.message.clone()),
    }
    if programmed == Programmed::Elsewhere && allocation.reason != Reason::Allocated {
        let (state, text) = match allocation.reason {
            Reason::OtherClass => (ServiceState::Ignored, left(view, vips.is_empty())),
            _ => (ServiceState::Serving, "another proxy serves it".to_owned()),
        };
        return (state, allocation.reason, text);
    }
    if programmed == Programmed::No {
        let text = "its addresses are not in this node's kernel yet. If this lasts, see the problems of this node".to_owned();
        return (ServiceState::Pending, Reason::NotProgrammed, text);
    }
    // Another load balancer announces the addresses of another class, but this node programs them too.
    let vips = match allocation.reason {
        Reason::OtherClass if vips.is_empty() => {
            return (ServiceState::Pending, Reason::OtherClass, left(view, true));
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
        let mut text = format!(
            "{} is announced {}",
            vip.ip,
            vip.announcers().unwrap_or_default()
        );
        if let Some(missing) = missing().flatten() {
            text = format!("{text}; {missing}");
        }
        return (ServiceState::Serving, Reason::Announced, text);
    }
    let (reason, text) = match programmed {
        Programmed::Unasked(text) => (allocation.reason, text),
        _ => (Reason::Programmed, "its addresses are in the kernel"),
    };
    (ServiceState::Serving, reason, text.to_owned())
}

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Counts the endpoints that a Service has and uses; local are those on `me`.
pub fn count(
    slices: &EndpointIndex,
    key: &ObjectKey,
    view: &Service,
    me: Option<&str>,
) -> EndpointCount {
    let families = || Family::ALL.into_iter().filter(|f| view.has_family(*f));
    let mut used = BTreeSet::new();
    let mut local = BTreeSet::new();
    let mut served = BTreeSet::new();
    for family in families() {
        // Ports that have the same endpoints share a choice, so a thousand of them cost no more than one.
        let choices = Choices::new(slices.of(key), view, family, me.unwrap_or_default(), None);
        served.extend((0..view.ports.len()).filter(|port| choices.serves(*port)));
        for target in choices.shared().iter().flat_map(|s| &s.cluster) {
            used.insert(target.addr.ip());
            if me.is_some() && target.endpoint.node.as_deref() == me {
                local.insert(target.addr.ip());
            }
        }
    }
    let of_family = |e: &&Endpoint| view.has_family(Family::of(e.address));
    let ready: BTreeSet<IpAddr> = slices
        .of(key)
        .flat_map(|s| &s.endpoints)
        .filter(|e| e.ready && of_family(e))
        .map(|e| e.address)
        .collect();
    let total: BTreeSet<IpAddr> = slices
        .of(key)
        .flat_map(|s| s.endpoints.iter().map(|e| e.address))
        .filter(|a| view.has_family(Family::of(*a)))
        .collect();
    EndpointCount {
        used: number(used.len()),
        local: me.map(|_| number(local.len())),
        total: number(total.len()),
        ready: number(ready.len()),
        missing_port: (0..view.ports.len())
            .find(|port| !ready.is_empty() && !served.contains(port))
            .and_then(|port| u16::try_from(port).ok()),
    }
}

/// Corrects the status of a Service that is announced by a node without one of its endpoints, although only those count there. It happens if
/// the Service shares its address with another one that has endpoints on that node. If no node announces it although some have
/// an endpoint, the message names those.
pub fn check_reach(status: &mut ServiceStatus, view: &Service, slices: &EndpointIndex) {
    if status.reason == Reason::NoLocalEndpoint
        && let Some(text) = endpoints_elsewhere(status, slices)
    {
        status.message = text;
    }
    if status.reason != Reason::Announced || view.external_policy != TrafficPolicy::Local {
        return;
    }
    let lacks = |node: &str| count(slices, &status.key, view, Some(node)).local == Some(0);
    let mut announced = status.addresses.iter();
    let found = announced.find_map(|a| Some((a.ip, a.node.as_deref().filter(|n| lacks(n))?)));
    let Some((ip, node)) = found else { return };
    status.message = format!(
        "{ip} is announced by {node}, which has no endpoint of this Service, and its spec.externalTrafficPolicy is Local. Run one of its pods \
         there, set the policy to Cluster, or give it an address of its own"
    );
    status.state = ServiceState::Pending;
    status.reason = Reason::NoLocalEndpoint;
}

/// Only the nodes with an endpoint know why they do not announce the address.
fn endpoints_elsewhere(status: &ServiceStatus, slices: &EndpointIndex) -> Option<String> {
    let ip = status.addresses.iter().find(|a| !a.is_announced())?.ip;
    let all = slices.of(&status.key).flat_map(|slice| &slice.endpoints);
    let serving = all.filter(|e| e.ready || e.serving);
    let nodes: BTreeSet<&str> = serving.filter_map(|e| e.node.as_deref()).collect();
    let first = quoted(nodes.first()?);
    let nodes = match nodes.len() - 1 {
        0 => format!("node {first}"),
        more => format!("node {first} and {more} more"),
    };
    Some(format!(
        "no node announces {ip}. spec.externalTrafficPolicy of the Service is Local, and its endpoints run only on {nodes}. Check that \
         ferrolb runs there: its status says why it does not announce, as on a node that is not on the LAN of the address"
    ))
}
