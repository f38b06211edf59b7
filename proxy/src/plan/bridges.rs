//! Reports the bridges of this node whose br_netfilter setting breaks Services. Pure.

use ferrolb_api::Family;
use ferrolb_api::problem::{Problem, kinds};
use ipnet::IpNet;

use super::ranges::{bridged_ranges, is_lan};
use crate::snapshot::proxy_problem;
use crate::state::State;
use crate::surroundings::Bridge;

/// Reports pods on one bridge that cannot reach each other through a Service, because the bridged replies bypass netfilter.
pub(crate) fn unserved_pods(state: &State, bridged_pods: bool) -> Option<Problem> {
    if bridged_pods {
        let text = "--bridged-pods has no effect, because this node has no bridge for pods and its Node has no podCIDR: leave it out";
        let is_idle = Family::ALL
            .iter()
            .all(|family| bridged_ranges(state, *family).is_empty());
        return is_idle.then(|| proxy_problem(kinds::NO_EFFECT, text));
    }
    let nodes = state
        .own_node()
        .into_iter()
        .flat_map(|node| &node.pod_cidrs);
    let ranges = Vec::from_iter(state.proxy().cluster_cidrs.iter().chain(nodes));
    let has_pods = |net: &&IpNet| ranges.iter().any(|range| range.contains(&net.addr()));
    let (name, family) = state.bridges().iter().find_map(|(name, bridge)| {
        let mut families = bridge
            .subnets
            .iter()
            .filter(has_pods)
            .map(|net| Family::of(net.addr()));
        Some((
            name,
            families.find(|family| !bridge.filtered.contains(family))?,
        ))
    })?;
    let tables = if family == Family::V4 {
        "iptables"
    } else {
        "ip6tables"
    };
    let text = format!(
        "pods on the bridge {} get no answer from a Service whose endpoint is on the same bridge: load br_netfilter and set \
         net.bridge.bridge-nf-call-{tables}=1, or start the agent with --bridged-pods",
        name.as_str()
    );
    (!state.proxy().masquerade_all).then(|| proxy_problem(kinds::UNFILTERED_BRIDGE, &text))
}

/// Reports a bridge to the LAN that has br_netfilter on. A bridge never sends a frame back through the port at which it arrived, so it
/// drops packets that are translated to a host on that LAN: with nftables the request, and with IPVS the reply. Pods behind a tunnel are
/// not affected.
pub(crate) fn filtered_lan(state: &State) -> Option<Problem> {
    let is_filtered = |bridge: &Bridge| is_lan(state, bridge) && !bridge.filtered.is_empty();
    let (name, _) = state
        .bridges()
        .iter()
        .find(|(_, bridge)| is_filtered(bridge))?;
    let text = format!(
        "clients get no answer from endpoints on other nodes, because br_netfilter drops what comes in and goes out through the bridge {}. \
         Use direct forwarding or externalTrafficPolicy Local, or set net.bridge.bridge-nf-call-iptables=0",
        name.as_str()
    );
    let has_tunnel = state.links().any(|(_, link)| link.tunnel);
    (!has_tunnel).then(|| proxy_problem(kinds::FILTERED_BRIDGE, &text))
}
