//! Probes a backend once, as the kubelet does (`pkg/probe` in Kubernetes). Health checks of the API server and of
//! another proxy also use this client.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::{fmt, io};

use ferrolb_api::quote::quoted;
use ferrolb_api::view::{HttpGet, Probe};
use http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::{HeaderValue, Request, Response, Uri};
use http_body::Body;
use hyper_util::rt::TokioIo;
use nix::errno::Errno;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use super::tls::TLS;

/// The maximum number of HTTP requests per probe, including redirects.
const MAX_REQUESTS: usize = 10;
/// The maximum number of response body bytes that a probe reads.
const MAX_BODY_BYTES: usize = 10 << 10;
/// The User-Agent. It begins like the kubelet's, which many servers leave out of their logs.
const AGENT: &str = concat!("kube-probe/ferrolb-", env!("CARGO_PKG_VERSION"));

/// Why a probe failed. Displayed as a phrase that follows the backend's URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The TCP connection failed or timed out.
    Unreachable(String),
    /// TCP connected, but no HTTP answer came.
    Unanswered(String),
    /// The response had this unsuccessful HTTP status.
    Status(u16),
    /// A local failure, such as a lack of file descriptors. It says nothing about the backend.
    Local(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) => write!(f, "does not accept connections ({why})"),
            Self::Unanswered(why) => write!(f, "does not respond ({why})"),
            Self::Status(code) => write!(f, "returns HTTP status {code}"),
            Self::Local(why) => write!(f, "cannot be probed ({why})"),
        }
    }
}

fn unanswered(error: impl fmt::Display) -> Failure {
    Failure::Unanswered(error.to_string())
}

/// Runs a probe once, within its timeout.
pub async fn ask(probe: &Probe) -> Result<(), Failure> {
    probe_with_tls(&TLS.clone().map_err(unanswered)?, probe).await
}

pub(super) async fn probe_with_tls(tls: &TlsConnector, probe: &Probe) -> Result<(), Failure> {
    let deadline = Instant::now() + probe.timeout;
    let late = || format!("timed out after {:?}", probe.timeout);
    let connect =
        async |port| match timeout_at(deadline, TcpStream::connect((probe.host.as_str(), port)))
            .await
        {
            Ok(connected) => connected.map_err(unreachable),
            Err(_) => Err(Failure::Unreachable(late())),
        };
    let Some(first) = &probe.http else {
        return connect(probe.port).await.map(drop);
    };
    let (mut get, mut port) = (HttpGet::clone(first), probe.port);
    for _ in 0..MAX_REQUESTS {
        let answer = timeout_at(
            deadline,
            fetch(connect(port).await?, (&probe.host, port), &get, tls),
        )
        .await;
        let answer = answer.map_err(|_| unanswered(late()))??;
        let code = answer.status().as_u16();
        let location = answer
            .headers()
            .get(LOCATION)
            .filter(|_| matches!(code, 301..=303 | 307 | 308));
        let location = location.map(|to| String::from_utf8_lossy(to.as_bytes()));
        match location
            .map(|to| redirected(&to, (&probe.host, port), &get))
            .transpose()?
            .flatten()
        {
            Some(next) => (get, port) = next,
            None if (200..400).contains(&code) => return Ok(()),
            None => return Err(Failure::Status(code)),
        }
    }
    Err(unanswered(format!("it redirects {MAX_REQUESTS} times")))
}

fn unreachable(error: io::Error) -> Failure {
    match error.raw_os_error().map(Errno::from_raw) {
        Some(errno @ (Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM)) => {
            Failure::Local(errno.desc().to_lowercase())
        }
        Some(errno) => Failure::Unreachable(errno.desc().to_lowercase()),
        None => Failure::Unreachable(error.to_string()),
    }
}

