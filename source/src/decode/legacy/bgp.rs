//! Decodes the BGP sections of the legacy ConfigMap, by renaming each entry's fields and decoding it as the equivalent custom resource.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::crd::bgp::{BgpAdvertisement, BgpObject, Community};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::shown;
use ferrolb_api::quote::quoted;
use serde_json::{Value, json};

use super::Config;
use crate::decode::errors::Errors;
use crate::decode::{Decoded, FieldError, bgp, unknown};

/// Pairs of a legacy field name and the matching CRD field name.
type Names = &'static [(&'static str, &'static str)];

const PEER: Names = &[
    ("my-asn", "myASN"),
    ("peer-asn", "peerASN"),
    ("peer-address", "peerAddress"),
    ("source-address", "sourceAddress"),
    ("peer-port", "peerPort"),
    ("hold-time", "holdTime"),
    ("keepalive-time", "keepaliveTime"),
    ("router-id", "routerID"),
    ("node-selectors", "nodeSelectors"),
    ("password", "password"),
    ("bfd-profile", "bfdProfile"),
    ("ebgp-multihop", "ebgpMultiHop"),
];
const SELECTOR: Names = &[
    ("match-labels", "matchLabels"),
    ("match-expressions", "matchExpressions"),
];
const PROFILE: Names = &[
    ("name", "name"),
    ("receive-interval", "receiveInterval"),
    ("transmit-interval", "transmitInterval"),
    ("detect-multiplier", "detectMultiplier"),
    ("echo-interval", "echoInterval"),
    ("echo-mode", "echoMode"),
    ("passive-mode", "passiveMode"),
    ("minimum-ttl", "minimumTtl"),
];
const ADVERTISEMENT: Names = &[
    ("aggregation-length-v6", "aggregationLengthV6"),
    ("aggregation-length", "aggregationLength"),
    ("localpref", "localPref"),
    ("communities", "communities"),
];

fn renamed(value: &Value, names: Names) -> Result<Value, FieldError> {
    if let Some(error) = unknown::first(value, &Vec::from_iter(names.iter().map(|(old, _)| *old))) {
        return Err(error);
    }
    let field = |(old, new): &(&str, &str)| {
        let value = match (*old, value.get(old)?) {
            ("node-selectors", Value::Array(all)) => {
                all.iter().map(|one| renamed(one, SELECTOR)).collect()
            }
            (_, other) => Ok(other.clone()),
        };
        Some(value.map(|value| ((*new).to_owned(), value)))
    };
    if value.is_object() {
        names.iter().filter_map(field).collect()
    } else {
        Ok(value.clone())
    }
}

/// Decodes the legacy entry at `field` as a custom resource of `kind`. Errors use the legacy field names.
fn entry(
    kind: Kind,
    names: Names,
    key: ObjectKey,
    field: &str,
    value: &Value,
) -> Result<BgpObject, FieldError> {
    let read = renamed(value, names).and_then(|spec| {
        match bgp::decode(kind, &json!({"spec": spec}), key, "") {
            Decoded::Good(object, _) => match *object {
                Object::Bgp(object) => Ok(*object),
                _ => Err(FieldError::new("", "cannot be read")),
            },
            Decoded::Broken(_, error, _) | Decoded::Part(_, error, _) => Err(error),
            Decoded::Ignored(_) => Err(FieldError::new("", "cannot be read")),
        }
    });
    let as_before = |text: &str| {
        names
            .iter()
            .chain(SELECTOR)
            .fold(text.to_owned(), |text, (old, new)| text.replace(new, old))
    };
    read.map_err(|error| {
        let inner = as_before(
            error
                .field
                .trim_start_matches("spec")
                .trim_start_matches('.'),
        );
        FieldError::new(
            format!("{field}.{inner}").trim_end_matches('.'),
            as_before(&error.message),
        )
    })
}

/// Decodes the legacy peers and BFD profiles. Returns the valid objects, and errors for the rest.
pub(super) fn peering(config: &Config, namespace: &str) -> (Vec<BgpObject>, Errors) {
    let (mut all, mut errors) = (Vec::new(), Errors::default());
    for (i, value) in config.bfd_profiles.iter().flatten().enumerate() {
        let key = ObjectKey::new(
            namespace,
            value
                .get("name")
                .and_then(Value::as_str)
                .unwrap_or_default(),
        );
        all.extend(errors.ok(entry(
            Kind::BfdProfile,
            PROFILE,
            key,
            &format!("bfd-profiles[{i}]"),
            value,
        )));
    }
    for (i, value) in config.peers.iter().flatten().enumerate() {
        let key = ObjectKey::new(namespace, format!("peer{}", i + 1));
        all.extend(errors.ok(entry(
            Kind::BgpPeer,
            PEER,
            key,
            &format!("peers[{i}]"),
            value,
        )));
    }
    (all, errors)
}

/// A warning for each BFD profile that enables echo mode.
pub(super) fn echo_notes(config: &Config) -> impl Iterator<Item = FieldError> {
    let profiles = config.bfd_profiles.iter().flatten().enumerate();
    profiles
        .filter(|(_, profile)| profile.get("echo-mode") == Some(&Value::Bool(true)))
        .map(|(i, _)| FieldError::new(format!("bfd-profiles[{i}].echo-mode"), bgp::NO_ECHOES))
}

/// Decodes a legacy pool's BGP advertisements and resolves their community aliases. A pool without advertisements gets a default one.
pub(super) fn advertisements(
    field: &str,
    pool: &IpAddressPool,
    values: Vec<Value>,
    aliases: &BTreeMap<String, String>,
) -> Result<Vec<Arc<BgpAdvertisement>>, FieldError> {
    let values = if values.is_empty() {
        vec![json!({})]
    } else {
        values
    };
    let read = |(i, value): (usize, &Value)| {
        let (field, key) = (
            format!("{field}[{i}]"),
            ObjectKey::new(
                pool.key.namespace(),
                format!("{}-{}", pool.key.name(), i + 1),
            ),
        );
        let BgpObject::Advertisement(mut advertisement) =
            entry(Kind::BgpAdvertisement, ADVERTISEMENT, key, &field, value)?
        else {
            return Err(FieldError::new(field, "cannot be read"));
        };
        let one = Arc::make_mut(&mut advertisement);
        one.pools = vec![pool.key.name().to_owned()];
        for text in &mut one.communities {
            let value = match aliases.get(text) {
                Some(value) => bgp::community(format!("bgp-communities.{}", shown(text)), value),
                None => text.parse::<Community>().map_err(|()| {
                    FieldError::new(
                        format!("{field}.communities"),
                        format!(
                            "there is no community {}: add it to bgp-communities",
                            quoted(text)
                        ),
                    )
                }),
            };
            *text = value?.to_string();
        }
        match one.exceeds(pool) {
            Some((_, least)) => Err(FieldError::new(
                field,
                format!(
                    "would attract traffic for IPs outside the pool: use an aggregation length of at least {least}"
                ),
            )),
            None => Ok(advertisement),
        }
    };
    values.iter().enumerate().map(read).collect()
}
