//! Detects a foreign flush (`kube-proxy --cleanup`, `ipvsadm -C`, `nft flush ruleset`). It takes a few requests, however many
//! Services there are: for the interface, the table and one virtual server, a different one each time.

use ferrolb_api::problem::{Problem, kinds};

use super::lower::Lowered;
use crate::datapath::kernel::{Damage, Kernel, Observed};
use crate::linux::ipvs::VirtualServerId;
use crate::snapshot::proxy_problem;

#[derive(Debug, Default)]
pub(super) struct FlushDetector {
    /// The virtual server that the last check looked for.
    sentinel: Option<VirtualServerId>,
    /// What the status names: from a flush until the audit after the one that repairs it.
    damage: Option<Damage>,
    awaits_repair: bool,
}

impl FlushDetector {
    /// What is missing, if anything. A virtual server that is gone leaves the record.
    pub(super) async fn check(
        &mut self,
        kernel: &mut impl Kernel,
        held: &mut Observed,
        lowered: &Lowered,
    ) -> Option<Damage> {
        self.sentinel = lowered.server_after(self.sentinel.as_ref());
        // What the kernel refused, a server or its address, is known to be missing.
        let sentinel = self.sentinel.filter(|id| {
            let bound = match id {
                VirtualServerId::Address { addr, .. } => {
                    !lowered.has_address(*addr) || held.addresses.contains(addr)
                }
                VirtualServerId::Fwmark { .. } => true,
            };
            bound && held.servers.contains_key(id)
        });
        match kernel.damage(sentinel.as_ref()).await {
            Ok(None) => kernel.catch_up().await,
            Ok(Some(damage)) => {
                tracing::warn!(
                    ?damage,
                    "something else removed what the proxy had created; repairing it"
                );
                if let (Damage::Server, Some(id)) = (damage, sentinel) {
                    held.servers.remove(&id);
                }
                self.damage = Some(damage);
                self.awaits_repair = true;
                return self.damage;
            }
            Err(error) => tracing::warn!(%error, "the kernel could not be checked"),
        }
        None
    }

    pub(super) fn end_audit(&mut self) {
        if !std::mem::take(&mut self.awaits_repair) {
            self.damage = None;
        }
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let (what, how) = match self.damage? {
            Damage::Ground => (
                "the nftables table of ferrolb or the interface kube-ipvs0",
                "a firewall that reloads with `nft flush ruleset`",
            ),
            Damage::Server => (
                "virtual servers of IPVS or their addresses",
                "`ipvsadm -C`, a kube-proxy, or an address of this node that was gone for a moment",
            ),
        };
        let text = format!(
            "something on this node has just removed {what}. ferrolb restores that at once, but connections may have failed. Look for {how}"
        );
        Some(proxy_problem(kinds::FLUSHED, &text))
    }
}
