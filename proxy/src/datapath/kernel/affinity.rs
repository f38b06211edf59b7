//! Reads the session affinity failures that the rules of either datapath count.

use crate::datapath::rules::count;
use crate::linux::KernelError;
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;

/// Why rules could not keep a client with its endpoint at all addresses of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffinityFailure {
    /// The nftables map of clients with session affinity was full.
    Crowded,
    /// The client's connection had a third-party conntrack mark.
    Marked,
}

/// Returns the session affinity failures since the last call. If an nftables map of clients was full, flushes all client maps.
pub(crate) async fn failures(
    nft: &mut Nft<impl Socket>,
) -> Result<Vec<AffinityFailure>, KernelError> {
    let mut failures = Vec::new();
    if nft.has_counted_more(count::CROWDED).await? {
        nft.flush_learned_maps("flush the session affinity entries")
            .await?;
        failures.push(AffinityFailure::Crowded);
    }
    if nft.has_counted_more(count::MARKED).await? {
        failures.push(AffinityFailure::Marked);
    }
    Ok(failures)
}
