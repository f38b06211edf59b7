//! Random overlapping faults, judged by what clients see. docs/design/testing.md has the faults and the five checks.
//!
//! A seed gives a `history`, `run` lets it happen to a `site`, and the `oracle` judges what was `seen`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod clients;
mod clock;
mod history;
mod kernel;
mod machine;
mod objects;
mod oracle;
mod problem;
mod report;
mod run;
mod seen;
mod server;
mod site;
mod switch;
mod timeline;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::TempDir;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::history::History;
use crate::oracle::Oracle;
use crate::report::Share;
use crate::world::Phase;

/// Starting a site is the costly part of a seed, so jobs begin one after another.
const STAGGER: Duration = Duration::from_secs(2);

/// The share of new connections that check 1 has judged in all histories, for layer 2 and for BGP.
type Totals = BTreeMap<&'static str, Share>;

#[test]
fn clients_are_served_whatever_faults_overlap() {
    need!(
        "clients_are_served_whatever_faults_overlap",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("bird"),
        Need::Tool("ipvsadm"),
        Need::Tool("unshare")
    );
    let text = std::env::var("FERROLB_SEEDS").unwrap_or_else(|_| "1".to_owned());
    let seeds = parse_seeds(&text)
        .unwrap_or_else(|| panic!("FERROLB_SEEDS is {text:?}; write it like 7 or 1-20,35"));
    // The VM has one processor, and its system calls are slow.
    let usual_jobs = if std::env::var_os("FERROLB_VM").is_some() {
        1
    } else {
        2 * std::thread::available_parallelism().map_or(1, usize::from)
    };
    let (jobs, rounds) = (
        count("FERROLB_JOBS").unwrap_or(usual_jobs),
        count("FERROLB_ROUNDS"),
    );
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();

    println!("to repeat this run: {}", repeat_command(&text));
    let totals = Mutex::new(Totals::new());
    let (queue, failed) = (Mutex::new(seeds.iter()), Mutex::new(BTreeSet::new()));
    let next = || queue.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..jobs.min(seeds.len()) {
            scope.spawn(|| {
                while let Some(&seed) = next() {
                    if !passes(seed, rounds, &totals) {
                        failed.lock().unwrap().insert(seed);
                    }
                }
            });
            std::thread::sleep(STAGGER);
        }
    });
    let failed = Vec::from_iter(failed.into_inner().unwrap().iter().map(u64::to_string));
    for (mode, share) in totals.into_inner().unwrap() {
        println!("{mode}: check 1 judged {share} new connections");
    }
    let datapath = Datapath::current().name();
    println!(
        "{} of {} seeds passed with {datapath}",
        seeds.len() - failed.len(),
        seeds.len()
    );
    assert!(
        failed.is_empty(),
        "to repeat the failures: {}",
        repeat_command(&failed.join(","))
    );
}

fn repeat_command(seeds: &str) -> String {
    let datapath = Datapath::current().name();
    let mut command = format!("make chaos PROXY={datapath} FERROLB_SEEDS={seeds}");
    for variable in ["FERROLB_ROUNDS", "FERROLB_SLOW"] {
        if let Ok(value) = std::env::var(variable) {
            command += &format!(" {variable}={value}");
        }
    }
    command
}

/// Runs one seed, and prints a line or its failure.
fn passes(seed: u64, rounds: Option<usize>, totals: &Mutex<Totals>) -> bool {
    let (history, folder, began) = (
        History::new(seed, rounds),
        TempDir::new("chaos"),
        Instant::now(),
    );
    let (verdict, failure) = std::panic::catch_unwind(|| judge(&history, folder.path(), totals))
        .unwrap_or_else(|_| {
            let planned = history
                .steps
                .iter()
                .map(|(pause, event)| format!("  after {pause} ms: {event:?}\n"));
            (
                "FAILED to finish, as the panic above says".to_owned(),
                Some(planned.collect()),
            )
        });
    let (setup, datapath) = (&history.setup, Datapath::current().name());
    let line = format!(
        "seed {seed} ({datapath}, {setup}), {} s: {verdict}",
        began.elapsed().as_secs()
    );
    let Some(failure) = failure else {
        println!("{line}");
        return true;
    };
    let services = setup
        .services
        .map(|service| format!("{} at {}", service.name, service.address));
    let text = format!(
        "{line}\n  Services: {}; pods: {:?}\n{failure}",
        services.join(", "),
        setup.start.pods_in(Phase::Ready)
    );
    std::fs::write(folder.path().join("history.log"), &text).unwrap();
    let kept = report::keep_logs(folder.path(), &format!("chaos-{datapath}-{seed}"));
    println!("{text}  The logs are in {}", kept.display());
    false
}

/// The verdict, and after a failure the history with its times.
fn judge(history: &History, folder: &Path, totals: &Mutex<Totals>) -> (String, Option<String>) {
    let record = run::run(history, folder);
    let oracle = Oracle {
        setup: &history.setup,
        timeline: &record.timeline,
        seen: &record.seen,
    };
    let is_judged = record
        .seen
        .attempts
        .iter()
        .any(|attempt| oracle.must_succeed(attempt));
    assert!(
        is_judged,
        "this machine stalled all the time; lower FERROLB_JOBS or raise FERROLB_SLOW"
    );
    let (share, mode) = (report::judged_attempts(&oracle), history.setup.mode());
    *totals.lock().unwrap().entry(mode).or_default() += share;
    let (violations, coverage) = (oracle.violations(), report::coverage(&oracle, share));
    if violations.is_empty() {
        return (format!("passed; {coverage}"), None);
    }
    report::write_details(&record, folder);
    let checks = BTreeSet::from_iter(violations.iter().map(|violation| violation.check));
    (
        format!("FAILED checks {checks:?}; {coverage}"),
        Some(report::history(&record, &violations)),
    )
}

fn count(variable: &str) -> Option<usize> {
    let text = std::env::var(variable).ok()?;
    let count = text.parse().ok().filter(|count| (1..=100).contains(count));
    assert!(
        count.is_some(),
        "{variable} is {text:?}; give a number from 1 to 100"
    );
    count
}

fn parse_seeds(text: &str) -> Option<BTreeSet<u64>> {
    let mut seeds = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = first.parse::<u64>().ok()?..=last.parse().ok()?;
        if range.is_empty() {
            return None;
        }
        seeds.extend(range);
    }
    Some(seeds)
}
