//! The traffic matrix: policies, kinds of addresses, endpoints and sources. It tests packet by packet on the real kernel, over
//! TCP and UDP, IPv4 and IPv6. All tests share one topology and leave it unchanged.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ferrolb_tests::need::Need;
use ferrolb_tests::{client, need, wait};

pub(crate) mod drive;
pub(crate) mod objects;
pub(crate) mod probe;
// The proxy's unit tests check the same cases without a kernel.
#[path = "../../../../proxy/src/datapath/ipvs/desired/tests/matrix/table.rs"]
pub(crate) mod table;
pub(crate) mod topology;

use drive::{Cell, differences};
use objects::{NODE_PORT, PORT};
use probe::{Seen, Transport, answer_timeout, fresh_port, probe};
use table::{CASES, Case, Dest};
use topology::{HOST_PORTS, Topology, unallocated};

const TRANSPORTS: [Transport; 2] = [Transport::Tcp, Transport::Udp];

/// The topology. It ends with the test program: its processes die with the program, and its namespaces die with them.
pub(crate) fn topology() -> MutexGuard<'static, Topology> {
    static SHARED: OnceLock<Mutex<Topology>> = OnceLock::new();
    // A failed test leaves the topology unchanged.
    SHARED
        .get_or_init(|| Mutex::new(Topology::new()))
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}

/// Panics with a list of all cells that differ.
#[track_caller]
pub(crate) fn check(cells: Vec<Cell>) {
    let count = cells.len();
    let start = std::time::Instant::now();
    let lines = differences(cells);
    println!("{count} cells in {} ms", start.elapsed().as_millis());
    assert!(
        lines.is_empty(),
        "{} of {count} cells differ:\n{}",
        lines.len(),
        lines.join("\n")
    );
}

/// The cells of the cases that `which` selects, in both families and over both transports.
pub(crate) fn cells(topology: &Topology, which: impl Fn(&Case) -> bool) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (index, case) in CASES.iter().enumerate().filter(|(_, case)| which(case)) {
        for (dests, row) in case.rows {
            for &dest in *dests {
                for six in [false, true] {
                    let to = topology.address(index, dest, six);
                    let what = format!("{}: {dest:?}", case.name);
                    cells.extend(line(topology, &what, to, dest == Dest::NodePort, row));
                }
            }
        }
    }
    cells
}

/// A cell for each source and transport. `at_a`: the request goes to A itself, so A handles it, whatever its source.
pub(crate) fn line(
    topology: &Topology,
    what: &str,
    to: SocketAddr,
    at_a: bool,
    row: &[&'static str; 6],
) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (source, &expected) in topology.places.iter().zip(row) {
        for transport in TRANSPORTS {
            let handler = if at_a { 0 } else { source.handler };
            cells.push(Cell::new(
                topology,
                what.to_owned(),
                source,
                handler,
                (transport, to),
                expected,
            ));
        }
    }
    cells
}

/// Ports of service addresses that no Service has, and a ClusterIP that no Service has. The nodes' own servers listen on some of
/// these ports.
pub(crate) fn unused(topology: &Topology) -> Vec<Cell> {
    let ports = HOST_PORTS.into_iter().filter(|port| *port != PORT);
    let local = CASES.iter().position(|case| case.external_local).unwrap();
    let ports: Vec<u16> = ports
        .chain([81, NODE_PORT, objects::health_port(local)])
        .collect();
    let mut cells = Vec::new();
    for six in [false, true] {
        for dest in [Dest::ClusterIp, Dest::External, Dest::LoadBalancer] {
            let address = topology.address(0, dest, six).ip();
            for &port in &ports {
                let to = SocketAddr::new(address, port);
                let what = format!("{dest:?}, unused port");
                cells.extend(line(topology, &what, to, false, &["R"; 6]));
            }
        }
        let to = SocketAddr::new(unallocated(six), PORT);
        cells.extend(line(
            topology,
            "unallocated ClusterIP",
            to,
            false,
            &["R"; 6],
        ));
    }
    cells
}

fn on_the_topology(test: &str, body: impl Fn(&Topology)) {
    need!(
        test,
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ping")
    );
    body(&topology());
}

#[test]
fn under_cluster_policies_every_endpoint_answers_everybody() {
    on_the_topology(
        "under_cluster_policies_every_endpoint_answers_everybody",
        |topology| {
            check(cells(topology, |case| {
                !case.external_local && !case.internal_local && !case.ranges
            }));
        },
    );
}

#[test]
fn under_external_policy_local_clients_keep_their_address_and_see_local_endpoints() {
    on_the_topology(
        "under_external_policy_local_clients_keep_their_address_and_see_local_endpoints",
        |topology| check(cells(topology, |case| case.external_local)),
    );
}

