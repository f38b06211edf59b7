//! The proxy's interface to the kernel: a few operations, and reading back the state.
//!
//! [`Kernel`] has two implementations: the real one over netlink and `/proc/sys`, and one in memory that interprets the same
//! operations and rules, packet by packet.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeBounds;
use std::sync::Arc;

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;
use ipnet::IpNet;
use litemap::LiteMap;

mod accounting;
pub mod direct;
pub(crate) mod flows;
pub(crate) mod flush_guard;
pub(crate) mod hand_back;
#[doc(hidden)]
pub mod handover;
pub mod inventory;
mod ipvs;
mod kept;
pub mod leftovers;
mod legacy;
pub mod links;
pub mod memory;
pub mod nat;
mod netlink;
mod nft;
mod parts;
pub mod real;
mod record;
pub mod rule;
mod surroundings;
pub mod sysctl;
pub mod table;

use crate::config::NODE_PORTS;
use crate::plan::FrontKey;
use crate::surroundings::Surroundings;
use crate::traffic::Traffic;
use leftovers::Leftovers;
use rule::{HookPoint, Key};
use table::set;

pub use crate::server_id::VirtualServerId;
pub use flows::{Flow, Flows};
pub use rule::{Chain, Element, ElementKey, Family, SetDef, Table};

// Earlier names.
#[doc(hidden)]
pub use self::{AffinityFailure as Lapse, CorrectedSetting as Mended, Inspect as Look};

/// A virtual server without its real servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualServer {
    /// Identity.
    pub id: VirtualServerId,
    /// Scheduler (`rr`, `wrr`, `lc`, `sh`, `mh`, ...).
    pub scheduler: Cow<'static, str>,
    /// Scheduler flags 1 to 3 as in `ip_vs.h` (`IP_VS_SVC_F_SCHED1` ...). `sh` and `mh` always get their fallback flag.
    pub sched_flags: u32,
    /// Persistence in seconds; `None`: not persistent.
    pub persistence: Option<u32>,
    /// Somebody has made it schedule each packet (`ipvsadm --ops`), or keep whole networks on one real server (`--netmask`). Setting a
    /// virtual server takes both away.
    pub is_altered: bool,
}

/// How IPVS hands a packet to a real server (`IP_VS_CONN_F_FWD_MASK`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Forwarding {
    /// Destination NAT.
    #[default]
    Masq,
    /// Encapsulation to the server's node.
    Tunnel,
    /// Direct routing.
    Route,
}

/// A real server (`ip_vs_dest`) of a virtual server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RealServer {
    /// Address and port.
    pub addr: SocketAddr,
    /// Weight. With 0 it takes no new connections; existing ones continue.
    pub weight: u32,
    /// Forwarding method.
    pub forwarding: Forwarding,
    /// Somebody has limited its connections (`ipvsadm --u-threshold`). Setting a real server takes the limit away.
    pub is_limited: bool,
}

/// Real servers, by address. Almost every virtual server has few, and a B-tree of few takes ten times the memory.
pub type Reals = LiteMap<SocketAddr, RealServer>;

/// One change to the kernel. The operations of a batch are applied in order; those on nftables form one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Add a service address to `kube-ipvs0`, with its local route and our `src`.
    AddAddress(IpAddr),
    /// Remove it.
    DelAddress(IpAddr),
    /// Create a virtual server, or change its scheduler, flags or persistence in place.
    SetVirtualServer(VirtualServer),
    /// Delete a virtual server and its real servers.
    DelVirtualServer(VirtualServerId),
    /// Create a real server, or change its weight or forwarding in place.
    SetRealServer(VirtualServerId, RealServer),
    /// Delete a real server.
    DelRealServer(VirtualServerId, SocketAddr),
    /// Add an element to a set or map of the table.
    AddElement(&'static str, Element),
    /// Delete an element by its key.
    DelElement(&'static str, Element),
}

/// New connections of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Arrivals {
    /// To service addresses.
    pub addresses: Attempts,
    /// To node ports.
    pub node_ports: Attempts,
}

/// How many new connections came how far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attempts {
    /// Before the packet filters of others.
    pub reached: u64,
    /// After those packet filters.
    pub passed: u64,
}

impl std::ops::AddAssign for Attempts {
    fn add_assign(&mut self, other: Self) {
        self.reached = self.reached.saturating_add(other.reached);
        self.passed = self.passed.saturating_add(other.passed);
    }
}

