//! Which endpoint a new connection gets. One pod stands for many endpoints, and one machine for many clients: each has a whole prefix.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use ferrolb_tests::client::{Ask, connect};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};
use nix::sys::socket::{setsockopt, sockopt};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(20);
const TARGET: u16 = 7000;
const HEAVIEST: usize = 7;
/// The numbers of the prefixes.
const SERVICES: u8 = 96;
const ENDPOINTS: u8 = 50;
const CLIENTS: u8 = 60;

fn address(prefix: u8, host: u8, six: bool) -> IpAddr {
    if six {
        Ipv6Addr::new(
            0xfd00,
            prefix.into(),
            0,
            0,
            0,
            0,
            0,
            0x100 + u16::from(host),
        )
        .into()
    } else {
        Ipv4Addr::new(10, prefix, 1, host).into()
    }
}

/// Services, endpoints and clients are known by the last byte of their addresses.
struct Scene {
    listener: TcpListener,
    solo: Solo,
    changes: u16,
}

impl Scene {
    fn new(what: &str) -> Self {
        let mut solo = Solo::new(what);
        let (node, pod, client) = (&solo.node.host, &solo.asker, &solo.client);
        let prefixes = |prefix| {
            (
                format!("10.{prefix}.1.0/24"),
                format!("fd00:{prefix:x}::/112"),
            )
        };
        let via = |prefix, v4: Ipv4Addr, v6: Ipv6Addr| {
            let (four, six) = prefixes(prefix);
            format!("route add {four} via {v4}\nroute add {six} via {v6}\n")
        };
        for (netns, prefix) in [(&pod.netns, ENDPOINTS), (&client.netns, CLIENTS)] {
            let (four, six) = prefixes(prefix);
            netns.ip(&format!(
                "route add local {four} dev lo\nroute add local {six} dev lo\n"
            ));
            netns.sysctl("net/ipv6/ip_nonlocal_bind", "1").unwrap();
        }
        node.netns.ip(&via(ENDPOINTS, pod.v4, pod.v6));
        node.netns.ip(&via(CLIENTS, client.v4, client.v6));
        client.netns.ip(&via(SERVICES, node.v4, node.v6));
        let listener = pod.netns.run(|| TcpListener::bind(("::", TARGET))).unwrap();
        solo.setup
            .extra
            .push(format!("--service-cidr={}", prefixes(SERVICES).1));
        solo.start();
        Self {
            listener,
            solo,
            changes: 0,
        }
    }

    /// Writes a Service with endpoints and their weights, and waits until the kernel has it.
    fn serve(&mut self, service: u8, scheduler: &str, endpoints: &[(u8, usize)]) {
        // A port that is new with each change shows when the node has followed.
        self.changes += 1;
        let (name, marker) = (format!("s{service}"), 1000 + self.changes);
        let addresses = [false, true].map(|six| address(SERVICES, service, six));
        let mut objects = vec![json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name, "annotations": {"ferrolb.io/scheduler": scheduler}},
            "spec": {
                "ipFamilyPolicy": "RequireDualStack",
                "clusterIP": addresses[0],
                "clusterIPs": addresses,
                "ports": [{"name": "main", "port": 80}, {"name": format!("p{marker}"), "port": marker}],
            },
        })];
        // Always the same slices, because a node waits before it believes that an object is gone.
        for weight in 1..=HEAVIEST {
            for (six, family) in [(false, "IPv4"), (true, "IPv6")] {
                let own = endpoints.iter().filter(|one| one.1 == weight);
                let own = own.map(|one| json!({"addresses": [address(ENDPOINTS, one.0, six)]}));
                objects.push(json!({
                    "apiVersion": "discovery.k8s.io/v1",
                    "kind": "EndpointSlice",
                    "metadata": {
                        "name": format!("{name}-{weight}-{six}"),
                        "labels": {"kubernetes.io/service-name": name},
                        "annotations": {"ferrolb.io/weight": weight.to_string()},
                    },
                    "addressType": family,
                    "ports": [{"name": "main", "port": TARGET}, {"name": format!("p{marker}"), "port": TARGET}],
                    "endpoints": Vec::from_iter(own),
                }));
            }
        }
        let objects: Vec<String> = objects.iter().map(Value::to_string).collect();
        self.solo
            .manifests
            .write(&format!("{name}.yaml"), &objects.join("\n---\n"));
        for address in addresses {
            wait::expect(&format!("{name} is changed"), SOON, || {
                self.connect(1, (address, marker).into())
            });
        }
    }

    fn connect(&self, client: u8, to: SocketAddr) -> std::io::Result<u8> {
        let ask = Ask {
            source: Some(address(CLIENTS, client, to.is_ipv6())),
            ..Ask::default()
        };
        let stream = self.solo.client.netns.run(move || connect(to, ask))?;
        let (accepted, _) = self.listener.accept()?;
        // Ports are used again. After a reset by the server, conntrack would send such a connection to the old endpoint.
        let now = nix::libc::linger {
            l_onoff: 1,
            l_linger: 0,
        };
        setsockopt(&stream, sockopt::Linger, &now)?;
        drop(stream);
        Ok(match accepted.local_addr()?.ip() {
            IpAddr::V4(ip) => ip.octets()[3],
            IpAddr::V6(ip) => ip.octets()[15],
        })
    }

    /// The endpoint of a new connection.
    fn endpoint(&self, client: u8, service: u8, six: bool) -> u8 {
        self.connect(client, (address(SERVICES, service, six), 80).into())
            .unwrap()
    }

    /// Checks that one client reaches these endpoints of Service 1, and no other.
    fn reaches(&self, endpoints: &[(u8, usize)]) {
        let expected: BTreeSet<u8> = endpoints.iter().map(|(host, _)| *host).collect();
        for six in [false, true] {
            let tries = 0..Datapath::Nftables.tries(endpoints.len());
            let found: BTreeSet<u8> = tries.map(|_| self.endpoint(1, 1, six)).collect();
            assert_eq!(found, expected, "IPv6: {six}");
        }
    }

    /// Checks that the endpoints of Service 1 have these shares.
    fn shares(&self, what: &str, endpoints: &[(u8, usize)]) {
        let (datapath, sum) = (Datapath::Nftables, endpoints.iter().map(|one| one.1).sum());
        let found = Vec::from_iter((0..datapath.sample(sum)).map(|_| self.endpoint(1, 1, false)));
        for &(host, weight) in endpoints {
            let count = found.iter().filter(|found| **found == host).count();
            assert!(
                datapath.is_share(count, weight, sum),
                "{what}: {count} of {} for {weight} of {sum}",
                found.len()
            );
        }
    }

    /// The endpoints of 100 clients of Service 1.
    fn of_clients(&self, six: bool) -> Vec<u8> {
        (1..=100)
            .map(|client| self.endpoint(client, 1, six))
            .collect()
    }
}

