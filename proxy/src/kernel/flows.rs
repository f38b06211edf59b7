//! Lists and deletes conntrack entries.
//!
//! Conntrack decides how a connection is translated when it begins. Once its entry is deleted, its next packet gets a new decision. IPVS
//! writes its endpoint into the entry too (`ip_vs_update_conntrack`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use netlink_packet_core::{DefaultNla, NLA_F_NESTED};
use netlink_packet_netfilter::conntrack::{IPTuple, ProtoTuple, Protocol as Transport, Tuple};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
    NetfilterSubsystem,
};
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::errno::Errno;

use super::KernelError;
use super::netlink::attr::{Malformed, address, attributes, be32_of, behind, find};
use super::netlink::{Channel, NetlinkSocket, Outcome, Request, Socket, nested};
use crate::meter::Meter;

mod counted;
mod saved;

pub(super) use counted::{Counted, Progress};
pub use saved::SavedFlow;

/// `IPCTNL_MSG_CT_*` of `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u8 = 1;
const DELETE: u8 = 2;
/// `CTA_*`.
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOINFO: u16 = 4;
const ZONE: u16 = 18;
const FILTER: u16 = 25;
/// `CTA_TUPLE_*`.
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
/// `CTA_PROTO_NUM`.
const PROTO_NUM: u16 = 1;
/// Attributes of one end of a connection: `CTA_IP_V4_*`, `CTA_IP_V6_*`, `CTA_PROTO_*_PORT`.
type End = [u16; 3];
const SOURCE: End = [1, 3, 2];
const DESTINATION: End = [2, 4, 3];
/// `CTA_FILTER_ORIG_FLAGS`, and what it can select by (`CTA_FILTER_F_*`). Kernels before 5.8 ignore it and list all connections.
const ORIG_FLAGS: u16 = 1;
const BY_PROTOCOL: u32 = 1 << 3;
const BY_DESTINATION_ADDRESS: u32 = 1 << 1;
const BY_DESTINATION_PORT: u32 = 1 << 5;
/// Length of `struct nfgenmsg`.
const HEADER: usize = 4;
/// `CTA_PROTOINFO_TCP`, `CTA_PROTOINFO_TCP_STATE`.
const PROTOINFO_TCP: u16 = 1;
const TCP_STATE: u16 = 1;
/// From `enum tcp_conntrack`.
const SYN_SENT: u8 = 1;
const SYN_RECV: u8 = 2;
const FIN_WAIT: u8 = 4;
const CLOSE_WAIT: u8 = 5;
const TIME_WAIT: u8 = 7;
const CLOSE: u8 = 8;
/// `IPS_SEEN_REPLY`, `IPS_ASSURED`, `IPS_DST_NAT`.
const SEEN_REPLY: u32 = 2;
const ASSURED: u32 = 4;
const DST_NAT: u32 = 32;

/// A conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// Who began it.
    pub client: SocketAddr,
    /// Where the client sends.
    pub server: SocketAddr,
    /// Where the answers come from.
    pub endpoint: SocketAddr,
    /// Whether netfilter translates the one to the other. If they differ without this, IPVS does.
    pub is_dnat: bool,
    /// Whether anything has come back.
    pub is_answered: bool,
    /// Whether a reset has ended it. Conntrack may still take a SYN from the same port for a part of it.
    pub is_reset: bool,
}

/// The conntrack entries of one network namespace.
#[derive(Debug)]
pub(crate) struct Flows<S> {
    channel: Channel<S>,
    /// Whether the last try failed, so that a kernel without this interface is reported once.
    failing: bool,
    meter: Meter,
}

impl Flows<NetlinkSocket> {
    pub(crate) fn open(meter: Meter) -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_NETFILTER, "conntrack", false)?,
            failing: false,
            meter,
        })
    }
}

impl<S: Socket> Flows<S> {
    /// The connections whose destination is translated, of both families.
    pub(super) async fn counted(&mut self) -> Result<Vec<Counted>, KernelError> {
        let all = self.channel.dump(list_all(), Vec::new, |all, _, entry| {
            all.extend(Counted::read(entry)?);
            Ok(())
        });
        all.await
    }

    /// Ends the stale ones among the connections to these addresses and ports. Returns whether that worked.
    pub(super) async fn end(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool,
    ) -> bool {
        self.end_and_save(protocol, servers, is_stale, |_| false)
            .await
            .0
    }

