//! Connects to the API server, directly or through a proxy, by racing all resolved IPs and fallback endpoints (Happy Eyeballs, RFC 8305).

use std::future::{Future, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::random;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Uri;
use hyper::rt::{Read, Write};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, ResolveServerName};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use nix::sys::socket::{setsockopt, sockopt};
use rustls::ClientConfig;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};
use tower::util::BoxService;
use tower::{BoxError, Service, service_fn};

use super::fallback::Fallbacks;
use super::forward_proxy::{ForwardProxy, Protocol, host_and_port};
use crate::cluster::access::chain;
use crate::cluster::endpoints;

/// The TLS server name for fallback API server endpoints. An API server's certificate need not include its endpoint's IP.
const SERVICE_NAME: &str = "kubernetes.default.svc";
/// The connection timeout, including DNS resolution and handshakes.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long a connection attempt runs alone before the next address is tried too.
const HEAD_START: Duration = Duration::from_millis(250);
/// The TCP keepalive idle time and probe interval.
const KEEPALIVE_SECONDS: u32 = 4;
/// `TCP_USER_TIMEOUT`: the connection is dropped if data or keepalives go unacknowledged for this long.
const UNACKNOWLEDGED_MS: u32 = 11_000;

/// A TCP connection with any combination of proxy tunnel and TLS layers.
pub(super) trait Layered: Read + Write + Connection + Send + Unpin {}

impl<T: Read + Write + Connection + Send + Unpin> Layered for T {}

type Stream = Box<dyn Layered>;

impl Connection for Stream {
    fn connected(&self) -> Connected {
        (**self).connected()
    }
}

type Connecting = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

/// The TLS and proxy settings for connections to the API server.
#[derive(Clone)]
pub(super) struct Dialer {
    tls: Arc<ClientConfig>,
    /// The TLS settings for an HTTPS proxy, which never offer HTTP/2.
    proxy_tls: Arc<ClientConfig>,
    server_name: Arc<dyn ResolveServerName + Send + Sync>,
    proxy: Option<ForwardProxy>,
}

impl Dialer {
    /// A dialer for HTTP/1.1.
    pub(super) fn new(
        tls: ClientConfig,
        server_name: Arc<dyn ResolveServerName + Send + Sync>,
        proxy: Option<ForwardProxy>,
    ) -> Self {
        let tls = Arc::new(tls);
        Self {
            proxy_tls: Arc::clone(&tls),
            tls,
            server_name,
            proxy,
        }
    }

    /// A copy of this dialer that also offers HTTP/2 through ALPN.
    pub(super) fn offering_http2(&self) -> Self {
        let mut other = self.clone();
        Arc::make_mut(&mut other.tls).alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
        other
    }

    /// Connects to `server` or to a fallback API server endpoint, whichever completes its handshake first.
    pub(super) fn connect_any(self, server: Uri, fallbacks: Option<Fallbacks>) -> Connecting {
        let Some(fallbacks) = fallbacks else {
            return self.connect(server);
        };
        let order = fallbacks.order(endpoints::known().ordered(random::number() as usize));
        Box::pin(first(order, move |fallback| match fallback {
            None => self.clone().connect(server.clone()),
            Some(address) => Box::pin(self.clone().fall_back(address)),
        }))
    }

    async fn fall_back(mut self, address: SocketAddr) -> Result<Stream, BoxError> {
        let server: Uri = format!("https://{address}").parse()?;
        self.server_name = Arc::new(FixedServerNameResolver::new(SERVICE_NAME.try_into()?));
        self.proxy.take_if(|proxy| !proxy.applies_to(&server));
        let opened = self.connect(server).await;
        opened.map_err(|error| format!("{address}: {}", chain(&*error)).into())
    }

    /// Connects to the API server at `server`, through the HTTP or SOCKS proxy if one is set.
    fn connect(self, server: Uri) -> Connecting {
        Box::pin(async move {
            let peer = self.proxy.as_ref().map_or(&server, ForwardProxy::url);
            let opened = timeout(CONNECT_LIMIT, async {
                let addresses = lookup_host(host_and_port(peer)).await?.collect();
                first(addresses, |address| self.open(address, &server)).await
            });
            let late = |_| Err(format!("no connection within {CONNECT_LIMIT:?}").into());
            let opened = opened.await.unwrap_or_else(late);
            opened.map_err(|cause| match &self.proxy {
                Some(proxy) => proxy.failed(cause),
                None => cause,
            })
        })
    }

    /// Makes one connection attempt. Includes the TLS handshake, because a hung server's kernel still accepts TCP connections.
    async fn open(&self, address: SocketAddr, server: &Uri) -> Result<Stream, BoxError> {
        let mut stream: Stream = Box::new(TokioIo::new(tcp(address).await?));
        if let Some(proxy) = &self.proxy {
            stream = self.tunnel(stream, proxy, server).await?;
        }
        let (tls, name) = (Arc::clone(&self.tls), Arc::clone(&self.server_name));
        let secured = HttpsConnector::new(over(stream), tls, false, name).call(server.clone());
        Ok(Box::new(secured.await?))
    }

