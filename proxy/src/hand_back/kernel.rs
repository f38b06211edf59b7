//! Opens and removes the nftables tables for hand-back, which forwards unknown TCP segments to a VIP's previous owners.

use super::rules::{all_tables, ingress, table};
use crate::linux::KernelError;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::{Family, Table};

const TCP_LOOSE: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_loose";

/// The nftables statement that sends a TCP segment to a neighbour node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Dup,
    Fwd,
}

/// Chooses nftables `dup` or `fwd` for sending TCP segments to a VIP's previous owner: whichever an earlier agent's tables use, or else the
/// best that the kernel supports. Loads kernel modules, and changes nothing else.
pub(super) async fn method() -> Result<Method, KernelError> {
    // Look for existing tables first: the kernel pauses after a trial nftables transaction, which would delay the proxy's first sync.
    for table in all_tables() {
        let method = if table.is_netdev() {
            Method::Fwd
        } else {
            Method::Dup
        };
        if Nft::open(table)?.exists().await? {
            return Ok(method);
        }
    }
    match try_table(table(Family::V4, true)).await {
        Err(KernelError::Missing { .. }) => try_table(ingress::table(Family::V4))
            .await
            .map(|()| Method::Fwd),
        result => result.map(|()| Method::Dup),
    }
}

async fn try_table(table: Table) -> Result<(), KernelError> {
    let mut nft = Nft::open(table)?;
    nft.set_devices(&["lo".to_owned()].into());
    nft.check().await
}

/// Returns a warning if the kernel has neither nftables `dup` nor `fwd`, and so cannot forward connections to a VIP's previous owner.
pub async fn missing_hand_back() -> Option<String> {
    let error = method().await.err()?;
    matches!(error, KernelError::Missing { .. }).then(|| super::table::unavailable(&error))
}

/// Removes the nftables tables for hand-back (forwarding existing connections to a VIP's previous owner), if there are any.
pub(crate) async fn remove() -> Result<(), KernelError> {
    for table in all_tables() {
        Nft::open(table)?.delete_if_present().await?;
    }
    Ok(())
}

/// Opens the hand-back nftables table of one IP family, with the rules that suit conntrack's settings.
pub(super) fn open(family: Family, method: Method) -> Result<Nft<NetlinkSocket>, KernelError> {
    let is_strict = std::fs::read(TCP_LOOSE).is_ok_and(|value| value.starts_with(b"0"));
    Nft::open(match method {
        Method::Dup => table(family, !is_strict),
        Method::Fwd => ingress::table(family),
    })
}
