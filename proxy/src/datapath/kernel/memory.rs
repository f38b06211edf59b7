//! A kernel in memory. It takes the same operations as the real kernel, refuses the same ones, and sends packets through the
//! emitted table, elements and virtual servers ([`Memory::send`]).
//!
//! The model is independent of the desired state. It omits schedulers other than round robin, port NAT, and all timers except those for
//! affinity.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;

use super::{Arrivals, Damage, Inspect, Kernel, NatKernel, Observed};
use crate::datapath::ipvs::rules::table;
use crate::kube_proxy::leftovers::Leftovers;
use crate::linux::conntrack::Flow;
use crate::linux::ipvs::{Reals, VirtualServerId};
use crate::linux::nft::rule::{Data, Element, Family, Field, Key, SetDef, Table, Value, Verdict};
use crate::linux::{CorrectedSetting, KernelError, Op, StrictChain, Traffic};
use crate::surroundings::{Listeners, Surroundings};

mod filter;
pub mod packet;

#[cfg(test)]
mod tests;

pub use packet::{From, Outcome, Packet, Payload, Source};

/// Linux error numbers.
const ENOENT: i32 = 2;
const ESRCH: i32 = 3;
const EACCES: i32 = 13;
const EEXIST: i32 = 17;
const ENODEV: i32 = 19;
const EINVAL: i32 = 22;

/// The state of the kernel in memory.
#[derive(Debug, Clone)]
pub struct Memory {
    /// The state that [`Kernel::read`] returns.
    pub held: Observed,
    /// The node's own IPs. A simulated host socket listens on every port.
    pub node: BTreeSet<IpAddr>,
    /// The preferred source IPs of the routes to Service IPs.
    pub source: Vec<IpAddr>,
    /// The range of firewall marks for ferrolb's IPVS virtual servers.
    pub marks: Range<u32>,
    /// The result of [`Inspect::read_surroundings`]. `None` makes the call fail.
    pub around: Option<Surroundings>,
    /// How often [`Inspect::read_surroundings`] was called.
    pub looks: usize,
    /// The result of [`Inspect::leftovers`].
    pub leftovers: Leftovers,
    /// The result of [`Inspect::strict_chains`].
    pub strict: Vec<StrictChain>,
    /// Whether the dummy interface exists.
    pub link: bool,
    /// How often all virtual servers were read, by [`Kernel::read`] or [`Kernel::verify_servers`].
    pub reads: usize,
    /// How often [`Kernel::read`] was called.
    pub full_reads: usize,
    /// How often the real servers of one virtual server were read.
    pub reals_read: usize,
    /// How many dumps of the virtual servers the simulated kernel answers. Later dumps go unanswered.
    pub answered_reads: usize,
    /// How often [`Inspect::traffic`] was called.
    pub countings: usize,
    /// How often `correct_settings` (which repairs sysctls and timeouts) was called on the simulated kernel.
    pub mends: usize,
    /// Simulated external changes to kernel settings, which the next `correct_settings` returns.
    pub meddled: Vec<CorrectedSetting>,
    /// The configuration last passed to `tune`, if any.
    pub tuned: Option<ProxyConfig>,
    /// The IPVS schedulers that this kernel is missing.
    pub lacks: BTreeSet<String>,
    /// Whether IPv6 is turned on.
    pub has_ipv6: bool,
    /// Whether [`Kernel::prepare_ipv6`] has turned forwarding on.
    pub forwards_ipv6: bool,
    /// Selects the operations that the simulated kernel refuses with `EINVAL`.
    pub refuse: Option<fn(&Op) -> bool>,
    /// Selects an operation that is applied but not acknowledged. The rest of its batch is not sent.
    pub swallow: Option<fn(&Op) -> bool>,
    /// Makes `apply` hang without a timeout.
    pub hangs: bool,
    /// The simulated time, in seconds.
    pub now: u32,
    /// Every operation that was sent to the simulated kernel.
    pub log: Vec<Op>,
    /// The conntrack entries on which [`Kernel::delete_flows`] works.
    pub conntrack: Vec<(Protocol, Flow)>,
    /// Makes [`Kernel::delete_flows`] fail.
    pub keeps_conntrack: bool,
    table: Table,
    flows: packet::Flows,
}

