//! Computes the prefixes and attributes that this node announces to each peer. Does no I/O. The cost of updating one VIP does not depend on
//! the number of VIPs.

mod config;
mod decision;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::bgp::{Candidate, Input, InputKey, NodeContext};
use ferrolb_api::crd::bgp::Community;
use ferrolb_api::delta::Delta;
use ferrolb_api::internal::DetailedReason;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::reason::Reason;
use ipnet::IpNet;
use smol_str::SmolStr;

use crate::message::Attributes;
use crate::status::RouteStatus;
use config::Config;
pub(crate) use config::{Peer, PeerId};
use decision::{Claim, Decision, Drain, RoutersByMember, decide};

/// The well-known community of RFC 8326.
const GRACEFUL_SHUTDOWN: Community = Community::Standard(65535, 0);

/// The VIPs that one BGP prefix covers: maps each BGPAdvertisement's index to its number of VIPs and the sum of their traffic weights.
type Claims = BTreeMap<usize, (u32, u32)>;

/// The route updates and withdrawals for each peer.
pub(crate) type Changes = BTreeMap<PeerId, Delta<IpNet, Arc<Attributes>>>;

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// How long routers get to move the traffic of a node that is being drained.
    drain_time: Duration,
    node: NodeContext,
    routers: RoutersByMember,
    config: Config,
    sessions: BTreeMap<PeerId, Peer>,
    drain: Drain,
    drained_at: Option<Instant>,
    addresses: BTreeMap<IpAddr, (Candidate, Option<Decision>)>,
    routes: BTreeMap<(PeerId, IpNet), Claims>,
    /// The reference count of each aggregate prefix: one per VIP, peer and advertisement.
    aggregates: BTreeMap<IpNet, usize>,
    /// Routes that may have changed since the last `take_changes`.
    dirty_routes: BTreeSet<(PeerId, IpNet)>,
    /// VIPs whose route status may have changed since the last report.
    unreported: BTreeSet<IpAddr>,
    /// The routes for which two BGPAdvertisements set different local preferences, each with the indices of those advertisements.
    conflicts: BTreeMap<(PeerId, IpNet), [usize; 2]>,
}

impl Table {
    pub(crate) fn new(drain_time: Duration) -> Self {
        Self {
            drain_time,
            ..Self::default()
        }
    }

    pub(crate) fn apply_inputs(&mut self, inputs: Delta<InputKey, Input>, now: Instant) {
        let mut is_all_stale = false;
        for (key, input) in inputs {
            match (key, input) {
                (None, Some(Input::Node(node))) => {
                    is_all_stale = true;
                    self.config.renew(&node.objects);
                    self.sessions = self.config.sessions(&node.labels);
                    self.node = *node;
                }
                (Some(address), Some(Input::Address(candidate))) => {
                    let old = self
                        .addresses
                        .remove(&address)
                        .and_then(|(_, decision)| decision);
                    self.addresses.insert(address, (candidate, old));
                    if !is_all_stale {
                        self.decide(address);
                    }
                }
                (Some(address), _) => {
                    let old = self
                        .addresses
                        .remove(&address)
                        .and_then(|(_, decision)| decision);
                    self.replace(address, old.as_ref(), None);
                }
                (None, _) => {}
            }
        }
        self.drained_at = self
            .node
            .is_draining
            .then(|| self.drained_at.unwrap_or(now + self.drain_time));
        let drain = match self.drained_at {
            None => Drain::None,
            Some(at) if now < at => Drain::Announced,
            Some(_) => Drain::Withdrawn,
        };
        if self.drain != drain || is_all_stale {
            self.drain = drain;
            self.decide_all();
        }
    }

    /// Records the routers with which each other node has a BGP session, and recomputes all routes.
    pub(crate) fn set_routers(&mut self, routers: RoutersByMember) {
        self.routers = routers;
        self.decide_all();
    }

    fn decide_all(&mut self) {
        for address in Vec::from_iter(self.addresses.keys().copied()) {
            self.decide(address);
        }
    }

