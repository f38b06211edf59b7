#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use proptest::prelude::*;

use super::{Choices, MAX_ENDPOINTS};
use crate::traffic::{Selection, Target, select};
use crate::view::{
    Endpoint, EndpointPort, EndpointSlice, Hints, Protocol, Service, ServiceDefinition,
    ServicePort, ServiceType, TargetPort, TrafficPolicy,
};
use crate::{Family, ObjectKey};

fn port(name: u8, protocol: Protocol) -> ServicePort {
    ServicePort {
        name: format!("p{name}").into(),
        protocol,
        port: u16::from(name) + 1,
        target_port: TargetPort::Number(1),
        node_port: None,
    }
}

fn a_slice() -> impl Strategy<Value = EndpointSlice> {
    let protocol = prop_oneof![4 => Just(Protocol::Tcp), 1 => Just(Protocol::Udp)];
    // Nobody can connect to port 0, so it must not be used.
    let number = prop_oneof![6 => Just(8080_u16), 2 => 8081..8084_u16, 1 => Just(0)];
    let ports = proptest::collection::vec((0..4_u8, protocol, number), 0..5);
    let endpoint = (0..6_u8, 0..3_u8, any::<[bool; 4]>(), 0..3_u8, any::<bool>());
    let endpoints = proptest::collection::vec(endpoint, 0..6);
    (any::<u8>(), ports, endpoints).prop_map(|(name, ports, endpoints)| EndpointSlice {
        key: ObjectKey::new("default", format!("web-{name}")),
        service: ObjectKey::new("default", "web"),
        ports: ports
            .into_iter()
            .map(|(name, protocol, port)| EndpointPort {
                name: format!("p{name}").into(),
                protocol,
                port,
            })
            .collect(),
        endpoints: endpoints
            .into_iter()
            .map(
                |(host, node, [ready, serving, terminating, six], hint, hinted)| {
                    let address: IpAddr = if six {
                        [0xfd00, 0, 0, 0, 0, 0, 0, u16::from(host)].into()
                    } else {
                        [10, 0, 0, host].into()
                    };
                    Endpoint {
                        address,
                        node: (node > 0).then(|| format!("n{node}").into()),
                        ready,
                        serving,
                        terminating,
                        hints: hinted.then(|| {
                            let (nodes, zones) = (
                                vec![format!("n{hint}").into()],
                                vec![format!("z{hint}").into()],
                            );
                            Hints { nodes, zones }.into()
                        }),
                        weight: None,
                        grace: None,
                    }
                },
            )
            .collect(),
        triggered: None,
        probes: Box::default(),
    })
}

