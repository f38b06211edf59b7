//! Adopts, checks and repairs kernel state for both datapaths, direct forwarding and hand-back.
//!
//! A [`Reconciler`] keeps a *record* of the kernel's state, and tracks whether the record can be trusted. Its owner computes each change
//! as a difference from the record, and chooses the order of the operations.
//!
//! | step | cost | purpose |
//! |---|---|---|
//! | check | a few requests | finds state that was flushed, or replaced with a saved copy |
//! | audit | grows with the state | finds any other difference between the kernel and the record |
//! | resync | several audits | reloads the static rules if necessary and replaces the record; the owner then diffs everything |

use ferrolb_api::problem::{Problem, kinds};

use crate::datapath::Audit;
use crate::datapath::apply::{Applied, apply};
use crate::datapath::kernel::{Damage, Kernel, Observed};
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;
use crate::linux::{KernelError, Op};
use crate::meter::Meter;
use crate::snapshot::proxy_problem;

mod target;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use target::{Comparison, Cursor, Target};

/// The status reports a flush of kernel state for this many periodic audits: the audit that repairs the state, and the next one.
const AUDITS_TO_REPORT_DAMAGE: u8 = 2;

/// When the cached kernel state must be read again from the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resync {
    NotNeeded,
    /// The cached kernel state may be stale, but a datapath can still compute changes from it.
    AtNextAudit,
    /// The cached kernel state is unusable, and must be reread before the next change is computed.
    BeforeNextChange,
}

/// Why a resync replaced the cached kernel state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The kernel's state was reread because the agent started, or after a fault that is already logged.
    Expected,
    /// The kernel's state was reread because a periodic audit found a change by another program.
    ForeignChange,
}

/// The kernel client `K` of a datapath, direct forwarding or hand-back, and the cached copy `R` of its kernel state.
#[derive(Debug)]
pub(crate) struct Reconciler<K, R = Observed> {
    /// The name of the managed feature in log messages, such as `hand-back`.
    name: &'static str,
    kernel: K,
    record: R,
    resync: Resync,
    /// False while the static nftables rules or `kube-ipvs0` are known to be wrong.
    is_prepared: bool,
    reading: Option<Reading>,
    cursor: Cursor,
    /// The last damage to kernel state that a check found, and the number of audits until the status stops reporting the damage.
    damage: Option<(Damage, u8)>,
    errors: Vec<String>,
    meter: Meter,
}

impl<K: Target, R: From<Observed> + AsMut<Observed>> Reconciler<K, R> {
    /// Creates a reconciler that must read the kernel's state before its first change.
    pub(crate) fn new(name: &'static str, kernel: K, meter: Meter) -> Self {
        Self {
            name,
            kernel,
            record: Observed::default().into(),
            resync: Resync::BeforeNextChange,
            is_prepared: true,
            reading: None,
            cursor: None,
            damage: None,
            errors: Vec::new(),
            meter,
        }
    }

    pub(crate) fn kernel(&mut self) -> &mut K {
        &mut self.kernel
    }

    pub(crate) fn record(&self) -> &R {
        &self.record
    }

    pub(crate) fn record_mut(&mut self) -> &mut R {
        &mut self.record
    }

    /// Borrows the kernel client and the cached kernel state together.
    pub(crate) fn split(&mut self) -> (&mut K, &mut R) {
        (&mut self.kernel, &mut self.record)
    }

    /// Schedules a reread of the kernel's state, unless a more urgent one is scheduled.
    pub(crate) fn request(&mut self, resync: Resync) {
        self.resync = self.resync.max(resync);
    }

    /// Whether the cached state is believed to match the kernel.
    pub(crate) fn is_trusted(&self) -> bool {
        self.resync == Resync::NotNeeded
    }

    pub(crate) fn needs_resync(&self) -> bool {
        self.resync == Resync::BeforeNextChange
    }

    pub(crate) fn is_prepared(&self) -> bool {
        self.is_prepared
    }

    /// Why the cached kernel state was replaced, if a resync happened since the last call. The caller must then diff everything.
    pub(crate) fn take_reading(&mut self) -> Option<Reading> {
        self.reading.take()
    }

    /// Replaces the cached state with the kernel's state. Changes nothing in the kernel.
    pub(crate) async fn read(&mut self) -> Result<(), KernelError> {
        self.request(Resync::AtNextAudit);
        self.record = self.kernel.dump().await?.into();
        self.resync = Resync::NotNeeded;
        Ok(())
    }

    /// Loads the static nftables rules and then reads the kernel, because loading may create or replace sets.
    pub(crate) async fn restore(&mut self) -> Result<(), KernelError> {
        self.request(Resync::AtNextAudit);
        self.is_prepared = false;
        self.kernel.load_rules().await?;
        self.read().await?;
        self.is_prepared = true;
        Ok(())
    }

