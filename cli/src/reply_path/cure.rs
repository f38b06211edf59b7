//! Builds the shell commands that route replies out of the ingress interface. Pure.

use std::net::IpAddr;

use ferrolb_host::Link;
use ferrolb_host::route::Route;
use ipnet::IpNet;

/// A placeholder for the router's IP in suggested `ip route` commands. This host's gateways may be other nodes, so none is assumed.
pub(super) const ROUTER: &str = "ROUTER";

/// The base number of the suggested routing tables. The interface index is added, so that each interface has its own table.
const FIRST_TABLE: u32 = 7000;

/// The firewall mark bits that the suggested commands use. Calico, Cilium and kube-proxy use higher ones.
pub(super) const MARK_MASK: u32 = 0xff;

/// The firewall mark for replies to requests that arrived on the interface `arrival`. Never 0.
pub(super) fn mark(arrival: &Link) -> u32 {
    arrival.index.saturating_sub(1) % MARK_MASK + 1
}

/// Shell commands that set a firewall mark on replies to requests from the interface `arrival`, for policy routing. Requests stay unmarked,
/// so that they still reach endpoints behind the default route. `rp_filter` must be loose, because its lookup for an unmarked request
/// misses the policy route.
pub(super) fn marking(arrival: &Link, address: IpAddr) -> String {
    let (name, mark) = (&arrival.name, mark(arrival));
    let set = |of| format!("{of} mark set {of} mark & {:#x} | {mark:#x}", !MARK_MASK);
    let requests = format!("iifname \"{name}\" ct state new {}", set("ct"));
    let replies = format!(
        "ct direction reply ct mark & {MARK_MASK:#x} == {mark:#x} {}",
        set("meta")
    );
    let table = format!(
        "nft 'table inet replies {{ chain prerouting {{ type filter hook prerouting priority mangle; {requests}; {replies}; }}; \
         chain output {{ type route hook output priority mangle; {replies}; }}; }}'"
    );
    match address {
        IpAddr::V4(_) => format!("{table} && sysctl net/ipv4/conf/{name}/rp_filter=2"),
        IpAddr::V6(_) => table,
    }
}

/// Policy routing commands that override the route `wrong` for packets that match the `ip rule` selector `replies`. More specific routes,
/// such as those to pods, still apply: the `suppress_prefixlength` rule is added last, so the kernel evaluates it first.
pub(super) fn rules(
    ip: &str,
    replies: &str,
    client: IpAddr,
    wrong: Route,
    (arrival, via): (&Link, &str),
) -> String {
    let (table, length) = (FIRST_TABLE.saturating_add(arrival.index), wrong.prefix_len);
    // If the suggested route has no gateway, limit it to the client's IP, because no other IP is known to be on-link.
    let clients = if via.contains(ROUTER) {
        IpNet::new(client, length)
    } else {
        Ok(client.into())
    };
    let (clients, selector) = match clients.map(|net| net.trunc()) {
        Ok(net) if net.prefix_len() > 0 => (net.to_string(), format!("{replies} to {net}")),
        _ => ("default".to_owned(), replies.to_owned()),
    };
    format!(
        "{ip} route replace {clients} {via} table {table} && {ip} rule add {selector} lookup {table} && \
         {ip} rule add {selector} lookup main suppress_prefixlength {length}"
    )
}
