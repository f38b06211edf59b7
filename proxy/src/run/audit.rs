//! Finds and repairs what others changed in the kernel: a quick check more than once a second, and an audit now and then.

use tokio::time::Instant;

use super::Proxy;
use super::comparison::{Check, Comparison};
use crate::diff::{diff, full};
use crate::kernel::{Damage, Kernel, KernelError, Look, VirtualServerId};
use crate::lower::Touched;

/// How many virtual servers one step of an audit asks for their real servers. A change waits for that long.
const STEP: usize = 8;
/// So many checks in a row may find damage before they slow down. A firewall that reloads flushes several things one after another.
const IN_A_ROW: u32 = 8;

/// What an audit knows about servers, addresses and sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// Nothing suggests that somebody changed them.
    AsLeft,
    /// They were read again, although nothing was known to be wrong.
    Changed,
    /// They were read again because of a known fault or doubt.
    Read,
}

impl<K: Kernel + Look> Proxy<K> {
    /// Checks whether somebody flushed our state, and repairs it.
    pub(super) async fn glance(&mut self) {
        self.sentinel = self.desired.lowered().server_after(self.sentinel.as_ref());
        // What the kernel refused, a server or its address, is known to be missing.
        let (held, lowered) = (&self.held, self.desired.lowered());
        let sentinel = self.sentinel.filter(|id| {
            let bound = match id {
                VirtualServerId::Address { addr, .. } => {
                    !lowered.has_address(*addr) || held.addresses.contains(addr)
                }
                VirtualServerId::Fwmark { .. } => true,
            };
            bound && held.servers.contains_key(id)
        });
        match self.kernel.damage(sentinel.as_ref()).await {
            Ok(None) => {
                self.glances.reset();
                self.kernel.catch_up().await;
            }
            Ok(Some(damage)) => {
                tracing::warn!(
                    ?damage,
                    "something else removed what the proxy had created; repairing it"
                );
                self.config.meter.repair();
                self.compare_all = true;
                match damage {
                    Damage::Ground => self.unprepared = true,
                    Damage::Server => {
                        sentinel.map(|id| self.held.servers.remove(&id));
                    }
                }
                self.audit().await;
                self.removed = Some(damage);
                self.count(&Touched::default());
                // Neither repeated removal by others nor unrepairable damage may keep this node busy.
                self.glances.next(0);
                let fights = self.glances.failures().saturating_sub(IN_A_ROW);
                let pause = self.glances.after(fights, 0).max(self.config.watch);
                self.next_glance = Instant::now() + pause;
                return;
            }
            Err(error) => tracing::warn!(%error, "the kernel could not be checked"),
        }
        self.next_glance = Instant::now() + self.config.watch;
    }

    /// Takes the next step of an audit. Changes are programmed between its steps.
    pub(super) async fn go_on_auditing(&mut self) {
        if !self.is_in_order() {
            return self.audit().await;
        }
        self.began = (Instant::now(), true);
        for _ in 0..STEP {
            let Some(check) = self.comparison.next(&self.held) else {
                self.read_counters(false).await;
                return self.conclude(Found::AsLeft).await;
            };
            // If that cannot be found out, reading the kernel says why.
            if !self.is_as_left(check).await.unwrap_or(false) {
                return self.audit().await;
            }
            if check == Check::Servers {
                self.take_counters().await;
                return self.conclude(Found::AsLeft).await;
            }
        }
        // The kernel answers at once, so nothing else on this thread has had a turn.
        tokio::task::yield_now().await;
    }

    /// Whether nothing is known to be wrong or in doubt.
    fn is_in_order(&self) -> bool {
        let doubt = self.compare_all || self.unverified || self.unprepared;
        !doubt && self.errors.is_empty() && self.missing.is_empty()
    }

