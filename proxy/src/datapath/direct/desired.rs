//! Computes each virtual server's desired group of DSR target nodes from the Service plans and the LANs. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::{DirectStatus, Lans};
use ferrolb_api::internal::Peers;
use ferrolb_api::view::Protocol;
use ferrolb_api::{Family, ObjectKey};
use smol_str::SmolStr;

use super::buckets::Assignments;
use super::group::{Group, Server};
use super::paths::{Paths, Station};
use super::record::Adopted;
use super::targets::{Context, Targets};
use crate::plan::FrontKey;
use crate::plan::direct::Direct;

/// Limits memory use: each group of DSR target nodes has a map element per hash bucket, in the kernel and in the agent.
pub(super) const MAX_GROUPS: usize = 512;

#[derive(Debug, Default)]
struct Service {
    fronts: Vec<(FrontKey, Arc<Direct>)>,
    /// The nodes whose last endpoint was removed, each with the deadline for draining its connections.
    leaving: BTreeMap<SmolStr, Instant>,
    /// The DSR target nodes of each virtual server on each LAN.
    targets: BTreeMap<Server, Targets>,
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
    /// How long connections to a removed endpoint may drain if its Pod specifies no grace period.
    drain: Duration,
    lans: Option<Arc<Lans>>,
    services: BTreeMap<ObjectKey, Service>,
    paths: Paths,
    are_paths_stale: bool,
    peers: Peers,
    /// The peer nodes whose DSR replies cannot reach some client, each with the client's IP family and this node's interface to the client.
    without_return_path: BTreeMap<SmolStr, (Family, u32)>,
    /// The DSR table that the previous agent left. Dropped once target nodes have first been chosen.
    adopted: Option<Adopted>,
    servers: BTreeMap<Server, Arc<Group>>,
    /// The Services that fall back from DSR to NAT because their remaining target nodes would be overloaded.
    unsteered: BTreeSet<ObjectKey>,
    /// The number of virtual servers that use each group of target nodes.
    users: BTreeMap<Arc<Group>, usize>,
    /// The Services that get no DSR because the limit on distinct groups of target nodes (`MAX_GROUPS`) was reached.
    over_limit: BTreeSet<ObjectKey>,
    /// When each Service's DSR target nodes must be chosen again, for example because a node's drain period ends.
    deadlines: BTreeSet<(Instant, ObjectKey)>,
    dirty: BTreeSet<ObjectKey>,
}

impl Desired {
    pub(super) fn new(me: &str, drain: Duration) -> Self {
        Self {
            me: me.to_owned(),
            drain,
            adopted: Some(Adopted::default()),
            ..Self::default()
        }
    }