/// What has become of connections that a node has sent to an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Outcomes {
    /// The endpoint has not answered, or has refused.
    pub unanswered: u64,
    /// The endpoint has answered, and the client has not completed the handshake.
    pub half_open: u64,
    /// The client has got the answer. With UDP, there was an answer.
    pub completed: u64,
}

/// The outcomes of connections, by virtual server and endpoint.
pub type EndpointOutcomes = BTreeMap<(FrontKey, SocketAddr), Outcomes>;

/// Why rules could not keep a client with its endpoint at all addresses of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffinityFailure {
    /// There was no room to remember it.
    Crowded,
    /// Its connection had a mark of somebody else.
    Marked,
}

/// A base chain of somebody else that drops what none of its rules accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrictChain {
    /// `ip`, `ip6` or `inet`.
    pub family: &'static str,
    /// Its table.
    pub table: String,
    /// Its name.
    pub chain: String,
    /// Where it filters: input, forward or output.
    pub hook: HookPoint,
    /// It belongs to `iptables-legacy`.
    pub legacy: bool,
}

/// The part of the kernel's state that is ours (design: addresses on `kube-ipvs0`, the virtual servers on them, our marks, our
/// table).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observed {
    /// Addresses with a local route through `kube-ipvs0`.
    pub addresses: BTreeSet<IpAddr>,
    /// Addresses there that must be added again: they have no route (then they are not among the others), or one with another source
    /// than the node's address.
    pub astray: BTreeSet<IpAddr>,
    /// All virtual servers including foreign ones, with their real servers by address.
    pub servers: BTreeMap<VirtualServerId, (VirtualServer, Arc<Reals>)>,
    /// What virtual servers have carried since they were made.
    pub traffic: BTreeMap<VirtualServerId, Traffic>,
    /// Elements of each set and map of the table. A missing set means that the table is missing or incomplete.
    pub elements: BTreeMap<&'static str, BTreeSet<Element>>,
    /// Whether the static rules are loaded, in this version.
    pub rules_loaded: bool,
    /// What [`memory::MemoryKernel`] returns for [`Inspect::arrivals`]. A real kernel counts only when it is asked.
    pub arrivals: [Arrivals; 2],
}

impl Observed {
    /// Whether there is no address, virtual server or element.
    pub fn is_empty(&self) -> bool {
        let no_elements = self.elements.values().all(BTreeSet::is_empty);
        self.addresses.is_empty()
            && self.astray.is_empty()
            && self.servers.is_empty()
            && no_elements
    }

    /// The element under a key of a set or map.
    pub fn element(&self, set: &str, key: &ElementKey) -> Option<&Element> {
        let first = Element {
            key: key.clone(),
            value: None,
        };
        let element = self.elements.get(set)?.range(first..).next()?;
        (element.key == *key).then_some(element)
    }

    /// Whether our table has an address among those of Services.
    pub(crate) fn is_of_a_service(&self, addr: IpAddr) -> bool {
        let key = [Key::Addr(addr)].into();
        self.element(set::vip(Family::of(addr)), &key).is_some()
    }

    /// Whether a virtual server is ours. That is one on an address of `kube-ipvs0`, no matter who put it there, or on an address
    /// that `also` names, except for the excluded ranges; one whose key is in our own map; or one behind one of our marks.
    pub fn owns(
        &self,
        id: &VirtualServerId,
        excluded: &[IpNet],
        marks: &impl RangeBounds<u32>,
        also: impl FnOnce(IpAddr, u16) -> bool,
    ) -> bool {
        match *id {
            VirtualServerId::Fwmark { mark, .. } => marks.contains(&mark),
            VirtualServerId::Address {
                addr,
                port,
                protocol,
            } => {
                let key = [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)].into();
                let free = || !excluded.iter().any(|net| net.contains(&addr));
                let there = self.addresses.contains(&addr) || self.astray.contains(&addr);
                self.element(set::svc(Family::of(addr)), &key).is_some()
                    || ((there || also(addr, port)) && free())
            }
        }
    }

    #[doc(hidden)]
    #[deprecated = "it only saved memory, and does nothing now"]
    pub fn pack(&mut self, _new: usize) {}
}

/// A setting that had another value than the datapath needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorrectedSetting {
    /// Its name: `sysctl net/ipv4/vs/conntrack`.
    pub what: String,
    /// The value that was found.
    pub was: String,
    /// The value that was set.
    pub is: String,
}

