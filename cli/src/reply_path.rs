//! The return path from a VIP to a client: queries this host's routes and suggests fixes. The proxy decides whether connections are
//! lost.
//!
//! With IPVS, a pod's reply is routed twice: first with the pod as its source, and again when it has the Service's address
//! (`snat_reroute` in the kernel's `ipvs-sysctl.rst`). So a routing rule for that address decides where it leaves, and also satisfies
//! `rp_filter`, which looks the same route up for each request.
//!
//! With the nftables datapath, only the first lookup happens. So a rule must know the reply by a mark from its connection.

mod cure;
#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;

use ferrolb_host::route::{self, Route};
use ferrolb_host::{Addresses, Gateways, HostSnapshot, Link, Reader};
use ferrolb_proxy::datapath::Kind;
use ipnet::IpNet;

use crate::steps::Mark;
use cure::{MARK_MASK, ROUTER, marking, rules};

/// The title of the return path check.
pub(crate) const TITLE: &str = "replies leave where requests arrive";

/// How a policy routing rule can match the replies from a VIP to its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Selector {
    /// Replies are routed with the VIP as their source IP.
    Source,
    /// An `ip rule` can match a VIP's replies by this firewall mark, if the administrator sets the mark on them.
    Mark(u32),
    /// Replies can be matched only by client IP, because the firewall marks may belong to another proxy.
    Destination,
}

/// The kernel's routes for replies from one VIP to one client.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Lookup {
    address: IpAddr,
    client: IpAddr,
    /// Whether the client IP in this route lookup is only a placeholder for any client behind a router.
    is_anybody: bool,
    selector: Selector,
    /// The kernel's route for replies from the VIP to the client.
    route: Option<Route>,
    /// The ordinary route to the client, without the source IP or firewall mark by which policy routing matches a VIP's replies.
    plain_route: Option<Route>,
}

/// The result of checking a VIP's return path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplyPath {
    pub(crate) mark: Mark,
    /// A message that names the replies' route and its consequence.
    pub(crate) finding: String,
    /// Commands that route replies out of the ingress interface. `None` if there is no fix to suggest.
    pub(crate) cure: Option<String>,
    /// Whether strict `rp_filter` would drop client requests, because its check after DNAT finds a return route through another LAN.
    pub(crate) fails_strict_rp_filter: bool,
}

impl ReplyPath {
    /// A message about the route of a VIP's replies, followed by the fix if there is one.
    pub(crate) fn says(&self) -> String {
        match &self.cure {
            Some(cure) => format!("{}. {cure}", self.finding),
            None => self.finding.clone(),
        }
    }
}

/// The interfaces of this machine.
pub(crate) async fn interfaces() -> io::Result<HostSnapshot> {
    Reader::once(Addresses::OF_NODE, Gateways::Ignored).await
}

/// The subnet of an interface that contains an address.
pub(crate) fn subnet(host: &HostSnapshot, link: &Link, address: IpAddr) -> Option<IpNet> {
    let mut subnets = host.subnets(link.index).map(|net| net.trunc());
    subnets.find(|net| net.prefix_len() < net.max_prefix_len() && net.contains(&address))
}

/// Checks the return path of a VIP whose requests arrive on `arrivals`. Without a `client`, checks the path to clients behind a
/// router.
pub(crate) fn of(
    host: &HostSnapshot,
    address: IpAddr,
    arrivals: &[&Link],
    client: Option<IpAddr>,
    datapath: Option<Kind>,
) -> ReplyPath {
    let selector = match (datapath, arrivals.first()) {
        (Some(Kind::Nftables), Some(arrival)) => Ok(Selector::Mark(cure::mark(arrival))),
        _ => selector_without_marks(address),
    };
    match selector.and_then(|selector| look_up(address, client, selector)) {
        Ok(lookup) => advise(host, arrivals, &lookup),
        Err(error) => ReplyPath {
            mark: Mark::Unknown,
            finding: format!("the route of replies from {address} is not known: {error}"),
            cure: None,
            fails_strict_rp_filter: false,
        },
    }
}

fn selector_without_marks(address: IpAddr) -> io::Result<Selector> {
    // `ip rule from VIP` matches replies only if the VIP is local, as with IPVS, and `snat_reroute` is on. Otherwise a reply gets the VIP
    // as its source IP only after its last route lookup.
    let reroute = std::fs::read_to_string("/proc/sys/net/ipv4/vs/snat_reroute");
    let is_by_source = route::get(address, None)?.is_some_and(|route| route.is_local)
        && reroute.map_or(true, |value| value.trim() != "0");
    Ok(if is_by_source {
        Selector::Source
    } else {
        Selector::Destination
    })
}

fn look_up(address: IpAddr, client: Option<IpAddr>, selector: Selector) -> io::Result<Lookup> {
    let is_anybody = client.is_none();
    let client = client.map_or_else(|| route::far_address(address), Ok)?;
    let plain_route = route::get(client, None)?;
    Ok(Lookup {
        address,
        client,
        is_anybody,
        selector,
        route: match selector {
            Selector::Source => route::get(client, Some(address))?,
            Selector::Mark(mark) => route::get_marked(client, None, mark)?,
            Selector::Destination => plain_route,
        },
        plain_route,
    })
}

