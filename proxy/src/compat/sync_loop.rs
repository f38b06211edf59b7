//! The sync loop's entry point from earlier releases, which takes no node liveness updates.

use ferrolb_api::change::Batch;
use tokio::sync::{mpsc, watch};

use crate::config::Config;
use crate::datapath::Datapath;
use crate::report::Reporter;
use crate::sync_loop::{self, ProxyError};

/// Programs a datapath until `shutdown` resolves or `changes` closes. The first batch must contain all objects.
///
/// After `shutdown` the current step is finished, but the proxy ends within [`sync_loop::STOP_WITHIN`] even if the kernel does not answer.
pub async fn run(
    datapath: impl Datapath,
    config: Config,
    changes: mpsc::Receiver<Batch>,
    reporter: Reporter,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ProxyError> {
    let peers = watch::Sender::default().subscribe();
    sync_loop::run_with_peers(datapath, config, peers, changes, reporter, shutdown).await
}
