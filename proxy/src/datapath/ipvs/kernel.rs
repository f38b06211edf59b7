//! The kernel of the running machine: IPVS over generic netlink, nf_tables over nfnetlink, addresses over rtnetlink, `/proc/sys`.
//!
//! The netlink parts belong to the network namespace of the thread that calls [`LinuxKernel::new`]. The sysctls belong to the
//! namespace of the thread that prepares and cleans up. With `expire_nodest_conn`, IPVS drops the connections of a removed server at
//! their next packets, together with their conntrack entries (`ip_vs_conn_expire`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Protocol;
use ipnet::IpNet;
use nix::unistd::{SysconfVar, sysconf};
use tokio::time::{Instant, sleep};

use super::excluded_cidrs::ExcludedCidrs;
use super::parts::Parts;
use crate::accounting::Accounting;
use crate::config::{Kind, NODE_PORTS};
use crate::datapath::kernel::{
    AffinityFailure, Attempts, Damage, EndpointOutcomes, Inspect, Kernel, Observed, affinity,
};
use crate::datapath::nftables::rules as nat;
use crate::datapath::sysctl::{self, Conntrack, Sysctls};
use crate::kube_proxy::leftovers::{KubeProxy, Leftovers};
use crate::linux::conntrack::{Flow, Flows};
use crate::linux::ipvs::{IpVs, Reals, VirtualServerId, timeouts};
use crate::linux::links::Links;
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::Table;
use crate::linux::record::Record;
use crate::linux::sysctl::NET;
use crate::linux::{CorrectedSetting, KernelError, Op, StrictChain, Traffic};
use crate::losses::attempts;
use crate::meter::Meter;
use crate::plan::FrontKey;
use crate::surroundings::Surroundings;
use crate::surroundings::reader::SurroundingsReader;

/// The settings of the kernel for its node.
#[derive(Debug, Clone)]
pub struct LinuxConfig {
    /// The node's IPv4 address, used as the preferred source of the routes to service addresses. `None`: the kernel chooses.
    pub node_v4: Option<Ipv4Addr>,
    /// The same for IPv6.
    pub node_v6: Option<Ipv6Addr>,
    /// Where the old values of sysctls are kept for a cleanup after a restart.
    pub state_dir: PathBuf,
    /// Where the sysctls are; [`NET`] on a real machine.
    pub net_sysctls: PathBuf,
    /// Timeouts of IPVS: TCP, TCP after FIN, UDP. Zero keeps the host's, but Linux's own for TCP is raised to that of conntrack.
    pub ipvs_timeouts: [Duration; 3],
    /// Conntrack settings.
    pub conntrack: Conntrack,
    /// Addresses and virtual servers in these networks are never changed.
    pub exclude_cidrs: Vec<IpNet>,
    /// Firewall marks of our virtual servers.
    pub marks: RangeInclusive<u32>,
    /// The static part of the nftables table.
    pub table: Table,
    /// The most ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// What is counted.
    pub meter: Meter,
}

impl LinuxConfig {
    /// Takes over the timeouts, limits and excluded networks of a KubeProxyConfiguration.
    #[must_use]
    pub fn tuned(mut self, config: &ProxyConfig) -> Self {
        self.ipvs_timeouts = config.ipvs_timeouts;
        self.conntrack = Conntrack::of(config, cores());
        self.exclude_cidrs.clone_from(&config.exclude_cidrs);
        self
    }

    /// The default paths, the kernel's timeouts, and no address of the node.
    pub fn new(state_dir: PathBuf, marks: RangeInclusive<u32>, table: Table) -> Self {
        Self {
            node_v4: None,
            node_v6: None,
            state_dir,
            net_sysctls: PathBuf::from(NET),
            ipvs_timeouts: [Duration::ZERO; 3],
            conntrack: Conntrack::default(),
            exclude_cidrs: Vec::new(),
            marks,
            table,
            arp_limit: None,
            meter: Meter::default(),
        }
    }
}