impl std::fmt::Display for CorrectedSetting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { what, was, is } = self;
        write!(
            f,
            "{what} was {was} and is {is} again: something else on this node changes it, and connections may fail while it is wrong. Find out what changes it, \
             and stop that"
        )
    }
}

/// Whether this kernel has IPVS and this process may use it. This loads its module.
pub async fn has_ipvs() -> Result<(), KernelError> {
    ipvs::IpVs::open().await.map(drop)
}

/// What to tell the user of another proxy, if a datapath of ferrolb has left its table. Its rules come before that proxy's.
pub async fn leftover_table() -> Result<Option<String>, KernelError> {
    for table in [table::nat::table(), table::table(), table::direct::table()] {
        let name = table.title();
        if nft::Nft::open(table)?.exists().await? {
            return Ok(Some(format!(
                "ferrolb's own proxy has left the table `{name}`, which still handles the traffic of Services and is not updated. An agent removes it once the other proxy answers at its health port. Without such a port, stop the agent and run `ferrolb cleanup`, with --keep-ipvs if the other proxy uses IPVS"
            )));
        }
    }
    Ok(None)
}

/// Whether this kernel has all that the nftables datapath needs, and this process may use it. This loads its modules.
pub async fn has_nftables() -> Result<(), KernelError> {
    // A node may be running.
    let name = "ferrolb_check";
    nft::Nft::open(Table {
        name,
        ..table::nat::table()
    })?
    .check()
    .await
}

/// After how many seconds without a packet IPVS forgets an established TCP connection.
pub async fn ipvs_tcp_timeout() -> Result<u32, KernelError> {
    let [tcp, ..] = ipvs::IpVs::open().await?.timeouts().await?;
    Ok(tcp)
}

/// Why a kernel operation failed.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// A capability is missing.
    #[error(
        "no permission to change {what}: run as root or with CAP_NET_ADMIN (and CAP_NET_RAW), or announce only with --proxy none"
    )]
    Permission {
        /// What should have been changed.
        what: String,
    },
    /// The kernel lacks a feature.
    #[error("the kernel has no {what}: {hint}")]
    Missing {
        /// The feature.
        what: String,
        /// What to do.
        hint: String,
    },
    /// The scheduler is neither built in nor a module that can be loaded.
    #[error(
        "the kernel has no IPVS scheduler {name}: load it with `modprobe ip_vs_{name}`, or name another one in ipvs.scheduler of the \
         KubeProxyConfiguration; Services are not served until then"
    )]
    NoScheduler {
        /// Its name.
        name: String,
    },
    /// The kernel refused an operation.
    #[error("{what}: {source}")]
    Refused {
        /// The operation and the object.
        what: String,
        /// The error number's text.
        source: std::io::Error,
    },
    /// The kernel did not answer a request.
    #[error(
        "{what}: the kernel did not answer, so it is not known whether this was done; the kernel is read again"
    )]
    Unanswered {
        /// The operation and the object.
        what: String,
    },
    /// The operation was not sent, because the kernel did not answer an earlier one.
    #[error(
        "{what}: not done, because the kernel did not answer an earlier request; it is tried again"
    )]
    Unsent {
        /// The operation and the object.
        what: String,
    },
    /// A message could not be understood.
    #[error("{what}: unexpected answer of the kernel: {detail}")]
    Protocol {
        /// The operation.
        what: String,
        /// What was wrong.
        detail: String,
    },
}

impl KernelError {
    /// Whether the operation may have been done anyway.
    pub fn is_unanswered(&self) -> bool {
        matches!(self, Self::Unanswered { .. })
    }

    /// Whether the kernel did not answer.
    pub(crate) fn is_silence(&self) -> bool {
        matches!(self, Self::Unanswered { .. } | Self::Unsent { .. })
    }

    /// Takes out the operation and the object. What is left names the cause alone.
    pub(crate) fn take_what(&mut self) -> String {
        self.what().map(std::mem::take).unwrap_or_default()
    }

    /// The same cause for this operation and object.
    #[must_use]
    pub(crate) fn with_what(mut self, what: String) -> Self {
        if let Some(place) = self.what() {
            *place = what;
        }
        self
    }

    fn what(&mut self) -> Option<&mut String> {
        match self {
            Self::Permission { what }
            | Self::Missing { what, .. }
            | Self::Refused { what, .. }
            | Self::Unanswered { what }
            | Self::Unsent { what }
            | Self::Protocol { what, .. } => Some(what),
            Self::NoScheduler { .. } => None,
        }
    }

