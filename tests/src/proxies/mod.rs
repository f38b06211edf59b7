//! What the comparisons with kube-proxy share: the contenders, their nodes and their Services.

pub mod contender;
pub mod objects;
pub mod running;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::plane::Plane;
use crate::usage::setting;

/// The namespace of all Services.
pub const NAMESPACE: &str = "bench";

/// A cluster without Services in which every contender may run.
pub fn cluster() -> Cluster {
    let cluster = Cluster::on_api(Arc::new(Plane::connect_or_start()), "ipvs");
    cluster.admit_kube_proxy();
    let plane = &cluster.api().plane;
    plane.kubectl(&["create", "namespace", NAMESPACE]);
    cluster
}

/// The numbers of Services to measure with, in ascending order.
pub fn sizes(usual: &str) -> Vec<usize> {
    let given = std::env::var("FERROLB_SERVICES").unwrap_or_else(|_| usual.to_owned());
    let size = |word: &str| word.parse().ok().filter(|&size| size > 0);
    let sizes: Option<Vec<usize>> = given.split(',').map(size).collect();
    let mut sizes = sizes.expect("FERROLB_SERVICES has positive numbers, separated by commas");
    sizes.sort_unstable();
    sizes.dedup();
    sizes
}

/// The time in a variable of the environment, or the usual one.
pub fn seconds(name: &str, usual: usize) -> Duration {
    Duration::from_secs(setting(name, usual) as u64)
}

/// Whether the benchmark runs in the lab's VM.
pub fn is_in_vm() -> bool {
    std::env::var_os("FERROLB_VM").is_some()
}

/// Where the benchmark runs, as the results name it.
pub fn place() -> &'static str {
    if is_in_vm() { "the VM" } else { "this kernel" }
}

/// Prints figures as a line for the history.
pub fn record(proxy: &str, services: usize, mut figures: Value) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    figures["time"] = json!(now.as_secs());
    figures["proxy"] = json!(proxy);
    figures["in"] = json!(place());
    figures["services"] = json!(services);
    println!("{figures}");
}
