//! The inputs of the search for a VIP: current assignments, pools, and IPs in use outside this load balancer.

use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::ownership::Owner;

use super::cluster::ClusterIps;
use super::cooldown::Cooldowns;
use super::index::Index;
use crate::pool::sharing::Terms;
use crate::state::State;

/// A read-only view of the allocator's state, for VIP searches.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    index: &'a Index,
    cluster: &'a ClusterIps,
    cooldowns: &'a Cooldowns,
    state: &'a State,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        state: &'a State,
        index: &'a Index,
        cluster: &'a ClusterIps,
        cooldowns: &'a Cooldowns,
    ) -> Self {
        Self {
            index,
            cluster,
            cooldowns,
            state,
        }
    }

    pub(super) fn state(&self) -> &'a State {
        self.state
    }

    pub(super) fn index(&self) -> &'a Index {
        self.index
    }

    /// The first unassigned IP in `range` that is still in its reuse delay.
    pub(super) fn first_delayed(&self, range: &AddressRange) -> Option<IpAddr> {
        self.cooldowns
            .within(range)
            .find(|ip| !self.index.holds(*ip))
    }

    /// The conflicting user (such as a node or LAN host) that prevents automatic assignment of `ip` to the Service. Another Service that
    /// lists `ip` in `externalIPs` is no obstacle if the two may share it.
    pub(super) fn bars(&self, ip: IpAddr, key: &ObjectKey, terms: &Terms) -> Option<Owner> {
        let shares = |other: &ObjectKey| {
            let other = self.state.services().get(other);
            other.is_some_and(|s| terms.clash(&Terms::of(s)).is_none())
        };
        let mut owners = self.owners(ip, key);
        let owner = owners.find(|o| !matches!(o, Owner::External(other) if shares(other)));
        let owner = owner.or_else(|| self.reserved(ip, key));
        owner.or_else(|| self.cluster_ip(ip))
    }

    /// The existing users of `ip` that prevent assigning it to the Service. If a pool offers a node's own IP as a VIP, only other Services'
    /// `externalIPs` count, so that the node and its hostNetwork pods do not block that VIP.
    fn owners(&self, ip: IpAddr, key: &ObjectKey) -> impl Iterator<Item = Owner> {
        let owners = self.state.ownership().bars(ip, key);
        owners.filter(move |owner| matches!(owner, Owner::External(_)) || !self.state.is_lent(ip))
    }

    /// Returns a conflict if a pool reserves `ip` for a Service other than `key`, or if another Service released `ip` too recently.
    fn reserved(&self, ip: IpAddr, key: &ObjectKey) -> Option<Owner> {
        let reserved = self.state.pools().reserved(ip);
        if self.cooldowns.bars(ip, key) && !self.index.holds(ip) && reserved.is_none() {
            return Some(Owner::Previous);
        }
        let services = reserved?;
        let other = services.first().filter(|_| !services.contains(key));
        other.cloned().map(Owner::Reserved)
    }

    /// The conflicting user that blocks the Service's explicit request for `ip`. `externalIPs` do not block a request: any tenant can set
    /// them, whereas the administrator controls the pool.
    pub(super) fn refuses(&self, ip: IpAddr, key: &ObjectKey) -> Option<Owner> {
        let mut owners = self.owners(ip, key);
        let owner = owners.find(|o| !matches!(o, Owner::External(_)));
        let owner = owner.or_else(|| self.reserved(ip, key));
        owner.or_else(|| self.cluster_ip(ip))
    }

    /// The node, host or other user of a requested IP outside all pools, for the error message. Endpoint IPs are ignored, because the
    /// message would have to follow every EndpointSlice change.
    pub(super) fn outside(&self, ip: IpAddr) -> Option<Owner> {
        let mut owners = self.state.ownership().owners(ip);
        let owner = owners.find(|o| !matches!(o, Owner::External(_) | Owner::Endpoint(_)));
        owner.or_else(|| self.cluster_ip(ip))
    }

    /// The conflicting user, such as a node, that forces a Service to give up its VIP `ip`.
    pub(super) fn evicts(&self, ip: IpAddr) -> Option<Owner> {
        let owner = self.state.ownership().evicts(ip);
        let owner = owner.filter(|_| !self.state.is_lent(ip));
        let owner =
            owner.filter(|o| !(matches!(o, Owner::Host(_)) && self.state.is_established(ip)));
        owner.or_else(|| self.cluster_ip(ip))
    }

    fn cluster_ip(&self, ip: IpAddr) -> Option<Owner> {
        self.cluster.holder(ip).cloned().map(Owner::ClusterIp)
    }
}
