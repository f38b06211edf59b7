//! Copies of conntrack entries of UDP, from which the kernel can make them again (`ctnetlink_create_conntrack`).

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use netlink_packet_core::{DefaultNla, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::NetfilterMessage;
use netlink_packet_netfilter::conntrack::{IPTuple, ProtoTuple, Protocol as Transport, Tuple};

use super::{DESTINATION, Flow, HEADER, STATUS, TUPLE_REPLY, end, identity, message};
use crate::kernel::netlink::attr::{Malformed, be32_of, behind, find};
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
    /// The client as the endpoint sees it.
    seen_as: SocketAddr,
    expires: Instant,
    attributes: Vec<DefaultNla>,
}

impl SavedFlow {
    pub(super) fn read(entry: &[u8], flow: Flow, now: Instant) -> Result<Self, Malformed> {
        let (block, mut attributes) = (behind(entry, HEADER)?, identity(entry)?);
        for kind in [STATUS, MARK] {
            if let Some(value) = find(block, kind)? {
                attributes.push(DefaultNla::new(kind, value.to_vec()));
            }
        }
        let reply = find(block, TUPLE_REPLY)?.unwrap_or_default();
        let seconds = find(block, TIMEOUT)?.and_then(be32_of).unwrap_or(0);
        Ok(Self {
            flow,
            seen_as: end(reply, Protocol::Udp, DESTINATION)?.unwrap_or(flow.client),
            expires: now + Duration::from_secs(seconds.into()),
            attributes,
        })
    }

    pub(crate) fn flow(&self) -> &Flow {
        &self.flow
    }

    /// When conntrack would have forgotten it.
    pub(crate) fn expires(&self) -> Instant {
        self.expires
    }

    /// The kernel refuses it if the client has a newer entry.
    pub(super) fn into_request(mut self, now: Instant) -> Request<NetfilterMessage> {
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
        let seconds = self.expires.saturating_duration_since(now).as_secs() as u32 + 1;
        self.attributes.extend([
            nested(TUPLE_REPLY, &untranslated_reply),
            DefaultNla::new(TIMEOUT, seconds.to_be_bytes().into()),
            translation(NAT_DST, self.flow.endpoint),
            translation(NAT_SRC, self.seen_as),
        ]);
        Request::new(
            NLM_F_CREATE | NLM_F_EXCL,
            message(Family::of(server.ip()), NEW, self.attributes),
        )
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
