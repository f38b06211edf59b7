//! What a Service with `sessionAffinity: ClientIP` needs to keep a client at all its addresses: a number for each port, and a mark and a
//! virtual server for each endpoint. [`crate::kernel::table::affinity`] has the rules that use them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::scheduler::Scheduler;

use super::ipvs::{self, Wanted};
use super::marks::{Holder, Marks, holder};
use super::nft::{Item, item, server_key};
use super::service::{LoweredService, NOBODY, served};
use crate::kernel::rule::{Key, Value, Verdict};
use crate::kernel::table::affinity::{HOME, remember};
use crate::kernel::table::set;
use crate::kernel::{ElementKey, Family, Observed, RealServer, VirtualServerId};
use crate::plan::{FrontKey, PortPlan, ServicePlan};

/// The most real servers of one Service. Each costs two elements, and no Service may take all marks.
const MOST: usize = 8192;

/// Why a client may reach another endpoint at each address of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loose {
    /// The Service has too many real servers.
    TooLarge,
    /// Other Services have all marks.
    NoMarks,
}

impl fmt::Display for Loose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a client keeps its endpoint at each address, but may reach another one at another address of this Service. ")?;
        match self {
            Self::TooLarge => write!(
                f,
                "It has more than {MOST} real servers: one for each endpoint, port and address. If clients use more than one address, split \
                 the Service"
            ),
            Self::NoMarks => f.write_str(
                "All firewall marks for affinity are in use: one for each endpoint and port. Use fewer Services with sessionAffinity ClientIP",
            ),
        }
    }
}

/// The virtual servers of a port.
fn servers<'a>(port: &PortPlan, service: &'a LoweredService) -> Vec<&'a Wanted> {
    let ids = served(port).flat_map(|(front, _)| {
        let (key, family) = (
            (front.addr, front.port, port.protocol),
            Family::of(front.addr),
        );
        let marked = match service.element(set::mark(family), &server_key(key).into()) {
            Some(element) if let Some(Value::Mark(mark)) = element.value => {
                Some(VirtualServerId::Fwmark { mark, family })
            }
            _ => None,
        };
        marked.into_iter().chain([ipvs::address_id(key)])
    });
    let ids: BTreeSet<VirtualServerId> = ids.collect();
    ids.iter()
        .filter_map(|id| service.servers.get(id))
        .collect()
}

/// Adds the parts for affinity to a Service whose other servers are complete, with the endpoints that may stay.
pub(super) fn lower(
    key: &ObjectKey,
    plan: &ServicePlan,
    service: &mut LoweredService,
    marks: &mut Marks,
    held: &Observed,
) {
    let Some(seconds) = plan.affinity else {
        return marks.keep(key, &BTreeSet::new());
    };
    let mut job = Job {
        key,
        marks,
        held,
        kept: BTreeSet::new(),
        servers: Vec::new(),
        elements: Vec::new(),
        loose: None,
    };
    let ports = plan.ports.iter().map(|port| (port, servers(port, service)));
    // IPVS needs no help with one server in each family.
    let ports: Vec<_> = ports
        .filter(|(port, all)| all.len() > port.targets.len())
        .collect();
    let reals = ports
        .iter()
        .flat_map(|(_, all)| all)
        .map(|server| server.reals.len());
    if reals.sum::<usize>() > MOST {
        job.loose = Some(Loose::TooLarge);
    } else {
        for (port, servers) in ports {
            job.port(port, &servers, seconds);
        }
    }
    job.marks.keep(key, &job.kept);
    service.extend(job.servers, job.elements, job.loose);
}

struct Job<'a> {
    key: &'a ObjectKey,
    marks: &'a mut Marks,
    held: &'a Observed,
    kept: BTreeSet<Holder>,
    servers: Vec<Wanted>,
    elements: Vec<Item>,
    loose: Option<Loose>,
}