    /// The same, and copies of those among them that are to be saved.
    pub(super) async fn end_and_save(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool,
        is_saved: impl Fn(&Flow) -> bool,
    ) -> (bool, Vec<SavedFlow>) {
        let mut saved = Vec::new();
        if servers.is_empty() {
            return (true, saved);
        }
        let start = Instant::now();
        let select = |flow: &Flow, entry: &[u8]| {
            let is_stale = is_stale(flow);
            if is_stale && is_saved(flow) {
                saved.push(SavedFlow::new(*flow, entry, start));
            }
            is_stale
        };
        let ended = self.delete(protocol, servers, select).await;
        let count = ended.as_ref().copied().unwrap_or_default();
        self.meter.renewed(start.elapsed(), count);
        let failed = std::mem::replace(&mut self.failing, ended.is_err());
        match ended {
            Ok(0) => {}
            Ok(ended) => tracing::debug!(
                ended,
                %protocol, "connections that lead to no endpoint"
            ),
            Err(_) if failed => {}
            Err(error) => tracing::warn!(
                %error,
                "conntrack entries could not be deleted, so clients of UDP may stay with an old decision until they pause. ferrolb tries \
                 again every second. The kernel needs the module nf_conntrack_netlink for that"
            ),
        }
        (!self.failing, saved)
    }

