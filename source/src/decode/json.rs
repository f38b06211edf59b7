//! Decoding helpers for all kinds: metadata, names, IPs, ports and enum values, with errors that name the field.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;

use ferrolb_api::internal::ManagedFields;
use ferrolb_api::near::typo_of;
use ferrolb_api::quote::quoted;
use ferrolb_api::view::Protocol;
use ferrolb_api::{Labels, ObjectKey, address};
use ipnet::IpNet;
use serde::Deserialize;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};

use super::{FieldError, timestamp};

/// The common shape of kinds with a specification and a status.
#[derive(Deserialize)]
pub(super) struct ObjectJson<Spec, Status> {
    pub(super) metadata: Option<Metadata>,
    pub(super) spec: Option<Spec>,
    pub(super) status: Option<Status>,
}

/// An entry of `status.conditions`.
#[derive(Deserialize)]
pub(super) struct Condition {
    pub(super) r#type: Option<String>,
    pub(super) status: Option<String>,
}

/// The status of the condition of type `name`. A misspelt type is accepted with a warning; otherwise an unready object
/// would be treated as ready.
pub(super) fn condition<'c>(
    conditions: &'c [Condition],
    name: &str,
    notes: &mut impl Extend<FieldError>,
) -> Option<&'c str> {
    let of = |condition: &'c Condition| condition.r#type.as_deref();
    let exact = conditions.iter().position(|c| of(c) == Some(name));
    let nearly = |c| of(c).is_some_and(|is| typo_of(is, &[name]).is_some());
    let at = exact.or_else(|| conditions.iter().position(nearly))?;
    let found = conditions.get(at)?;
    if let Some(is) = of(found).filter(|is| *is != name) {
        let field = format!("status.conditions[{at}].type");
        notes.extend([one_of(field, is, name).so("which it counts as until then")]);
    }
    Some(found.status.as_deref().unwrap_or_default())
}

/// The fields of `metadata` that are used.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Metadata {
    // Accept any JSON type here, because an invalid name gets its own error message.
    #[serde(default)]
    name: Value,
    #[serde(default)]
    namespace: Value,
    #[serde(default)]
    resource_version: Value,
    uid: Option<String>,
    labels: Option<BTreeMap<String, Option<String>>>,
    annotations: Option<BTreeMap<String, Option<String>>>,
    creation_timestamp: Option<String>,
    deletion_timestamp: Option<String>,
    managed_fields: Option<Vec<ManagedFields>>,
}

impl Metadata {
    /// The unvalidated namespace and name. A part that is not a string becomes empty.
    pub(super) fn key(&self) -> ObjectKey {
        let [namespace, name] = [&self.namespace, &self.name].map(Value::as_str);
        ObjectKey::new(namespace.unwrap_or_default(), name.unwrap_or_default())
    }

    pub(super) fn resource_version(&self) -> Option<String> {
        self.resource_version.as_str().map(str::to_owned)
    }

    pub(super) fn managed_fields(&mut self) -> Vec<ManagedFields> {
        self.managed_fields.take().unwrap_or_default()
    }

    pub(crate) fn uid(&mut self) -> String {
        self.uid.take().unwrap_or_default()
    }

    pub(crate) fn labels(&mut self) -> Labels {
        strings(self.labels.take()).into()
    }

    pub(crate) fn annotations(&mut self) -> BTreeMap<String, String> {
        strings(self.annotations.take())
    }

    /// When the object was created, in seconds since 1970 UTC. An invalid time is ignored: only an API server sets this field.
    pub(crate) fn created(&self) -> Option<i64> {
        self.creation_timestamp
            .as_deref()
            .and_then(timestamp::seconds)
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}

/// A map of strings as Go reads it: a null value is the empty string.
pub(crate) fn strings(map: Option<BTreeMap<String, Option<String>>>) -> BTreeMap<String, String> {
    map.unwrap_or_default()
        .into_iter()
        .map(|(k, v)| (k, v.unwrap_or_default()))
        .collect()
}

/// Deserializes a JSON value into `T`; errors contain the path of the field.
pub(crate) fn typed<'v, T: Deserialize<'v>>(value: &'v Value) -> Result<T, FieldError> {
    // Try without path tracking first: tracking copies every key, and almost all objects are valid.
    if let Ok(raw) = T::deserialize(value) {
        return Ok(raw);
    }
    serde_path_to_error::deserialize(value).map_err(|error| {
        let path = error.path().to_string();
        let message = wrong_type(at(value, error.path()), &error.inner().to_string());
        let mut found = FieldError::new(if path == "." { String::new() } else { path }, message);
        found.mistyped = pointer(error.path());
        found
    })
}

/// A path as a JSON pointer (RFC 6901).
fn pointer(path: &Path) -> Option<String> {
    let steps = path.iter().map(|step| match step {
        Segment::Seq { index } => Some(format!("/{index}")),
        Segment::Map { key } => Some(format!("/{}", key.replace('~', "~0").replace('/', "~1"))),
        Segment::Enum { .. } | Segment::Unknown => None,
    });
    steps.collect()
}

fn at<'v>(value: &'v Value, path: &Path) -> Option<&'v Value> {
    path.iter().try_fold(value, |value, step| match step {
        Segment::Seq { index } => value.get(index),
        Segment::Map { key } => value.get(key),
        Segment::Enum { .. } | Segment::Unknown => None,
    })
}

