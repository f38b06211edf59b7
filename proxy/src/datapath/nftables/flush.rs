//! Detects a foreign flush of the table, of a map or of the routes. It takes a few requests, however many Services there are: for the
//! table and for one virtual server, a different one each time.

use ferrolb_api::problem::{Problem, kinds};

use super::desired::Desired;
use super::diff::key_with;
use super::rules::name::View;
use crate::datapath::elements::server_key;
use crate::datapath::kernel::{NatKernel, Observed};
use crate::datapath::rules::set;
use crate::linux::nft::rule::{Family, Key};
use crate::linux::{KernelError, Op};
use crate::plan::FrontKey;
use crate::snapshot::proxy_problem;

/// The status names a flush until the audit after the one that repairs it.
const AUDITS_TO_REPORT: u8 = 2;

#[derive(Debug, Default)]
pub(super) struct FlushDetector {
    /// The virtual server that the last check looked for.
    sentinel: Option<FrontKey>,
    audits_to_report: u8,
}

impl FlushDetector {
    /// Whether something is missing.
    pub(super) async fn check(
        &mut self,
        kernel: &mut impl NatKernel,
        held: &Observed,
        desired: &Desired,
    ) -> bool {
        self.sentinel = desired.front_after(self.sentinel);
        let samples = self.sentinel.map(|front| samples(front, held));
        match is_intact(kernel, &samples.unwrap_or_default()).await {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("something else removed what the proxy had created; repairing it");
                self.audits_to_report = AUDITS_TO_REPORT;
                return true;
            }
            Err(error) => tracing::warn!(%error, "the kernel could not be checked"),
        }
        false
    }

    pub(super) fn end_audit(&mut self) {
        self.audits_to_report = self.audits_to_report.saturating_sub(1);
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let text = "something on this node has just removed the nftables table of ferrolb, elements of it, or its local routes. ferrolb restores \
                    that at once, but connections may have failed. Look for a firewall that reloads with `nft flush ruleset`";
        (self.audits_to_report > 0).then(|| proxy_problem(kinds::FLUSHED, text))
    }
}

/// What the kernel refused is known to be missing, so these come from the record.
fn samples(front: FrontKey, held: &Observed) -> Vec<Op> {
    let family = Family::of(front.0);
    let keys = [
        (set::svc(family), server_key(front).into()),
        (View::Policy.slots(family), key_with(front, Key::Number(0))),
    ];
    let elements = keys
        .iter()
        .filter_map(|(set, key)| Some(Op::AddElement(set, held.element(set, key)?.clone())));
    elements
        .chain(held.addresses.get(&front.0).copied().map(Op::AddAddress))
        .collect()
}

async fn is_intact(kernel: &mut impl NatKernel, samples: &[Op]) -> Result<bool, KernelError> {
    let mut is_intact = kernel.damage(None).await?.is_none();
    for op in samples {
        is_intact = is_intact && kernel.has(op).await?;
    }
    Ok(is_intact)
}
