//! The first pass: adopts what a predecessor left, programs the Services, and then removes what no Service needs.
//!
//! It goes in portions, so that the memory for the operations of all Services is never needed.

use tokio::time::Instant;

use super::Proxy;
use crate::diff::full;
use crate::kernel::{Kernel, KernelError, Look};
use crate::lower::Touched;

impl<K: Kernel + Look> Proxy<K> {
    pub(super) async fn start(&mut self) -> Result<(), KernelError> {
        let began = Instant::now();
        self.tune().await;
        self.search().await;
        self.held = self.kernel.read().await?;
        self.take_counters().await;
        self.check_affinity().await;
        self.look().await;
        self.take_dirty();
        self.desired.adopt(&self.held);
        self.desired.claim(&self.state);
        self.state.touch_everything();
        self.is_behind = true;
        let mut is_exact = self.held.is_empty();
        while self.is_behind {
            self.began = (Instant::now(), false);
            // A busy kernel may not answer. Then the rest is programmed by what is known, and the next audit corrects it.
            if self.unverified
                && let Ok(held) = self.kernel.read().await
            {
                (self.held, self.unverified) = (held, false);
            }
            let (dirty, clock) = (self.take_some(), self.clock());
            let touched = self
                .desired
                .update(&self.state, &self.config, &dirty, &self.held, clock);
            self.put(&touched).await;
            is_exact &= !self.unverified && self.errors.is_empty();
        }
        self.desired.adopted();
        self.doubt();
        self.has_started = true;
        self.began = (began, true);
        // A kernel that was empty and did everything holds nothing else.
        let touched = match is_exact && self.missing.is_empty() {
            true => Touched::default(),
            false => full(&self.held, &self.desired, &self.state, &self.config.marks),
        };
        self.put(&touched).await;
        tracing::info!(
            addresses = self.held.addresses.len(),
            virtual_servers = self.held.servers.len(),
            incomplete_services = self.missing.len(),
            took = format_args!("{:.1?}", began.elapsed()),
            "the proxy's first pass is complete"
        );
        Ok(())
    }
}
