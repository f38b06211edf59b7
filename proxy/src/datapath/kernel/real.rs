//! The real kernel, for either datapath: IPVS over generic netlink, nf_tables over nfnetlink, addresses over rtnetlink, `/proc/sys`.
//!
//! The netlink parts belong to the network namespace of the thread that calls [`LinuxKernel::new`]. The sysctls belong to the
//! namespace of the thread that prepares and cleans up. With `expire_nodest_conn`, IPVS drops the connections of a removed server at
//! their next packets, together with their conntrack entries (`ip_vs_conn_expire`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;

use super::cleanup::{cleanup, remove_nftables};
use super::config::{LinuxConfig, TIMEOUTS};
use super::parts::{Parts, Routes};
use crate::accounting::Accounting;
use crate::config::Kind;
use crate::datapath::elements::server_key;
use crate::datapath::ipvs::excluded_cidrs::ExcludedCidrs;
use crate::datapath::ipvs::rules::affinity::ON_DEMAND;
use crate::datapath::kernel::{
    AffinityFailure, Attempts, Damage, EndpointOutcomes, Inspect, Kernel, NatKernel, Observed,
    affinity,
};
use crate::datapath::nftables::rules as nat;
use crate::datapath::rules::set;
use crate::datapath::sysctl::Sysctls;
use crate::kube_proxy::leftovers::{KubeProxy, Leftovers};
use crate::linux::conntrack::{Filter, Flow, Flows};
use crate::linux::ipvs::{IpVs, Reals, VirtualServerId, timeouts};
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::links::{Intact, Links};
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::record::Record;
use crate::linux::sysctl::of_conntrack;
use crate::linux::{CorrectedSetting, KernelError, Op, StrictChain, Traffic};
use crate::losses::attempts;
use crate::plan::FrontKey;
use crate::surroundings::reader::SurroundingsReader;
use crate::surroundings::{Listeners, Surroundings};

/// The kernel of one network namespace.
#[derive(Debug)]
pub struct LinuxKernel {
    kind: Kind,
    parts: Parts<NetlinkSocket>,
    surroundings: SurroundingsReader,
    flows: Flows,
    sysctls: Sysctls,
    /// The state file with the original IPVS timeouts, which a cleanup restores.
    timeouts: Record,
    kept: ExcludedCidrs,
    kube_proxy: KubeProxy,
    /// The thread that counts connections. The first [`Kernel::prepare`] starts it.
    accounting: Option<Accounting>,
    config: LinuxConfig,
}

impl LinuxKernel {
    /// Opens all netlink sockets and makes the kernel load `ip_vs`. Changes nothing else. Needs a tokio runtime with its I/O and time
    /// drivers.
    pub async fn new(config: LinuxConfig) -> Result<Self, KernelError> {
        Self::open(Kind::Ipvs, config).await
    }

    /// Opens the netlink sockets that a datapath needs. The nftables datapath does not use the table of `config`.
    pub(crate) async fn open(kind: Kind, config: LinuxConfig) -> Result<Self, KernelError> {
        let mut sysctls = Sysctls::new(config.net_sysctls.clone(), &config.state_dir);
        let (ipvs, nft, routes) = match kind {
            Kind::Ipvs => {
                let ipvs = IpVs::open().await?;
                let nft = Nft::open(config.table.clone())?.with_on_demand(&ON_DEMAND);
                let links =
                    Links::open(config.node_v4, config.node_v6, config.exclude_cidrs.clone())?;
                (Some(ipvs), nft, Routes::Dummy(links))
            }
            Kind::Nftables => {
                sysctls = sysctls.without_ipvs();
                let mut nft = Nft::open(nat::table())?;
                // Fail early if a permission or kernel module is missing.
                nft.exists().await?;
                (None, nft, Routes::Loopback(LocalRoutes::open()?))
            }
        };
        Ok(Self {
            kind,
            parts: Parts::new(ipvs, nft, routes),
            surroundings: SurroundingsReader::open(config.arp_limit)?,
            flows: Flows::open(config.meter.clone())?,
            sysctls,
            timeouts: Record::new(config.state_dir.join(TIMEOUTS)),
            kept: ExcludedCidrs::new(&config.state_dir),
            kube_proxy: KubeProxy::open()?,
            accounting: None,
            config,
        })
    }

