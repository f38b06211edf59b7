//! The path of a packet through the hooks, with IPVS at the priorities of Linux 6.1: LOCAL_IN 98/99, LOCAL_OUT -99/-98. What IPVS
//! forwards passes LOCAL_OUT again with the endpoint as its destination, then POSTROUTING.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Protocol;

pub use super::filter::Payload;
use super::filter::{End, Filter, Learned, View};
use crate::datapath::kernel::Observed;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::{Family, HookPoint, Table};

/// Where a simulated packet enters the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum From {
    /// From the network or from a pod of this node, so it arrives at an interface.
    Wire,
    /// The packet arrives from the network or from a local pod, at the named interface.
    Interface(InterfaceName),
    /// From a process of this node.
    Node,
}

/// A simulated packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Packet {
    /// Where the packet enters the node.
    pub from: From,
    /// The source IP and port.
    pub src: SocketAddr,
    /// The destination IP and port.
    pub dst: SocketAddr,
    /// The layer 4 protocol.
    pub payload: Payload,
}

/// The source IP that the endpoint sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The client source IP is preserved.
    Kept,
    /// The source IP is the node's (SNAT).
    Masqueraded,
}

/// The outcome of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// An endpoint received the packet.
    Delivered(SocketAddr, Source),
    /// ferrolb's rules rejected the packet with a TCP reset.
    Reset,
    /// ferrolb's rules rejected the packet with ICMP port unreachable.
    Unreachable,
    /// The packet was dropped without a reply.
    Dropped,
    /// IPVS had no real server for the packet and sent its own ICMP error.
    RefusedByIpvs,
    /// The connection was reset, because its IPVS real server has been removed.
    Expired,
    /// The packet reached the host's own network stack.
    Host,
    /// Forwarded to another host.
    Forwarded,
}

type FlowKey = (Packet, Protocol);

#[derive(Debug, Clone, Copy)]
struct Flow {
    server: VirtualServerId,
    real: SocketAddr,
    source: Source,
}

/// The simulated IPVS connections, session affinity and round-robin positions.
#[derive(Debug, Clone, Default)]
pub(super) struct Flows {
    flows: BTreeMap<FlowKey, Flow>,
    /// The IPVS persistence templates: each client's endpoint, and the expiry time in seconds.
    sticky: BTreeMap<(VirtualServerId, IpAddr), (SocketAddr, u32)>,
    learned: Learned,
    turn: BTreeMap<VirtualServerId, usize>,
}

impl Flows {
    /// Clears the elements that rules have added to sets, as deleting the table does.
    pub(super) fn forget_learned(&mut self) {
        self.learned.clear();
    }
}

/// The network stack of a node at one moment.
pub(super) struct Stack<'a> {
    table: &'a Table,
    held: &'a Observed,
    node: &'a BTreeSet<IpAddr>,
    flows: &'a mut Flows,
    now: u32,
}

/// The result of IPVS's lookup for a packet.
enum Ipvs {
    NotMine,
    NoServer,
    Expired,
    To(VirtualServerId, SocketAddr),
}

impl<'a> Stack<'a> {
    pub(super) fn new(
        table: &'a Table,
        held: &'a Observed,
        node: &'a BTreeSet<IpAddr>,
        flows: &'a mut Flows,
        now: u32,
    ) -> Self {
        Self {
            table,
            held,
            node,
            flows,
            now,
        }
    }

