//! The static part of `netdev ferrolb_direct`, which steers packets to other nodes. docs/design/steering.md has the rules in words.
//!
//! Virtual servers with the same nodes share a *group*, as routes share a next-hop group. A packet carries the number of its group as its
//! priority until it leaves the table.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::linux::nft::rule::Field::{Class, InterfaceIndex, Mac, Mark, Ttl};
use crate::linux::nft::rule::{Data, SetDef, Table};

mod chains;
mod common;
pub(crate) mod headers;
pub mod name;
mod search;

use headers::{HEADERS, Headers};

/// The name of the `netdev` nftables table for DSR.
pub const TABLE: &str = "ferrolb_direct";
/// The number of hash buckets over which a virtual server's clients are spread.
pub const BUCKETS: u32 = 1024;
/// The ID of the empty group of DSR target nodes. With this group, the node serves every packet itself and records new flows in nftables.
pub(crate) const NO_GROUP: u32 = 0;
/// The TTL with which version 1 of the DSR protocol marks a packet that is passed from node to node to find the node that has its flow.
pub const SECOND_CHANCE_TTL: u8 = 8;

/// The TTL values with which nodes signal to each other how to handle a DSR packet. The signals do not clash with real traffic: a client's
/// packet with such a low TTL would expire before it reached a pod on another node.
pub(crate) mod ttl {
    /// The TTL that tells the receiving node to serve a DSR packet if it has the flow, and otherwise to send the packet back.
    pub(crate) const ASKED: u32 = 0;
    pub(crate) const RETURNED: u32 = 1;
    /// The TTL that tells the receiving node to serve a DSR packet, whether or not it has the flow.
    pub(crate) const LAST_HOP: u32 = 2;
    /// The TTL that the serving node gives a DSR packet that arrived with a low TTL as a signal from a peer. No client's packet arrives
    /// with this value, so the rules that pass unknown connections to a VIP's previous owner can recognise DSR packets and skip them.
    pub(crate) const RESTORED: u32 = 72;
}

/// The source IPs of path probes, which no host uses (RFC 7600, RFC 6666).
pub(crate) const PROBE_SOURCE_4: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);
pub(crate) const PROBE_SOURCE_6: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1);

/// The maximum size of each dynamic nftables set in which the DSR rules record flows.
pub(crate) const MAX_RECORDS: u32 = 1 << 20;
/// The longest timeout of an idle TCP connection's flow record, in seconds. It is conntrack's default.
pub const TCP_TIMEOUT: u32 = 5 * 24 * 3600;
/// The initial timeout of a TCP connection in the nftables set of DSR flows, in seconds. The agent extends it for idle connections that
/// conntrack confirms. It is below conntrack's timeout, because the rules also record packets that a firewall drops later.
pub(crate) const TCP_UNCONFIRMED_TIMEOUT: u32 = 3600;
const TCP_RESET_TIMEOUT: u32 = 10;
const TCP_OPEN_OR_CLOSE_TIMEOUT: u32 = 60;
const UDP_STREAM_TIMEOUT: u32 = 180;
const UDP_TIMEOUT: u32 = 30;
const FRAGMENT_TIMEOUT: u32 = 2;
const SEARCH_TIMEOUT: u32 = 1;
const PROBE_TIMEOUT: u32 = 600;

/// The DSR nftables table with all its sets, maps, chains and rules, without elements and interfaces.
pub fn table() -> Table {
    Table {
        name: TABLE,
        sets: shared_sets()
            .into_iter()
            .chain(HEADERS.iter().flat_map(sets))
            .collect(),
        chains: chains::chains().collect(),
    }
}

/// A small nftables table that tests for the kernel modules that DSR needs.
pub fn probe() -> Table {
    Table {
        name: "ferrolb_check",
        sets: Vec::new(),
        chains: vec![chains::feature_test()],
    }
}

fn shared_sets() -> [SetDef; 17] {
    let (def, mac) = (SetDef::plain, Some(Data::Mac));
    [
        def(name::OWN, &[InterfaceIndex], mac, "this node"),
        def(
            name::OUTPUT,
            &[InterfaceIndex],
            Some(Data::InterfaceIndex),
            "itself, or its bridge",
        ),
        def(
            name::BRIDGED,
            &[InterfaceIndex, Mac],
            None,
            "ports of bridges",
        ),
        def(name::MEMBERS, &[Mac], None, "the other members"),
        def(name::LOWER_TTL, &[Ttl], Some(Data::Ttl), "one less"),
        def(
            name::BUCKETS,
            &[Class, Mark],
            mac,
            "the target, unless it is this node",
        ),
        def(
            name::ASK,
            &[Class, Mark, Mac],
            mac,
            "whom to ask after this node",
        ),
        def(
            name::ASK_FAILED,
            &[Class, Mark, Mac],
            mac,
            "the same, among failed ones",
        ),
        def(
            name::PATHS,
            &[InterfaceIndex, Mark],
            mac,
            "the members, for the next agent",
        ),
        SetDef {
            learns: Some(SetDef::DEFAULT_SIZE),
            timeout: Some(PROBE_TIMEOUT),
            ..def(
                name::RETURNED,
                &[InterfaceIndex, Mac],
                None,
                "probes that have come back",
            )
        },
        def(name::FIRST, &[Class], mac, "where a second chance begins"),
        def(name::NEXT, &[Class], mac, "where it goes on"),
        def(
            name::SILENT,
            &[Class],
            mac,
            "a node that may have lost only its agent",
        ),
        def(name::SERVING, &[Class], None, "this node is a target"),
        def(name::SETTLED, &[Class], None, "groups that need no search"),
        def(name::STICKY, &[Class], None, "groups with affinity"),
        def(name::TIMEOUTS, &[Class], Some(Data::Verdict), "of affinity"),
    ]
}

fn sets(h: &Headers) -> [SetDef; 11] {
    let (def, f) = (SetDef::plain, h.family);
    let learned = |set, seconds| SetDef {
        learns: Some(MAX_RECORDS),
        timeout: Some(seconds),
        ..set
    };
    let flows = |name, seconds, comment| learned(def(name, h.flow_type, None, comment), seconds);
    let datagrams =
        |name, data, comment| learned(def(name, h.datagram_type, data, comment), FRAGMENT_TIMEOUT);
    [
        def(
            name::addresses(f),
            h.address_type,
            None,
            "with direct forwarding",
        ),
        def(
            name::servers(f),
            h.server_type,
            Some(Data::Class),
            "the group of each virtual server",
        ),
        def(
            name::retired(f),
            h.server_type,
            None,
            "new connections are not steered any more",
        ),
        flows(name::tcp(f), TCP_TIMEOUT, "connections of this node"),
        flows(
            name::closing(f),
            TCP_OPEN_OR_CLOSE_TIMEOUT,
            "those that the client has closed",
        ),
        flows(name::udp(f), UDP_STREAM_TIMEOUT, "flows of this node"),
        learned(
            def(
                name::clients(f),
                h.client_type,
                None,
                "its clients with affinity",
            ),
            TCP_TIMEOUT,
        ),
        datagrams(
            name::fragments(f),
            Some(Data::Mac),
            "where the first fragment went",
        ),
        learned(
            def(
                name::searched(f),
                h.packet_type,
                None,
                "packets whose search has ended",
            ),
            SEARCH_TIMEOUT,
        ),
        datagrams(name::begun(f), None, "it has been here"),
        datagrams(name::overtaken(f), None, "another one was here before it"),
    ]
}
