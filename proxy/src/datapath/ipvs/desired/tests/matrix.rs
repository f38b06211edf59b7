//! Which client reaches which endpoint, packet by packet: policies, kinds of addresses, sources, TCP and UDP, both families.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::proxy_config::{DetectLocal, InterfaceName, ProxyConfig};
use ferrolb_api::view::{Endpoint, IngressAddress, Protocol, Service, ServiceType, TrafficPolicy};

use crate::datapath::kernel::memory::{Outcome, Source};
use crate::surroundings::Link;
use crate::testing::{Harness, endpoint, ip, service, six, slice, upsert_service, upsert_slice};

mod table;

use table::{CASES, Case, Dest};

const CLUSTER_IP: &str = "10.96.0.10";
const EXTERNAL: &str = "198.51.100.7";
const VIP: &str = "198.51.100.8";
const HEALTH: u16 = 31080;
const SOURCES: [&str; 6] = ["client", "A", "B", "a1", "a2", "b1"];

/// The endpoints that a case selects.
fn endpoints(case: &Case) -> Vec<Endpoint> {
    let ending = |host| Endpoint {
        ready: false,
        terminating: true,
        ..endpoint(host)
    };
    match case.selects {
        "both" => vec![endpoint("a1"), endpoint("b1")],
        "local" => vec![endpoint("a1")],
        "remote" => vec![endpoint("b1")],
        "hosts" => vec![endpoint("A"), endpoint("B")],
        "ending" => vec![ending("a1"), ending("b1")],
        "replaced" => vec![ending("a1"), endpoint("b1")],
        _ => Vec::new(),
    }
}

fn subject(case: &Case, protocol: Protocol) -> Service {
    let mut s = service("web");
    s.service_type = ServiceType::LoadBalancer;
    let both = |text| vec![ip(text), six(ip(text))];
    s.cluster_ips = both(CLUSTER_IP);
    s.external_ips = both(EXTERNAL);
    let ingress = both(VIP).into_iter();
    s.ingress = ingress.map(|ip| IngressAddress { ip, vip: true }).collect();
    s.ports[0].protocol = protocol;
    s.ports[0].node_port = Some(30080);
    if case.external_local {
        s.external_policy = TrafficPolicy::Local;
        s.health_check_node_port = Some(HEALTH);
    }
    if case.internal_local {
        s.internal_policy = TrafficPolicy::Local;
    }
    if case.ranges {
        let ranges = both("client").into_iter().chain(both("A"));
        s.source_ranges = ranges.map(Into::into).collect();
    }
    s
}

fn worlds(case: &Case, protocol: Protocol) -> [Harness; 2] {
    let subject = subject(case, protocol);
    let four = endpoints(case);
    let mut six_: Vec<_> = four.clone();
    six_.iter_mut().for_each(|e| e.address = six(e.address));
    ["A", "B"].map(|node| {
        let mut harness = Harness::on(node);
        let config = ProxyConfig {
            detect_local: DetectLocal::NodeCidr,
            ..crate::testing::proxy_config()
        };
        harness.change(vec![
            Change::Upsert(Object::ProxyConfig(config.into())),
            upsert_service(&subject),
            upsert_slice(slice(&subject, four.clone())),
            upsert_slice(slice(&subject, six_.clone())),
        ]);
        harness
    })
}