    /// The same error for another affected operation.
    pub(crate) fn again(&self) -> Self {
        let source = |e: &std::io::Error| {
            e.raw_os_error()
                .map_or_else(|| e.kind().into(), std::io::Error::from_raw_os_error)
        };
        match self {
            Self::Permission { what } => Self::Permission { what: what.clone() },
            Self::Missing { what, hint } => Self::Missing {
                what: what.clone(),
                hint: hint.clone(),
            },
            Self::NoScheduler { name } => Self::NoScheduler { name: name.clone() },
            Self::Refused { what, source: e } => Self::Refused {
                what: what.clone(),
                source: source(e),
            },
            Self::Unanswered { what } => Self::Unanswered { what: what.clone() },
            Self::Unsent { what } => Self::Unsent { what: what.clone() },
            Self::Protocol { what, detail } => Self::Protocol {
                what: what.clone(),
                detail: detail.clone(),
            },
        }
    }
}

/// What a quick check of the kernel finds missing ([`Kernel::damage`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// `kube-ipvs0` is gone, recreated or down, or the table is gone or has lost its rules. Prepare again.
    Ground,
    /// The virtual server that was checked is gone, or its address is not local.
    Server,
}

/// The kernel, real or in memory.
pub trait Kernel: Send {
    /// Creates what everything else needs: `kube-ipvs0`, the table with its static rules (one transaction, existing elements
    /// kept), sysctls.
    fn prepare(&mut self) -> impl Future<Output = Result<(), KernelError>> + Send;

    /// Adds what IPv6 needs: forwarding. The error says why no IPv6 address can be served.
    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        Ok(())
    }

    /// Reads the kernel's state.
    fn read(&mut self) -> impl Future<Output = Result<Observed, KernelError>> + Send;

    /// Whether the kernel still has the virtual servers and the table that the last [`Kernel::read`] and the operations since then
    /// left in `held`. If so, the counters in `held` are renewed. Real servers are not read.
    fn verify_servers(
        &mut self,
        held: &mut Observed,
    ) -> impl Future<Output = Result<bool, KernelError>> + Send;

    /// Whether it still has the addresses of `held`.
    fn verify_addresses(
        &mut self,
        held: &Observed,
    ) -> impl Future<Output = Result<bool, KernelError>> + Send;

    /// Reads the real servers of one virtual server. `None`: it does not exist.
    fn reals(
        &mut self,
        id: VirtualServerId,
    ) -> impl Future<Output = Result<Option<Reals>, KernelError>> + Send;

    /// A quick check for what a foreign flush removes: `kube-ipvs0`, the table, and one virtual server with its address. The cost
    /// does not depend on how much is programmed. It does not check single elements, rules or servers: [`Kernel::read`] does.
    fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> impl Future<Output = Result<Option<Damage>, KernelError>> + Send;

    /// Takes over the timeouts and limits of a configuration. [`Kernel::correct_settings`] puts them into force.
    fn tune(&mut self, config: &ProxyConfig);

    /// Takes over this node's addresses, at most one per family. They are the sources of its own connections to service addresses. The
    /// next [`Kernel::read`] finds the addresses whose routes have another source.
    fn set_node(&mut self, addresses: &[IpAddr]);

    /// Corrects the sysctls and timeouts that somebody changed, and returns them.
    fn correct_settings(
        &mut self,
    ) -> impl Future<Output = Result<Vec<CorrectedSetting>, KernelError>> + Send;

    /// Applies a batch. Returns the index and the error of each operation that was not done; every other operation was done. A
    /// refused operation does not stop the others, and deleting something that does not exist is not an error. After an
    /// unanswered operation ([`KernelError::is_unanswered`]: it may or may not be done) the rest is not sent.
    fn apply(&mut self, ops: &[Op]) -> impl Future<Output = Vec<(usize, KernelError)>> + Send;

    /// Deletes the conntrack entries of the flows to `servers` for which `is_stale` holds. Returns whether that worked; if not, the
    /// caller tries again. The default is for a kernel without conntrack: it deletes nothing and succeeds.
    fn delete_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> impl Future<Output = bool> + Send {
        let _ = (protocol, servers, is_stale);
        async { true }
    }

    /// A reader of conntrack for another thread, which then does the work of [`Kernel::delete_flows`].
    #[doc(hidden)]
    fn open_flows(&self) -> Option<Flows> {
        None
    }

    /// Suspends or resumes the immediate expiry of connections. Removing a real server usually ends the connections of all removed ones
    /// (`__ip_vs_del_dest`). While expiry is deferred, they last until their next packet, and go on if their real server is back by then
    /// (`ip_vs_trash_get_dest`).
    #[doc(hidden)]
    fn defer_expiry(&mut self, _: bool) {}

    /// Does a small part of what [`Kernel::apply`] put off because no packet depends on it.
    fn catch_up(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// What has kept affinity from holding since the last call. If there was no room for a client, all are forgotten.
    fn affinity_failures(
        &mut self,
    ) -> impl Future<Output = Result<Vec<AffinityFailure>, KernelError>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Removes everything that [`Kernel::prepare`] and [`Kernel::apply`] created, and nothing else.
    fn cleanup(&mut self) -> impl Future<Output = Vec<KernelError>> + Send;

    /// The earlier name of [`Kernel::correct_settings`].
    #[doc(hidden)]
    fn mend(&mut self) -> impl Future<Output = Result<Vec<CorrectedSetting>, KernelError>> + Send {
        self.correct_settings()
    }

    /// The earlier name of [`Kernel::affinity_failures`].
    #[doc(hidden)]
    fn lapses(&mut self) -> impl Future<Output = Result<Vec<AffinityFailure>, KernelError>> + Send {
        self.affinity_failures()
    }
}

