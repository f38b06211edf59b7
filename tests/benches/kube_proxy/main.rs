//! ferrolb and kube-proxy on the same objects of one API server, in one run: how long until a new node serves, how long one changed
//! endpoint takes, memory, and an idle node. Run it with `make bench-kube-proxy`.
//!
//! The contenders run one after the other, each on a node of its own. If this kernel has no IPVS, the nodes are in a VM, which makes
//! all of them slower. Then three also run outside: kube-proxy's nftables mode and ferrolb without its proxy, which need no IPVS, and
//! ferrolb with a stand-in for IPVS ([`ferrolb_tests::simulated_ipvs`]).
//!
//! Each line is followed by its figures as JSON; `make` adds those to `target/bench/kube-proxy.jsonl`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod contender;
mod objects;
mod without_traffic;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::usage::setting;
use serde_json::json;

use crate::contender::{line, measure};
use crate::objects::create;
use crate::without_traffic::{STARTS, simulated, without_proxy};

/// How long a node gets to finish what it was doing.
const REST: Duration = Duration::from_secs(10);
/// How long an idle node is watched: a whole number of ferrolb's audits, whether they are 30 s or 50 s apart.
const IDLE: Duration = Duration::from_secs(150);
/// How long a start may go on for each Service after all are served: ferrolb then adds their addresses to `kube-ipvs0`.
const START_EACH: Duration = Duration::from_millis(10);
/// How long a contender may take to serve all.
const START_TIMEOUT: Duration = Duration::from_secs(900);

fn main() {
    let services = setting("FERROLB_SERVICES", 1_000);
    let only = std::env::var("FERROLB_ONLY").unwrap_or_default();
    let has_ipvs = Path::new("/proc/net/ip_vs").exists();
    let can_run = |contender: &str| contender.ends_with("nftables") || has_ipvs;
    let is_chosen = |contender: &str| only.split(',').any(|word| contender.contains(word));
    let contenders = ["ferrolb", "kube-proxy nftables", "kube-proxy ipvs"];
    let contenders: Vec<&str> = contenders
        .into_iter()
        .filter(|c| can_run(c) && is_chosen(c))
        .collect();
    if contenders.is_empty() && !is_chosen("ferrolb") {
        return;
    }
    let plane = Arc::new(Plane::connect_or_start());
    let mut cluster = Cluster::on_api(plane, "ipvs");
    cluster.admit_kube_proxy();
    let pods = ["old", "new"].map(|name| {
        let mut pod = cluster.nodes[0].pod(name);
        pod.serve(cluster.folder(), &[8000], &[], &[]);
        pod
    });
    println!(
        "{}: creating {services} Services with 2 endpoints each",
        place()
    );
    let addresses = create(&cluster, &pods, services);
    if is_chosen("ferrolb") {
        let (listed, idle) = without_proxy(&mut cluster);
        println!(
            "ferrolb without its proxy: has all objects after {listed:.2} s (median of {STARTS}), and idles at {:.2} %",
            idle * 100.0
        );
        let figures = json!({
            "proxy": "none", "in": place(), "services": services, "listed_s": listed, "idle_cores": idle,
        });
        println!("{figures}");
        if !has_ipvs {
            simulated(&mut cluster, services);
        }
    }
    println!(
        "{:>22} {:>14} {:>22} {:>10} {:>14}",
        "", "50 served", "endpoint, median/max", "memory", "idle processor"
    );
    for (index, contender) in contenders.into_iter().enumerate() {
        let Some(figures) = measure(&mut cluster, index, contender, &addresses, &pods) else {
            println!("{contender:>22} did not serve all within {START_TIMEOUT:?}");
            continue;
        };
        println!(
            "{contender:>22} {:>12.2} s {:>19} ms {:>6.1} MiB {:>12.2} %",
            figures.served,
            format!("{:.0}/{:.0}", figures.median, figures.slowest),
            figures.memory,
            figures.idle * 100.0
        );
        println!("{}", line(contender, services, &figures));
    }
}

fn place() -> &'static str {
    std::env::var_os("FERROLB_VM").map_or("this kernel", |_| "the VM")
}