    /// Reads the kernel's state, and restores the static nftables rules if they are wrong.
    pub(crate) async fn resync(&mut self, reading: Reading) -> Result<(), KernelError> {
        if self.is_prepared {
            self.read().await?;
        }
        if !self.is_prepared || !self.record.as_mut().rules_loaded {
            tracing::warn!(
                "something else changed the rules or the interface of {}; restoring them",
                self.name
            );
            self.restore().await?;
        }
        self.reading = Some(reading);
        Ok(())
    }

    /// Records the result of a quick kernel check. Returns true, and schedules a resync, if state was flushed or replaced.
    pub(crate) fn checked(&mut self, result: Result<Option<Damage>, KernelError>) -> bool {
        match result {
            Ok(None) => {}
            Ok(Some(damage)) => {
                self.is_prepared &= damage != Damage::Ground;
                self.damage = Some((damage, AUDITS_TO_REPORT_DAMAGE));
                self.distrust();
                return true;
            }
            Err(error) => {
                tracing::warn!(%error, "the kernel state of {} could not be checked", self.name)
            }
        }
        false
    }

    /// Reports a kernel state change by another program, and schedules a resync.
    pub(crate) fn distrust(&mut self) {
        self.report_repair(None);
        self.request(Resync::AtNextAudit);
    }

    /// Logs and counts the repair of a change by another program. `first` is the repair's first operation, if that is known.
    pub(crate) fn report_repair(&self, first: Option<&Op>) {
        let first = first.map(tracing::field::debug);
        tracing::warn!(
            first,
            "something else changed the kernel state of {}; repairing it",
            self.name
        );
        self.meter.repair();
    }

    /// Compares the next part of the kernel's state with the cache. An error counts as a difference, so that the resync reports its cause.
    async fn compare(&mut self) -> Comparison {
        let step = self.kernel.compare(self.record.as_mut(), &mut self.cursor);
        step.await.unwrap_or(Comparison::Differs)
    }

    /// Runs one step of a kernel state audit. The last step rereads the kernel if the cached state is wrong or not trusted.
    pub(crate) async fn audit(&mut self) -> Result<Audit, KernelError> {
        let reading = match self.resync {
            Resync::NotNeeded => match self.compare().await {
                Comparison::Unfinished => return Ok(Audit::Unfinished),
                Comparison::Same => None,
                Comparison::Differs => Some(Reading::ForeignChange),
            },
            Resync::AtNextAudit | Resync::BeforeNextChange => Some(Reading::Expected),
        };
        self.cursor = None;
        if let Some(reading) = reading
            && let Err(error) = self.resync(reading).await
        {
            self.errors = vec![error.to_string()];
            return Err(error);
        }
        self.damage = self
            .damage
            .and_then(|(damage, audits)| (audits > 1).then(|| (damage, audits - 1)));
        Ok(Audit::Finished)
    }

    /// The recent damage to kernel state, such as a ruleset flush, that the status should report.
    pub(crate) fn recent_damage(&self) -> Option<Damage> {
        self.damage.map(|(damage, _)| damage)
    }

    /// Replaces the kernel errors that the status reports. A lasting error is logged once.
    pub(crate) fn set_errors(&mut self, errors: Vec<String>) {
        for error in errors.iter().filter(|error| !self.errors.contains(error)) {
            tracing::warn!(%error, "a kernel operation failed; retrying");
        }
        self.errors = errors;
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let errors = self.errors.iter();
        errors.map(|error| proxy_problem(kinds::KERNEL_REFUSES, error))
    }
}

impl<K: Kernel> Reconciler<K> {
    /// Applies kernel operations in order, and caches the successful ones. An unanswered operation forces a resync; a refused one does not.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Applied {
        let applied = apply(&mut self.kernel, &mut self.record, ops).await;
        if applied.unknown {
            self.request(Resync::BeforeNextChange);
        }
        applied
    }
}

/// Methods for a feature with a single nftables table, such as DSR. The table exists only while needed, so the caller
/// decides when to restore it.
impl<S: Socket, R: From<Observed> + AsMut<Observed>> Reconciler<Nft<S>, R> {
    /// Applies `ops` to the kernel in one nftables transaction. The caller must already have applied them to the cached kernel state.
    pub(crate) async fn commit(&mut self, ops: &[Op]) -> Result<(), KernelError> {
        let result = self.kernel.apply_all(ops).await;
        result.inspect_err(|_| self.request(Resync::BeforeNextChange))
    }

    /// Whether the nftables table was flushed or replaced.
    pub(crate) async fn check(&mut self) -> bool {
        let result = self.kernel.intact().await;
        self.checked(result.map(|is_intact| (!is_intact).then_some(Damage::Ground)))
    }

    /// Compares the whole nftables table with its cached copy, and schedules a resync if they differ. Skipped if the cache is known stale.
    pub(crate) async fn verify(&mut self) {
        if self.is_trusted() && self.compare().await == Comparison::Differs {
            self.distrust();
        }
    }

    /// Deletes the nftables table if it exists.
    pub(crate) async fn delete(&mut self) -> Result<(), KernelError> {
        self.kernel.delete_if_present().await?;
        self.read().await
    }
}