fn equal(count: u8) -> Vec<(u8, usize)> {
    (1..=count).map(|host| (host, 1)).collect()
}

#[test]
fn two_services_that_are_used_alternately_each_reach_all_their_endpoints() {
    need!(
        "two_services_that_are_used_alternately_each_reach_all_their_endpoints",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut scene = Scene::new("alternately");
    scene.serve(1, "rr", &[(1, 1), (2, 1)]);
    scene.serve(2, "rr", &[(3, 1), (4, 1)]);
    let services = (0..Datapath::current().tries(2)).flat_map(|_| [1, 2]);
    let found = services.map(|service| (service, scene.endpoint(1, service, false)));
    assert_eq!(
        BTreeSet::from_iter(found),
        [(1, 1), (1, 2), (2, 3), (2, 4)].into()
    );
}

#[test]
fn nftables_only_a_service_reaches_all_endpoints_while_it_grows_to_100_and_shrinks() {
    need!(
        "nftables_only_a_service_reaches_all_endpoints_while_it_grows_to_100_and_shrinks",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    let mut scene = Scene::new("grows");
    for count in [1, 2, 3, 4, 5, 7, 16, 17, 33, 100, 65, 5, 3, 1] {
        scene.serve(1, "rr", &equal(count));
        scene.reaches(&equal(count));
        if count <= 5 {
            scene.shares("rr", &equal(count));
        }
    }
}

#[test]
fn nftables_only_wrr_follows_weights_and_schedulers_that_count_connections_fall_back() {
    need!(
        "nftables_only_wrr_follows_weights_and_schedulers_that_count_connections_fall_back",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    let mut scene = Scene::new("shares");
    let (few, many) = ([(1, 3), (2, 1)], [(1, 7), (2, 2), (3, 1)]);
    let halves = [(1, 2), (2, 2)];
    for (scheduler, endpoints, shares, says) in [
        ("wrr", &few[..], &few[..], None),
        ("wrr", &many, &many, None),
        (
            "rr",
            &few,
            &halves,
            Some("the Service's endpoints have different weights"),
        ),
        ("lc", &few, &halves, Some(" rr is used")),
        ("wlc", &few, &few, Some(" wrr is used")),
    ] {
        scene.serve(1, scheduler, endpoints);
        scene.shares(scheduler, shares);
        let solo = &scene.solo;
        wait::expect(&format!("{scheduler}: {says:?}"), SOON, || {
            let status = solo.node.status(&solo.setup)?.to_string();
            let falls_back = solo.service("s1")?["reason"] == "NoScheduler";
            let is_right = falls_back == scheduler.ends_with("lc")
                && says.is_none_or(|words| status.contains(words));
            is_right.then_some(()).ok_or(status)
        });
    }
}

/// The hash has a fixed seed, so nothing here is left to chance.
#[test]
fn nftables_only_a_hash_gives_a_client_the_same_endpoint_on_every_node_while_others_leave() {
    need!(
        "nftables_only_a_hash_gives_a_client_the_same_endpoint_on_every_node_while_others_leave",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    let [mut one, mut other] = ["hash", "hash-other"].map(Scene::new);
    for (scheduler, six) in [("sh", false), ("mh", true)] {
        one.serve(1, scheduler, &equal(5));
        other.serve(1, scheduler, &Vec::from_iter(equal(5).into_iter().rev()));
        let before = one.of_clients(six);
        assert_eq!(BTreeSet::from_iter(&before).len(), 5, "{scheduler}");
        assert_eq!(other.of_clients(six), before, "{scheduler}");
        one.serve(1, scheduler, &equal(5)[1..]);
        let after = one.of_clients(six);
        assert!(!after.contains(&1), "{scheduler}: {after:?}");
        // A hash modulo the number of endpoints would move about 60.
        let moved = before
            .iter()
            .zip(&after)
            .filter(|(old, new)| **old != 1 && old != new)
            .count();
        assert!(moved <= 15, "{scheduler}: {moved} other clients moved");
    }
}

#[test]
fn nftables_only_the_port_flag_of_a_hash_spreads_the_connections_of_one_client() {
    need!(
        "nftables_only_the_port_flag_of_a_hash_spreads_the_connections_of_one_client",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    let mut scene = Scene::new("hash-port");
    for scheduler in ["sh,sh-port", "mh,mh-port"] {
        scene.serve(1, scheduler, &equal(5));
        scene.reaches(&equal(5));
    }
}
