//! Allocates firewall marks. A Service port with `externalTrafficPolicy: Local` gets one mark for all its IPs in both families. Session
//! affinity has separate marks for Service ports, endpoints and real servers.
//!
//! A mark survives a restart, because it is adopted from the kernel's maps. It is not reused while a server in the kernel
//! still has it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Protocol;
use smol_str::SmolStr;

use crate::datapath::kernel::Observed;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::{ElementKey, Family, Value};
use crate::plan::PortPlan;

/// The owner of a firewall mark: a Service; its port's name (empty if unnamed), number and protocol; and whether the mark identifies the
/// whole port, an endpoint or a real server.
pub type Holder = (ObjectKey, SmolStr, u16, Protocol, Part);

/// The part of a Service port that a firewall mark identifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The firewall mark identifies the Service port as a whole.
    Port,
    /// The firewall mark identifies one endpoint of a Service port.
    Endpoint(SocketAddr),
    /// The firewall mark identifies one real server of one virtual server, so that session affinity can pin a client to that real server.
    AffinityServer(VirtualServerId, SocketAddr),
}

impl Part {
    /// The earlier name of [`Part::AffinityServer`].
    #[doc(hidden)]
    #[allow(non_snake_case)]
    pub const fn Twin(server: VirtualServerId, real: SocketAddr) -> Self {
        Self::AffinityServer(server, real)
    }
}

/// Builds the firewall mark allocator's key for a Service port, or for its endpoint or real server that `part` selects.
pub fn holder(service: &ObjectKey, port: &PortPlan, part: Part) -> Holder {
    (
        service.clone(),
        port.name.clone(),
        port.port,
        port.protocol,
        part,
    )
}

/// The allocator of firewall marks.
#[derive(Debug, Clone)]
pub struct Marks {
    range: Range<u32>,
    given: BTreeMap<Holder, u32>,
    taken: BTreeSet<u32>,
    /// Where the search for a free firewall mark starts: all lower marks are taken.
    lowest: u32,
    found: BTreeMap<ElementKey, u32>,
    /// The firewall marks that the previous agent left in the kernel, reserved so that their Service ports can get them back.
    reserved: BTreeSet<u32>,
}

impl Marks {
    /// Creates an allocator for the marks in `range`, with none assigned.
    pub fn new(range: Range<u32>) -> Self {
        Self {
            lowest: range.start.max(1),
            range,
            reserved: BTreeSet::new(),
            given: BTreeMap::new(),
            taken: BTreeSet::new(),
            found: BTreeMap::new(),
        }
    }

    /// Reserves the firewall marks found in these nftables maps, so that Service ports get the same marks after a restart.
    pub fn adopt(&mut self, observed: &Observed, maps: &[fn(Family) -> &'static str]) {
        self.settled();
        let names = maps.iter().flat_map(|map| Family::ALL.map(map));
        for element in names
            .filter_map(|name| observed.elements.get(name))
            .flatten()
        {
            if let Some(Value::Mark(mark)) = element.value
                && self.range.contains(&mark)
            {
                self.found.insert(element.key.clone(), mark);
                self.reserved.insert(mark);
            }
        }
    }

    /// The firewall mark assigned to `holder`, or else a still unassigned mark that the previous agent stored in
    /// nftables under one of `keys`.
    pub fn of(&self, holder: &Holder, keys: &[ElementKey]) -> Option<u32> {
        let mut found = keys.iter().filter_map(|key| self.found.get(key));
        let adopted = || found.find(|mark| !self.taken.contains(mark));
        self.given.get(holder).or_else(adopted).copied()
    }

    /// Assigns `holder` its existing firewall mark, or else the lowest that is unassigned and unused in the kernel. `None` if none is free.
    pub fn give(&mut self, holder: Holder, keys: &[ElementKey], held: &Observed) -> Option<u32> {
        let mark = self.of(&holder, keys).or_else(|| self.free(held))?;
        self.given.insert(holder, mark);
        self.taken.insert(mark);
        while self.taken.contains(&self.lowest) {
            self.lowest += 1;
        }
        Some(mark)
    }

    fn holders(&self, service: &ObjectKey) -> impl Iterator<Item = &Holder> {
        let first = (
            service.clone(),
            SmolStr::default(),
            0,
            Protocol::Tcp,
            Part::Port,
        );
        let from = self.given.range(first..).map(|(holder, _)| holder);
        from.take_while(move |holder| holder.0 == *service)
    }

    /// Returns true if the Service has a firewall mark, or may still get back one that the previous agent left in the kernel.
    pub fn concern(&self, service: &ObjectKey) -> bool {
        !self.found.is_empty() || self.holders(service).next().is_some()
    }

    /// Releases a Service's firewall marks, except those whose owners are in `kept`.
    pub fn keep(&mut self, service: &ObjectKey, kept: &BTreeSet<Holder>) {
        let gone = self.holders(service).filter(|key| !kept.contains(key));
        let gone: Vec<Holder> = gone.cloned().collect();
        for key in gone {
            if let Some(mark) = self.given.remove(&key) {
                self.taken.remove(&mark);
                self.lowest = self.lowest.min(mark.max(1));
            }
        }
    }

    /// Whether any firewall mark is free.
    pub fn any_free(&self, held: &Observed) -> bool {
        self.free(held).is_some()
    }

    fn free(&self, held: &Observed) -> Option<u32> {
        let in_kernel = |mark| {
            Family::ALL.into_iter().any(|family| {
                held.servers
                    .contains_key(&VirtualServerId::Fwmark { mark, family })
            })
        };
        (self.lowest..self.range.end)
            .find(|m| !self.taken.contains(m) && !self.reserved.contains(m) && !in_kernel(*m))
    }

    /// Frees the previous agent's firewall marks that no Service port has reused. Call this once every Service port has
    /// been assigned its mark.
    pub fn settled(&mut self) {
        self.found.clear();
        self.reserved.clear();
    }
}
