//! The rows of `make bench-connections`. The tests run them with few connections.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use serde_json::{Value, json};

use super::connections::{Connections, Outcome};
use super::{Endpoint, PORT, SOON, Site, V4, V6, documents, service, slice};
use crate::load::{Load, Round, listen};
use crate::wait;

/// The pods of each node. The last one joins in [`changes`].
pub const PODS: [usize; 4] = [6, 4, 2, 0];
/// The pause between two lines of a connection.
pub const PAUSE: Duration = Duration::from_secs(1);

/// A site with [`PODS`], of which three nodes run.
pub fn site() -> Site {
    let mut site = Site::new(&PODS);
    site.write();
    for node in &mut site.nodes[..3] {
        node.start_agent(&site.setup);
    }
    site.expect_targets(&PODS);
    site
}

/// Opens connections in both families.
pub fn open(site: &Site, count: usize) -> Connections {
    Connections::open(&site.client.netns, &[V4, V6], count, PAUSE)
}

/// Moves the addresses around the three nodes, with a pause at each.
pub fn moves(site: &Site, count: usize, moves: usize, pause: Duration) -> Vec<Outcome> {
    site.move_to(0);
    let connections = open(site, count);
    for n in 1..=moves {
        site.move_to(n % 3);
        std::thread::sleep(pause);
    }
    connections.finish(None)
}

/// The value below which this fraction of all lies.
pub fn quantile(values: impl Iterator<Item = f64>, at: f64) -> Option<f64> {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values
        .get((values.len().checked_sub(1)? as f64 * at) as usize)
        .copied()
}

/// How many connections broke, and how long the others waited at most.
pub fn figures(outcomes: &[Outcome]) -> Value {
    let stalls = outcomes
        .iter()
        .filter_map(|o| Some(o.stall.as_ref().ok()?.as_millis() as f64));
    json!({
        "connections": outcomes.len(),
        "broken": outcomes.len() - stalls.clone().count(),
        "echoes": outcomes.iter().map(|o| o.echoes).sum::<usize>(),
        "stall_p99_ms": quantile(stalls.clone(), 0.99),
        "stall_max_ms": quantile(stalls, 1.0),
    })
}

/// By how much the connections of a pod differ from the mean at most, as a fraction.
pub fn imbalance(outcomes: &[Outcome], pods: usize) -> f64 {
    let mut counts = BTreeMap::<_, f64>::new();
    for outcome in outcomes {
        *counts.entry(&outcome.answer.pod).or_default() += 1.0;
    }
    let all = counts
        .into_values()
        .chain(std::iter::repeat(0.0))
        .take(pods);
    all.map(|count| (count * pods as f64 / outcomes.len() as f64 - 1.0).abs())
        .fold(0.0, f64::max)
}

/// A node joins, pods come and terminate, and the first node leaves. Each change comes with a move, and new connections follow it.
/// Afterwards the nodes have 0, 4, 3 and 3 pods. The connections to the first node are left out.
pub fn changes(site: &mut Site, count: usize) -> Vec<Outcome> {
    let mut all = vec![open(site, count / 4)];
    let mut change = |site: &mut Site, announcer, weights: [usize; 4]| {
        site.write();
        site.move_to(announcer);
        site.expect_targets(&weights);
        all.push(open(site, count / 4));
    };
    site.nodes[3].start_agent(&site.setup);
    (0..3).for_each(|_| site.add_pod(3));
    wait::expect("the new node answers", SOON, || {
        site.nodes[3].status(&site.setup)
    });
    change(site, 3, [6, 4, 2, 3]);
    site.endpoints
        .iter_mut()
        .for_each(|e| e.is_ready = e.node != 2);
    change(site, 0, [6, 4, 0, 3]);
    (0..3).for_each(|_| site.add_pod(2));
    site.endpoints.retain(|e| e.node != 0);
    change(site, 1, [0, 4, 3, 3]);
    switch_off(site, 0);
    all.into_iter()
        .flat_map(|some| some.finish(Some("node-1")))
        .collect()
}

fn switch_off(site: &mut Site, node: usize) {
    site.lan.unplug(&site.nodes[node].host);
    site.nodes[node].agent().unwrap().kill();
    site.nodes[node].drop_agent();
}

/// The second node announces and dies. The connections to its own pods are left out.
pub fn crash(site: &mut Site, count: usize) -> Vec<Outcome> {
    site.move_to(1);
    site.nodes[2].set_drained(&site.setup, false).unwrap();
    let connections = open(site, count);
    switch_off(site, 1);
    site.announcer(V4);
    connections.finish(Some("node-2"))
}

/// Rounds of [`Load`] in turn: with `nat`, with `direct`, and with `direct` after a change of targets. The
/// first node announces, and the second has the pod.
pub fn speed(site: &mut Site, rounds: usize) -> Vec<[Round; 3]> {
    site.move_to(0);
    let kinds = [
        ("nat", "nat", 2, site.nodes[0].host.v4, &[1][..]),
        ("direct", "direct", 3, site.client.v4, &[1]),
        ("changed", "direct", 4, site.client.v4, &[1, 0, 2]),
    ];
    let mut pods = Vec::new();
    let mut loads = kinds.map(|(name, method, host, seen_as, nodes)| {
        let address = Ipv4Addr::new(172, 17, 255, host);
        let mut endpoints = Vec::from_iter(nodes.iter().map(|&node| Endpoint {
            pod: site.nodes[node].pod(name),
            node,
            is_ready: true,
        }));
        serve(site, name, method, address, &endpoints);
        endpoints[1..].iter_mut().for_each(|e| e.is_ready = false);
        serve(site, name, method, address, &endpoints);
        let listener = listen(&endpoints[0].pod.netns, PORT);
        pods.push(endpoints);
        Load::new(
            listener,
            vec![SocketAddrV4::new(address, PORT)],
            seen_as.into(),
        )
    });
    let round = move |_| loads.each_mut().map(|load| load.round().unwrap());
    let all = site
        .client
        .netns
        .run(move || (0..rounds).map(round).collect());
    for (name, ..) in kinds {
        site.manifests.remove(&format!("{name}.yaml"));
    }
    all
}

/// Writes one more Service with at most one endpoint on a node, and waits until all nodes have it.
fn serve(site: &Site, name: &str, method: &str, address: Ipv4Addr, endpoints: &[Endpoint]) {
    let objects = [
        service(name, "TCP", &[address.into()], method),
        slice(name, "TCP", false, endpoints),
    ];
    site.manifests
        .write(&format!("{name}.yaml"), &documents(&objects));
    let targets = (method == "direct").then(|| endpoints.iter().filter(|e| e.is_ready).count());
    for node in site.running() {
        wait::until("the Service is served", SOON, || {
            let status = node.status(&site.setup).unwrap();
            let mut all = status["services"].as_array().unwrap().iter();
            all.any(|s| {
                s["name"] == name
                    && s["state"] == "Serving"
                    && s["addresses"][0]["node"] == "node-1"
                    && s["direct"][0]["targets"].as_object().map(|all| all.len()) == targets
            })
        });
    }
}
