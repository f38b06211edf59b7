//! Plays seeded histories against ferrolb and against the *reference*, real MetalLB with real kube-proxy. The test fails if ferrolb
//! breaks a kind of session that the reference keeps. Run it with `make no-harm`; docs/design/testing.md describes the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod api;
mod compare;
mod history;
mod network;
mod objects;
mod sessions;
mod stack;
mod verdict;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::usage::setting;
use ferrolb_tests::{need, random};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::api::Api;

/// Starting the stacks is the expensive part of a seed, so jobs begin one after another.
const STAGGER: Duration = Duration::from_secs(5);
/// Each job has a control plane, so the default is limited to save memory.
const MAX_DEFAULT_JOBS: usize = 8;

#[test]
fn ferrolb_keeps_the_sessions_that_metallb_keeps() {
    need!(
        "ferrolb_keeps_the_sessions_that_metallb_keeps",
        Need::RealRoot,
        Need::Datapath,
        Need::Plane,
        Need::Ferrolb,
        Need::Tool("bird")
    );
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let (text, seeds) = random::chosen_seeds();
    let (datapath, jobs) = (Datapath::current().name(), jobs().min(seeds.len()));
    println!(
        "to repeat this run: make no-harm PROXY={datapath} FERROLB_SEEDS={text} FERROLB_JOBS={jobs}"
    );
    let apis = start_apis(jobs);
    let (queue, failed) = (Mutex::new(seeds.iter()), Mutex::new(BTreeSet::new()));
    let next = || queue.lock().unwrap().next();
    std::thread::scope(|scope| {
        for api in &apis {
            scope.spawn(|| {
                while let Some(&seed) = next() {
                    if !compare::passes(seed, api) {
                        failed.lock().unwrap().insert(seed);
                    }
                }
            });
            std::thread::sleep(STAGGER);
        }
    });
    // A process that is dropped during a panic prints its log, which would bury the results.
    drop(apis);
    let failed = Vec::from_iter(failed.into_inner().unwrap().iter().map(u64::to_string));
    println!(
        "{} of {} seeds passed with {datapath}",
        seeds.len() - failed.len(),
        seeds.len()
    );
    assert!(
        failed.is_empty(),
        "to repeat the failures: make no-harm PROXY={datapath} FERROLB_SEEDS={}",
        failed.join(",")
    );
}

fn jobs() -> usize {
    // The VM has one CPU, and one control plane outside it.
    if std::env::var_os("FERROLB_VM").is_some() {
        return 1;
    }
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = setting("FERROLB_JOBS", MAX_DEFAULT_JOBS.min(3 * cpus));
    assert!(jobs > 0, "FERROLB_JOBS must be at least 1");
    jobs
}

/// Starts all control planes before the first seed, whose agents they would otherwise starve of CPU.
fn start_apis(jobs: usize) -> Vec<Api> {
    let starting = Vec::from_iter((0..jobs).map(|job| {
        std::thread::spawn(move || {
            Api::start(if job == 0 {
                Plane::connect_or_start()
            } else {
                Plane::start()
            })
        })
    }));
    starting
        .into_iter()
        .map(|thread| thread.join().unwrap())
        .collect()
}
