//! Chooses the samples for a check of the IPVS datapath: `kube-ipvs0`, the nftables table, and a different virtual server each time.
//!
//! IPVS has no generation or handle that would reveal an `ipvsadm-restore`. But an outdated save lacks the latest change, so each check
//! also samples the virtual server that changed last.

use super::lower::Lowered;
use crate::datapath::kernel::{Damage, Kernel};
use crate::linux::ipvs::VirtualServerId;
use crate::linux::{KernelError, Op};
use crate::reconciler::Reconciler;

/// The most real servers that a spot check compares. Larger virtual servers are left to the audit, to bound the check's cost.
const MAX_SAMPLED_REAL_SERVERS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// The virtual server that the last spot check looked up in the kernel to detect a flush.
    sentinel: Option<VirtualServerId>,
    /// The virtual server that was deleted last, or whose real servers changed last.
    last_changed: Option<VirtualServerId>,
}

impl Sampler {
    /// Records the last virtual server that `ops` deleted or whose real servers they changed.
    pub(super) fn note(&mut self, ops: &[Op]) {
        let changed = ops.iter().rev().find_map(|op| match op {
            Op::SetRealServer(id, _) | Op::DelRealServer(id, _) | Op::DelVirtualServer(id) => {
                Some(*id)
            }
            _ => None,
        });
        self.last_changed = changed.or(self.last_changed);
    }

    /// Spot-checks the kernel, and returns any damage. A missing virtual server is removed from the cached kernel state.
    pub(super) async fn check(
        &mut self,
        reconciler: &mut Reconciler<impl Kernel>,
        lowered: &Lowered,
    ) -> Result<Option<Damage>, KernelError> {
        let is_trusted = reconciler.is_trusted();
        let (kernel, held) = reconciler.split();
        self.sentinel = lowered.server_after(self.sentinel.as_ref());
        // Do not spot-check a virtual server or IP that the kernel refused to create, because its absence would be mistaken for a flush.
        let sentinel = self.sentinel.filter(|id| {
            let bound = match id {
                VirtualServerId::Address { addr, .. } => {
                    !lowered.has_address(*addr) || held.addresses.contains(addr)
                }
                VirtualServerId::Fwmark { .. } => true,
            };
            bound && held.servers.contains_key(id)
        });
        let damage = kernel.damage(sentinel.as_ref()).await?;
        if let (Some(Damage::Server), Some(id)) = (damage, sentinel) {
            held.servers.remove(&id);
        }
        if damage.is_some() || !is_trusted {
            return Ok(damage);
        }
        for id in [self.last_changed, sentinel].into_iter().flatten() {
            let recorded = held.servers.get(&id).map(|(_, reals)| reals.clone());
            let recorded = recorded.unwrap_or_default();
            if recorded.len() <= MAX_SAMPLED_REAL_SERVERS
                && kernel.reals(id).await?.unwrap_or_default() != *recorded
            {
                // Stop spot-checking this virtual server. If ferrolb deleted it and another program recreated it, every
                // check would trigger a repair.
                self.last_changed = None;
                return Ok(Some(Damage::Server));
            }
        }
        Ok(None)
    }
}
