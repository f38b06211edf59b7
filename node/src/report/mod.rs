//! Builds a node's report about itself from what its parts know. Pure.

pub(crate) mod cache;
mod external_ips;
pub(crate) mod losses;
pub(crate) mod no_effect;
pub mod no_endpoints;
pub(crate) mod pools;
pub mod service;
#[cfg(test)]
mod tests;
mod unannounced;
pub mod unread;
pub mod unrouted;
pub mod view;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_speaker::snapshot::{Address, Conflict, Snapshot as SpeakerSnapshot};

#[doc(hidden)]
pub use self::no_endpoints as astray;
use crate::report::cache::StatusCache;
use crate::report::view::{MemberStatus, NodeStatus};

/// What the parts know.
pub(crate) struct ReportInput<'a> {
    /// The name of this node.
    pub(crate) me: &'a str,
    /// `ipvs`, `nftables` or `none`.
    pub(crate) proxy_mode: &'static str,
    /// The Services, and what is known about addresses.
    pub(crate) cache: &'a StatusCache,
    /// What is wrong with the input.
    pub(crate) problems: Vec<Problem>,
    /// The state of the speaker.
    pub(crate) speaker: &'a SpeakerSnapshot,
}

/// The status of the node. It does not copy any Service.
pub(crate) fn report(input: ReportInput<'_>) -> NodeStatus {
    let mut problems = input.problems;
    problems.extend(of_speaker(input.speaker));
    let of_services = input.cache.proxy_problems().cloned();
    problems.extend(of_services.map(|problem| problem.at(Part::Proxy.to_string())));
    problems.extend(conflicts(input.cache.conflicts()));
    if !input.cache.has_proxy() {
        problems.extend(no_effect::objects(input.cache));
    }
    let entries = input.cache.entries();
    let services = entries.values().map(|entry| Arc::clone(&entry.status));
    let mut services: Vec<_> = services.collect();
    let listed = services.len();
    let unread = unread::unread(&problems, |key| entries.contains_key(key));
    services.extend(unread.map(Arc::new));
    if services.len() > listed {
        services.sort_by(|a, b| a.key.cmp(&b.key));
    }
    NodeStatus {
        control_plane: None,
        answered: Default::default(),
        firewall: Default::default(),
        losses: Default::default(),
        peers: Vec::new(),
        notes: input
            .speaker
            .notes
            .iter()
            .map(ToString::to_string)
            .collect(),
        node: input.me.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        proxy: input.proxy_mode.to_owned(),
        proxy_reason: None,
        settled: input.speaker.settled,
        members: members(input.speaker, input.cache),
        speaker: input.speaker.counters,
        services,
        pools: Vec::new(),
        problems,
    }
}

pub(crate) fn of_speaker(speaker: &SpeakerSnapshot) -> impl Iterator<Item = Problem> {
    speaker.problems.iter().map(|p| {
        let subject = Subject::Part {
            part: Part::Speaker,
            of: p.object(),
        };
        Problem::new(subject, Cause::reported(p.name(), p.to_string()))
    })
}

/// One problem for each station that claims addresses of ours. It names the first of them.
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
            more => format!("{station}. The same is true of {more} more addresses"),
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
    let members = speaker.members.iter().map(|m| MemberStatus {
        name: m.name.clone(),
        state: m.status,
        draining: m.draining,
        addresses: cache.announced(&m.name),
        elected: speaker.placer.as_deref() == Some(&m.name),
    });
    members.collect()
}
