//! The kernel of the running machine for the nftables datapath: one table, local routes, conntrack and `/proc/sys`. It has no IPVS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;

use super::rules::table;
use crate::accounting::Accounting;
use crate::config::Kind;
use crate::datapath::ipvs::kernel::{LinuxConfig, remove_nftables};
use crate::datapath::ipvs::parts::unsent;
use crate::datapath::kernel::{
    AffinityFailure, Attempts, Damage, EndpointOutcomes, Inspect, Kernel, NatKernel, Observed,
    affinity,
};
use crate::datapath::rules::set;
use crate::datapath::sysctl::{self, Sysctls};
use crate::kube_proxy::leftovers::{KubeProxy, Leftovers};
use crate::linux::conntrack::{Flow, Flows};
use crate::linux::ipvs::{Reals, VirtualServerId};
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::Key;
use crate::linux::{CorrectedSetting, KernelError, Op, StrictChain, Traffic};
use crate::losses::attempts;
use crate::plan::FrontKey;
use crate::surroundings::Surroundings;
use crate::surroundings::reader::SurroundingsReader;

/// The kernel of one network namespace.
#[derive(Debug)]
pub struct LinuxNatKernel {
    nft: Nft<NetlinkSocket>,
    routes: LocalRoutes,
    surroundings: SurroundingsReader,
    flows: Flows,
    sysctls: Sysctls,
    kube_proxy: KubeProxy,
    /// The thread that counts connections. The first [`Kernel::prepare`] starts it.
    accounting: Option<Accounting>,
    config: LinuxConfig,
}

impl LinuxNatKernel {
    /// Opens all channels. Changes nothing. The table of `config` is not used.
    pub async fn new(config: LinuxConfig) -> Result<Self, KernelError> {
        let mut nft = Nft::open(table())?;
        // A missing permission or module shows here.
        nft.exists().await?;
        Ok(Self {
            nft,
            routes: LocalRoutes::open()?,
            surroundings: SurroundingsReader::open(config.arp_limit)?,
            flows: Flows::open(config.meter.clone())?,
            sysctls: Sysctls::new(config.net_sysctls.clone(), &config.state_dir).without_ipvs(),
            kube_proxy: KubeProxy::open()?,
            accounting: None,
            config,
        })
    }

    pub(crate) fn disable_accounting(&mut self) {
        self.sysctls.disable_accounting();
    }

    /// Renews the counters in `held`, and forgets those of virtual servers that are gone.
    async fn count(&mut self, held: &mut Observed) -> Result<(), KernelError> {
        held.traffic = self.traffic().await?;
        let exists = |id: &VirtualServerId| match *id {
            VirtualServerId::Address {
                addr,
                port,
                protocol,
            } => {
                let key = [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)];
                held.element(set::svc(id.family()), &key.into()).is_some()
            }
            VirtualServerId::Fwmark { .. } => false,
        };
        if let Some(accounting) = &self.accounting {
            accounting.retain(exists);
        }
        Ok(())
    }

    async fn read_routes(&mut self) -> Result<(BTreeSet<IpAddr>, BTreeSet<IpAddr>), KernelError> {
        let mtu = self.surroundings.mtu(self.routes.node()).await?;
        self.routes.set_mtu(mtu);
        self.routes.read().await
    }
}