/// A handle to a [`Memory`]; clones share it.
#[derive(Debug, Clone)]
pub struct MemoryKernel(Arc<Mutex<Memory>>);

impl MemoryKernel {
    /// Creates an in-memory kernel for a node with these IPs.
    pub fn new(node: impl IntoIterator<Item = IpAddr>) -> Self {
        Self(Arc::new(Mutex::new(Memory::new(node))))
    }

    /// Locks and returns the simulated kernel state.
    pub fn lock(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memory {
    /// Creates an empty simulated kernel state for a node with these IPs.
    pub fn new(node: impl IntoIterator<Item = IpAddr>) -> Self {
        Self {
            held: Observed::default(),
            node: node.into_iter().collect(),
            source: Vec::new(),
            marks: 0x00fe_0000..0x00ff_0000,
            around: Some(Surroundings {
                listeners: Some(Listeners::default()),
                ..Surroundings::default()
            }),
            looks: 0,
            leftovers: Leftovers::default(),
            strict: Vec::new(),
            link: false,
            reads: 0,
            full_reads: 0,
            reals_read: 0,
            countings: 0,
            mends: 0,
            meddled: Vec::new(),
            tuned: None,
            lacks: BTreeSet::new(),
            has_ipv6: true,
            forwards_ipv6: false,
            refuse: None,
            swallow: None,
            hangs: false,
            answered_reads: usize::MAX,
            now: 0,
            log: Vec::new(),
            conntrack: Vec::new(),
            keeps_conntrack: false,
            table: table(),
            flows: packet::Flows::default(),
        }
    }

    /// Replaces the table definition, so that the kernel accepts the elements of `table`.
    pub fn set_table(&mut self, table: Table) {
        self.table = table;
    }

    /// Creates the dummy interface and loads the nftables table. Existing elements stay.
    pub fn prepare(&mut self) {
        for set in self.table.programmed() {
            self.held.elements.entry(set.name).or_default();
        }
        self.held.rules_loaded = true;
        self.link = true;
    }

    /// Simulates an external deletion of the dummy interface and all its addresses.
    pub fn delete_link(&mut self) {
        self.link = false;
        self.held.addresses.clear();
        self.held.astray.clear();
    }

    /// Simulates an external flush of all virtual servers (`ipvsadm -C`).
    pub fn flush_servers(&mut self) {
        self.held.servers.clear();
    }

    /// Simulates an external deletion of the nftables table.
    pub fn flush_table(&mut self) {
        self.held.elements.clear();
        self.flows.forget_learned();
        self.held.rules_loaded = false;
    }

    /// Sends a packet. If one with the same addresses and ports was delivered before, this one belongs to the established flow.
    pub fn send(&mut self, packet: Packet) -> Outcome {
        self.send_marked(packet, [0; 2]).0
    }

    /// Like `send`, with a packet mark and a conntrack mark. Also returns both marks afterwards, and the packet's priority.
    pub fn send_marked(&mut self, packet: Packet, marks: [u32; 2]) -> (Outcome, [u32; 3]) {
        let (table, held, node) = (&self.table, &self.held, &self.node);
        packet::Stack::new(table, held, node, &mut self.flows, self.now).send(packet, marks)
    }

    /// Applies `ops`, and returns the index and error of each failure. Consecutive nftables element operations form one transaction.
    pub fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let silent = self.swallow.and_then(|s| ops.iter().position(s));
        if let Some((last, unsent)) = silent.and_then(|at| ops.get(at..)?.split_first()) {
            let swallow = self.swallow.take();
            let sent = ops.len() - unsent.len();
            let mut failed = self.apply(ops.get(..sent).unwrap_or_default());
            self.swallow = swallow;
            failed.retain(|(i, _)| *i + 1 != sent);
            let what = |op: &Op| format!("{op:?}");
            failed.push((sent - 1, KernelError::Unanswered { what: what(last) }));
            let unsent = unsent
                .iter()
                .map(|op| KernelError::Unsent { what: what(op) });
            failed.extend((sent..).zip(unsent));
            return failed;
        }
        let mut failed = Vec::new();
        let mut start = 0;
        for run in ops.chunk_by(|a, b| is_element(a) && is_element(b)) {
            self.log.extend_from_slice(run);
            let before = run
                .first()
                .is_some_and(is_element)
                .then(|| self.held.elements.clone());
            let bad = run
                .iter()
                .find_map(|op| self.one(op).err().map(|errno| (op, errno)));
            if let Some((op, errno)) = bad {
                // Roll back the set elements, because an nftables transaction is atomic.
                if let Some(elements) = before {
                    self.held.elements = elements;
                }
                failed.extend((start..start + run.len()).map(|i| (i, refused(op, errno))));
            }
            start += run.len();
        }
        failed
    }

    fn dump(&mut self) -> Result<Observed, KernelError> {
        self.reads += 1;
        if self.reads > self.answered_reads {
            let what = "reading".to_owned();
            return Err(KernelError::Unanswered { what });
        }
        Ok(self.held.clone())
    }

    fn one(&mut self, op: &Op) -> Result<(), i32> {
        if self.refuse.is_some_and(|refuse| refuse(op)) {
            return Err(EINVAL);
        }
        match op {
            Op::SetRealServer(id, real) => {
                let (_, reals) = self.held.servers.get_mut(id).ok_or(ESRCH)?;
                Arc::make_mut(reals).insert(real.addr, *real);
            }
            Op::SetVirtualServer(server) if self.lacks.contains(&*server.scheduler) => {
                return Err(ENOENT);
            }
            Op::SetVirtualServer(server) => {
                let entry = self.held.servers.entry(server.id);
                entry.or_insert_with(|| (server.clone(), Arc::default())).0 = server.clone();
            }
            Op::AddElement(set, element) => self.add_element(set, element)?,
            Op::DelElement(set, element) => {
                let elements = self.held.elements.get_mut(set).ok_or(ENOENT)?;
                elements.retain(|e| e.key != element.key);
            }
            Op::AddAddress(_) if !self.link => return Err(ENODEV),
            Op::AddAddress(IpAddr::V6(_)) if !self.has_ipv6 => return Err(EACCES),
            Op::AddAddress(addr) => {
                self.held.addresses.insert(*addr);
                self.held.astray.remove(addr);
            }
            Op::DelAddress(addr) => {
                self.held.addresses.remove(addr);
                self.held.astray.remove(addr);
            }
            Op::DelVirtualServer(id) => {
                self.held.servers.remove(id);
            }
            Op::DelRealServer(id, addr) => {
                if let Some((_, reals)) = self.held.servers.get_mut(id) {
                    Arc::make_mut(reals).remove(addr);
                }
            }
        }
        Ok(())
    }

    fn add_element(&mut self, set: &'static str, element: &Element) -> Result<(), i32> {
        if let Some(Value::Verdict(Verdict::Goto(chain) | Verdict::Jump(chain))) = element.value
            && !self.table.chains.iter().any(|c| c.name == chain)
        {
            let chain =
                crate::linux::nft::timeouts::missing_chain(&self.table, chain).ok_or(ENOENT)?;
            self.table.chains.push(chain);
        }
        let def = self
            .table
            .programmed()
            .find(|s| s.name == set)
            .ok_or(ENOENT)?;
        if !fits(def, element) {
            return Err(EINVAL);
        }
        let elements = self.held.elements.get_mut(set).ok_or(ENOENT)?;
        if elements.contains(element) {
            return Ok(());
        }
        let clash = if def.interval {
            elements.iter().any(|e| overlap(e, element))
        } else {
            let first = Element {
                key: element.key.clone(),
                value: None,
            };
            elements
                .range(first..)
                .next()
                .is_some_and(|e| e.key == element.key)
        };
        if clash {
            return Err(EEXIST);
        }
        elements.insert(element.clone());
        Ok(())
    }
}

fn is_element(op: &Op) -> bool {
    matches!(op, Op::AddElement(..) | Op::DelElement(..))
}

fn refused(op: &Op, errno: i32) -> KernelError {
    if let (Op::SetVirtualServer(server), ENOENT) = (op, errno) {
        let name = server.scheduler.to_string();
        return KernelError::NoScheduler { name };
    }
    KernelError::Refused {
        what: format!("{op:?}"),
        source: io::Error::from_raw_os_error(errno),
    }
}

fn fits(def: &SetDef, element: &Element) -> bool {
    let part = |(field, key): (&Field, Key)| match (field, key) {
        (Field::Addr(family), Key::Addr(addr)) => Family::of(addr) == *family,
        (Field::Addr(family), Key::Range(a, b)) => {
            def.interval && Family::of(a) == *family && Family::of(b) == *family && a < b
        }
        (Field::Proto, Key::Proto(_))
        | (Field::Mark | Field::Class | Field::Slot, Key::Number(_)) => true,
        (Field::Port, Key::Port(port)) => port != 0,
        (Field::Interface, Key::Interface(_)) => true,
        (Field::Interface, Key::Interfaces(_)) => def.interval,
        _ => false,
    };
    let value = matches!(
        (def.data, element.value),
        (None, None)
            | (Some(Data::Mark | Data::Class), Some(Value::Mark(_)))
            | (Some(Data::Endpoint(_)), Some(Value::Endpoint(..)))
            | (Some(Data::Verdict), Some(Value::Verdict(_)))
    );
    value
        && def.key.len() == element.key.parts().count()
        && def.key.iter().zip(element.key.parts()).all(part)
}

/// Whether an interface name or wildcard starts with the wildcard `prefix`.
fn begins(name: &Key, prefix: &Key) -> bool {
    match (name, prefix) {
        (Key::Interface(name) | Key::Interfaces(name), Key::Interfaces(prefix)) => {
            name.as_str().starts_with(prefix.as_str())
        }
        _ => false,
    }
}

fn overlap(a: &Element, b: &Element) -> bool {
    let bounds = |key: &Key| match key {
        Key::Addr(addr) => Some((*addr, *addr)),
        Key::Range(first, last) => Some((*first, *last)),
        _ => None,
    };
    a.key
        .parts()
        .zip(b.key.parts())
        .all(|(a, b)| match (bounds(&a), bounds(&b)) {
            (Some((a0, a1)), Some((b0, b1))) => a0 <= b1 && b0 <= a1,
            _ => a == b || begins(&a, &b) || begins(&b, &a),
        })
}

impl Kernel for MemoryKernel {
    async fn delete_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> bool {
        let mut memory = self.lock();
        let fails = memory.keeps_conntrack && !servers.is_empty();
        let ends = |flow: &Flow| !fails && servers.contains(&flow.server) && is_stale(flow);
        memory
            .conntrack
            .retain(|(of, flow)| *of != protocol || !ends(flow));
        !fails
    }

