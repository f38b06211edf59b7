//! The objects and helpers that the tests of eligibility share.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod addresses;
mod advertisements;
mod changes;
mod ranking;
mod serving;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::crd::advertisement::PreferredNodes;
use ferrolb_api::crd::{AddressRange, IpAddressPool, L2Advertisement, LabelSelector};
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{
    Endpoint, EndpointPort, EndpointSlice, IngressAddress, Node, Protocol, Service,
    ServiceDefinition, ServiceType, TrafficPolicy,
};
use ferrolb_host::{HostSnapshot, Link, LinkAddress, LinkChange};
use proptest::prelude::*;

use super::{Eligibility, EligibilityChanges, Inputs, advertised, desired, eligible, refresh};
use crate::layer2::detection::probe::Probes;
use crate::layer2::hello::Topology;
use crate::layer2::link::Patterns;
use crate::ownership::machine::Moved;
use crate::ranking::{Ranking, Unserved};
use crate::serving::LocalNode;
use crate::stale::Dirty;
use crate::state::State;

fn ip(last: u8) -> IpAddr {
    IpAddr::from([172, 17, 255, last])
}

fn labels<T: FromIterator<(String, String)>>(of: &[(&str, &str)]) -> T {
    of.iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
        .collect()
}

fn selector(of: &[(&str, &str)]) -> LabelSelector {
    LabelSelector {
        match_labels: labels(of),
        match_expressions: Vec::new(),
    }
}

fn pool(name: &str) -> IpAddressPool {
    IpAddressPool {
        key: ObjectKey::new("metallb-system", name),
        ranges: vec![AddressRange {
            first: ip(1),
            last: ip(255),
        }],
        auto_assign: true,
        labels: labels(&[("pool", name)]),
        ..IpAddressPool::default()
    }
}

fn advertisement(name: &str) -> L2Advertisement {
    L2Advertisement {
        key: ObjectKey::new("metallb-system", name),
        pools: Vec::new(),
        pool_selectors: Vec::new(),
        node_selectors: Vec::new(),
        preferred_nodes: Vec::new(),
        interfaces: Vec::new(),
        service_selectors: Vec::new(),
    }
}

fn service(name: &str, last: u8, policy: TrafficPolicy) -> Service {
    Service {
        definition: ServiceDefinition {
            key: ObjectKey::new("default", name),
            service_type: ServiceType::LoadBalancer,
            external_policy: policy,
            labels: labels(&[("app", name)]),
            ..Default::default()
        }
        .into(),
        ingress: vec![IngressAddress {
            ip: ip(last),
            vip: true,
        }],
        ..Default::default()
    }
}

fn slice(service: &str, node: &str, ready: bool, serving: bool) -> EndpointSlice {
    let endpoint = Endpoint {
        address: IpAddr::from([10, 0, 0, 1]),
        node: Some(node.into()),
        ready,
        serving,
        terminating: !ready && serving,
        hints: None,
        weight: None,
        grace: None,
    };
    EndpointSlice {
        key: ObjectKey::new("default", format!("{service}-x")),
        service: ObjectKey::new("default", service),
        ports: Vec::new(),
        endpoints: vec![endpoint],
        triggered: None,
        probes: Box::default(),
    }
}

fn node(name: &str) -> Node {
    Node {
        name: name.to_owned(),
        labels: labels(&[("kubernetes.io/hostname", name)]),
        ..Node::default()
    }
}

fn links() -> HostSnapshot {
    let mut links = HostSnapshot::default();
    for (index, name, net) in [(2, "eth0", "172.17.0.1/16"), (3, "eth1", "10.0.0.1/24")] {
        links.apply(LinkChange::Link(Link {
            index,
            name: name.to_owned(),
            mac: Some(crate::layer2::frame::arp::Mac([2, 0, 0, 0, 0, 1])),
            up: true,
            loopback: false,
            arp: true,
            master: None,
            lower: None,
            active_port: None,
            is_bridge: false,
            calls_netfilter: false,
            mtu: 1500,
        }));
        links.apply(LinkChange::Address(
            index,
            LinkAddress {
                net: net.parse().unwrap(),
                lingers: false,
                peer: None,
                broadcast: None,
            },
        ));
    }
    links
}

/// No host has any of the addresses.
fn free() -> Probes {
    let mut probes = Probes::default();
    (0..=255).for_each(|last| probes.mark_free(ip(last)));
    probes
}

fn state(objects: Vec<Object>) -> State {
    on("n1", objects)
}

/// The state of the node with this name.
fn on(me: &str, objects: Vec<Object>) -> State {
    let mut state = State::new(me, None);
    for object in objects {
        state.apply(Change::Upsert(object), &mut Dirty::default());
    }
    state
}

fn one(objects: Vec<Object>, programmed: Option<&[u8]>) -> Eligibility {
    as_member(objects, programmed, false)
}

fn as_member(objects: Vec<Object>, programmed: Option<&[u8]>, listed: bool) -> Eligibility {
    let (links, patterns) = (links(), Patterns::default());
    let programmed = programmed.map(|p| p.iter().map(|l| ip(*l)).collect::<BTreeSet<_>>());
    let inputs = Inputs {
        node: LocalNode {
            name: "n1",
            listed,
            ignore_exclusion: false,
            programmed: programmed.as_ref(),
        },
        links: &links,
        patterns: &patterns,
        topology: &Topology::default(),
        probes: &free(),
        open: &BTreeSet::from([2, 3]),
    };
    eligible(&state(objects), inputs, ip(1))
}

fn web() -> Object {
    Object::Service(Arc::new(service("web", 1, TrafficPolicy::Cluster)))
}

fn ok(interface: u32) -> Eligibility {
    Ok(BTreeSet::from([interface]).into())
}

/// Refreshes what is marked, in parts of two addresses.
fn in_parts(
    answers: &mut BTreeMap<IpAddr, Eligibility>,
    state: &State,
    inputs: Inputs<'_>,
    mut dirty: Dirty,
) -> EligibilityChanges {
    let mut all = EligibilityChanges::default();
    while !dirty.is_empty() {
        let known = answers.keys().copied().chain(state.addresses()).collect();
        let part = dirty.take(2, || known);
        if part.is_empty() {
            break;
        }
        let changed = refresh(answers, state, inputs, &part);
        all.answers.extend(changed.answers);
        all.permitted.added.extend(changed.permitted.added);
        all.permitted.removed.extend(changed.permitted.removed);
    }
    all
}
