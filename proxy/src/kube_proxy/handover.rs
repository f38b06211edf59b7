//! The kernel operations for a handover between ferrolb and another service proxy. Internal.

use std::time::Duration;

use super::leftovers::KubeProxy;
use crate::datapath::ipvs::rules::table;
use crate::datapath::kernel::cleanup;
use crate::datapath::kernel::config::LinuxConfig;
use crate::datapath::sysctl::Sysctls;
use crate::linux::nft::Nft;
use crate::linux::{KernelError, StrictChain};

/// The name prefixes of the sysctls that only ferrolb needs. kube-proxy sets or reads the other sysctls once at startup, so a handover must
/// leave those unchanged.
const OWN_SYSCTLS: [&str; 2] = [
    "netfilter/nf_conntrack_acct",
    "netfilter/nf_conntrack_events",
];
/// The prefix of the ARP sysctls. A handover keeps them for kube-proxy's ipvs mode, which needs them too.
pub(crate) const ARP_SYSCTLS: &str = "ipv4/conf/all/arp_";
/// How long IPVS connections may drain alongside a proxy that cannot take them over.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(10);

/// Removes ferrolb's datapath while another proxy is serving. Connections that conntrack translates survive, and so do connections to the
/// virtual servers that kube-proxy's ipvs mode takes over.
pub async fn remove_datapath(config: &LinuxConfig) -> Result<(), KernelError> {
    let other_uses_ipvs = KubeProxy::open()?.find().await?.is_of_ipvs_mode();
    let has_ipvs_table = Nft::open(table())?.exists().await?;
    crate::datapath::direct::kernel::remove().await?;
    crate::flush_guard::remove().await?;
    cleanup::remove_nat_table().await?;
    let mut errors = Vec::new();
    if has_ipvs_table && other_uses_ipvs {
        errors = cleanup::leave_virtual_servers(config.clone())
            .await
            .err()
            .unwrap_or_default();
    } else if has_ipvs_table {
        cleanup::drain_and_remove_ipvs(config.clone(), Some(MAX_DRAIN_TIME)).await?;
    }
    let sysctls = Sysctls::new(config.net_sysctls.clone(), &config.state_dir);
    for name in OWN_SYSCTLS {
        errors.extend(sysctls.restore_below(name));
    }
    if !other_uses_ipvs {
        errors.extend(sysctls.restore_below(ARP_SYSCTLS));
    }
    errors.into_iter().next().map_or(Ok(()), Err)
}

/// The default-deny chains in nftables, iptables-nft and iptables-legacy.
pub async fn strict_chains() -> Result<Vec<StrictChain>, KernelError> {
    let mut chains = Nft::open(table())?.strict_chains().await?;
    chains.extend(crate::linux::legacy::filters()?);
    Ok(chains)
}
