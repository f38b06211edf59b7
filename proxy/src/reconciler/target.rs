//! The kinds of kernel state that a reconciler manages: a whole datapath, or a single nftables table.

use std::ops::Bound::{Excluded, Unbounded};

use crate::datapath::kernel::{Kernel, Observed};
use crate::linux::KernelError;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;

/// How many virtual servers one audit step compares, at one netlink request each. A Service change waits for at most one step.
const VIRTUAL_SERVERS_PER_STEP: usize = 8;

/// The last virtual server whose real servers an audit has compared.
pub(crate) type Cursor = Option<VirtualServerId>;

/// The result of comparing one part of the kernel's state with the cached copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    Unfinished,
    Same,
    Differs,
}

impl Comparison {
    fn finished(is_same: bool) -> Self {
        if is_same { Self::Same } else { Self::Differs }
    }
}

/// Kernel state that can be set up, read, and compared with a cached copy.
pub(crate) trait Target: Send {
    /// Creates or corrects the static nftables rules and their prerequisites. Keeps the set elements.
    fn load_rules(&mut self) -> impl Future<Output = Result<(), KernelError>> + Send;

    /// Reads all of the managed state from the kernel.
    fn dump(&mut self) -> impl Future<Output = Result<Observed, KernelError>> + Send;

    /// Compares the next part of the kernel's state with the cached `record`. If all parts match, the cached traffic
    /// counters are refreshed.
    fn compare(
        &mut self,
        record: &mut Observed,
        cursor: &mut Cursor,
    ) -> impl Future<Output = Result<Comparison, KernelError>> + Send;
}

impl<K: Kernel> Target for K {
    async fn load_rules(&mut self) -> Result<(), KernelError> {
        self.prepare().await
    }

    async fn dump(&mut self) -> Result<Observed, KernelError> {
        self.read().await
    }

    async fn compare(
        &mut self,
        record: &mut Observed,
        cursor: &mut Cursor,
    ) -> Result<Comparison, KernelError> {
        for _ in 0..VIRTUAL_SERVERS_PER_STEP {
            let after = cursor.map_or(Unbounded, Excluded);
            let Some((id, (_, reals))) = record.servers.range((after, Unbounded)).next() else {
                let is_same =
                    self.verify_addresses(record).await? && self.verify_servers(record).await?;
                return Ok(Comparison::finished(is_same));
            };
            if self.reals(*id).await?.as_ref() != Some(reals) {
                return Ok(Comparison::Differs);
            }
            *cursor = Some(*id);
        }
        Ok(Comparison::Unfinished)
    }
}

impl<S: Socket> Target for Nft<S> {
    async fn load_rules(&mut self) -> Result<(), KernelError> {
        self.prepare().await
    }

    async fn dump(&mut self) -> Result<Observed, KernelError> {
        let (elements, rules_loaded) = self.read().await?;
        Ok(Observed {
            elements,
            rules_loaded,
            ..Observed::default()
        })
    }

    async fn compare(
        &mut self,
        record: &mut Observed,
        _: &mut Cursor,
    ) -> Result<Comparison, KernelError> {
        Ok(Comparison::finished(self.verify(&record.elements).await?))
    }
}
