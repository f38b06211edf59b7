//! A minimal HTTP/1.1 server. A slow or hostile client costs a bounded amount of time and memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use ::http::{HeaderValue, Request, Response, header};
pub use ::http::{Method, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::sys::socket::{Shutdown, setsockopt, shutdown, sockopt};
use prometheus_client::registry::Registry;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tracing::debug;

/// The connection limit of an HTTP port that does not share its [`Connections`].
const MAX_CONNECTIONS: usize = 256;
/// The listen backlog of each port.
const BACKLOG: u32 = 1024;
/// How long a connection may take in total, however slow the client is.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The request buffer size, which is the smallest that `hyper` allows.
const MAX_REQUEST_BYTES: usize = 8192;

/// An HTTP response with an in-memory body.
pub type Reply = Response<Full<Bytes>>;

/// Builds a response without extra headers.
pub fn plain(code: StatusCode, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Full::new(body.into()));
    *reply.status_mut() = code;
    reply
}

/// Builds a response with the Content-Type `kind` and, like kube-proxy, `X-Content-Type-Options: nosniff`.
pub(crate) fn typed(code: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = plain(code, body);
    let headers = reply.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    reply
}

/// Builds the response for a web UI resource, with a same-origin Content Security Policy and no caching.
pub fn page(kind: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = typed(StatusCode::OK, kind, body);
    let headers = [
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'self'; img-src data:; frame-ancestors 'none'",
        ),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    for (name, value) in headers {
        reply
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    reply
}

/// The Content-Type of `/metrics`: OpenMetrics 1.0, which Prometheus reads.
const OPENMETRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");

/// Builds the `/metrics` response for a Prometheus registry.
pub fn metrics(registry: &Registry) -> Reply {
    let mut body = String::new();
    match prometheus_client::encoding::text::encode(&mut body, registry) {
        Ok(()) => {
            let mut reply = plain(StatusCode::OK, body);
            reply
                .headers_mut()
                .insert(header::CONTENT_TYPE, OPENMETRICS);
            reply
        }
        Err(_) => plain(StatusCode::INTERNAL_SERVER_ERROR, ""),
    }
}

/// A listening HTTP port. Dropping it stops the listener, and the port can be bound again at once.
#[derive(Debug)]
pub struct Port {
    listener: Arc<TcpListener>,
    task: JoinHandle<()>,
}

impl Drop for Port {
    fn drop(&mut self) {
        self.task.abort();
        // The aborted task closes the socket only when the runtime next runs it. Stop listening now, so that SO_REUSEADDR allows a new
        // bind.
        let _ = shutdown(self.listener.as_raw_fd(), Shutdown::Both);
    }
}

/// A connection limit for one or more ports. At the limit, a new connection evicts an old one, so that idle connections cannot block the
/// kubelet's probes.
#[derive(Debug, Clone)]
pub(crate) struct Connections {
    limit: usize,
    open: Arc<Mutex<Vec<Connection>>>,
}

/// A client's source IP, and the task that serves its connection.
type Connection = (IpAddr, JoinHandle<()>);

impl Connections {
    pub(crate) fn at_most(limit: usize) -> Self {
        let open = Arc::default();
        Self { limit, open }
    }
}

impl Default for Connections {
    fn default() -> Self {
        Self::at_most(MAX_CONNECTIONS)
    }
}

/// Interprets a bind address as kube-proxy does: in Go, `0.0.0.0` stands for all addresses of both families (`net.Listen`).
pub(crate) fn as_kube_proxy(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        (Ipv6Addr::UNSPECIFIED, address.port()).into()
    } else {
        address
    }
}

/// Serves HTTP at `address`. Falls back from `::` to `0.0.0.0` if the kernel has no IPv6. Requires a tokio runtime.
pub fn open<F>(address: SocketAddr, answer: F) -> Result<Port, String>
where
    F: Fn(&Method, &str) -> Reply + Clone + Send + 'static,
{
    open_for(Connections::default(), address, answer)
}

