//! Reads the annotations of Services (MetalLB's and ferrolb's), `spec.loadBalancerIP`, and the weights of EndpointSlices and Pods.
//!
//! An invalid request is recorded in [`ServiceAnnotations::invalid`] and has no other effect on the Service.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU16;

use ferrolb_api::annotations::{
    ALLOCATED_FROM, FORWARDING, NAMES, OWN_PREFIX, PREFIXES, SCHEDULER, ServiceAnnotations, WEIGHT,
};
use ferrolb_api::forwarding::Forwarding;
use ferrolb_api::near::{nearest, typo_of};
use ferrolb_api::problem::shown;
use ferrolb_api::quote::quoted;
use ferrolb_api::{Family, Labels};

use super::json::ip;
use super::{FieldError, foreign};

/// The maximum length of a requested IP list: two IPs in their longest form, a comma and some spaces.
pub(super) const MAX_ADDRESS_LIST_BYTES: usize = 200;
/// The maximum length of a Kubernetes object name.
const MAX_NAME_BYTES: usize = 253;
/// The maximum length of an IP sharing key (`allow-shared-ip`), which is compared verbatim and sent to other nodes.
pub(super) const MAX_SHARING_KEY_BYTES: usize = 1024;
/// The maximum number of unknown annotations reported per object.
const MAX_UNKNOWN_ANNOTATIONS: usize = 4;
/// The maximum number of ignored kube-vip or Cilium annotations reported per Service: enough for all that kube-vip defines.
const MAX_IGNORED_ANNOTATIONS: usize = 32;

/// The `ferrolb.io/` annotations that are valid on a Service.
const OWN_NAMES: [&str; 2] = [SCHEDULER, FORWARDING];

/// A Service's load-balancer request, decoded from its annotations and `spec.loadBalancerIP`.
pub(super) struct Request {
    pub(super) annotations: ServiceAnnotations,
    pub(super) load_balancer_ip: Option<IpAddr>,
    pub(super) allocated_from: Option<String>,
    pub(super) notes: Vec<FieldError>,
}

/// Decodes a Service's annotations and `spec.loadBalancerIP`. Records only the first error in the IP request.
pub(super) fn decode(map: &BTreeMap<String, String>, load_balancer_ip: Option<&str>) -> Request {
    let mut request = Request {
        annotations: ServiceAnnotations::default(),
        load_balancer_ip: None,
        allocated_from: None,
        notes: Vec::new(),
    };
    let mut errors = Vec::new();
    let mut take = |name, max_bytes| {
        let found = find(map, name, max_bytes);
        found.map_err(|error| errors.push(error)).ok().flatten()
    };
    let pool = take("address-pool", MAX_NAME_BYTES);
    let key = take("allow-shared-ip", MAX_SHARING_KEY_BYTES);
    let list = take("loadBalancerIPs", MAX_ADDRESS_LIST_BYTES);
    // `ip-allocated-from-pool` requests nothing, so an invalid value does not invalidate the IP request.
    let from = find(map, ALLOCATED_FROM, MAX_NAME_BYTES).ok().flatten();
    request.allocated_from = from.map(|(_, v)| v.into());
    request.annotations.pool = pool.map(|(_, v)| v.to_owned());
    request.annotations.sharing_key = key.map(|(_, v)| v.to_owned());
    let requested = list.map(|(field, v)| (v, addresses(&field, v), field));
    let single = load_balancer_ip.filter(|t| !t.trim().is_empty());
    if let (Some((value, _, field)), Some(single)) = (&requested, single) {
        errors.push(FieldError::new(
            field.clone(),
            format!(
                "addresses are requested twice, here ({}) and in spec.loadBalancerIP ({}): remove one",
                quoted(value),
                quoted(single)
            ),
        ));
    }
    if let Some((_, addresses, _)) = requested {
        match addresses {
            Ok(addresses) => request.annotations.requested = addresses,
            Err(error) => errors.push(error),
        }
    }
    if let Some(single) = single {
        match ip("spec.loadBalancerIP", single) {
            Ok(ip) => request.load_balancer_ip = Some(ip),
            Err(error) => errors.push(error),
        }
    }
    if let Some(error) = errors.into_iter().next() {
        request.annotations.invalid = Some(error.to_string());
        let text = "this Service gets no new load-balancer IP";
        request.notes.push(error.until_then(text));
    }
    if let Some(text) = prefixed(map, OWN_PREFIX, SCHEDULER) {
        let scheduler = text.parse();
        if let Err(message) = &scheduler {
            let field = format!("metadata.annotations[{OWN_PREFIX}{SCHEDULER}]");
            request.notes.push(FieldError::new(field, message));
        }
        request.annotations.scheduler = Some(scheduler);
    }
    match forwarding(map) {
        Ok(forwarding) => request.annotations.forwarding = forwarding,
        Err(error) => request.notes.push(error),
    }
    request.notes.extend(overridden_warnings(map));
    request.notes.extend(unknown(map));
    request.notes.extend(unknown_own(map, &OWN_NAMES));
    let keys = map.keys().filter(|key| foreign::is_for_load_balancer(key));
    let ignored = keys.filter_map(|key| foreign::warning(key));
    request.notes.extend(ignored.take(MAX_IGNORED_ANNOTATIONS));
    request
}

