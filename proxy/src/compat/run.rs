//! Items kept for API compatibility in `run` and `config`. The tests of `run` drive the sync loop through [`run`].

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::change::Batch;
use ferrolb_api::{ObjectKey, delta};
use tokio::sync::{mpsc, watch};

use crate::config::Config;
use crate::datapath::ipvs::Ipvs;
use crate::kernel::{Inspect, Kernel, Observed};
use crate::report::Reporter;
use crate::snapshot::{ServiceStatus, Snapshot};
use crate::sync_loop::{self, ProxyError};

/// Name of the dummy interface that holds the Service IPs. kube-proxy uses the same name, so its IPs are adopted in
/// place.
pub const INTERFACE: &str = "kube-ipvs0";

/// Runs the [sync loop](sync_loop::run) with the IPVS datapath on `kernel`. [`Reporter::new`] describes the output channels.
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

/// The number of audits needed to compare the whole kernel state: always one.
#[doc(hidden)]
pub fn audits_for(_held: &Observed) -> usize {
    1
}