/// The file in the state directory with the previous timeouts of IPVS.
pub(crate) const TIMEOUTS: &str = "ipvs.json";
const DRAIN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The kernel of one network namespace.
#[derive(Debug)]
pub struct LinuxKernel {
    ipvs: IpVs<NetlinkSocket>,
    nft: Nft<NetlinkSocket>,
    links: Links<NetlinkSocket>,
    surroundings: SurroundingsReader,
    flows: Flows,
    sysctls: Sysctls,
    /// The previous timeouts of IPVS.
    timeouts: Record,
    kept: ExcludedCidrs,
    kube_proxy: KubeProxy,
    /// The thread that counts connections. The first [`Kernel::prepare`] starts it.
    accounting: Option<Accounting>,
    config: LinuxConfig,
}

impl LinuxKernel {
    /// Opens all channels and makes the kernel load `ip_vs`. Changes nothing else. Needs a tokio runtime with its I/O and time
    /// drivers.
    pub async fn new(config: LinuxConfig) -> Result<Self, KernelError> {
        Ok(Self {
            ipvs: IpVs::open().await?,
            nft: Nft::open(config.table.clone())?,
            links: Links::open(config.node_v4, config.node_v6, config.exclude_cidrs.clone())?,
            surroundings: SurroundingsReader::open(config.arp_limit)?,
            flows: Flows::open(config.meter.clone())?,
            sysctls: Sysctls::new(config.net_sysctls.clone(), &config.state_dir),
            timeouts: Record::new(config.state_dir.join(TIMEOUTS)),
            kept: ExcludedCidrs::new(&config.state_dir),
            kube_proxy: KubeProxy::open()?,
            accounting: None,
            config,
        })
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
        self.links.set_mtu(mtu);
        Ok(())
    }

    async fn set_timeouts(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        let wanted @ [tcp, ..] = self.config.ipvs_timeouts;
        let corrected = timeouts::set(&mut self.ipvs, wanted, &self.timeouts).await?;
        if tcp.is_zero()
            && let Some(seconds) = self.sysctls.tcp_established()
            && let Err(error) = timeouts::raise_tcp(&mut self.ipvs, seconds, &self.timeouts).await
        {
            tracing::warn!(%error, "the IPVS timeout of idle TCP connections could not be raised");
        }
        Ok(corrected)
    }

    fn parts(&mut self) -> Parts<'_, NetlinkSocket> {
        Parts::new(&mut self.ipvs, &mut self.nft, &mut self.links)
    }

    /// Leaves new connections to the rules of another proxy, and waits until those of these virtual servers have ended.
    async fn drain(&mut self, observed: &Observed, servers: &[VirtualServerId], limit: Duration) {
        let mut ops = Vec::new();
        for (set, elements) in &observed.elements {
            ops.extend(
                elements
                    .iter()
                    .map(|element| Op::DelElement(set, element.clone())),
            );
        }
        self.nft.apply(&ops).await;
        let deadline = Instant::now() + limit;
        // IPVS counts neither handshakes nor UDP flows as active, so give them one interval in any case.
        sleep(DRAIN_POLL_INTERVAL).await;
        for id in servers {
            while Instant::now() < deadline
                && self.ipvs.active(*id).await.is_ok_and(|open| open > 0)
            {
                sleep(DRAIN_POLL_INTERVAL).await;
            }
        }
    }

    /// Removes the datapath, with all node ports on the addresses in `node`, and restores the sysctls below a path. `drain`: how long
    /// open connections may go on first.
    async fn remove_all(
        &mut self,
        node: &BTreeSet<IpAddr>,
        sysctls: &str,
        drain: Option<Duration>,
    ) -> Vec<KernelError> {
        match self.kept.load() {
            Ok(kept) => self.config.exclude_cidrs.extend(kept),
            Err(error) => return vec![error],
        }
        let mut errors = Vec::new();
        match self.read().await {
            Ok(observed) => {
                let (excluded, marks) = (&self.config.exclude_cidrs, &self.config.marks);
                let ours: Vec<VirtualServerId> = observed
                    .servers
                    .keys()
                    .filter(|id| {
                        observed.owns(id, excluded, marks, |addr, port| {
                            node.contains(&addr) && NODE_PORTS.contains(&port)
                        })
                    })
                    .copied()
                    .collect();
                if let Some(limit) = drain {
                    self.drain(&observed, &ours, limit).await;
                }
                let excluded = &self.config.exclude_cidrs;
                let ours = Vec::from_iter(ours.into_iter().map(Op::DelVirtualServer));
                errors.extend(self.ipvs.apply(&ours).await.into_iter().map(|(_, e)| e));
                // The addresses of Services are ours in excluded ranges too. Without the table, they would lead to this node's sockets.
                let is_excluded = |addr: &IpAddr| excluded.iter().any(|net| net.contains(addr));
                let served = observed.addresses.iter().copied().filter(is_excluded);
                let served = served.filter(|addr| observed.is_of_a_service(*addr));
                let served: Vec<Op> = served.map(Op::DelAddress).collect();
                let refused = self.links.apply(&served).await;
                errors.extend(refused.into_iter().map(|(_, error)| error));
            }
            Err(error) => errors.push(error),
        }
        errors.extend(
            timeouts::restore(&mut self.ipvs, &self.timeouts)
                .await
                .err(),
        );
        let (links, nft) = (&mut self.links, &mut self.nft);
        errors.extend(remove(links, nft, &self.config.exclude_cidrs).await);
        errors.extend(self.sysctls.restore_below(sysctls));
        errors
    }
}

