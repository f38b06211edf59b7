//! Faults that block agreement on assignments: a disk that cannot be written to, and members that send impossible messages. Each fault is
//! logged when it begins and when it ends, and is in the status in between.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use tracing::{error, info, warn};

use crate::agreement::table::Name;
use crate::store::StoreError;

/// How long the status names a member after its last implausibly high Paxos round.
const ROUND_JUMP_TTL: Duration = Duration::from_secs(600);

/// The faults that block agreement on IP assignments, on this node's disk and on other members.
#[derive(Debug, Default)]
pub(super) struct Faults {
    unsaved: Option<Problem>,
    round_jumps: BTreeMap<Name, (Problem, Instant)>,
    yielding: Vec<Name>,
}

impl Faults {
    /// Records that a write to the state directory failed or stalled.
    pub(super) fn failed(&mut self, why: &StoreError) {
        let (folder, cause, remedy) = why.parts();
        let subject = Subject::Part {
            part: Part::Agreement,
            of: format!("State directory {}", folder.display()),
        };
        let text = format!(
            "assignments cannot be saved ({cause}): this node takes part in no new assignments and lets another node allocate; existing \
             assignments remain valid. {remedy}; this node retries every second"
        );
        let problem = Problem::new(subject, Cause::reported(kinds::CANNOT_SAVE, text));
        if self.unsaved.as_ref() != Some(&problem) {
            error!("{problem}");
            self.unsaved = Some(problem);
        }
    }

    /// Clears the disk fault after a successful write.
    pub(super) fn clear_disk_fault(&mut self) {
        if let Some(problem) = self.unsaved.take() {
            info!("{}: assignments can be saved again", problem.subject);
        }
    }

    /// Records that a member sent an implausibly high Paxos round.
    pub(super) fn record_round_jump(&mut self, from: Name, round: u64, now: Instant) {
        let known = self
            .round_jumps
            .get(&from)
            .map(|(problem, _)| problem.clone());
        let problem = known.unwrap_or_else(|| {
            let text = format!(
                    "the node reported round {round}, which is impossibly high: the message was rejected, and the node is not accepted as \
                     leader until it reports a valid round. Stop its agent, find out who else has the key, and restart the agent without \
                     its assignments.json"
            );
            let problem = Problem::new(node(&from), Cause::reported(kinds::LEAP, text));
            warn!("{problem}");
            problem
        });
        self.round_jumps.insert(from, (problem, now));
    }

    /// Records which members cannot write to disk, and expires old faults.
    pub(super) fn refresh<'a>(&mut self, yielding: impl Iterator<Item = &'a Name>, now: Instant) {
        self.round_jumps
            .retain(|_, (_, at)| now.saturating_duration_since(*at) < ROUND_JUMP_TTL);
        let yielding: Vec<&Name> = yielding.collect();
        if self.yielding.iter().eq(yielding.iter().copied()) {
            return;
        }
        for name in yielding.iter().filter(|n| !self.yielding.contains(n)) {
            warn!("{}", cannot_write(name));
        }
        for name in self.yielding.iter().filter(|n| !yielding.contains(n)) {
            info!("Node {name} can save assignments again");
        }
        self.yielding = yielding.into_iter().cloned().collect();
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let round_jumps = self
            .round_jumps
            .values()
            .map(|(problem, _)| problem.clone());
        let yielding = self.yielding.iter().map(cannot_write);
        self.unsaved
            .iter()
            .cloned()
            .chain(round_jumps)
            .chain(yielding)
    }
}

fn cannot_write(name: &Name) -> Problem {
    let text = "the node cannot save assignments, so another node allocates IPs; `ferrolb status` on the affected node shows the cause and \
                the fix";
    let text = text.to_owned();
    Problem::new(node(name), Cause::reported(kinds::CANNOT_SAVE, text))
}

fn node(name: &Name) -> Subject {
    Subject::object_of(Kind::Node, ObjectKey::new("", name))
}
