//! Judges what was seen by what happened. Pure. docs/design/testing.md gives the reason for each allowance.

mod blame;
mod delays;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;

use ferrolb_tests::attempts::Transport;

use crate::clock::{Millis, seconds};
use crate::history::{Service, Setup};
use crate::seen::{ARP_PACE, Attempt, Connection, Look, PATIENCE, Path, Question, Seen};
use crate::timeline::{NEVER, Timeline};
use crate::world::{Event, Fault, ROUTER, World};

const SECOND: Millis = 1000;
/// How long new connections may fail after an event, on layer 2.
const RECOVERY: Millis = 2 * SECOND;
/// The same by BGP. The router gets a second to act on each of its two timers.
const HOLD_TIME: Millis = 9 * SECOND + SECOND;
const RESTART_TIME: Millis = 15 * SECOND + SECOND;
/// A connection outlasts an absence of this length.
const ABSENCE: Millis = 4 * SECOND;
/// How long a kernel answers ARP for a stopped agent. It removes expired addresses up to a second late.
const ADDRESS_LIFETIME: Millis = 10 * SECOND + SECOND;
/// How long connections may fail before a status says so.
const UNNOTICED: Millis = 4 * SECOND;
/// How long anything may be left of the faults.
pub(crate) const HEALING: Millis = 60 * SECOND;

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) check: u8,
    pub(crate) at: Millis,
    pub(crate) what: String,
}

pub(crate) struct Oracle<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) timeline: &'a Timeline,
    pub(crate) seen: &'a Seen,
}

