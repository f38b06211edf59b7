//! Decodes a Pod.

use ferrolb_api::ObjectKey;
use ferrolb_api::annotations::WEIGHT;
use ferrolb_api::view::{ContainerPort, Pod};
use serde::Deserialize;
use serde_json::Value;

use super::json::{Condition, ObjectJson, condition, host, port, protocol, typed};
use super::{FieldError, Parts, annotations};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    containers: Option<Vec<Container>>,
    init_containers: Option<Vec<Container>>,
    termination_grace_period_seconds: Option<Value>,
}

/// Kubernetes' default for `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: i64 = 30;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    ports: Option<Vec<Port>>,
    restart_policy: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    protocol: Option<String>,
    container_port: Option<i64>,
}

#[derive(Default, Deserialize)]
struct Status {
    phase: Option<String>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<PodIp>>,
    conditions: Option<Vec<Condition>>,
}

#[derive(Deserialize)]
struct PodIp {
    ip: Option<String>,
}

/// Decodes a Pod. Skips invalid ports and IPs, and also returns the first such error.
pub(super) fn decode(value: &Value, key: ObjectKey) -> Result<Parts<Pod>, FieldError> {
    let raw: ObjectJson<Spec, Status> = typed(value)?;
    let mut metadata = raw.metadata.unwrap_or_default();
    let (weight, mut notes) = annotations::weight(&metadata.annotations(), &[WEIGHT]);
    let spec = raw.spec.unwrap_or_default();
    let status = raw.status.unwrap_or_default();
    let containers = spec.containers.unwrap_or_default();
    let ports = ports("containers", containers, |_| true);
    // A sidecar is an init container that keeps running. Its ports come after those of the containers.
    let sidecars = spec.init_containers.unwrap_or_default();
    let is_sidecar = |c: &Container| c.restart_policy.as_deref() == Some("Always");
    let more = self::ports("initContainers", sidecars, is_sidecar);
    let mut wrong = None;
    let mut usable = |port: Result<ContainerPort, FieldError>| match port {
        Ok(port) => Some(port),
        Err(error) => {
            wrong.get_or_insert(error);
            None
        }
    };
    let ports = ports.into_iter().chain(more);
    let ports = ports.filter_map(&mut usable).collect();
    let mut ips = Vec::new();
    for (i, entry) in status.pod_ips.unwrap_or_default().iter().enumerate() {
        if let Some(text) = entry.ip.as_deref().filter(|t| !t.is_empty()) {
            match host(format!("status.podIPs[{i}].ip"), text) {
                Ok(ip) => ips.push(ip),
                Err(error) => {
                    wrong.get_or_insert(error);
                }
            }
        }
    }
    if ips.is_empty()
        && let Some(text) = status.pod_ip.filter(|t| !t.is_empty())
    {
        match host("status.podIP", &text) {
            Ok(ip) => ips.push(ip),
            Err(error) => {
                wrong.get_or_insert(error);
            }
        }
    }
    let conditions = status.conditions.unwrap_or_default();
    let grace = spec.termination_grace_period_seconds.and_then(|value| {
        let text = format!("is not a number of seconds, so {DEFAULT_GRACE_SECONDS} is used");
        let wrong = FieldError::new("spec.terminationGracePeriodSeconds", text);
        if value.as_i64().is_none() {
            notes.push(wrong);
        }
        value
            .as_i64()
            .filter(|seconds| *seconds != DEFAULT_GRACE_SECONDS)
    });
    let pod = Pod {
        key,
        labels: metadata.labels(),
        ips,
        node: spec.node_name.filter(|n| !n.is_empty()).map(Into::into),
        ports,
        ready: condition(&conditions, "Ready", &mut notes).is_none_or(|status| status == "True"),
        terminating: metadata.is_deleted(),
        finished: matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")),
        weight,
        probes: Vec::new(),
        grace: grace.and_then(|seconds| {
            u16::try_from(seconds.clamp(1, 65_535))
                .ok()?
                .try_into()
                .ok()
        }),
    };
    Ok((pod, wrong, notes))
}

fn ports(
    list: &str,
    containers: Vec<Container>,
    runs: impl Fn(&Container) -> bool,
) -> Vec<Result<ContainerPort, FieldError>> {
    let mut ports = Vec::new();
    for (c, container) in containers.into_iter().enumerate() {
        if !runs(&container) {
            continue;
        }
        for (p, raw) in container.ports.unwrap_or_default().into_iter().enumerate() {
            let field = |name: &str| format!("spec.{list}[{c}].ports[{p}].{name}");
            let missing = || FieldError::new(field("containerPort"), "is missing");
            let number = raw.container_port.ok_or_else(missing);
            let number = number.and_then(|number| port(field("containerPort"), number));
            ports.push(number.and_then(|port| {
                Ok(ContainerPort {
                    name: raw.name.unwrap_or_default(),
                    protocol: protocol(field("protocol"), raw.protocol.as_deref())?,
                    port,
                })
            }));
        }
    }
    ports
}
