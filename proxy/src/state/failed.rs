//! Finds the endpoint IPs on failed nodes. Connections outlive their endpoint's removal, so recently removed endpoints are included.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::internal::PeerState;
use ferrolb_api::view::Endpoint;

/// At least this many removed endpoints are remembered, so that their connections can be ended if their node fails. Connections to a
/// forgotten endpoint end only after its termination grace period.
const MIN_REMOVED_ENDPOINTS: usize = 1024;

#[derive(Debug, Clone, Default)]
pub(crate) struct FailedEndpoints {
    states: BTreeMap<IpAddr, PeerState>,
    /// The recently removed endpoints by IP, in two generations so that old entries can be dropped in bulk. The older one is first.
    removed: [BTreeMap<IpAddr, Endpoint>; 2],
}

impl FailedEndpoints {
    /// The liveness state of the node that has or had this endpoint IP.
    pub(crate) fn state(&self, ip: IpAddr) -> PeerState {
        self.states.get(&ip).copied().unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Recomputes the liveness of all endpoint IPs after a node's liveness has changed.
    pub(super) fn rebuild<'a>(
        &mut self,
        listed: impl Iterator<Item = &'a Endpoint>,
        state_of: impl Fn(&Endpoint) -> PeerState,
    ) {
        let removed = self.removed.iter().flatten();
        self.states = removed.map(|(ip, e)| (*ip, state_of(e))).collect();
        self.states.retain(|_, state| *state != PeerState::Up);
        listed.for_each(|e| self.set(e.address, state_of(e)));
    }

    /// Applies the change of one EndpointSlice.
    pub(super) fn replace(
        &mut self,
        old: &[Endpoint],
        new: &[Endpoint],
        state_of: impl Fn(&Endpoint) -> PeerState,
    ) {
        new.iter().for_each(|e| self.set(e.address, state_of(e)));
        let listed = BTreeSet::from_iter(new.iter().map(|e| e.address));
        let [older, newer] = &mut self.removed;
        for endpoint in old.iter().filter(|e| !listed.contains(&e.address)) {
            if newer.len() >= MIN_REMOVED_ENDPOINTS {
                *older = std::mem::take(newer);
            }
            newer.insert(endpoint.address, endpoint.clone());
        }
    }

    fn set(&mut self, ip: IpAddr, state: PeerState) {
        if state == PeerState::Up {
            self.states.remove(&ip);
        } else {
            self.states.insert(ip, state);
        }
    }
}
