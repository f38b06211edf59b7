//! Makes a kernel before Linux 5.16 load `ip_vs`.
//!
//! On these kernels, the module has no alias for its netlink family, and loading it by name takes CAP_SYS_MODULE and the host's files. But
//! it is a dependency of `xt_ipvs`, the match `ipvs` of iptables, and the kernel loads a match when a process with CAP_NET_ADMIN asks for
//! its revision (`nfnl_compat_get_rcu` in `nft_compat.c`). The query creates no table and no rule.

use netlink_sys::protocols::NETLINK_NETFILTER;

use crate::linux::KernelError;
use crate::linux::netlink::{Block, Channel, RawMessage, refused};

/// `NFNL_SUBSYS_NFT_COMPAT << 8 | NFNL_MSG_COMPAT_GET` (`linux/netfilter/nf_tables_compat.h`).
const GET: u16 = 11 << 8;
/// `struct nfgenmsg` for IPv4.
const HEADER: [u8; 4] = [2, 0, 0, 0];
/// `NFTA_COMPAT_*`.
const NAME: u16 = 1;
const REVISION: u16 = 2;
const IS_TARGET: u16 = 3;

/// Makes the kernel load `ip_vs` through `xt_ipvs`. Returns once loading has succeeded or failed.
pub(super) async fn load() -> Result<(), KernelError> {
    let attributes = Block::of(|block| {
        block.put(NAME, b"ipvs\0");
        block.put(REVISION, &[0; 4]);
        block.put(IS_TARGET, &[0; 4]);
    });
    let request = RawMessage(GET, HEADER, attributes);
    let mut channel = Channel::open(NETLINK_NETFILTER, "nft_compat", false)?;
    let answer = channel.get(request, |_, _| Ok(())).await?;
    answer.map_err(|error| refused("request the xtables match ipvs", error))
}