    async fn prepare(&mut self) -> Result<(), KernelError> {
        self.lock().prepare();
        Ok(())
    }

    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        let mut memory = self.lock();
        if !memory.has_ipv6 {
            let [what, hint] = ["IPv6", "turn it on"].map(str::to_owned);
            return Err(KernelError::Missing { what, hint });
        }
        memory.forwards_ipv6 = true;
        Ok(())
    }

    async fn read(&mut self) -> Result<Observed, KernelError> {
        let mut memory = self.lock();
        memory.full_reads += 1;
        memory.dump()
    }

    async fn verify_servers(&mut self, held: &mut Observed) -> Result<bool, KernelError> {
        let mut read = self.lock().dump()?;
        for ((_, read), (_, held)) in read.servers.values_mut().zip(held.servers.values()) {
            read.clone_from(held);
        }
        held.traffic.clone_from(&read.traffic);
        held.arrivals = read.arrivals;
        read.addresses = held.addresses.clone();
        read.astray = held.astray.clone();
        Ok(*held == read)
    }

    async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        let read = &self.lock().held;
        Ok(read.addresses == held.addresses && read.astray == held.astray)
    }

    async fn reals(&mut self, id: VirtualServerId) -> Result<Option<Reals>, KernelError> {
        let mut memory = self.lock();
        memory.reals_read += 1;
        Ok(memory
            .held
            .servers
            .get(&id)
            .map(|(_, reals)| Reals::clone(reals)))
    }

    async fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> Result<Option<Damage>, KernelError> {
        let memory = self.lock();
        if !memory.link || !memory.held.rules_loaded {
            return Ok(Some(Damage::Ground));
        }
        let served = sentinel.is_none_or(|id| memory.held.servers.contains_key(id));
        let local = sentinel.is_none_or(|id| match id {
            VirtualServerId::Address { addr, .. } => {
                memory.held.addresses.contains(addr) || memory.node.contains(addr)
            }
            VirtualServerId::Fwmark { .. } => true,
        });
        Ok((!served || !local).then_some(Damage::Server))
    }

    fn tune(&mut self, config: &ProxyConfig) {
        self.lock().tuned = Some(config.clone());
    }

    fn set_node(&mut self, addresses: &[IpAddr]) {
        let mut memory = self.lock();
        if memory.source != addresses {
            memory.source = addresses.to_vec();
            memory.held.astray = memory.held.addresses.clone();
        }
    }

    async fn correct_settings(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        let mut memory = self.lock();
        memory.mends += 1;
        Ok(std::mem::take(&mut memory.meddled))
    }

    async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        if self.lock().hangs {
            std::future::pending::<()>().await;
        }
        self.lock().apply(ops)
    }

    async fn cleanup(&mut self) -> Vec<KernelError> {
        let mut memory = self.lock();
        let held = memory.held.clone();
        let marks = memory.marks.clone();
        memory
            .held
            .servers
            .retain(|id, _| !held.owns(id, &[], &marks, |_, _| false));
        memory.flush_table();
        memory.delete_link();
        Vec::new()
    }
}

