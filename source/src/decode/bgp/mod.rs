//! Decodes BGPPeer, BGPAdvertisement, BFDProfile, Community and Secret. An invalid object is rejected whole, because a partly decoded peer
//! could open an unintended session.

mod peer;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::annotations::{LINK_BANDWIDTH, OWN_PREFIX};
use ferrolb_api::crd::bgp::{BfdProfile, BgpAdvertisement, BgpObject, Community, Password};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::quote::quoted;
use k8s_openapi::ByteString;
use serde::Deserialize;
use serde_json::Value;

use super::annotations::unknown_own;
use super::json::{Metadata, one_of, typed};
use super::selector::{self, SelectorJson};
use super::{Decoded, FieldError};

/// The only Secret type from which BGP passwords are read.
pub(crate) const SECRET_TYPE: &str = "kubernetes.io/basic-auth";
/// The warning for a BFDProfile that enables echo mode. RFC 5880 makes echo optional for each side.
pub(super) const NO_ECHOES: &str =
    "has no effect, because BFD runs without echoes: remove it, and set short intervals instead";

#[derive(Deserialize)]
struct ResourceJson<S> {
    metadata: Option<Metadata>,
    spec: Option<S>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AdvertisementSpec {
    ip_address_pools: Option<Vec<String>>,
    ip_address_pool_selectors: Option<Vec<SelectorJson>>,
    peers: Option<Vec<String>>,
    node_selectors: Option<Vec<SelectorJson>>,
    service_selectors: Option<Vec<SelectorJson>>,
    aggregation_length: Option<i64>,
    aggregation_length_v6: Option<i64>,
    local_pref: Option<i64>,
    as_path_prepend: Option<i64>,
    communities: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProfileSpec {
    receive_interval: Option<i64>,
    transmit_interval: Option<i64>,
    detect_multiplier: Option<i64>,
    minimum_ttl: Option<i64>,
    passive_mode: Option<bool>,
    echo_mode: Option<bool>,
}

#[derive(Default, Deserialize)]
struct CommunitySpec {
    communities: Option<Vec<Alias>>,
}

#[derive(Deserialize)]
struct Alias {
    name: String,
    value: String,
}

/// Checks that the optional numeric field `spec.<name>` is within `range`.
fn within<T: TryFrom<i64> + PartialOrd + std::fmt::Display>(
    name: &str,
    given: Option<i64>,
    range: RangeInclusive<T>,
) -> Result<Option<T>, FieldError> {
    let check = |given| {
        let wrong = || {
            FieldError::new(
                format!("spec.{name}"),
                format!(
                    "{given} is out of range: use {} to {}",
                    range.start(),
                    range.end()
                ),
            )
        };
        T::try_from(given)
            .ok()
            .filter(|number| range.contains(number))
            .ok_or_else(wrong)
    };
    given.map(check).transpose()
}

/// Decodes a BGP configuration object. Ignores Secrets outside the namespace `metallb`.
pub(super) fn decode(kind: Kind, value: &Value, key: ObjectKey, metallb: &str) -> Decoded {
    let mut notes = Vec::new();
    let object = match kind {
        Kind::Secret
            if key.namespace() != metallb || super::text(value, "/type") != Some(SECRET_TYPE) =>
        {
            return Decoded::Ignored(None);
        }
        Kind::Secret => secret(value).map(|password| BgpObject::Secret(key.clone(), password)),
        Kind::BgpPeer => peer::decode(value, key.clone()).map(|peer| BgpObject::Peer(peer.into())),
        Kind::BfdProfile => {
            profile(value, &mut notes).map(|profile| BgpObject::Profile(key.clone(), profile))
        }
        Kind::Community => aliases(value).map(|all| BgpObject::Communities(key.clone(), all)),
        _ => advertisement(value, key.clone(), &mut notes)
            .map(|one| BgpObject::Advertisement(one.into())),
    };
    match object {
        Ok(object) => Decoded::Good(Box::new(Object::Bgp(object.into())), notes),
        Err(error) => Decoded::Broken(Some((kind, key)), error, notes),
    }
}

/// The password in a Secret. Errors never quote it.
fn secret(value: &Value) -> Result<Password, FieldError> {
    let wrong = |field, text| FieldError::new(field, text);
    match (
        super::field(value, "/stringData/password"),
        super::field(value, "/data/password"),
    ) {
        (Some(Value::String(text)), _) => Ok(Password::new(text.as_bytes())),
        (Some(_), _) => Err(wrong(
            "stringData.password",
            "is not a string: put it in quotes",
        )),
        (None, Some(encoded)) => ByteString::deserialize(encoded)
            .map(|bytes| Password::new(&bytes.0))
            .map_err(|_| {
                wrong(
                    "data.password",
                    "is not base64: encode it, or write it under stringData",
                )
            }),
        (None, None) => Ok(Password::default()),
    }
}

fn profile(value: &Value, notes: &mut Vec<FieldError>) -> Result<BfdProfile, FieldError> {
    let spec = typed::<ResourceJson<ProfileSpec>>(value)?
        .spec
        .unwrap_or_default();
    if spec.echo_mode == Some(true) {
        notes.push(FieldError::new("spec.echoMode", NO_ECHOES));
    }
    let interval = |name, given| {
        Ok::<_, FieldError>(Duration::from_millis(
            within(name, given, 10..=60_000)?.unwrap_or(300),
        ))
    };
    Ok(BfdProfile {
        receive_interval: interval("receiveInterval", spec.receive_interval)?,
        transmit_interval: interval("transmitInterval", spec.transmit_interval)?,
        detect_multiplier: within("detectMultiplier", spec.detect_multiplier, 2..=255)?
            .unwrap_or(3),
        passive: spec.passive_mode.unwrap_or(false),
        minimum_ttl: within("minimumTtl", spec.minimum_ttl, 1..=254)?.unwrap_or(1),
    })
}

pub(super) fn community(field: String, text: &str) -> Result<Community, FieldError> {
    let advice = "write it like 64500:100, with numbers up to 65535, or like large:64500:1:2";
    text.parse().map_err(|()| {
        FieldError::new(
            field,
            format!("{} is not a community: {advice}", quoted(text)),
        )
    })
}

fn aliases(value: &Value) -> Result<BTreeMap<String, Community>, FieldError> {
    let spec = typed::<ResourceJson<CommunitySpec>>(value)?
        .spec
        .unwrap_or_default();
    let mut all = BTreeMap::new();
    for (i, Alias { name, value }) in spec.communities.into_iter().flatten().enumerate() {
        let twice = format!("there are two communities {}: rename one", quoted(&name));
        if all
            .insert(
                name,
                community(format!("spec.communities[{i}].value"), &value)?,
            )
            .is_some()
        {
            return Err(FieldError::new(
                format!("spec.communities[{i}].name"),
                twice,
            ));
        }
    }
    Ok(all)
}

fn advertisement(
    value: &Value,
    key: ObjectKey,
    notes: &mut Vec<FieldError>,
) -> Result<BgpAdvertisement, FieldError> {
    let raw: ResourceJson<AdvertisementSpec> = typed(value)?;
    let (annotations, spec) = (
        raw.metadata.unwrap_or_default().annotations(),
        raw.spec.unwrap_or_default(),
    );
    notes.extend(unknown_own(&annotations, &[LINK_BANDWIDTH]));
    let annotation = format!("{OWN_PREFIX}{LINK_BANDWIDTH}");
    let advertisement = BgpAdvertisement {
        key,
        pools: spec.ip_address_pools.unwrap_or_default(),
        pool_selectors: selector::list(
            "spec.ipAddressPoolSelectors",
            spec.ip_address_pool_selectors,
        )?,
        peers: spec.peers.unwrap_or_default(),
        node_selectors: selector::list("spec.nodeSelectors", spec.node_selectors)?,
        service_selectors: selector::list("spec.serviceSelectors", spec.service_selectors)?,
        aggregation_v4: within("aggregationLength", spec.aggregation_length, 1..=32)?
            .filter(|length| *length < 32),
        aggregation_v6: within("aggregationLengthV6", spec.aggregation_length_v6, 1..=128)?
            .filter(|length| *length < 128),
        local_pref: within("localPref", spec.local_pref, 0..=u32::MAX)?
            .filter(|preference| *preference > 0),
        prepend: within("asPathPrepend", spec.as_path_prepend, 0..=10)?.unwrap_or(0),
        communities: spec.communities.unwrap_or_default(),
        link_bandwidth: match annotations.get(&annotation).map(|text| text.trim()) {
            None | Some("false") => false,
            Some("true") => true,
            Some(other) => {
                return Err(one_of(
                    format!("metadata.annotations[{annotation}]"),
                    other,
                    "true or false",
                ));
            }
        },
    };
    if advertisement.communities.len() > BgpAdvertisement::MAX_COMMUNITIES {
        return Err(FieldError::new(
            "spec.communities",
            format!(
                "has too many entries: use at most {}",
                BgpAdvertisement::MAX_COMMUNITIES
            ),
        ));
    }
    // Literal communities are checked now. An alias is resolved later, because another object defines it.
    for (i, text) in advertisement
        .communities
        .iter()
        .enumerate()
        .filter(|(_, text)| text.contains(':'))
    {
        community(format!("spec.communities[{i}]"), text)?;
    }
    if !advertisement.service_selectors.is_empty()
        && advertisement
            .aggregation_v4
            .or(advertisement.aggregation_v6)
            .is_some()
    {
        let text = "cannot be combined with an aggregation length, whose prefixes attract other Services too: remove one of them";
        return Err(FieldError::new("spec.serviceSelectors", text));
    }
    Ok(advertisement)
}