/// Parses `ferrolb.io/forwarding` on a Service or pool.
pub(super) fn forwarding(map: &BTreeMap<String, String>) -> Result<Option<Forwarding>, FieldError> {
    let named = prefixed(map, OWN_PREFIX, FORWARDING)
        .map(str::parse)
        .transpose();
    named.map_err(|message: String| {
        let field = format!("metadata.annotations[{OWN_PREFIX}{FORWARDING}]");
        FieldError::new(field, message).until_then("the default applies")
    })
}

/// Parses `ferrolb.io/weight` on an EndpointSlice or Pod, and collects annotation warnings. `has` lists the ferrolb
/// annotations valid on that kind.
pub(super) fn weight(
    map: &BTreeMap<String, String>,
    has: &'static [&'static str],
) -> (Option<NonZeroU16>, Vec<FieldError>) {
    let mut notes: Vec<FieldError> = unknown_own(map, has).collect();
    let Some(text) = prefixed(map, OWN_PREFIX, WEIGHT) else {
        return (None, notes);
    };
    let weight = text.parse().ok();
    if weight.is_none() {
        notes.push(FieldError::new(
            format!("metadata.annotations[{OWN_PREFIX}{WEIGHT}]"),
            format!(
                "{} is not a weight, so it is ignored: write a number from 1 to {}",
                quoted(text),
                u16::MAX
            ),
        ));
    }
    (weight, notes)
}

/// The trimmed value of annotation `key`. An empty value is treated as absent.
pub(super) fn non_empty_value<'m>(map: &'m BTreeMap<String, String>, key: &str) -> Option<&'m str> {
    map.get(key)
        .map(|text| text.trim())
        .filter(|text| !text.is_empty())
}

/// The trimmed, non-empty value of annotation `prefix` + `name`. Avoids allocating the key, because each object gets several lookups and
/// most find nothing.
pub(super) fn prefixed<'m>(
    map: &'m BTreeMap<String, String>,
    prefix: &str,
    name: &str,
) -> Option<&'m str> {
    let mut keys = map.keys();
    non_empty_value(
        map,
        keys.find(|key| key.strip_prefix(prefix) == Some(name))?,
    )
}

/// Parses a boolean `ferrolb.io/` annotation, which defaults to `usual`. The clause `so` is appended to the error for an invalid value.
pub(super) fn parse_bool(
    map: &BTreeMap<String, String>,
    name: &str,
    usual: bool,
    so: &str,
) -> Result<bool, FieldError> {
    match prefixed(map, OWN_PREFIX, name) {
        None => Ok(usual),
        Some("true") => Ok(true),
        Some("false") => Ok(false),
        Some(other) => Err(FieldError::new(
            format!("metadata.annotations[{OWN_PREFIX}{name}]"),
            format!("{} is neither true nor false, {so}", quoted(other)),
        )),
    }
}

