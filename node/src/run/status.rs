//! Collects the agent's status from its components, for `ferrolb status` and for the API server.

use std::time::Instant;

use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_speaker::snapshot::{Member, Snapshot as SpeakerSnapshot, Status};
use tracing::warn;

use super::listeners::Listeners;
use crate::authority::Authority;
use crate::coexist::launch::Launch;
use crate::config::AgentConfig;
use crate::parts::Parts;
use crate::proxy_choice::ProxyChoice;
use crate::publish::{NodeRole, StatusPublisher, ToApi};
use crate::report::cache::StatusCache;
use crate::report::model::NodeStatus;
use crate::report::{ReportInput, all_problems, no_effect, report};

pub(super) struct StatusCollector {
    me: String,
    cache: StatusCache,
    publisher: StatusPublisher,
    proxy: ProxyChoice,
    launch: Launch,
    /// Whether `--key-file` was given.
    has_key: bool,
    /// Problems with the command line.
    arguments: Vec<Problem>,
    /// A note on the kube-proxy settings that the datapath ignores.
    unused_settings: Option<String>,
}

impl StatusCollector {
    pub(super) fn new(
        args: &AgentConfig,
        me: &str,
        proxy: ProxyChoice,
        launch: Launch,
        to_api: Option<ToApi>,
    ) -> Self {
        Self {
            me: me.to_owned(),
            cache: StatusCache::new(me, proxy.datapath.is_some()).with_agents(args.agents.clone()),
            publisher: StatusPublisher::new(to_api, Instant::now()),
            proxy,
            launch,
            has_key: args.key_file.is_some(),
            arguments: no_effect::arguments(args).collect(),
            unused_settings: None,
        }
    }

    /// Schedules publishing of Service statuses, and returns the status cache so that the caller can record a change.
    pub(super) fn mark_dirty(&mut self) -> &mut StatusCache {
        self.publisher.mark_dirty();
        &mut self.cache
    }

    /// Whether Service status changes are waiting to be published.
    pub(super) fn is_dirty(&self) -> bool {
        self.publisher.is_dirty()
    }

    /// Records object changes in the status cache, and the input problems if they changed.
    pub(super) fn apply(&mut self, changes: &[Change], problems: Option<&[Problem]>) {
        for change in changes {
            self.note_unused_settings(change);
        }
        self.mark_dirty().source(changes);
        if let Some(problems) = problems {
            self.cache.problems(problems);
        }
    }

    fn note_unused_settings(&mut self, change: &Change) {
        let note = match change {
            Change::Upsert(Object::ProxyConfig(config)) => {
                no_effect::settings(self.proxy.datapath, config)
            }
            Change::Remove(Kind::ProxyConfig, _) => None,
            _ => return,
        };
        if let Some(note) = note.as_ref().filter(|_| note != self.unused_settings) {
            warn!("{note}");
        }
        self.unused_settings = note;
    }

    /// Recomputes the status of the changed Services.
    fn recompute(&mut self, authority: &mut impl Authority) {
        self.cache.mark_dirty(authority.touched());
        let changed = self.cache.recompute(|key| authority.allocation(key));
        self.publisher.record_changes(changed);
    }

    /// Publishes events for the proxy's problems, which change no Service's status. Returns whether [`Self::publish`] is due.
    pub(super) fn tick(&mut self, parts: &Parts, now: Instant) -> bool {
        if let Some(proxy) = &parts.proxy {
            let is_elected = reports_for_cluster(&parts.speaker.snapshot.borrow(), &self.me);
            let proxy = proxy.snapshot.borrow();
            let problems = self.launch.unexpected_problems(&proxy.problems);
            self.publisher
                .proxy_problems(&problems, self.cache.entries(), is_elected);
            // Postpone publishing: the proxy's first sync changes the status of every Service, and needs the CPU.
            if proxy.is_starting {
                self.publisher.postpone(now);
            }
        }
        self.publisher.is_due(now)
    }

    /// Publishes the pending Service status changes. The snapshot `speaker` must be no newer than the VIPs in the cache.
    pub(super) fn publish(
        &mut self,
        speaker: &SpeakerSnapshot,
        has_started: bool,
        parts: &Parts,
        authority: &mut impl Authority,
        now: Instant,
    ) {
        let has_routes = parts.bgp.snapshot.borrow().is_started;
        self.cache.routes(parts.bgp.routes.take());
        self.recompute(authority);
        let role = NodeRole {
            has_routes,
            me: &self.me,
            settled: speaker.settled && has_started,
            elected: reports_for_cluster(speaker, &self.me),
        };
        self.publisher
            .report(role, self.cache.entries(), authority.node_uid(), now);
    }

