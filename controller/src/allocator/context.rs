//! What the search for an address looks at: which Service holds which address here, the pools, and the owners of addresses
//! outside this load balancer.

use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::ownership::Owner;

use super::cluster::ClusterIps;
use super::cooldown::Cooldowns;
use super::index::Index;
use crate::pool::sharing::Terms;
use crate::state::State;

/// What every search looks at.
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

    /// The first address of a range that only its reuse delay keeps from being free.
    pub(super) fn first_delayed(&self, range: &AddressRange) -> Option<IpAddr> {
        self.cooldowns
            .within(range)
            .find(|ip| !self.index.holds(*ip))
    }

    /// The owner that keeps the address from a Service that asks for no particular one. A Service that lists it as external
    /// address is no obstacle if the two may share it.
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

    /// The owners that bar a Service from an address. For a lent address only externalIPs count, because the lending machine also appears
    /// as a host and as its pods with hostNetwork.
    fn owners(&self, ip: IpAddr, key: &ObjectKey) -> impl Iterator<Item = Owner> {
        let owners = self.state.ownership().bars(ip, key);
        owners.filter(move |owner| matches!(owner, Owner::External(_)) || !self.state.is_lent(ip))
    }

    /// The Service for which a pool keeps the address, if that is another one.
    fn reserved(&self, ip: IpAddr, key: &ObjectKey) -> Option<Owner> {
        let reserved = self.state.pools().reserved(ip);
        if self.cooldowns.bars(ip, key) && !self.index.holds(ip) && reserved.is_none() {
            return Some(Owner::Previous);
        }
        let services = reserved?;
        let other = services.first().filter(|_| !services.contains(key));
        other.cloned().map(Owner::Reserved)
    }

    /// The owner that keeps the address from a Service that asks for this one. External addresses do not: any tenant may list one,
    /// and the pool is the administrator's.
    pub(super) fn refuses(&self, ip: IpAddr, key: &ObjectKey) -> Option<Owner> {
        let mut owners = self.owners(ip, key);
        let owner = owners.find(|o| !matches!(o, Owner::External(_)));
        let owner = owner.or_else(|| self.reserved(ip, key));
        owner.or_else(|| self.cluster_ip(ip))
    }

    /// The owner of an address that is in no pool. EndpointSlices are left out: they change all the time, and the message about a request
    /// would have to follow each of them.
    pub(super) fn outside(&self, ip: IpAddr) -> Option<Owner> {
        let mut owners = self.state.ownership().owners(ip);
        let owner = owners.find(|o| !matches!(o, Owner::External(_) | Owner::Endpoint(_)));
        owner.or_else(|| self.cluster_ip(ip))
    }

    /// The owner that takes the address from a Service that has it.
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