impl Kernel for LinuxKernel {
    async fn prepare(&mut self) -> Result<(), KernelError> {
        self.kept.store(&self.config.exclude_cidrs)?;
        self.sysctls.prepare(&self.config.conntrack)?;
        self.set_timeouts().await?;
        self.nft.prepare().await?;
        if self.accounting.is_none() && self.sysctls.has_accounting() {
            self.accounting = Accounting::start(Kind::Ipvs);
        }
        self.renew_mtu().await?;
        self.links.prepare().await
    }

    fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        self.sysctls.prepare_ipv6()
    }

    async fn read(&mut self) -> Result<Observed, KernelError> {
        self.renew_mtu().await?;
        self.parts().read().await
    }

    async fn verify_servers(&mut self, held: &mut Observed) -> Result<bool, KernelError> {
        self.parts().verify_servers(held).await
    }

    async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        self.renew_mtu().await?;
        self.parts().verify_addresses(held).await
    }

    async fn reals(&mut self, id: VirtualServerId) -> Result<Option<Reals>, KernelError> {
        self.ipvs.reals(id).await
    }

    async fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> Result<Option<Damage>, KernelError> {
        self.parts().damage(sentinel).await
    }

    fn tune(&mut self, config: &ProxyConfig) {
        self.config = self.config.clone().tuned(config);
        self.links.exclude(&config.exclude_cidrs);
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
        self.links.set_node(v4, v6);
    }

    async fn correct_settings(&mut self) -> Result<Vec<CorrectedSetting>, KernelError> {
        self.kept.store(&self.config.exclude_cidrs)?;
        let mut corrected = self.sysctls.correct_settings(&self.config.conntrack)?;
        corrected.extend(self.set_timeouts().await?);
        Ok(corrected)
    }

    async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        self.parts().apply(ops).await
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

    fn defer_expiry(&mut self, is_deferred: bool) {
        if let Err(error) = self.sysctls.set_expire_nodest_conn(!is_deferred) {
            tracing::debug!(%error, "expire_nodest_conn could not be switched");
        }
    }

    async fn catch_up(&mut self) {
        self.links.list().await;
    }

    async fn affinity_failures(&mut self) -> Result<Vec<AffinityFailure>, KernelError> {
        affinity::failures(&mut self.nft).await
    }

    async fn cleanup(&mut self) -> Vec<KernelError> {
        self.remove_all(&BTreeSet::new(), "", None).await
    }
}

/// Whether a state folder holds the previous values of settings that a node changed.
pub fn has_settings(state_dir: &Path) -> bool {
    [sysctl::FILE, TIMEOUTS]
        .iter()
        .any(|file| state_dir.join(file).exists())
}