    /// Reads the kernel and repairs every difference, no matter who caused it.
    pub(super) async fn audit(&mut self) {
        (self.began, self.comparison) = ((Instant::now(), true), Comparison::default());
        let found = match self.is_in_order() {
            true => Found::Changed,
            false => Found::Read,
        };
        if let Err(error) = self.read_again().await {
            tracing::warn!(%error, "the kernel could not be read; trying again");
            self.errors = vec![error.to_string()];
            self.lose(&self.desired.lowered().everything());
            self.note(true);
            self.later();
            return;
        }
        self.conclude(found).await;
    }

    /// The part of an audit that costs the same however many Services there are, and the repair of what was found.
    async fn conclude(&mut self, found: Found) {
        (self.settings, self.removed) = (Vec::new(), None);
        self.look_around().await;
        self.lapses.retain(|_, is_new| std::mem::take(is_new));
        self.look().await;
        let (dirty, clock) = (self.take_dirty(), self.clock());
        // Services that wait for a resource get it now if it is free again.
        let decided = self
            .desired
            .update(&self.state, &self.config, &dirty, &self.held, clock);
        self.compare_all = false;
        if found == Found::AsLeft && !dirty.globals {
            self.put(&decided).await;
        } else {
            let unexpected = found == Found::Changed && decided == Touched::default();
            self.repair(decided, unexpected).await;
        }
        self.try_schedulers().await;
    }

    /// Whether nobody has changed this part of the kernel since the last pass. That is cheaper to find out than what differs.
    async fn is_as_left(&mut self, check: Check) -> Result<bool, KernelError> {
        let (kernel, held) = (&mut self.kernel, &mut self.held);
        Ok(match check {
            Check::Reals(id) => {
                kernel.reals(id).await?.as_ref() == held.servers.get(&id).map(|(_, reals)| &**reals)
            }
            Check::Addresses => kernel.verify_addresses(held).await?,
            Check::Servers => {
                // A virtual server of somebody else becomes ours when its address does, without any change of its own.
                let all_ours = held.servers.len() == self.desired.lowered().owners().count();
                all_ours && kernel.verify_servers(held).await?
            }
        })
    }

    /// Compares everything with what should be there, and applies the difference. An `unexpected` one is the work of somebody else.
    async fn repair(&mut self, decided: Touched, unexpected: bool) {
        let mut touched = full(&self.held, &self.desired, &self.state, &self.config.marks);
        touched.services.extend(decided.services);
        let ops = diff(&self.held, &self.desired, &touched);
        if let Some(first) = ops.first() {
            if unexpected {
                tracing::warn!(
                    operations = ops.len(),
                    ?first,
                    "something else changed the servers, addresses or sets of Services; repairing them"
                );
                self.config.meter.repair();
            }
            self.lose(&touched);
        }
        self.carry_out(&ops, &touched).await;
    }

    async fn read_again(&mut self) -> Result<(), KernelError> {
        self.held = self.kernel.read().await?;
        self.unverified = false;
        self.take_counters().await;
        self.unprepared |= !self.held.rules_loaded;
        if self.unprepared {
            tracing::warn!(
                "something else changed the interface or the nftables table; restoring them"
            );
            self.lose(&self.desired.lowered().everything());
            self.kernel.prepare().await?;
            self.held = self.kernel.read().await?;
            self.unprepared = false;
        }
        Ok(())
    }

    /// Notes what the kernel refused, and plans the next audit.
    pub(super) fn refused(&mut self, errors: Vec<String>) {
        // An error that lasts is logged once; the status continues to show it.
        let before = std::mem::replace(&mut self.errors, errors);
        for error in self.errors.iter().filter(|error| !before.contains(error)) {
            tracing::warn!(%error, "the kernel did not do an operation; trying again");
        }
        if self.errors.is_empty() {
            self.retries.reset();
            self.next_audit = Instant::now() + self.config.audit;
        } else {
            self.later();
        }
    }

    fn later(&mut self) {
        self.next_audit = Instant::now() + self.retries.next(0);
    }
}
