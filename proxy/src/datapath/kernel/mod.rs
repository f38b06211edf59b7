//! The proxy's interface to the kernel: a few operations, and reading back the state.
//!
//! [`Kernel`] has two implementations: the real one over netlink and `/proc/sys`, and one in memory that interprets the same
//! operations and rules, packet by packet.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;

use crate::linux::conntrack::{Flow, Flows};
use crate::linux::ipvs::{Reals, VirtualServerId};
use crate::linux::{CorrectedSetting, KernelError, Op};

pub(crate) mod affinity;
pub(crate) mod cleanup;
pub(crate) mod config;
mod inspect;
pub mod memory;
mod observed;
mod parts;
pub(crate) mod real;

pub use affinity::AffinityFailure;
pub use inspect::{Arrivals, Attempts, EndpointOutcomes, Inspect, Outcomes};
pub use observed::Observed;

/// The damage that a quick check of the kernel finds ([`Kernel::damage`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// `kube-ipvs0` is gone, recreated or down, or the nftables table is gone, replaced or has lost its rules. Call `prepare` again.
    Ground,
    /// The virtual server that was checked is gone or replaced, or its address is not local.
    Server,
}

/// The kernel operations that a datapath needs, implemented for Linux and by an in-memory simulation.
pub trait Kernel: Send {
    /// Creates the datapath's prerequisites: `kube-ipvs0`, the static nftables rules (one transaction, existing elements kept), sysctls.
    fn prepare(&mut self) -> impl Future<Output = Result<(), KernelError>> + Send;

    /// Enables IPv6 forwarding. The error says why no IPv6 address can be served.
    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        Ok(())
    }

    /// Reads the Service IPs, virtual servers and nftables elements from the kernel.
    fn read(&mut self) -> impl Future<Output = Result<Observed, KernelError>> + Send;

    /// Returns true if the kernel's virtual servers and nftables table match `held`, the cached kernel state, and then refreshes the
    /// traffic counters in `held`. Real servers are not read.
    fn verify_servers(
        &mut self,
        held: &mut Observed,
    ) -> impl Future<Output = Result<bool, KernelError>> + Send;

    /// Returns true if the kernel's local Service IPs match `held`, the cached kernel state.
    fn verify_addresses(
        &mut self,
        held: &Observed,
    ) -> impl Future<Output = Result<bool, KernelError>> + Send;

    /// Reads the real servers of one virtual server. `None`: it does not exist.
    fn reals(
        &mut self,
        id: VirtualServerId,
    ) -> impl Future<Output = Result<Option<Reals>, KernelError>> + Send;

    /// A quick check for the objects that a third-party flush removes: `kube-ipvs0`, the nftables table, and one virtual server with its
    /// address. The cost does not depend on how much is programmed. It does not check single elements, rules or servers: [`Kernel::read`]
    /// does.
    fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> impl Future<Output = Result<Option<Damage>, KernelError>> + Send;

    /// Stores the timeouts and limits of a configuration. [`Kernel::correct_settings`] applies them.
    fn tune(&mut self, config: &ProxyConfig);

    /// Sets this node's IPs, at most one per family. They are the source IPs of the node's own connections to Service IPs. The next
    /// [`Kernel::read`] finds the Service IPs whose routes have another source.
    fn set_node(&mut self, addresses: &[IpAddr]);

    /// Corrects the sysctls and timeouts that somebody changed, and returns them.
    fn correct_settings(
        &mut self,
    ) -> impl Future<Output = Result<Vec<CorrectedSetting>, KernelError>> + Send;

    /// Applies a batch. Returns the index and the error of each operation that was not done; every other operation was done. A
    /// refused operation does not stop the others, and deleting something that does not exist is not an error. After an
    /// unanswered operation ([`KernelError::is_unanswered`]: it may or may not be done) the rest is not sent.
    fn apply(&mut self, ops: &[Op]) -> impl Future<Output = Vec<(usize, KernelError)>> + Send;

    /// Deletes the conntrack entries of the flows to `servers` for which `is_stale` holds. Returns true on success; otherwise the caller
    /// tries again. The default is for a kernel without conntrack: it deletes nothing and succeeds.
    fn delete_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> impl Future<Output = bool> + Send {
        let _ = (protocol, servers, is_stale);
        async { true }
    }

    /// Opens a conntrack client with which a background thread deletes stale entries. If `None`, the caller uses [`Kernel::delete_flows`].
    #[doc(hidden)]
    fn open_flows(&self) -> Option<Flows> {
        None
    }

    /// Turns `expire_nodest_conn` off or back on. Kept for outside callers: the proxy does not call it.
    #[doc(hidden)]
    fn defer_expiry(&mut self, _: bool) {}

    /// Does a small part of the work that [`Kernel::apply`] deferred because no packet depends on it.
    fn catch_up(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// The session affinity failures since the last call. If a map of clients was full, all remembered clients are flushed.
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

/// The operations that the nftables datapath needs beyond a [`Kernel`].
pub trait NatKernel: Kernel + Inspect {
    /// Whether the kernel has the Service IP or nftables key that `op` adds. Takes one netlink request.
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
