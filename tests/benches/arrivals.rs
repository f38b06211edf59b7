//! New Services on a real control plane, with a controller and three nodes that announce: one at a time, and then hundreds at once. A
//! host on the LAN records the frames, and the API server's audit log the writes. Run it with `make bench-arrivals`;
//! `FERROLB_ADDRESSES` is the number of Services that come at once.
//!
//! A node asks the LAN for 150 ms before it announces an address (RFC 5227). So it all runs twice, the second time with `--no-probes`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_tests::arp::Listener;
use ferrolb_tests::cluster::{Cluster, NAMESPACE};
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::node::Node;
use ferrolb_tests::paths::own_program;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::process::Process;
use ferrolb_tests::usage::{cpu, resident, setting};
use ferrolb_tests::wait;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use serde_json::{Value, json};

const SINGLE: usize = 20;
/// The first address of the pool.
const POOL: Ipv4Addr = Ipv4Addr::new(172, 17, 128, 0);
const IDLE: Duration = Duration::from_secs(30);

fn main() {
    ferrolb_tests::timers::use_defaults();
    for probes in [true, false] {
        let figures = measure(setting("FERROLB_ADDRESSES", 500), probes);
        for (name, value) in figures.as_object().unwrap() {
            println!("{name:>40} {value}");
        }
        println!("{figures}");
    }
}

/// Creates a Service. Returns when the API server answered.
async fn create(services: &Api<Service>, index: usize) -> Instant {
    let service = json!({
        "metadata": { "name": format!("s{index}") },
        "spec": { "type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{ "port": 80 }] },
    });
    let service = serde_json::from_value(service).unwrap();
    services
        .create(&Default::default(), &service)
        .await
        .unwrap();
    Instant::now()
}

/// Waits until so many addresses were announced. Returns when the last of them first was.
fn announced(listener: &Listener, known: &mut BTreeSet<Ipv4Addr>, count: usize) -> Instant {
    let mut last = Instant::now();
    wait::expect("the announcements", Duration::from_secs(60), || {
        for one in listener.take() {
            // Nodes also probe for each other.
            if one.address >= POOL && known.insert(one.address) {
                last = one.at;
            }
        }
        (known.len() == count).then_some(last).ok_or(known.len())
    })
}

/// How often the daemons have written each resource.
fn writes(plane: &Plane) -> BTreeMap<String, usize> {
    let account = format!("system:serviceaccount:{NAMESPACE}:");
    let mut counts = BTreeMap::new();
    for event in plane.audit() {
        if event.is_write() && event.user.username.starts_with(&account) {
            *counts.entry(event.resource()).or_default() += 1;
        }
    }
    counts
}

/// The same since an earlier count.
fn more(plane: &Plane, before: &BTreeMap<String, usize>) -> BTreeMap<String, usize> {
    let mut now = writes(plane);
    for (resource, count) in &mut now {
        *count -= before.get(resource).unwrap_or(&0);
    }
    now.retain(|_, count| *count > 0);
    now
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

fn measure(many: usize, probes: bool) -> Value {
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    cluster
        .setup
        .extra
        .extend((!probes).then(|| "--no-probes".to_owned()));
    cluster.manifests.write("pool.yaml", CONFIGURATION);
    plane.apply(&cluster.manifests.path().join("pool.yaml"));
    // As it is installed beside another proxy, whose health each node asks for.
    cluster
        .setup
        .extra
        .push("--healthz-bind-address=[::]:7948".to_owned());
    let (program, words) = (
        own_program("lab-http"),
        ["proxy", "http:10256"].map(str::to_owned),
    );
    let log = cluster.folder().join("proxy.log");
    let proxy = |node: &Node| Process::start(node.netns(), "proxy", &program, &words, &log);
    let _proxies: Vec<Process> = cluster.nodes.iter().map(proxy).collect();
    cluster.start_controller();
    cluster.start_nodes();
    let (listener, mut known) = (Listener::start(&cluster.client), BTreeSet::new());
    let (frames, mut named) = (Listener::with_probes(&cluster.client), BTreeSet::new());
    let (runtime, admin) = plane.administrator();
    let services: Api<Service> = Api::namespaced(admin, "default");
    let ms = |from: Instant, to: Instant| {
        rounded(to.saturating_duration_since(from).as_secs_f64() * 1e3)
    };
    let one = |index| {
        let created = runtime.block_on(create(&services, index));
        let took = ms(created, announced(&listener, &mut known, index + 1));
        let first = ms(created, announced(&frames, &mut named, index + 1));
        std::thread::sleep(Duration::from_millis(200));
        (first, took)
    };
    // The first one waits for the nodes to settle.
    let (mut first, mut single): (Vec<f64>, Vec<f64>) = (0..=SINGLE).map(one).skip(1).unzip();
    drop(frames);
    first.sort_by(f64::total_cmp);
    single.sort_by(f64::total_cmp);

    let (before, began) = (writes(&plane), Instant::now());
    let all = stream::iter(SINGLE + 1..=SINGLE + many).map(|index| create(&services, index));
    let created: Vec<Instant> = runtime.block_on(all.buffer_unordered(8).collect());
    let created = created.into_iter().max().unwrap();
    let last = announced(&listener, &mut known, SINGLE + 1 + many);
    let mut written = BTreeMap::new();
    wait::until("the writes end", Duration::from_secs(600), || {
        std::thread::sleep(Duration::from_secs(5));
        let mut now = more(&plane, &before);
        now.remove("leases");
        std::mem::replace(&mut written, now.clone()) == now
    });

    let node = cluster.nodes[0].agent().unwrap().pid();
    let controller = cluster.api().controller.as_ref().unwrap().pid();
    let (before, spent) = (writes(&plane), cpu(node));
    std::thread::sleep(IDLE);
    let idle = (cpu(node) - spent) / IDLE.as_secs_f64();
    json!({
        "probes": probes,
        "services": many,
        "one_first_frame_ms": { "median": first[SINGLE / 2], "max": first[SINGLE - 1] },
        "one_announced_ms": { "median": single[SINGLE / 2], "max": single[SINGLE - 1] },
        "many_created_in_ms": ms(began, created),
        "many_announced_after_last_create_ms": ms(created, last),
        "many_writes": written,
        "idle_writes_in_30_s": more(&plane, &before),
        "idle_node_percent": rounded(idle * 100.0),
        "node_mib": rounded(resident(node)),
        "controller_mib": rounded(resident(controller)),
    })
}
