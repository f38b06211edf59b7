//! For every history, the incremental way, a full pass from nothing, and a restart in the middle end in the same kernel state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::view::{IngressAddress, Protocol, Service, ServiceType, TrafficPolicy};
use proptest::prelude::*;

use crate::datapath::ipvs::apply::holds;
use crate::datapath::ipvs::rules::affinity::{HOME, MARKS};
use crate::datapath::kernel::Observed;
use crate::datapath::kernel::memory::Memory;
use crate::datapath::rules::set;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::{Element, ElementKey, Family, Key, Value};
use crate::surroundings::{Listeners, Surroundings};
use crate::testing::{
    Harness, endpoint, ip, node, port, proxy_config, service, six, slice, upsert_service,
    upsert_slice,
};

#[derive(Debug, Clone)]
enum Event {
    Service(Box<Service>),
    NoService(usize),
    Slice(usize, Vec<(usize, u8)>, bool),
    NoSlice(usize, bool),
    Node(bool, u8),
    Proxy(bool, bool, bool),
    /// The node's network environment changes.
    Around(u8),
    Restart,
    Audit,
}

const NAMES: [&str; 4] = ["one", "two", "three", "four"];
const PODS: [&str; 7] = ["a1", "a2", "b1", "b2", "A", "B", "198.51.100.2"];
/// Addresses that several kinds of owners want.
const EXTERNALS: [&str; 6] = [
    "198.51.100.1",
    "A",
    "B",
    "198.51.100.2",
    "10.96.0.1",
    "198.51.100.3",
];

fn a_service() -> impl Strategy<Value = Service> {
    let policies = (any::<bool>(), any::<bool>(), any::<bool>());
    let externals = proptest::collection::vec(0..EXTERNALS.len(), 0..4);
    let addresses = (0..4_u8, externals, 0..4_u8);
    let age = (proptest::option::of(0..3_i64), 0..3_u8);
    (
        0..NAMES.len(),
        0..3_u8,
        addresses,
        1..8_u8,
        policies,
        0..3_u8,
        age,
    )
        .prop_map(
            |(
                name,
                kind,
                (cluster, externals, vip),
                ports,
                (etp, itp, affinity),
                ranges,
                (created, uid),
            )| {
                let mut s = service(NAMES[name]);
                (s.created, s.uid) = (created, uid.to_string());
                let local = |on| {
                    if on {
                        TrafficPolicy::Local
                    } else {
                        TrafficPolicy::Cluster
                    }
                };
                (s.external_policy, s.internal_policy) = (local(etp), local(itp));
                s.affinity_seconds = affinity.then_some(60);
                s.service_type = [
                    ServiceType::ClusterIP,
                    ServiceType::NodePort,
                    ServiceType::LoadBalancer,
                ][kind as usize];
                if cluster > 0 {
                    let addr = ip(&format!("10.96.0.{cluster}"));
                    s.cluster_ips = vec![addr, six(addr)];
                }
                s.external_ips = externals.into_iter().map(|i| ip(EXTERNALS[i])).collect();
                s.external_ips.sort();
                s.external_ips.dedup();
                if vip > 0 {
                    s.ingress = vec![IngressAddress {
                        ip: ip(&format!("198.51.100.{vip}")),
                        vip: true,
                    }];
                }
                let all = [
                    port(80, Protocol::Tcp),
                    port(53, Protocol::Udp),
                    port(53, Protocol::Tcp),
                ];
                s.ports = all
                    .into_iter()
                    .enumerate()
                    .filter(|(i, _)| ports & (1 << i) != 0)
                    .map(|(_, p)| p)
                    .collect();
                s.ports
                    .iter_mut()
                    .for_each(|p| p.node_port = Some(30000 + p.port));
                let nets = ["192.0.2.0/24", "192.0.2.128/25"];
                s.source_ranges = nets
                    .iter()
                    .take(ranges as usize)
                    .map(|n| n.parse().unwrap())
                    .collect();
                s
            },
        )
}

fn a_step() -> impl Strategy<Value = Event> {
    let who = 0..NAMES.len();
    let pods = proptest::collection::vec((0..PODS.len(), 0..3_u8), 0..5);
    prop_oneof![
        5 => a_service().prop_map(|s| Event::Service(Box::new(s))),
        2 => who.clone().prop_map(Event::NoService),
        6 => (who.clone(), pods, any::<bool>()).prop_map(|(w, p, v6)| Event::Slice(w, p, v6)),
        2 => (who, any::<bool>()).prop_map(|(w, v6)| Event::NoSlice(w, v6)),
        1 => (any::<bool>(), 0..4_u8).prop_map(|(own, how)| Event::Node(own, how)),
        1 => any::<(bool, bool, bool)>().prop_map(|(all, sh, cidr)| Event::Proxy(all, sh, cidr)),
        1 => (0..8_u8).prop_map(Event::Around),
        1 => Just(Event::Restart),
        1 => Just(Event::Audit),
    ]
}