    /// When [`Table::apply_inputs`] must be called even without input, because the drain time ends.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.drained_at.filter(|_| self.drain == Drain::Announced)
    }

    fn decide(&mut self, address: IpAddr) {
        if let Some((candidate, decision)) = self.addresses.get_mut(&address) {
            let new = decide(
                address,
                candidate,
                &self.config,
                &self.node,
                &self.routers,
                self.drain,
            );
            let old = std::mem::replace(decision, new.clone());
            self.replace(address, old.as_ref(), new.as_ref());
        }
    }

    fn replace(&mut self, address: IpAddr, old: Option<&Decision>, new: Option<&Decision>) {
        if old.is_some() || new.is_some() {
            self.unreported.insert(address);
        }
        for (decision, is_new) in [(new, true), (old, false)] {
            for claim in decision
                .into_iter()
                .flat_map(|decision| decision.claims.iter().flatten())
            {
                self.count(claim, is_new);
            }
        }
    }

    fn count(&mut self, claim: &Claim, is_new: bool) {
        let key = (claim.peer, claim.prefix);
        self.dirty_routes.insert(key);
        let claims = self.routes.entry(key).or_default();
        let (addresses, shares) = claims.entry(claim.advertisement).or_default();
        if is_new {
            *addresses += 1;
            *shares = shares.wrapping_add(claim.share);
        } else {
            *addresses = addresses.saturating_sub(1);
            *shares = shares.wrapping_sub(claim.share);
        }
        claims.retain(|_, (addresses, _)| *addresses > 0);
        if claims.is_empty() {
            self.routes.remove(&key);
        }
        if claim.prefix.prefix_len() < claim.prefix.max_prefix_len() {
            let users = self.aggregates.remove(&claim.prefix).unwrap_or(0);
            let users = if is_new {
                users + 1
            } else {
                users.saturating_sub(1)
            };
            if users > 0 {
                self.aggregates.insert(claim.prefix, users);
            }
        }
    }

    /// Merges the attributes of a route's advertisements. If two differ in local preference, the higher is used and their indices are
    /// returned.
    fn attributes(&self, claims: &Claims) -> (Attributes, Option<[usize; 2]>) {
        let (mut attributes, mut first, mut conflict) = (Attributes::default(), None, None);
        for (index, (_, shares)) in claims {
            let Some(one) = self.config.advertisements().get(*index) else {
                continue;
            };
            if let Some(preference) = one.object.local_pref {
                let (other, before) = *first.get_or_insert((*index, preference));
                if conflict.is_none() && before != preference {
                    conflict = Some([other, *index]);
                }
            }
            attributes.local_pref = attributes.local_pref.max(one.object.local_pref);
            attributes.prepend = attributes.prepend.max(one.object.prepend);
            attributes.communities.extend(&one.communities);
            attributes.share = attributes
                .share
                .max(one.object.link_bandwidth.then_some(*shares));
        }
        if claims.values().all(|(_, shares)| *shares == 0) {
            // A longer AS path makes this route the last choice even of a router that ignores GRACEFUL_SHUTDOWN.
            let all = self.config.advertisements().iter();
            let longest = all.map(|one| one.object.prepend).max().unwrap_or(0);
            attributes.prepend = longest.saturating_add(1);
            attributes.share = attributes.share.map(|_| 1);
            attributes.communities.insert(GRACEFUL_SHUTDOWN);
            attributes.local_pref = Some(0);
        }
        (attributes, conflict)
    }

    /// The routes that may have changed since the last call.
    pub(crate) fn take_changes(&mut self) -> Changes {
        let (mut changes, mut known) = (Changes::new(), BTreeMap::new());
        for key in std::mem::take(&mut self.dirty_routes) {
            let route = self.routes.get(&key).map(|claims| {
                let shared = |(attributes, conflict)| (Arc::new(attributes), conflict);
                known
                    .entry(claims.clone())
                    .or_insert_with(|| shared(self.attributes(claims)))
                    .clone()
            });
            match route.as_ref().and_then(|(_, conflict)| *conflict) {
                Some(conflict) => self.conflicts.insert(key, conflict),
                None => self.conflicts.remove(&key),
            };
            changes
                .entry(key.0)
                .or_default()
                .insert(key.1, route.map(|(attributes, _)| attributes));
        }
        changes
    }

    /// The BGP sessions that this node should have.
    pub(crate) fn sessions(&self) -> &BTreeMap<PeerId, Peer> {
        &self.sessions
    }

    pub(crate) fn aggregates(&self) -> BTreeSet<IpNet> {
        self.aggregates.keys().copied().collect()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.node.is_leaving
    }

    /// Marks the status of every advertised VIP as stale. Call it when a session goes up or down.
    pub(crate) fn report_all(&mut self) {
        self.unreported.extend(
            self.addresses
                .iter()
                .filter(|(_, (_, decision))| decision.is_some())
                .map(|(address, _)| *address),
        );
    }

    /// Returns the route statuses that may have changed, by VIP. `carries` tests whether a session is up and carries an IP family.
    pub(crate) fn take_report(
        &mut self,
        carries: impl Fn(&PeerId, Family) -> bool,
    ) -> Delta<IpAddr, Arc<RouteStatus>> {
        let mut known = BTreeSet::<Arc<RouteStatus>>::new();
        let unreported = std::mem::take(&mut self.unreported);
        let mut status = |address: IpAddr| {
            let decision = self.addresses.get(&address)?.1.as_ref()?;
            let peers =
                BTreeSet::from_iter(decision.claims.iter().flatten().map(|claim| claim.peer));
            let name = |id: &PeerId| Some(SmolStr::from(self.sessions.get(id)?.object.key.name()));
            let announced_to = Arc::<[_]>::from_iter(
                peers
                    .iter()
                    .filter(|id| carries(id, Family::of(address)))
                    .filter_map(name),
            );
            let reason = match decision.claims {
                Err(reason) => Some(reason),
                Ok(_) => announced_to.is_empty().then_some(Reason::PeerDown.into()),
            };
            let status = RouteStatus {
                peers: peers.iter().filter_map(name).collect(),
                withheld: reason.map(DetailedReason::fallback),
                detailed_reason: reason.and_then(DetailedReason::detail),
                announced_to,
                elsewhere: decision.is_elsewhere,
                nodes: Arc::default(),
            };
            // Most VIPs have the same status, so they share one allocation.
            let shared = known
                .get(&status)
                .cloned()
                .unwrap_or_else(|| Arc::new(status));
            known.insert(Arc::clone(&shared));
            Some(shared)
        };
        unreported
            .into_iter()
            .map(|address| (address, status(address)))
            .collect()
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let conflict = self.conflicts.first_key_value().and_then(|((_, prefix), pair)| {
            let [first, second] = pair.map(|index| self.config.advertisements().get(index).map(|one| &one.object.key));
            let text = format!("differs from the value in {} for {prefix} on this node, and the higher value is used: set the same value in both", first?.name());
            Some(Problem::new(Subject::object_of(Kind::BgpAdvertisement, second?.clone()), Cause::Invalid { text }).field("spec.localPref"))
        });
        self.config
            .problems(&self.node.labels)
            .chain(conflict)
            .collect()
    }
}
