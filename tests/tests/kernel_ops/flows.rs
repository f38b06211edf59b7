//! The conntrack entries of UDP that lead to no endpoint.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};

use ferrolb_tests::client::fresh_port;

use super::*;

/// A datagram cannot be sent if its connection has an entry already.
const ONLY_FIRST_DATAGRAMS: &str = "table inet lab {
    chain output {
        type filter hook output priority 0
        meta l4proto udp ct status confirmed drop
    }
}
";

/// A socket whose connection has an entry.
fn flow(to: SocketAddr) -> UdpSocket {
    let any = match to {
        SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, fresh_port())).unwrap();
    socket.connect(to).unwrap();
    assert!(begins_anew(&socket) && !begins_anew(&socket), "{to}");
    socket
}

fn begins_anew(socket: &UdpSocket) -> bool {
    match socket.send(b"hello") {
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => false,
        Err(error) => panic!("{socket:?}: {error}"),
    }
}

/// The kernel is asked in one way for a single server of a family, and in another way for several.
#[test]
fn the_flows_to_some_servers_are_deleted_and_no_others() {
    need!(
        "the_flows_to_some_servers_are_deleted_and_no_others",
        Need::Root,
        Need::IpVs,
        Need::Nft
    );
    let (netns, state) = node("flows");
    netns.nft(ONLY_FIRST_DATAGRAMS);
    let mut config = config(state.path());
    config.conntrack.udp = Duration::from_secs(3600);
    within(&netns, async move || {
        let mut kernel = LinuxKernel::new(config).await.unwrap();
        kernel.prepare().await.unwrap();
        let batches: [&[&str]; 4] = [
            &["192.0.2.10"],
            &["2001:db8::10"],
            &["192.0.2.11", "2001:db8::11"],
            &["192.0.2.12", "192.0.2.13", "2001:db8::12", "2001:db8::13"],
        ];
        let to = |addr: &str, port| SocketAddr::new(ip(addr), port);
        let all = batches.concat().into_iter();
        let all = all.flat_map(|addr| [to(addr, 53), to(addr, 54)]);
        let flows: Vec<UdpSocket> = all.map(flow).collect();
        for batch in batches {
            let servers = batch.iter().map(|addr| to(addr, 53)).collect();
            let is_stale = |flow: &ferrolb_proxy::kernel::Flow| flow.endpoint == flow.server;
            assert!(kernel.delete_flows(Protocol::Udp, &servers, is_stale).await);
            let ended = flows.iter().filter(|flow| begins_anew(flow));
            let ended: Vec<SocketAddr> = ended.map(|flow| flow.peer_addr().unwrap()).collect();
            let served: Vec<SocketAddr> = batch.iter().map(|addr| to(addr, 53)).collect();
            assert_eq!(ended, served);
        }
    });
}

#[test]
fn concurrent_listings_each_see_all_flows_of_their_own_namespace() {
    need!(
        "concurrent_listings_each_see_all_flows_of_their_own_namespace",
        Need::Root,
        Need::Nft
    );
    let (client, server) = ("198.51.100.1/32", ip("127.0.0.1"));
    let nodes = [1000_u16, 1500].map(|flows| {
        let netns = Netns::new(&format!("listings-{flows}"));
        netns.nft(ONLY_FIRST_DATAGRAMS);
        netns.sh("ip", &["addr", "add", client, "dev", "lo"]);
        netns.run(move || {
            std::fs::write("/proc/sys/net/netfilter/nf_conntrack_udp_timeout", "3600").unwrap();
            let socket = UdpSocket::bind("198.51.100.1:0").unwrap();
            for port in 1..=flows {
                socket.send_to(b"hello", (server, port)).unwrap();
            }
        });
        // Only clients outside the node are counted.
        netns.sh("ip", &["addr", "del", client, "dev", "lo"]);
        (netns, usize::from(flows))
    });
    let count =
        move |()| ferrolb_proxy::hand_back::flows::count([server].into(), Default::default());
    std::thread::scope(|scope| {
        for (netns, flows) in nodes {
            let check = async move || {
                for counts in [(); 16].map(count) {
                    assert_eq!(counts.await.unwrap().unwrap()[&server], flows);
                }
            };
            scope.spawn(move || within(&netns, check));
        }
    });
}