/// Like `open`, with a connection limit that other ports may share.
pub(crate) fn open_for<F>(
    connections: Connections,
    address: SocketAddr,
    answer: F,
) -> Result<Port, String>
where
    F: Fn(&Method, &str) -> Reply + Clone + Send + 'static,
{
    let listener = match listen(address) {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        listener => listener,
    };
    let listener = Arc::new(listener.map_err(|e| e.to_string())?);
    let task = tokio::spawn(serve(Arc::clone(&listener), connections, answer));
    Ok(Port { listener, task })
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => {
            let socket = TcpSocket::new_v6()?;
            // Accept IPv4 explicitly, because the default depends on the sysctl `bindv6only`.
            setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
            socket
        }
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts and serves connections until the task is aborted.
async fn serve<F>(listener: Arc<TcpListener>, connections: Connections, answer: F)
where
    F: Fn(&Method, &str) -> Reply + Clone + Send + 'static,
{
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                debug!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let mut open = connections.open.lock().await;
        make_room(&mut open, connections.limit).await;
        let answer = answer.clone();
        let task = tokio::spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let reply = answer(request.method(), request.uri().path());
                std::future::ready(Ok::<_, Infallible>(reply))
            });
            let answered = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(CONNECTION_TIMEOUT)
                .max_buf_size(MAX_REQUEST_BYTES)
                .keep_alive(false)
                // Capitalise header names as Go does, for health checkers that match the response text.
                .title_case_headers(true)
                .serve_connection(TokioIo::new(stream), service);
            if !matches!(
                tokio::time::timeout(CONNECTION_TIMEOUT, answered).await,
                Ok(Ok(()))
            ) {
                debug!("a client disconnected early, or did not send HTTP");
            }
        });
        open.push((client.ip(), task));
    }
}

/// At the connection limit, closes the oldest connection of the client that has the most.
async fn make_room(open: &mut Vec<Connection>, limit: usize) {
    open.retain(|(_, task)| !task.is_finished());
    if open.len() < limit {
        return;
    }
    // For each client: how many connections it has, and where its oldest one is.
    let mut clients: BTreeMap<IpAddr, (usize, Reverse<usize>)> = BTreeMap::new();
    for (at, (client, _)) in open.iter().enumerate() {
        clients.entry(*client).or_insert((0, Reverse(at))).0 += 1;
    }
    if let Some((_, Reverse(at))) = clients.into_values().max() {
        let (_, task) = open.remove(at);
        task.abort();
        // Wait until the socket is closed, so that the number of open sockets stays bounded.
        let _ = task.await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn idle_connections_of_a_stranger_neither_keep_a_probe_waiting_nor_end_it() {
        let any = (Ipv4Addr::LOCALHOST, 0).into();
        let port = open(any, |_, _| plain(StatusCode::OK, "ok")).unwrap();
        let at = port.listener.local_addr().unwrap();
        // While a blocking task runs, a paused clock stands still. So no connection ends because its time is over.
        let (_running, runs) = std::sync::mpsc::channel::<()>();
        let stuck = tokio::task::spawn_blocking(move || runs.recv_timeout(Duration::from_secs(60)));
        tokio::time::pause();
        let probes = async {
            let early = TcpStream::connect(at).await.unwrap();
            let mut idle = Vec::new();
            for _ in 0..MAX_CONNECTIONS + 20 {
                let stranger = TcpSocket::new_v4().unwrap();
                stranger.bind(([127, 0, 0, 2], 0).into()).unwrap();
                idle.push(stranger.connect(at).await.unwrap());
                tokio::task::yield_now().await;
            }
            for mut probe in [TcpStream::connect(at).await.unwrap(), early] {
                probe.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
                let mut answer = String::new();
                probe.read_to_string(&mut answer).await.unwrap();
                assert!(answer.ends_with("ok"), "{answer}");
            }
        };
        let is_answered = tokio::select! {
            () = probes => true,
            _ = stuck => false,
        };
        assert!(is_answered);
    }
}
