//! Removes a datapath from the kernel, completely or in favour of another proxy.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use ferrolb_api::view::Protocol;
use tokio::time::{Instant, sleep};

use super::Observed;
use super::config::{LinuxConfig, TIMEOUTS};
use crate::config::NODE_PORTS;
use crate::datapath::ipvs::excluded_cidrs::ExcludedCidrs;
use crate::datapath::nftables::rules as nat;
use crate::datapath::sysctl::{self, Sysctls};
use crate::linux::conntrack::{Filter, Flows};
use crate::linux::ipvs::{IpVs, VirtualServerId, timeouts};
use crate::linux::links::Links;
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::record::Record;
use crate::linux::{KernelError, Op};
use crate::meter::Meter;
use crate::surroundings::reader::SurroundingsReader;

const DRAIN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Whether a state directory holds the previous values of settings that an agent changed.
pub fn has_settings(state_dir: &Path) -> bool {
    [sysctl::FILE, TIMEOUTS]
        .iter()
        .any(|file| state_dir.join(file).exists())
}

/// The forwarding sysctls, below `/proc/sys/net`, that a cleanup leaves on. Each comes with the container interfaces that appeared after an
/// agent enabled that sysctl.
pub fn kept_forwarding(config: &LinuxConfig) -> Vec<(&'static str, Vec<String>)> {
    Sysctls::new(config.net_sysctls.clone(), &config.state_dir).kept_forwarding()
}

/// Removes the IPVS datapath from the network namespace of this thread, and restores all sysctls. It works on a kernel without IPVS too. If
/// the stored `excludeCIDRs` cannot be read, nothing is removed.
pub async fn cleanup(config: LinuxConfig) -> Vec<KernelError> {
    match IpvsRemoval::open(config) {
        Ok(removal) => {
            removal
                .run(IpVs::open().await, &BTreeSet::new(), "", None)
                .await
        }
        Err(error) => vec![error],
    }
}

/// Removes the leftovers of the IPVS datapath or kube-proxy's ipvs mode, except for the settings that the nftables datapath needs too.
/// Returns true if there were leftovers. Without leftovers, `ip_vs` is not loaded.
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
    // Only the nftables table and `kube-ipvs0` identify ferrolb's virtual servers, so keep both for a retry if IPVS cannot be opened.
    let ipvs = IpVs::open().await?;
    let node = SurroundingsReader::open(None)?.read(&[]).await?.interfaces;
    let removal = IpvsRemoval::open(config)?;
    let errors = removal.run(Ok(ipvs), &node, sysctl::OF_IPVS, drain).await;
    errors.into_iter().next().map_or(Ok(true), Err)
}

/// Removes the table and the routes of the nftables datapath. Returns true if either existed.
///
/// Conntrack goes on translating open connections while any table has a chain of type nat. That is right for TCP, but nobody would move a
/// UDP client when its endpoint leaves.
pub async fn remove_nftables(meter: Meter) -> Result<bool, KernelError> {
    let Some(servers) = remove_nat_table().await? else {
        return Ok(false);
    };
    Flows::open(meter)?
        .end(Filter::To(Protocol::Udp, &servers), |entry| {
            entry.flow.is_dnat
        })
        .await;
    Ok(true)
}

