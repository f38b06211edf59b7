//! What conntrack has counted of one connection.

use std::net::SocketAddr;

use ferrolb_api::view::Protocol;

use super::{ASSURED, HEADER, PROTO_NUM, STATUS, TUPLE_ORIG, TUPLE_PROTO, flow, tcp_state};
use crate::kernel::netlink::attr::{Malformed, be32_of, behind, find};
use crate::plan::FrontKey;
use crate::traffic::Traffic;

/// `CTA_TIMEOUT`, `CTA_COUNTERS_ORIG`, `CTA_COUNTERS_REPLY`, `CTA_ID`.
const TIMEOUT: u16 = 7;
const REQUESTS: u16 = 9;
const REPLIES: u16 = 10;
const ID: u16 = 12;
/// `CTA_COUNTERS_PACKETS`, `CTA_COUNTERS_BYTES`.
const PACKETS: u16 = 1;
const BYTES: u16 = 2;
/// `TCP_CONNTRACK_SYN_SENT`.
const SYN_SENT: u8 = 1;

/// How far the beginning of a connection has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kernel) enum Progress {
    /// A refusal counts as no answer.
    Unanswered,
    /// Conntrack sees an answer before a firewall can drop it.
    HalfOpen,
    /// The client has completed the handshake, or has reset it as a port scanner does. UDP needs only an answer.
    Completed,
}

/// A connection whose destination is translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kernel) struct Counted {
    /// Tells it from the other connections of its time.
    pub(in crate::kernel) id: u64,
    pub(in crate::kernel) server: FrontKey,
    pub(in crate::kernel) endpoint: SocketAddr,
    pub(in crate::kernel) progress: Progress,
    /// If it has seen only a SYN: in how many seconds its entry expires.
    pub(in crate::kernel) syn_expires: Option<u32>,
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
        let protocol = protocols.find(|protocol| number == [protocol.number()]);
        let Some(protocol) = protocol else {
            return Ok(None);
        };
        let Some(flow) = flow(entry, protocol)?.filter(|f| f.is_dnat || f.endpoint != f.server)
        else {
            return Ok(None);
        };
        let count = |path| at(path).map(|value| value.try_into().map_or(0, u64::from_be_bytes));
        let is_assured = protocol == Protocol::Udp || status & ASSURED != 0;
        let progress = match flow.is_answered {
            false => Progress::Unanswered,
            true if is_assured || flow.is_reset => Progress::Completed,
            true => Progress::HalfOpen,
        };
        let is_syn = tcp_state(attributes)? == [SYN_SENT];
        let replies = |path| {
            if progress == Progress::HalfOpen {
                Ok(0)
            } else {
                count(path)
            }
        };
        Ok(Some(Self {
            // The kernel's number is a hash of only 32 bits.
            id: u64::from(be32_of(at(&[ID])?).unwrap_or(0)) << 16 | u64::from(flow.client.port()),
            server: (flow.server.ip(), flow.server.port(), protocol),
            endpoint: flow.endpoint,
            progress,
            syn_expires: be32_of(at(&[TIMEOUT])?).filter(|_| is_syn),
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
