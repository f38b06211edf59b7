//! The requests to conntrack.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use netlink_packet_core::{DefaultNla, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::conntrack::{IPTuple, ProtoTuple, Tuple as Part};
use netlink_packet_netfilter::{NetfilterMessage, NetfilterProtoFamily, NetfilterSubsystem};

use super::entry::{
    DST_NAT, Destination, Entry, ID, Identity, MARK, STATUS, TIMEOUT, TUPLE_ORIG, TUPLE_REPLY,
    Tuple, ZONE,
};
use crate::linux::netlink::{Request, be32, nested, netfilter_message};

/// `IPCTNL_MSG_CT_*`.
const NEW: u8 = 0;
const GET: u8 = 1;
const DELETE: u8 = 2;
/// `CTA_*`.
const NAT_SRC: u16 = 6;
const NAT_DST: u16 = 13;
pub(super) const FILTER: u16 = 25;
/// `CTA_FILTER_ORIG_FLAGS`, and what it can select by (`CTA_FILTER_F_*`).
pub(super) const ORIG_FLAGS: u16 = 1;
pub(super) const BY_PROTOCOL: u32 = 1 << 3;
pub(super) const BY_ADDRESS: u32 = 1 << 1;
pub(super) const BY_PORT: u32 = 1 << 5;
/// `CTA_NAT_*`, and `CTA_PROTONAT_PORT_MIN`.
const V4_MINIP: u16 = 1;
const PROTO: u16 = 3;
const V6_MINIP: u16 = 4;
const PORT_MIN: u16 = 1;

/// Which entries are wanted. The kernel leaves out as many others as it can: by their tuple since Linux 5.8, by their status since 5.15.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Filter<'a> {
    All,
    /// Entries whose destination netfilter's DNAT translates.
    Dnat,
    /// Entries whose destination is translated by DNAT or IPVS.
    Translated,
    /// Those to these addresses and ports.
    To(Protocol, &'a BTreeSet<SocketAddr>),
}

impl Filter<'_> {
    pub(crate) fn admits(self, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::Dnat => entry.flow.is_dnat,
            Self::Translated => entry.flow.endpoint != entry.flow.server,
            Self::To(protocol, servers) => {
                entry.protocol == protocol && servers.contains(&entry.flow.server)
            }
        }
    }

    pub(super) fn requests(self) -> Vec<NetfilterMessage> {
        match self {
            Self::All | Self::Translated => vec![message(None, GET, Vec::new())],
            Self::Dnat => {
                vec![message(None, GET, vec![be32(STATUS, DST_NAT)])]
            }
            Self::To(protocol, servers) => Family::ALL
                .into_iter()
                .filter_map(|family| list(family, protocol, servers))
                .collect(),
        }
    }
}

/// The dump request for the servers of one family, filtered by the port and address if all share them. `None` if it has no server.
fn list(
    family: Family,
    protocol: Protocol,
    servers: &BTreeSet<SocketAddr>,
) -> Option<NetfilterMessage> {
    let mut servers = servers
        .iter()
        .filter(|server| Family::of(server.ip()) == family);
    let first = *servers.next()?;
    let (mut by, mut tuple) = (BY_PROTOCOL, Vec::new());
    let mut transport = vec![ProtoTuple::Protocol(protocol.number().into())];
    if servers.clone().all(|server| server.port() == first.port()) {
        by |= BY_PORT;
        transport.push(ProtoTuple::DestinationPort(first.port()));
    }
    // Asked for an IPv6 address, many kernels list the connections to all others (`ctnetlink_filter_match_tuple`). The correction was
    // added to stable releases, so a version does not tell.
    if first.is_ipv4() && servers.all(|server| server.ip() == first.ip()) {
        by |= BY_ADDRESS;
        tuple.push(Part::Ip(vec![IPTuple::DestinationAddress(first.ip())]));
    }
    tuple.push(Part::Proto(transport));
    let flags = DefaultNla::new(ORIG_FLAGS, by.to_ne_bytes().to_vec());
    let attributes = vec![nested(TUPLE_ORIG, &tuple), nested(FILTER, &[flags])];
    Some(message(Some(first), GET, attributes))
}

pub(super) fn get((addr, port, protocol): Destination, from: SocketAddr) -> NetfilterMessage {
    let request = Tuple {
        protocol,
        from,
        to: (addr, port).into(),
        zone: 0,
    };
    message(Some(request.to), GET, vec![tuple(TUPLE_ORIG, request)])
}

pub(super) fn delete(entry: &Identity) -> Request<NetfilterMessage> {
    Request::new(0, about(entry, DELETE, vec![be32(ID, entry.id)]))
}

/// The request that recreates an entry that was listed `age` ago (`ctnetlink_create_conntrack`). `None` if it would have expired by now.
pub(super) fn create(entry: &Entry, age: Duration) -> Option<Request<NetfilterMessage>> {
    let expires = entry.expires.checked_sub(age.as_secs().try_into().ok()?)?;
    let identity = entry.identity();
    let untranslated_reply = Tuple {
        from: entry.flow.server,
        to: entry.flow.client,
        ..identity.tuple
    };
    let attributes = vec![
        tuple(TUPLE_REPLY, untranslated_reply),
        be32(STATUS, entry.status),
        be32(MARK, entry.mark),
        be32(TIMEOUT, expires),
        translation(NAT_DST, entry.flow.endpoint),
        translation(NAT_SRC, entry.seen_as),
    ];
    Some(Request::new(
        NLM_F_CREATE | NLM_F_EXCL,
        about(&identity, NEW, attributes),
    ))
}

pub(super) fn about(
    entry: &Identity,
    kind: u8,
    mut attributes: Vec<DefaultNla>,
) -> NetfilterMessage {
    attributes.push(tuple(TUPLE_ORIG, entry.tuple));
    // A kernel without zones refuses the attribute.
    if entry.tuple.zone != 0 {
        attributes.push(DefaultNla::new(ZONE, entry.tuple.zone.to_be_bytes().into()));
    }
    message(Some(entry.tuple.to), kind, attributes)
}

/// A message for the family of a server, or for both.
fn message(server: Option<SocketAddr>, kind: u8, attributes: Vec<DefaultNla>) -> NetfilterMessage {
    let family = match server {
        Some(SocketAddr::V4(_)) => NetfilterProtoFamily::IPv4,
        Some(SocketAddr::V6(_)) => NetfilterProtoFamily::IPv6,
        None => NetfilterProtoFamily::Unspec,
    };
    netfilter_message(NetfilterSubsystem::Conntrack, family, kind, attributes)
}

pub(super) fn tuple(kind: u16, tuple: Tuple) -> DefaultNla {
    let addresses = vec![
        IPTuple::SourceAddress(tuple.from.ip()),
        IPTuple::DestinationAddress(tuple.to.ip()),
    ];
    let transport = vec![
        ProtoTuple::Protocol(tuple.protocol.number().into()),
        ProtoTuple::SourcePort(tuple.from.port()),
        ProtoTuple::DestinationPort(tuple.to.port()),
    ];
    nested(kind, &[Part::Ip(addresses), Part::Proto(transport)])
}

fn translation(kind: u16, to: SocketAddr) -> DefaultNla {
    let address = match to.ip() {
        IpAddr::V4(ip) => DefaultNla::new(V4_MINIP, ip.octets().into()),
        IpAddr::V6(ip) => DefaultNla::new(V6_MINIP, ip.octets().into()),
    };
    let port = DefaultNla::new(PORT_MIN, to.port().to_be_bytes().into());
    nested(kind, &[address, nested(PROTO, &[port])])
}
