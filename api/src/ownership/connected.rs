//! What the addresses of a machine's interfaces say about other addresses (ip-address(8)).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

/// The networks to which a machine is connected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Connected {
    /// Its subnets.
    pub subnets: BTreeSet<IpNet>,
    /// The other ends of its point-to-point links.
    pub peers: BTreeSet<IpAddr>,
    /// The broadcast addresses that it was given, each with its subnet. One need not be the last address there.
    pub broadcasts: BTreeMap<IpAddr, IpNet>,
}

impl Connected {
    /// Takes in an address of an interface. If it has a peer, the prefix is that of the peer's network.
    pub fn add(&mut self, own: IpNet, peer: Option<IpAddr>, broadcast: Option<IpAddr>) {
        let far = peer.and_then(|peer| IpNet::new(peer, own.prefix_len()).ok());
        let subnet = far.unwrap_or(own).trunc();
        self.subnets.insert(subnet);
        self.peers.extend(peer);
        // Some tools name a single address as its own broadcast address.
        let broadcast = broadcast.filter(|addr| *addr != own.addr());
        self.broadcasts.extend(broadcast.map(|addr| (addr, subnet)));
    }
}
