//! The pod CIDRs and Service CIDRs, which apply to all Services.

use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::proxy_config::{DetectLocal, InterfaceName};
use ipnet::IpNet;

use crate::config::Config;
use crate::state::State;
use crate::surroundings::{Bridge, Link};

/// The CIDRs and interfaces that classify the traffic of one IP family. No list has overlapping CIDRs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FamilyRanges {
    /// The Service CIDRs, and the prefixes that this node announces by BGP. Connections to unallocated IPs in these ranges are rejected.
    pub services: Vec<IpNet>,
    /// The source CIDRs that are treated as local pods and reach all endpoints: this node's pod CIDRs, or the whole cluster's.
    pub pods: Vec<IpNet>,
    /// The CIDRs that may contain this node's pods: the Node's `podCIDRs` if the CNI plugin uses them, and otherwise the same as `pods`.
    pub node: Vec<IpNet>,
    /// The source CIDRs that count as pods anywhere in the cluster.
    pub cluster: Vec<IpNet>,
    /// The interfaces through which traffic from this node's pods arrives. `None` unless `detectLocalMode` recognises pods by interface.
    pub interfaces: Option<Interfaces>,
    /// Interfaces through which the traffic of other nodes and their pods arrives.
    pub far: Vec<InterfaceName>,
    /// The CIDRs of pods on one bridge whose traffic does not pass netfilter. Service connections between them are masqueraded.
    pub bridged: Vec<IpNet>,
    /// The bridges of this node, each with the MAC addresses that the node has on it.
    pub bridges: Vec<(InterfaceName, Vec<[u8; 6]>)>,
}

/// Matches interfaces by name or by name prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interfaces {
    /// The interface with exactly this name.
    Named(InterfaceName),
    /// All interfaces with this name prefix.
    Beginning(InterfaceName),
}

/// Whether a bridge has the node's own address, and so leads to the LAN.
pub(super) fn is_lan(state: &State, bridge: &Bridge) -> bool {
    bridge
        .subnets
        .iter()
        .any(|net| state.is_own_address(net.addr()))
}

/// The pod CIDRs to which `--bridged-pods` applies: the Node's `podCIDRs`, or else the subnets of the bridges that are not on a LAN.
pub(super) fn bridged_ranges(state: &State, family: Family) -> Vec<IpNet> {
    let own = state
        .own_node()
        .into_iter()
        .flat_map(|node| &node.pod_cidrs);
    let own = merged(own.copied(), family);
    let bridges = state
        .bridges()
        .values()
        .filter(|bridge| !is_lan(state, bridge));
    if own.is_empty() {
        merged(
            bridges.flat_map(|bridge| bridge.subnets.iter().copied()),
            family,
        )
    } else {
        own
    }
}

/// Computes the pod and Service CIDRs of an IP family.
///
/// `detectLocalMode` determines how pod traffic is recognised. In the interface modes, no CIDR identifies pods. With `NodeCIDR`, sources in
/// this node's `podCIDRs` are local pods, and all other sources are external.
///
/// With `ClusterCIDR`, or if the Node has no `podCIDRs`, `clusterCIDR` identifies pods, as in kube-proxy. Without `clusterCIDR`, no
/// connection to a ClusterIP is masqueraded, as with kube-proxy's no-op detector, because a CNI plugin may allocate pod IPs outside the
/// Node's `podCIDRs`. A source inside `podCIDRs` still reaches all endpoints.
pub fn ranges(state: &State, config: &Config, family: Family) -> FamilyRanges {
    let configured = merged(state.proxy().cluster_cidrs.iter().copied(), family);
    let own_node = state.own_node().into_iter();
    let own = merged(own_node.flat_map(|n| n.pod_cidrs.iter().copied()), family);
    let bridged = if config.bridged_pods {
        bridged_ranges(state, family)
    } else {
        Vec::new()
    };
    let by_ranges = || {
        if configured.is_empty() {
            (own.clone(), vec![everything(family)])
        } else {
            (configured.clone(), configured)
        }
    };
    let nowhere = || (Vec::new(), Vec::new());
    let ((pods, cluster), interfaces) = match state.proxy().detect_local {
        DetectLocal::BridgeInterface(name) => (nowhere(), Some(Interfaces::Named(name))),
        DetectLocal::InterfaceNamePrefix(name) => (nowhere(), Some(Interfaces::Beginning(name))),
        DetectLocal::NodeCidr if !own.is_empty() => ((own.clone(), own.clone()), None),
        DetectLocal::NodeCidr | DetectLocal::ClusterCidr => (by_ranges(), None),
    };
    FamilyRanges {
        services: merged(
            state
                .ownership()
                .service_ranges()
                .into_iter()
                .chain(state.aggregates()),
            family,
        ),
        node: if is_used(state, &own) {
            own
        } else {
            pods.clone()
        },
        cluster,
        far: far(state),
        pods,
        interfaces,
        bridged,
        bridges: state
            .bridges()
            .iter()
            .map(|(name, bridge)| (*name, bridge.macs.clone()))
            .collect(),
    }
}

/// Whether the CNI plugin allocates pod IPs from `ranges`. If so, a local interface has the pods' gateway IP in one of the ranges.
fn is_used(state: &State, ranges: &[IpNet]) -> bool {
    let links = state.links().filter(|(_, link)| !link.tunnel);
    let mut addresses = links.flat_map(|(_, link)| &link.addresses);
    addresses.any(|address| ranges.iter().any(|range| range.contains(address)))
}

/// The interfaces that receive traffic from other nodes: tunnels, and interfaces with a node IP but no IP in a pod CIDR.
fn far(state: &State) -> Vec<InterfaceName> {
    let nodes = state.nodes().flat_map(|n| &n.pod_cidrs);
    let pods: Vec<&IpNet> = state.proxy().cluster_cidrs.iter().chain(nodes).collect();
    let pod = |a: &IpAddr| pods.iter().any(|range| range.contains(a));
    let of_node = |link: &Link| {
        let mut own = link.addresses.iter();
        own.any(|a| state.is_own_address(*a)) && !link.addresses.iter().any(pod)
    };
    let far = |(_, link): &(&InterfaceName, &Link)| link.tunnel || of_node(link);
    state.links().filter(far).map(|(name, _)| *name).collect()
}

/// Merges the CIDRs in `nets` that belong to `family` into a list without overlaps.
pub(crate) fn merged(nets: impl Iterator<Item = IpNet>, family: Family) -> Vec<IpNet> {
    let own: Vec<IpNet> = nets
        .filter(|n| Family::of(n.addr()) == family)
        .map(|n| n.trunc())
        .collect();
    IpNet::aggregate(&own)
}

fn everything(family: Family) -> IpNet {
    match family {
        Family::V4 => IpNet::V4(ipnet::Ipv4Net::default()),
        Family::V6 => IpNet::V6(ipnet::Ipv6Net::default()),
    }
}
