//! The subnets, point-to-point peers and broadcast addresses derived from a host's interface addresses (ip-address(8)).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

/// The networks to which a machine is connected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Connected {
    /// The directly connected subnets.
    pub subnets: BTreeSet<IpNet>,
    /// The remote ends of point-to-point links.
    pub peers: BTreeSet<IpAddr>,
    /// The configured broadcast addresses, each with its subnet. A broadcast address need not be the subnet's last IP.
    pub broadcasts: BTreeMap<IpAddr, IpNet>,
}

impl Connected {
    /// Records an interface address. With a `peer`, the prefix length applies to the peer's network.
    pub fn add(&mut self, own: IpNet, peer: Option<IpAddr>, broadcast: Option<IpAddr>) {
        let far = peer.and_then(|peer| IpNet::new(peer, own.prefix_len()).ok());
        let subnet = far.unwrap_or(own).trunc();
        self.subnets.insert(subnet);
        self.peers.extend(peer);
        // Some tools configure a /32 as its own broadcast address.
        let broadcast = broadcast.filter(|addr| *addr != own.addr());
        self.broadcasts.extend(broadcast.map(|addr| (addr, subnet)));
    }
}