    pub(super) fn adopt(&mut self, adopted: Adopted) {
        self.adopted = Some(adopted);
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
            self.are_paths_stale = true;
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    pub(super) fn set_peers(&mut self, peers: &Peers) {
        if self.peers != *peers {
            self.peers.clone_from(peers);
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    /// Records which of a Service's frontends (IP, protocol and port) request DSR. `fronts` is empty if none does.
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

    /// Records which peer nodes report that their DSR replies cannot reach a client. A report counts only if this node can reach that
    /// client: `lan_to` returns the index of this node's interface to a client IP.
    pub(super) fn set_client_routes(&mut self, lan_to: impl Fn(IpAddr) -> Option<u32>) {
        let reports = self.lans.iter().flat_map(|lans| &lans.kept);
        let clients = reports.filter_map(|(node, kept)| Some((node, kept.unanswerable?)));
        let new = clients.filter_map(|(node, client)| {
            Some((node.clone(), (Family::of(client), lan_to(client)?)))
        });
        let new = BTreeMap::from_iter(new);
        if self.without_return_path != new {
            self.without_return_path = new;
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(super) fn paths(&self) -> &Paths {
        &self.paths
    }

    pub(super) fn take_returned(&mut self) -> Vec<SmolStr> {
        self.paths.take_returned()
    }

    /// Updates the layer 2 reachability of peer nodes from the counts of returned probes. Returns the probes to send,
    /// each addressed to a virtual server.
    pub(super) fn probe(
        &mut self,
        counts: &BTreeMap<Station, u64>,
        now: Instant,
    ) -> Vec<(Station, FrontKey)> {
        let lans = self.lans.iter().flat_map(|lans| &lans.interfaces);
        let fronts = BTreeMap::from_iter(lans.filter_map(|lan| {
            let mut all = self
                .servers
                .keys()
                .filter(|(_, index)| *index == lan.index)
                .map(|(front, _)| *front);
            Some((
                lan.index,
                all.clone()
                    .find(|front| front.2 == Protocol::Tcp)
                    .or(all.next())?,
            ))
        }));
        let (stations, has_changed) =
            self.paths
                .step(counts, &fronts.keys().copied().collect(), &self.peers, now);
        if has_changed {
            self.dirty.extend(self.services.keys().cloned());
        }
        stations
            .into_iter()
            .filter_map(|station| Some((station, *fronts.get(&station.0)?)))
            .collect()
    }

    /// Recomputes the target nodes of Services that changed or reached a deadline. Returns the affected Services and virtual servers.
    pub(super) fn renew(&mut self, now: Instant) -> (BTreeSet<ObjectKey>, BTreeSet<Server>) {
        while self.next_deadline().is_some_and(|at| at <= now) {
            self.dirty
                .extend(self.deadlines.pop_first().map(|(_, key)| key));
        }
        let (mut keys, mut touched) = (std::mem::take(&mut self.dirty), BTreeSet::new());
        if !keys.is_empty() {
            keys.append(&mut self.over_limit);
        }
        // Release all old node groups first, because a virtual server may move from one Service to another.
        let old = Vec::from_iter(
            keys.iter()
                .filter_map(|key| self.services.remove_entry(key)),
        );
        for server in old.iter().flat_map(|(_, service)| &service.servers) {
            self.release(server);
            touched.insert(*server);
        }
        self.unsteered.retain(|key| !keys.contains(key));
        let (lans, is_first) = (
            self.lans.clone().unwrap_or_default(),
            self.adopted.is_some(),
        );
        let adopted = self
            .adopted
            .take_if(|_| self.lans.is_some())
            .unwrap_or_default();
        let old = Vec::from_iter(old.into_iter().filter(|(_, s)| !s.fronts.is_empty()));
        let mut paths = std::mem::take(&mut self.paths);
        let without_return_path = self.without_return_path.clone();
        let peers = self.peers.clone();
        if old.is_empty() && self.services.is_empty() {
            // Forget which peers are reachable: no probes are sent while no Service uses DSR, so the results would go stale.
            paths = Paths::default();
            self.are_paths_stale = true;
        } else if std::mem::take(&mut self.are_paths_stale) {
            paths.set_lans(
                &lans,
                |interface, node| adopted.mac(interface, node),
                |mac| adopted.has_member(mac),
                now,
            );
        }
        let (me, assignments) = (self.me.clone(), &mut Assignments::default());
        let mut context = Context {
            me: &me,
            lans: &lans,
            paths: &paths,
            peers: &peers,
            without_return_path: &without_return_path,
            adopted: &adopted,
            assignments,
            is_first,
            now,
        };
        for (key, mut service) in old {
            service.leaving.retain(|_, until| *until > now);
            self.decide(&key, &mut service, &mut context);
            touched.extend(&service.servers);
            self.services.insert(key, service);
        }
        self.paths = paths;
        (keys, touched)
    }

    fn decide(&mut self, key: &ObjectKey, service: &mut Service, cx: &mut Context<'_>) {
        service.servers.clear();
        service.status.clear();
        let mut before = std::mem::take(&mut service.targets);
        let leaving = service.leaving.keys().cloned().collect();
        for (front, direct) in &service.fronts {
            // A VIP outside all local subnets is evaluated on every LAN. Fall back to NAT only if every LAN requires the fallback.
            let mut falls_back = None;
            for lan in cx.lans.of(front.0) {
                let mut targets = before.remove(&(*front, lan.index)).unwrap_or_default();
                let decision = targets.decide((*front, direct), &leaving, lan, cx);
                self.deadlines
                    .extend(targets.deadline(cx.now).map(|at| (at, key.clone())));
                service.targets.insert((*front, lan.index), targets);
                *falls_back.get_or_insert(true) &= decision.falls_back;
                let mut group = decision.group;
                if self.users.len() >= MAX_GROUPS && !self.users.contains_key(&group) {
                    self.over_limit.insert(key.clone());
                    group = Group::default();
                }
                service.status.push(DirectStatus {
                    server: (front.0, front.1).into(),
                    protocol: front.2.to_string(),
                    interface: lan.name.clone(),
                    targets: group.targets.clone(),
                    excluded: decision.excluded,
                    by_address: direct.affinity.is_some(),
                });
                let group = Arc::new(group);
                for (index, _) in lan.devices() {
                    let (server, users) = ((*front, index), self.users.entry(Arc::clone(&group)));
                    service.servers.push(server);
                    self.servers.insert(server, Arc::clone(users.key()));
                    *users.or_default() += 1;
                }
            }
            if falls_back == Some(true) {
                self.unsteered.insert(key.clone());
            }
        }
    }

    fn release(&mut self, server: &Server) {
        if let Some(group) = self.servers.remove(server)
            && let Some(users @ 2..) = self.users.remove(&group)
        {
            self.users.insert(group, users - 1);
        }
    }

    /// Whether no Service asks for direct forwarding.
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    pub(super) fn servers(&self) -> &BTreeMap<Server, Arc<Group>> {
        &self.servers
    }

    /// Whether a virtual server uses DSR, and this node is not among its target nodes.
    pub(super) fn steers_away(&self, server: &Server) -> bool {
        self.servers
            .get(server)
            .is_some_and(|group| !group.targets.contains_key(self.me()))
    }

    /// The direct forwarding status of a Service, or `None` if the Service does not request direct forwarding.
    pub(super) fn status(&self, key: &ObjectKey) -> Option<&[DirectStatus]> {
        Some(&self.services.get(key)?.status)
    }

    pub(super) fn is_over_limit(&self, key: &ObjectKey) -> bool {
        self.over_limit.contains(key)
    }

    pub(super) fn unsteered(&self) -> &BTreeSet<ObjectKey> {
        &self.unsteered
    }
}
