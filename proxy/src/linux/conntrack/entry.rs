//! Decodes conntrack entries from dumps and events (`linux/netfilter/nfnetlink_conntrack.h`).

use std::net::{IpAddr, SocketAddr};

use ferrolb_api::view::Protocol;

use crate::linux::Traffic;
use crate::linux::netlink::attr::{Malformed, address, attributes, be16_of, be32_of, behind, find};

/// Length of `struct nfgenmsg`.
const HEADER: usize = 4;
/// `CTA_*`.
pub(super) const TUPLE_ORIG: u16 = 1;
pub(super) const TUPLE_REPLY: u16 = 2;
pub(super) const STATUS: u16 = 3;
pub(super) const PROTOINFO: u16 = 4;
pub(super) const TIMEOUT: u16 = 7;
const COUNTERS_ORIG: u16 = 9;
const COUNTERS_REPLY: u16 = 10;
pub(super) const ID: u16 = 12;
pub(super) const ZONE: u16 = 18;
/// `CTA_TUPLE_*`.
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const TUPLE_ZONE: u16 = 3;
/// `CTA_IP_*`.
const V4_SRC: u16 = 1;
const V4_DST: u16 = 2;
const V6_SRC: u16 = 3;
const V6_DST: u16 = 4;
/// `CTA_PROTO_*`.
const PROTO_NUM: u16 = 1;
const SRC_PORT: u16 = 2;
const DST_PORT: u16 = 3;
/// `CTA_PROTOINFO_TCP`, `CTA_PROTOINFO_TCP_STATE`.
const PROTOINFO_TCP: u16 = 1;
const TCP_STATE: u16 = 1;
/// `CTA_COUNTERS_*`.
const PACKETS: u16 = 1;
const BYTES: u16 = 2;
/// From `enum tcp_conntrack`.
const ESTABLISHED: u8 = 3;
const FIN_WAIT: u8 = 4;
const CLOSE_WAIT: u8 = 5;
const LAST_ACK: u8 = 6;
const TIME_WAIT: u8 = 7;
const CLOSE: u8 = 8;
/// `IPS_*`.
pub(super) const SEEN_REPLY: u32 = 2;
const ASSURED: u32 = 4;
pub(super) const DST_NAT: u32 = 32;

/// The IP, port and protocol to which a client sends.
pub(crate) type Destination = (IpAddr, u16, Protocol);

/// The addresses, NAT status and reply status of a conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// The source of the first packet.
    pub client: SocketAddr,
    /// The original destination, before any NAT.
    pub server: SocketAddr,
    /// The source of the replies, which is the destination after NAT.
    pub endpoint: SocketAddr,
    /// Whether netfilter's DNAT translates `server` to `endpoint`. If they differ without DNAT, IPVS translates.
    pub is_dnat: bool,
    /// Whether conntrack has seen a reply.
    pub is_answered: bool,
    /// Whether a TCP reset has ended the connection. Conntrack may still match a new SYN from the same port to this entry.
    pub is_reset: bool,
}

/// The lifecycle state of a tracked connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The endpoint has not replied, or has refused the connection.
    Unanswered,
    /// Conntrack has picked up a TCP connection mid-stream, and has seen no reply.
    PickedUp,
    /// The client has not acknowledged the endpoint's reply. Conntrack sees a reply before a firewall can drop it.
    HalfOpen,
    /// The handshake is complete, or a UDP flow has had a reply.
    Open,
    HalfClosed,
    /// The connection is closed or reset. That includes a handshake that the client resets, as a port scanner does.
    Ended,
}

/// The conntrack entry of a TCP, UDP or SCTP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) protocol: Protocol,
    pub(crate) flow: Flow,
    pub(crate) phase: Phase,
    /// Conntrack's ID: a hash that distinguishes this entry from an earlier one with the same tuple.
    pub(crate) id: u32,
    /// The seconds until the entry expires, rounded down.
    pub(crate) expires: u32,
    /// The connection's packet and byte counters, which are zero without `nf_conntrack_acct`.
    pub(crate) traffic: Traffic,
    pub(super) zone: u16,
}

/// The original tuple and ID by which the kernel looks up a conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(super) tuple: Tuple,
    pub(super) id: u32,
}

/// One direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tuple {
    pub(super) protocol: Protocol,
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) zone: u16,
}

