//! The answers of a port to health checks, byte for byte those of kube-proxy (kubernetes, `pkg/proxy/healthcheck`): some load
//! balancers search them for text.

use std::time::{Duration, Instant};

use ::http::{HeaderName, StatusCode};
use ferrolb_api::ObjectKey;
use k8s_openapi::jiff::Timestamp;

use super::index::Health;
use crate::http::{Reply, plain, typed};

/// The number of endpoints, in the header that kube-proxy uses.
const WEIGHT_HEADER: HeaderName = HeaderName::from_static("x-load-balancing-endpoint-weight");
/// A node whose loop has not run for this long is not alive. kube-proxy waits for two of its sync periods.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);

/// What a port answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// About a Service.
    Service {
        /// 200, else 503.
        well: bool,
        /// The body of the answer.
        body: String,
        /// How many endpoints there are.
        weight: usize,
    },
    /// About this node.
    Node(NodeHealth),
}

/// The health of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeHealth {
    /// The kernel does what the proxy asks for, and it is known who announces what.
    pub(super) well: bool,
    /// The Node object is there and is not being deleted. Load balancers should send it new connections.
    pub(super) eligible: bool,
    /// When the node's loop last ran.
    pub(super) seen: (Instant, Timestamp),
}

fn node_reply(health: NodeHealth, path: &str, (now, time): (Instant, Timestamp)) -> Reply {
    let (seen, last) = health.seen;
    let lives = now.saturating_duration_since(seen) < LIVENESS_TIMEOUT;
    // A healthy node is healthy now.
    let last = if lives { time } else { last };
    let body = |eligible: &str, healthy: bool| {
        // One loop serves both families.
        let family = format!(r#"{{"lastUpdated":"{last}","healthy":{healthy}}}"#);
        format!(
            r#"{{"lastUpdated":"{last}","currentTime":"{time}",{eligible}"healthy":{healthy},"status":{{"IPv4":{family},"IPv6":{family}}}}}"#
        )
    };
    match path {
        "/livez" => answer(lives, body("", lives)),
        "/healthz" => {
            let well = lives && health.well;
            let eligible = format!(r#""nodeEligible":{},"#, health.eligible);
            answer(well && health.eligible, body(&eligible, well))
        }
        _ => plain(StatusCode::NOT_FOUND, ""),
    }
}

impl Answer {
    /// About a Service. A node that has endpoints but not the Service in its kernel gets no traffic either.
    pub(super) fn service(key: &ObjectKey, health: Health) -> Self {
        let Health {
            local, programmed, ..
        } = health;
        Self::Service {
            well: programmed && local > 0,
            body: format!(
                "{{\n\t\"service\": {{\n\t\t\"namespace\": \"{}\",\n\t\t\"name\": \"{}\"\n\t}},\n\t\"localEndpoints\": {local},\n\t\"serviceProxyHealthy\": {programmed}\n}}",
                key.namespace(),
                key.name()
            ),
            weight: local,
        }
    }

    /// The answer to one request at this time, whatever its method: HAProxy asks with OPTIONS.
    pub(super) fn response(&self, path: &str, now: (Instant, Timestamp)) -> Reply {
        match self {
            Self::Node(health) => node_reply(*health, path, now),
            Self::Service { well, body, weight } => {
                let mut reply = answer(*well, body.clone());
                reply.headers_mut().insert(WEIGHT_HEADER, (*weight).into());
                reply
            }
        }
    }
}

fn answer(well: bool, body: String) -> Reply {
    let code = match well {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    typed(code, "application/json", body)
}