    async fn tunnel(
        &self,
        stream: Stream,
        proxy: &ForwardProxy,
        server: &Uri,
    ) -> Result<Stream, BoxError> {
        let url = proxy.url().clone();
        // Set the port explicitly: the CONNECT and SOCKS5 connectors would assume 443 for any scheme.
        let port = host_and_port(server).1;
        let target: Uri = format!("{}:{port}", server.host().unwrap_or_default()).parse()?;
        match proxy.protocol() {
            Protocol::Connect(credentials) => {
                let tls = HttpsConnector::from((over(stream), Arc::clone(&self.proxy_tls)));
                let mut tunnel = Tunnel::new(url, tls);
                if let Some(credentials) = credentials {
                    tunnel = tunnel.with_auth(credentials);
                }
                Ok(Box::new(tunnel.call(target).await?))
            }
            Protocol::Socks5(credentials) => {
                let mut tunnel = SocksV5::new(url, over(stream));
                if let Some((user, password)) = credentials {
                    tunnel = tunnel.with_auth(user, password);
                }
                Ok(tunnel.call(target).await?)
            }
        }
    }
}

/// Wraps an open stream in a single-use connector, for the next protocol layer.
fn over(stream: Stream) -> BoxService<Uri, Stream, io::Error> {
    let mut stream = Some(stream);
    let used = || io::Error::from(io::ErrorKind::NotConnected);
    BoxService::new(service_fn(move |_| ready(stream.take().ok_or_else(used))))
}

async fn tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    setsockopt(&stream, sockopt::KeepAlive, &true)?;
    setsockopt(&stream, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
    setsockopt(&stream, sockopt::TcpKeepInterval, &KEEPALIVE_SECONDS)?;
    setsockopt(&stream, sockopt::TcpUserTimeout, &UNACKNOWLEDGED_MS)?;
    Ok(stream)
}

/// Races connection attempts and returns the first success, or the first error if all fail. The next attempt starts
/// after a failure or after `HEAD_START`.
async fn first<A, T, F: Future<Output = Result<T, BoxError>>>(
    addresses: Vec<A>,
    attempt: impl Fn(A) -> F,
) -> Result<T, BoxError> {
    let mut waiting = addresses.into_iter();
    let (mut running, mut failure) = (FuturesUnordered::new(), None);
    loop {
        running.extend(waiting.next().map(&attempt));
        tokio::select! {
            ended = running.next() => match ended {
                Some(Ok(opened)) => return Ok(opened),
                Some(Err(error)) => failure = failure.or(Some(error)),
                None => return Err(failure.unwrap_or_else(|| "the host name resolves to no IP".into())),
            },
            () = sleep(HEAD_START), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::time::Instant;

    use super::*;

    const SILENT: u16 = 1;
    const REFUSES: u16 = 2;
    const ANSWERS: u16 = 3;
    const SLOW: u16 = 4;

    #[tokio::test(start_paused = true)]
    async fn an_address_that_is_silent_costs_its_head_start_and_one_that_refuses_nothing() {
        let attempt = async |address: SocketAddr| match address.port() {
            SILENT => std::future::pending().await,
            REFUSES => Err(BoxError::from("refused")),
            SLOW => {
                sleep(4 * HEAD_START).await;
                Ok(SLOW)
            }
            port => Ok(port),
        };
        for (ports, expected, head_starts) in [
            (vec![SILENT, SILENT, ANSWERS], Ok(ANSWERS), 2),
            (vec![REFUSES, ANSWERS], Ok(ANSWERS), 0),
            (vec![SLOW, REFUSES, SILENT], Ok(SLOW), 4),
            (vec![REFUSES, REFUSES], Err("refused"), 0),
            (vec![], Err("the host name resolves to no IP"), 0),
        ] {
            let addresses = ports.iter().map(|port| ([192, 0, 2, 1], *port).into());
            let began = Instant::now();
            let opened = first(addresses.collect(), attempt).await;
            let opened = opened.map_err(|error| error.to_string());
            assert_eq!(opened, expected.map_err(str::to_owned), "{ports:?}");
            assert_eq!(began.elapsed(), head_starts * HEAD_START, "{ports:?}");
        }
    }

    #[tokio::test]
    async fn the_kernel_gives_up_a_connection_to_a_dead_machine_within_fifteen_seconds() {
        use nix::sys::socket::getsockopt;
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = tcp(server.local_addr().unwrap()).await.unwrap();
        assert!(getsockopt(&stream, sockopt::KeepAlive).unwrap());
        // It looks at the limit when a probe is due.
        let idle = getsockopt(&stream, sockopt::TcpKeepIdle).unwrap();
        let interval = getsockopt(&stream, sockopt::TcpKeepInterval).unwrap();
        let limit = getsockopt(&stream, sockopt::TcpUserTimeout).unwrap() / 1000;
        assert!(idle < limit && limit + interval <= 15);
    }
}