impl Entry {
    /// Decodes a ctnetlink message. `None` if its protocol is not TCP, UDP or SCTP.
    pub(super) fn decode(message: &[u8]) -> Result<Option<Self>, Malformed> {
        let mut values = [&[][..]; ZONE as usize + 1];
        for attribute in attributes(behind(message, HEADER)?) {
            let (kind, value) = attribute?;
            if let Some(place) = values.get_mut(usize::from(kind)) {
                *place = value;
            }
        }
        let value = |kind: u16| values.get(usize::from(kind)).copied().unwrap_or_default();
        let number = |kind| be32_of(value(kind)).unwrap_or(0);
        let inner = |block, kind| find(block, kind).map(Option::unwrap_or_default);
        let count = |kind, unit| {
            inner(value(kind), unit).map(|count| count.try_into().map_or(0, u64::from_be_bytes))
        };
        let Some((request, reply)) = tuple(value(TUPLE_ORIG))?.zip(tuple(value(TUPLE_REPLY))?)
        else {
            return Ok(None);
        };
        let tcp_state = inner(inner(value(PROTOINFO), PROTOINFO_TCP)?, TCP_STATE)?;
        let status = number(STATUS);
        Ok(Some(Self {
            protocol: request.protocol,
            flow: Flow {
                client: request.from,
                server: request.to,
                endpoint: reply.from,
                is_dnat: status & DST_NAT != 0,
                is_answered: status & SEEN_REPLY != 0,
                is_reset: tcp_state == [CLOSE],
            },
            phase: phase(request.protocol, status, tcp_state),
            id: number(ID),
            expires: number(TIMEOUT),
            traffic: Traffic {
                connections: 0,
                packets_in: count(COUNTERS_ORIG, PACKETS)?,
                bytes_in: count(COUNTERS_ORIG, BYTES)?,
                packets_out: count(COUNTERS_REPLY, PACKETS)?,
                bytes_out: count(COUNTERS_REPLY, BYTES)?,
            },
            zone: be16_of(value(ZONE)).unwrap_or(request.zone),
        }))
    }

    /// The virtual server to which the client sends.
    pub(crate) fn front(&self) -> Destination {
        (
            self.flow.server.ip(),
            self.flow.server.port(),
            self.protocol,
        )
    }

    pub(crate) fn identity(&self) -> Identity {
        let tuple = Tuple {
            protocol: self.protocol,
            from: self.flow.client,
            to: self.flow.server,
            zone: self.zone,
        };
        Identity { tuple, id: self.id }
    }
}

/// Derives a connection's phase from its conntrack status. `tcp_state` is empty for UDP and SCTP, and in events from Linux 5.10.
fn phase(protocol: Protocol, status: u32, tcp_state: &[u8]) -> Phase {
    match (status & SEEN_REPLY != 0, tcp_state) {
        (false, [ESTABLISHED..=TIME_WAIT]) => Phase::PickedUp,
        (false, _) => Phase::Unanswered,
        (true, [TIME_WAIT | CLOSE]) => Phase::Ended,
        (true, [FIN_WAIT | CLOSE_WAIT]) => Phase::HalfClosed,
        (true, [ESTABLISHED | LAST_ACK]) => Phase::Open,
        (true, _) if protocol == Protocol::Udp || status & ASSURED != 0 => Phase::Open,
        (true, _) => Phase::HalfOpen,
    }
}

fn tuple(block: &[u8]) -> Result<Option<Tuple>, Malformed> {
    let (mut from, mut to, mut from_port, mut to_port) = (None, None, None, None);
    let (mut protocol, mut zone) = (None, 0);
    for part in attributes(block) {
        let (part, values) = part?;
        if part == TUPLE_ZONE {
            zone = be16_of(values).unwrap_or(0);
            continue;
        }
        for value in attributes(values) {
            let (kind, value) = value?;
            match (part, kind) {
                (TUPLE_IP, V4_SRC | V6_SRC) => from = address(value),
                (TUPLE_IP, V4_DST | V6_DST) => to = address(value),
                (TUPLE_PROTO, SRC_PORT) => from_port = be16_of(value),
                (TUPLE_PROTO, DST_PORT) => to_port = be16_of(value),
                (TUPLE_PROTO, PROTO_NUM) => {
                    let mut all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
                    protocol = all.find(|protocol| value == [protocol.number()]);
                }
                _ => {}
            }
        }
    }
    let whole = || {
        Some(Tuple {
            protocol: protocol?,
            from: (from?, from_port?).into(),
            to: (to?, to_port?).into(),
            zone,
        })
    };
    Ok(whole())
}
