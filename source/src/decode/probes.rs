//! Decodes the readiness probes of Pods and EndpointSlices in a manifest directory. In a cluster, the kubelets run probes instead.

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::address;
use ferrolb_api::annotations::{OWN_PREFIX, READINESS_PROBE};
use ferrolb_api::object::Object;
use ferrolb_api::quote::quoted;
use ferrolb_api::view::{EndpointSlice, HttpGet, Pod, Probe};
use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use serde_json::Value;
use smol_str::ToSmolStr;

use super::errors::Errors;
use super::json::{check_name, one_of, port, typed};
use super::{Decoded, FieldError, unknown};
use crate::probes::request_target;
use crate::yaml;

/// The maximum size of a probe as JSON. Each endpoint in a slice holds a copy.
const MAX_PROBE_BYTES: usize = 4096;
const HANDLERS: [&str; 4] = ["httpGet", "tcpSocket", "exec", "grpc"];
const NUMBERS: [&str; 6] = [
    "initialDelaySeconds",
    "periodSeconds",
    "timeoutSeconds",
    "successThreshold",
    "failureThreshold",
    "terminationGracePeriodSeconds",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Handler {
    #[serde(default)]
    port: Value,
    host: Option<String>,
    path: Option<String>,
    scheme: Option<String>,
    http_headers: Option<Vec<Header>>,
}

#[derive(Deserialize)]
struct Header {
    name: String,
    #[serde(default)]
    value: String,
}

#[derive(Default)]
struct Findings {
    invalid: Errors,
    notes: Errors,
}

impl Findings {
    fn take(
        &mut self,
        field: &str,
        value: Result<&Value, FieldError>,
        named: impl Fn(&str) -> Option<i64>,
    ) -> Option<Probe> {
        let mut notes = Vec::new();
        let probe = value.and_then(|value| read(value, named, &mut notes));
        self.notes
            .extend(notes.into_iter().map(|note| prefix_field(field, note)));
        let until = "the probe is not run, and the backend counts as ready";
        self.invalid
            .ok(probe.map_err(|error| prefix_field(field, error).until_then(until)))?
    }
}

fn prefix_field(field: &str, error: FieldError) -> FieldError {
    FieldError::new(
        format!("{field}.{}", error.field).trim_end_matches('.'),
        error.message,
    )
}

/// The warning that the probe annotation is ignored in a cluster. For a manifest directory, [`add`] removes the warning
/// and decodes the probe.
pub(super) fn standalone_only_warning() -> FieldError {
    let text = "ferrolb runs probes only for a manifests directory, so it is ignored";
    FieldError::new(
        format!("metadata.annotations[{OWN_PREFIX}{READINESS_PROBE}]"),
        text,
    )
}

/// Decodes the readiness probes in the raw manifest `value`, and adds them to the `decoded` Pod or EndpointSlice.
pub(crate) fn add(decoded: Decoded, value: &Value) -> Decoded {
    let (mut object, error, mut notes) = match decoded {
        Decoded::Good(object, notes) => (object, None, notes),
        Decoded::Part(object, error, notes) => (object, Some(error), notes),
        other => return other,
    };
    let mut found = Findings::default();
    match &mut *object {
        Object::Pod(pod) => of_pod(Arc::make_mut(pod), &value["spec"], &mut found),
        Object::EndpointSlice(slice) if notes.contains(&standalone_only_warning()) => {
            notes.retain(|note| *note != standalone_only_warning());
            let text = &value["metadata"]["annotations"][format!("{OWN_PREFIX}{READINESS_PROBE}")];
            of_slice(
                Arc::make_mut(slice),
                text.as_str().unwrap_or_default(),
                &mut found,
            );
        }
        _ => {}
    }
    let mut invalid = error.into_iter().chain(found.invalid);
    let error = invalid.next();
    notes.extend(invalid.chain(found.notes));
    Decoded::of((*object, error, notes))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn of_pod(pod: &mut Pod, spec: &Value, found: &mut Findings) {
    for list in ["containers", "initContainers"] {
        for (index, container) in items(&spec[list]).enumerate() {
            let value = &container["readinessProbe"];
            if value.is_null() || list != "containers" && container["restartPolicy"] != "Always" {
                continue;
            }
            let named = |name: &str| {
                let port = items(&container["ports"]).find(|port| port["name"] == name)?;
                whole_number(&port["containerPort"])
            };
            let probe = found.take(
                &format!("spec.{list}[{index}].readinessProbe"),
                Ok(value),
                named,
            );
            // As with the kubelet, a probe of the pod's first address decides for all its addresses.
            pod.probes.extend(
                probe
                    .zip(pod.ips.first())
                    .map(|(probe, ip)| with_default_host(&probe, *ip)),
            );
        }
    }
}

fn of_slice(slice: &mut EndpointSlice, text: &str, found: &mut Findings) {
    let named = |name: &str| {
        Some(
            slice
                .ports
                .iter()
                .find(|port| port.name == name)?
                .port
                .into(),
        )
    };
    let value = yaml::value(text);
    let value = value
        .as_ref()
        .map_err(|error| FieldError::in_text("", error));
    if let Some(probe) = found.take(&standalone_only_warning().field, value, named) {
        let ready = slice.endpoints.iter().filter(|endpoint| endpoint.ready);
        slice.probes = ready
            .map(|e| (e.address, with_default_host(&probe, e.address)))
            .collect();
    }
}

fn with_default_host(probe: &Probe, endpoint: IpAddr) -> Arc<Probe> {
    let mut probe = probe.clone();
    if probe.host.is_empty() {
        probe.host = endpoint.to_smolstr();
    }
    probe.into()
}

fn whole_number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

/// Decodes a readiness probe, whose host may be empty. `named` resolves a port's name. Returns `None` if only a kubelet could run the
/// probe.
fn read(
    value: &Value,
    named: impl Fn(&str) -> Option<i64>,
    notes: &mut Vec<FieldError>,
) -> Result<Option<Probe>, FieldError> {
    if value.to_string().len() > MAX_PROBE_BYTES {
        return Err(FieldError::new(
            "",
            format!("has more than {MAX_PROBE_BYTES} bytes: shorten it"),
        ));
    }
    let unknown = unknown::first(value, &[&HANDLERS[..], &NUMBERS].concat());
    let [name] = Vec::from_iter(HANDLERS.into_iter().filter(|name| !value[name].is_null()))[..]
    else {
        let text = "needs exactly one of httpGet and tcpSocket, as in `{tcpSocket: {port: 8080}}`";
        return Err(unknown.unwrap_or_else(|| FieldError::new("", text)));
    };
    if matches!(name, "exec" | "grpc") {
        notes.push(FieldError::new(
            name,
            "such a probe is not run, so the backend counts as ready: use httpGet or tcpSocket",
        ));
        return Ok(None);
    }
    let is_http = name == "httpGet";
    let fields = ["port", "host", "path", "scheme", "httpHeaders"];
    let inner = unknown::first(&value[name], &fields[..if is_http { 5 } else { 2 }])
        .map(|error| prefix_field(name, error));
    notes.extend(
        unknown
            .into_iter()
            .chain(inner)
            .map(|error| error.so("so it is ignored")),
    );
    let mut probe =
        handler(&value[name], is_http, named).map_err(|error| prefix_field(name, error))?;
    if probe.host == "localhost"
        || address::parse(&probe.host).is_some_and(|ip| ip.is_loopback() || ip.is_unspecified())
    {
        let text = "its host is not the backend as a node sees it, so the probe is not run, and the backend counts as ready: remove the host field";
        notes.push(FieldError::new("", text));
        return Ok(None);
    }
    // As in Kubernetes, 0 selects the default for a probe's timings and thresholds.
    let [delay, period, timeout, successes, failures, _] = NUMBERS.map(|name| match &value[name] {
        Value::Null => Ok(None),
        number => whole_number(number)
            .and_then(|number| u32::try_from(number).ok())
            .map(|number| (number > 0).then_some(number))
            .ok_or_else(|| FieldError::new(name, "must be a whole number that is not negative")),
    });
    let seconds =
        |given: Option<u32>, usual| given.map_or(usual, |n| Duration::from_secs(n.into()));
    probe.initial_delay = seconds(delay?, probe.initial_delay);
    probe.period = seconds(period?, probe.period);
    probe.timeout = seconds(timeout?, probe.timeout);
    probe.success_threshold = successes?.unwrap_or(probe.success_threshold);
    probe.failure_threshold = failures?.unwrap_or(probe.failure_threshold);
    Ok(Some(probe))
}

fn handler(
    value: &Value,
    is_http: bool,
    named: impl Fn(&str) -> Option<i64>,
) -> Result<Probe, FieldError> {
    let raw: Handler = typed(value)?;
    let number = whole_number(&raw.port).or_else(|| named(raw.port.as_str()?));
    let number = number.ok_or_else(|| match raw.port.as_str() {
        Some(name) => FieldError::new(
            "port",
            format!(
                "no port is named {}: use an existing port name or a number",
                quoted(name)
            ),
        ),
        None => FieldError::new("port", "needs the number or the name of a port"),
    })?;
    let host = raw.host.unwrap_or_default().to_lowercase();
    if !host.is_empty() && host.parse::<IpAddr>().is_err() {
        check_name("host", host.trim_end_matches('.'), 253)?;
    }
    let is_tls = match raw.scheme.as_deref() {
        None | Some("" | "HTTP") => false,
        Some("HTTPS") => true,
        Some(other) => return Err(one_of("scheme", other, "HTTP or HTTPS")),
    };
    let headers = Vec::from_iter(
        raw.http_headers
            .into_iter()
            .flatten()
            .map(|h| (h.name, h.value)),
    );
    let is_wrong = |(name, value): &(String, String)| {
        name.parse::<HeaderName>().is_err() || value.parse::<HeaderValue>().is_err()
    };
    if let Some(index) = headers.iter().position(is_wrong) {
        let text = "is not a valid HTTP header: write a name without spaces or a colon, and a value on one line";
        return Err(FieldError::new(format!("httpHeaders[{index}]"), text));
    }
    let path = request_target(&raw.path.unwrap_or_default());
    let http = is_http.then(|| {
        HttpGet {
            is_tls,
            path,
            headers,
        }
        .into()
    });
    Ok(Probe::new(host.into(), port("port", number)?, http))
}
