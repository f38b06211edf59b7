//! The group that each virtual server should have, from the plans and the LANs. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::forwarding::{DirectStatus, Lans};
use ferrolb_api::view::Protocol;
use smol_str::SmolStr;

use super::group::Group;
use crate::kernel::table::direct::TCP_TIMEOUT;
use crate::plan::FrontKey;
use crate::plan::direct::Direct;

/// Each group has an element for every bucket, in the kernel and in the record.
pub(super) const MAX_GROUPS: usize = 512;

/// A front, and the index of the interface on which its packets arrive.
pub(super) type Server = (FrontKey, u32);

/// How long the record of a connection may outlast the connection.
pub(super) const MAX_RECORD_AGE: Duration = Duration::from_secs(TCP_TIMEOUT as u64);

/// What a server does with a new TCP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// It goes to its target.
    Steady,
    /// It visits the other nodes first: a former target may have a record of an earlier one from the same port.
    Changed,
    /// It is not steered.
    Retired,
}

#[derive(Debug, Default)]
struct Service {
    fronts: Vec<(FrontKey, Arc<Direct>)>,
    /// The nodes whose last endpoint has left, and until when their connections may go on.
    leaving: BTreeMap<SmolStr, Instant>,
    /// Until when its servers are in [`Phase::Changed`].
    changed_until: Option<Instant>,
    servers: Vec<Server>,
    status: Vec<DirectStatus>,
}

