//! Read-only kernel queries: the node's network environment, packet filters and connection counts.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};

use crate::config::NODE_PORTS;
use crate::kube_proxy::leftovers::Leftovers;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::{KernelError, StrictChain, Traffic};
use crate::plan::FrontKey;
use crate::surroundings::{Listeners, Surroundings};

/// Counts of new connections to Services in one IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Arrivals {
    /// New connections to Service IPs.
    pub addresses: Attempts,
    /// New connections to NodePorts.
    pub node_ports: Attempts,
}

/// Counts of new connections before and after third-party packet filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attempts {
    /// Connections counted before third-party packet filters.
    pub reached: u64,
    /// Connections that passed third-party packet filters.
    pub passed: u64,
}

impl std::ops::AddAssign for Attempts {
    fn add_assign(&mut self, other: Self) {
        self.reached = self.reached.saturating_add(other.reached);
        self.passed = self.passed.saturating_add(other.passed);
    }
}

/// Counts of the connections that a node has sent to an endpoint, by outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Outcomes {
    /// Connections that the endpoint has not answered, or has refused.
    pub unanswered: u64,
    /// Connections that the endpoint has answered, but whose handshake the client has not completed.
    pub half_open: u64,
    /// Connections with a completed handshake, and UDP flows with a reply.
    pub completed: u64,
}

/// The outcomes of connections, by virtual server and endpoint.
pub type EndpointOutcomes = BTreeMap<(FrontKey, SocketAddr), Outcomes>;

/// Read-only kernel queries: the node's network environment, third-party packet filters, and connection counts.
pub trait Inspect: Send {
    /// Reads the interface addresses, gateways, neighbour tables and listening sockets. Changes nothing, but may probe this node's networks
    /// for hosts that use the IPs in `ask`.
    fn read_surroundings(
        &mut self,
        ask: &[IpAddr],
    ) -> impl Future<Output = Result<Surroundings, KernelError>> + Send;

    /// Reads the unconnected UDP sockets. `None` if the kernel does not report them. Internal.
    #[doc(hidden)]
    fn udp_listeners(&mut self) -> impl Future<Output = Option<Listeners>> + Send {
        async { None }
    }

    /// Reads the rules' counts of new connections for each recently used virtual server.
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
                if NODE_PORTS.contains(&port) {
                    sums.node_ports += attempts
                } else {
                    sums.addresses += attempts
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

    /// Reads the traffic counters of all virtual servers in one dump. Servers without traffic are omitted.
    fn traffic(
        &mut self,
    ) -> impl Future<Output = Result<BTreeMap<VirtualServerId, Traffic>, KernelError>> + Send;

    /// Searches for rules that kube-proxy left behind.
    fn leftovers(&mut self) -> impl Future<Output = Result<Leftovers, KernelError>> + Send;

    /// Reads the third-party packet filter chains that drop by default.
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
