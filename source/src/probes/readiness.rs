//! Derives endpoint readiness and problem reports from probe results. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::view::{EndpointSlice, Probe};

use super::request::Failure;
use ferrolb_api::endpoints::EndpointIndex;

/// The problem kind for a Service whose endpoints fail their readiness probes.
pub const PROBE_FAILED: &str = kinds::PROBE_FAILED;
/// The maximum number of distinct readiness probes. Each may hold a connection open.
pub(super) const MAX_PROBES: usize = 10_000;
/// The maximum number of failed probes listed in a Service's problem.
const MAX_NAMED_FAILURES: usize = 20;

/// The endpoint readiness that a probe's results imply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The readiness probe has no result since the agent started. Its endpoints may have had traffic before the restart, so they stay ready
    /// unless other endpoints in the EndpointSlice have passed their probes.
    Unknown,
    Ready,
    /// The endpoints are not ready. Holds the last probe failure, or `None` for new endpoints that have not failed yet.
    Unready(Option<Failure>),
}

/// The results of one probe, counted against its thresholds.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Tally {
    verdict: Verdict,
    /// The number of consecutive probe results that contradict the current readiness.
    contrary_results: u32,
}

impl Tally {
    pub(super) fn new(verdict: Verdict) -> Self {
        Self {
            verdict,
            contrary_results: 0,
        }
    }

    pub(super) fn is_at_start(&self) -> bool {
        self.verdict == Verdict::Unknown
    }

    /// Records a probe result. Returns the new readiness state if it changed.
    pub(super) fn count(&mut self, probe: &Probe, result: Result<(), Failure>) -> Option<Verdict> {
        let (is_against, threshold) = match (&self.verdict, &result) {
            (_, Err(Failure::Local(_))) => return None,
            (Verdict::Unknown, _) => (false, 0),
            (Verdict::Ready, _) => (result.is_err(), probe.failure_threshold),
            (Verdict::Unready(_), _) => (result.is_ok(), probe.success_threshold),
        };
        self.contrary_results = if is_against {
            self.contrary_results + 1
        } else {
            0
        };
        if is_against && self.contrary_results < threshold {
            return None;
        }
        self.contrary_results = 0;
        let new = result.map_or_else(
            |failure| Verdict::Unready(Some(failure)),
            |()| Verdict::Ready,
        );
        if self.verdict == new {
            return None;
        }
        self.verdict = new.clone();
        Some(new)
    }
}

/// The EndpointSlices from the manifests, and the state of their readiness probes.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// The original EndpointSlices, without probe results applied.
    slices: EndpointIndex,
    /// The readiness state of each probe, and the EndpointSlices that use the probe.
    probes: BTreeMap<Arc<Probe>, (Verdict, BTreeSet<ObjectKey>)>,
    /// The number of probes with no result since the agent started.
    unknown: usize,
    /// The EndpointSlices to deliver again with current probe results.
    dirty: BTreeSet<ObjectKey>,
    dirty_services: BTreeSet<ObjectKey>,
    of_source: Vec<Problem>,
    problems: BTreeMap<ObjectKey, Problem>,
}

impl Readiness {
    /// Takes the EndpointSlices with readiness probes out of `batch`; `complete` adds them back with probe results. Returns the probes to
    /// start, each with its initial state, and the probes to stop, each with `None`.
    pub(super) fn apply_batch(
        &mut self,
        batch: &mut Batch,
        is_first: bool,
    ) -> Vec<(Arc<Probe>, Option<Tally>)> {
        let changed = Vec::from_iter(batch.changes.iter().filter_map(|change| match change {
            Change::Upsert(Object::EndpointSlice(slice)) => {
                Some((slice.key.clone(), Some(Arc::clone(slice))))
            }
            Change::Remove(Kind::EndpointSlice, key) => Some((key.clone(), None)),
            _ => None,
        }));
        // A ready backend stays ready when its probe is added or changed, or when it moves to another slice.
        let probed = changed
            .iter()
            .flat_map(|(_, slice)| slice)
            .filter(|slice| !slice.probes.is_empty());
        let services = BTreeSet::from_iter(probed.map(|slice| &slice.service));
        let before = services
            .into_iter()
            .flat_map(|service| self.slices.of(service));
        let in_use = BTreeSet::from_iter(
            before
                .flat_map(|slice| self.with_probe_results(slice).endpoints)
                .filter(|e| e.ready)
                .map(|e| e.address),
        );
        let (mut orders, mut released) = (Vec::new(), Vec::new());
        for (key, new) in changed {
            for (_, probe) in self
                .slices
                .get(&key)
                .into_iter()
                .flat_map(|old| &old.probes)
            {
                if let Some((_, users)) = self.probes.get_mut(probe) {
                    users.remove(&key);
                }
                released.push(Arc::clone(probe));
            }
            self.dirty_services.extend(self.slices.remove(&key));
            self.dirty.remove(&key);
            let Some(new) = new else { continue };
            for (address, probe) in &new.probes {
                if !self.probes.contains_key(probe)
                    && self.probes.len() < MAX_PROBES + released.len()
                {
                    let verdict = if is_first {
                        self.unknown += 1;
                        Verdict::Unknown
                    } else if in_use.contains(address) {
                        Verdict::Ready
                    } else {
                        Verdict::Unready(None)
                    };
                    self.probes
                        .insert(Arc::clone(probe), (verdict.clone(), BTreeSet::new()));
                    orders.push((Arc::clone(probe), Some(Tally::new(verdict))));
                }
                if let Some((_, users)) = self.probes.get_mut(probe) {
                    users.insert(key.clone());
                }
            }
            if !new.probes.is_empty() {
                self.dirty.insert(key);
            }
            self.slices.upsert(new);
        }
        for probe in released {
            if self
                .probes
                .get(&probe)
                .is_some_and(|(_, users)| users.is_empty())
            {
                self.probes.remove(&probe);
                orders.push((probe, None));
            }
        }
        batch.changes.retain(|change| !matches!(change, Change::Upsert(Object::EndpointSlice(slice)) if !slice.probes.is_empty()));
        orders
    }