impl Job<'_> {
    fn give(&mut self, holder: Holder, keys: &[ElementKey]) -> Option<u32> {
        self.kept.insert(holder.clone());
        let mark = self.marks.give(holder, keys, self.held);
        if mark.is_none() {
            self.loose = Some(Loose::NoMarks);
        }
        mark
    }

    fn port(&mut self, port: &PortPlan, servers: &[&Wanted], seconds: u32) {
        let fronts = || served(port).map(|(front, _)| (front.addr, front.port, port.protocol));
        let keys: Vec<ElementKey> = fronts().map(|front| server_key(front).into()).collect();
        let Some(number) = self.give(holder(self.key, port, None), &keys) else {
            return;
        };
        let sticky = fronts().zip(keys).map(|(front, key)| {
            item(
                set::sticky(Family::of(front.0)),
                key,
                Some(Value::Mark(number)),
            )
        });
        let timeout = Value::Verdict(Verdict::Goto(remember(seconds)));
        self.elements.extend(sticky);
        self.elements
            .push(item(set::TIMEOUT, [Key::Number(number)], Some(timeout)));

        let mut marks = BTreeMap::new();
        for (addr, real) in endpoints(servers) {
            marks.extend(
                self.endpoint(port, number, addr, real)
                    .map(|mark| (addr, mark)),
            );
        }
        let mut homes = BTreeSet::new();
        for wanted in servers {
            let ready = wanted.reals.values().filter(|real| real.weight > 0);
            let ready = ready.filter_map(|real| Some((real.addr, *marks.get(&real.addr)?)));
            match wanted.server.id {
                VirtualServerId::Fwmark { mark, .. } => {
                    let pair = |(_, endpoint)| [mark, endpoint].map(Key::Number);
                    self.elements
                        .extend(ready.map(|real| item(set::USABLE_INSIDE, pair(real), None)));
                }
                VirtualServerId::Address {
                    addr,
                    port,
                    protocol,
                } => {
                    let home = home(addr, &mut homes);
                    self.front((addr, port, protocol), number, home, ready);
                }
            }
        }
    }

    /// Adds the elements for one address of a port, with the endpoints that it may choose and their marks.
    fn front(
        &mut self,
        front: FrontKey,
        number: u32,
        home: Option<u32>,
        ready: impl Iterator<Item = (SocketAddr, u32)>,
    ) {
        let family = Family::of(front.0);
        self.elements
            .extend(home.map(|home| marked(set::home(family), front, home)));
        for (addr, mark) in ready {
            let key = [
                Key::Number(number),
                Key::Addr(front.0),
                Key::Addr(addr.ip()),
                Key::Port(addr.port()),
            ];
            let remembered = Value::Mark(home.unwrap_or(0) | mark);
            self.elements
                .push(item(set::choice(family), key, Some(remembered)));
            self.elements.push(marked(set::usable(family), front, mark));
        }
    }

    /// Adds the server of one endpoint, and returns its mark. Without a real server it is only kept, never created.
    fn endpoint(
        &mut self,
        port: &PortPlan,
        number: u32,
        addr: SocketAddr,
        real: Option<RealServer>,
    ) -> Option<u32> {
        let family = Family::of(addr.ip());
        let key: ElementKey = [
            Key::Number(number),
            Key::Addr(addr.ip()),
            Key::Port(addr.port()),
        ]
        .into();
        let (holder, keys) = (
            holder(self.key, port, Some(addr)),
            std::slice::from_ref(&key),
        );
        if real.is_none() {
            let mark = self.marks.of(&holder, keys)?;
            let (_, reals) = self
                .held
                .servers
                .get(&VirtualServerId::Fwmark { mark, family })?;
            reals.get(&addr)?;
        }
        let mark = self.give(holder, keys)?;
        self.elements
            .push(item(set::endpoint(family), key, Some(Value::Mark(mark))));
        let endpoint = (addr.ip(), addr.port(), port.protocol);
        self.elements
            .push(marked(set::reached(family), endpoint, mark));
        self.servers.push(Wanted {
            server: ipvs::marked(mark, family, Scheduler::ROUND_ROBIN, false),
            reals: Arc::new(real.map(|real| (addr, real)).into_iter().collect()),
            stay: real.map_or_else(|| Arc::new([addr].into()), |_| Arc::clone(&NOBODY)),
            drains: false,
        });
        Some(mark)
    }
}

/// Every endpoint of some servers, with weight 1 if one of them may choose it. `None`: it only stays for its connections.
fn endpoints(servers: &[&Wanted]) -> BTreeMap<SocketAddr, Option<RealServer>> {
    let stay = servers.iter().flat_map(|server| server.stay.iter());
    let mut all: BTreeMap<_, Option<RealServer>> = stay.map(|addr| (*addr, None)).collect();
    for real in servers.iter().flat_map(|server| server.reals.values()) {
        let known = all.entry(real.addr).or_default();
        let weight = real
            .weight
            .min(1)
            .max(known.map_or(0, |known| known.weight));
        *known = Some(RealServer { weight, ..*real });
    }
    all
}

/// The element for a destination and a mark.
fn marked(set: &'static str, to: FrontKey, mark: u32) -> Item {
    let [addr, protocol, port] = server_key(to);
    item(set, [addr, protocol, port, Key::Number(mark)], None)
}

/// A number for an address that its port has not `taken` yet, in the bits of [`HOME`]. It follows from the address where possible, so that
/// it stays when other addresses come and go.
fn home(addr: IpAddr, taken: &mut BTreeSet<u32>) -> Option<u32> {
    let bits = match addr {
        IpAddr::V4(addr) => addr.to_bits().into(),
        IpAddr::V6(addr) => addr.to_bits(),
    };
    let shift = HOME.trailing_zeros();
    let count = HOME >> shift;
    let numbers = (1..=count)
        .cycle()
        .skip((bits % u128::from(count)) as usize);
    numbers
        .take(count as usize)
        .map(|n| n << shift)
        .find(|n| taken.insert(*n))
}
