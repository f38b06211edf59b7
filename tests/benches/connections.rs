//! What becomes of open connections when addresses move, with direct forwarding, without it, and with MetalLB and kube-proxy. Run it
//! with `make bench-connections`; docs/performance.md has the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::client::{Ask, Flow, arp, mac};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::connections::{Connections, Outcome};
use ferrolb_tests::direct::rows::{self, PAUSE, PODS};
use ferrolb_tests::direct::{Endpoint, PORT, SOON, V4, documents, service, slice};
use ferrolb_tests::load::MEASURES;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::usage::setting;
use ferrolb_tests::{metallb, wait};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;

/// Connections that nothing disturbs for so long show the stalls of the machine itself.
const CONTROL_TIME: Duration = Duration::from_secs(15);
const SPEED_ROUNDS: usize = 201;
/// Without direct forwarding, nothing is left to break after the addresses have been on each other node.
const COMPARISON_MOVES: usize = 2;

fn main() {
    let (count, moves) = (
        setting("FERROLB_CONNECTIONS", 10_000),
        setting("FERROLB_MOVES", 50),
    );
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();

    let mut site = rows::site();
    let rounds = rows::speed(&mut site, SPEED_ROUNDS);
    for (i, (_, measure, _)) in MEASURES.iter().enumerate() {
        let [nat, direct] =
            [0, 1].map(|method| quantile(rounds.iter().map(|r| r[method][i]), 0.5).map(f64::round));
        let [ratio, changed] = [1, 2].map(|kind| {
            let ratios = rounds
                .iter()
                .map(|r| (r[kind][i] / r[0][i] * 100.0).round() / 100.0);
            quantile(ratios, 0.5)
        });
        println!(
            "{}",
            json!({"row": measure, "nat": nat, "direct": direct, "ratio": ratio, "ratio_after_a_change": changed})
        );
    }
    let control = rows::open(&site, count);
    std::thread::sleep(CONTROL_TIME);
    report("no move", &control.finish(None));
    let outcomes = rows::moves(&site, count, moves, PAUSE);
    // A member that was taken for dead explains a stall too.
    for log in site.nodes.iter().map(|node| node.agent_log()) {
        log.lines()
            .filter(|line| line.contains(" WARN "))
            .for_each(|line| println!("{line}"));
    }
    report(&format!("{moves} moves"), &outcomes);
    let off = rows::imbalance(&outcomes, site.endpoints.len()) * 100.0;
    println!(
        "{}",
        json!({"row": "load of the pods", "most_percent_from_mean": off.round()})
    );
    report("changes", &rows::changes(&mut site, count));
    drop(site);
    report("crash", &rows::crash(&mut rows::site(), count));

    let mut site = rows::site();
    site.forwarding = "nat";
    site.write();
    site.expect_targets(&[]);
    let steers = |node: &ferrolb_tests::node::Node| {
        node.netns()
            .sh("nft", &["list", "tables"])
            .contains("ferrolb_direct")
    };
    wait::until("the table is gone", SOON * 2, || {
        !site.nodes.iter().any(steers)
    });
    report(
        "moves with nat",
        &rows::moves(&site, count, COMPARISON_MOVES, PAUSE),
    );
    drop(site);
    report("moves with MetalLB and kube-proxy", &peers(count));
}

fn quantile(values: impl Iterator<Item = f64>, at: f64) -> Option<f64> {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values
        .get((values.len().checked_sub(1)? as f64 * at) as usize)
        .copied()
}

fn report(row: &str, outcomes: &[Outcome]) {
    let stalls = outcomes
        .iter()
        .filter_map(|o| Some(o.stall.as_ref().ok()?.as_millis() as f64));
    let line = json!({
        "row": row,
        "proxy": Datapath::current().name(),
        "connections": outcomes.len(),
        "broken": outcomes.len() - stalls.clone().count(),
        "echoes": outcomes.iter().map(|o| o.echoes).sum::<usize>(),
        "stall_p99_ms": quantile(stalls.clone(), 0.99),
        "stall_max_ms": quantile(stalls, 1.0),
    });
    println!("{line}");
    if let Some(broken) = outcomes.iter().find(|o| o.stall.is_err()) {
        println!("the first that broke: {broken:?}");
    }
}

/// The same pods, in IPv4. The node selector of the advertisement moves the address.
fn peers(count: usize) -> Vec<Outcome> {
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    metallb::prepare(&cluster);
    cluster.admit_kube_proxy();
    let places = PODS
        .into_iter()
        .enumerate()
        .flat_map(|(node, pods)| std::iter::repeat_n(node, pods));
    let endpoints = Vec::from_iter(places.enumerate().map(|(n, node)| {
        let mut pod = cluster.nodes[node].pod(&format!("pod-{n}"));
        pod.serve(cluster.folder(), &[], &[PORT], &[]);
        Endpoint {
            pod,
            node,
            is_ready: true,
        }
    }));
    let objects = documents(&[
        service("tcp", "TCP", &[V4.ip()], ""),
        slice("tcp", "TCP", false, &endpoints),
    ]);
    let _controller = metallb::controller(&cluster);
    let _daemons = [0, 1, 2].map(|n| {
        (
            metallb::speaker(&cluster, n),
            cluster.start_kube_proxy(n, Datapath::current().name()),
        )
    });
    let move_to = |node: usize| {
        let node = &cluster.nodes[node];
        let selector =
            json!({"nodeSelectors": [{"matchLabels": {"kubernetes.io/hostname": node.name}}]});
        cluster.manifests.write(
            "all.yaml",
            &format!("{CONFIGURATION}spec: {selector}\n{objects}"),
        );
        plane.apply(&cluster.manifests.path().join("all.yaml"));
        let (address, own) = (
            V4.ip().to_string().parse().unwrap(),
            [mac(node.netns(), "eth0")],
        );
        wait::until("the address has moved", SOON, || {
            arp(&cluster.client.netns, address) == own
        });
    };
    move_to(0);
    // MetalLB does not wait for kube-proxy. The client must not try: conntrack would keep its port untranslated.
    for node in &cluster.nodes {
        wait::expect("the address is served", SOON, || {
            node.netns().run(|| Flow::open(V4, Ask::default()))
        });
    }
    let connections = Connections::open(&cluster.client.netns, &[V4], count, PAUSE);
    for n in 1..=COMPARISON_MOVES {
        move_to(n % 3);
        std::thread::sleep(PAUSE);
    }
    connections.finish(None)
}