impl Kernel for LinuxNatKernel {
    async fn prepare(&mut self) -> Result<(), KernelError> {
        // The table loads conntrack, and so makes its sysctls appear.
        self.nft.prepare().await?;
        self.sysctls.prepare(&self.config.conntrack)?;
        if self.accounting.is_none() && self.sysctls.has_accounting() {
            self.accounting = Accounting::start(Kind::Nftables);
        }
        Ok(())
    }

    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        self.sysctls.prepare_ipv6()
    }

    async fn read(&mut self) -> Result<Observed, KernelError> {
        let (elements, rules_loaded) = self.nft.read().await?;
        let (addresses, astray) = self.read_routes().await?;
        let mut held = Observed {
            elements,
            rules_loaded,
            addresses,
            astray,
            ..Observed::default()
        };
        if held.rules_loaded {
            self.count(&mut held).await?;
        }
        Ok(held)
    }

    async fn verify_servers(&mut self, held: &mut Observed) -> Result<bool, KernelError> {
        let is_same = self.nft.verify(&held.elements).await?;
        if is_same {
            self.count(held).await?;
        }
        Ok(is_same)
    }

    async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        let (addresses, astray) = self.read_routes().await?;
        Ok(addresses == held.addresses && astray == held.astray)
    }

    async fn reals(&mut self, _: VirtualServerId) -> Result<Option<Reals>, KernelError> {
        Ok(None)
    }

    async fn damage(&mut self, _: Option<&VirtualServerId>) -> Result<Option<Damage>, KernelError> {
        Ok((!self.nft.intact().await?).then_some(Damage::Ground))
    }

    fn tune(&mut self, config: &ProxyConfig) {
        self.config = self.config.clone().tuned(config);
    }

    fn set_node(&mut self, addresses: &[IpAddr]) {
        self.routes.set_node(addresses);
    }

    async fn correct_settings(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        self.sysctls.correct_settings(&self.config.conntrack)
    }

    async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let (mut errors, mut start) = (Vec::<(usize, KernelError)>::new(), 0);
        for run in ops.chunk_by(|a, b| is_route(a) == is_route(b)) {
            let refusals = match run.first().is_some_and(is_route) {
                _ if errors.iter().any(|(_, error)| error.is_silence()) => unsent(run),
                true => self.routes.apply(run).await,
                false => self.nft.apply_verified(run).await,
            };
            errors.extend(refusals.into_iter().map(|(i, e)| (start + i, e)));
            start += run.len();
        }
        errors
    }

    async fn delete_flows(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        is_stale: impl Fn(&Flow) -> bool + Send + Sync,
    ) -> bool {
        self.flows
            .end(protocol, servers, |entry| is_stale(&entry.flow))
            .await
    }

    fn open_flows(&self) -> Option<Flows> {
        Flows::open(self.config.meter.clone()).ok()
    }

    async fn affinity_failures(&mut self) -> Result<Vec<AffinityFailure>, KernelError> {
        affinity::failures(&mut self.nft).await
    }

    async fn cleanup(&mut self) -> Vec<KernelError> {
        let removed = remove_nftables(self.config.meter.clone()).await;
        removed
            .err()
            .into_iter()
            .chain(self.sysctls.restore())
            .collect()
    }
}

fn is_route(op: &Op) -> bool {
    matches!(op, Op::AddAddress(_) | Op::DelAddress(_))
}

impl NatKernel for LinuxNatKernel {
    async fn has(&mut self, op: &Op) -> Result<bool, KernelError> {
        match op {
            Op::AddAddress(addr) => self.routes.is_local(*addr).await,
            Op::AddElement(set, element) => self.nft.has_element(set, element).await,
            _ => Ok(false),
        }
    }
}

impl Inspect for LinuxNatKernel {
    async fn read_surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        self.surroundings.read(ask).await
    }

    async fn attempts(&mut self) -> Result<BTreeMap<FrontKey, Attempts>, KernelError> {
        attempts::read(&mut self.nft).await
    }

    /// Needs no listing of its own, because [`Inspect::traffic`] has asked for one.
    async fn take_outcomes(&mut self) -> EndpointOutcomes {
        let accounting = self.accounting.as_ref();
        accounting
            .map(Accounting::take_outcomes)
            .unwrap_or_default()
    }

    async fn traffic(&mut self) -> Result<BTreeMap<VirtualServerId, Traffic>, KernelError> {
        Ok(match &self.accounting {
            Some(accounting) => accounting.list().await.traffic(),
            None => BTreeMap::new(),
        })
    }

    fn conntrack_usage(&self) -> Option<(u32, u32)> {
        sysctl::of_conntrack("count").zip(sysctl::of_conntrack("max"))
    }

    async fn leftovers(&mut self) -> Result<Leftovers, KernelError> {
        self.kube_proxy.find().await
    }

    async fn strict_chains(&mut self) -> Result<Vec<StrictChain>, KernelError> {
        let mut chains = self.nft.strict_chains().await?;
        chains.extend(crate::linux::legacy::filters()?);
        Ok(chains)
    }
}
