//! Uses this host's interfaces and routes to find IPs that no Service may use, and VIPs that are on an interface by mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::ownership::{Connected, Owner};
use ferrolb_host::HostSnapshot;

use crate::layer2::link::Patterns;
use crate::layer2::link::choose::{has_node_addresses, is_candidate, leads_to_lan};
use crate::log::Abridged;
use crate::ownership::interface::View;
use crate::ownership::machine::Moved;
use crate::problem::Problem;
use crate::snapshot::Reserved;
use crate::stale::Stale;
use crate::state::State;

/// If a node has more reserved IPs (its own, gateways and so on) than this, IPs outside all pools are dropped to keep its status small.
const MAX_RESERVED_ADDRESSES: usize = 32;
/// The maximum number of VIPs that the status reports as wrongly assigned to a local interface.
const MAX_LISTED_PROBLEMS: usize = 8;

/// How long this node keeps Services from using a control-plane VIP that has moved away. By then, the VIP's new node has reserved it.
const CONTROL_PLANE_TTL: Duration = Duration::from_secs(600);

/// The interface and prefix length of one of this node's IPs.
#[derive(Debug)]
struct Assignment {
    interface: String,
    prefix: u8,
    /// The interface leads to the LAN.
    on_lan: bool,
}

/// The addresses of this machine and its networks.
#[derive(Debug, Default)]
pub(super) struct LocalAddresses {
    /// The IPs on this node's interfaces, except leftover VIPs and the IPs on a proxy's dummy interface.
    assigned: BTreeMap<IpAddr, Assignment>,
    /// Addresses that this node had before a Service got them.
    older_than_service: BTreeSet<IpAddr>,
    /// The Service IPs found on local interfaces that have already been logged.
    logged: BTreeSet<IpAddr>,
    /// The VIPs of `ferrolb control-plane`, and when this machine last had each.
    control_planes: BTreeMap<IpAddr, Duration>,
    reserved: Arc<Reserved>,
}

impl LocalAddresses {
    /// Reads this machine's IPs, subnets and gateways from its interfaces and routes.
    pub(super) fn read(
        &mut self,
        links: &HostSnapshot,
        exclude: &Patterns,
        state: &mut State,
        stale: &mut Stale,
    ) {
        self.assigned.clear();
        let mut connected = Connected::default();
        for link in links.iter().filter(|link| has_node_addresses(&link.name)) {
            for address in links.addresses(link.index) {
                if address.net.addr().is_loopback() {
                    continue;
                }
                connected.add(address.net, address.peer, address.broadcast);
                let assignment = Assignment {
                    interface: link.name.clone(),
                    prefix: address.net.prefix_len(),
                    on_lan: is_candidate(link, exclude),
                };
                self.assigned.insert(address.net.addr(), assignment);
            }
        }
        state.set_connected(connected, &mut stale.eligibility);
        let lans = links.iter().filter(|link| leads_to_lan(link, exclude));
        let subnets = lans.flat_map(|link| links.subnets(link.index)).collect();
        state.set_lan_subnets(subnets, &mut stale.eligibility);
        state.set_gateways(links.gateways(), &mut stale.eligibility);
        stale.snapshot |= self.reserve(state);
    }

    /// Records the control-plane VIPs on this host. Returns whether the set to reserve has changed.
    pub(super) fn see_control_planes(&mut self, links: &HostSnapshot, now: Duration) -> bool {
        let before = Vec::from_iter(self.control_planes.keys().copied());
        self.control_planes
            .retain(|_, seen| now < *seen + CONTROL_PLANE_TTL);
        self.control_planes
            .extend(links.control_planes().map(|(address, _)| (address, now)));
        !self.control_planes.keys().eq(&before)
    }

    /// Records which new VIPs were already on this node's interfaces before a Service got them. Skips the initial Service list (`first`),
    /// for which it is unknown whether the node or the Service had the IP first.
    pub(super) fn services_changed(&mut self, moved: &Moved, first: bool) {
        let had = |a: &&IpAddr| !first && self.assigned.contains_key(*a);
        let older = &mut self.older_than_service;
        older.extend(moved.added.iter().filter(had));
        older.retain(|a| !moved.removed.contains(a));
    }

    /// Recomputes the IPs that no Service may use, and returns true on a change. Excludes a local IP that a Service had first.
    pub(super) fn reserve(&mut self, state: &State) -> bool {
        let is_own = |a: &&IpAddr| self.older_than_service.contains(*a) || !state.is_vip(**a);
        let own = self.assigned.keys().filter(is_own);
        let own = own.map(|a| (*a, Owner::Node(state.me().to_owned())));
        let control_planes = self.control_planes.keys().map(|a| (*a, Owner::ApiServer));
        let all = state
            .gateways_and_subnet_ends()
            .chain(own)
            .chain(control_planes);
        let mut reserved: Reserved = all.filter(|(a, _)| !is_link_local(*a)).collect();
        if reserved.len() > MAX_RESERVED_ADDRESSES {
            let outside = reserved.iter().filter(|(a, _)| state.pool(**a).is_none());
            let is_used = |owner: &Owner| !matches!(owner, Owner::Network(_) | Owner::Broadcast(_));
            // To shorten the list of reserved IPs, drop network and broadcast addresses first and gateways last.
            let outside: BTreeSet<_> = outside
                .map(|(a, owner)| (is_used(owner), *owner == Owner::Gateway, *a))
                .collect();
            let excess = reserved.len() - MAX_RESERVED_ADDRESSES;
            for (.., address) in outside.into_iter().take(excess) {
                reserved.remove(&address);
            }
        }
        let changed = *self.reserved != reserved;
        if changed {
            self.reserved = Arc::new(reserved);
        }
        changed
    }

    /// The IPs that no Service may use.
    pub(super) fn reserved(&self) -> Arc<Reserved> {
        Arc::clone(&self.reserved)
    }

    /// Returns a problem for each of the first few VIPs that are wrongly assigned to a local LAN interface, and logs each such VIP once.
    pub(super) fn report(&mut self, state: &State, ownership: View<'_>) -> Vec<Problem> {
        let all = self.assigned.iter();
        let all =
            all.filter(|(a, on)| on.on_lan && state.is_vip(**a) && state.owner(**a).is_none());
        let mut new: BTreeMap<&str, BTreeSet<IpAddr>> = BTreeMap::new();
        for (address, on) in all.clone().filter(|(a, _)| !self.logged.contains(*a)) {
            new.entry(&on.interface).or_default().insert(*address);
        }
        for (interface, addresses) in new {
            tracing::warn!(
                interface,
                addresses = %Abridged(&addresses),
                "VIPs are assigned to this interface, so this node's kernel answers for them. If they belong to the node, remove them from the \
                 pool. If another load balancer left them there, remove them with `ip address del`"
            );
        }
        self.logged = all.clone().map(|(address, _)| *address).collect();
        let problem = |(address, on): (&IpAddr, &Assignment)| Problem::Carried {
            address: *address,
            prefix: on.prefix,
            interface: on.interface.clone(),
            announcer: ownership
                .owner(*address)
                .filter(|owner| *owner != ownership.members().me())
                .map(ToString::to_string),
        };
        all.take(MAX_LISTED_PROBLEMS).map(problem).collect()
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}