/// The lists of a selection; each target with its address and attributes.
fn flat<'a>(
    selection: &Selection<'a>,
    resolve: impl Fn(&Target<'a>) -> SocketAddr,
) -> [Vec<(SocketAddr, &'a Endpoint, bool)>; 3] {
    let list = |targets: &[Target<'a>]| {
        let all = targets.iter();
        all.map(|t| (resolve(t), t.endpoint, t.local)).collect()
    };
    [
        list(&selection.cluster),
        list(&selection.local),
        list(&selection.draining),
    ]
}

fn check(slices: &[EndpointSlice], service: &Service) -> Result<(), TestCaseError> {
    for family in Family::ALL {
        for zone in [None, Some("z1")] {
            let all = Choices::new(slices.iter(), service, family, "n1", zone);
            prop_assert_eq!(all.ports().len(), service.ports.len());
            for (port, chosen) in service.ports.iter().zip(all.ports()) {
                let simple = select(slices.iter(), service, port, family, "n1", zone);
                let fast = &all.shared()[chosen.choice];
                prop_assert_eq!(
                    flat(fast, |t| chosen.numbers.resolve(t.addr)),
                    flat(&simple, |t| t.addr),
                    "{}/{}",
                    port.name,
                    port.protocol
                );
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn all_ports_at_once_get_what_each_of_them_gets_alone(
        slices in proptest::collection::vec(a_slice(), 0..6),
        local in any::<[bool; 2]>(),
    ) {
        let policy = |on| if on { TrafficPolicy::Local } else { TrafficPolicy::Cluster };
        let both = (0..4).flat_map(|n| [port(n, Protocol::Tcp), port(n, Protocol::Udp)]);
        let service = Service::from(ServiceDefinition { service_type: ServiceType::LoadBalancer, ports: both.collect(), external_policy: policy(local[0]), internal_policy: policy(local[1]), ..Default::default() });
        check(&slices, &service)?;
    }
}

/// Slices of 100 ports and some endpoints each. `number` gives the number of a port in a slice; `None`: it is not in there.
fn slices(
    count: u16,
    endpoints: u32,
    shared: bool,
    number: impl Fn(u16, u16) -> Option<u16>,
) -> Vec<EndpointSlice> {
    let slice = |slice: u16| EndpointSlice {
        key: ObjectKey::new("default", format!("web-{slice}")),
        service: ObjectKey::new("default", "web"),
        ports: (0..100_u16)
            .filter_map(|n| {
                Some(EndpointPort {
                    name: format!("p{n}").into(),
                    protocol: Protocol::Tcp,
                    port: number(slice, n)?,
                })
            })
            .collect(),
        endpoints: (0..endpoints)
            .map(|n| {
                let first = if shared {
                    0
                } else {
                    u32::from(slice) * endpoints
                };
                Endpoint {
                    address: Ipv4Addr::from_bits(0x0a00_0000 + first + n).into(),
                    node: None,
                    ready: true,
                    serving: true,
                    terminating: false,
                    hints: None,
                    weight: None,
                    grace: None,
                }
            })
            .collect(),
        triggered: None,
        probes: Box::default(),
    };
    (0..count).map(slice).collect()
}

fn a_hundred_ports() -> Service {
    Service::from(ServiceDefinition {
        ports: (0..100).map(|n| port(n, Protocol::Tcp)).collect(),
        ..Default::default()
    })
}

#[test]
fn ports_with_the_same_endpoints_share_one_choice_whatever_their_numbers_are() {
    let service = a_hundred_ports();
    // Two versions of a pod whose ports have the same names but different numbers; also where the slices name the same pods.
    for shared in [false, true] {
        let slices = slices(2, 5, shared, |slice, n| Some(1000 + slice * 100 + n));
        let all = Choices::new(slices.iter(), &service, Family::V4, "n1", None);
        assert_eq!(all.shared().len(), 1);
        assert_eq!(all.shared()[0].cluster.len(), 10);
        check(&slices, &service).unwrap();
    }
}

#[test]
fn slices_that_serve_every_port_differently_cost_no_more_than_the_limit() {
    let service = a_hundred_ports();
    let in_some = |slice: u16, n: u16| ((n >> slice) % 2 == 1).then_some(8080_u16);
    let of_some = |slice: u16, n: u16| Some(8080_u16 + (n >> slice) % 2);
    for (number, shared) in [(&in_some as &dyn Fn(_, _) -> _, false), (&of_some, true)] {
        let slices = slices(7, 1000, shared, number);
        let all = Choices::new(slices.iter(), &service, Family::V4, "n1", None);
        let considered: usize = all.shared().iter().map(|s| s.cluster.len()).sum();
        assert!(considered <= MAX_ENDPOINTS, "{considered}");
        let each = all.limited_to().unwrap();
        assert!(all.shared().iter().all(|s| s.cluster.len() <= each));
        let served = slices.iter().flat_map(|s| &s.ports);
        let served: BTreeSet<&str> = served.map(|p| p.name.as_str()).collect();
        for (index, port) in service.ports.iter().enumerate() {
            let name = port.name.as_str();
            assert_eq!(all.serves(index), served.contains(name), "{name}");
        }
    }
}