/// Three things that may be around node A, in all combinations: a gateway, a host and a listener, each on an address that
/// Services name.
fn around(which: u8) -> Surroundings {
    let mut around = Surroundings::default();
    let mut listeners = Listeners::default();
    if which & 1 != 0 {
        around.gateways.insert(ip("198.51.100.3"));
    }
    if which & 2 != 0 {
        let link = LinkAddress(vec![2, 0, 0, 0, 0, 1]);
        around.neighbours.insert(ip("198.51.100.1"), link);
    }
    if which & 4 != 0 {
        listeners.add("0.0.0.0:80".parse().unwrap(), Protocol::Tcp, false);
    }
    around.listeners = Some(listeners);
    around
}

/// Builds an EndpointSlice with a fixed list of ports, which may be more or fewer than the Service has.
fn a_slice(who: usize, pods: &[(usize, u8)], v6: bool) -> Change {
    let mut owner = service(NAMES[who]);
    owner.ports = vec![
        port(80, Protocol::Tcp),
        port(53, Protocol::Udp),
        port(53, Protocol::Tcp),
    ];
    let endpoints = pods.iter().map(|(pod, how)| {
        let mut e = endpoint(PODS[*pod]);
        e.address = if v6 { six(e.address) } else { e.address };
        e.ready = *how == 0;
        e.serving = *how != 1;
        e.terminating = *how == 2;
        e
    });
    let mut slice = slice(&owner, endpoints.collect());
    slice.key = ObjectKey::new("default", format!("{}-{v6}", NAMES[who]));
    upsert_slice(slice)
}

fn changes(step: &Event) -> Vec<Change> {
    match step {
        Event::Service(s) => vec![upsert_service(s)],
        Event::NoService(who) => vec![Change::Remove(
            Kind::Service,
            ObjectKey::new("default", NAMES[*who]),
        )],
        Event::Slice(who, pods, v6) => vec![a_slice(*who, pods, *v6)],
        Event::NoSlice(who, v6) => {
            let name = format!("{}-{v6}", NAMES[*who]);
            vec![Change::Remove(
                Kind::EndpointSlice,
                ObjectKey::new("default", name),
            )]
        }
        Event::Node(own, how) => {
            let mut n = if *own { node("A", 0) } else { node("B", 1) };
            match how {
                0 => n.pod_cidrs.clear(),
                1 => n.internal_ips = vec![ip("198.51.100.1")],
                2 => n.pod_cidrs = vec!["198.51.100.0/30".parse().unwrap()],
                _ => {}
            }
            vec![Change::Upsert(Object::Node(n.into()))]
        }
        Event::Proxy(all, sh, cidr) => {
            let mut proxy = proxy_config();
            proxy.masquerade_all = *all;
            proxy.scheduler = if *sh { "sh" } else { "rr" }.parse().unwrap();
            proxy
                .cluster_cidrs
                .extend(cidr.then(|| "10.244.0.0/16".parse::<ipnet::IpNet>().unwrap()));
            vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]
        }
        Event::Around(_) | Event::Restart | Event::Audit => Vec::new(),
    }
}

/// The kernel's state without the draining servers, which depend on the history.
fn settled(harness: &Harness) -> Observed {
    let mut held = harness.kernel.held.clone();
    for (id, (_, reals)) in &mut held.servers {
        if let Some(wanted) = harness.desired.lowered().server(id) {
            Arc::make_mut(reals).retain(|_, real| !wanted.stays(real));
        }
    }
    let chosen = Family::ALL
        .iter()
        .flat_map(|f| &held.elements[set::usable(*f)]);
    let chosen = chosen.chain(&held.elements[set::USABLE_INSIDE]);
    let used = chosen.flat_map(|e| e.key.parts().chain(mark_of(e).map(Key::Number)));
    let used: BTreeSet<Key> = used.collect();
    let is_used = |mark| used.contains(&Key::Number(mark));
    held.servers.retain(|id, (_, reals)| match id {
        VirtualServerId::Fwmark { mark, .. } if MARKS.contains(mark) && !is_used(*mark) => {
            !reals.is_empty()
        }
        _ => true,
    });
    for family in Family::ALL {
        for map in [
            set::endpoint,
            set::affinity_server,
            set::affinity_server_inside,
        ] {
            let elements = held.elements.entry(map(family)).or_default();
            elements.retain(|element| mark_of(element).is_some_and(is_used));
        }
        let reached = held.elements.entry(set::reached(family)).or_default();
        reached.retain(|e| e.key.parts().last().is_some_and(|n| used.contains(&n)));
    }
    without_marks(&held)
}

fn mark_of(element: &Element) -> Option<u32> {
    match element.value {
        Some(Value::Mark(mark)) => Some(mark),
        _ => None,
    }
}

