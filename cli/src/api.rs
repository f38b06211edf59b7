//! API server access for one-shot commands.

use std::path::PathBuf;
use std::time::Duration;

use ferrolb_source::cluster::access::{Access, Connection, refusal};
use tokio::runtime::{Builder, Runtime};

use crate::error::Error;

/// The timeout for the API server's first response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A single-threaded runtime for one-shot commands.
pub(crate) fn runtime() -> Result<Runtime, Error> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::failed)
}

/// The error for a failed API request. `right` is the RBAC permission that the request needs, such as `list nodes`.
pub(crate) fn failed(connection: &Connection, error: &kube::Error, right: &str) -> Error {
    Error::ApiServer {
        server: connection.server.clone(),
        why: refusal(error, right).to_string(),
    }
}

/// If [`connect`] found no cluster, appends the standalone-mode advice `instead` to the error.
pub(crate) fn without_cluster(error: Error, instead: &str) -> Error {
    match error {
        Error::Failed(why) => Error::Failed(format!("{why}. Without a cluster, {instead}")),
        error => error,
    }
}

/// Connects, and checks that the API server answers. Without `kubeconfig`, the file is found as kubectl finds it.
pub(crate) async fn connect(
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
) -> Result<Connection, Error> {
    let access = Access {
        usual: kubeconfig.is_none(),
        kubeconfig,
        context,
        ..Access::default()
    };
    let connection = access.connect().await.map_err(Error::failed)?;
    let why =
        match tokio::time::timeout(CONNECT_TIMEOUT, connection.client.apiserver_version()).await {
            Ok(Ok(_)) => return Ok(connection),
            Ok(Err(error)) => refusal(&error, "get /version").to_string(),
            Err(_) => "it does not answer in time".to_owned(),
        };
    let server = connection.server;
    Err(Error::ApiServer { server, why })
}
