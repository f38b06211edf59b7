//! Finds where a served Service differs from its manifest: in its node ports, or in the VIPs in its status. Pure.

use std::net::IpAddr;

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject};
use ferrolb_api::view::Service;
use ferrolb_controller::allocator::{Allocator, gets_node_ports};
use ferrolb_controller::state::State;

/// The problems about node ports and VIPs that the manifest specifies but the Service did not get.
pub(super) fn problems(shown: &Service, state: &State, allocator: &Allocator) -> Vec<Problem> {
    let Some(written) = state.services().get(&shown.key) else {
        return Vec::new();
    };
    let port = node_port(written, shown, allocator);
    let health = health_check_port(written, allocator);
    let all = [port, health, address(written, shown, state)];
    let problem = |(field, text): (String, String)| {
        let subject = Subject::object_of(Kind::Service, shown.key.clone());
        let problem = Problem::new(subject, Cause::Invalid { text });
        problem.field(field).so(Consequence::Partial)
    };
    all.into_iter().flatten().map(problem).collect()
}

/// The field path and message for the first port that needs a node port but has none.
fn node_port(
    written: &Service,
    shown: &Service,
    allocator: &Allocator,
) -> Option<(String, String)> {
    let mut ports = written.ports.iter().zip(&shown.ports).enumerate();
    let (i, (port, _)) = ports.find(|(_, (asked, has))| {
        has.node_port.is_none() && (asked.node_port.is_some() || gets_node_ports(written))
    })?;
    let wanted = allocator.assignments().get(&written.key);
    let is_chosen = wanted.is_some_and(|a| a.node_ports.iter().any(|chosen| chosen.is_of(port)));
    let text = match port.node_port {
        Some(number) => port_conflict_message(number, allocator)?,
        None if is_chosen => "is missing, and the members have not agreed on one. If this persists, there is no majority, or the leader \
                              runs an earlier version: upgrade the leader, or set a port from 30000 to 32767"
            .to_owned(),
        None => "is missing, and all ports from 30000 to 32767 are in use: remove some from other Services".to_owned(),
    };
    Some((format!("spec.ports[{i}].nodePort"), text))
}

fn health_check_port(written: &Service, allocator: &Allocator) -> Option<(String, String)> {
    let text = port_conflict_message(written.health_check_node_port?, allocator)?;
    Some(("spec.healthCheckNodePort".to_owned(), text))
}

fn port_conflict_message(number: u16, allocator: &Allocator) -> Option<String> {
    let holder = allocator.node_port_holder(number)?;
    Some(format!(
        "{number} is already allocated to Service {holder}: choose another port, or set a different nodePort in that Service"
    ))
}

/// The field path and message for a VIP in the manifest's status that was not kept, unless the Service requests specific IPs.
fn address(written: &Service, shown: &Service, state: &State) -> Option<(String, String)> {
    let has: Vec<IpAddr> = shown.vips().collect();
    let asks = written.load_balancer_ip.is_some() || !written.annotations().requested.is_empty();
    if asks || has.is_empty() {
        return None;
    }
    let lost = written.vips().find(|ip| !has.contains(ip))?;
    let (why, cure) = match state.pools().containing(lost) {
        None => ("it is in no pool", "add the IP to a pool and request it"),
        Some(_) => (
            "the Service already had a load-balancer IP, or could not be assigned this one",
            "request the IP",
        ),
    };
    let has: Vec<String> = has.iter().map(ToString::to_string).collect();
    let text = format!(
        "{lost} is not kept, because {why}. The Service has {}: remove the status, or {cure} with the annotation metallb.io/loadBalancerIPs",
        has.join(" and ")
    );
    Some(("status.loadBalancer.ingress".to_owned(), text))
}