/// Resolves a redirect into the next request and its port. Returns `None` for a redirect to another host, which is not followed.
fn redirected(
    location: &str,
    (host, port): (&str, u16),
    from: &HttpGet,
) -> Result<Option<(HttpGet, u16)>, Failure> {
    let scheme = if from.is_tls { "https" } else { "http" };
    let invalid = |_| unanswered(format!("it redirects to {}", quoted(location)));
    let base = format!("{scheme}://{}{}", authority(host, port), from.path);
    let base = Url::parse(&base).map_err(invalid)?;
    let url = base.join(location).map_err(invalid)?;
    if url.host() != base.host() {
        return Ok(None);
    }
    let get = HttpGet {
        is_tls: url.scheme() == "https",
        path: request_target(&url[Position::BeforePath..]),
        headers: from.headers.clone(),
    };
    Ok(Some((get, url.port_or_known_default().unwrap_or(80))))
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Normalizes a path and query for the request line: adds a leading slash, drops the fragment, and percent-encodes
/// unsafe characters (RFC 3986).
pub(crate) fn request_target(path: &str) -> String {
    let mut target = String::from(if path.starts_with('/') { "" } else { "/" });
    for byte in path.bytes().take_while(|byte| *byte != b'#') {
        if byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte) {
            target.push(byte.into())
        } else {
            target += &format!("%{byte:02X}")
        }
    }
    target
}

async fn fetch(
    stream: TcpStream,
    (host, port): (&str, u16),
    get: &HttpGet,
    tls: &TlsConnector,
) -> Result<Response<Vec<u8>>, Failure> {
    let named = get.headers.iter();
    let request = named.fold(Request::get(&get.path), |request, (name, value)| {
        request.header(name, value)
    });
    let mut request = request.body(String::new()).map_err(unanswered)?;
    let authority = authority(host, port);
    let headers = request.headers_mut();
    for (name, usual) in [
        (HOST, &*authority),
        (USER_AGENT, AGENT),
        (ACCEPT, "*/*"),
        (CONNECTION, "close"),
    ] {
        // An empty value removes the default header, except for Host.
        match headers.get(&name).map(HeaderValue::is_empty) {
            Some(false) => None,
            Some(true) if name != HOST => headers.remove(name),
            _ => headers.insert(name, usual.parse().map_err(unanswered)?),
        };
    }
    if !get.is_tls {
        return exchange(stream, request, MAX_BODY_BYTES).await;
    }
    // Disable Nagle's algorithm, so that the request immediately follows the TLS handshake.
    stream.set_nodelay(true).map_err(unanswered)?;
    let name = server_name(&request).or_else(|| host.to_owned().try_into().ok());
    let name = name.ok_or_else(|| unanswered("its host is neither a name nor an address"))?;
    let stream = tls.connect(name, stream).await.map_err(handshake_failure)?;
    exchange(stream, request, MAX_BODY_BYTES).await
}

/// The TLS server name (SNI, RFC 6066) from the Host header, which servers with several hostnames need.
fn server_name(request: &Request<String>) -> Option<ServerName<'static>> {
    let authority = Uri::try_from(request.headers().get(HOST)?.as_bytes()).ok()?;
    let host = authority.host()?.trim_matches(['[', ']']);
    host.to_owned().try_into().ok()
}

fn handshake_failure(error: io::Error) -> Failure {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        // A wrong CA in a kubeconfig is a local error, not a sign of an unhealthy server.
        Some(rustls::Error::InvalidCertificate(_)) => Failure::Local(error.to_string()),
        _ => unanswered(format!("no HTTPS: {error}")),
    }
}

/// Sends `GET path` without TLS, and returns the answer with at most `max_body_bytes` of its body. Unlike [`ask`], it follows no
/// redirect, and leaves the timeout and the meaning of the status to the caller.
pub async fn get(
    server: SocketAddr,
    path: &str,
    max_body_bytes: usize,
) -> Result<Response<Vec<u8>>, Failure> {
    let request = Request::get(path).header(HOST, server.to_string());
    let request = request.body(String::new()).map_err(unanswered)?;
    let stream = TcpStream::connect(server).await.map_err(unreachable)?;
    exchange(stream, request, max_body_bytes).await
}

/// Sends one HTTP/1.1 request and reads the response. A truncated body is not an error, because the status has arrived.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
    max_body_bytes: usize,
) -> Result<Response<Vec<u8>>, Failure> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) = builder
        .title_case_headers(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(unanswered)?;
    let mut answer = pin!(async move {
        let (head, mut body) = sender
            .send_request(request)
            .await
            .map_err(|error| unanswered(format!("no HTTP: {error}")))?
            .into_parts();
        let mut read = Vec::new();
        while read.len() < max_body_bytes
            && let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
        {
            if let Some(data) = frame.data_ref() {
                read.extend_from_slice(data);
            }
        }
        read.truncate(max_body_bytes);
        Ok(Response::from_parts(head, read))
    });
    tokio::select! {
        answer = &mut answer => return answer,
        _ = connection => {}
    }
    // The connection has ended, and has already delivered its data or its error to `answer`.
    answer.await
}
