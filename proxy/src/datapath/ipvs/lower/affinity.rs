//! The objects that extend `sessionAffinity: ClientIP` across all IPs of a Service: numbers for its ports and endpoints, and an affinity
//! server for each real server. `crate::datapath::ipvs::rules::affinity` has the rules that use them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::scheduler::Scheduler;

use super::ipvs::{self, Wanted};
use super::marks::{Holder, Marks, Part, holder};
use super::nft::{Item, item, server_key};
use crate::datapath::ipvs::rules::affinity::{HOME, remember};
use crate::datapath::kernel::Observed;
use crate::datapath::rules::set;
use crate::linux::ipvs::{RealServer, VirtualServerId};
use crate::linux::nft::rule::{ElementKey, Family, Key, Value, Verdict};
use crate::plan::{FrontKey, PortPlan, ServicePlan};

#[doc(hidden)]
pub use crate::compat::aliases::Loose;

/// The most real servers for which a Service gets affinity across its IPs. Each costs a fwmark server and three nftables elements, and no
/// Service may take all firewall marks.
const MAX_AFFINITY_SERVERS_PER_SERVICE: usize = 4096;

/// Why session affinity may send a client to a different endpoint at each IP of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AffinityLimit {
    /// The Service has too many real servers.
    TooLarge,
    /// Other Services use all firewall marks for affinity.
    NoMarks,
}

impl fmt::Display for AffinityLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a client keeps its endpoint at each IP of this Service, but may reach different endpoints through different IPs. ")?;
        match self {
            Self::TooLarge => write!(
                f,
                "The Service has more than {MAX_AFFINITY_SERVERS_PER_SERVICE} real servers: one for each endpoint, port and IP. If \
                 clients use more than one IP, split the Service"
            ),
            Self::NoMarks => f.write_str(
                "All firewall marks for affinity are in use: about one for each real server. Use fewer Services with sessionAffinity ClientIP",
            ),
        }
    }
}

/// The virtual servers and nftables elements that implement a Service's session affinity.
#[derive(Debug, Default)]
pub(super) struct Affinity {
    /// Pairs of a virtual server and one of its affinity servers (fwmark servers with a single real server).
    pub(super) affinity_servers: Vec<(VirtualServerId, Wanted)>,
    pub(super) elements: Vec<Item>,
    pub(super) limit: Option<AffinityLimit>,
}

/// Builds the fwmark servers and nftables elements for a Service's affinity. `ports` has the virtual servers of each port.
pub(super) fn lower(
    key: &ObjectKey,
    plan: &ServicePlan,
    ports: &[(&PortPlan, Vec<&Wanted>)],
    marks: &mut Marks,
    held: &Observed,
) -> Affinity {
    let mut builder = AffinityBuilder {
        key,
        marks,
        held,
        kept: BTreeSet::new(),
        out: Affinity::default(),
    };
    // IPVS persistence alone is enough for a port with one persistent virtual server per family.
    let timeout = |(port, all): &(&PortPlan, Vec<&Wanted>)| {
        let forgets = || all.iter().any(|one| one.server.persistence.is_none());
        plan.affinity
            .filter(|_| all.len() > port.targets.len() || forgets())
    };
    let sticky = ports.iter().filter(|port| timeout(port).is_some());
    let reals = sticky.flat_map(|(_, all)| all).map(|one| one.reals.len());
    let fits = reals.sum::<usize>() <= MAX_AFFINITY_SERVERS_PER_SERVICE;
    builder.out.limit = (!fits).then_some(AffinityLimit::TooLarge);
    for port in ports {
        if let Some(seconds) = timeout(port).filter(|_| fits) {
            builder.port(port.0, &port.1, seconds);
        }
        builder.drain(port.0, &port.1);
    }
    builder.marks.keep(key, &builder.kept);
    builder.out
}

struct AffinityBuilder<'a> {
    key: &'a ObjectKey,
    marks: &'a mut Marks,
    held: &'a Observed,
    kept: BTreeSet<Holder>,
    out: Affinity,
}

