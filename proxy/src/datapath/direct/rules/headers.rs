//! The packet header fields that the steering rules match, for each IP family.

use super::{BUCKETS, PROBE_SOURCE_4, PROBE_SOURCE_6};
use crate::linux::nft::rule::Field::{self, Addr, InterfaceIndex, Mark, Port, Proto};
use crate::linux::nft::rule::Selector::{
    self, Dport, Fragment, Hash, InputIndex, L4Proto, Link, Network, Priority, Sport, Transport,
};
use crate::linux::nft::rule::Statement::{self, Above, Below, HasAny, Is, Masked};
use crate::linux::nft::rule::{Family, IPV4_TTL};

pub(crate) const DESTINATION_MAC: Selector = Link(0, 6);
pub(crate) const SOURCE_MAC: Selector = Link(6, 6);
pub(crate) const TCP_FLAGS: Selector = Transport(13, 1);
/// The frame's EtherType. Unlike `meta protocol`, it reveals VLAN-tagged frames, which also pass the parent interface's hook.
const ETHER_TYPE: Selector = Link(12, 2);
const ICMP_TYPE: Selector = Transport(0, 1);
/// The octets of an ICMP error before the packet that it quotes.
const ICMP_HEADER: u32 = 8;

type Key = &'static [Selector];

pub(super) const GROUP: Key = &[Priority];

/// The nftables lookup keys that begin with the ID of a packet's group of DSR target nodes and its client hash bucket.
#[derive(Clone, Copy)]
pub(super) struct Hashed {
    pub(super) bucket: Key,
    /// The nftables key for the first node to try for an unknown DSR flow: node group ID, client hash bucket and this node's MAC address.
    pub(super) after_destination: Key,
    /// The nftables key for the next node to try for an unknown DSR flow: node group ID, client hash bucket and the MAC address of the peer
    /// that sent the packet back.
    pub(super) after_source: Key,
}

macro_rules! hashed {
    ($($of:expr),*) => {{
        const BUCKET: Selector = Hash(&[$($of),*], BUCKETS);
        Hashed { bucket: &[Priority, BUCKET], after_destination: &[Priority, BUCKET, DESTINATION_MAC], after_source: &[Priority, BUCKET, SOURCE_MAC] }
    }};
}

/// The nftables matches, keys and key types of one IP family. An ICMP error quotes a reply, so there the client is the destination.
pub(crate) struct Headers {
    pub(crate) family: Family,
    pub(crate) is_family: Statement,
    pub(crate) is_probe: Statement,
    pub(super) is_fragment: Statement,
    pub(super) has_no_offset: Statement,
    /// Matches the ICMP errors "destination unreachable" and "packet too big".
    pub(crate) is_error: [Statement; 2],
    pub(crate) ttl: Selector,
    pub(super) ttl_key: Key,
    pub(crate) address: Key,
    pub(crate) address_type: &'static [Field],
    pub(super) server: Key,
    pub(super) quoted_server: Key,
    pub(super) server_type: &'static [Field],
    pub(crate) flow: Key,
    pub(crate) quoted_flow: Key,
    pub(crate) flow_type: &'static [Field],
    pub(super) client: Key,
    pub(super) client_type: &'static [Field],
    pub(super) datagram: Key,
    pub(super) datagram_type: &'static [Field],
    /// The key that identifies one packet of a client, by the IPv4 ID and the TCP sequence number or UDP checksum.
    pub(super) packet: Key,
    pub(super) packet_type: &'static [Field],
    pub(super) by_port: Hashed,
    pub(super) by_address: Hashed,
    pub(super) by_quote: Hashed,
    pub(super) by_quoted_address: Hashed,
}

/// Builds the `Headers` of a family. `source` and `protocol` are offsets in the IP header, which ends with the two addresses.
macro_rules! headers {
    ($f:expr, source: $source:expr, length: $len:expr, protocol: $protocol:expr, ttl: $ttl:expr, id: $id:expr => $id_type:expr, $($rest:tt)*) => {{
        const SOURCE: Selector = Network($source, $len);
        const DESTINATION: Selector = Network($source + $len, $len);
        const QUOTED_PROTOCOL: Selector = Transport(ICMP_HEADER + $protocol, 1);
        const QUOTED_CLIENT: Selector = Transport(ICMP_HEADER + $source + $len, $len);
        const QUOTED_PORT: Selector = Transport(ICMP_HEADER + $source + 2 * $len, 2);
        const QUOTED_CLIENT_PORT: Selector = Transport(ICMP_HEADER + $source + 2 * $len + 2, 2);
        Headers {
            family: $f,
            ttl: $ttl,
            ttl_key: &[$ttl],
            address: &[DESTINATION],
            address_type: &[Addr($f)],
            server: &[DESTINATION, L4Proto, Dport, InputIndex],
            quoted_server: &[DESTINATION, QUOTED_PROTOCOL, QUOTED_PORT, InputIndex],
            server_type: &[Addr($f), Proto, Port, InterfaceIndex],
            flow: &[DESTINATION, L4Proto, Dport, SOURCE, Sport],
            quoted_flow: &[DESTINATION, QUOTED_PROTOCOL, QUOTED_PORT, QUOTED_CLIENT, QUOTED_CLIENT_PORT],
            flow_type: &[Addr($f), Proto, Port, Addr($f), Port],
            client: &[DESTINATION, L4Proto, Dport, SOURCE],
            client_type: &[Addr($f), Proto, Port, Addr($f)],
            datagram: &[DESTINATION, SOURCE, $id],
            datagram_type: &[Addr($f), Addr($f), $id_type],
            packet: &[DESTINATION, SOURCE, Sport, Network(4, 2), Transport(6, 2)],
            packet_type: &[Addr($f), Addr($f), Port, Port, Port],
            by_port: hashed!(SOURCE, Sport),
            by_address: hashed!(SOURCE),
            by_quote: hashed!(QUOTED_CLIENT, QUOTED_CLIENT_PORT),
            by_quoted_address: hashed!(QUOTED_CLIENT),
            $($rest)*
        }
    }};
}

/// The IPv4 and IPv6 header layouts, from RFC 791, RFC 792, RFC 8200 and RFC 4443.
pub(crate) static HEADERS: [Headers; 2] = [
    headers!(Family::V4, source: 12, length: 4, protocol: 9, ttl: IPV4_TTL, id: Network(4, 2) => Port,
        is_family: Is(ETHER_TYPE, 0x0800),
        is_probe: Is(Network(12, 4), PROBE_SOURCE_4.to_bits()),
        is_fragment: HasAny(Network(6, 2), 0x3fff),
        has_no_offset: Masked(Network(6, 2), 0x1fff, 0),
        is_error: [Is(L4Proto, 1), Is(ICMP_TYPE, 3)],
    ),
    headers!(Family::V6, source: 8, length: 16, protocol: 6, ttl: Network(7, 1), id: Fragment(4, 4) => Mark,
        is_family: Is(ETHER_TYPE, 0x86dd),
        is_probe: Is(Network(8, 4), (PROBE_SOURCE_6.to_bits() >> 96) as u32),
        is_fragment: Above(Fragment(0, 1), 0),
        has_no_offset: Masked(Fragment(2, 2), 0xfff8, 0),
        is_error: [Is(L4Proto, 58), Below(ICMP_TYPE, 3)],
    ),
];
