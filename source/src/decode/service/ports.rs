//! Decodes a Service's ports.

use std::collections::BTreeSet;
use std::fmt::Arguments;

use ferrolb_api::quote::quoted;
use ferrolb_api::view::{Protocol, ServicePort, TargetPort};
use serde::Deserialize;
use serde_json::Value;

use crate::decode::FieldError;
use crate::decode::errors::Errors;
use crate::decode::json::{port, protocol};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Port {
    name: Option<String>,
    protocol: Option<String>,
    port: Option<i64>,
    target_port: Option<Value>,
    node_port: Option<i64>,
}

/// The port names and numbers seen so far, which must be unique within a Service.
#[derive(Default)]
struct Taken {
    names: BTreeSet<String>,
    numbers: BTreeSet<(Protocol, u16)>,
}

/// Decodes `spec.ports`, or returns `None` if a port is required and none is valid. An invalid port is skipped, and an invalid `nodePort`
/// drops only that field. Multiple ports need unique names and unique (protocol, port) pairs.
pub(super) fn ports(
    list: Vec<Port>,
    may_be_empty: bool,
    wrong: &mut Errors,
    notes: &mut Errors,
) -> Option<Vec<ServicePort>> {
    if list.is_empty() && !may_be_empty {
        let text = "is empty: a Service needs at least one port";
        wrong.push(FieldError::new("spec.ports", text));
    }
    let (mut taken, many) = (Taken::default(), list.len() > 1);
    let mut ports = Vec::with_capacity(list.len());
    for (i, raw) in list.into_iter().enumerate() {
        let node_port = optional_port(format_args!("spec.ports[{i}].nodePort"), raw.node_port);
        let node_port = wrong.or_default(node_port);
        let port = wrong.ok(decode_port(i, raw, many, &mut taken, notes));
        ports.extend(port.map(|port| ServicePort { node_port, ..port }));
    }
    (may_be_empty || !ports.is_empty()).then_some(ports)
}

/// Decodes one Service port, except its `nodePort`.
fn decode_port(
    index: usize,
    raw: Port,
    many: bool,
    taken: &mut Taken,
    notes: &mut Errors,
) -> Result<ServicePort, FieldError> {
    let field = |name: &str| format!("spec.ports[{index}].{name}");
    let name = raw.name.unwrap_or_default();
    if many && name.is_empty() {
        return Err(FieldError::new(
            field("name"),
            "is missing: with several ports each needs a name",
        ));
    }
    if name.len() > 63 {
        return Err(FieldError::new(
            field("name"),
            format!("{} is too long: use at most 63 letters", quoted(&name)),
        ));
    }
    let protocol = protocol(
        format_args!("spec.ports[{index}].protocol"),
        raw.protocol.as_deref(),
    )?;
    let Some(number) = raw.port else {
        return Err(FieldError::new(
            field("port"),
            "is missing: set the port that clients use",
        ));
    };
    let port = port(format_args!("spec.ports[{index}].port"), number)?;
    if !taken.names.insert(name.clone()) {
        return Err(FieldError::new(
            field("name"),
            format!(
                "{} is listed twice: give each port its own name",
                quoted(&name)
            ),
        ));
    }
    if !taken.numbers.insert((protocol, port)) {
        return Err(FieldError::new(
            field("port"),
            format!("{port}/{protocol} is listed twice: remove one"),
        ));
    }
    Ok(ServicePort {
        target_port: target_port(
            format_args!("spec.ports[{index}].targetPort"),
            raw.target_port,
            port,
            notes,
        )?,
        node_port: None,
        name: name.into(),
        protocol,
        port,
    })
}

fn target_port(
    field: Arguments<'_>,
    value: Option<Value>,
    default: u16,
    notes: &mut Errors,
) -> Result<TargetPort, FieldError> {
    let wrong = |shown: String| {
        FieldError::new(
            field.to_string(),
            format!(
                "{shown} is neither a port number nor the name of a container port (at most 15 lower case letters, digits and '-', with a letter among them)"
            ),
        )
    };
    match value {
        None | Some(Value::Null) => Ok(TargetPort::Number(default)),
        Some(Value::Number(n)) => match n.as_i64() {
            Some(0) => Ok(TargetPort::Number(default)),
            Some(n) => port(field, n).map(TargetPort::Number),
            None => Err(wrong(n.to_string())),
        },
        Some(Value::String(name)) if name.is_empty() => Ok(TargetPort::Number(default)),
        Some(Value::String(name)) => {
            // A port name must be an IANA_SVC_NAME, as for container ports.
            let good = name.len() <= 15
                && name
                    .chars()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
                && name.chars().any(|c| c.is_ascii_lowercase());
            if good {
                Ok(TargetPort::Name(name))
            } else if let Ok(number) = name.parse::<i64>() {
                // Accept a quoted port number, with a warning.
                let number = port(field, number)?;
                let text = format!(
                    "{} is a string: write the number without quotes; until then it counts as {number}",
                    quoted(&name)
                );
                notes.push(FieldError::new(field.to_string(), text));
                Ok(TargetPort::Number(number))
            } else {
                Err(wrong(quoted(&name)))
            }
        }
        Some(other) => Err(wrong(quoted(&other.to_string()))),
    }
}

/// An optional port; Kubernetes uses 0 for unset.
pub(super) fn optional_port(
    field: impl std::fmt::Display,
    number: Option<i64>,
) -> Result<Option<u16>, FieldError> {
    match number {
        None | Some(0) => Ok(None),
        Some(number) => port(field, number).map(Some),
    }
}