/// Like [`remove_nftables`], but deletes no conntrack entry. Returns the UDP virtual servers, or `None` if there was nothing to remove.
pub(crate) async fn remove_nat_table() -> Result<Option<BTreeSet<SocketAddr>>, KernelError> {
    let (mut nft, mut routes) = (Nft::open(nat::table())?, LocalRoutes::open()?);
    let ops = Vec::from_iter(routes.read().await?.0.into_iter().map(Op::DelAddress));
    // Remove the local routes first: without the nftables table, they would expose this node's sockets on Service IPs.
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

/// Removes ferrolb's kernel state except the IPVS datapath: DSR, the rules that pass connections to a VIP's previous owner, the guard
/// against `nft flush ruleset`, and the nftables datapath.
pub(crate) async fn remove_all_but_ipvs(config: &LinuxConfig) -> Vec<KernelError> {
    let mut errors = Vec::from_iter(crate::datapath::direct::kernel::remove().await.err());
    errors.extend(crate::hand_back::kernel::remove().await.err());
    errors.extend(crate::flush_guard::remove().await.err());
    errors.extend(remove_nftables(config.meter.clone()).await.err());
    errors
}

/// Removes only what kube-proxy in ipvs mode does not take over: the nftables table, which nobody updates any more, and the firewall-mark
/// servers. Open connections continue, so a fwmark server with connections stays. Returns the number of those connections.
pub async fn leave_to_kube_proxy(config: LinuxConfig) -> Result<u64, Vec<KernelError>> {
    let mut errors = remove_all_but_ipvs(&config).await;
    match leave_virtual_servers(config).await {
        Ok(open) if errors.is_empty() => return Ok(open),
        Ok(_) => {}
        Err(more) => errors.extend(more),
    }
    Err(errors)
}

/// The part of [`leave_to_kube_proxy`] that concerns the IPVS datapath.
pub(crate) async fn leave_virtual_servers(config: LinuxConfig) -> Result<u64, Vec<KernelError>> {
    let marks = config.marks;
    let mut ipvs = IpVs::open().await.map_err(|error| vec![error])?;
    let mut nft = Nft::open(config.table).map_err(|error| vec![error])?;
    // Delete the nftables table first, so that no new connection reaches a fwmark server.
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

/// One removal of the IPVS datapath. It continues after an error, to remove as much as possible.
struct IpvsRemoval {
    nft: Nft<NetlinkSocket>,
    links: Links<NetlinkSocket>,
    config: LinuxConfig,
}

impl IpvsRemoval {
    fn open(mut config: LinuxConfig) -> Result<Self, KernelError> {
        let kept = ExcludedCidrs::new(&config.state_dir).load()?;
        let nft = Nft::open(config.table.clone())?;
        let links = Links::open(config.node_v4, config.node_v6, config.exclude_cidrs.clone())?;
        config.exclude_cidrs.extend(kept);
        Ok(Self { nft, links, config })
    }

    /// Removes the datapath, including all node ports on the IPs in `node`, and restores the sysctls below `prefix`. Open connections
    /// first get up to `drain` to finish.
    async fn run(
        mut self,
        ipvs: Result<IpVs<NetlinkSocket>, KernelError>,
        node: &BTreeSet<IpAddr>,
        prefix: &str,
        drain: Option<Duration>,
    ) -> Vec<KernelError> {
        let mut errors = Vec::new();
        match ipvs {
            Ok(mut ipvs) => {
                let refused = self.remove_servers(&mut ipvs, node, drain).await;
                errors = refused.unwrap_or_else(|error| vec![error]);
                let previous = Record::new(self.config.state_dir.join(TIMEOUTS));
                errors.extend(timeouts::restore(&mut ipvs, &previous).await.err());
            }
            Err(KernelError::Missing { .. }) => {}
            Err(error) => errors.push(error),
        }
        errors.extend(self.links.delete(&self.config.exclude_cidrs).await.err());
        errors.extend(self.nft.delete().await.err());
        let sysctls = Sysctls::new(self.config.net_sysctls, &self.config.state_dir);
        errors.extend(sysctls.restore_below(prefix));
        errors
    }

    /// Removes ferrolb's virtual servers, and returns the errors of refused deletions. Fails if the kernel cannot be read.
    async fn remove_servers(
        &mut self,
        ipvs: &mut IpVs<NetlinkSocket>,
        node: &BTreeSet<IpAddr>,
        drain: Option<Duration>,
    ) -> Result<Vec<KernelError>, KernelError> {
        let mut held = Observed::default();
        (held.elements, _) = self.nft.read().await?;
        (held.addresses, held.astray) = self.links.read().await?;
        let (excluded, marks) = (&self.config.exclude_cidrs, &self.config.marks);
        let is_node_port = |addr, port| node.contains(&addr) && NODE_PORTS.contains(&port);
        let mut ours = Vec::from_iter(ipvs.read().await?.0.into_keys());
        ours.retain(|id| held.owns(id, excluded, marks, is_node_port));
        if let Some(limit) = drain {
            // Empty the nftables sets, so that new connections go to the other proxy.
            let mut ops = Vec::new();
            for (set, elements) in &held.elements {
                ops.extend(elements.iter().map(|e| Op::DelElement(set, e.clone())));
            }
            self.nft.apply(&ops).await;
            wait_until_idle(ipvs, &ours, limit).await;
        }
        let ops = Vec::from_iter(ours.into_iter().map(Op::DelVirtualServer));
        let mut refused = ipvs.apply(&ops).await;
        // Remove Service IPs in `excludeCIDRs` too. Without the nftables table, they would expose this node's sockets.
        let is_excluded = |addr: &IpAddr| excluded.iter().any(|net| net.contains(addr));
        let served = held.addresses.iter().copied().filter(is_excluded);
        let served = served.filter(|addr| held.is_service_ip(*addr));
        let ops = Vec::from_iter(served.map(Op::DelAddress));
        refused.extend(self.links.apply(&ops).await);
        Ok(refused.into_iter().map(|(_, error)| error).collect())
    }
}

/// Waits up to `limit` for the connections of these virtual servers to end.
async fn wait_until_idle(ipvs: &mut IpVs<NetlinkSocket>, ids: &[VirtualServerId], limit: Duration) {
    let deadline = Instant::now() + limit;
    // Always wait one poll interval, so that TCP handshakes and UDP exchanges can finish: IPVS does not count them as active connections.
    sleep(DRAIN_POLL_INTERVAL).await;
    for id in ids {
        while Instant::now() < deadline && ipvs.active(*id).await.is_ok_and(|open| open > 0) {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
    }
}
