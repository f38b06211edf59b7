//! The facts that `--proxy auto` and `ferrolb check` need: whether a datapath would start, and which datapath the node already uses.

use std::path::Path;

use ferrolb_api::state_file;

use super::kernel::config::{LinuxConfig, TIMEOUTS};
use super::kernel::real::LinuxKernel;
use super::{Kind, ipvs, sysctl};
use crate::kube_proxy::handover::{ARP_SYSCTLS, strict_chains};
use crate::linux::KernelError;
use crate::linux::links::Links;
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::nft::rule::HookPoint;
use crate::linux::record::{MAX_RECORD_BYTES, replace};

/// The file in the state directory that names the datapath that served last.
pub const DATAPATH_FILE: &str = "datapath";

/// Opens and prepares the kernel as an agent does, but commits nothing. The kernel may load modules.
pub async fn dry_run(kind: Kind, state: &Path, net_sysctls: &Path) -> Result<(), KernelError> {
    // The firewall mark range is a placeholder, because only a cleanup uses it.
    let mut config = LinuxConfig::new(state.into(), 0..=0, ipvs::rules::table());
    config.net_sysctls = net_sysctls.into();
    LinuxKernel::open(kind, config).await?.dry_run().await
}

/// The datapath that serves on this node, or that served before a reboot. kube-proxy's ipvs mode counts as IPVS.
pub async fn datapath_in_use(state: &Path, sysctls: &Path) -> Result<Option<Kind>, KernelError> {
    // Detect the datapath from `kube-ipvs0` and local routes. A firewall reload may flush the nftables tables or restore an old copy.
    let has_link = Links::open(None, None, Vec::new())?.exists().await?;
    let has_routes = !LocalRoutes::open()?.read().await?.0.is_empty();
    Ok(match (has_link, has_routes, recorded(state)) {
        (true, false, _) => Some(Kind::Ipvs),
        // `kube-ipvs0` outlives a switch to nftables if it has IPs in `ipvs.excludeCIDRs`.
        (false, true, _) | (true, true, None) => Some(Kind::Nftables),
        (.., Some(kind)) => Some(kind),
        (false, false, None) => match implied_by_settings(state) {
            // An agent that failed to start also leaves saved sysctls, so check that the datapath works.
            Some(kind) if dry_run(kind, state, sysctls).await.is_ok() => Some(kind),
            _ => None,
        },
    })
}

/// Whether a host firewall denies packets in INPUT by default.
pub async fn filters_input() -> Result<bool, KernelError> {
    let chains = strict_chains().await?;
    Ok(chains.iter().any(|chain| chain.hook == HookPoint::Input))
}

/// Saves the name of the active datapath in the state directory.
pub(crate) fn record(state: &Path, kind: Kind) {
    let file = state.join(DATAPATH_FILE);
    if recorded(state) != Some(kind)
        && let Err(error) = replace(&file, name(kind).as_bytes())
    {
        tracing::warn!(file = %file.display(), %error, "cannot record the datapath, so --proxy auto may choose again after a reboot");
    }
}

fn recorded(state: &Path) -> Option<Kind> {
    let text = read(state, DATAPATH_FILE)?;
    let mut all = [Kind::Ipvs, Kind::Nftables].into_iter();
    all.find(|kind| name(*kind) == text.trim())
}

/// Infers the last datapath from the saved sysctls and IPVS timeouts in the state directory, for releases that wrote no [`DATAPATH_FILE`].
fn implied_by_settings(state: &Path) -> Option<Kind> {
    let sysctls = read(state, sysctl::FILE)?;
    if sysctls.contains(sysctl::OF_IPVS) || state.join(TIMEOUTS).exists() {
        return Some(Kind::Ipvs);
    }
    sysctls.contains(ARP_SYSCTLS).then_some(Kind::Nftables)
}

fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Ipvs => "ipvs",
        Kind::Nftables => "nftables",
    }
}

fn read(state: &Path, file: &str) -> Option<String> {
    String::from_utf8(state_file::read(&state.join(file), MAX_RECORD_BYTES).ok()??).ok()
}
