//! Compares the kernel with the record, in short steps. That something differs is cheaper to find out than what differs.

use std::ops::Bound::{Excluded, Unbounded};

use crate::datapath::kernel::{Kernel, Observed};
use crate::linux::KernelError;
use crate::linux::ipvs::VirtualServerId;

/// Real servers take a request for each virtual server. A change waits for so many.
const VIRTUAL_SERVERS_PER_STEP: usize = 8;

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Unfinished,
    /// The kernel holds what the record says, whose counters are now fresh.
    Same,
    Differs,
}

/// How far one comparison is.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The last virtual server whose real servers were compared.
    last: Option<VirtualServerId>,
}

impl Comparison {
    pub(super) async fn step(&mut self, kernel: &mut impl Kernel, held: &mut Observed) -> Verdict {
        // If the kernel cannot be asked, reading it says why.
        let verdict = self.try_step(kernel, held).await;
        verdict.unwrap_or(Verdict::Differs)
    }

    async fn try_step(
        &mut self,
        kernel: &mut impl Kernel,
        held: &mut Observed,
    ) -> Result<Verdict, KernelError> {
        for _ in 0..VIRTUAL_SERVERS_PER_STEP {
            let after = self.last.map_or(Unbounded, Excluded);
            let Some((id, (_, reals))) = held.servers.range((after, Unbounded)).next() else {
                let is_same =
                    kernel.verify_addresses(held).await? && kernel.verify_servers(held).await?;
                return Ok(if is_same {
                    Verdict::Same
                } else {
                    Verdict::Differs
                });
            };
            if kernel.reals(*id).await?.as_ref() != Some(reals) {
                return Ok(Verdict::Differs);
            }
            self.last = Some(*id);
        }
        Ok(Verdict::Unfinished)
    }
}
