//! Deletes conntrack entries whose translation is no longer right. With IPVS, those are of UDP clients that sent to an address and port
//! before a Service had them.
//!
//! Conntrack decides how a connection is translated when it begins, and a connection of UDP lasts as long as its client sends. One that
//! is older than its virtual server keeps the decision from before, and no answer of an endpoint reaches its client. Therefore its
//! entry is deleted, and its next packet begins a connection with the right decision.
//!
//! Such an entry expects the answer from the Service's own address. IPVS changes that to the endpoint's for all connections that it
//! translates (`ip_vs_update_conntrack`), and those stay.
//!
//! It also lists the open connections of virtual servers, for direct forwarding.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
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

use super::netlink::attr::{Malformed, address, attributes, be32_of, behind, find};
use super::netlink::{Channel, NetlinkSocket, Outcome, Request, Socket, nested};
use super::rule::ElementKey;
use super::table::set;
use super::{KernelError, Op};
use crate::meter::Meter;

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
/// `TCP_CONNTRACK_TIME_WAIT`, `TCP_CONNTRACK_CLOSE`.
const TIME_WAIT: u8 = 7;
const CLOSE: u8 = 8;
/// `IPS_DST_NAT`.
const DST_NAT: u32 = 32;

/// A conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// Where the client sends.
    pub server: SocketAddr,
    /// Where the answers come from.
    pub endpoint: SocketAddr,
    /// Whether netfilter translates the one to the other. If they differ without this, IPVS does.
    pub is_dnat: bool,
}

/// The addresses and ports to which these operations give a virtual server of UDP, or another class of one.
fn served(ops: &[Op]) -> BTreeSet<SocketAddr> {
    let served = ops.iter().filter_map(|op| match op {
        Op::AddElement(name, element) => server(name, &element.key),
        _ => None,
    });
    served.collect()
}

/// The virtual server of UDP whose class an element gives.
fn server(name: &str, key: &ElementKey) -> Option<SocketAddr> {
    let (addr, protocol, port) = key.server()?;
    let is_class = name == set::svc(Family::of(addr));
    (protocol == Protocol::Udp && is_class).then_some(SocketAddr::new(addr, port))
}

/// The conntrack entries of one network namespace.
#[derive(Debug)]
pub(super) struct Flows<S> {
    channel: Channel<S>,
    /// Whether the last try failed, so that a kernel without this interface is reported once.
    failing: bool,
    meter: Meter,
}

impl Flows<NetlinkSocket> {
    pub(super) fn open(meter: Meter) -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_NETFILTER, "conntrack", false)?,
            failing: false,
            meter,
        })
    }
}

impl<S: Socket> Flows<S> {
    /// Lets clients of UDP begin anew whose connections are older than what these operations made.
    pub(super) async fn renew(&mut self, ops: &[Op]) {
        let is_untranslated = |flow: &Flow| flow.server == flow.endpoint;
        self.end(Protocol::Udp, &served(ops), is_untranslated).await;
    }

