//! Tracks the problems with manifests, pools and Service requests. Each problem is logged once, with its object's location, and stays in
//! the status while it lasts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Change, Place};
use ferrolb_api::object::Kind;
use ferrolb_api::problem::Problem;
use ferrolb_api::problem::list::{lines, news, only_in};
use ferrolb_api::reason::Reason;
use ferrolb_controller::Outcome;
use ferrolb_controller::state::State;
use tracing::warn;

/// How long logging waits for the first agreed allocation. Earlier results are provisional, because the speaker has not yet reported which
/// LAN IPs are in use.
const FIRST_LOG_DELAY: Duration = Duration::from_secs(2);

/// Whether allocation problems are logged yet.
#[derive(Debug, Default, PartialEq, Eq)]
enum Logging {
    #[default]
    BeforeFirstBatch,
    DelayedUntil(Instant),
    On,
}

#[derive(Debug, Default)]
pub(super) struct ProblemLog {
    of_source: Vec<Problem>,
    /// The location of each object in the manifests.
    origins: BTreeMap<(Kind, ObjectKey), Place>,
    /// Services that the allocator refuses.
    of_services: BTreeMap<ObjectKey, Problem>,
    /// The problems of Services whose node ports or VIPs differ from their manifests.
    unmet: BTreeMap<ObjectKey, Vec<Problem>>,
    logging: Logging,
}

impl ProblemLog {
    /// Records the manifests' problems and object locations, and logs the new problems.
    pub(super) fn source(
        &mut self,
        problems: Option<Vec<Problem>>,
        origins: impl IntoIterator<Item = ((Kind, ObjectKey), Place)>,
        now: Instant,
    ) {
        if let Some(problems) = problems {
            for line in lines(only_in(&problems, &self.of_source)) {
                warn!("{line}");
            }
            self.of_source = problems;
        }
        self.origins.extend(origins);
        if self.logging == Logging::BeforeFirstBatch {
            self.logging = Logging::DelayedUntil(now + FIRST_LOG_DELAY);
        }
    }

    /// Forgets the manifest locations of removed objects.
    pub(super) fn changes(&mut self, changes: &[Change]) {
        for change in changes {
            if let Change::Remove(kind, key) = change {
                self.origins.remove(&(*kind, key.clone()));
            }
        }
    }

    /// The Services that were not assigned a node port or VIP that their manifest specifies.
    pub(super) fn unmet(&self) -> impl Iterator<Item = &ObjectKey> {
        self.unmet.keys()
    }

    /// Replaces a Service's problems about unmet manifest fields. Logs the new ones if its assignment `is_agreed`.
    pub(super) fn set_unmet(&mut self, key: &ObjectKey, problems: Vec<Problem>, is_agreed: bool) {
        // The manifest parser may already have reported an invalid node port.
        let is_known = |p: &Problem| {
            let mut known = self.of_source.iter();
            known.any(|known| known.subject == p.subject && known.field == p.field)
        };
        let problems = problems.into_iter().filter(|problem| !is_known(problem));
        let problems: Vec<Problem> = problems
            .map(|problem| self.with_location(problem))
            .collect();
        let before = self.unmet.remove(key).unwrap_or_default();
        if is_agreed {
            log(&news(&problems, &before));
        }
        if !problems.is_empty() {
            self.unmet.insert(key.clone(), problems);
        }
    }

    /// Records the allocator's changed outcomes, and logs new failures.
    pub(super) fn outcomes<'a>(
        &mut self,
        outcomes: impl Iterator<Item = (&'a ObjectKey, Option<&'a Outcome>)>,
    ) {
        let mut new = Vec::new();
        for (key, outcome) in outcomes {
            // The manifest parser has already reported an invalid Service request, with its field.
            let is_known = |p: &Problem| {
                outcome.is_some_and(|o| o.reason == Reason::InvalidRequest)
                    && self
                        .of_source
                        .iter()
                        .any(|known| known.subject == p.subject)
            };
            let problem = outcome
                .and_then(|o| o.problem(key))
                .filter(|p| !is_known(p));
            let problem = problem.map(|problem| self.with_location(problem));
            new.extend(replace(&mut self.of_services, key, problem));
        }
        if self.logging == Logging::On {
            log(&new);
        }
    }

    /// Logs the pool problems that are in `now` but not in `before`.
    pub(super) fn pools(&self, now: &[Problem], before: &[Problem]) {
        if self.logging == Logging::On {
            let new = news(now, before).into_iter();
            log(&new
                .map(|problem| self.with_location(problem))
                .collect::<Vec<_>>());
        }
    }

    /// Ends the startup delay: logs the allocation problems so far, after which new ones are logged immediately.
    pub(super) fn end_delay(&mut self, state: &State) {
        if matches!(self.logging, Logging::DelayedUntil(_)) {
            self.logging = Logging::On;
            let of_pools = state
                .problems()
                .iter()
                .map(|p| self.with_location(p.clone()));
            log(&of_pools
                .chain(self.of_services.values().cloned())
                .collect::<Vec<_>>());
        }
    }

    pub(super) fn tick(&mut self, state: &State, now: Instant) {
        if matches!(self.logging, Logging::DelayedUntil(end) if now >= end) {
            self.end_delay(state);
        }
    }

    /// All manifest, pool and Service problems, for `ferrolb status`.
    pub(super) fn all(&self, state: &State) -> Vec<Problem> {
        let of_pools = state.problems().iter().cloned().chain(state.unadvertised());
        let mut all = self.of_source.clone();
        all.extend(of_pools.map(|problem| self.with_location(problem)));
        all.extend(
            self.of_services
                .values()
                .chain(self.unmet.values().flatten())
                .cloned(),
        );
        all
    }

    /// Adds the manifest location of the problem's object.
    fn with_location(&self, mut problem: Problem) -> Problem {
        if problem.origin.is_empty()
            && let Some((kind, key)) = problem.subject.object()
            && let Some(origin) = self.origins.get(&(kind, key.clone()))
        {
            problem.origin = origin.to_string();
        }
        problem
    }
}

fn log(problems: &[Problem]) {
    lines(problems).iter().for_each(|line| warn!("{line}"));
}

/// Sets or removes the problem of a Service. Returns the problem if it is new.
fn replace(
    all: &mut BTreeMap<ObjectKey, Problem>,
    service: &ObjectKey,
    problem: Option<Problem>,
) -> Option<Problem> {
    let before = match &problem {
        Some(problem) => all.insert(service.clone(), problem.clone()),
        None => all.remove(service),
    };
    problem.filter(|problem| before.as_ref() != Some(problem))
}