impl AffinityBuilder<'_> {
    /// Assigns a session affinity ID (a firewall mark) to a Service port, or to its endpoint or real server that `part` selects. Reuses the
    /// mark that the previous agent stored in nftables under any of `keys`. `None` if no mark is free.
    fn give(&mut self, port: &PortPlan, part: Part, keys: &[ElementKey]) -> Option<u32> {
        let holder = holder(self.key, port, part);
        self.kept.insert(holder.clone());
        let mark = self.marks.give(holder, keys, self.held);
        if mark.is_none() {
            self.out.limit = Some(AffinityLimit::NoMarks);
        }
        mark
    }

    fn map(&mut self, set: &'static str, key: impl Into<ElementKey>, value: u32) {
        self.out
            .elements
            .push(item(set, key, Some(Value::Mark(value))));
    }

    fn port(&mut self, port: &PortPlan, servers: &[&Wanted], seconds: u32) -> Option<()> {
        // A frontend that is left to a node-local DNS cache has no virtual server.
        let ids = BTreeSet::from_iter(servers.iter().map(|wanted| wanted.server.id));
        let fronts = || {
            port.served()
                .map(|(front, _)| (front.addr, front.port, port.protocol))
                .filter(|front| ids.contains(&ipvs::address_id(*front)))
        };
        let keys: Vec<ElementKey> = fronts().map(|front| server_key(front).into()).collect();
        let number = self.give(port, Part::Port, &keys)?;
        for (front, key) in fronts().zip(keys) {
            self.map(set::sticky(Family::of(front.0)), key, number);
        }
        let timeout = Some(Value::Verdict(Verdict::Goto(remember(seconds))));
        self.out
            .elements
            .push(item(set::TIMEOUT, [Key::Number(number)], timeout));
        let homes = homes(fronts());
        for front in fronts() {
            let home = homes
                .get(&front.0)
                .map(|home| marked(set::home(Family::of(front.0)), front, *home));
            self.out.elements.extend(home);
        }
        let endpoints = self.endpoints(port, number, servers);
        for wanted in servers {
            for real in wanted.reals.values().filter(|real| real.weight > 0) {
                let (id, addr) = (wanted.server.id, real.addr);
                let Some(&endpoint) = endpoints.get(&addr) else {
                    continue;
                };
                let Some(affinity_server) = self.affinity_server(port, id, addr, Some(*real))
                else {
                    continue;
                };
                let (family, to) = (
                    Family::of(addr.ip()),
                    [Key::Addr(addr.ip()), Key::Port(addr.port())],
                );
                let ([server, protocol, at], home) = match id {
                    VirtualServerId::Address {
                        addr,
                        port,
                        protocol,
                    } => (server_key((addr, port, protocol)), homes.get(&addr)),
                    VirtualServerId::Fwmark { .. } => {
                        self.map(
                            set::USABLE_INSIDE,
                            [number, endpoint].map(Key::Number),
                            affinity_server,
                        );
                        continue;
                    }
                };
                let remembered = endpoint | home.unwrap_or(&0);
                self.map(
                    set::choice(family),
                    [Key::Number(number), server, to[0], to[1]],
                    remembered,
                );
                self.map(
                    set::usable(family),
                    [server, protocol, at, Key::Number(endpoint)],
                    affinity_server,
                );
            }
        }
        Some(())
    }

    /// Assigns session affinity IDs to the endpoints that new connections may reach. A draining endpoint keeps its ID,
    /// because it may come back.
    fn endpoints(
        &mut self,
        port: &PortPlan,
        number: u32,
        servers: &[&Wanted],
    ) -> BTreeMap<SocketAddr, u32> {
        let reals = servers.iter().flat_map(|server| server.reals.values());
        let ready: BTreeSet<_> = reals
            .filter(|real| real.weight > 0)
            .map(|real| real.addr)
            .collect();
        let all: BTreeSet<_> = servers.iter().flat_map(|server| present(server)).collect();
        let numbered = all.into_iter().filter_map(|addr| {
            let key = [[
                Key::Number(number),
                Key::Addr(addr.ip()),
                Key::Port(addr.port()),
            ]
            .into()];
            if !ready.contains(&addr) {
                self.marks
                    .of(&holder(self.key, port, Part::Endpoint(addr)), &key)?;
            }
            let endpoint = self.give(port, Part::Endpoint(addr), &key)?;
            let (family, [key]) = (Family::of(addr.ip()), key);
            self.map(set::endpoint(family), key, endpoint);
            let to = (addr.ip(), addr.port(), port.protocol);
            self.out
                .elements
                .push(marked(set::reached(family), to, endpoint));
            Some((addr, endpoint))
        });
        numbered.collect()
    }

    /// Keeps unused affinity (fwmark) servers while their real servers remain, even after affinity is disabled, so that connections drain.
    fn drain(&mut self, port: &PortPlan, servers: &[&Wanted]) {
        for wanted in servers {
            for addr in present(wanted) {
                let affinity_server =
                    holder(self.key, port, Part::AffinityServer(wanted.server.id, addr));
                if !self.kept.contains(&affinity_server) {
                    self.affinity_server(port, wanted.server.id, addr, None);
                }
            }
        }
    }

    /// Adds the IPVS fwmark server that pins clients to the endpoint `addr`, and returns its mark. If `real` is `None` (the endpoint is
    /// draining), an existing fwmark server is kept, but none is created.
    fn affinity_server(
        &mut self,
        port: &PortPlan,
        of: VirtualServerId,
        addr: SocketAddr,
        real: Option<RealServer>,
    ) -> Option<u32> {
        let (family, part) = (Family::of(addr.ip()), Part::AffinityServer(of, addr));
        let (set, server) = match of {
            VirtualServerId::Address {
                addr,
                port,
                protocol,
            } => (
                set::affinity_server(family),
                server_key((addr, port, protocol)).to_vec(),
            ),
            VirtualServerId::Fwmark { mark, .. } => {
                (set::affinity_server_inside(family), vec![Key::Number(mark)])
            }
        };
        let key = [server
            .into_iter()
            .chain([Key::Addr(addr.ip()), Key::Port(addr.port())])
            .collect()];
        if real.is_none() {
            let mark = self.marks.of(&holder(self.key, port, part), &key)?;
            let (_, reals) = self
                .held
                .servers
                .get(&VirtualServerId::Fwmark { mark, family })?;
            reals.get(&addr)?;
        }
        let mark = self.give(port, part, &key)?;
        let [key] = key;
        self.map(set, key, mark);
        let affinity_server = Wanted {
            server: ipvs::marked(mark, family, Scheduler::ROUND_ROBIN, false),
            reals: Arc::new(
                real.map(|real| {
                    (
                        addr,
                        RealServer {
                            weight: 1,
                            is_limited: false,
                            ..real
                        },
                    )
                })
                .into_iter()
                .collect(),
            ),
            stay: real.map_or_else(
                || Arc::new([addr].into()),
                |_| Arc::clone(&ipvs::NO_ENDPOINTS),
            ),
            drains: false,
        };
        self.out.affinity_servers.push((of, affinity_server));
        Some(mark)
    }
}

