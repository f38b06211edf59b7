//! Health check responses, byte for byte the same as kube-proxy's (kubernetes, `pkg/proxy/healthcheck`): some load balancers search them
//! for text.

use std::time::{Duration, Instant};

use ::http::{HeaderName, StatusCode};
use ferrolb_api::ObjectKey;
use k8s_openapi::jiff::Timestamp;

use super::index::Health;
use crate::http::{Reply, plain, typed};

/// The header in which kube-proxy reports the number of local endpoints.
const WEIGHT_HEADER: HeaderName = HeaderName::from_static("x-load-balancing-endpoint-weight");
/// `/livez` fails if the agent's main loop has not run for this long. kube-proxy waits for two of its sync periods.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The state from which a health check port builds its responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// The response of a Service's `healthCheckNodePort`.
    Service {
        /// Whether to respond with 200 rather than 503.
        healthy: bool,
        /// The JSON response body.
        body: String,
        /// The number of ready local endpoints.
        weight: usize,
    },
    /// The state behind the node's `/healthz` and `/livez`.
    Node(NodeHealth),
}

/// The health of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeHealth {
    /// Whether the datapath is in sync, the BGP configuration is usable, and this agent has learnt which node owns each VIP.
    pub(super) healthy: bool,
    /// Whether load balancers should send new connections here. False once the Node is being deleted or is gone.
    pub(super) eligible: bool,
    /// When the agent's main loop last ran.
    pub(super) seen: (Instant, Timestamp),
}

fn node_reply(health: NodeHealth, path: &str, (now, time): (Instant, Timestamp)) -> Reply {
    let (seen, last) = health.seen;
    let lives = now.saturating_duration_since(seen) < LIVENESS_TIMEOUT;
    // While the main loop is alive, `lastUpdated` is the current time.
    let last = if lives { time } else { last };
    let body = |eligible: &str, healthy: bool| {
        // IPv4 and IPv6 report the same health, because one loop serves both.
        let family = format!(r#"{{"lastUpdated":"{last}","healthy":{healthy}}}"#);
        format!(
            r#"{{"lastUpdated":"{last}","currentTime":"{time}",{eligible}"healthy":{healthy},"status":{{"IPv4":{family},"IPv6":{family}}}}}"#
        )
    };
    match path {
        "/livez" => answer(lives, body("", lives)),
        "/healthz" => {
            let healthy = lives && health.healthy;
            let eligible = format!(r#""nodeEligible":{},"#, health.eligible);
            answer(healthy && health.eligible, body(&eligible, healthy))
        }
        _ => plain(StatusCode::NOT_FOUND, ""),
    }
}

impl Answer {
    /// Builds a Service's health check response. The check fails until the Service is programmed, even if there are local endpoints.
    pub(super) fn service(key: &ObjectKey, health: Health) -> Self {
        let Health {
            local, programmed, ..
        } = health;
        Self::Service {
            healthy: programmed && local > 0,
            body: format!(
                "{{\n\t\"service\": {{\n\t\t\"namespace\": \"{}\",\n\t\t\"name\": \"{}\"\n\t}},\n\t\"localEndpoints\": {local},\n\t\"serviceProxyHealthy\": {programmed}\n}}",
                key.namespace(),
                key.name()
            ),
            weight: local,
        }
    }

    /// Builds the response for `path`. The HTTP method is ignored, because HAProxy checks with OPTIONS.
    pub(super) fn response(&self, path: &str, now: (Instant, Timestamp)) -> Reply {
        match self {
            Self::Node(health) => node_reply(*health, path, now),
            Self::Service {
                healthy,
                body,
                weight,
            } => {
                let mut reply = answer(*healthy, body.clone());
                reply.headers_mut().insert(WEIGHT_HEADER, (*weight).into());
                reply
            }
        }
    }
}

fn answer(healthy: bool, body: String) -> Reply {
    let code = if healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    typed(code, "application/json", body)
}
