//! What a proxy's rules cost its users: new connections a second, the time to the first byte, and throughput. Both datapaths, kube-proxy's
//! modes of the same names, and no proxy. Run it with `make bench-traffic`; docs/design/benchmarks.md has its variables.
//!
//! Each contender has a testbed for each number of Services. The testbeds take turns in short rounds, so the machine's noise hits all
//! alike. The figures are also printed as JSON; `make` adds those to `target/bench/traffic.jsonl`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod report;
mod testbed;

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::proxies::contender::Contender;
use ferrolb_tests::proxies::objects::{create, slice};
use ferrolb_tests::proxies::{self, is_in_vm, seconds, sizes};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

use crate::report::Case;
use crate::testbed::{ENDPOINTS, PATHS, Testbed, ingress};

const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (sizes, mut contenders) = (sizes("10,10000"), Contender::chosen());
    contenders.retain(Contender::can_run);
    if is_in_vm() {
        // It was measured outside, and takes minutes to start here.
        contenders.retain(|&it| it != Contender::KubeProxy(Datapath::Nftables));
    }
    if contenders.is_empty() {
        return;
    }
    let mut cluster = proxies::cluster();
    let (mut cases, mut testbeds, mut cluster_ips) = (Vec::new(), Vec::new(), Vec::new());
    let each = |&size| contenders.iter().map(move |&it| (Some(it), size));
    for (contender, services) in [(None, 0)].into_iter().chain(sizes.iter().flat_map(each)) {
        let new = cluster_ips.len()..services;
        if !new.is_empty() {
            let slice = |index| slice(index, ENDPOINTS, [true; 2]);
            cluster_ips.extend(create(&cluster, new, slice, ingress));
        }
        if let Some(testbed) = Testbed::new(&mut cluster, contender, &cluster_ips) {
            testbeds.push(testbed);
            cases.push(Case {
                contender,
                services,
                rounds: Default::default(),
            });
        }
    }
    // The control plane would only be noise from here on.
    cluster.api = None;
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("load".to_owned());
        let measure = || measure(&mut testbeds, &mut cases);
        thread.spawn_scoped(scope, measure).unwrap();
    });
    report::print(&cases);
}

/// Adds rounds to the cases until the time is over.
fn measure(testbeds: &mut [Testbed], cases: &mut [Case]) {
    let during = seconds("FERROLB_SECONDS", 40);
    println!("measuring for {during:?}");
    let paths = |case| (0..PATHS.len()).map(move |path| (case, path));
    let mut turns: Vec<(usize, usize)> = (0..cases.len()).flat_map(paths).collect();
    let began = Instant::now();
    let mut scraped = began;
    while began.elapsed() < during || cases[0].rounds[0].is_empty() {
        if scraped.elapsed() > SCRAPE_INTERVAL {
            testbeds.iter().for_each(Testbed::scrape);
            scraped = Instant::now();
        }
        // In a fixed order, the same case would always pay for what the kernel frees after another.
        let random = RandomState::new();
        turns.sort_by_key(|turn| random.hash_one(turn));
        for &(index, path) in &turns {
            let case = &mut cases[index];
            match testbeds[index].round(path) {
                Ok(round) => case.rounds[path].push(round),
                Err(error) => panic!("{}, through a {}: {error}", case.name(), PATHS[path]),
            }
        }
    }
    let usage = getrusage(UsageWho::RUSAGE_THREAD).unwrap();
    let [own, kernel] = [usage.user_time(), usage.system_time()]
        .map(|time| time.num_microseconds() as f64 / began.elapsed().as_micros() as f64 * 100.0);
    println!(
        "the load ran {kernel:.0} % of the time in the kernel, and {own:.0} % in its own code"
    );
}
