//! Asks a backend once, as the kubelet does (`pkg/probe` of Kubernetes).

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use ferrolb_api::quote::quoted;
use ferrolb_api::view::{HttpGet, Probe};
use http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::{HeaderValue, Request, Response, Uri};
use http_body::Body;
use hyper_util::rt::TokioIo;
use nix::errno::Errno;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use url::{Position, Url};

/// The most requests of one probe, with those that follow redirects.
const MAX_REQUESTS: usize = 10;
/// No more of an answer's body is read.
const MAX_BODY_BYTES: usize = 10 << 10;
/// Servers leave requests that begin with this out of their logs.
const AGENT: &str = concat!("kube-probe/ferrolb-", env!("CARGO_PKG_VERSION"));

/// Why a probe has failed. It is shown as what the backend does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// There was no connection.
    Unreachable(String),
    /// There was one, but no answer in HTTP.
    Unanswered(String),
    /// The answer had this status.
    Status(u16),
    /// This machine lacked something, which says nothing about the backend.
    Local(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) => write!(f, "takes no connection ({why})"),
            Self::Unanswered(why) => write!(f, "gives no answer ({why})"),
            Self::Status(code) => write!(f, "answers with the status {code}"),
            Self::Local(why) => write!(f, "cannot be asked ({why})"),
        }
    }
}

fn unanswered(error: impl fmt::Display) -> Failure {
    Failure::Unanswered(error.to_string())
}

/// Runs a probe once, within its timeout.
pub async fn ask(probe: &Probe) -> Result<(), Failure> {
    ask_over(&TLS.clone().map_err(unanswered)?, probe).await
}

pub(super) async fn ask_over(tls: &TlsConnector, probe: &Probe) -> Result<(), Failure> {
    let deadline = Instant::now() + probe.timeout;
    let late = || format!("not within {:?}", probe.timeout);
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

/// The next request and its port. `None`: it is for another host, which is not followed.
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

/// A path with its query as it can be sent: absolute, without a fragment, and with other characters escaped (RFC 3986).
pub(crate) fn request_target(path: &str) -> String {
    let mut target = String::from(if path.starts_with('/') { "" } else { "/" });
    for byte in path.bytes().take_while(|byte| *byte != b'#') {
        match byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte) {
            true => target.push(byte.into()),
            false => target += &format!("%{byte:02X}"),
        }
    }
    target
}

async fn fetch(
    stream: TcpStream,
    (host, port): (&str, u16),
    get: &HttpGet,
    tls: &TlsConnector,
) -> Result<Response<()>, Failure> {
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
        // An empty value takes the header away.
        match headers.get(&name).map(HeaderValue::is_empty) {
            Some(false) => None,
            Some(true) if name != HOST => headers.remove(name),
            _ => headers.insert(name, usual.parse().map_err(unanswered)?),
        };
    }
    if !get.is_tls {
        return exchange(stream, request).await;
    }
    // The request follows the end of the handshake at once.
    stream.set_nodelay(true).map_err(unanswered)?;
    let name = server_name(&request).or_else(|| host.to_owned().try_into().ok());
    let name = name.ok_or_else(|| unanswered("its host is neither a name nor an address"))?;
    let stream = tls.connect(name, stream).await.map_err(handshake_failure)?;
    exchange(stream, request).await
}

/// The name in the header Host. A server with several names wants it in the handshake too (RFC 6066).
fn server_name(request: &Request<String>) -> Option<ServerName<'static>> {
    let authority = Uri::try_from(request.headers().get(HOST)?.as_bytes()).ok()?;
    let host = authority.host()?.trim_matches(['[', ']']);
    host.to_owned().try_into().ok()
}

fn handshake_failure(error: io::Error) -> Failure {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        // A wrong authority in a kubeconfig says nothing about the server's health.
        Some(rustls::Error::InvalidCertificate(_)) => Failure::Local(error.to_string()),
        _ => unanswered(format!("no HTTPS: {error}")),
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
) -> Result<Response<()>, Failure> {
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
        let mut read = 0;
        while read < MAX_BODY_BYTES
            && let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
        {
            read += frame.data_ref().map_or(0, |data| data.len());
        }
        Ok(Response::from_parts(head, ()))
    });
    tokio::select! {
        answer = &mut answer => return answer,
        _ = connection => {}
    }
    // The connection has passed on what it has read, or its error.
    answer.await
}

static TLS: LazyLock<Result<TlsConnector, rustls::Error>> = LazyLock::new(|| {
    let config = ClientConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()?;
    let config = config
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer));
    Ok(Arc::new(config.with_no_client_auth()).into())
});

/// A probe asks whether a server answers, and not who it is.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
