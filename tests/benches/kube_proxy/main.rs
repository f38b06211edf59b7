//! ferrolb and kube-proxy on the same objects of one API server, in one run: how long until a new node serves, how long one changed
//! endpoint takes, memory, and an idle node. Run it with `make bench-kube-proxy`; docs/design/benchmarks.md has its variables.
//!
//! The contenders run one after the other, each on a node of its own. If this kernel has no IPVS, those with nftables run here, and so does
//! ferrolb without its proxy and with a stand-in for IPVS ([`ferrolb_tests::simulated_ipvs`]). Then all run in a VM, which makes them slower.
//!
//! Each line is followed by its figures as JSON; `make` adds those to `target/bench/kube-proxy.jsonl`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod times;
mod with_traffic;
mod without_traffic;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::proxies::contender::Contender;
use ferrolb_tests::proxies::objects::{TARGET_PORT, create};
use ferrolb_tests::proxies::running::replace_node;
use ferrolb_tests::proxies::{self, record, sizes};
use serde_json::json;

use crate::with_traffic::{Figures, measure, slice};
use crate::without_traffic::{simulated, without_proxy};

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (sizes, mut contenders) = (sizes("1000"), Contender::chosen());
    let with_ipvs = Contender::Ferrolb(Datapath::Ipvs);
    let also_without_traffic = contenders.contains(&with_ipvs);
    contenders.retain(Contender::can_run);
    if contenders.is_empty() && !also_without_traffic {
        return;
    }
    let mut cluster = proxies::cluster();
    let pods = ["old", "new"].map(|name| {
        let mut pod = cluster.nodes[0].pod(name);
        pod.serve(cluster.folder(), &[TARGET_PORT], &[], &[]);
        pod
    });
    let mut addresses = Vec::new();
    // They stay to the end, or the kernel would free their rules while the next contender starts.
    let mut used_nodes = Vec::new();
    for services in sizes {
        let new = addresses.len()..services;
        addresses.extend(create(&cluster, new, |n| slice(n, &pods, 0), |_| None));
        if also_without_traffic {
            without_proxy(&mut cluster, services);
            if !with_ipvs.can_run() {
                used_nodes.push(replace_node(&mut cluster));
                simulated(&mut cluster, services);
            }
        }
        println!(
            "{:>22} {:>14} {:>22} {:>10} {:>14}",
            "", "50 served", "endpoint, median/max", "memory", "idle processor"
        );
        let mut results = Vec::new();
        for &contender in &contenders {
            used_nodes.push(replace_node(&mut cluster));
            if let Some(figures) = measure(&mut cluster, contender, &addresses, &pods) {
                show(contender.name(), services, &figures);
                results.push((contender, figures));
            }
        }
        compare(&results);
    }
}

fn show(name: &str, services: usize, figures: &Figures) {
    println!(
        "{name:>22} {:>12.2} s {:>19} ms {:>6.1} MiB {:>12.2} %",
        figures.served,
        format!("{:.1}/{:.0}", figures.median, figures.slowest),
        figures.memory,
        figures.idle * 100.0
    );
    let figures = json!({
        "served_s": figures.served, "endpoint_ms": { "median": figures.median, "max": figures.slowest },
        "memory_mib": figures.memory, "idle_cores": figures.idle,
    });
    record(name, services, figures);
}

fn compare(results: &[(Contender, Figures)]) {
    for (contender, ours) in results {
        if let Some((peer, its)) = results.iter().find(|it| Some(it.0) == contender.peer()) {
            println!(
                "{} takes {:.1} times as long as {} to start, and {:.1} times for a change",
                peer.name(),
                its.served / ours.served,
                contender.name(),
                its.median / ours.median
            );
        }
    }
}