    /// Sends a simulated packet through the netfilter hooks and IPVS. See [`super::Memory::send_marked`].
    pub(super) fn send(
        &mut self,
        packet: Packet,
        [mark, ct_mark]: [u32; 2],
    ) -> (Outcome, [u32; 3]) {
        self.flows.sticky.retain(|_, (_, end)| *end > self.now);
        self.flows.learned.retain(|_, (_, end)| *end > self.now);
        let flow = packet
            .payload
            .protocol()
            .and_then(|p| self.flows.flows.get(&(packet, p)))
            .copied();
        let mut view = View {
            src: packet.src.ip(),
            dst: packet.dst.ip(),
            dport: packet.dst.port(),
            payload: packet.payload,
            original: (packet.dst.ip(), packet.dst.port()),
            new: flow.is_none(),
            source_is_local: self.is_local(packet.src.ip()),
            input: match packet.from {
                From::Wire => InterfaceName::new("eth"),
                From::Interface(name) => Some(name),
                From::Node => None,
            },
            output: None,
            mark,
            ct_mark,
            priority: 0,
        };
        let outcome = match packet.from {
            From::Wire | From::Interface(_) => self.arrives(&mut view, flow),
            From::Node => self.leaves(&mut view, flow),
        };
        let outcome = match outcome {
            Ok((server, real, source)) => {
                if let Some(protocol) = packet.payload.protocol() {
                    let flow = Flow {
                        server,
                        real,
                        source,
                    };
                    self.flows.flows.insert((packet, protocol), flow);
                }
                Outcome::Delivered(real, source)
            }
            Err(outcome) => {
                if outcome == Outcome::Expired {
                    self.flows.flows.retain(|(p, _), _| *p != packet);
                }
                outcome
            }
        };
        (outcome, [view.mark, view.ct_mark, view.priority])
    }

    fn arrives(&mut self, view: &mut View, flow: Option<Flow>) -> Delivery {
        self.hook(HookPoint::Prerouting, true, i32::MIN..=i32::MAX, view)?;
        if !self.is_local(view.dst) {
            self.hook(HookPoint::Forward, false, i32::MIN..=i32::MAX, view)?;
            return Err(Outcome::Forwarded);
        }
        self.input(view, flow)
    }

    fn input(&mut self, view: &mut View, flow: Option<Flow>) -> Delivery {
        self.hook(HookPoint::Input, false, i32::MIN..=97, view)?;
        match self.ipvs(view, flow) {
            Ipvs::NoServer => Err(Outcome::RefusedByIpvs),
            Ipvs::Expired => Err(Outcome::Expired),
            Ipvs::NotMine => {
                self.hook(HookPoint::Input, false, 100..=i32::MAX, view)?;
                Err(Outcome::Host)
            }
            Ipvs::To(server, real) => {
                to(view, real);
                if self.is_local(real.ip()) {
                    self.hook(HookPoint::Input, false, 100..=i32::MAX, view)?;
                    return Ok((server, real, Source::Kept));
                }
                self.out(view, "eth", server, real, flow)
            }
        }
    }

    fn leaves(&mut self, view: &mut View, flow: Option<Flow>) -> Delivery {
        // All nat chains run at priority -100. Their own priorities only order them among themselves.
        self.hook(HookPoint::Output, false, i32::MIN..=-101, view)?;
        self.hook(HookPoint::Output, true, i32::MIN..=i32::MAX, view)?;
        self.hook(HookPoint::Output, false, -100..=-99, view)?;
        match self.ipvs(view, flow) {
            Ipvs::NoServer => Err(Outcome::RefusedByIpvs),
            Ipvs::Expired => Err(Outcome::Expired),
            Ipvs::NotMine => {
                self.hook(HookPoint::Output, false, -97..=i32::MAX, view)?;
                if self.is_local(view.dst) {
                    self.input(view, flow)
                } else {
                    Err(Outcome::Forwarded)
                }
            }
            Ipvs::To(server, real) => {
                to(view, real);
                self.hook(HookPoint::Output, false, -97..=i32::MAX, view)?;
                let output = if self.is_local(real.ip()) {
                    "lo"
                } else {
                    "eth"
                };
                self.out(view, output, server, real, flow)
            }
        }
    }

