//! The controller's port for health checks and metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ferrolb_node::http::{self, Method, StatusCode};
use prometheus_client::registry::Registry;
use tracing::warn;

/// The pause between two attempts to open the metrics or web UI port.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) const UNREADY: &str = "the controller Lease could not be read yet: see the log";

/// Serves health checks and metrics forever. `ready` is whether this controller leads or could take over; `None` means always ready.
/// If another controller on this host has the port, that controller answers until it exits.
pub(super) async fn show(at: SocketAddr, registry: Registry, ready: Option<Arc<AtomicBool>>) {
    let registry = Arc::new(registry);
    let answer = move |method: &Method, path: &str| {
        if !matches!(*method, Method::GET | Method::HEAD) {
            return http::plain(StatusCode::METHOD_NOT_ALLOWED, "");
        }
        let waits = ready.as_ref().is_some_and(|r| !r.load(Ordering::Relaxed));
        match path {
            "/metrics" => http::metrics(&registry),
            "/readyz" if waits => http::plain(StatusCode::SERVICE_UNAVAILABLE, UNREADY),
            "/healthz" | "/readyz" => http::plain(StatusCode::OK, "ok"),
            _ => http::plain(StatusCode::NOT_FOUND, ""),
        }
    };
    let option = format!("--metrics-bind-address {at}");
    let _port = bind(|| http::open(at, answer.clone()), &option, "metrics").await;
    std::future::pending().await
}

/// Retries `open` until the port is free. The warning names the flag `option` and the unavailable feature `what`.
pub(super) async fn bind<T>(open: impl Fn() -> Result<T, String>, option: &str, what: &str) -> T {
    let mut opened = open();
    if let Err(why) = &opened {
        warn!("{option}: {why}; this controller has no {what} until the port is free");
    }
    loop {
        match opened {
            Ok(port) => return port,
            Err(_) => tokio::time::sleep(BIND_RETRY_INTERVAL).await,
        }
        opened = open();
    }
}
