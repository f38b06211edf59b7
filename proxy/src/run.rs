//! Puts the proxy together from a planner, a datapath and a report.

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::change::Batch;
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::{ObjectKey, delta};
use tokio::sync::{mpsc, watch};

use crate::config::Config;
use crate::datapath::ipvs::Ipvs;
use crate::datapath::{self, Datapath};
use crate::kernel::real::{self, LinuxConfig, LinuxKernel};
use crate::kernel::{Inspect, Kernel, Observed};
use crate::report::Reporter;
use crate::snapshot::{ServiceStatus, Snapshot};
use crate::sync_loop;
pub use crate::sync_loop::{ProxyError, STOP_WITHIN};

#[cfg(test)]
mod tests;

/// Runs the [loop](sync_loop::run) with the IPVS datapath on this kernel. [`Reporter::new`] says what is reported.
pub async fn run<K: Kernel + Inspect>(
    kernel: K,
    config: Config,
    changes: mpsc::Receiver<Batch>,
    programmed: delta::Sender<IpAddr, ()>,
    status: watch::Sender<Snapshot>,
    services: delta::Sender<ObjectKey, Arc<ServiceStatus>>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ProxyError> {
    let datapath = Ipvs::new(kernel, &config);
    let reporter = Reporter::new(programmed, status, services);
    sync_loop::run(datapath, config, changes, reporter, shutdown).await
}

/// Removes what any datapath has created in the network namespace of this thread. Returns what could not be removed.
pub async fn cleanup(linux: LinuxConfig) -> Vec<datapath::Error> {
    let config = Config::new("", ProxyConfig::default());
    match LinuxKernel::new(linux.clone()).await {
        Ok(kernel) => Ipvs::new(kernel, &config).cleanup().await,
        // A kernel without IPVS may still have the interface, the table and our sysctls.
        Err(_) => real::cleanup(linux).await,
    }
}

/// How many audits it takes to compare all this: each compares everything.
#[doc(hidden)]
pub fn audits_for(_held: &Observed) -> usize {
    1
}