/// Rewrites the type error message `serde` in plain words, with a fix. Other kinds of error keep their message.
fn wrong_type(found: Option<&Value>, serde: &str) -> String {
    let expected = serde.strip_prefix("invalid type: ");
    let expected = expected.and_then(|rest| rest.rsplit_once(", expected "));
    let (Some(found), Some((_, expected))) = (found, expected) else {
        return serde.chars().take(300).collect();
    };
    let shown = match found {
        Value::String(text) => quoted(text),
        Value::Array(_) => "this list".to_owned(),
        Value::Object(_) => "this map".to_owned(),
        other => other.to_string(),
    };
    let (should, how) = match (expected, found) {
        ("a string", Value::Bool(_) | Value::Number(_)) => ("a string", ": put it in quotes"),
        ("a string", _) => ("a string", ""),
        ("a boolean", _) => ("true or false", ""),
        ("a sequence", _) => ("a list", ": put `- ` before each item"),
        ("a map", _) => ("a map", ": write `name: value` on lines of their own"),
        (of, _) if of.starts_with("struct ") => {
            ("a map", ": write `name: value` on lines of their own")
        }
        (_, Value::String(text)) if text.parse::<i64>().is_ok() => {
            ("a number", ": write it without quotes")
        }
        _ => ("a whole number", ""),
    };
    format!("{shown} is not {should}{how}")
}

/// Checks a DNS subdomain (RFC 1123), the form of names and namespaces. Names appear in logs, packets and rules.
pub(crate) fn check_name(field: &str, name: &str, longest: usize) -> Result<(), FieldError> {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    if name.len() <= longest
        && name.chars().all(fits)
        && edge(name.chars().next())
        && edge(name.chars().last())
    {
        return Ok(());
    }
    Err(FieldError::new(
        field,
        format!(
            "{} is not a name: use at most {longest} lower case letters, digits, '-' and '.', beginning and ending with a letter or digit",
            quoted(name)
        ),
    ))
}

/// Parses an address. An IPv4-mapped IPv6 address becomes the IPv4 address, as in Go.
pub(crate) fn ip(field: impl Display, text: &str) -> Result<IpAddr, FieldError> {
    address::parse(text).ok_or_else(|| {
        FieldError::new(
            field.to_string(),
            format!("{} is not an IP address", quoted(text)),
        )
    })
}

/// Parses a routable unicast IP. Other addresses reach no pod or lead to the node itself, and the API server rejects them too.
pub(crate) fn host(field: impl Display, text: &str) -> Result<IpAddr, FieldError> {
    let ip = ip(&field, text)?;
    let link_local = match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    let kind = match ip {
        _ if ip.is_unspecified() => "an unspecified",
        _ if ip.is_loopback() => "a loopback",
        _ if ip.is_multicast() => "a multicast",
        IpAddr::V4(v4) if v4.is_broadcast() => "a broadcast",
        _ if link_local => "a link-local",
        _ => return Ok(ip),
    };
    Err(FieldError::new(
        field.to_string(),
        format!("{ip} is {kind} address: use one that clients can route to"),
    ))
}

/// Parses a network; bits beyond the prefix are cleared, as in Go's ParseCIDR.
pub(crate) fn net(field: impl Display, text: &str) -> Result<IpNet, FieldError> {
    let error = || format!("{} is not a CIDR like 192.0.2.0/24", quoted(text));
    match address::parse_net(text) {
        Some(net) => Ok(net.trunc()),
        None => Err(FieldError::new(field.to_string(), error())),
    }
}

/// Validates a port number (1 to 65535).
pub(crate) fn port(field: impl Display, number: i64) -> Result<u16, FieldError> {
    match u16::try_from(number) {
        Ok(port) if port != 0 => Ok(port),
        _ => Err(FieldError::new(
            field.to_string(),
            format!("{number} is not a port: use 1 to 65535"),
        )),
    }
}

/// Parses a port's `protocol`, which defaults to TCP.
pub(crate) fn protocol(field: impl Display, text: Option<&str>) -> Result<Protocol, FieldError> {
    match text {
        None | Some("" | "TCP") => Ok(Protocol::Tcp),
        Some("UDP") => Ok(Protocol::Udp),
        Some("SCTP") => Ok(Protocol::Sctp),
        Some(other) => Err(one_of(field.to_string(), other, "TCP, UDP or SCTP")),
    }
}

/// The error for an unknown enum value `got`. `words` lists the valid values.
pub(crate) fn one_of(field: impl Into<String>, got: &str, words: &str) -> FieldError {
    FieldError::new(field, format!("{} is unknown: use {words}", quoted(got)))
}