/// What the nftables datapath needs beyond a [`Kernel`].
pub trait NatKernel: Kernel + Inspect {
    /// Whether the kernel has the address, or the key of the element, that an operation adds. It takes one request.
    fn has(&mut self, op: &Op) -> impl Future<Output = Result<bool, KernelError>> + Send;

    /// The earlier name of [`Kernel::delete_flows`], kept for callers. The proxy does not call it.
    #[doc(hidden)]
    fn end_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> impl Future<Output = ()> + Send {
        async move { _ = self.delete_flows(protocol, servers, is_stale).await }
    }
}

/// Reads the node's surroundings. They are checked before an address is taken.
pub trait Inspect: Send {
    /// Reads the addresses of the interfaces, the gateways, the neighbour tables and the listening sockets. Changes nothing, but may ask
    /// the networks of this node which hosts have the addresses in `ask`.
    fn read_surroundings(
        &mut self,
        ask: &[IpAddr],
    ) -> impl Future<Output = Result<Surroundings, KernelError>> + Send;

    /// Reads the first packets that the rules have counted for each virtual server that was used lately.
    fn attempts(
        &mut self,
    ) -> impl Future<Output = Result<BTreeMap<FrontKey, Attempts>, KernelError>> + Send {
        async { Ok(BTreeMap::new()) }
    }

    /// The sums of [`Inspect::attempts`], for each of [`Family::ALL`].
    fn arrivals(&mut self) -> impl Future<Output = Result<[Arrivals; 2], KernelError>> + Send {
        async {
            let mut all = [Arrivals::default(); 2];
            for ((addr, port, _), attempts) in self.attempts().await? {
                let [v4, v6] = &mut all;
                let sums = if addr.is_ipv4() { v4 } else { v6 };
                match NODE_PORTS.contains(&port) {
                    true => sums.node_ports += attempts,
                    false => sums.addresses += attempts,
                }
            }
            Ok(all)
        }
    }

    /// The outcomes of connections that conntrack has reported since the last call.
    fn take_outcomes(&mut self) -> impl Future<Output = EndpointOutcomes> + Send {
        async { EndpointOutcomes::new() }
    }

    /// How many entries conntrack has, and how many it may have.
    #[doc(hidden)]
    fn conntrack_usage(&self) -> Option<(u32, u32)> {
        None
    }

    /// Reads what virtual servers have carried, in one dump. Those that carried nothing are left out.
    fn traffic(
        &mut self,
    ) -> impl Future<Output = Result<BTreeMap<VirtualServerId, Traffic>, KernelError>> + Send;

    /// Searches for what kube-proxy left behind.
    fn leftovers(&mut self) -> impl Future<Output = Result<Leftovers, KernelError>> + Send;

    /// Reads which packet filters of others drop what none of their rules accepts.
    fn strict_chains(
        &mut self,
    ) -> impl Future<Output = Result<Vec<StrictChain>, KernelError>> + Send;

    /// The earlier name of [`Inspect::read_surroundings`].
    #[doc(hidden)]
    fn look(
        &mut self,
        ask: &[IpAddr],
    ) -> impl Future<Output = Result<Surroundings, KernelError>> + Send {
        self.read_surroundings(ask)
    }
}