fn told(outcome: Outcome) -> String {
    match outcome {
        Outcome::Delivered(to, source) => {
            assert_eq!(to.port(), 8080, "the named target port");
            let name = SOURCES
                .iter()
                .find(|s| ip(s) == to.ip() || six(ip(s)) == to.ip());
            let source = if source == Source::Kept { "K" } else { "M" };
            format!("{}{source}", name.unwrap())
        }
        Outcome::Reset | Outcome::Unreachable => "R".to_owned(),
        Outcome::Dropped => "D".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Checks every source of one kind of address. `row` is what each source sees.
fn check(case: &Case, protocol: Protocol, worlds: &mut [Harness; 2], dest: Dest, row: &[&str; 6]) {
    let [a, b] = worlds;
    for (source, expected) in SOURCES.iter().zip(row) {
        for family in [4, 6] {
            let pick = |addr: IpAddr| if family == 6 { six(addr) } else { addr };
            let (addr, port) = match dest {
                Dest::ClusterIp => (CLUSTER_IP, 80),
                Dest::External => (EXTERNAL, 80),
                Dest::LoadBalancer => (VIP, 80),
                Dest::NodePort => ("A", 30080),
            };
            let on_b = matches!(*source, "B" | "b1") && dest != Dest::NodePort;
            let harness = if on_b { &mut *b } else { &mut *a };
            let to = SocketAddr::new(pick(ip(addr)), port);
            let seen: BTreeSet<String> = (0..4)
                .map(|_| told(harness.send(pick(ip(source)), to, protocol)))
                .collect();
            let seen: Vec<String> = seen.into_iter().collect();
            assert_eq!(
                seen.join(" "),
                *expected,
                "{} {protocol} v{family}: {source} to {dest:?}",
                case.name
            );
        }
    }
}

#[test]
fn every_source_reaches_what_the_policies_say() {
    for case in CASES {
        for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
            let mut worlds = worlds(case, protocol);
            for (dests, row) in case.rows {
                for dest in *dests {
                    check(case, protocol, &mut worlds, *dest, row);
                }
            }
        }
    }
}

#[test]
fn with_a_cluster_cidr_a_pod_of_another_node_is_answered_by_every_endpoint_through_a_node_port() {
    let everywhere = [
        ("both", "a1K b1M"),
        ("local", "a1K"),
        ("remote", "b1M"),
        ("replaced", "b1M"),
        ("hosts", "AK BM"),
        ("nobody", "R"),
    ];
    for case in CASES {
        for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
            let mut worlds = worlds(case, protocol);
            for (harness, gateway) in worlds.iter_mut().zip(["10.244.0.1", "10.244.1.1"]) {
                let bridge = Link {
                    tunnel: false,
                    addresses: [ip(gateway), six(ip(gateway))].into(),
                };
                let links = &mut harness.kernel.around.as_mut().unwrap().links;
                links.insert(InterfaceName::new("cni0").unwrap(), bridge);
                harness.look();
                let mut config = crate::testing::proxy_config();
                config.cluster_cidrs = ["10.244.0.0/16", "fd00::a:f4:0:0/96"]
                    .map(|net| net.parse().unwrap())
                    .into();
                harness.change(vec![Change::Upsert(Object::ProxyConfig(config.into()))]);
            }
            for (dests, row) in case.rows {
                for dest in *dests {
                    let mut row = *row;
                    if *dest == Dest::NodePort && case.external_local {
                        let of = everywhere.iter().find(|(e, _)| *e == case.selects);
                        row[5] = of.unwrap().1;
                    }
                    check(case, protocol, &mut worlds, *dest, &row);
                }
            }
        }
    }
}

#[test]
fn unused_ports_of_service_addresses_are_refused_to_everybody() {
    let [mut a, _] = worlds(&CASES[0], Protocol::Tcp);
    for addr in [CLUSTER_IP, EXTERNAL, VIP, "10.96.99.99"] {
        for source in SOURCES.into_iter().filter(|s| *s != "B") {
            for port in [22, 81, 30080, HEALTH] {
                for (addr, source) in [(ip(addr), ip(source)), (six(ip(addr)), six(ip(source)))] {
                    let to = SocketAddr::new(addr, port);
                    assert_eq!(
                        a.send(source, to, Protocol::Tcp),
                        Outcome::Reset,
                        "{source} to {to}"
                    );
                    assert_eq!(
                        a.send(source, to, Protocol::Udp),
                        Outcome::Unreachable,
                        "{source} to {to}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_service_address_answers_ping_and_takes_path_mtu_messages() {
    use crate::datapath::kernel::memory::{From, Packet, Payload};
    let [mut a, _] = worlds(&CASES[0], Protocol::Tcp);
    for (addr, kinds, refused) in [(ip(VIP), [8, 3], 13), (six(ip(VIP)), [128, 2], 139)] {
        let source = if addr.is_ipv6() {
            six(ip("client"))
        } else {
            ip("client")
        };
        let mut ping = |kind| {
            a.kernel.send(Packet {
                from: From::Wire,
                src: SocketAddr::new(source, 0),
                dst: SocketAddr::new(addr, 0),
                payload: Payload::Icmp(kind),
            })
        };
        assert_eq!(kinds.map(&mut ping), [Outcome::Host; 2]);
        assert_eq!(ping(refused), Outcome::Unreachable);
    }
}

#[test]
fn every_source_reaches_the_health_port_and_it_counts_the_ready_endpoints_of_the_node() {
    for case in CASES {
        let [mut a, _] = worlds(case, Protocol::Tcp);
        let status = a.status(&service("web").key).unwrap();
        assert_eq!(
            status.health_check_node_port.map(|_| status.ready_here),
            case.health,
            "{}",
            case.name
        );
        for source in SOURCES {
            let seen = a.send(ip(source), (ip("A"), HEALTH).into(), Protocol::Tcp);
            assert_eq!(seen, Outcome::Host, "{}: {source}", case.name);
        }
    }
}
