//! The page of `ferrolb ui`, served by a controller.
//!
//! Its port is on the loopback interface, so a user reaches it by `kubectl port-forward`, and finds its secret path by `kubectl logs`.
//! The API server authenticates and authorises both, as it does for `ferrolb explain`.

use std::net::{Ipv4Addr, SocketAddr};

use ferrolb_source::cluster::access::Connection;
use tracing::{info, warn};

use super::port::BIND_RETRY_INTERVAL;
use crate::error::Error;
use crate::status::args::Scope;
use crate::status::cluster::gather;
use crate::ui::site::Site;

/// Serves the page for ever. If another controller on this machine has the port, this one takes it when the other has ended.
pub(super) async fn show(site: std::sync::Arc<Site>, port: u16, api: Connection, scope: Scope) {
    let at = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut opened = site.open(at);
    if let Err(why) = &opened {
        warn!("--ui-port {port}: {why}; this controller has no page until the port is free");
    }
    let (_port, url) = loop {
        match opened {
            Ok(opened) => break opened,
            Err(_) => tokio::time::sleep(BIND_RETRY_INTERVAL).await,
        }
        opened = site.open(at);
    };
    info!(url, "the page is served; `kubectl port-forward` reaches it");
    let look = || async {
        let status = gather(&api, &scope).await?;
        serde_json::to_string(&status).map_err(Error::failed)
    };
    site.follow(look).await;
}