/// Warnings for unknown `ferrolb.io/` annotations and for misspelt prefixes. `has` lists the ferrolb annotations valid
/// on the object's kind.
pub(super) fn unknown_own<'m>(
    map: &'m BTreeMap<String, String>,
    has: &'static [&'static str],
) -> impl Iterator<Item = FieldError> + 'm {
    let names = map.keys().filter(move |key| {
        let name = key.strip_prefix(OWN_PREFIX);
        name.is_some_and(|name| !has.contains(&name))
    });
    let known = move || match has {
        [] => "it supports no ferrolb annotations".to_owned(),
        [one] => format!("the only one is {OWN_PREFIX}{one}"),
        all => format!(
            "valid annotations are {OWN_PREFIX}{}",
            all.join(&format!(", {OWN_PREFIX}"))
        ),
    };
    let unknown = names.take(MAX_UNKNOWN_ANNOTATIONS).map(move |key| {
        FieldError::new(
            format!("metadata.annotations[{}]", shown(key)),
            format!(
                "this kind has no such annotation ({}), so it is ignored",
                known()
            ),
        )
    });
    misspelt_domains(map, has).chain(unknown)
}

/// Warnings for unknown annotations under either MetalLB prefix.
fn unknown(map: &BTreeMap<String, String>) -> impl Iterator<Item = FieldError> + '_ {
    let names = map.keys().filter_map(|key| {
        let mut prefixes = PREFIXES.iter();
        let (prefix, name) = prefixes.find_map(|p| Some((p, key.strip_prefix(p)?)))?;
        (!NAMES.contains(&name) && !OWN_NAMES.contains(&name)).then_some((key, prefix, name))
    });
    names.take(MAX_UNKNOWN_ANNOTATIONS).map(|(key, prefix, name)| {
        let message = match nearest(name, &NAMES) {
            Some(near) => format!(
                "there is no such annotation (did you mean {prefix}{near}?), so it is ignored"
            ),
            None => format!(
                "there is no such annotation (valid annotations are {prefix}{}), so it is ignored",
                NAMES.join(&format!(", {prefix}"))
            ),
        };
        FieldError::new(format!("metadata.annotations[{}]", shown(key)), message)
    })
}

/// Warnings for `metallb.universe.tf/` annotations that a different `metallb.io/` value overrides.
fn overridden_warnings(map: &BTreeMap<String, String>) -> impl Iterator<Item = FieldError> + '_ {
    let [first, second] = PREFIXES;
    let requests = NAMES.into_iter().filter(|name| *name != ALLOCATED_FROM);
    let other = move |name: &&str| {
        let text = |prefix| prefixed(map, prefix, name);
        text(first).zip(text(second)).is_some_and(|(a, b)| a != b)
    };
    requests.filter(other).map(move |name| {
        FieldError::new(
            format!("metadata.annotations[{second}{name}]"),
            format!("it has no effect, because {first}{name} is also set: remove one of them"),
        )
    })
}

/// Warnings for a misspelt MetalLB or ferrolb prefix, and for the ferrolb annotations in `own` under a MetalLB prefix.
fn misspelt_domains<'m>(
    map: &'m BTreeMap<String, String>,
    own: &'static [&'static str],
) -> impl Iterator<Item = FieldError> + 'm {
    let [metallb, older] = PREFIXES;
    let domains = [metallb, older, OWN_PREFIX].map(|prefix| prefix.trim_end_matches('/'));
    let near = move |key: &str| {
        let (domain, name) = key.split_once('/')?;
        if domain.starts_with("metallb") && own.contains(&name) {
            return Some(format!(
                "it has no effect: did you mean {OWN_PREFIX}{name}?"
            ));
        }
        let ours =
            || (domain.starts_with("metallb") && NAMES.contains(&name)).then_some(domains[0]);
        let near = typo_of(domain, &domains).or_else(ours)?;
        if domains.contains(&domain) {
            return None;
        }
        Some(format!(
            "it has no effect: did you mean {near}/{}?",
            shown(name)
        ))
    };
    let found = map.keys().filter_map(move |key| Some((key, near(key)?)));
    found.take(MAX_UNKNOWN_ANNOTATIONS).map(|(key, message)| {
        FieldError::new(format!("metadata.annotations[{}]", shown(key)), message)
    })
}

