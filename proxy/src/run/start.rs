//! The first pass: adopts what a predecessor left, programs the Services, and then removes what no Service needs.
//!
//! It goes in portions, so that the memory for the operations of all Services is never needed. The kernel works on the thread that
//! sends to it, so another thread plans the next portion meanwhile.

use std::mem;

use tokio::time::Instant;

use super::{Proxy, ProxyError};
use crate::apply::record;
use crate::desired::Desired;
use crate::diff::{diff, full};
use crate::kernel::{Kernel, KernelError, Look, Op};
use crate::lower::Touched;
use crate::state::State;

/// The operations that the kernel did not do, by their index.
type Failed = Vec<(usize, KernelError)>;

impl<K: Kernel + Look> Proxy<K> {
    pub(super) async fn start(&mut self) -> Result<(), ProxyError> {
        let began = Instant::now();
        self.adopt().await.map_err(ProxyError::Read)?;
        let mut is_exact = self.held.is_empty();
        let (dirty, clock) = (self.take_some(), self.clock());
        let first = self
            .desired
            .update(&self.state, &self.config, &dirty, &self.held, clock);
        let mut next = Some(first);
        while let Some(touched) = next {
            self.began = (Instant::now(), false);
            // A busy kernel may not answer. Then the rest is programmed by what is known, and the next audit corrects it.
            if self.unverified
                && let Ok(held) = self.kernel.read().await
            {
                (self.held, self.unverified) = (held, false);
            }
            let ops = diff(&self.held, &self.desired, &touched);
            let failed;
            (failed, next) = self.send_and_plan(&ops).await?;
            let applied = record(&mut self.held, &ops, failed);
            self.report(applied, &ops, &touched).await;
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
        self.compared();
        tracing::info!(
            addresses = self.held.addresses.len(),
            virtual_servers = self.held.servers.len(),
            incomplete_services = self.missing.len(),
            took = format_args!("{:.1?}", began.elapsed()),
            "the proxy's first pass is complete"
        );
        Ok(())
    }

    /// Reads the kernel, and makes all Services wait for their portion.
    async fn adopt(&mut self) -> Result<(), KernelError> {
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
        Ok(())
    }

    /// Sends operations to the kernel, and meanwhile plans the next portion if there is one.
    async fn send_and_plan(&mut self, ops: &[Op]) -> Result<(Failed, Option<Touched>), ProxyError> {
        if !self.is_behind {
            return Ok((self.send(ops).await, None));
        }
        let (dirty, clock, config) = (self.take_some(), self.clock(), self.config.clone());
        let state = mem::replace(&mut self.state, State::new(&config));
        let mut desired = mem::replace(&mut self.desired, Desired::new(config.marks.clone()));
        let held = mem::take(&mut self.held);
        let planning = tokio::task::spawn_blocking(move || {
            let touched = desired.update(&state, &config, &dirty, &held, clock);
            (state, desired, held, touched)
        });
        let failed = self.send(ops).await;
        let next;
        (self.state, self.desired, self.held, next) = planning.await.map_err(ProxyError::Plan)?;
        Ok((failed, Some(next)))
    }

    async fn send(&mut self, ops: &[Op]) -> Failed {
        match ops.is_empty() {
            true => Vec::new(),
            false => self.kernel.apply(ops).await,
        }
    }
}
