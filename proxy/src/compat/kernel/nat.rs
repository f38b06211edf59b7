use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;

use super::leftovers::Leftovers;
use super::real::{LinuxConfig, LinuxKernel};
use super::{
    AffinityFailure, Attempts, CorrectedSetting, Damage, EndpointOutcomes, Flow, Flows, Inspect,
    Kernel, KernelError, NatKernel, Observed, Op, Reals, StrictChain, VirtualServerId,
};
use crate::config::Kind;
use crate::linux::Traffic;
use crate::plan::FrontKey;
use crate::surroundings::Surroundings;

/// A [`LinuxKernel`] that is opened for the nftables datapath.
#[derive(Debug)]
pub struct LinuxNatKernel(LinuxKernel);

impl LinuxNatKernel {
    /// Opens the netlink sockets without changing the kernel. The table in `config` is ignored.
    pub async fn new(config: LinuxConfig) -> Result<Self, KernelError> {
        LinuxKernel::open(Kind::Nftables, config).await.map(Self)
    }
}

impl Kernel for LinuxNatKernel {
    async fn prepare(&mut self) -> Result<(), KernelError> {
        self.0.prepare().await
    }

    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        self.0.prepare_ipv6()
    }

    async fn read(&mut self) -> Result<Observed, KernelError> {
        self.0.read().await
    }

    async fn verify_servers(&mut self, held: &mut Observed) -> Result<bool, KernelError> {
        self.0.verify_servers(held).await
    }

    async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        self.0.verify_addresses(held).await
    }

    async fn reals(&mut self, id: VirtualServerId) -> Result<Option<Reals>, KernelError> {
        self.0.reals(id).await
    }

    async fn damage(&mut self, _: Option<&VirtualServerId>) -> Result<Option<Damage>, KernelError> {
        self.0.damage(None).await
    }

    fn tune(&mut self, config: &ProxyConfig) {
        self.0.tune(config);
    }

    fn set_node(&mut self, addresses: &[IpAddr]) {
        self.0.set_node(addresses);
    }

    async fn correct_settings(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        self.0.correct_settings().await
    }

    async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        self.0.apply(ops).await
    }

    async fn delete_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> bool {
        self.0.delete_flows(protocol, servers, is_stale).await
    }

    fn open_flows(&self) -> Option<Flows> {
        self.0.open_flows()
    }

    async fn affinity_failures(&mut self) -> Result<Vec<AffinityFailure>, KernelError> {
        self.0.affinity_failures().await
    }

    async fn cleanup(&mut self) -> Vec<KernelError> {
        self.0.cleanup().await
    }
}

impl NatKernel for LinuxNatKernel {
    async fn has(&mut self, op: &Op) -> Result<bool, KernelError> {
        self.0.has(op).await
    }
}

impl Inspect for LinuxNatKernel {
    async fn read_surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        self.0.read_surroundings(ask).await
    }

    async fn attempts(&mut self) -> Result<BTreeMap<FrontKey, Attempts>, KernelError> {
        self.0.attempts().await
    }

    async fn take_outcomes(&mut self) -> EndpointOutcomes {
        self.0.take_outcomes().await
    }

    async fn traffic(&mut self) -> Result<BTreeMap<VirtualServerId, Traffic>, KernelError> {
        self.0.traffic().await
    }

    fn conntrack_usage(&self) -> Option<(u32, u32)> {
        self.0.conntrack_usage()
    }

    async fn leftovers(&mut self) -> Result<Leftovers, KernelError> {
        self.0.leftovers().await
    }

    async fn strict_chains(&mut self) -> Result<Vec<StrictChain>, KernelError> {
        self.0.strict_chains().await
    }
}
