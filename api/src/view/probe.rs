//! A readiness probe, with the same fields and defaults as in the kubelet.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use smol_str::SmolStr;

/// A readiness probe: its target, request, timing and thresholds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    /// The IP or hostname to probe.
    pub host: SmolStr,
    /// The TCP port.
    pub port: u16,
    /// The `httpGet` request, or `None` for a `tcpSocket` probe, which only connects.
    pub http: Option<Arc<HttpGet>>,
    /// `initialDelaySeconds`.
    pub initial_delay: Duration,
    /// `periodSeconds`.
    pub period: Duration,
    /// `timeoutSeconds`.
    pub timeout: Duration,
    /// `successThreshold`, at least 1.
    pub success_threshold: u32,
    /// `failureThreshold`, at least 1.
    pub failure_threshold: u32,
}

/// The request of an `httpGet` readiness probe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HttpGet {
    /// The scheme is HTTPS.
    pub is_tls: bool,
    /// The path and query, as they are sent.
    pub path: String,
    /// `httpHeaders`.
    pub headers: Vec<(String, String)>,
}

impl Probe {
    /// A probe with the kubelet's default timing and thresholds.
    pub fn new(host: SmolStr, port: u16, http: Option<Arc<HttpGet>>) -> Self {
        Self {
            host,
            port,
            http,
            initial_delay: Duration::ZERO,
            period: Duration::from_secs(10),
            timeout: Duration::from_secs(1),
            success_threshold: 1,
            failure_threshold: 3,
        }
    }
}

impl fmt::Display for Probe {
    /// Formats the probe target as a URL. Omits the query, which may contain a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, path) = match &self.http {
            Some(get) => (
                if get.is_tls { "https" } else { "http" },
                get.path.split('?').next(),
            ),
            None => ("tcp", None),
        };
        let (host, port, path) = (&self.host, self.port, path.unwrap_or_default());
        if host.contains(':') {
            write!(f, "{scheme}://[{host}]:{port}{path}")
        } else {
            write!(f, "{scheme}://{host}:{port}{path}")
        }
    }
}
