//! Derives next hops and the router ID from this node's interfaces, and detects other BGP daemons that peer with the same router.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ferrolb_api::hash::fnv1a;
use ferrolb_api::internal::ip_octets;
use ferrolb_host::HostSnapshot;
use ipnet::IpNet;

/// This node's end of a BGP connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalEnd {
    /// The connection's source IP, followed by an IP of the other family if the same interface has one.
    pub(crate) next_hops: Vec<IpAddr>,
    /// The default BGP router ID, used unless the BGPPeer sets `routerID`.
    pub(crate) id: Ipv4Addr,
}

/// The addresses of each interface, excluding loopback, link-local and Service IPs.
pub(crate) type Interfaces = Vec<Vec<IpNet>>;

pub(crate) fn interfaces(host: &HostSnapshot) -> Interfaces {
    let is_global = |net: &IpNet| {
        !net.addr().is_loopback()
            && !matches!(net, IpNet::V6(net) if net.addr().is_unicast_link_local())
    };
    let all = host.iter().map(|link| {
        Vec::from_iter(
            host.addresses(link.index)
                .filter(|one| !one.lingers)
                .map(|one| one.net)
                .filter(is_global),
        )
    });
    all.filter(|addresses| !addresses.is_empty()).collect()
}

pub(crate) fn is_connected(interfaces: &Interfaces, router: IpAddr) -> bool {
    interfaces.iter().flatten().any(|net| net.contains(&router))
}

/// Updates the next hop for the IP family that the BGP connection does not use, from the addresses of the connection's interface. The
/// current next hop is kept while it exists, because a router rehashes connections when a next hop changes.
pub(crate) fn renew_next_hops(next_hops: &mut Vec<IpAddr>, interfaces: &Interfaces) {
    let Some(&local) = next_hops.first() else {
        return;
    };
    let own = interfaces
        .iter()
        .filter(|nets| nets.iter().any(|net| net.addr() == local));
    let other = own
        .flatten()
        .map(IpNet::addr)
        .filter(|address| address.is_ipv4() != local.is_ipv4())
        .min_by_key(|address| !next_hops.contains(address));
    *next_hops = Vec::from_iter([local].into_iter().chain(other));
}

/// The next hops and the default router ID for a connection from `local`.
pub(crate) fn local_end(interfaces: &Interfaces, local: IpAddr, node: &str) -> LocalEnd {
    let mut next_hops = vec![local];
    renew_next_hops(&mut next_hops, interfaces);
    let id = next_hops.iter().find_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    });
    LocalEnd {
        id: id.unwrap_or_else(|| Ipv4Addr::from((fnv1a(node.bytes()) as u32).max(1))),
        next_hops,
    }
}

/// Formats an IP as `/proc/net/tcp` does: hexadecimal 32-bit words in host byte order.
fn in_proc(address: IpAddr) -> String {
    ip_octets(address)
        .as_chunks()
        .0
        .iter()
        .map(|word| format!("{:08X}", u32::from_ne_bytes(*word)))
        .collect()
}

/// Whether `sockets`, in `/proc/net/tcp` format, lists an established BGP connection between `local` and `router`, in either direction.
fn has_session(sockets: &str, local: IpAddr, router: SocketAddr) -> bool {
    let (ours, theirs) = (in_proc(local), in_proc(router.ip()));
    let (our_port, their_port) = (format!("{:04X}", 179), format!("{:04X}", router.port()));
    sockets.lines().any(|line| {
        match Vec::from_iter(line.split([' ', ':']).filter(|word| !word.is_empty()))[..] {
            [_, from, from_port, to, to_port, "01", ..] => {
                from == ours && to == theirs && (from_port == our_port || to_port == their_port)
            }
            _ => false,
        }
    })
}

/// An error message if another program has a BGP session with the router from `local`. Call it only while ferrolb has no such session.
pub(crate) async fn conflicting_session(local: IpAddr, router: SocketAddr) -> Option<String> {
    let sockets = tokio::fs::read_to_string(if local.is_ipv4() {
        "/proc/net/tcp"
    } else {
        "/proc/net/tcp6"
    })
    .await
    .ok()?;
    has_session(&sockets, local, router).then(|| {
        format!(
            "another BGP daemon on this node, such as Calico's BIRD, has a session with this router from {local}, and a router accepts \
             only one session per source IP. Give the node a second IP, set it as sourceAddress, and add it as a neighbour on the router"
        )
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn only_an_open_connection_with_the_router_is_a_rival() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let router = listener.local_addr().unwrap();
        assert_eq!(conflicting_session(router.ip(), router).await, None);
        let _session = TcpStream::connect(router).unwrap();
        assert!(
            conflicting_session(router.ip(), router)
                .await
                .unwrap()
                .contains("Calico")
        );
        assert_eq!(
            conflicting_session([127, 0, 0, 2].into(), router).await,
            None
        );
    }

    #[test]
    fn the_other_family_and_the_router_id_come_from_the_same_interface() {
        let nets = |all: &[&str]| Vec::from_iter(all.iter().map(|net| net.parse().unwrap()));
        let interfaces = vec![
            nets(&["10.0.0.1/8"]),
            nets(&["192.0.2.1/24", "2001:db8::1/64"]),
            nets(&["2001:db8:1::1/64"]),
        ];
        let end = |local: &str, node| local_end(&interfaces, local.parse().unwrap(), node);
        let both = end("2001:db8::1", "a");
        assert_eq!((both.next_hops.len(), both.id), (2, [192, 0, 2, 1].into()));
        assert_eq!(end("10.0.0.1", "a").next_hops.len(), 1);
        assert_ne!(end("2001:db8:1::1", "a").id, end("2001:db8:1::1", "b").id);
    }
}
