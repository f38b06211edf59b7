//! Opens and removes the hand-back tables in the kernel of this machine.

use super::rules::{all_tables, ingress, table};
use crate::linux::KernelError;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::{Family, Table};

const TCP_LOOSE: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_loose";

/// The nftables statement that sends a segment to a neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Dup,
    Fwd,
}

/// The method of an earlier agent's tables, or else the best method that the kernel supports. Loads modules, and changes nothing else.
pub(super) async fn method() -> Result<Method, KernelError> {
    // The kernel pauses after a trial transaction, and the proxy's first pass would wait for that.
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

/// The warning for a kernel that supports no method of hand-back.
pub async fn missing_hand_back() -> Option<String> {
    let error = method().await.err()?;
    matches!(error, KernelError::Missing { .. }).then(|| super::table::unavailable(&error))
}

/// Removes the tables, if there are any.
pub(crate) async fn remove() -> Result<(), KernelError> {
    for table in all_tables() {
        Nft::open(table)?.delete_if_present().await?;
    }
    Ok(())
}

/// Opens the table of one family, with the rules that suit conntrack's settings.
pub(super) fn open(family: Family, method: Method) -> Result<Nft<NetlinkSocket>, KernelError> {
    let is_strict = std::fs::read(TCP_LOOSE).is_ok_and(|value| value.starts_with(b"0"));
    Nft::open(match method {
        Method::Dup => table(family, !is_strict),
        Method::Fwd => ingress::table(family),
    })
}
