//! Checks that need no running proxy: which datapaths the kernel supports, and whether one has left its nftables table.

use super::{direct, ipvs, nftables};
use crate::linux::KernelError;
use crate::linux::ipvs::IpVs;
use crate::linux::nft::Nft;

/// Succeeds if the kernel has IPVS and this process may use it. Loads the `ip_vs` module.
pub async fn has_ipvs() -> Result<(), KernelError> {
    IpVs::open().await.map(drop)
}

/// A warning for users of another proxy, if a ferrolb datapath has left its table. That table's rules run before the other proxy's.
pub async fn leftover_table() -> Result<Option<String>, KernelError> {
    for table in [
        nftables::rules::table(),
        ipvs::rules::table(),
        direct::rules::table(),
    ] {
        let name = table.title();
        if Nft::open(table)?.exists().await? {
            return Ok(Some(format!(
                "ferrolb's own proxy has left the table `{name}`, which still handles Service traffic but is no longer updated. An agent \
                 removes the table once the other proxy responds on its health port. Without such a port, stop the agent and run `ferrolb \
                 cleanup`, with --keep-ipvs if the other proxy uses IPVS"
            )));
        }
    }
    Ok(None)
}

/// Succeeds if the kernel supports the nftables datapath and this process may use it. Loads the required kernel modules.
pub async fn has_nftables() -> Result<(), KernelError> {
    Nft::open(nftables::rules::table())?.check().await
}

/// After how many seconds without a packet IPVS forgets an established TCP connection.
pub async fn ipvs_tcp_timeout() -> Result<u32, KernelError> {
    let [tcp, ..] = IpVs::open().await?.timeouts().await?;
    Ok(tcp)
}