/// The sysctls of forwarding, below `/proc/sys/net`, that a cleanup leaves on. Each comes with the interfaces of the containers that were
/// attached after a node had turned it on.
pub fn kept_forwarding(config: &LinuxConfig) -> Vec<(&'static str, Vec<String>)> {
    Sysctls::new(config.net_sysctls.clone(), &config.state_dir).kept_forwarding()
}

/// Removes everything that a node created in the network namespace of this thread, as [`Kernel::cleanup`] does. If the kernel has
/// no IPVS, there is nothing of it to remove. If it is not known which addresses must stay, nothing is removed.
pub async fn cleanup(config: LinuxConfig) -> Vec<KernelError> {
    let kept = match ExcludedCidrs::new(&config.state_dir).load() {
        Ok(kept) => kept,
        Err(error) => return vec![error],
    };
    let error = match LinuxKernel::new(config.clone()).await {
        Ok(mut kernel) => return kernel.cleanup().await,
        Err(error) => error,
    };
    let mut errors = match error {
        KernelError::Missing { .. } => Vec::new(),
        error => vec![error],
    };
    let parts =
        Nft::open(config.table).and_then(|nft| Ok((Links::open(None, None, Vec::new())?, nft)));
    let sysctls = Sysctls::new(config.net_sysctls, &config.state_dir);
    match parts {
        Ok((mut links, mut nft)) => {
            errors.extend(remove(&mut links, &mut nft, &kept).await);
            errors.extend(sysctls.restore());
        }
        Err(error) => errors.push(error),
    }
    errors
}

/// Removes what the IPVS datapath or kube-proxy's ipvs mode has left, but not the settings that the nftables datapath needs too. Returns
/// whether there was any. Where there is none, `ip_vs` is not loaded.
pub async fn remove_ipvs(config: LinuxConfig) -> Result<bool, KernelError> {
    drain_and_remove_ipvs(config, None).await
}

/// Like [`remove_ipvs`], but first waits up to `drain` for open connections to end.
pub(crate) async fn drain_and_remove_ipvs(
    config: LinuxConfig,
    drain: Option<Duration>,
) -> Result<bool, KernelError> {
    let has_table = Nft::open(config.table.clone())?.exists().await?;
    if !has_table && !Links::open(None, None, Vec::new())?.exists().await? {
        return Ok(false);
    }
    let mut kernel = LinuxKernel::new(config).await?;
    let node = kernel.read_surroundings(&[]).await?.interfaces;
    let errors = kernel.remove_all(&node, sysctl::OF_IPVS, drain).await;
    errors.into_iter().next().map_or(Ok(true), Err)
}

/// Removes the table and the routes of the nftables datapath. Returns whether there were any.
///
/// Conntrack goes on translating open connections while any table has a chain of type nat. That is right for TCP, but nobody would
/// move a UDP client when its endpoint leaves.
pub async fn remove_nftables(meter: Meter) -> Result<bool, KernelError> {
    let Some(servers) = remove_nat_table().await? else {
        return Ok(false);
    };
    Flows::open(meter)?
        .end(Protocol::Udp, &servers, |entry| entry.flow.is_dnat)
        .await;
    Ok(true)
}

/// Like [`remove_nftables`], but deletes no conntrack entry. Returns the UDP virtual servers, or `None` if there was nothing to remove.
pub(crate) async fn remove_nat_table() -> Result<Option<BTreeSet<SocketAddr>>, KernelError> {
    let (mut nft, mut routes) = (Nft::open(nat::table())?, LocalRoutes::open()?);
    let ops = Vec::from_iter(routes.read().await?.0.into_iter().map(Op::DelAddress));
    // Without the table, a route would lead to this node's sockets.
    if let Some((_, error)) = routes.apply(&ops).await.pop() {
        return Err(error);
    }
    if !nft.exists().await? {
        return Ok((!ops.is_empty()).then(BTreeSet::new));
    }
    let (elements, ..) = nft.read().await?;
    nft.delete().await?;
    let servers = elements
        .values()
        .flatten()
        .filter_map(|e| match e.key.server()? {
            (addr, Protocol::Udp, port) => Some((addr, port).into()),
            _ => None,
        });
    Ok(Some(servers.collect()))
}

