//! Chooses the samples for a check of the IPVS datapath: the interface, the table, and a different virtual server each time.

use super::lower::Lowered;
use crate::datapath::kernel::{Damage, Kernel};
use crate::linux::KernelError;
use crate::linux::ipvs::VirtualServerId;
use crate::reconciler::Reconciler;

#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// The virtual server that the last check sampled.
    sentinel: Option<VirtualServerId>,
}

impl Sampler {
    /// Compares the samples with the kernel. A missing virtual server is removed from the record.
    pub(super) async fn check(
        &mut self,
        reconciler: &mut Reconciler<impl Kernel>,
        lowered: &Lowered,
    ) -> Result<Option<Damage>, KernelError> {
        let (kernel, held) = reconciler.split();
        self.sentinel = lowered.server_after(self.sentinel.as_ref());
        // A server or an address that the kernel refused is known to be missing.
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
        Ok(damage)
    }
}