    pub(super) fn set(&mut self, probe: &Probe, verdict: Verdict) {
        if let Some((known, users)) = self.probes.get_mut(probe) {
            if *known == Verdict::Unknown {
                self.unknown -= 1;
            }
            *known = verdict;
            self.dirty.extend(users.iter().cloned());
        }
    }

    /// Whether every readiness probe that existed at startup has a result.
    pub(super) fn is_known(&self) -> bool {
        self.unknown == 0
    }

    /// Prepends the changed EndpointSlices to `batch` with probe results applied, so that they precede their Services. Also adds the probe
    /// problems.
    pub(super) fn complete(&mut self, mut batch: Batch) -> Batch {
        let dirty = std::mem::take(&mut self.dirty);
        let slices = Vec::from_iter(
            dirty
                .iter()
                .filter_map(|key| Some(self.with_probe_results(self.slices.get(key)?))),
        );
        self.dirty_services
            .extend(slices.iter().map(|slice| slice.service.clone()));
        batch.changes.splice(
            ..0,
            slices
                .into_iter()
                .map(|slice| Change::Upsert(Object::EndpointSlice(slice.into()))),
        );
        let mut has_changed = false;
        if let Some(problems) = batch.problems.take() {
            self.of_source = problems;
            has_changed = true;
        }
        for service in std::mem::take(&mut self.dirty_services) {
            let new = self.problem(&service);
            has_changed |= self.problems.remove(&service) != new;
            self.problems.extend(new.map(|problem| (service, problem)));
        }
        batch.problems = has_changed.then(|| {
            self.of_source
                .iter()
                .chain(self.problems.values())
                .cloned()
                .collect()
        });
        batch
    }

    fn verdict(&self, probe: &Probe) -> Option<&Verdict> {
        Some(&self.probes.get(probe)?.0)
    }

    fn with_probe_results(&self, slice: &EndpointSlice) -> EndpointSlice {
        let passed = mark_unready(slice, |probe| {
            self.verdict(probe)
                .is_some_and(|verdict| *verdict != Verdict::Ready)
        });
        if passed.endpoints.iter().any(|endpoint| endpoint.ready) {
            return passed;
        }
        mark_unready(slice, |probe| {
            matches!(self.verdict(probe), Some(Verdict::Unready(_)))
        })
    }

    fn problem(&self, service: &ObjectKey) -> Option<Problem> {
        let (mut failures, mut is_over_limit) = (BTreeMap::new(), false);
        for (_, probe) in self.slices.of(service).flat_map(|slice| &slice.probes) {
            match self.verdict(probe) {
                Some(Verdict::Unready(Some(failure))) => _ = failures.insert(probe, failure),
                verdict => is_over_limit |= verdict.is_none(),
            }
        }
        let named = failures.iter().take(MAX_NAMED_FAILURES);
        let mut parts = Vec::from_iter(named.map(|(probe, failure)| format!("{probe} {failure}")));
        let more = failures.len() - parts.len();
        if more > 0 {
            parts.push(format!("{more} more fail"));
        }
        let failing = format!(
            "endpoints get no new connections until they pass their readinessProbe: {}. Check these backends",
            parts.join("; ")
        );
        let unrun = format!(
            "some endpoints count as ready without their readinessProbe, because ferrolb runs at most {MAX_PROBES}"
        );
        let text = (!parts.is_empty())
            .then_some(failing)
            .or(is_over_limit.then_some(unrun))?;
        Some(Problem::new(
            Subject::object_of(Kind::Service, service.clone()),
            Cause::reported(PROBE_FAILED, text),
        ))
    }
}

/// A copy of `slice` in which endpoints whose probe matches `is_failing` are neither ready nor serving.
fn mark_unready(slice: &EndpointSlice, is_failing: impl Fn(&Probe) -> bool) -> EndpointSlice {
    let failing = slice.probes.iter().filter(|(_, probe)| is_failing(probe));
    let failing: BTreeSet<IpAddr> = failing.map(|(address, _)| *address).collect();
    let mut slice = slice.clone();
    for endpoint in slice
        .endpoints
        .iter_mut()
        .filter(|e| failing.contains(&e.address))
    {
        endpoint.ready = false;
        endpoint.serving = false;
    }
    slice
}

/// A copy of `slice` with every probed endpoint marked not ready, so that nodes can compare slices regardless of their probe results.
pub fn without_results(slice: &EndpointSlice) -> EndpointSlice {
    mark_unready(slice, |_| true)
}