impl Inspect for MemoryKernel {
    async fn read_surroundings(&mut self, _ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        let mut memory = self.lock();
        memory.looks += 1;
        memory.around.clone().ok_or_else(|| KernelError::Protocol {
            what: "read the surroundings".to_owned(),
            detail: "nobody knows them".to_owned(),
        })
    }

    async fn arrivals(&mut self) -> Result<[Arrivals; 2], KernelError> {
        Ok(self.lock().held.arrivals)
    }

    async fn traffic(&mut self) -> Result<BTreeMap<VirtualServerId, Traffic>, KernelError> {
        let mut memory = self.lock();
        memory.countings += 1;
        Ok(memory.held.traffic.clone())
    }

    async fn leftovers(&mut self) -> Result<Leftovers, KernelError> {
        Ok(self.lock().leftovers.clone())
    }

    async fn strict_chains(&mut self) -> Result<Vec<StrictChain>, KernelError> {
        Ok(self.lock().strict.clone())
    }
}

impl NatKernel for MemoryKernel {
    async fn has(&mut self, op: &Op) -> Result<bool, KernelError> {
        let held = &self.lock().held;
        Ok(match op {
            Op::AddAddress(addr) => held.addresses.contains(addr),
            Op::AddElement(set, element) => held.element(set, &element.key).is_some(),
            _ => false,
        })
    }
}
