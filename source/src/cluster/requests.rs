//! The `rest_client_requests` metric: API requests by status, method and host, as in client-go.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// client-go's `code` label for a request that got no response.
const NO_ANSWER: &str = "<error>";

/// The Prometheus labels of one request counter.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    code: String,
    method: String,
    host: String,
}

/// The request counters of one API client. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct Requests {
    host: String,
    counts: Family<Labels, Counter>,
}

impl Requests {
    /// Creates counters for the API server at `host` (`host:port`).
    pub(super) fn to(host: String) -> Self {
        Self {
            host,
            counts: Family::default(),
        }
    }

    /// Counts one request, with its HTTP status if there was an answer.
    pub(super) fn record(&self, method: &http::Method, status: Option<http::StatusCode>) {
        let code = status.map(|s| s.as_str().to_owned());
        let labels = Labels {
            code: code.unwrap_or_else(|| NO_ANSWER.to_owned()),
            method: method.to_string(),
            host: self.host.clone(),
        };
        self.counts.get_or_create(&labels).inc();
    }

    /// Registers the `rest_client_requests` metric.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "rest_client_requests",
            "Requests to the API server, by HTTP status, method and host",
            self.counts.clone(),
        );
    }
}
