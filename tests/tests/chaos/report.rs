//! What is printed about a run, and the files that a failure leaves.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::AddAssign;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use crate::clock::{Clock, Millis, seconds};
use crate::oracle::{Oracle, Violation};
use crate::run::Record;
use crate::timeline::NEVER;

/// How many connections no limit or allowance excused.
#[derive(Clone, Copy, Default)]
pub(crate) struct Share {
    judged: usize,
    total: usize,
}

impl AddAssign for Share {
    fn add_assign(&mut self, other: Self) {
        self.judged += other.judged;
        self.total += other.total;
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100 * self.judged / self.total.max(1);
        write!(f, "{percent}% of {}", self.total)
    }
}

/// The share that check 1 has judged of the new connections before the last event.
pub(crate) fn judged_attempts(oracle: &Oracle<'_>) -> Share {
    let healed = oracle.timeline.last_change(NEVER);
    let attempts = oracle.seen.attempts.iter().filter(|a| a.at < healed);
    Share {
        judged: attempts.clone().filter(|a| oracle.must_succeed(a)).count(),
        total: attempts.count(),
    }
}

/// Describes how much of the traffic before the last event the oracle has judged.
pub(crate) fn coverage(oracle: &Oracle<'_>, attempts: Share) -> String {
    let (seen, healed) = (oracle.seen, oracle.timeline.last_change(NEVER));
    let open = seen.connections.iter().filter(|c| c.opened < healed);
    format!(
        "judged {attempts} new and {} of {} open connections, stalled for {}",
        open.clone().filter(|c| oracle.must_last(c)).count(),
        open.count(),
        seconds(
            seen.stalls
                .iter()
                .map(|stall| stall.end - stall.start)
                .sum()
        )
    )
}

/// Lines in the order of their times, which are given as in the agents' logs too.
fn timed(record: &Record, mut lines: Vec<(Millis, String)>) -> String {
    lines.sort_by_key(|(at, _)| *at);
    let (clock, began) = (
        Clock::start(),
        record.began.duration_since(UNIX_EPOCH).unwrap(),
    );
    let line = |(at, text): &(Millis, String)| {
        let wall = began + clock.real(*at);
        let (s, ms) = (wall.as_secs(), wall.subsec_millis());
        format!(
            "  {:02}:{:02}:{:02}.{ms:03} {:>8}  {text}\n",
            s / 3600 % 24,
            s / 60 % 60,
            s % 60,
            seconds(*at)
        )
    };
    lines.iter().map(line).collect()
}

fn events(record: &Record) -> Vec<(Millis, String)> {
    let steps = record
        .timeline
        .steps()
        .iter()
        .map(|step| (&step.during, format!("{:?}", step.event)));
    let stalls = record
        .seen
        .stalls
        .iter()
        .map(|stall| (stall, "this machine stalls".to_owned()));
    steps
        .chain(stalls)
        .map(|(during, what)| {
            (
                during.start,
                format!("{what}, {} ms", during.end - during.start),
            )
        })
        .collect()
}

pub(crate) fn history(record: &Record, violations: &[Violation]) -> String {
    let mut lines = events(record);
    for Violation { check, at, what } in violations {
        let faults = record.timeline.at(*at).faults();
        lines.push((*at, format!("  CHECK {check} under {faults:?}: {what}")));
    }
    timed(record, lines)
}

/// Writes all that was seen beside the agents' logs.
pub(crate) fn write_details(record: &Record, folder: &Path) {
    let (seen, mut lines) = (&record.seen, events(record));
    for a in &seen.attempts {
        lines.push((
            a.at,
            format!(
                "new {} {:?} from {}: {:?}",
                a.service.name, a.transport, a.client, a.outcome
            ),
        ));
    }
    for c in &seen.connections {
        lines.extend(c.broken.map(|(at, error)| {
            (
                at,
                format!(
                    "broken {} of {} {:?}: {error:?}",
                    c.service.name,
                    seconds(c.opened),
                    c.path
                ),
            )
        }));
    }
    for q in &seen.questions {
        lines.push((q.at, format!("arp {}: {:?}", q.service.name, q.nodes)));
    }
    lines.extend(seen.kernels.iter().map(|k| (k.at, k.to_string())));
    for look in &seen.looks {
        lines.push((look.at, format!("status: {} problems", look.problems.len())));
        lines.extend(
            look.problems
                .iter()
                .map(|problem| (look.at, format!("status {}", problem.text))),
        );
    }
    std::fs::write(folder.join("seen.log"), timed(record, lines)).unwrap();
    for kernels in seen.kernels.iter().filter(|k| k.healed != k.fresh) {
        let write = |name, lines: &BTreeSet<String>| {
            let text = String::from_iter(lines.iter().map(|line| format!("{line}\n")));
            std::fs::write(
                folder.join(format!("kernel-{}-{name}.log", kernels.node)),
                text,
            )
            .unwrap();
        };
        write("healed", &kernels.healed);
        write("fresh", &kernels.fresh);
    }
}

/// Keeps the logs of a folder beyond the test, and returns where.
pub(crate) fn keep_logs(folder: &Path, name: &str) -> PathBuf {
    let files = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let logs = files.filter(|file| file.extension().is_some_and(|end| end == "log"));
    ferrolb_tests::kept::keep(name, logs).expect("the logs can be kept")
}
