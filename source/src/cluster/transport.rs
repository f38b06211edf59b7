//! The HTTP transport to the API server. `kube`'s own transport cannot detect a dead peer, times out before it tries a
//! second IP, and misreads `NO_PROXY`.
//!
//! A watch is idle between changes, so watches share one HTTP/2 connection, whose pings the server itself must answer. Pings also detect a
//! server that hangs, or that died behind a TCP load balancer. Other requests use HTTP/1.1 with a deadline: a request that times out closes
//! its connection, so the next request does not block on it.

mod dial;
pub(super) mod fallback;
pub(super) mod forward_proxy;
mod retry;
pub(crate) mod tls;

use std::time::Duration;

use http::Request;
use hyper_util::client::legacy::Builder;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use tower::{BoxError, ServiceBuilder, service_fn};
use tracing::debug;

use self::dial::Dialer;
use self::fallback::Fallbacks;
use self::forward_proxy::ForwardProxy;
use super::deadline::{Deadlines, is_watch};
use super::list_watch::is_verification;

/// The idle time after which the watch connection sends an HTTP/2 ping.
const PING_AFTER: Duration = Duration::from_secs(4);
/// The HTTP/2 ping timeout. Including the idle time and the first backoff, a watch starts to reconnect within 15 s.
const PING_LIMIT: Duration = Duration::from_secs(9);
/// The HTTP/2 flow-control window of one watch, in bytes.
const WATCH_WINDOW: u32 = 512 << 10;
/// The HTTP/2 flow-control window of the connection: large enough that unread watches do not stall the others.
const CONNECTION_WINDOW: u32 = 32 * WATCH_WINDOW;

/// Builds an API client. Uses `proxy` and ignores `config.proxy_url`.
pub(super) fn client(
    config: &Config,
    proxy: Option<ForwardProxy>,
    fallbacks: Option<Fallbacks>,
    deadlines: Deadlines,
) -> Result<Client, kube::Error> {
    let dialer = Dialer::new(tls::settings(config)?, tls::server_name(config)?, proxy);
    let connector =
        |dialer: Dialer| service_fn(move |uri| dialer.clone().connect_any(uri, fallbacks));
    let watches = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_idle_timeout(None)
        .http2_keep_alive_interval(PING_AFTER)
        .http2_keep_alive_timeout(PING_LIMIT)
        .http2_keep_alive_while_idle(true)
        .http2_initial_stream_window_size(WATCH_WINDOW)
        .http2_initial_connection_window_size(CONNECTION_WINDOW)
        .build(connector(dialer.offering_http2()));
    let others = Builder::new(TokioExecutor::new()).build(connector(dialer));
    let send_once = move |request: Request<Body>| {
        debug!(method = %request.method(), uri = %request.uri(), "request");
        // The list that checks for an etcd restore uses the watches' HTTP/2 connection. It must reach the same API server as its watch, and
        // an idle HTTP/1.1 connection might lead to a dead server.
        if is_watch(request.uri()) || is_verification(request.uri()) {
            watches.request(request)
        } else {
            others.request(request)
        }
    };
    let send = service_fn(move |request| retry::send(request, send_once.clone()));
    let service = ServiceBuilder::new()
        .layer(deadlines)
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(send);
    Ok(Client::new(service, config.default_namespace.clone()))
}
