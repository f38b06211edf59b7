//! Assembles the proxy from a planner, a datapath and a reporter.

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use ferrolb_api::change::Batch;
use ferrolb_api::internal::{PeerFeed, Peers, peer_channels};
use tokio::sync::{mpsc, watch};

pub use crate::compat::run::{audits_for, run};
use crate::config::Config;
use crate::datapath::direct::Steered;
use crate::datapath::direct::kernel::LinuxSteeringKernel;
use crate::datapath::ipvs::Ipvs;
use crate::datapath::kernel::cleanup;
use crate::datapath::kernel::config::LinuxConfig;
use crate::datapath::kernel::real::LinuxKernel;
use crate::datapath::nftables::Nftables;
use crate::datapath::{self, Kind};
use crate::report::Reporter;
use crate::snapshot::Snapshot;
use crate::sync_loop;
pub use crate::sync_loop::{ProxyError, STOP_WITHIN};

#[cfg(test)]
mod tests;

/// The proxy of this machine, with either datapath.
#[derive(Debug)]
pub struct Proxy {
    kind: Kind,
    kernel: Box<LinuxKernel>,
    /// The kernel client for direct forwarding (DSR). `None` if the kernel does not support direct forwarding.
    steering: Option<LinuxSteeringKernel>,
    linux: LinuxConfig,
    feed: PeerFeed,
    flush_guard: bool,
}

impl Proxy {
    /// Opens the netlink sockets for a datapath. Changes nothing.
    pub async fn open(kind: Kind, linux: LinuxConfig) -> Result<Self, datapath::Error> {
        let kernel = Box::new(LinuxKernel::open(kind, linux.clone()).await?);
        let steering = LinuxSteeringKernel::open(linux.meter.clone()).await;
        let steering = steering
            .inspect_err(|error| tracing::debug!(%error, "direct forwarding is unavailable"));
        Ok(Self {
            kind,
            kernel,
            steering: steering.ok(),
            linux,
            feed: peer_channels(Peers::new()).1,
            flush_guard: true,
        })
    }

    /// Turns off the counting of connections in conntrack. Internal.
    #[doc(hidden)]
    pub fn disable_accounting(&mut self) {
        self.kernel.disable_accounting();
    }

    /// Turns off the protection of open connections from `nft flush ruleset`. Internal.
    #[doc(hidden)]
    pub fn disable_flush_guard(&mut self) {
        self.flush_guard = false;
    }

    /// Connects the proxy to the peer table, which has the other nodes' liveness. Internal.
    #[doc(hidden)]
    pub fn follow_peers(&mut self, feed: PeerFeed) {
        self.feed = feed;
    }

    /// Whether the kernel supports direct forwarding (DSR).
    pub fn can_steer(&self) -> bool {
        self.steering.is_some()
    }

    /// Runs the [sync loop](sync_loop::run). After a switch between IPVS and nftables, the previous datapath's rules serve until the
    /// initial sync ends, and are then removed.
    pub async fn run(
        self,
        mut config: Config,
        changes: mpsc::Receiver<Batch>,
        reporter: Reporter,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ProxyError> {
        config.can_steer = self.can_steer();
        let removal = complete_switch(self.kind, self.linux, reporter.subscribe(), config.audit);
        let PeerFeed { peers, probes } = self.feed;
        let work = async {
            match self.kind {
                Kind::Ipvs => {
                    let datapath =
                        Steered::new(Ipvs::new(*self.kernel, &config), self.steering, &config)
                            .with_flush_guard(self.flush_guard)
                            .with_probe_results(probes);
                    Box::pin(sync_loop::run_with_peers(
                        datapath, config, peers, changes, reporter, shutdown,
                    ))
                    .await
                }
                Kind::Nftables => {
                    let datapath =
                        Steered::new(Nftables::new(*self.kernel, &config), self.steering, &config)
                            .with_flush_guard(self.flush_guard)
                            .with_probe_results(probes);
                    Box::pin(sync_loop::run_with_peers(
                        datapath, config, peers, changes, reporter, shutdown,
                    ))
                    .await
                }
            }
        };
        tokio::select! {
            result = work => result,
            never = Box::pin(removal) => match never {},
        }
    }
}

/// After the initial sync, records `serving` (IPVS or nftables) in the state directory, and removes the other datapath's kernel state.
async fn complete_switch(
    serving: Kind,
    linux: LinuxConfig,
    mut status: watch::Receiver<Snapshot>,
    retry: Duration,
) -> Infallible {
    let datapath = match serving {
        Kind::Ipvs => Kind::Nftables,
        Kind::Nftables => Kind::Ipvs,
    };
    while status.wait_for(|status| status.passed).await.is_ok() {
        datapath::preflight::record(&linux.state_dir, serving);
        let removed = match datapath {
            Kind::Ipvs => cleanup::remove_ipvs(linux.clone()).await,
            Kind::Nftables => cleanup::remove_nftables(linux.meter.clone()).await,
        };
        match removed {
            Ok(false) => break,
            Ok(true) => {
                tracing::info!(?datapath, "removed this node's previous datapath");
                break;
            }
            Err(error) => {
                tracing::warn!(?datapath, %error, "cannot remove this node's previous datapath; retrying")
            }
        }
        tokio::time::sleep(retry).await;
    }
    std::future::pending().await
}

/// Removes the kernel state of all datapaths from this thread's network namespace. Returns an error for each failed removal.
pub async fn cleanup(linux: LinuxConfig) -> Vec<datapath::Error> {
    let mut errors = cleanup::remove_all_but_ipvs(&linux).await;
    errors.extend(cleanup::cleanup(linux).await);
    errors
}
