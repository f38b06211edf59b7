//! Opens and removes the hand-back tables in the kernel of this machine.

use super::rules::table;
use crate::linux::KernelError;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::{Family, Table};

const TCP_LOOSE: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_loose";

/// Fails if the kernel or this process cannot hand back. Loads the modules, and changes nothing else.
pub(crate) async fn check() -> Result<(), KernelError> {
    // The kernel pauses after a trial transaction, and the proxy's first pass would wait for that.
    if Nft::open(table(Family::V4, true))?.exists().await? {
        return Ok(());
    }
    let name = "ferrolb_check";
    Nft::open(Table {
        name,
        ..table(Family::V4, true)
    })?
    .check()
    .await
}

/// Removes the tables, if there are any.
pub(crate) async fn remove() -> Result<(), KernelError> {
    for family in Family::ALL {
        Nft::open(table(family, true))?.delete_if_present().await?;
    }
    Ok(())
}

/// Opens the table of one family, with the rules that suit conntrack's settings.
pub(super) fn open(family: Family) -> Result<Nft<NetlinkSocket>, KernelError> {
    let is_strict = std::fs::read(TCP_LOOSE).is_ok_and(|value| value.starts_with(b"0"));
    Nft::open(table(family, !is_strict))
}
