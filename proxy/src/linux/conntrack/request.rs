//! Builds ctnetlink requests.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::conntrack::{IPTuple, ProtoTuple, Tuple as Part};
use netlink_packet_netfilter::{NetfilterMessage, NetfilterProtoFamily, NetfilterSubsystem};

use super::entry::{
    DST_NAT, Destination, Entry, ID, Identity, SEEN_REPLY, STATUS, TIMEOUT, TUPLE_ORIG, Tuple, ZONE,
};
use crate::linux::netlink::{Request, be32, nested, netfilter_message};

/// `IPCTNL_MSG_CT_*`.
const NEW: u8 = 0;
const GET: u8 = 1;
const DELETE: u8 = 2;
/// `CTA_*`.
pub(super) const FILTER: u16 = 25;
const STATUS_MASK: u16 = 26;
/// `CTA_FILTER_ORIG_FLAGS`, and the tuple fields that a dump can filter on (`CTA_FILTER_F_*`).
pub(super) const ORIG_FLAGS: u16 = 1;
pub(super) const BY_PROTOCOL: u32 = 1 << 3;
pub(super) const BY_ADDRESS: u32 = 1 << 1;
pub(super) const BY_PORT: u32 = 1 << 5;

/// Selects conntrack entries. The kernel filters as much as it can: by tuple since Linux 5.8, and by status since 5.15.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Filter<'a> {
    All,
    /// Entries whose destination netfilter's DNAT translates.
    Dnat,
    /// Entries whose destination is translated by DNAT or IPVS.
    Translated,
    /// TCP entries without a reply.
    UnansweredTcp,
    /// Entries with this protocol and one of these original destinations.
    To(Protocol, &'a BTreeSet<SocketAddr>),
}

impl Filter<'_> {
    pub(crate) fn admits(self, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::Dnat => entry.flow.is_dnat,
            Self::Translated => entry.flow.endpoint != entry.flow.server,
            Self::UnansweredTcp => entry.protocol == Protocol::Tcp && !entry.flow.is_answered,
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
            Self::UnansweredTcp => {
                let tcp = Part::Proto(vec![ProtoTuple::Protocol(Protocol::Tcp.number().into())]);
                let mut attributes = select(BY_PROTOCOL, &[tcp]);
                attributes.extend([be32(STATUS, 0), be32(STATUS_MASK, SEEN_REPLY)]);
                Family::ALL
                    .map(|family| message(Some(family), GET, attributes.clone()))
                    .into()
            }
            Self::To(protocol, servers) => Family::ALL
                .into_iter()
                .filter_map(|family| list(family, protocol, servers))
                .collect(),
        }
    }
}

/// The request to dump the conntrack entries for the `servers` in `family`. Filters by port or IP if all those servers share it. `None` if
/// no server is in `family`.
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
    // Many kernels invert an IPv6 address filter (`ctnetlink_filter_match_tuple`). The fix was backported to stable releases, so the kernel
    // version does not show whether the filter works.
    if first.is_ipv4() && servers.all(|server| server.ip() == first.ip()) {
        by |= BY_ADDRESS;
        tuple.push(Part::Ip(vec![IPTuple::DestinationAddress(first.ip())]));
    }
    tuple.push(Part::Proto(transport));
    Some(message(Some(family), GET, select(by, &tuple)))
}

/// The attributes that filter a conntrack dump by these parts of the original tuple.
fn select(by: u32, tuple: &[Part]) -> Vec<DefaultNla> {
    let flags = DefaultNla::new(ORIG_FLAGS, by.to_ne_bytes().to_vec());
    vec![nested(TUPLE_ORIG, tuple), nested(FILTER, &[flags])]
}

pub(super) fn get((addr, port, protocol): Destination, from: SocketAddr) -> NetfilterMessage {
    let request = Tuple {
        protocol,
        from,
        to: (addr, port).into(),
        zone: 0,
    };
    message(
        Some(Family::of(addr)),
        GET,
        vec![tuple(TUPLE_ORIG, request)],
    )
}

pub(super) fn delete(entry: &Identity) -> Request<NetfilterMessage> {
    Request::new(0, about(entry, DELETE, vec![be32(ID, entry.id)]))
}

/// Without `NLM_F_CREATE`, this request only updates an existing conntrack entry.
pub(super) fn set_timeout(entry: &Identity, seconds: u32) -> Request<NetfilterMessage> {
    Request::new(0, about(entry, NEW, vec![be32(TIMEOUT, seconds)]))
}

pub(super) fn about(
    entry: &Identity,
    kind: u8,
    mut attributes: Vec<DefaultNla>,
) -> NetfilterMessage {
    attributes.push(tuple(TUPLE_ORIG, entry.tuple));
    // Omit the zone attribute for the default zone, because a kernel without conntrack zones refuses the attribute.
    if entry.tuple.zone != 0 {
        attributes.push(DefaultNla::new(ZONE, entry.tuple.zone.to_be_bytes().into()));
    }
    message(Some(Family::of(entry.tuple.to.ip())), kind, attributes)
}

/// Builds a ctnetlink message for one IP family, or for both if `family` is `None`.
fn message(family: Option<Family>, kind: u8, attributes: Vec<DefaultNla>) -> NetfilterMessage {
    let family = match family {
        Some(Family::V4) => NetfilterProtoFamily::IPv4,
        Some(Family::V6) => NetfilterProtoFamily::IPv6,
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