#[test]
fn under_internal_policy_local_the_cluster_ip_stays_on_the_node() {
    on_the_topology(
        "under_internal_policy_local_the_cluster_ip_stays_on_the_node",
        |topology| check(cells(topology, |case| case.internal_local)),
    );
}

#[test]
fn source_ranges_limit_the_load_balancer_address_alone() {
    on_the_topology(
        "source_ranges_limit_the_load_balancer_address_alone",
        |topology| check(cells(topology, |case| case.ranges)),
    );
}

#[test]
fn unused_ports_and_host_sockets_behind_a_service_address_are_refused() {
    on_the_topology(
        "unused_ports_and_host_sockets_behind_a_service_address_are_refused",
        |topology| check(unused(topology)),
    );
}

#[test]
fn the_nodes_own_sockets_stay_reachable_on_its_own_address() {
    on_the_topology(
        "the_nodes_own_sockets_stay_reachable_on_its_own_address",
        |topology| {
            let mut cells = Vec::new();
            for six in [false, true] {
                for port in HOST_PORTS {
                    let to = SocketAddr::new(topology.place("A").address(six), port);
                    cells.extend(line(topology, "A itself", to, true, &["AK"; 6]));
                }
            }
            check(cells);
        },
    );
}

#[test]
fn a_node_port_is_refused_at_loopback_and_the_nodes_own_sockets_answer_there() {
    on_the_topology(
        "a_node_port_is_refused_at_loopback_and_the_nodes_own_sockets_answer_there",
        |topology| {
            for loopback in ["127.0.0.1", "::1"].map(|text| text.parse::<IpAddr>().unwrap()) {
                let own = Seen::Answer("A".to_owned(), loopback);
                for (port, expected) in [(NODE_PORT, Seen::Refused), (PORT, own)] {
                    let to = SocketAddr::new(loopback, port);
                    let ask = move || {
                        TRANSPORTS
                            .map(|transport| probe(transport, fresh_port(), to, answer_timeout()))
                    };
                    let seen = topology.place("A").netns.run(ask);
                    assert_eq!(seen, [expected.clone(), expected], "{to}");
                }
            }
        },
    );
}

#[test]
fn a_service_address_answers_ping_and_an_unallocated_one_does_not() {
    on_the_topology(
        "a_service_address_answers_ping_and_an_unallocated_one_does_not",
        |topology| {
            let mut wanted: Vec<(IpAddr, bool)> = Vec::new();
            for six in [false, true] {
                for dest in [Dest::ClusterIp, Dest::External, Dest::LoadBalancer] {
                    wanted.push((topology.address(0, dest, six).ip(), true));
                }
                wanted.push((unallocated(six), false));
            }
            let threads: Vec<_> = topology
                .places
                .iter()
                .map(|place| {
                    let (place, wanted) = (place.clone(), wanted.clone());
                    std::thread::spawn(move || {
                        let wrong = wanted
                            .into_iter()
                            .filter(|&(to, answers)| client::ping(&place.netns, to) != answers);
                        wrong
                            .map(|(to, answers)| {
                                format!("{} from {}: expected {answers}", to, place.name)
                            })
                            .collect::<Vec<String>>()
                    })
                })
                .collect();
            let wrong: Vec<String> = threads
                .into_iter()
                .flat_map(|thread| thread.join().expect("ping does not panic"))
                .collect();
            assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        },
    );
}

#[test]
fn the_health_port_reports_the_endpoints_of_the_node_to_everybody() {
    on_the_topology(
        "the_health_port_reports_the_endpoints_of_the_node_to_everybody",
        |topology| {
            for (index, case) in CASES.iter().enumerate() {
                let Some(count) = case.health else { continue };
                let head = format!("HTTP/1.1 {}", if count > 0 { 200 } else { 503 });
                let body = format!(r#""localEndpoints": {count},"#);
                for (source, six) in topology.places.iter().flat_map(|p| [(p, false), (p, true)]) {
                    let to = SocketAddr::new(
                        topology.place("A").address(six),
                        objects::health_port(index),
                    );
                    let what = format!("{}: {} asks {to}", case.name, source.name);
                    wait::expect(&what, Duration::from_secs(10), || {
                        match source
                            .netns
                            .run(move || client::http_text(to, "/", client::Ask::default()))
                        {
                            Ok(text) if text.starts_with(&head) && text.contains(&body) => Ok(()),
                            other => Err(format!("{other:?}")),
                        }
                    });
                }
            }
        },
    );
}
