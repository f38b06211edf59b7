//! The web UI of `ferrolb ui`, served by a controller.
//!
//! The UI listens on the loopback interface, so a user reaches it with `kubectl port-forward` and finds its secret path with `kubectl
//! logs`. The API server authenticates and authorises both, as it does for `ferrolb explain`.

use std::net::{Ipv4Addr, SocketAddr};

use ferrolb_node::internal::status::Health;
use ferrolb_source::cluster::access::Connection;
use tracing::info;

use super::port::bind;
use crate::status::args::Scope;
use crate::status::cluster::gather;
use crate::status::page_json;
use crate::ui::site::Site;

/// Serves the web UI forever. If another controller on this host has the port, waits until the port is free.
pub(super) async fn show(site: std::sync::Arc<Site>, port: u16, api: Connection, scope: Scope) {
    let at = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let (_port, url) = bind(|| site.open(at), &format!("--ui-port {port}"), "page").await;
    info!(
        url,
        "the web UI is served; use `kubectl port-forward` to reach it"
    );
    let look = || async { page_json(&gather(&api, &scope).await?, Health::of_cluster) };
    site.follow(look).await;
}