/// The endpoints of a virtual server, including draining ones.
fn present(server: &Wanted) -> impl Iterator<Item = SocketAddr> {
    server.reals.keys().chain(server.stay.iter()).copied()
}

/// The nftables element whose key is a destination IP, protocol and port, and a firewall mark.
fn marked(set: &'static str, to: FrontKey, mark: u32) -> Item {
    let [addr, protocol, port] = server_key(to);
    item(set, [addr, protocol, port, Key::Number(mark)], None)
}

/// Assigns each IP of a Service port an ID in the mark bits [`HOME`], so that session affinity can remember which IP a client first used.
/// An ID derives from its IP where possible, so it is stable when other IPs change. An IP gets no ID if its virtual server cannot be
/// persistent, or if it has two virtual servers of the port, which the rules after IPVS cannot tell apart.
fn homes(fronts: impl Iterator<Item = FrontKey>) -> BTreeMap<IpAddr, u32> {
    let mut may_be_home: BTreeMap<IpAddr, bool> = BTreeMap::new();
    for front in fronts {
        let entry = may_be_home.entry(front.0).and_modify(|may| *may = false);
        entry.or_insert(ipvs::may_persist(front));
    }
    let (shift, mut taken) = (HOME.trailing_zeros(), BTreeSet::new());
    let count = HOME >> shift;
    let single = may_be_home.into_iter().filter(|(_, may)| *may);
    let numbered = single.filter_map(|(addr, _)| {
        let bits = match addr {
            IpAddr::V4(addr) => addr.to_bits().into(),
            IpAddr::V6(addr) => addr.to_bits(),
        };
        let numbers = (1..=count)
            .cycle()
            .skip((bits % u128::from(count)) as usize);
        let free = numbers.take(count as usize).find(|n| taken.insert(*n))?;
        Some((addr, free << shift))
    });
    numbered.collect()
}
