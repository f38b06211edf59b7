//! Decodes an EndpointSlice.

use ferrolb_api::annotations::{OWN_PREFIX, READINESS_PROBE, WEIGHT};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::quote::quoted;
use ferrolb_api::view::{Endpoint, EndpointPort, EndpointSlice, Hints};
use ferrolb_api::{Family, ObjectKey};
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::errors::Errors;
use super::json::{Metadata, host, one_of, port, protocol};
use super::{Decoded, FieldError, Parts, annotations, probes};

pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
const TRIGGERED: &str = "endpoints.kubernetes.io/last-change-trigger-time";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SliceJson {
    metadata: Option<Metadata>,
    address_type: Option<String>,
    endpoints: Option<Vec<EndpointJson>>,
    ports: Option<Vec<PortJson>>,
}

impl SliceJson {
    pub(super) fn metadata(&self) -> Option<&Metadata> {
        self.metadata.as_ref()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EndpointJson {
    addresses: Option<Vec<String>>,
    conditions: Option<Conditions>,
    node_name: Option<String>,
    hints: Option<HintsJson>,
}

#[derive(Default, Deserialize)]
struct Conditions {
    ready: Option<Value>,
    serving: Option<Value>,
    terminating: Option<Value>,
}

/// Decodes an endpoint's `ready`, `serving` and `terminating` conditions. A quoted boolean is accepted with a warning.
fn flags(
    index: usize,
    conditions: &Conditions,
    notes: &mut Errors,
) -> Result<[Option<bool>; 3], FieldError> {
    let mut flags = [None; 3];
    let given = [
        ("ready", &conditions.ready),
        ("serving", &conditions.serving),
        ("terminating", &conditions.terminating),
    ];
    for (flag, (name, value)) in flags.iter_mut().zip(given) {
        let Some(value) = value.as_ref().filter(|value| !value.is_null()) else {
            continue;
        };
        *flag = value.as_bool();
        if flag.is_some() {
            continue;
        }
        let field = format!("endpoints[{index}].conditions.{name}");
        let shown = quoted(value.as_str().unwrap_or(&value.to_string()));
        *flag = value.as_str().and_then(|text| text.parse().ok());
        let Some(is) = *flag else {
            let text = format!("{shown} is neither true nor false, so this endpoint is not used");
            return Err(FieldError::new(field, text));
        };
        let text =
            format!("{shown} is a string: write it without quotes; until then it counts as {is}");
        notes.push(FieldError::new(field, text));
    }
    Ok(flags)
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HintsJson {
    for_nodes: Option<Vec<Hint>>,
    for_zones: Option<Vec<Hint>>,
}

#[derive(Deserialize)]
struct Hint {
    name: String,
}

#[derive(Deserialize)]
struct PortJson {
    name: Option<String>,
    protocol: Option<String>,
    port: Option<i64>,
}

/// Decodes an EndpointSlice. Skips invalid endpoints and ports, and keeps the rest.
pub(super) fn decode(raw: SliceJson, key: ObjectKey) -> Decoded {
    match slice(raw, key.clone()) {
        Ok(Some((slice, error, notes))) => {
            Decoded::of((Object::EndpointSlice(slice.into()), error, notes))
        }
        Ok(None) => {
            let text = "FQDN is not supported, so this slice is not used: name the endpoints by their IP addresses";
            Decoded::Ignored(Some(FieldError::new("addressType", text)))
        }
        Err(error) => Decoded::Broken(Some((Kind::EndpointSlice, key)), error, Vec::new()),
    }
}

/// Converts an EndpointSlice to ferrolb's compact type. Returns `None` for `addressType: FQDN`, which a proxy cannot use.
fn slice(raw: SliceJson, key: ObjectKey) -> Result<Option<Parts<EndpointSlice>>, FieldError> {
    let mut metadata = raw.metadata.unwrap_or_default();
    let labels = metadata.labels();
    let annotations = metadata.annotations();
    let (weight, about_weight) = annotations::weight(&annotations, &[WEIGHT, READINESS_PROBE]);
    let mut notes = Errors::default();
    notes.extend(about_weight);
    notes.extend(
        annotations::prefixed(&annotations, OWN_PREFIX, READINESS_PROBE)
            .map(|_| probes::standalone_only_warning()),
    );
    let mut wrong = None;
    let triggered = annotations
        .get(TRIGGERED)
        .and_then(|text| text.parse::<Timestamp>().ok());
    let Some(service) = labels.get(SERVICE_NAME).filter(|s| !s.is_empty()) else {
        return Err(FieldError::new(
            "metadata.labels",
            format!("the label {SERVICE_NAME} is missing: add it with the name of the Service"),
        ));
    };
    let family = match raw.address_type.as_deref() {
        Some("IPv4") => Family::V4,
        Some("IPv6") => Family::V6,
        Some("FQDN") => return Ok(None),
        Some(other) => return Err(one_of("addressType", other, "IPv4, IPv6 or FQDN")),
        None => {
            return Err(FieldError::new(
                "addressType",
                "is missing: use IPv4, IPv6 or FQDN",
            ));
        }
    };
    let raw_ports = raw.ports.unwrap_or_default();
    let mut ports = Vec::with_capacity(raw_ports.len());
    for (i, raw) in raw_ports.into_iter().enumerate() {
        // A port without a number means all ports; a proxy cannot use it.
        let Some(number) = raw.port else {
            let text = "is missing, so this port leads to no endpoint: add the port on which the endpoints listen";
            notes.push(FieldError::new(format!("ports[{i}].port"), text));
            continue;
        };
        if number == 0 {
            let text = "0 is not a port, so it leads to no endpoint: use 1 to 65535";
            notes.push(FieldError::new(format!("ports[{i}].port"), text));
            continue;
        }
        let protocol = protocol(format_args!("ports[{i}].protocol"), raw.protocol.as_deref());
        let port = port(format_args!("ports[{i}].port"), number);
        match protocol.and_then(|protocol| Ok((protocol, port?))) {
            Ok((protocol, port)) => ports.push(EndpointPort {
                name: raw.name.unwrap_or_default().into(),
                protocol,
                port,
            }),
            Err(error) => {
                wrong.get_or_insert(error);
            }
        }
    }
    let raw_endpoints = raw.endpoints.unwrap_or_default();
    let mut endpoints = Vec::with_capacity(raw_endpoints.len());
    for (i, raw) in raw_endpoints.into_iter().enumerate() {
        let addresses = raw.addresses.unwrap_or_default();
        let unused = match addresses.len() {
            0 => Some("is empty, so this endpoint is not used: add its address".to_owned()),
            1 => None,
            count => Some(format!(
                "only the first of these {count} addresses is used, as with kube-proxy: write an endpoint for each"
            )),
        };
        notes.extend(unused.map(|text| FieldError::new(format!("endpoints[{i}].addresses"), text)));
        let Some(text) = addresses.first() else {
            continue;
        };
        let field = format_args!("endpoints[{i}].addresses[0]");
        // An invalid IP drops only its own endpoint.
        let address = match host(field, text) {
            Ok(address) => address,
            Err(error) => {
                wrong.get_or_insert(error);
                continue;
            }
        };
        if Family::of(address) != family {
            let message = format!(
                "{address} is not {family}, the addressType of the slice: write one slice per family"
            );
            wrong.get_or_insert_with(|| FieldError::new(field.to_string(), message));
            continue;
        }
        let conditions = raw.conditions.unwrap_or_default();
        let [ready, serving, terminating] = match flags(i, &conditions, &mut notes) {
            Ok(flags) => flags,
            Err(error) => {
                wrong.get_or_insert(error);
                continue;
            }
        };
        let hints = raw.hints.unwrap_or_default();
        let names = |list: Option<Vec<Hint>>| {
            list.unwrap_or_default()
                .into_iter()
                .map(|h| h.name.into())
                .collect()
        };
        let ready = ready.unwrap_or(true);
        endpoints.push(Endpoint {
            address,
            node: raw.node_name.filter(|n| !n.is_empty()).map(Into::into),
            ready,
            // `serving` defaults to true as in the API, except that a lone `ready: false` takes the endpoint out.
            serving: serving.unwrap_or(ready || terminating == Some(true)),
            terminating: terminating.unwrap_or(false),
            hints: Hints {
                nodes: names(hints.for_nodes),
                zones: names(hints.for_zones),
            }
            .some(),
            weight,
            grace: None,
        });
    }
    let slice = EndpointSlice {
        service: ObjectKey::new(key.namespace(), service),
        key,
        ports,
        endpoints,
        triggered: triggered.map(Timestamp::as_millisecond),
        probes: Box::default(),
    };
    Ok(Some((slice, wrong, notes.into_iter().collect())))
}