/// Compares the reply's route with the ingress interfaces, and suggests a fix if they differ. Pure.
fn advise(host: &HostSnapshot, arrivals: &[&Link], lookup: &Lookup) -> ReplyPath {
    let address = lookup.address;
    let is_same_lan = |exit: &Link| {
        arrivals.iter().any(|link| link.index == exit.index)
            || subnet(host, exit, address).is_some()
    };
    let is_astray =
        |route: Route| !route.is_local && !host.get(route.interface).is_some_and(is_same_lan);
    let needs_mark =
        matches!(lookup.selector, Selector::Mark(_)) && lookup.plain_route.is_none_or(is_astray);
    let well = |mark, finding| ReplyPath {
        mark,
        finding,
        fails_strict_rp_filter: needs_mark,
        cure: None,
    };
    let Some(arrival) = arrivals.first() else {
        let finding = format!("the interface of {address} is not on this machine");
        return well(Mark::Unknown, finding);
    };
    let clients = if lookup.is_anybody {
        "clients behind a router".to_owned()
    } else {
        lookup.client.to_string()
    };
    let replies = format!("replies from {address} to {clients}");
    let via = next_hop(host, arrival, lookup);
    let ill = |mark, finding, commands| ReplyPath {
        mark,
        finding,
        fails_strict_rp_filter: needs_mark,
        cure: Some(format!(
            "On each node that may announce the VIP, run `{commands}`{}, and put the same into its network configuration",
            if via.contains(ROUTER) {
                format!(
                    " with the address of the router on {} as {ROUTER}",
                    arrival.name
                )
            } else {
                String::new()
            }
        )),
    };
    let ip = if address.is_ipv4() { "ip" } else { "ip -6" };
    let clients_route = if lookup.is_anybody {
        format!("{ip} route add default {via}")
    } else {
        format!("{ip} route add {} {via}", lookup.client)
    };
    let route = match lookup.route {
        Some(route) if route.is_local => {
            return well(Mark::Good, format!("{clients} is this node"));
        }
        Some(route) if lookup.plain_route.is_some() => route,
        Some(_) => {
            let only = if needs_mark {
                "with their mark. rp_filter and endpoints on the node itself need one without it"
            } else {
                "for that source. The replies are lost unless pod IPs also have a route"
            };
            let finding = format!("{replies} have a route, but only {only}");
            return ill(Mark::Warning, finding, clients_route);
        }
        None if lookup.is_anybody => {
            let finding =
                format!("there is no default route, so only nearby clients reach {address}");
            return well(Mark::Unknown, finding);
        }
        None => {
            return ill(
                Mark::Fault,
                format!("{replies} have no route"),
                clients_route,
            );
        }
    };
    let exit = host.get(route.interface);
    let name = exit.map_or("another interface", |link| &link.name);
    if exit.is_some_and(is_same_lan) {
        // A reply route that needs a firewall mark is reported as unknown: any nftables table could set the mark, and none is checked.
        return match lookup.selector {
            Selector::Mark(mark) if needs_mark => well(
                Mark::Unknown,
                format!("{replies} leave by {name}, provided that they get the mark {mark:#x}"),
            ),
            _ => well(Mark::Good, format!("{replies} leave by {name}")),
        };
    }
    let finding = format!(
        "requests arrive on {}, but {replies} leave by {name}. A strict rp_filter, a firewall or a router that checks sources then drops \
         the connection",
        arrival.name
    );
    let rules = |replies: String| rules(ip, &replies, lookup.client, route, (arrival, &via));
    let commands = match lookup.selector {
        Selector::Source => {
            let from = subnet(host, arrival, address).unwrap_or(address.into());
            rules(format!("from {from}"))
        }
        Selector::Mark(mark) => {
            let rules = rules(format!("fwmark {mark:#x}/{MARK_MASK:#x}"));
            format!("{} && {rules}", marking(arrival, address))
        }
        Selector::Destination if lookup.is_anybody => {
            format!("{ip} route add NETWORK_OF_THE_CLIENTS {via}")
        }
        Selector::Destination => format!("{ip} route replace {} {via}", lookup.client),
    };
    ill(Mark::Warning, finding, commands)
}

/// The next-hop part of an `ip route` command that reaches the client through the ingress interface.
fn next_hop(host: &HostSnapshot, arrival: &Link, lookup: &Lookup) -> String {
    let name = &arrival.name;
    if !lookup.is_anybody && subnet(host, arrival, lookup.client).is_some() {
        return format!("dev {name}");
    }
    match subnet(host, arrival, lookup.address) {
        Some(_) => format!("via {ROUTER} dev {name}"),
        None => format!("via {ROUTER} dev {name} onlink"),
    }
}
