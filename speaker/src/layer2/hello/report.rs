//! Status problems and notes about interfaces and hellos. Pure.

use std::collections::VecDeque;

use super::database::{Database, RemoteLink};
use super::interface::Interface;
use super::link_state::Reachability;
use crate::ownership::message::NodeName;
use crate::problem::Problem;
use crate::snapshot::Note;

/// How many consecutive LAN discovery intervals a problem or note must last before it is reported: members learn of a change at different
/// times.
const REPORT_DELAY_ROUNDS: usize = 3;

/// The status problems and notes found in one LAN discovery interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::layer2) struct Report {
    pub problems: Vec<Problem>,
    pub notes: Vec<Note>,
}

/// Lists the interface problems and status notes of one discovery interval. Each open interface comes with whether it may carry VIPs;
/// faults on other interfaces are not problems.
pub(super) fn report<'a>(
    interfaces: impl Iterator<Item = (&'a Interface, bool)>,
    all: &Database,
    round: u64,
) -> Report {
    let (mut problems, mut notes) = (Vec::new(), Vec::new());
    notes.extend(names(all.older_members()).map(Note::OlderMembers));
    for (local, is_used) in interfaces {
        let (peers, neighbours) = (local.peers(all), local.neighbours());
        let own = local.reachability(&peers, round);
        let those = |test: &dyn Fn(RemoteLink<'_>) -> bool| {
            let those = peers.iter().filter(|peer| peer.is_up && test(**peer));
            names(those.map(|peer| peer.member))
        };
        let interface = local.link().name.clone();
        if own == Reachability::Members {
            let without = those(&|p| p.link.reachability == own && !neighbours.sends_hellos(p));
            notes.extend(without.map(|members| Note::NoHellos { interface, members }));
        } else if is_used && local.is_cut_off() {
            let better = those(&|p| p.link.reachability > own);
            problems.extend(better.map(|members| Problem::CutOff { interface, members }));
        } else if is_used {
            // Report a split LAN only for nodes that were once seen on this interface: other nodes may be on deliberately isolated switch
            // ports.
            let lost = those(&|p| p.link.reachability == own && neighbours.contains(p));
            problems.extend(lost.map(|members| Problem::SplitLan { interface, members }));
        }
    }
    Report { problems, notes }
}

/// Deduplicates sorted member names. `None` if there are none.
fn names<'a>(members: impl Iterator<Item = &'a NodeName>) -> Option<Vec<String>> {
    let mut names: Vec<String> = members.map(ToString::to_string).collect();
    names.dedup();
    (!names.is_empty()).then_some(names)
}

/// The status reports of recent LAN discovery intervals, and the problems and notes that persisted through them.
#[derive(Debug, Default)]
pub(super) struct History {
    rounds: VecDeque<Report>,
    lasting: Report,
}

impl History {
    /// Adds one LAN discovery interval's report. Returns whether [`History::lasting`] has changed.
    pub(super) fn push(&mut self, mut report: Report) -> bool {
        self.rounds.resize(REPORT_DELAY_ROUNDS, Report::default());
        self.rounds.pop_front();
        self.rounds.push_back(report.clone());
        let always = |has: &dyn Fn(&Report) -> bool| self.rounds.iter().all(has);
        report.notes.retain(|n| always(&|r| r.notes.contains(n)));
        // Report a cut-off interface at once: its detection already includes a delay.
        let is_cut_off = |p: &Problem| matches!(p, Problem::CutOff { .. });
        report
            .problems
            .retain(|p| is_cut_off(p) || always(&|r| r.problems.contains(p)));
        let has_changed = self.lasting != report;
        self.lasting = report;
        has_changed
    }

    pub(super) fn lasting(&self) -> &Report {
        &self.lasting
    }
}