    /// The problem of an agent that started alone without `--key-file`, and so cannot communicate with members that joined later.
    fn missing_key_problem(&self, members: usize) -> Option<Problem> {
        (!self.has_key && members > 1).then(|| {
            let text = format!(
                "there are {members} members now, but this node was started without a key, so it cannot communicate with the others and \
                 announces the same VIPs as they do: give every node the same --key-file and restart this agent"
            );
            Problem::new(Subject::part(Part::Speaker), Cause::reported(kinds::NO_KEY, text)).field("--key-file")
        })
    }

    /// The problems of all agent components except the speaker. A problem that is added here appears in the node's and in the cluster's
    /// status.
    fn problems(
        &self,
        parts: &Parts,
        listeners: &Listeners,
        authority: &impl Authority,
    ) -> Vec<Problem> {
        let mut problems = authority.problems();
        problems.extend(self.arguments.iter().cloned());
        problems.extend(self.missing_key_problem(parts.speaker.members.borrow().len()));
        problems.extend(parts.no_proxy.borrow().clone());
        problems.extend(parts.key_file.as_ref().and_then(|p| p.borrow().clone()));
        problems.extend(listeners.problems());
        if let Some(proxy) = &parts.proxy {
            problems.extend(
                self.launch
                    .unexpected_problems(&proxy.snapshot.borrow().problems),
            );
        }
        problems.extend_from_slice(&parts.bgp.snapshot.borrow().problems);
        problems
    }

    /// Passes the current problems to the node's Lease, if that is due.
    pub(super) fn update_lease(
        &mut self,
        parts: &Parts,
        listeners: &Listeners,
        authority: &impl Authority,
        now: Instant,
    ) {
        if self.publisher.is_lease_due(now) {
            let speaker = parts.speaker.snapshot.borrow().clone();
            let problems = self.problems(parts, listeners, authority);
            let problems = all_problems(problems, &self.cache, &speaker);
            self.publisher.update_lease(&problems, &speaker, now);
        }
    }

    /// The answer to `ferrolb status`.
    pub(super) fn collect(
        &mut self,
        parts: &Parts,
        listeners: &Listeners,
        authority: &mut impl Authority,
    ) -> NodeStatus {
        self.recompute(authority);
        // Snapshots are cloned, because a component blocks while its snapshot is borrowed.
        let proxy = parts.proxy.as_ref().map(|p| p.snapshot.borrow().clone());
        let bgp = parts.bgp.snapshot.borrow().clone();
        let speaker = parts.speaker.snapshot.borrow().clone();
        let hand_back = parts.hand_back.status();
        let mut status = report(ReportInput {
            me: &self.me,
            proxy_mode: self.proxy.name(),
            cache: &self.cache,
            problems: self.problems(parts, listeners, authority),
            speaker: &speaker,
        });
        status.notes.extend(self.unused_settings.clone());
        if *parts.has_surplus.borrow() {
            status.notes.push(crate::spread::NOTE.to_owned());
        }
        if let Some(proxy) = &proxy {
            crate::report::losses::add(&mut status, &proxy.losses);
            for (family, text) in &proxy.firewall {
                status.firewall.insert(family.to_string(), text.clone());
            }
        }
        status.notes.extend(hand_back.notes);
        let counted = parts.speaker.meter.read().into_iter();
        NodeStatus {
            proxy_reason: self.proxy.reason.map(str::to_owned),
            pools: authority.pools(),
            answered: counted.map(|(ip, counts)| (ip, counts.responses)).collect(),
            peers: bgp.peers,
            is_proxy_starting: proxy.is_some_and(|proxy| !proxy.passed),
            announces: self.launch.announces(),
            speaks_bgp: self.launch.speaks_bgp(),
            knows_server: self.launch.has_server,
            hand_back: hand_back.is_on,
            kept_connections: hand_back.connections,
            ..status
        }
    }
}

/// Whether this node is the elected leader and may report cluster-wide problems. A leader that has never heard from some member may be
/// partitioned, so it reports only if it is in contact with a majority.
pub(super) fn reports_for_cluster(speaker: &SpeakerSnapshot, me: &str) -> bool {
    let heard = |m: &Member| m.status != Status::Unknown;
    speaker.placer.as_deref() == Some(me) && (speaker.majority || speaker.members.iter().all(heard))
}
