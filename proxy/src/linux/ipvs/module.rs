//! Makes a kernel before Linux 5.16 load `ip_vs`.
//!
//! There, the module has no alias for its netlink family, and loading it by name takes CAP_SYS_MODULE and the host's files. But it is
//! a dependency of `xt_ipvs`, the match `ipvs` of iptables, and the kernel loads a match when somebody with CAP_NET_ADMIN asks for its
//! revision (`nfnl_compat_get_rcu` in `nft_compat.c`). The question creates no table and no rule.

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
    NetfilterSubsystem,
};
use netlink_sys::protocols::NETLINK_NETFILTER;

use crate::linux::KernelError;
use crate::linux::netlink::{Channel, refused};

/// `NFNL_SUBSYS_NFT_COMPAT`.
const SUBSYSTEM: u8 = 11;
/// `NFNL_MSG_COMPAT_GET` of `linux/netfilter/nf_tables_compat.h`.
const GET: u8 = 0;
/// `NFTA_COMPAT_*`.
const NAME: u16 = 1;
const REVISION: u16 = 2;
const IS_TARGET: u16 = 3;

/// Returns when the module is loaded, or the kernel has given up.
pub(super) async fn load() -> Result<(), KernelError> {
    let request = NetfilterMessage::new(
        NetfilterHeader::new(NetfilterProtoFamily::IPv4, 0, 0),
        NetfilterMessageInner::Other {
            subsys: NetfilterSubsystem::Other(SUBSYSTEM),
            message_type: GET,
            attributes: vec![
                DefaultNla::new(NAME, b"ipvs\0".to_vec()),
                DefaultNla::new(REVISION, vec![0; 4]),
                DefaultNla::new(IS_TARGET, vec![0; 4]),
            ],
        },
    );
    let mut channel = Channel::open(NETLINK_NETFILTER, "nft_compat", false)?;
    let answer = channel.get(request, |_, _| Ok(())).await?;
    answer.map_err(|error| refused("ask for the match ipvs", error))
}
