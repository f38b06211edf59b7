//! Copies of conntrack entries of UDP, from which the kernel can make them again (`ctnetlink_create_conntrack`).

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use netlink_packet_core::{DefaultNla, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::NetfilterMessage;
use netlink_packet_netfilter::conntrack::{IPTuple, ProtoTuple, Protocol as Transport, Tuple};

use super::{DESTINATION, Flow, HEADER, STATUS, TUPLE_REPLY, end, identity, message};
use crate::kernel::netlink::attr::{be32_of, behind, find};
use crate::kernel::netlink::{Request, nested};

/// `IPCTNL_MSG_CT_NEW`.
const NEW: u8 = 0;
/// `CTA_*`.
const NAT_SRC: u16 = 6;
const TIMEOUT: u16 = 7;
const MARK: u16 = 8;
const NAT_DST: u16 = 13;
/// `CTA_NAT_*`, and `CTA_PROTONAT_PORT_MIN`.
const V4_MINIP: u16 = 1;
const PROTO: u16 = 3;
const V6_MINIP: u16 = 4;
const PORT_MIN: u16 = 1;

/// A translated flow of UDP. Internal.
#[doc(hidden)]
#[derive(Debug)]
pub struct SavedFlow {
    flow: Flow,
    /// It is decoded only if the flow is restored, so that saving delays no fail-over.
    entry: Box<[u8]>,
    saved: Instant,
}

impl SavedFlow {
    pub(super) fn new(flow: Flow, entry: &[u8], now: Instant) -> Self {
        Self {
            flow,
            entry: entry.into(),
            saved: now,
        }
    }

    pub(crate) fn flow(&self) -> &Flow {
        &self.flow
    }

    /// `None` if conntrack would have forgotten it by now. The kernel refuses it if the client has a newer entry.
    pub(super) fn request(&self, now: Instant) -> Option<Request<NetfilterMessage>> {
        let block = behind(&self.entry, HEADER).ok()?;
        let value = |kind| find(block, kind).ok().flatten();
        let age = u32::try_from((now - self.saved).as_secs()).ok()?;
        let seconds = be32_of(value(TIMEOUT)?)?.checked_sub(age)?;
        let seen_as = end(value(TUPLE_REPLY)?, Protocol::Udp, DESTINATION).ok()??;
        let mut attributes = identity(&self.entry).ok()?;
        for kind in [STATUS, MARK] {
            if let Some(value) = value(kind) {
                attributes.push(DefaultNla::new(kind, value.to_vec()));
            }
        }
        let Flow { client, server, .. } = self.flow;
        let untranslated_reply = [
            Tuple::Ip(vec![
                IPTuple::SourceAddress(server.ip()),
                IPTuple::DestinationAddress(client.ip()),
            ]),
            Tuple::Proto(vec![
                ProtoTuple::Protocol(Transport::Udp),
                ProtoTuple::SourcePort(server.port()),
                ProtoTuple::DestinationPort(client.port()),
            ]),
        ];
        attributes.extend([
            nested(TUPLE_REPLY, &untranslated_reply),
            DefaultNla::new(TIMEOUT, seconds.to_be_bytes().into()),
            translation(NAT_DST, self.flow.endpoint),
            translation(NAT_SRC, seen_as),
        ]);
        let new = message(Family::of(server.ip()), NEW, attributes);
        Some(Request::new(NLM_F_CREATE | NLM_F_EXCL, new))
    }
}

fn translation(kind: u16, to: SocketAddr) -> DefaultNla {
    let address = match to.ip() {
        IpAddr::V4(ip) => DefaultNla::new(V4_MINIP, ip.octets().into()),
        IpAddr::V6(ip) => DefaultNla::new(V6_MINIP, ip.octets().into()),
    };
    let port = DefaultNla::new(PORT_MIN, to.port().to_be_bytes().into());
    nested(kind, &[address, nested(PROTO, &[port])])
}
