//! Addresses that may not become ClusterIPs in standalone mode.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::ownership::Owner;

use super::index::Index;
use crate::state::State;

/// The IPs that cannot be ClusterIPs because they have another use.
pub(super) struct Exclusions<'a> {
    state: &'a State,
    /// The assigned VIPs.
    index: &'a Index,
    /// VIPs that are temporarily out of `index` while their Services are being reallocated.
    moving: BTreeSet<IpAddr>,
}

impl<'a> Exclusions<'a> {
    pub(super) fn new(state: &'a State, index: &'a Index, moving: BTreeSet<IpAddr>) -> Self {
        Self {
            state,
            index,
            moving,
        }
    }

    /// Why `ip` cannot be a ClusterIP, as a "which ..." clause for error messages. `None` if `ip` is allowed.
    pub(super) fn refusal(&self, ip: IpAddr) -> Option<String> {
        let cidrs = &self.state.settings().service_cidrs;
        // If no Service CIDR is configured, an API server assigned the ClusterIP, so accept it.
        if cidrs.is_empty() {
            return None;
        }
        let within = cidrs.iter().any(|cidr| cidr.contains(&ip));
        let pool = self.state.pools().containing(ip);
        if let Some(pool) = pool.filter(|_| !within) {
            let name = pool.key.name();
            return Some(format!(
                "which is in pool {name}, a pool of load-balancer IPs"
            ));
        }
        if let Some(owner) = self.user(ip) {
            return Some(format!("which belongs to {owner}"));
        }
        // Refuse a ClusterIP outside the Service CIDRs but in a node subnet: a LAN host may use it, and ClusterIPs are not probed.
        if !within && let Some(net) = self.state.ownership().found_subnet(ip) {
            return Some(format!(
                "which is in the node subnet {net}, where a host may be using it"
            ));
        }
        // Private IPs are allowed, because manifests exported from another cluster use that cluster's Service CIDR.
        if !within && !is_private(ip) {
            return Some("which is a public IP outside --service-cidr".to_owned());
        }
        let held = self.is_load_balancer_address(ip);
        held.then(|| "which is a Service's load-balancer IP".to_owned())
    }

    pub(super) fn is_load_balancer_address(&self, ip: IpAddr) -> bool {
        self.moving.contains(&ip) || self.index.holds(ip)
    }

    /// Checks whether `ip`, within a Service CIDR, may be auto-assigned as a ClusterIP. The error is the last IP to skip. If the Service
    /// CIDRs are only defaults, pool ranges are excluded, and with `spare` so are node subnets and pod CIDRs.
    pub(super) fn check(&self, ip: IpAddr, spare: bool) -> Result<(), IpAddr> {
        if self.are_assumed() {
            let ownership = self.state.ownership();
            let net = || ownership.found_subnet(ip).or(ownership.pod_range(ip));
            let end = self.state.pools().end_of_range(ip);
            let end = end.or_else(|| Some(spare.then(net)??.broadcast()));
            let external = || ownership.external(ip).next().map(|_| ip);
            end.or_else(external).map_or(Ok(()), Err)?;
        }
        if self.is_load_balancer_address(ip) || self.user(ip).is_some() {
            Err(ip)
        } else {
            Ok(())
        }
    }

    /// Whether the Service CIDRs are defaults rather than configured.
    pub(super) fn are_assumed(&self) -> bool {
        self.state.settings().service_cidrs_are_assumed
    }

    /// The node, host or pod that uses `ip`. If `ip` became a ClusterIP, every node would intercept that owner's traffic.
    fn user(&self, ip: IpAddr) -> Option<Owner> {
        let uses = |owner: &Owner| match owner {
            Owner::Node(_) | Owner::ApiServer | Owner::Interface => true,
            Owner::Gateway | Owner::Peer | Owner::Host(_) => true,
            Owner::Pod(_) | Owner::Endpoint(_) | Owner::Network(_) | Owner::Broadcast(_) => true,
            Owner::ClusterIp(_) | Owner::ServiceRange(_) | Owner::PodRange(_) => false,
            Owner::LoadBalancer(_) | Owner::Reserved(_) | Owner::Previous | Owner::External(_) => {
                false
            }
        };
        self.state.ownership().owners(ip).find(uses)
    }
}

/// Whether an address is for private use (RFC 1918, RFC 6598, RFC 4193), as all ClusterIPs are.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(a) => a.is_private() || matches!(a.octets(), [100, 64..=127, ..]),
        IpAddr::V6(a) => a.is_unique_local(),
    }
}