impl Service {
    fn nodes(&self) -> BTreeSet<SmolStr> {
        let all = self
            .fronts
            .iter()
            .flat_map(|(_, direct)| direct.nodes.keys());
        all.cloned().collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Desired {
    me: String,
    /// The default grace period of an endpoint.
    drain: Duration,
    lans: Option<Arc<Lans>>,
    services: BTreeMap<ObjectKey, Service>,
    servers: BTreeMap<Server, (Arc<Group>, Phase)>,
    /// How many servers have each group.
    users: BTreeMap<Arc<Group>, usize>,
    /// The Services for whose groups there was no room.
    over_limit: BTreeSet<ObjectKey>,
    /// When a leaving node or the phase of a Service may expire.
    deadlines: BTreeSet<(Instant, ObjectKey)>,
    dirty: BTreeSet<ObjectKey>,
}

impl Desired {
    pub(super) fn new(me: &str, drain: Duration) -> Self {
        Self {
            me: me.to_owned(),
            drain,
            ..Self::default()
        }
    }

    pub(super) fn me(&self) -> &str {
        &self.me
    }

    pub(super) fn lans(&self) -> Option<&Arc<Lans>> {
        self.lans.as_ref()
    }

    pub(super) fn set_lans(&mut self, lans: Option<&Arc<Lans>>) {
        if self.lans.as_ref() != lans {
            self.lans = lans.cloned();
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    /// Takes in the direct fronts of a Service, which may have none.
    pub(super) fn set(
        &mut self,
        key: &ObjectKey,
        fronts: &[(FrontKey, Arc<Direct>)],
        now: Instant,
    ) {
        if self.services.get(key).map_or(&[][..], |s| &s.fronts) == fronts {
            return;
        }
        let service = self.services.entry(key.clone()).or_default();
        let grace = service
            .fronts
            .iter()
            .filter_map(|(_, direct)| direct.grace)
            .max();
        let grace = Duration::from_secs(grace.map_or(0, |seconds| seconds.get().into()));
        let (before, until) = (service.nodes(), now + grace.max(self.drain));
        service.fronts = fronts.to_vec();
        for node in before.difference(&service.nodes()) {
            service.leaving.insert(node.clone(), until);
            self.deadlines.insert((until, key.clone()));
        }
        self.dirty.insert(key.clone());
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Decides again what has changed or is due. Returns the Services and the servers that this concerns.
    pub(super) fn renew(&mut self, now: Instant) -> (BTreeSet<ObjectKey>, BTreeSet<Server>) {
        while self.next_deadline().is_some_and(|at| at <= now) {
            self.dirty
                .extend(self.deadlines.pop_first().map(|(_, key)| key));
        }
        let (mut keys, mut touched) = (std::mem::take(&mut self.dirty), BTreeSet::new());
        if !keys.is_empty() {
            keys.append(&mut self.over_limit);
        }
        // All release first: a front may go from one Service to another.
        let old = Vec::from_iter(
            keys.iter()
                .filter_map(|key| self.services.remove_entry(key)),
        );
        for server in old.iter().flat_map(|(_, service)| &service.servers) {
            self.release(server);
            touched.insert(*server);
        }
        for (key, mut service) in old.into_iter().filter(|(_, s)| !s.fronts.is_empty()) {
            service.leaving.retain(|_, until| *until > now);
            let before = std::mem::take(&mut service.status);
            self.decide(&key, &mut service);
            if buckets_move(&before, &service.status) {
                service.changed_until = Some(now + MAX_RECORD_AGE);
                self.deadlines.insert((now + MAX_RECORD_AGE, key.clone()));
            }
            if service.changed_until.is_some_and(|until| until > now) {
                self.set_changed(&service.servers);
            }
            touched.extend(&service.servers);
            self.services.insert(key, service);
        }
        (keys, touched)
    }

    fn decide(&mut self, key: &ObjectKey, service: &mut Service) {
        service.servers.clear();
        let lans = self.lans.clone().unwrap_or_default();
        for (front, direct) in &service.fronts {
            for lan in lans.of(front.0) {
                let (mut group, excluded) =
                    Group::new(direct, service.leaving.keys(), &self.me, (&lans, lan));
                if front.2 == Protocol::Udp {
                    group.retain_targets();
                }
                if self.users.len() >= MAX_GROUPS && !self.users.contains_key(&group) {
                    self.over_limit.insert(key.clone());
                    group = Group::default();
                }
                service.status.push(DirectStatus {
                    server: (front.0, front.1).into(),
                    protocol: front.2.to_string(),
                    interface: lan.name.clone(),
                    targets: group.targets().clone(),
                    excluded,
                    by_address: direct.affinity.is_some(),
                });
                let group = Arc::new(group);
                for (index, _) in lan.devices() {
                    let (server, users) = ((*front, index), self.users.entry(Arc::clone(&group)));
                    service.servers.push(server);
                    self.servers
                        .insert(server, (Arc::clone(users.key()), Phase::Steady));
                    *users.or_default() += 1;
                }
            }
        }
    }

    fn set_changed(&mut self, servers: &[Server]) {
        for server in servers {
            // Without a target, a connection must stay at the announcing node.
            if let Some((group, phase)) = self.servers.get_mut(server)
                && !group.targets().is_empty()
            {
                *phase = Phase::Changed;
            }
        }
    }

    fn release(&mut self, server: &Server) {
        if let Some((group, _)) = self.servers.remove(server)
            && let Some(users @ 2..) = self.users.remove(&group)
        {
            self.users.insert(group, users - 1);
        }
    }

    /// Whether no Service asks for direct forwarding.
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    pub(super) fn servers(&self) -> &BTreeMap<Server, (Arc<Group>, Phase)> {
        &self.servers
    }

    /// Whether a server is steered, and this node is not among its targets.
    pub(super) fn steers_away(&self, server: &Server) -> bool {
        self.servers
            .get(server)
            .is_some_and(|(group, _)| !group.targets().contains_key(self.me()))
    }

    /// `None`: the Service does not ask for direct forwarding.
    pub(super) fn status(&self, key: &ObjectKey) -> Option<&[DirectStatus]> {
        Some(&self.services.get(key)?.status)
    }

    pub(super) fn is_over_limit(&self, key: &ObjectKey) -> bool {
        self.over_limit.contains(key)
    }
}

/// Whether a client's port may lead to another node than before.
fn buckets_move(before: &[DirectStatus], after: &[DirectStatus]) -> bool {
    let [old, new] =
        [before, after].map(|all| all.iter().map(|one| (&one.targets, one.by_address)));
    !before.is_empty() && old.ne(new)
}
