//! BGP with BIRD as the router. Run it with `make bench-bgp`.
//!
//! First ferrolb's agent and MetalLB's native speaker take turns on one node, with up to `FERROLB_ADDRESSES` Services of a real API
//! server. Then three nodes with traffic die, restart and are drained, `FERROLB_ROUNDS` times each.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_tests::attempts::{Attempts, Transport};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::direct::connections::Connections;
use ferrolb_tests::direct::{Site, V4, documents};
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::router::{self, Router, object, peer};
use ferrolb_tests::usage::{resident, setting};
use ferrolb_tests::{metallb, wait};
use serde_json::{Value, json};

const LONG: Duration = Duration::from_secs(900);
const STATUSES: &str = "/apis/metallb.io/v1beta1/namespaces/metallb-system/servicebgpstatuses";
const MAX_STATUS_WAIT: Duration = Duration::from_secs(120);
/// How many Services are added one by one.
const SAMPLES: u32 = 15;

fn main() {
    ferrolb_tests::timers::use_defaults();
    if let most @ 1.. = setting("FERROLB_ADDRESSES", 5000) {
        many_addresses(most as u32);
    }
    faults(setting("FERROLB_ROUNDS", 3));
}

fn address(n: u32) -> Ipv4Addr {
    (u32::from(Ipv4Addr::new(198, 18, 0, 1)) + n).into()
}

/// Creates a Service with an endpoint, and gives it its address as a controller would. Returns when that last request began.
fn create(plane: &Plane, n: u32) -> Instant {
    let request = |method, path: &str, body: Value| {
        let (code, said) = plane
            .access()
            .request(User::Admin, method, path, Some(&body))
            .unwrap();
        assert!(code < 300, "{said}");
        serde_json::from_str::<Value>(&said).unwrap()
    };
    let (name, services) = (format!("s{n}"), "/api/v1/namespaces/default/services");
    let slice = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.244.1.200"], "nodeName": "node-1"}],
    });
    request(
        "POST",
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
        slice,
    );
    let spec = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{"port": 80}]});
    let mut service = request(
        "POST",
        services,
        json!({"metadata": {"name": name}, "spec": spec}),
    );
    service["status"] = json!({"loadBalancer": {"ingress": [{"ip": address(n)}]}});
    let began = Instant::now();
    request("PUT", &format!("{services}/{name}/status"), service);
    began
}

/// Waits until the router's kernel has routes for these addresses, and returns the milliseconds since a moment.
fn until_routed(cluster: &Cluster, numbers: std::ops::Range<u32>, since: Instant) -> f64 {
    cluster.lan.netns().run(move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        for n in numbers {
            while socket.connect((address(n), 9)).is_err() {
                assert!(since.elapsed() < LONG, "{} is not announced", address(n));
                std::thread::sleep(Duration::from_micros(500));
            }
        }
        (since.elapsed().as_secs_f64() * 1e4).round() / 10.0
    })
}

