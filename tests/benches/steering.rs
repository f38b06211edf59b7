//! The second half of `make bench-connections`: what a second chance costs, and what direct forwarding outlasts. `FERROLB_ONLY` names
//! some of `frames`, `restarts`, `ecmp` and `random`. docs/design/benchmarks.md has the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::time::Duration;

use ferrolb_tests::client::{Ask, Flow, udp};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::connections::{Connections, Outcome};
use ferrolb_tests::direct::{SOON, Site, V4, V6, documents, rows};
use ferrolb_tests::random::Random;
use ferrolb_tests::router::{self, Router, object, peer};
use ferrolb_tests::usage::setting;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};

const SAMPLES: usize = 500;
const MINUTE: Duration = Duration::from_secs(60);

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let only = std::env::var("FERROLB_ONLY").ok();
    let all: [(&str, fn()); 4] = [
        ("frames", frames),
        ("restarts", restarts),
        ("ecmp", ecmp),
        ("random", random),
    ];
    for (_, run) in all
        .into_iter()
        .filter(|(name, _)| only.as_ref().is_none_or(|only| only.contains(name)))
    {
        run();
    }
}

/// Prints figures as a line for the history, with the conditions of this run.
fn record(mut line: Value) {
    line["size"] = json!(setting("FERROLB_CONNECTIONS", 10_000));
    line["proxy"] = json!(Datapath::current().name());
    println!("{line}");
}

fn started(pods: &[usize]) -> Site {
    let mut site = Site::new(pods);
    site.start();
    site.expect_targets(pods);
    site
}

/// How often a packet of the client is on the LAN, on average: for short connections, and for single datagrams.
fn hops(site: &Site) -> [f64; 2] {
    let (lan, client) = (site.lan.netns(), &site.client);
    let exchanges: [fn(); 2] = [
        || drop(Flow::open(V4, Ask::default()).unwrap()),
        || drop(udp(V4, Ask::default()).unwrap()),
    ];
    exchanges.map(|exchange| {
        let ours = format!("ip saddr {} ip daddr {}", client.v4, V4.ip());
        let rules = format!("{ours} counter; iifname {} {ours} counter", client.port);
        lan.nft(&format!("table bridge count {{ chain c {{ type filter hook prerouting priority 0; {rules}; }}; }}"));
        client.netns.run(move || (0..SAMPLES).for_each(|_| exchange()));
        let listed = lan.sh("nft", &["list", "table", "bridge", "count"]);
        lan.nft("delete table bridge count");
        let counts = Vec::from_iter(listed.split("packets ").skip(1).map(|rest| rest.split(' ').next().unwrap().parse::<f64>().unwrap()));
        (counts[0] / counts[1] * 100.0).round() / 100.0
    })
}

/// The first node announces and has no pod. Connections from before the change stay open.
fn frames() {
    let measure = |targets: usize| {
        let mut pods = [vec![0], vec![1; targets]].concat();
        let mut site = started(&pods);
        site.move_to(0);
        let old = site
            .client
            .netns
            .run(|| [V4; 200].map(|to| Flow::open(to, Ask::default()).unwrap()));
        std::thread::sleep(MINUTE * 2 / 3);
        let quiet = hops(&site);
        (0..targets).for_each(|_| site.add_pod(1));
        pods[1] += targets;
        site.write();
        site.expect_targets(&pods);
        let at_once = hops(&site);
        std::thread::sleep(MINUTE);
        let later = hops(&site);
        old.into_iter()
            .for_each(|mut flow| _ = flow.ping().unwrap());
        record(
            json!({"row": "frames for each packet, TCP and UDP", "targets": targets, "quiet": quiet, "after_a_change": at_once, "a_minute_later": later}),
        );
    };
    std::thread::scope(|scope| {
        [3, 12]
            .map(|targets| scope.spawn(move || measure(targets)))
            .into_iter()
            .for_each(|one| one.join().unwrap())
    });
}

fn report(row: &str, outcomes: &[Outcome]) {
    let broken = Vec::from_iter(outcomes.iter().filter(|outcome| outcome.stall.is_err()));
    record(json!({"row": row, "connections": outcomes.len(), "broken": broken.len()}));
    broken
        .first()
        .inspect(|first| println!("the first that broke: {first:?}"));
}

/// Many of the connections are in buckets that have moved.
fn grow(site: &mut Site) {
    (0..4).for_each(|_| site.add_pod(2));
    site.write();
    site.expect_targets(&[6, 4, 6]);
}

fn restarts() {
    let mut site = started(&[6, 4, 2]);
    let connections = rows::open(&site, setting("FERROLB_CONNECTIONS", 10_000));
    grow(&mut site);
    for round in 0..10 {
        site.nodes
            .iter_mut()
            .for_each(|node| _ = node.agent().unwrap().stop(SOON));
        for n in 0..3 {
            site.nodes[(round + n) % 3].start_agent(&site.setup);
            std::thread::sleep(Duration::from_secs(u64::from(n == 0 && round % 3 == 2) * 4));
        }
        site.expect_targets(&[6, 4, 6]);
        std::thread::sleep(rows::PAUSE);
    }
    report("all agents restart 10 times", &connections.finish(None));
}

