//! Reports the bridges of this node whose br_netfilter setting breaks Services. Pure.

use ferrolb_api::Family;
use ferrolb_api::problem::{Problem, kinds};
use ipnet::IpNet;

use super::ranges::{bridged_ranges, is_lan};
use crate::snapshot::proxy_problem;
use crate::state::State;
use crate::surroundings::Bridge;

/// The sysctl that passes bridged packets of `family` to netfilter.
fn netfilter_sysctl(family: Family) -> &'static str {
    if family == Family::V4 {
        "net.bridge.bridge-nf-call-iptables"
    } else {
        "net.bridge.bridge-nf-call-ip6tables"
    }
}

/// Reports pods on one bridge that cannot reach each other through a Service, because the bridged replies bypass netfilter.
pub(crate) fn unfiltered_pod_bridge(state: &State, bridged_pods: bool) -> Option<Problem> {
    if bridged_pods {
        let text = "--bridged-pods has no effect, because this node has no bridge for pods and its Node has no podCIDR: remove the flag";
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
    let sysctl = netfilter_sysctl(family);
    let text = format!(
        "pods on the bridge {} get no answer from a Service whose endpoint is on the same bridge: load br_netfilter and set \
         {sysctl}=1, or start the agent with --bridged-pods",
        name.as_str()
    );
    (!state.proxy().masquerade_all).then(|| proxy_problem(kinds::UNFILTERED_BRIDGE, &text))
}

/// Reports a bridge to the LAN that has br_netfilter on. A bridge never sends a frame back through the port at which it arrived, so it
/// drops packets that are translated to a host on that LAN: with nftables the request, and with IPVS the reply. Pods behind a tunnel are
/// not affected.
pub(crate) fn filtered_lan(state: &State) -> Option<Problem> {
    let is_filtered = |bridge: &Bridge| is_lan(state, bridge) && !bridge.filtered.is_empty();
    let (name, bridge) = state
        .bridges()
        .iter()
        .find(|(_, bridge)| is_filtered(bridge))?;
    let disable = |family: &Family| format!("{}=0", netfilter_sysctl(*family));
    let sysctls = Vec::from_iter(bridge.filtered.iter().map(disable)).join(" and ");
    let text = format!(
        "clients get no answer from endpoints on other nodes, because br_netfilter drops packets that enter and leave through the bridge \
         {}. Use direct forwarding or externalTrafficPolicy Local, or set {sysctls}",
        name.as_str()
    );
    let has_tunnel = state.links().any(|(_, link)| link.tunnel);
    (!has_tunnel).then(|| proxy_problem(kinds::FILTERED_BRIDGE, &text))
}