    /// Has the kernel validate the changes of [`Kernel::prepare`] without making them.
    pub(crate) async fn dry_run(&mut self) -> Result<(), KernelError> {
        self.parts.nft().check().await?;
        if let Routes::Dummy(links) = self.parts.routes() {
            links.check().await?;
        }
        self.sysctls.check()
    }

    pub(crate) fn disable_accounting(&mut self) {
        self.sysctls.disable_accounting();
    }

    async fn renew_mtu(&mut self) -> Result<(), KernelError> {
        let node = [
            self.config.node_v4.map(IpAddr::V4),
            self.config.node_v6.map(IpAddr::V6),
        ];
        let mtu = self
            .surroundings
            .mtu(&Vec::from_iter(node.into_iter().flatten()))
            .await?;
        match self.parts.routes() {
            Routes::Dummy(links) => links.set_mtu(mtu),
            Routes::Loopback(routes) => routes.set_mtu(mtu),
        }
        Ok(())
    }

    /// With the nftables datapath, copies conntrack's traffic counters into `held`, the cached kernel state. Also stops accounting for
    /// deleted virtual servers.
    async fn count(&mut self, held: &mut Observed) {
        let (Kind::Nftables, Some(accounting)) = (self.kind, &self.accounting) else {
            return;
        };
        held.traffic = accounting.list().await.traffic();
        accounting.retain(|id: &VirtualServerId| match *id {
            VirtualServerId::Address {
                addr,
                port,
                protocol,
            } => {
                let key = server_key((addr, port, protocol)).into();
                held.element(set::svc(id.family()), &key).is_some()
            }
            VirtualServerId::Fwmark { .. } => false,
        });
    }

    /// Saves `excludeCIDRs` to the state directory. Call this before any step that can fail, or a cleanup would delete the virtual servers
    /// in those CIDRs.
    fn store_excluded_cidrs(&mut self) -> Result<(), KernelError> {
        match self.kind {
            Kind::Ipvs => self.kept.store(&self.config.exclude_cidrs),
            Kind::Nftables => Ok(()),
        }
    }

    async fn set_ipvs_timeouts(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        let Some(ipvs) = self.parts.ipvs() else {
            return Ok(Vec::new());
        };
        let wanted @ [tcp, ..] = self.config.ipvs_timeouts;
        let corrected = timeouts::set(ipvs, wanted, &self.timeouts).await?;
        if tcp.is_zero()
            && let Some(seconds) = self.sysctls.tcp_established()
            && let Err(error) = timeouts::raise_tcp(ipvs, seconds, &self.timeouts).await
        {
            tracing::warn!(%error, "cannot raise the IPVS idle timeout for TCP");
        }
        Ok(corrected)
    }
}