/// Warnings for load-balancer annotations that have no prefix or are written as labels.
pub(super) fn without_effect<'m>(
    map: &'m BTreeMap<String, String>,
    labels: &'m Labels,
) -> impl Iterator<Item = FieldError> + 'm {
    let [metallb, _] = PREFIXES;
    let bare = NAMES.iter().filter(|name| map.contains_key(**name));
    let bare = bare.map(move |name| {
        FieldError::new(
            format!("metadata.annotations[{name}]"),
            format!("it has no effect: did you mean {metallb}{name}?"),
        )
    });
    let labelled = labels.iter().map(|(key, _)| key).filter(|key| {
        let mut names = PREFIXES
            .iter()
            .filter_map(|prefix| key.strip_prefix(prefix));
        names.any(|name| NAMES.contains(&name))
            || key
                .strip_prefix(OWN_PREFIX)
                .is_some_and(|name| OWN_NAMES.contains(&name))
    });
    bare.chain(labelled.map(|key| {
        FieldError::new(
            format!("metadata.labels[{key}]"),
            "a label with this name has no effect: move it to metadata.annotations",
        )
    }))
}

/// A warning for the legacy annotation form of `spec.loadBalancerSourceRanges`. Only cloud load balancers read it; kube-proxy does not.
pub(super) fn source_ranges(map: &BTreeMap<String, String>) -> Option<FieldError> {
    const OLD: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let text = "it has no effect, so every client may connect: move the ranges to spec.loadBalancerSourceRanges";
    non_empty_value(map, OLD).map(|_| FieldError::new(format!("metadata.annotations[{OLD}]"), text))
}

/// The field path and value of annotation `name` under either MetalLB prefix. An empty value is treated as absent.
fn find<'m>(
    map: &'m BTreeMap<String, String>,
    name: &str,
    longest: usize,
) -> Result<Option<(String, &'m str)>, FieldError> {
    first_of(map, &PREFIXES.map(|prefix| (prefix, name)), longest)
}

/// The field path and value of the first annotation in `spellings` (prefix, name) that is set. Fails above `longest` bytes.
pub(super) fn first_of<'m>(
    map: &'m BTreeMap<String, String>,
    spellings: &[(&str, &str)],
    longest: usize,
) -> Result<Option<(String, &'m str)>, FieldError> {
    for (prefix, name) in spellings {
        let Some(value) = prefixed(map, prefix, name) else {
            continue;
        };
        let field = format!("metadata.annotations[{prefix}{name}]");
        if value.len() > longest || value.chars().any(char::is_control) {
            return Err(FieldError::new(
                field,
                format!(
                    "{} is too long or not plain text: use at most {longest} bytes",
                    quoted(value)
                ),
            ));
        }
        return Ok(Some((field, value)));
    }
    Ok(None)
}

pub(super) fn addresses(field: &str, list: &str) -> Result<Vec<IpAddr>, FieldError> {
    let mut addresses: Vec<IpAddr> = Vec::new();
    for text in list.split(',') {
        let address = ip(field, text)?;
        if addresses
            .iter()
            .any(|a| Family::of(*a) == Family::of(address))
        {
            return Err(FieldError::new(
                field,
                format!(
                    "{} requests two addresses of one family: request at most one per family",
                    quoted(list)
                ),
            ));
        }
        addresses.push(address);
    }
    Ok(addresses)
}