fn ecmp() {
    let mut site = Site::new(&[6, 4, 2]);
    site.is_on_layer2 = false;
    let (router, client) = (
        Router::bird(&site.lan, &router::DUAL_STACK),
        router::client(&site.lan),
    );
    let objects = [
        object("BGPAdvertisement", "all", json!({})),
        peer(json!({"dualStackAddressFamily": true, "connectTime": "1s"})),
    ];
    site.manifests.write("bgp.yaml", &documents(&objects));
    site.start();
    let routed = |nodes: &[u8]| [V4, V6].map(|to| router.routed(to.ip(), nodes).unwrap());
    routed(&[1, 2, 3]);
    site.expect_targets(&[6, 4, 2]);
    let connections = Connections::open(
        &client,
        &[V4, V6],
        setting("FERROLB_CONNECTIONS", 10_000),
        rows::PAUSE,
    );
    grow(&mut site);
    for node in (1..=3).cycle().take(25) {
        router.ask(&format!("disable node{node}"));
        routed(&Vec::from_iter((1..=3).filter(|other| *other != node)));
        router.ask(&format!("enable node{node}"));
        routed(&[1, 2, 3]);
        std::thread::sleep(rows::PAUSE);
    }
    report(
        "50 changes of a router's next hops",
        &connections.finish(None),
    );
}

/// With nat, a connection lasts at most as long as its pod. So none may break before that.
fn random() {
    let (seed, steps) = (setting("FERROLB_SEED", 1), setting("FERROLB_STEPS", 200));
    let (mut site, mut random) = (started(&[1, 1, 1, 1, 0]), Random::new(seed as u64));
    let (mut flows, mut opened, mut broken) = (Vec::<Flow>::new(), 0, Vec::<Value>::new());
    for step in 0..steps {
        let what = change(&mut site, &mut random);
        site.write();
        for node in site
            .nodes
            .iter_mut()
            .filter(|node| what.contains("restart") && node.has_agent())
        {
            if !node.agent().unwrap().running() {
                node.start_agent(&site.setup);
            }
        }
        let ready = |node| {
            site.endpoints
                .iter()
                .filter(|e| e.node == node && e.is_ready)
                .count()
        };
        site.expect_targets(&Vec::from_iter((0..site.nodes.len()).map(ready)));
        flows.retain(|flow| site.endpoints.iter().any(|e| e.pod.name == flow.answer.pod));
        flows.retain_mut(|flow| {
            flow.ping()
                .map_err(|error| {
                    broken.push(json!([step, what, flow.answer.pod, error.to_string()]))
                })
                .is_ok()
        });
        flows.extend(site.client.netns.run(|| {
            [V4, V6]
                .repeat(5)
                .into_iter()
                .map(|to| Flow::open(to, Ask::default()).unwrap())
                .collect::<Vec<_>>()
        }));
        opened += 10;
    }
    record(
        json!({"row": "random steps", "seed": seed, "steps": steps, "connections": opened, "open_at_the_end": flows.len(), "broken": broken.len()}),
    );
    broken
        .iter()
        .take(5)
        .for_each(|one| println!("broken: {one}"));
}

/// Changes something. Agents that it has stopped are still to be started.
fn change(site: &mut Site, random: &mut Random) -> &'static str {
    let running = Vec::from_iter((0..site.nodes.len()).filter(|n| site.nodes[*n].has_agent()));
    let (node, pod) = (
        running[random.below(running.len())],
        random.below(site.endpoints.len()),
    );
    let ready = Vec::from_iter(site.endpoints.iter().filter(|e| e.is_ready).map(|e| e.node));
    let off = site.nodes.iter().position(|node| !node.has_agent());
    match (random.below(12), off) {
        (0 | 1, _) if ready.len() > 1 => {
            site.endpoints[pod].is_ready = false;
            "a pod terminates"
        }
        (2, _) if !site.endpoints[pod].is_ready => {
            site.endpoints.remove(pod);
            "a pod leaves"
        }
        (3 | 4, _) => {
            site.move_to(node);
            running
                .iter()
                .for_each(|n| site.nodes[*n].set_drained(&site.setup, false).unwrap());
            "the other nodes are drained"
        }
        (5..=7, _) => {
            for n in running.into_iter().filter(|_| random.below(2) == 0) {
                site.nodes[n].agent().unwrap().stop(SOON);
            }
            site.add_pod(node);
            site.write();
            std::thread::sleep(Duration::from_millis(300));
            "some agents restart while a pod starts"
        }
        (8, Some(off)) => {
            site.lan.replug(&site.nodes[off].host);
            site.nodes[off].start_agent(&site.setup);
            "a node comes"
        }
        (8, None) if ready.iter().any(|other| *other != node) => {
            site.lan.unplug(&site.nodes[node].host);
            site.nodes[node].drop_agent();
            site.endpoints.retain(|e| e.node != node);
            "a node goes"
        }
        (9, _) if random.below(8) == 0 => {
            std::thread::sleep(MINUTE * 2 / 3);
            "nothing happens until former owners count by their reports alone"
        }
        _ => {
            site.add_pod(node);
            "a pod starts"
        }
    }
}
