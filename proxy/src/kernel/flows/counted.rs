//! What conntrack has counted of one connection.

use ferrolb_api::view::Protocol;

use super::{
    ASSURED, DST_NAT, HEADER, PROTO_NUM, SEEN_REPLY, STATUS, TUPLE_ORIG, TUPLE_PROTO, flow,
};
use crate::kernel::VirtualServerId;
use crate::kernel::netlink::attr::{Malformed, be32_of, behind, find};
use crate::traffic::Traffic;

/// `CTA_COUNTERS_ORIG`, `CTA_COUNTERS_REPLY`, `CTA_ID`.
const REQUESTS: u16 = 9;
const REPLIES: u16 = 10;
const ID: u16 = 12;
/// `CTA_COUNTERS_PACKETS`, `CTA_COUNTERS_BYTES`.
const PACKETS: u16 = 1;
const BYTES: u16 = 2;

/// A connection whose destination netfilter translates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kernel) struct Counted {
    /// Tells it from the other connections of its time.
    pub(in crate::kernel) id: u64,
    pub(in crate::kernel) server: VirtualServerId,
    pub(in crate::kernel) traffic: Traffic,
}

impl Counted {
    /// Reads an entry of a dump or of an event. `None`: it is not translated.
    pub(in crate::kernel) fn read(entry: &[u8]) -> Result<Option<Self>, Malformed> {
        let attributes = behind(entry, HEADER)?;
        let at = |path: &[u16]| {
            let inner = |block, kind: &u16| find(block, *kind).map(Option::unwrap_or_default);
            path.iter().try_fold(attributes, inner)
        };
        let status = be32_of(at(&[STATUS])?).unwrap_or(0);
        let number = at(&[TUPLE_ORIG, TUPLE_PROTO, PROTO_NUM])?;
        let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
        let protocol =
            protocols.find(|protocol| status & DST_NAT != 0 && number == [protocol.number()]);
        let Some(protocol) = protocol else {
            return Ok(None);
        };
        let Some(flow) = flow(entry, protocol)? else {
            return Ok(None);
        };
        let count = |path| at(path).map(|value| value.try_into().map_or(0, u64::from_be_bytes));
        // Conntrack counts a reply before a firewall drops it. The handshake shows that replies reach the client.
        let is_half_open =
            protocol == Protocol::Tcp && status & (SEEN_REPLY | ASSURED) == SEEN_REPLY;
        let replies = |path| if is_half_open { Ok(0) } else { count(path) };
        Ok(Some(Self {
            // The kernel's number is a hash of only 32 bits.
            id: u64::from(be32_of(at(&[ID])?).unwrap_or(0)) << 16 | u64::from(flow.client.port()),
            server: VirtualServerId::Address {
                addr: flow.server.ip(),
                port: flow.server.port(),
                protocol,
            },
            traffic: Traffic {
                connections: 1,
                packets_in: count(&[REQUESTS, PACKETS])?,
                bytes_in: count(&[REQUESTS, BYTES])?,
                packets_out: replies(&[REPLIES, PACKETS])?,
                bytes_out: replies(&[REPLIES, BYTES])?,
            },
        }))
    }
}
