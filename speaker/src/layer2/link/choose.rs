//! On which interfaces a VIP is announced.
//!
//! An interface qualifies if all of this is true:
//! - its carrier is up and ARP works on it (broadcast, not NOARP, an Ethernet address);
//! - it is not a loopback interface and not a port of a bridge or bond (the master announces instead);
//! - its name is not that of a software interface;
//! - the advertisements allow it.
//!
//! If some qualifying interfaces are on the VIP's subnet, only those announce it. If the interface on its subnet is down, none does: the
//! others lead to other networks, unless the hellos show otherwise. If there is no such interface, all do: pools outside every node's
//! subnet are common in routed LANs, and MetalLB announces them the same way. An IPv6 address needs an interface that has one itself, if
//! only a link-local one: elsewhere the kernel does not speak IPv6.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_host::{HostSnapshot, Link};

/// Name prefixes of interfaces that lead to containers and not to the LAN. MetalLB installs with the same list.
pub const SOFTWARE: [&str; 13] = [
    "docker",
    "cbr",
    "dummy",
    "virbr",
    "lxcbr",
    "veth",
    "cali",
    "tunl",
    "flannel",
    "kube-ipvs",
    "cni",
    "nodelocaldns",
    "lxc",
];

/// Name prefixes of interfaces on which proxies and DNS caches put the Service IPs: kube-proxy and ferrolb `kube-ipvs0`, kube-router
/// `kube-dummy-if`.
const SERVICE_INTERFACES: [&str; 2] = ["kube-", "nodelocaldns"];

/// Whether the addresses of the interface with this name are the node's, and not those of Services.
pub(crate) fn has_node_addresses(interface: &str) -> bool {
    !SERVICE_INTERFACES.iter().any(|p| interface.starts_with(p))
}

/// Name prefixes of the interfaces that are never used for announcements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Patterns(Vec<String>);

impl Default for Patterns {
    fn default() -> Self {
        Self(SOFTWARE.map(str::to_owned).to_vec())
    }
}

impl Patterns {
    /// Custom patterns that replace the default list.
    pub fn new(prefixes: impl IntoIterator<Item = String>) -> Self {
        Self(prefixes.into_iter().filter(|p| !p.is_empty()).collect())
    }

    /// Whether an interface with this name is excluded.
    pub fn excludes(&self, name: &str) -> bool {
        self.0.iter().any(|p| name.starts_with(p.as_str()))
    }
}

/// Whether the speaker listens and sends on an interface at all.
pub fn is_candidate(link: &Link, patterns: &Patterns) -> bool {
    link.up && leads_to_lan(link, patterns)
}

/// Whether the speaker would use the interface if it were up.
pub fn leads_to_lan(link: &Link, patterns: &Patterns) -> bool {
    link.arp
        && link.mac.is_some()
        && !link.loopback
        && link.master.is_none()
        && !patterns.excludes(&link.name)
}

/// The interfaces on which the speaker listens and sends, in index order.
pub fn candidates<'a>(
    links: &'a HostSnapshot,
    patterns: &'a Patterns,
) -> impl Iterator<Item = &'a Link> {
    links.iter().filter(|l| is_candidate(l, patterns))
}

/// The interfaces that announce `addr`, by index; empty if none can. `allowed` holds interface names; `None` allows all.
pub fn choose(
    links: &HostSnapshot,
    patterns: &Patterns,
    addr: IpAddr,
    allowed: Option<&BTreeSet<String>>,
) -> BTreeSet<u32> {
    let on_subnet = |link: &&Link| {
        let mut subnets = links.subnets(link.index);
        subnets.any(|net| net.prefix_len() < net.max_prefix_len() && net.contains(&addr))
    };
    let all = links
        .iter()
        .filter(|l| leads_to_lan(l, patterns))
        .filter(|l| allowed.is_none_or(|names| names.contains(&l.name)));
    let (near, far): (Vec<&Link>, Vec<&Link>) = all.partition(on_subnet);
    let chosen = if near.is_empty() { far } else { near };
    let usable = chosen
        .into_iter()
        .filter(|l| l.up && has_family(links, l, addr));
    usable.map(|l| l.index).collect()
}

/// Whether the IP family of `addr` is enabled on an interface.
pub(crate) fn has_family(links: &HostSnapshot, link: &Link, addr: IpAddr) -> bool {
    let mut own = links.addresses(link.index);
    addr.is_ipv4() || own.any(|a| a.net.addr().is_ipv6())
}

/// The interface for node-to-node traffic, if it is down. `own` is this node's IP, which the interface may have lost with its carrier.
pub(crate) fn without_carrier(links: &HostSnapshot, own: Option<IpAddr>) -> Option<&Link> {
    let own = own?;
    let has_it = |link: &&Link| links.addresses(link.index).any(|a| a.net.addr() == own);
    let had_it = |link: &&Link| links.subnets(link.index).any(|net| net.contains(&own));
    let mut down = links.iter().filter(|link| !link.up);
    if links.iter().any(|link| has_it(&link)) {
        down.find(has_it)
    } else {
        down.find(had_it)
    }
}
