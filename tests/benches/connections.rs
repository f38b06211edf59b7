//! What becomes of open connections with direct forwarding, and what it costs. The benchmark `moves` is about the default settings.
//! Run both with `make bench-connections`; docs/design/benchmarks.md has the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::connections::Outcome;
use ferrolb_tests::direct::rows::{self, PAUSE, quantile};
use ferrolb_tests::load::MEASURES;
use ferrolb_tests::usage::setting;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};

/// Connections that nothing disturbs for so long show the stalls of the machine itself.
const CONTROL_TIME: Duration = Duration::from_secs(15);
const SPEED_ROUNDS: usize = 201;

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (count, moves) = (
        setting("FERROLB_CONNECTIONS", 10_000),
        setting("FERROLB_MOVES", 50),
    );
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();

    let record = |mut line: Value| {
        line["size"] = json!(count);
        line["proxy"] = json!(Datapath::current().name());
        println!("{line}");
    };
    let report = |row: &str, outcomes: &[Outcome]| {
        let mut line = rows::figures(outcomes);
        line["row"] = json!(row);
        if row == "moves" {
            line["moves"] = json!(moves);
        }
        record(line);
        if let Some(broken) = outcomes.iter().find(|o| o.stall.is_err()) {
            println!("the first that broke: {broken:?}");
        }
    };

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
        record(
            json!({"row": measure, "nat": nat, "direct": direct, "ratio": ratio, "ratio_after_a_change": changed}),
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
    report("moves", &outcomes);
    let off = rows::imbalance(&outcomes, site.endpoints.len()) * 100.0;
    record(json!({"row": "load of the pods", "most_percent_from_mean": off.round()}));
    report("changes", &rows::changes(&mut site, count));
    drop(site);
    report("crash", &rows::crash(&mut rows::site(), count));
}
