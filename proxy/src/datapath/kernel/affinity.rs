//! Reads the session affinity failures that the rules of either datapath count.

use crate::datapath::rules::count;
use crate::linux::KernelError;
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;

/// Why rules could not keep a client with its endpoint at all addresses of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffinityFailure {
    /// The map of clients was full.
    Crowded,
    /// The client's connection had a third-party conntrack mark.
    Marked,
}

/// The failures that were counted since the last call. If a map of clients was full, all of those maps are emptied.
pub(crate) async fn failures(
    nft: &mut Nft<impl Socket>,
) -> Result<Vec<AffinityFailure>, KernelError> {
    let mut failures = Vec::new();
    if nft.has_counted_more(count::CROWDED).await? {
        nft.flush_learned_maps("forget the clients with affinity")
            .await?;
        failures.push(AffinityFailure::Crowded);
    }
    if nft.has_counted_more(count::MARKED).await? {
        failures.push(AffinityFailure::Marked);
    }
    Ok(failures)
}
