//! IP owners derived from this host's interfaces and routes.

use std::collections::BTreeSet;
use std::mem;
use std::net::IpAddr;

use ipnet::IpNet;

use super::connected::Connected;
use super::owner::{Owner, Place};

/// This host's IPs, gateways and subnets. Each setter returns the IPs and CIDRs that the update affects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct LocalNetwork {
    interfaces: BTreeSet<IpAddr>,
    gateways: BTreeSet<IpAddr>,
    connected: Connected,
}

impl LocalNetwork {
    /// The uses of `addr` that this host's interfaces and routes reveal, such as gateway or broadcast address, in order of precedence.
    pub(super) fn owners(&self, addr: IpAddr) -> impl Iterator<Item = Owner> + use<> {
        let owners = [
            self.gateways.contains(&addr).then_some(Owner::Gateway),
            self.connected.peers.contains(&addr).then_some(Owner::Peer),
            self.interfaces.contains(&addr).then_some(Owner::Interface),
            self.subnet_end(addr),
        ];
        owners.into_iter().flatten()
    }

    pub(super) fn interfaces(&self) -> impl Iterator<Item = IpAddr> {
        self.interfaces.iter().copied()
    }

    /// Every IP that this host's interfaces and routes show to be in use.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let gateways = self.gateways.iter().copied();
        gateways.chain(self.interfaces()).chain(self.link_ends())
    }

    /// The on-link gateways, each subnet's network and broadcast addresses, and the point-to-point peers.
    pub(super) fn on_link(&self) -> BTreeSet<IpAddr> {
        let near = |addr: &IpAddr| self.connected.subnets.iter().any(|net| net.contains(addr));
        let gateways = self.gateways.iter().copied().filter(near);
        gateways.chain(self.link_ends()).collect()
    }

    pub(super) fn set_interfaces(&mut self, addresses: BTreeSet<IpAddr>) -> Vec<Place> {
        replace(&mut self.interfaces, addresses, Place::Address)
    }

    pub(super) fn set_gateways(&mut self, gateways: BTreeSet<IpAddr>) -> Vec<Place> {
        replace(&mut self.gateways, gateways, Place::Address)
    }

    pub(super) fn set_subnets(&mut self, subnets: BTreeSet<IpNet>) -> Vec<Place> {
        replace(&mut self.connected.subnets, subnets, Place::Range)
    }

    pub(super) fn set_connected(&mut self, new: Connected) -> Vec<Place> {
        let mut places = self.set_subnets(new.subnets);
        places.extend(replace(
            &mut self.connected.peers,
            new.peers,
            Place::Address,
        ));
        let old = mem::replace(&mut self.connected.broadcasts, new.broadcasts);
        let new = &self.connected.broadcasts;
        let both = old.keys().chain(new.keys());
        let changed = both.filter(|addr| old.get(addr) != new.get(addr));
        places.extend(changed.copied().map(Place::Address));
        places
    }

    fn link_ends(&self) -> impl Iterator<Item = IpAddr> {
        let Connected {
            subnets,
            peers,
            broadcasts,
        } = &self.connected;
        let ends = subnets
            .iter()
            .flat_map(|net| [net.network(), net.broadcast()]);
        ends.chain(broadcasts.keys().chain(peers).copied())
    }

    /// Classifies `addr` as a local subnet's network or broadcast address, if it is one. Subnets of one or two IPs have neither (RFC 3021).
    fn subnet_end(&self, addr: IpAddr) -> Option<Owner> {
        if let Some(net) = self.connected.broadcasts.get(&addr) {
            return Some(Owner::Broadcast(*net));
        }
        let roomy = |net: &&IpNet| net.prefix_len() + 1 < net.max_prefix_len();
        let mut subnets = self.connected.subnets.iter().filter(roomy);
        subnets.find_map(|net| match net {
            _ if addr == net.network() => Some(Owner::Network(net.trunc())),
            IpNet::V4(v4) if addr == v4.broadcast() => Some(Owner::Broadcast(net.trunc())),
            _ => None,
        })
    }
}

fn replace<T: Ord + Copy>(
    set: &mut BTreeSet<T>,
    new: BTreeSet<T>,
    place: fn(T) -> Place,
) -> Vec<Place> {
    let old = mem::replace(set, new);
    old.symmetric_difference(set).copied().map(place).collect()
}