    /// Simulates a packet that IPVS forwards: all of LOCAL_OUT with the endpoint as destination, then POSTROUTING. NAT
    /// is decided once per flow.
    fn out(
        &mut self,
        view: &mut View,
        output: &'static str,
        server: VirtualServerId,
        real: SocketAddr,
        flow: Option<Flow>,
    ) -> Delivery {
        let input = view.input.take();
        self.hook(HookPoint::Output, false, i32::MIN..=i32::MAX, view)?;
        view.input = input;
        view.output = Some(output);
        if let Some(flow) = flow {
            return Ok((server, real, flow.source));
        }
        match self
            .filter()
            .hook(HookPoint::Postrouting, true, i32::MIN..=i32::MAX, view)
        {
            End::Masquerade => Ok((server, real, Source::Masqueraded)),
            _ => Ok((server, real, Source::Kept)),
        }
    }

    fn filter(&mut self) -> Filter<'_> {
        Filter::new(self.table, self.held, &mut self.flows.learned, self.now)
    }

    fn hook(
        &mut self,
        point: HookPoint,
        nat: bool,
        priorities: std::ops::RangeInclusive<i32>,
        view: &mut View,
    ) -> Result<(), Outcome> {
        match self.filter().hook(point, nat, priorities, view) {
            End::Accept | End::Kept | End::Masquerade => Ok(()),
            End::Drop => Err(Outcome::Dropped),
            End::Reset => Err(Outcome::Reset),
            End::Unreachable => Err(Outcome::Unreachable),
        }
    }

    /// Models the lookup order of `ip_vs_in`: established flow, fwmark server, address server, then a persistent FTP server.
    fn ipvs(&mut self, view: &View, flow: Option<Flow>) -> Ipvs {
        let Some(protocol) = view.payload.protocol() else {
            return Ipvs::NotMine;
        };
        if let Some(flow) = flow {
            let server = self.held.servers.get(&flow.server);
            return if server.is_some_and(|(_, reals)| reals.contains_key(&flow.real)) {
                Ipvs::To(flow.server, flow.real)
            } else {
                Ipvs::Expired
            };
        }
        let marked = VirtualServerId::Fwmark {
            mark: view.mark,
            family: Family::of(view.dst),
        };
        let address = VirtualServerId::Address {
            addr: view.dst,
            port: view.dport,
            protocol,
        };
        let ftp = VirtualServerId::Address {
            addr: view.dst,
            port: 21,
            protocol: Protocol::Tcp,
        };
        let is_data = protocol == Protocol::Tcp && (view.dport == 20 || view.dport >= 1024);
        let ftp = self.held.servers.get(&ftp);
        let found = [marked, address]
            .into_iter()
            .find_map(|id| self.held.servers.get(&id))
            .or(ftp.filter(|(server, _)| is_data && server.persistence.is_some()));
        let Some((server, reals)) = found else {
            return Ipvs::NotMine;
        };
        let usable: Vec<SocketAddr> = reals
            .values()
            .filter(|r| r.weight > 0)
            .map(|r| r.addr)
            .collect();
        let sticky = (server.id, view.src);
        if let Some(seconds) = server.persistence
            && let Some((real, end)) = self.flows.sticky.get_mut(&sticky)
            && usable.contains(real)
        {
            *end = self.now + seconds;
            return Ipvs::To(server.id, *real);
        }
        let turn = self.flows.turn.entry(server.id).or_default();
        *turn += 1;
        let Some(real) = usable.iter().cycle().nth((*turn - 1) % usable.len().max(1)) else {
            return Ipvs::NoServer;
        };
        if let Some(seconds) = server.persistence {
            self.flows
                .sticky
                .insert(sticky, (*real, self.now + seconds));
        }
        Ipvs::To(server.id, *real)
    }

    fn is_local(&self, addr: IpAddr) -> bool {
        self.node.contains(&addr) || self.held.addresses.contains(&addr)
    }
}

type Delivery = Result<(VirtualServerId, SocketAddr, Source), Outcome>;

fn to(view: &mut View, real: SocketAddr) {
    view.dst = real.ip();
    view.dport = real.port();
}
