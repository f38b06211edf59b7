//! Builds a node's status from the state of the agent's components. Pure.

pub(crate) mod absence;
pub(crate) mod cache;
pub(crate) mod decide;
pub(crate) mod endpoints;
mod external_ips;
pub(crate) mod health;
pub(crate) mod losses;
pub(crate) mod model;
pub(crate) mod no_effect;
pub mod no_endpoints;
pub(crate) mod pools;
#[cfg(test)]
mod tests;
mod unannounced;
pub(crate) mod unreadable;
pub mod unrouted;
pub(crate) mod wording;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_speaker::problem::Problem as SpeakerProblem;
use ferrolb_speaker::snapshot::{Address, Conflict, Snapshot as SpeakerSnapshot};

#[doc(hidden)]
pub use self::no_endpoints as astray;
pub use crate::compat::status::{service, unread, view};
use crate::report::cache::StatusCache;
use crate::report::model::{MemberStatus, NodeStatus};

/// The component state from which a node's status is built.
pub(crate) struct ReportInput<'a> {
    /// The name of this node.
    pub(crate) me: &'a str,
    /// The proxy mode: `ipvs`, `nftables` or `none`.
    pub(crate) proxy_mode: &'static str,
    /// The cached status of the Services and their VIPs.
    pub(crate) cache: &'a StatusCache,
    /// The problems of all components except the speaker and the Service status cache.
    pub(crate) problems: Vec<Problem>,
    /// The state of the speaker.
    pub(crate) speaker: &'a SpeakerSnapshot,
}

/// Returns `problems` plus the speaker's and the Services' problems. The node's status and its Lease both show this list.
pub(crate) fn all_problems(
    mut problems: Vec<Problem>,
    cache: &StatusCache,
    speaker: &SpeakerSnapshot,
) -> Vec<Problem> {
    for value in &speaker.problems {
        let mut problem = speaker_problem(value);
        if let SpeakerProblem::Alone { members, .. } = value {
            let causes = cache.absences(&speaker.members);
            if members.iter().all(|m| causes.contains_key(m.as_str())) {
                problem.cause = Cause::reported(kinds::ALONE, absence::ALONE_WITH_CAUSE);
            }
        }
        problems.push(problem);
    }
    let of_services = cache.proxy_problems().cloned();
    problems.extend(of_services.map(|problem| problem.at(Part::Proxy.to_string())));
    problems.extend(conflicts(cache.conflicts()));
    if !cache.has_proxy() {
        problems.extend_from_slice(cache.no_effect(no_effect::objects));
    }
    problems
}

/// Builds the node's status. Service statuses are shared with the cache, not copied.
pub(crate) fn report(input: ReportInput<'_>) -> NodeStatus {
    let problems = all_problems(input.problems, input.cache, input.speaker);
    let entries = input.cache.entries();
    let services = entries.values().map(|entry| Arc::clone(&entry.status));
    let mut services: Vec<_> = services.collect();
    let listed = services.len();
    let unread = unreadable::unread(&problems, |key| entries.contains_key(key));
    services.extend(unread.map(Arc::new));
    if services.len() > listed {
        services.sort_by(|a, b| a.key.cmp(&b.key));
    }
    NodeStatus {
        notes: Vec::from_iter(input.speaker.notes.iter().map(ToString::to_string)),
        settled: input.speaker.settled,
        members: members(input.speaker, input.cache),
        speaker: input.speaker.counters,
        services,
        ..NodeStatus::new(input.me, input.proxy_mode, problems)
    }
}

/// Converts a speaker problem to the generic `Problem` that the node's status shows.
pub(crate) fn speaker_problem(value: &SpeakerProblem) -> Problem {
    let (part, of) = (Part::Speaker, value.object());
    let cause = Cause::reported(value.name(), value.to_string());
    Problem::new(Subject::Part { part, of }, cause)
}

/// One problem for each LAN host that claims our VIPs, with the first such VIP as its subject.
pub(crate) fn conflicts<'a>(
    claimed: impl Iterator<Item = &'a Address>,
) -> impl Iterator<Item = Problem> {
    let mut stations: BTreeMap<&Conflict, Vec<IpAddr>> = BTreeMap::new();
    for address in claimed {
        if let Some(station) = address.conflict() {
            stations.entry(station).or_default().push(address.address);
        }
    }
    stations.into_iter().filter_map(|(station, addresses)| {
        let (first, others) = addresses.split_first()?;
        let text = match others.len() {
            0 => station.to_string(),
            1 => format!("{station}. The same is true of {}", others[0]),
            more => format!("{station}. The same is true of {more} more VIPs"),
        };
        let subject = Subject::Address {
            part: Part::Speaker,
            address: *first,
        };
        Some(Problem::new(
            subject,
            Cause::reported(kinds::CONFLICT, text),
        ))
    })
}

fn members(speaker: &SpeakerSnapshot, cache: &StatusCache) -> Vec<MemberStatus> {
    let causes = cache.absences(&speaker.members);
    let members = speaker.members.iter().map(|m| MemberStatus {
        name: m.name.clone(),
        state: m.status,
        draining: m.draining,
        addresses: cache.announced(&m.name),
        elected: speaker.placer.as_deref() == Some(&m.name),
        cause: causes.get(m.name.as_str()).map(ToString::to_string),
    });
    members.collect()
}