    /// Ends the stale ones among the connections to these addresses and ports.
    pub(super) async fn end(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool,
    ) {
        if servers.is_empty() {
            return;
        }
        let start = Instant::now();
        let ended = self.delete(protocol, servers, is_stale).await;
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
                "a client that sends UDP to a Service before it exists, or with nftables to an endpoint that left, may get no answer until it \
                 pauses for longer than nf_conntrack_udp_timeout. The kernel needs the module nf_conntrack_netlink to prevent that"
            ),
        }
    }

    /// The open connections to these addresses and ports, each as server and client.
    pub(super) async fn open_to(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
    ) -> Result<Vec<(SocketAddr, SocketAddr)>, KernelError> {
        let mut all = Vec::new();
        for (_, request) in lists(protocol, servers) {
            let found = self.channel.dump(request, Vec::new, |found, _, entry| {
                found.extend(open_ends(entry, protocol)?.filter(|(to, _)| servers.contains(to)));
                Ok(())
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    /// Returns how many there were.
    async fn delete(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool,
    ) -> Result<usize, KernelError> {
        let mut deletions = Vec::new();
        for (family, request) in lists(protocol, servers) {
            let found = self.channel.dump(request, Vec::new, |found, _, entry| {
                let (flow, identity) = read(entry, protocol)?;
                if flow.is_some_and(|flow| servers.contains(&flow.server) && is_stale(&flow)) {
                    found.push(message(family, DELETE, identity));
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

/// The connection, if it is of this protocol, and what identifies its entry.
fn read(entry: &[u8], protocol: Protocol) -> Result<(Option<Flow>, Vec<DefaultNla>), Malformed> {
    let mut is_dnat = false;
    let (mut to, mut from, mut identity) = (None, None, Vec::new());
    for attribute in attributes(behind(entry, HEADER)?) {
        let (kind, value) = attribute?;
        let flags = match kind {
            TUPLE_ORIG => {
                to = end(value, protocol, DESTINATION)?;
                NLA_F_NESTED
            }
            TUPLE_REPLY => {
                from = end(value, protocol, SOURCE)?;
                continue;
            }
            STATUS => {
                is_dnat = be32_of(value).is_some_and(|status| status & DST_NAT != 0);
                continue;
            }
            ZONE => 0,
            _ => continue,
        };
        identity.push(DefaultNla::new(kind | flags, value.to_vec()));
    }
    let flow = to.zip(from).map(|(server, endpoint)| Flow {
        server,
        endpoint,
        is_dnat,
    });
    Ok((flow, identity))
}

/// The server and the client, if the connection is of this protocol and has not ended.
fn open_ends(
    entry: &[u8],
    protocol: Protocol,
) -> Result<Option<(SocketAddr, SocketAddr)>, Malformed> {
    let entry = behind(entry, HEADER)?;
    let inner = |block, kind| find(block, kind).map(Option::unwrap_or_default);
    let state = [PROTOINFO, PROTOINFO_TCP, TCP_STATE]
        .into_iter()
        .try_fold(entry, inner)?;
    let tuple = inner(entry, TUPLE_ORIG)?;
    let ends = end(tuple, protocol, DESTINATION)?.zip(end(tuple, protocol, SOURCE)?);
    Ok(ends.filter(|_| !matches!(state, [TIME_WAIT | CLOSE])))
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
    use crate::kernel::Element;
    use crate::kernel::rule::Key;

    #[test]
    fn virtual_servers_of_udp_are_known_by_their_class() {
        let add = |set, addr: &str, protocol| {
            let addr = addr.parse().unwrap();
            let key = [Key::Addr(addr), Key::Proto(protocol), Key::Port(53)].into();
            Op::AddElement(set, Element { key, value: None })
        };
        let ops = [
            add("svc4", "10.96.0.1", Protocol::Udp),
            add("svc6", "fd00::1", Protocol::Udp),
            add("svc4", "10.96.0.2", Protocol::Tcp),
            add("masq4", "10.96.0.3", Protocol::Udp),
        ];
        let servers = ["10.96.0.1:53", "[fd00::1]:53"].map(|s| s.parse().unwrap());
        assert_eq!(served(&ops), servers.into());
    }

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
    fn only_a_connection_of_udp_that_ipvs_does_not_translate_ends() {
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
                Tuple::Ip(vec![IPTuple::DestinationAddress(to.ip())]),
                Tuple::Proto(vec![
                    transport.clone(),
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
            let (found, identity) = read(&bytes, Protocol::Udp).unwrap();
            let found = found
                .map(|flow| flow.endpoint)
                .filter(|endpoint| *endpoint == to);
            assert_eq!(found, ends.then_some(to), "{to} {answers}");
            assert_eq!(identity, [first, zone]);
            for length in 0..bytes.len() {
                // Never a panic.
                let _ = read(&bytes[..length], Protocol::Udp);
            }
        }
    }
}