impl Kernel for LinuxKernel {
    async fn prepare(&mut self) -> Result<(), KernelError> {
        self.store_excluded_cidrs()?;
        if self.kind == Kind::Nftables {
            // Creating the nftables table loads the conntrack module, which makes the conntrack sysctls appear.
            self.parts.nft().prepare().await?;
        }
        self.sysctls.prepare(&self.config.conntrack)?;
        self.set_ipvs_timeouts().await?;
        if self.kind == Kind::Ipvs {
            self.parts.nft().prepare().await?;
        }
        if self.accounting.is_none() && self.sysctls.has_accounting() {
            self.accounting = Accounting::start(self.kind);
        }
        self.renew_mtu().await?;
        if let Routes::Dummy(links) = self.parts.routes() {
            links.prepare().await?;
        }
        Ok(())
    }

    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        self.sysctls.prepare_ipv6()
    }

    async fn read(&mut self) -> Result<Observed, KernelError> {
        self.renew_mtu().await?;
        let mut held = self.parts.read().await?;
        if held.rules_loaded {
            self.count(&mut held).await;
        }
        Ok(held)
    }

    async fn verify_servers(&mut self, held: &mut Observed) -> Result<bool, KernelError> {
        let is_same = self.parts.verify_servers(held).await?;
        if is_same {
            self.count(held).await;
        }
        Ok(is_same)
    }

    async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        self.renew_mtu().await?;
        self.parts.verify_addresses(held).await
    }

    async fn reals(&mut self, id: VirtualServerId) -> Result<Option<Reals>, KernelError> {
        match self.parts.ipvs() {
            Some(ipvs) => ipvs.reals(id).await,
            None => Ok(None),
        }
    }

    async fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> Result<Option<Damage>, KernelError> {
        self.parts.damage(sentinel).await
    }

    fn tune(&mut self, config: &ProxyConfig) {
        self.config = self.config.clone().tuned(config);
        if let Routes::Dummy(links) = self.parts.routes() {
            links.exclude(&config.exclude_cidrs);
        }
    }

    fn set_node(&mut self, addresses: &[IpAddr]) {
        let (mut v4, mut v6) = (None, None);
        for address in addresses {
            match address {
                IpAddr::V4(ip) => v4 = Some(*ip),
                IpAddr::V6(ip) => v6 = Some(*ip),
            }
        }
        self.config.node_v4 = v4;
        self.config.node_v6 = v6;
        match self.parts.routes() {
            Routes::Dummy(links) => links.set_node(v4, v6),
            Routes::Loopback(routes) => routes.set_node(addresses),
        }
    }

    async fn correct_settings(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        self.store_excluded_cidrs()?;
        let mut corrected = self.sysctls.correct_settings(&self.config.conntrack)?;
        corrected.extend(self.set_ipvs_timeouts().await?);
        Ok(corrected)
    }

    async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        self.parts.apply(ops).await
    }

    async fn delete_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> bool {
        self.flows
            .end(Filter::To(protocol, servers), |entry| is_stale(&entry.flow))
            .await
    }

    fn open_flows(&self) -> Option<Flows> {
        Flows::open(self.config.meter.clone()).ok()
    }

    fn defer_expiry(&mut self, is_deferred: bool) {
        if let Err(error) = self.sysctls.set_expire_nodest_conn(!is_deferred) {
            tracing::debug!(%error, "cannot change the sysctl expire_nodest_conn");
        }
    }

    async fn catch_up(&mut self) {
        if let Routes::Dummy(links) = self.parts.routes() {
            links.list().await;
        }
    }

    async fn affinity_failures(&mut self) -> Result<Vec<AffinityFailure>, KernelError> {
        affinity::failures(self.parts.nft()).await
    }

    async fn cleanup(&mut self) -> Vec<KernelError> {
        if self.kind == Kind::Ipvs {
            return cleanup(self.config.clone()).await;
        }
        let error = remove_nftables(self.config.meter.clone()).await.err();
        error.into_iter().chain(self.sysctls.restore()).collect()
    }
}

impl NatKernel for LinuxKernel {
    async fn has(&mut self, op: &Op) -> Result<bool, KernelError> {
        Ok(match op {
            Op::AddAddress(addr) => self.parts.routes().intact(Some(*addr)).await? == Intact::Whole,
            Op::AddElement(set, element) => self.parts.nft().has_element(set, element).await?,
            _ => false,
        })
    }
}

impl Inspect for LinuxKernel {
    async fn read_surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        self.surroundings.read(ask).await
    }

    async fn udp_listeners(&mut self) -> Option<Listeners> {
        self.surroundings.udp_listeners().await
    }

    async fn attempts(&mut self) -> Result<BTreeMap<FrontKey, Attempts>, KernelError> {
        attempts::read(self.parts.nft()).await
    }

    async fn take_outcomes(&mut self) -> EndpointOutcomes {
        match &self.accounting {
            // With the nftables datapath, the preceding `traffic` call has already dumped conntrack, so no second dump is needed.
            Some(accounting) if self.kind == Kind::Nftables => accounting.take_outcomes(),
            Some(accounting) => accounting.list().await.take_outcomes(),
            None => EndpointOutcomes::new(),
        }
    }

    async fn traffic(&mut self) -> Result<BTreeMap<VirtualServerId, Traffic>, KernelError> {
        match (self.parts.ipvs(), &self.accounting) {
            (Some(ipvs), _) => ipvs.traffic().await,
            (None, Some(accounting)) => Ok(accounting.list().await.traffic()),
            (None, None) => Ok(BTreeMap::new()),
        }
    }

    fn conntrack_usage(&self) -> Option<(u32, u32)> {
        of_conntrack("count").zip(of_conntrack("max"))
    }

    async fn leftovers(&mut self) -> Result<Leftovers, KernelError> {
        self.kube_proxy.find().await
    }

    async fn strict_chains(&mut self) -> Result<Vec<StrictChain>, KernelError> {
        let mut chains = self.parts.nft().strict_chains().await?;
        chains.extend(crate::linux::legacy::filters()?);
        Ok(chains)
    }
}