/// Removes only what kube-proxy in ipvs mode does not take over: the nftables table, which nobody updates any more, and the
/// firewall-mark servers. Open connections continue, so a server that has some stays. Returns how many those are.
pub async fn leave_to_kube_proxy(config: LinuxConfig) -> Result<u64, Vec<KernelError>> {
    let mut errors = Vec::from_iter(remove_nftables(config.meter.clone()).await.err());
    errors.extend(crate::datapath::direct::kernel::remove().await.err());
    errors.extend(crate::hand_back::kernel::remove().await.err());
    errors.extend(crate::flush_guard::remove().await.err());
    match leave_virtual_servers(config).await {
        Ok(open) if errors.is_empty() => return Ok(open),
        Ok(_) => {}
        Err(more) => errors.extend(more),
    }
    Err(errors)
}

/// The part of [`leave_to_kube_proxy`] that concerns the IPVS datapath.
pub(crate) async fn leave_virtual_servers(config: LinuxConfig) -> Result<u64, Vec<KernelError>> {
    let marks = config.marks.clone();
    let mut kernel = LinuxKernel::new(config)
        .await
        .map_err(|error| vec![error])?;
    let LinuxKernel { ipvs, nft, .. } = &mut kernel;
    // Without the table, no packet gets a mark any more.
    let mut errors: Vec<KernelError> = nft.delete().await.err().into_iter().collect();
    let servers = ipvs.read().await.map_err(|error| errors.push(error));
    let ours = servers.unwrap_or_default().0.into_keys();
    let ours = ours
        .filter(|id| matches!(id, VirtualServerId::Fwmark { mark, .. } if marks.contains(mark)));
    let (mut idle, mut open) = (Vec::new(), 0);
    for id in ours {
        match ipvs.active(id).await {
            Ok(0) => idle.push(Op::DelVirtualServer(id)),
            Ok(count) => open += count,
            Err(error) => errors.push(error),
        }
    }
    errors.extend(ipvs.apply(&idle).await.into_iter().map(|(_, error)| error));
    errors.is_empty().then_some(open).ok_or(errors)
}

/// Removes the interface and the table.
async fn remove(
    links: &mut Links<NetlinkSocket>,
    nft: &mut Nft<NetlinkSocket>,
    kept: &[IpNet],
) -> Vec<KernelError> {
    let mut errors = Vec::new();
    errors.extend(links.delete(kept).await.err());
    errors.extend(nft.delete().await.err());
    errors
}

impl Inspect for LinuxKernel {
    async fn read_surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        self.surroundings.read(ask).await
    }

    async fn attempts(&mut self) -> Result<BTreeMap<FrontKey, Attempts>, KernelError> {
        attempts::read(&mut self.nft).await
    }

    async fn take_outcomes(&mut self) -> EndpointOutcomes {
        match &self.accounting {
            Some(accounting) => accounting.list().await.take_outcomes(),
            None => EndpointOutcomes::new(),
        }
    }

    async fn traffic(&mut self) -> Result<BTreeMap<VirtualServerId, Traffic>, KernelError> {
        self.ipvs.traffic().await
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

/// The cores that limits per core count: those of the machine, however many of them this process may use.
fn cores() -> u32 {
    let cores = sysconf(SysconfVar::_NPROCESSORS_ONLN).ok().flatten();
    cores.map_or(1, |n| u32::try_from(n).unwrap_or(1))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
    use nix::unistd::Pid;

    #[test]
    fn the_limit_of_connections_does_not_shrink_with_the_cores_of_this_process() {
        let all = super::cores();
        let confined = std::thread::spawn(|| {
            let mut one = CpuSet::new();
            one.set(sched_getcpu().unwrap()).unwrap();
            sched_setaffinity(Pid::from_raw(0), &one).unwrap();
            super::cores()
        });
        assert_eq!(confined.join().unwrap(), all);
    }
}