    /// The connections to these addresses and ports, each as server and client.
    pub(super) async fn to(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
    ) -> Result<Vec<(SocketAddr, SocketAddr, Phase)>, KernelError> {
        let mut all = Vec::new();
        for (_, request) in lists(protocol, servers) {
            let found = self.channel.dump(request, Vec::new, |found, _, entry| {
                found.extend(ends(entry, protocol)?.filter(|(to, ..)| servers.contains(to)));
                Ok(())
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    /// How many open flows each address has, among those for whose server and client `is_counted` holds.
    pub(crate) async fn count(
        &mut self,
        protocols: &[Protocol],
        ended: Ended,
        mut is_counted: impl FnMut(IpAddr, IpAddr) -> bool,
    ) -> Result<BTreeMap<IpAddr, usize>, KernelError> {
        let empty = || (BTreeMap::new(), Vec::new());
        let found = self
            .channel
            .dump(list_all(), empty, |(counts, deletions), _, entry| {
                for protocol in protocols {
                    let ends = ends(entry, *protocol)?;
                    match ends.filter(|(to, from, _)| is_counted(to.ip(), from.ip())) {
                        Some((to, _, Phase::Ended)) if ended == Ended::Delete => {
                            let deletion = message(Family::of(to.ip()), DELETE, identity(entry)?);
                            deletions.push(Request::new(0, deletion));
                        }
                        Some((.., Phase::Ended)) | None => {}
                        Some((to, ..)) => *counts.entry(to.ip()).or_default() += 1,
                    }
                }
                Ok(())
            });
        let (counts, deletions) = found.await?;
        // An entry that is not deleted expires within two minutes.
        self.channel.pipeline(&deletions).await;
        Ok(counts)
    }

    /// See [`super::Kernel::restore_flows`].
    pub(super) async fn restore(&mut self, flows: Vec<SavedFlow>) {
        let now = Instant::now();
        let requests = Vec::from_iter(flows.iter().filter_map(|flow| flow.request(now)));
        self.channel.pipeline(&requests).await;
    }

    /// Returns how many there were.
    async fn delete(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        mut is_stale: impl FnMut(&Flow, &[u8]) -> bool,
    ) -> Result<usize, KernelError> {
        let mut deletions = Vec::new();
        for (family, request) in lists(protocol, servers) {
            let found = self.channel.dump(request, Vec::new, |found, _, entry| {
                let flow = flow(entry, protocol)?;
                if flow.is_some_and(|flow| servers.contains(&flow.server) && is_stale(&flow, entry))
                {
                    found.push(message(family, DELETE, identity(entry)?));
                }
                Ok(())
            });
            deletions.extend(found.await?.into_iter().map(|m| Request::new(0, m)));
        }
        let outcomes = self.channel.pipeline(&deletions).await;
        let errors = outcomes.into_iter().filter_map(|outcome| match outcome {
            Outcome::Refused(error) if is_gone(&error) => None,
            outcome => outcome.error(|| format!("end a connection of {protocol}")),
        });
        errors.into_iter().next().map_or(Ok(deletions.len()), Err)
    }
}

/// What a count does with the entries of connections that have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    Stay,
    /// They would capture a later connection from the same port, whose SYN another node has taken.
    Delete,
}

/// How far a connection has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Unanswered,
    HalfOpen,
    Open,
    HalfClosed,
    Ended,
}

fn is_gone(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::ENOENT as i32)
}

fn message(family: Family, kind: u8, attributes: Vec<DefaultNla>) -> NetfilterMessage {
    let family = match family {
        Family::V4 => NetfilterProtoFamily::IPv4,
        Family::V6 => NetfilterProtoFamily::IPv6,
    };
    NetfilterMessage::new(
        NetfilterHeader::new(family, 0, 0),
        // The crate's own type loses the flag of a nested attribute that it does not know, and the kernel insists on it.
        NetfilterMessageInner::Other {
            subsys: NetfilterSubsystem::Conntrack,
            message_type: kind,
            attributes,
        },
    )
}

/// Asks for all connections of both families.
fn list_all() -> NetfilterMessage {
    let mut request = message(Family::V4, GET, Vec::new());
    request.header.family = NetfilterProtoFamily::Unspec;
    request
}

/// Asks for the connections to these addresses and ports, once for each of their families.
fn lists(protocol: Protocol, servers: &BTreeSet<SocketAddr>) -> Vec<(Family, NetfilterMessage)> {
    let of_family = |family| {
        let mut own = servers
            .iter()
            .filter(|server| Family::of(server.ip()) == family);
        let only = Some(*own.next()?).filter(|_| own.next().is_none());
        Some((family, list(family, protocol, only)))
    };
    Family::ALL.into_iter().filter_map(of_family).collect()
}

/// Asks for the connections of a protocol: for all, or for fewer that include those to one address and port.
fn list(family: Family, protocol: Protocol, only: Option<SocketAddr>) -> NetfilterMessage {
    let mut by = BY_PROTOCOL;
    let mut tuple = Vec::new();
    let mut transport = vec![ProtoTuple::Protocol(Transport::from(protocol.number()))];
    if let Some(to) = only {
        by |= BY_DESTINATION_PORT;
        transport.push(ProtoTuple::DestinationPort(to.port()));
        // Asked for an IPv6 address, many kernels list the connections to all others (`ctnetlink_filter_match_tuple`). The correction
        // was added to stable releases, so a version does not tell.
        if to.is_ipv4() {
            by |= BY_DESTINATION_ADDRESS;
            tuple.push(Tuple::Ip(vec![IPTuple::DestinationAddress(to.ip())]));
        }
    }
    tuple.push(Tuple::Proto(transport));
    let flags = DefaultNla::new(ORIG_FLAGS, by.to_ne_bytes().to_vec());
    let attributes = vec![nested(TUPLE_ORIG, &tuple), nested(FILTER, &[flags])];
    message(family, GET, attributes)
}

/// The connection of an entry, if it is of this protocol.
fn flow(entry: &[u8], protocol: Protocol) -> Result<Option<Flow>, Malformed> {
    let entry = behind(entry, HEADER)?;
    let inner = |kind| find(entry, kind).map(Option::unwrap_or_default);
    let request = inner(TUPLE_ORIG)?;
    let ends = end(request, protocol, SOURCE)?.zip(end(request, protocol, DESTINATION)?);
    let status = be32_of(inner(STATUS)?).unwrap_or(0);
    let is_reset = tcp_state(entry)? == [CLOSE];
    let ends = ends.zip(end(inner(TUPLE_REPLY)?, protocol, SOURCE)?);
    Ok(ends.map(|((client, server), endpoint)| Flow {
        client,
        server,
        endpoint,
        is_dnat: status & DST_NAT != 0,
        is_answered: status & SEEN_REPLY != 0,
        is_reset,
    }))
}

/// The attributes that identify an entry.
fn identity(entry: &[u8]) -> Result<Vec<DefaultNla>, Malformed> {
    let mut identity = Vec::new();
    for (kind, flags) in [(TUPLE_ORIG, NLA_F_NESTED), (ZONE, 0)] {
        let value = find(behind(entry, HEADER)?, kind)?;
        identity.extend(value.map(|value| DefaultNla::new(kind | flags, value.to_vec())));
    }
    Ok(identity)
}

/// Empty for another protocol.
fn tcp_state(attributes: &[u8]) -> Result<&[u8], Malformed> {
    let inner = |block, kind| find(block, kind).map(Option::unwrap_or_default);
    let path = [PROTOINFO, PROTOINFO_TCP, TCP_STATE];
    path.into_iter().try_fold(attributes, inner)
}

/// The server and the client, if the connection is of this protocol.
fn ends(
    entry: &[u8],
    protocol: Protocol,
) -> Result<Option<(SocketAddr, SocketAddr, Phase)>, Malformed> {
    let entry = behind(entry, HEADER)?;
    let (state, tuple) = (
        tcp_state(entry)?,
        find(entry, TUPLE_ORIG)?.unwrap_or_default(),
    );
    let ends = end(tuple, protocol, DESTINATION)?.zip(end(tuple, protocol, SOURCE)?);
    let phase = match state {
        [SYN_SENT] => Phase::Unanswered,
        [SYN_RECV] => Phase::HalfOpen,
        [TIME_WAIT | CLOSE] => Phase::Ended,
        [FIN_WAIT | CLOSE_WAIT] => Phase::HalfClosed,
        _ => Phase::Open,
    };
    Ok(ends.map(|(server, client)| (server, client, phase)))
}

/// One end of a connection of this protocol.
fn end(
    tuple: &[u8],
    protocol: Protocol,
    [v4, v6, its_port]: End,
) -> Result<Option<SocketAddr>, Malformed> {
    let (mut addr, mut port, mut has_protocol) = (None, None, false);
    for part in attributes(tuple) {
        let (part, values) = part?;
        for value in attributes(values) {
            let (kind, value) = value?;
            if part == TUPLE_IP && (kind == v4 || kind == v6) {
                addr = address(value);
            } else if part == TUPLE_PROTO && kind == PROTO_NUM {
                has_protocol = value == [protocol.number()];
            } else if part == TUPLE_PROTO && kind == its_port {
                port = value.try_into().ok().map(u16::from_be_bytes);
            }
        }
    }
    let end = addr.zip(port).filter(|_| has_protocol);
    Ok(end.map(|(addr, port)| SocketAddr::new(addr, port)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use netlink_packet_core::NetlinkSerializable;

    use super::*;

    #[test]
    fn the_kernel_is_never_asked_to_select_by_an_ipv6_address() {
        for (only, by) in [
            ("10.96.0.1:53", BY_DESTINATION_PORT | BY_DESTINATION_ADDRESS),
            ("[fd00::1]:53", BY_DESTINATION_PORT),
        ] {
            let only: SocketAddr = only.parse().unwrap();
            let request = list(Family::of(only.ip()), Protocol::Udp, Some(only));
            let NetfilterMessageInner::Other { attributes, .. } = request.inner else {
                panic!("{request:?}");
            };
            let flags = DefaultNla::new(ORIG_FLAGS, (BY_PROTOCOL | by).to_ne_bytes().to_vec());
            assert!(attributes.contains(&nested(FILTER, &[flags])), "{only}");
        }
    }

    #[test]
    fn an_entry_shows_who_answers_and_what_identifies_it() {
        let own = "10.96.0.1:53";
        for (to, answers, transport, ends) in [
            (own, own, Transport::Udp, true),
            ("[fd00::1]:53", "[fd00::1]:53", Transport::Udp, true),
            (own, "10.244.1.1:53", Transport::Udp, false),
            (own, "10.96.0.1:54", Transport::Udp, false),
            (own, own, Transport::Tcp, false),
        ] {
            let [to, answers]: [SocketAddr; 2] = [to, answers].map(|s| s.parse().unwrap());
            let transport = ProtoTuple::Protocol(transport);
            let first = vec![
                Tuple::Ip(vec![
                    IPTuple::SourceAddress(to.ip()),
                    IPTuple::DestinationAddress(to.ip()),
                ]),
                Tuple::Proto(vec![
                    transport.clone(),
                    ProtoTuple::SourcePort(4000),
                    ProtoTuple::DestinationPort(to.port()),
                ]),
            ];
            let reply = vec![
                Tuple::Ip(vec![IPTuple::SourceAddress(answers.ip())]),
                Tuple::Proto(vec![transport, ProtoTuple::SourcePort(answers.port())]),
            ];
            let (first, reply) = (nested(TUPLE_ORIG, &first), nested(TUPLE_REPLY, &reply));
            let (mark, zone) = (
                DefaultNla::new(8, vec![1; 4]),
                DefaultNla::new(ZONE, vec![0, 7]),
            );
            let entry = vec![first.clone(), reply, mark, zone.clone()];
            let entry = message(Family::of(to.ip()), 0, entry);
            let mut bytes = vec![0; NetlinkSerializable::buffer_len(&entry)];
            entry.serialize(&mut bytes);
            let found = flow(&bytes, Protocol::Udp).unwrap();
            assert!(found.is_none_or(|flow| flow.client.port() == 4000));
            let found = found
                .map(|flow| flow.endpoint)
                .filter(|endpoint| *endpoint == to);
            assert_eq!(found, ends.then_some(to), "{to} {answers}");
            assert_eq!(identity(&bytes).unwrap(), [first, zone]);
            for length in 0..bytes.len() {
                // Never a panic.
                let part = &bytes[..length];
                let _ = (
                    flow(part, Protocol::Udp),
                    identity(part),
                    Counted::read(part),
                );
            }
        }
    }
}
