//! Tracks which TCP connections must end, and when. Pure: the time is an argument.
//!
//! Conntrack keeps a translation for as long as the client sends. Once the entry is deleted, the next packet gets another endpoint, which
//! resets the connection. As with IPVS, a connection may drain for the Pod's grace period, unless the node is Down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_api::internal::PeerState;
use ferrolb_api::view::Protocol;

use super::desired::{Desired, Object};
use super::diff::{endpoint_of, object_of};
use super::lower::{Endpoint, VirtualServer};
use crate::linux::Op;
use crate::plan::FrontKey;
use crate::state::FailedEndpoints;

#[derive(Debug)]
pub(super) struct StaleFlows {
    /// The drain period for an endpoint whose Pod specifies no grace period.
    drain: Duration,
    /// The drain deadline for the TCP connections to each removed endpoint.
    deadlines: BTreeMap<(FrontKey, SocketAddr), Instant>,
    by_deadline: BTreeSet<(Instant, (FrontKey, SocketAddr))>,
}

fn find(desired: &Desired, front: FrontKey, addr: SocketAddr) -> Option<&Endpoint> {
    let all = &desired.server(&front)?.endpoints;
    all.get(all.binary_search_by_key(&addr, |e| e.addr).ok()?)
}

pub(super) fn has_left(desired: &Desired, front: FrontKey, addr: SocketAddr) -> bool {
    find(desired, front, addr).is_none_or(|e| !e.keeps_connections)
}

/// Whether an endpoint gets no new connections at a virtual server.
pub(super) fn is_withdrawn(desired: &Desired, front: FrontKey, addr: SocketAddr) -> bool {
    find(desired, front, addr).is_none_or(|e| !e.takes_new)
}

impl StaleFlows {
    pub(super) fn new(drain: Duration) -> Self {
        Self {
            drain,
            deadlines: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
        }
    }

    /// Sets drain deadlines for the TCP endpoints of `old` that have left the virtual server in `desired`.
    pub(super) fn replaced(
        &mut self,
        front: FrontKey,
        old: &VirtualServer,
        desired: &Desired,
        now: Instant,
    ) {
        let left = |e: &&Endpoint| {
            front.2 == Protocol::Tcp && e.keeps_connections && has_left(desired, front, e.addr)
        };
        for endpoint in old.endpoints.iter().filter(left) {
            // A terminating Pod has exited only once it leaves the EndpointSlices. On an unresponsive node it stays
            // listed, and may still run.
            let has_ended =
                endpoint.is_terminating && find(desired, front, endpoint.addr).is_none();
            let time = match endpoint.grace {
                _ if has_ended || desired.server(&front).is_none() => Duration::ZERO,
                Some(seconds) => Duration::from_secs(seconds.get().into()),
                None => self.drain,
            };
            self.set_deadline((front, endpoint.addr), now + time);
        }
    }

    /// Starts draining a removed endpoint whose element `op` deletes. This catches endpoints that left while the agent was down.
    pub(super) fn applied(&mut self, op: &Op, desired: &Desired, now: Instant) {
        if let Op::DelElement(_, element) = op
            && let Some(addr) = endpoint_of(element)
            && let Some(Object::Server(front @ (_, _, Protocol::Tcp))) = object_of(op)
            && !self.deadlines.contains_key(&(front, addr))
            && has_left(desired, front, addr)
        {
            self.set_deadline((front, addr), now + self.drain);
        }
    }

    fn set_deadline(&mut self, leaver: (FrontKey, SocketAddr), at: Instant) {
        if let Some(before) = self.deadlines.insert(leaver, at) {
            self.by_deadline.remove(&(before, leaver));
        }
        self.by_deadline.insert((at, leaver));
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(at, _)| *at)
    }

    /// The endpoints whose TCP connections must end now.
    pub(super) fn take_expired(
        &mut self,
        desired: &Desired,
        failed: &FailedEndpoints,
        now: Instant,
    ) -> Vec<(FrontKey, SocketAddr)> {
        if !failed.is_empty() {
            let draining = self.deadlines.keys().copied();
            let dead = draining.filter(|(_, addr)| failed.state(addr.ip()) == PeerState::Down);
            for leaver in Vec::from_iter(dead) {
                self.set_deadline(leaver, now);
            }
        }
        let mut expired = Vec::new();
        while self.next_deadline().is_some_and(|at| at <= now)
            && let Some((_, (front, addr))) = self.by_deadline.pop_first()
        {
            self.deadlines.remove(&(front, addr));
            if has_left(desired, front, addr) {
                expired.push((front, addr));
            }
        }
        expired
    }
}
