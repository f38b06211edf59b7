//! What everyday events cost open connections with default settings, with ferrolb, with ferrolb beside kube-proxy, and with MetalLB
//! and kube-proxy. Run it with `make bench-moves`. It fails if ferrolb breaks a connection, or if a row's events had no effect.
//!
//! `FERROLB_STACKS` names some of `ferrolb`, `beside` and `metallb`, and `FERROLB_ROWS` some of [`ROWS`], with commas between them.
//! `FERROLB_CONNECTIONS` is the number of connections in a row. `FERROLB_MOVES`, `FERROLB_PAUSES` and so on are the numbers of events
//! of each row, and `FERROLB_EVENTS` is that of all rows without a number of their own.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod clients;
mod events;
mod in_cluster;
mod owner;
mod stack;
mod standalone;

use std::process::ExitCode;
use std::time::Instant;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::usage::setting;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};

use crate::events::Run;
use crate::in_cluster::{Announcer, InCluster};
use crate::stack::Stack;
use crate::standalone::Standalone;

const STACKS: [&str; 3] = ["ferrolb", "beside", "metallb"];

struct Row {
    name: &'static str,
    events: usize,
    /// ferrolb's `--timer-scale`.
    timer_scale: f64,
    /// With ferrolb, this figure is 0 only if the events had no effect.
    proof: &'static str,
    run: fn(Run<'_>) -> Value,
}

/// Reloads come last, because kube-proxy is slow to repair its rules.
#[rustfmt::skip]
const ROWS: [Row; 8] = [
    Row { name: "moves", events: 50, timer_scale: 1.0, proof: "moved", run: events::moves },
    Row { name: "upgrades", events: 1, timer_scale: 1.0, proof: "restarts", run: events::upgrades },
    Row { name: "pauses", events: 20, timer_scale: 1.0, proof: "moved", run: events::pauses },
    Row { name: "rollouts", events: 20, timer_scale: 1.0, proof: "moved", run: events::rollouts },
    Row { name: "deaths", events: 3, timer_scale: 0.5, proof: "moved", run: events::deaths },
    Row { name: "stalls", events: 8, timer_scale: 0.5, proof: "warned", run: events::stalls },
    Row { name: "reloads", events: 20, timer_scale: 1.0, proof: "flushed", run: events::reloads },
    Row { name: "mixed", events: 5, timer_scale: 1.0, proof: "moved", run: events::mixed },
];
/// The rows that run unless others are named.
const USUAL: [&str; 7] = [
    "moves", "upgrades", "pauses", "rollouts", "deaths", "stalls", "reloads",
];
/// The same for ferrolb beside kube-proxy.
const BESIDE: [&str; 2] = ["moves", "upgrades"];

fn main() -> ExitCode {
    ferrolb_tests::timers::use_defaults();
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let all = ROWS.map(|row| row.name);
    let mut code = ExitCode::SUCCESS;
    for name in chosen("FERROLB_STACKS", &STACKS, &STACKS) {
        let usual: &[&str] = if name == "beside" { &BESIDE } else { &USUAL };
        let rows = chosen("FERROLB_ROWS", &all, usual);
        let mut cluster = match name {
            "beside" => Some(InCluster::start(Announcer::Ferrolb)),
            "metallb" => Some(InCluster::start(Announcer::MetalLb)),
            _ => None,
        };
        for row in ROWS.iter().filter(|row| rows.contains(&row.name)) {
            let figures = match &mut cluster {
                Some(cluster) => {
                    cluster.renew(row.timer_scale);
                    measure(name, cluster, row)
                }
                None => measure(name, &mut Standalone::start(row.timer_scale), row),
            };
            println!("{figures}");
            if let Some(fault) = fault(row, &figures).filter(|_| name != "metallb") {
                println!("FAILED: {name}, {}: {fault}", row.name);
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}

/// The names that a variable lists.
fn chosen(variable: &str, all: &[&'static str], usual: &[&'static str]) -> Vec<&'static str> {
    let Ok(text) = std::env::var(variable) else {
        return usual.to_vec();
    };
    let given = Vec::from_iter(text.split(','));
    for name in &given {
        assert!(all.contains(name), "{variable}: {name} is none of {all:?}");
    }
    Vec::from_iter(all.iter().copied().filter(|name| given.contains(name)))
}

fn measure(name: &str, stack: &mut dyn Stack, row: &Row) -> Value {
    let is_in_vm = std::env::var_os("FERROLB_VM").is_some();
    let connections = setting("FERROLB_CONNECTIONS", if is_in_vm { 500 } else { 10_000 });
    let variable = format!("FERROLB_{}", row.name.to_uppercase());
    let events = setting(&variable, setting("FERROLB_EVENTS", row.events));
    assert!(events > 0, "{variable} is 0: use FERROLB_ROWS instead");
    let began = Instant::now();
    let mut figures = (row.run)(Run::new(stack, connections, events));
    figures["stack"] = json!(name);
    figures["row"] = json!(row.name);
    figures["size"] = json!(connections);
    figures["events"] = json!(events);
    figures["proxy"] = json!(Datapath::current().name());
    figures["took_s"] = json!(began.elapsed().as_secs());
    if fault(row, &figures).is_some() {
        for node in stack.nodes() {
            let log = node.agent_log();
            let warnings = log.lines().filter(|line| line.contains("WARN"));
            warnings.for_each(|line| println!("  {}: {line}", node.name));
        }
    }
    figures
}

fn fault(row: &Row, figures: &Value) -> Option<&'static str> {
    if figures["broken"] != 0 {
        Some("connections broke")
    } else if figures["not_opened"] != 0 {
        Some("new connections failed between the events")
    } else if figures[row.proof] == 0 {
        Some("the events had no effect")
    } else {
        None
    }
}