fn many_addresses(most: u32) {
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    metallb::prepare(&cluster);
    let objects = [
        object(
            "IPAddressPool",
            "routed",
            json!({"addresses": ["198.18.0.0/15"]}),
        ),
        object("BGPAdvertisement", "all", json!({})),
        // Each start is measured with a router that has no route.
        peer(json!({"enableGracefulRestart": false})),
    ];
    cluster.manifests.write("bgp.yaml", &documents(&objects));
    plane.apply(&cluster.manifests.path().join("bgp.yaml"));
    // It makes the members' key, and is not needed after that.
    cluster.start_controller();
    cluster.start_nodes();
    cluster.nodes.iter_mut().for_each(|node| node.drop_agent());
    cluster.api.as_mut().unwrap().controller = None;
    let router = Router::bird(&cluster.lan, &[("time 1, 10", "time 0, 0")]);
    let mut count = 0;
    for size in [most / 10, most].into_iter().filter(|size| *size > 0) {
        std::thread::scope(|scope| {
            for first in count..count + 4 {
                let plane = &plane;
                scope.spawn(move || (first..size).step_by(4).for_each(|n| _ = create(plane, n)));
            }
        });
        count = count.max(size);
        for name in ["ferrolb", "metallb"] {
            plane
                .access()
                .request(User::Admin, "DELETE", STATUSES, None)
                .unwrap();
            let began = Instant::now();
            let mut theirs = (name == "metallb").then(|| metallb::speaker(&cluster, 0));
            if theirs.is_none() {
                cluster.nodes[0].start_agent(&cluster.setup);
            }
            let start = until_routed(&cluster, 0..count, began);
            // Both then write a ServiceBGPStatus for each Service.
            let mut written = (0, Instant::now());
            wait::until("the statuses are written", LONG, || {
                std::thread::sleep(Duration::from_secs(1));
                let list = plane.get(&format!("{STATUSES}?limit=1")).unwrap();
                let now = list["metadata"]["remainingItemCount"].as_u64().unwrap_or(0);
                written = if now == written.0 {
                    written
                } else {
                    (now, Instant::now())
                };
                written.1.elapsed() > Duration::from_secs(3) || began.elapsed() > MAX_STATUS_WAIT
            });
            let one_more = |n| until_routed(&cluster, n..n + 1, create(&plane, n));
            let mut times = Vec::from_iter((count..count + SAMPLES).map(one_more));
            times.sort_by(f64::total_cmp);
            count += SAMPLES;
            let process = theirs.as_mut().or(cluster.nodes[0].agent()).unwrap();
            let memory = (resident(process.pid()) * 10.0).round() / 10.0;
            let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
            println!(
                "{}",
                json!({"speaker": name, "addresses": size, "start_ms": start, "one_more_ms": median, "one_more_longest_ms": longest, "resident_mib": memory, "statuses": written.0 + 1})
            );
            process.kill();
            cluster.nodes[0].drop_agent();
            router.expect_text("show route count table master4", "0 of 0 routes", 1);
            wait::until("the kernel has no route", LONG, || {
                cluster
                    .lan
                    .netns()
                    .sh("ip", &["route", "show", "proto", "bird"])
                    .is_empty()
            });
        }
    }
}

fn faults(rounds: usize) {
    let mut site = Site::new(&[2, 2, 2]);
    site.is_on_layer2 = false;
    let quick = "protocol bfd { interface \"*\" { interval 50 ms; multiplier 3; }; }";
    let router = Router::bird(
        &site.lan,
        &[
            router::DUAL_STACK[0],
            router::DUAL_STACK[1],
            ("protocol bfd {}", quick),
            ("passive on;", "passive on; bfd on;"),
            ("time 1, 10", "time 0, 0"),
        ],
    );
    let client = router::client(&site.lan);
    let objects = [
        object("BGPAdvertisement", "all", json!({})),
        peer(json!({"bfdProfile": "quick", "dualStackAddressFamily": true})),
    ];
    site.manifests.write(
        "bgp.yaml",
        &(documents(&objects) + "---\n" + &router::documented("kind: BFDProfile")),
    );
    site.start();
    let settle = |site: &Site| {
        router.routed(V4.ip(), &[1, 2, 3]).unwrap();
        router.expect_text("show bfd sessions", "0.050    0.150", 3);
        site.expect_targets(&[2, 2, 2]);
    };
    settle(&site);

    let began = Instant::now();
    let connections = Connections::open(&client, &[V4], 1000, Duration::from_millis(500));
    let attempts = Attempts::start(&client, V4, Transport::Tcp, Duration::from_millis(5));
    for n in (0..3).cycle().take(3 * rounds) {
        site.nodes[n].agent().unwrap().stop(LONG);
        site.nodes[n].start_agent(&site.setup);
        settle(&site);
        site.nodes[n].set_drained(&site.setup, true).unwrap();
        site.nodes[n].set_drained(&site.setup, false).unwrap();
        settle(&site);
    }
    let (failed, answered) = (attempts.failed_since(began).len(), attempts.answered());
    let broken = connections
        .finish(None)
        .iter()
        .filter(|one| one.stall.is_err())
        .count();
    println!(
        "{}",
        json!({"restarts_and_drains": 3 * rounds, "answered": answered, "failed": failed, "connections": 1000, "broken": broken})
    );
    drop(attempts);

    let dies = |n: usize| {
        let died = Instant::now();
        site.lan.unplug(&site.nodes[n].host);
        while router.next_hops(&V4.ip().to_string()).len() == 3 {
            assert!(died.elapsed() < LONG);
        }
        let time = died.elapsed().as_millis();
        site.lan.replug(&site.nodes[n].host);
        settle(&site);
        time
    };
    println!(
        "{}",
        json!({"route_gone_ms": Vec::from_iter((0..3).cycle().take(3 * rounds).map(dies))})
    );
}