/// Marks depend on the history, but their use does not. Each mark is renamed by its place among the keys that use it.
fn without_marks(held: &Observed) -> Observed {
    let mut names: BTreeMap<u32, u32> = BTreeMap::new();
    let name = |mark: u32, names: &BTreeMap<u32, u32>| match mark & !HOME {
        0 => mark,
        bare => mark & HOME | names[&bare],
    };
    let renamed = |key: &ElementKey, names: &BTreeMap<u32, u32>| -> ElementKey {
        let parts = key.parts().map(|part| match part {
            Key::Number(mark) => Key::Number(name(mark, names)),
            other => other,
        });
        parts.collect()
    };
    for map in [
        set::mark,
        set::sticky,
        set::endpoint,
        set::affinity_server,
        set::affinity_server_inside,
    ] {
        let elements = Family::ALL.iter().flat_map(|f| &held.elements[map(*f)]);
        let marks = elements.map(|e| (renamed(&e.key, &names), mark_of(e).unwrap()));
        for mark in marks.collect::<BTreeMap<_, _>>().into_values() {
            let next = names.len() as u32;
            names.entry(mark).or_insert(next);
        }
    }
    let mut out = held.clone();
    for elements in out.elements.values_mut() {
        let all = elements.iter().map(|e| Element {
            key: renamed(&e.key, &names),
            value: mark_of(e).map(|m| Value::Mark(name(m, &names))).or(e.value),
        });
        *elements = all.collect();
    }
    out.servers = held
        .servers
        .iter()
        .map(|(id, (server, reals))| {
            let mut server = server.clone();
            if let VirtualServerId::Fwmark { mark, family } = *id {
                let mark = *names
                    .get(&mark)
                    .expect("a server behind a mark that no key has");
                server.id = VirtualServerId::Fwmark { mark, family };
            }
            (server.id, (server, reals.clone()))
        })
        .collect();
    out
}

/// Every service key has a server and a masquerade class, and vice versa.
fn consistent(held: &Observed) {
    let keys = |prefix: &str| -> BTreeSet<ElementKey> {
        let sets = held
            .elements
            .iter()
            .filter(|(name, _)| name.starts_with(prefix));
        sets.flat_map(|(_, e)| e.iter().map(|e| e.key.clone()))
            .collect()
    };
    let servers = held.servers.keys().filter_map(|id| match *id {
        VirtualServerId::Address {
            addr,
            port,
            protocol,
        } => Some([Key::Addr(addr), Key::Proto(protocol), Key::Port(port)].into()),
        VirtualServerId::Fwmark { .. } => None,
    });
    let servers: BTreeSet<_> = servers.collect();
    assert_eq!(
        keys("svc4")
            .union(&keys("svc6"))
            .cloned()
            .collect::<BTreeSet<_>>(),
        servers
    );
    let (classes, is_local) = (keys("masq"), |key: &ElementKey| {
        held.addresses.contains(&key.server().unwrap().0)
    });
    assert!(classes.is_subset(&servers) && servers.difference(&classes).all(is_local));
    let vips: BTreeSet<_> = held
        .addresses
        .iter()
        .map(|a| [Key::Addr(*a)].into())
        .collect();
    assert_eq!(keys("vip"), vips);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_way_ends_in_the_same_kernel(steps in proptest::collection::vec(a_step(), 1..40)) {
        let mut harness = Harness::on("A");
        harness.clock.drain = std::time::Duration::from_secs(30);
        for step in &steps {
            match step {
                Event::Restart => prop_assert_eq!(harness.restart(), []),
                Event::Audit => prop_assert_eq!(harness.audit(), []),
                Event::Around(which) => {
                    harness.kernel.around = Some(around(*which));
                    harness.audit();
                }
                _ => { harness.change(changes(step)); }
            }
            consistent(&harness.kernel.held);
            let lowered = harness.desired.lowered();
            for key in lowered.owners() {
                prop_assert!(holds(&harness.held, lowered.service(key).unwrap()), "{key} is never complete");
            }
        }
        let mut fresh = Harness::on("A");
        fresh.state = harness.state.clone();
        fresh.kernel = Memory::new(fresh.kernel.node.clone());
        fresh.kernel.prepare();
        // The node's earlier findings about an address still apply.
        fresh.kernel.around = None;
        fresh.restart();
        prop_assert_eq!(settled(&harness), settled(&fresh));
        prop_assert_eq!(harness.restart(), []);
    }

    #[test]
    fn a_restart_after_changes_that_nobody_saw_ends_in_the_same_kernel(
        which in 0..8_u8,
        before in proptest::collection::vec(a_step(), 1..20),
        missed in proptest::collection::vec(a_step(), 1..20),
    ) {
        let mut harness = Harness::on("A");
        harness.clock.drain = std::time::Duration::from_secs(30);
        // Except for hosts: an address stays the node's if it was free when a Service named it, or if the node already held it.
        harness.kernel.around = Some(around(which & !2));
        before.iter().for_each(|step| { harness.change(changes(step)); });
        let mut down = harness.clone();
        for step in &missed {
            harness.change(changes(step));
            changes(step).into_iter().for_each(|c| down.state.apply(c));
        }
        down.restart();
        prop_assert_eq!(settled(&harness), settled(&down));
    }
}
