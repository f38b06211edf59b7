//! Read-only questions to the kernel: the node's surroundings, packet filters and connection counts.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};

use crate::config::NODE_PORTS;
use crate::kube_proxy::leftovers::Leftovers;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::{KernelError, StrictChain, Traffic};
use crate::plan::FrontKey;
use crate::surroundings::Surroundings;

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

    /// The sums of [`Inspect::attempts`], for each of [`ferrolb_api::Family::ALL`].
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