fn overlap(one: &Range<Millis>, other: &Range<Millis>) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl Oracle<'_> {
    pub(crate) fn violations(&self) -> Vec<Violation> {
        let mut all = Vec::new();
        for service in self.setup.services {
            all.extend(self.failed_attempts(service));
            all.extend(self.wrong_arp(service));
        }
        all.extend(self.lost_connections());
        all.extend(self.unnoticed_failures());
        all.extend(self.lasting_problems());
        all.extend(self.leftovers());
        all.sort_by_key(|violation| violation.at);
        all
    }

    /// Whether a period and the `limit` before it have no event. A stall of this machine counts as one that no router notices.
    fn is_calm(&self, limit: Millis, period: Range<Millis>) -> bool {
        let is_within = |limit, during| overlap(during, &(period.start - limit..period.end));
        !self
            .timeline
            .steps()
            .iter()
            .any(|step| is_within(limit, &step.during))
            && !self
                .seen
                .stalls
                .iter()
                .any(|stall| is_within(RECOVERY, stall))
    }

    pub(crate) fn must_succeed(&self, attempt: &Attempt) -> bool {
        let (at, world) = (attempt.at, self.timeline.at(attempt.at));
        let (limit, is_misled) = if self.setup.is_bgp {
            let is_stale = |node| self.router_keeps_stale_routes(node, at);
            (HOLD_TIME, world.nodes().any(is_stale))
        } else {
            (RECOVERY, has_unaware_rival(world, attempt.service))
        };
        self.is_calm(limit, at..at + PATIENCE)
            && !is_misled
            && !world.able_nodes(attempt.service.is_local).is_empty()
            && !delays::excuses(self, attempt)
    }

    /// Graceful restart begins when the router learns that an agent's connection is closed.
    fn router_keeps_stale_routes(&self, node: u8, at: Millis) -> bool {
        let is_closed = |w: &World| !w.agent_exists(node) && w.are_linked(node, ROUTER);
        !self.timeline.at(at).can_announce(node) && self.began_within(RESTART_TIME, at, is_closed)
    }

    fn began_within(&self, limit: Millis, at: Millis, holds: impl Fn(&World) -> bool) -> bool {
        let periods = self.timeline.periods(0, holds);
        periods.iter().any(|period| {
            (period.start..self.timeline.last_change(period.start) + limit).contains(&at)
        })
    }

    /// Check 1, with one violation for each calm period.
    fn failed_attempts(&self, service: Service) -> Vec<Violation> {
        let all = self.seen.attempts.iter().filter(|a| a.service == service);
        let failed = Vec::from_iter(all.clone().filter(|a| a.outcome.is_err()));
        let is_one_lost_packet = |attempt: &Attempt| {
            let near = failed
                .iter()
                .filter(|a| (a.at - attempt.at).abs() <= RECOVERY);
            matches!(attempt.outcome, Err(ErrorKind::TimedOut)) && near.count() == 1
        };
        let mut wrong = failed.clone();
        wrong.retain(|a| self.must_succeed(a) && !is_one_lost_packet(a));
        wrong.sort_by_key(|a| a.at);
        let change = |attempt: &Attempt| self.timeline.last_change(attempt.at);
        let violation = |run: &[&Attempt]| {
            let (first, last) = (run[0], run[run.len() - 1]);
            let what = format!(
                "{}: {} of {} new connections failed ({} UDP, {:?}) until {} after the last event; the nodes {:?} could serve",
                service.name,
                run.len(),
                all.clone()
                    .filter(|a| (first.at..=last.at).contains(&a.at))
                    .count(),
                run.iter().filter(|a| a.transport == Transport::Udp).count(),
                BTreeSet::from_iter(run.iter().filter_map(|a| a.outcome.err())),
                seconds(last.at - change(last)),
                self.timeline.at(first.at).able_nodes(service.is_local),
            );
            Violation {
                check: 1,
                at: first.at,
                what,
            }
        };
        wrong
            .chunk_by(|a, b| change(a) == change(b))
            .map(violation)
            .collect()
    }

    pub(crate) fn must_last(&self, connection: &Connection) -> bool {
        let Path { pod, node } = connection.path;
        let end = connection.broken.map_or(NEVER, |(at, _)| at);
        let lasted_over = |limit, holds: &dyn Fn(&World) -> bool| {
            let periods = self.timeline.periods(SECOND, holds);
            periods.iter().any(|period| {
                // A connection that has outlived an absence is judged again.
                let is_outlived = connection.last_answer > period.end + RECOVERY;
                period.end - period.start > limit && period.start <= end && !is_outlived
            })
        };
        !(self.setup.is_bgp
            || lasted_over(0, &|w| !w.pod_runs(pod) || !w.has_booted(node))
            || lasted_over(ABSENCE, &|w| is_away(w, node))
            || lasted_over(ABSENCE, &|w| !w.reaches(node, pod))
            || self.has_unrepaired_flush(end))
    }

    /// Whether a node has lost its rules while no agent could put them back.
    fn has_unrepaired_flush(&self, at: Millis) -> bool {
        self.timeline.steps().iter().any(|step| {
            let Event::ReloadFirewall(node) = step.event else {
                return false;
            };
            let repair = step.during.start..step.during.end + SECOND;
            let absences = self.timeline.periods(SECOND, |w| !w.agent_runs(node));
            absences.iter().any(|away| {
                overlap(away, &repair) && (repair.start..away.end + RECOVERY).contains(&at)
            })
        })
    }

    /// Whether a connection is open, and has had no answer since all has healed.
    pub(crate) fn hangs(&self, connection: &Connection) -> bool {
        connection.broken.is_none() && connection.last_answer < self.timeline.last_change(NEVER)
    }

    /// Check 2.
    fn lost_connections(&self) -> Vec<Violation> {
        let mut lost = Vec::from_iter(&self.seen.connections);
        lost.retain(|c| (c.broken.is_some() || self.hangs(c)) && self.must_last(c));
        let end = |c: &Connection| c.broken.unwrap_or((c.last_answer, ErrorKind::TimedOut));
        lost.sort_by_key(|c| end(c));
        let violation = |run: &[&Connection]| {
            let (first, (at, error)) = (run[0], end(run[0]));
            let what = format!(
                "{} open connections to {:?} were lost. The first ({error:?}) was opened at {} to {}, through node-{} to {:?}, and last answered at {}",
                run.len(),
                BTreeSet::from_iter(run.iter().map(|c| c.service.name)),
                seconds(first.opened),
                first.service.name,
                first.path.node,
                first.path.pod,
                seconds(first.last_answer),
            );
            Violation { check: 2, at, what }
        };
        lost.chunk_by(|a, b| end(b).0 - end(a).0 < RECOVERY)
            .map(violation)
            .collect()
    }

    fn is_answered_wrongly(&self, question: &Question) -> bool {
        let (at, world) = (question.at, self.timeline.at(question.at));
        if !self.is_calm(RECOVERY, at..at + ARP_PACE) {
            return false;
        }
        if question.nodes.is_empty() {
            let is_held = world
                .nodes()
                .any(|node| delays::hung_owner_since(self, node, question.service, at).is_some());
            return !is_held && !world.able_nodes(question.service.is_local).is_empty();
        }
        let mut nodes = question.nodes.clone();
        nodes.retain(|&node| {
            world.agent_runs(node)
                || !self.began_within(ADDRESS_LIFETIME, at, |w| w.has(Fault::AgentStopped(node)))
        });
        nodes
            .iter()
            .any(|a| nodes.iter().any(|b| a != b && world.passes(*a, *b)))
    }

    /// Check 3. One request may fall into a planned move, so it takes two in a row.
    fn wrong_arp(&self, service: Service) -> Vec<Violation> {
        let questions = Vec::from_iter(self.seen.questions.iter().filter(|q| q.service == service));
        let runs =
            questions.chunk_by(|a, b| self.is_answered_wrongly(a) && self.is_answered_wrongly(b));
        let violation = |run: &[&Question]| Violation {
            check: 3,
            at: run[0].at,
            what: format!(
                "{}: the nodes {:?} answered ARP until {}",
                service.name,
                Vec::from_iter(&run[0].nodes),
                seconds(run[run.len() - 1].at)
            ),
        };
        runs.filter(|run| run.len() > 1).map(violation).collect()
    }

    /// The first half of check 4: for each Service, and then for failures that alternate between Services.
    fn unnoticed_failures(&self) -> Option<Violation> {
        let all = self.setup.services.as_slice();
        self.seen.looks.windows(2).find_map(|looks| {
            all.chunks(1)
                .chain([all])
                .find_map(|services| self.unnoticed_in(looks, services))
        })
    }

    /// A violation if connections to `services` keep failing, and neither of two consecutive looks explains that.
    fn unnoticed_in(&self, looks: &[Look], services: &[Service]) -> Option<Violation> {
        let (start, at) = (looks[1].at - UNNOTICED, looks[1].at);
        let fails_in = |service: &Service, period: Range<Millis>| {
            let mut attempts = self.seen.attempts.iter();
            attempts.any(|a| a.outcome.is_err() && period.contains(&a.at) && a.service == *service)
        };
        let keeps_failing = (start..=at)
            .step_by(SECOND as usize)
            .all(|from| services.iter().any(|s| fails_in(s, from..from + SECOND)));
        if !keeps_failing || looks[0].at < start || !self.is_calm(0, start..at) {
            return None;
        }
        let (mut names, mut nodes) = (Vec::new(), BTreeSet::new());
        for service in services.iter().filter(|s| fails_in(s, start..at)) {
            names.push(service.name);
            nodes.extend(blame::responsible_nodes(self, *service, start));
        }
        let is_named = looks.iter().flat_map(|look| &look.problems).any(|problem| {
            let service = problem.service.as_deref();
            service.is_some_and(|name| names.contains(&name)) || !problem.nodes.is_disjoint(&nodes)
        });
        let what = format!(
            "{}: connections have failed for {}, and no problem names the Service or one of the responsible nodes {nodes:?}",
            names.join(", "),
            seconds(UNNOTICED)
        );
        (!is_named).then_some(Violation { check: 4, at, what })
    }

    /// The second half of check 4.
    fn lasting_problems(&self) -> Option<Violation> {
        let look = self.seen.looks.last()?;
        let is_late = look.at >= self.timeline.last_change(NEVER) + HEALING;
        let texts = Vec::from_iter(look.problems.iter().map(|p| p.text.as_str()));
        (is_late && !look.problems.is_empty()).then(|| Violation {
            check: 4,
            at: look.at,
            what: format!("a minute after healing: {}", texts.join("; ")),
        })
    }

    /// Check 5.
    fn leftovers(&self) -> impl Iterator<Item = Violation> {
        let last = |node| self.seen.kernels.iter().rfind(|k| k.node == node);
        let kernels = self.setup.start.nodes().filter_map(last);
        kernels.filter(|k| k.healed != k.fresh).map(|k| Violation {
            check: 5,
            at: k.at,
            what: k.to_string(),
        })
    }
}

/// Whether a node that cannot serve must take itself for the last one, because it hears none that can.
fn has_unaware_rival(world: &World, service: Service) -> bool {
    let able = world.able_nodes(service.is_local);
    world.nodes().any(|node| {
        let is_eligible = !service.is_local || world.pods().keys().any(|pod| pod.node == node);
        is_eligible
            && world.can_announce(node)
            && !able.iter().any(|better| world.passes(*better, node))
    })
}

/// Whether the router, or a node to which it could send, has lost this node.
fn is_away(world: &World, node: u8) -> bool {
    let mut stations = world.nodes().chain([ROUTER]);
    stations.any(|other| world.are_linked(other, ROUTER) && !world.are_linked(other, node))
}
