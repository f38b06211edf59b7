//! Decodes IPAddressPool and L2Advertisement.

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::advertisement::PreferredNodes;
use ferrolb_api::crd::definition::MAX_POOL_RANGES;
use ferrolb_api::crd::{AddressRange, IpAddressPool, L2Advertisement, ServiceAllocation};
use ferrolb_api::quote::quoted;
use serde::Deserialize;
use serde_json::Value;

use super::annotations::{forwarding, unknown_own};
use super::errors::Errors;
use super::json::{Metadata, typed};
use super::{FieldError, Parts, grants, selector};

/// The maximum number of invalid ranges, and of overlaps, reported per pool.
const MAX_RANGE_ERRORS: usize = 10;
/// IFNAMSIZ without the terminating zero.
const MAX_INTERFACE_NAME_BYTES: usize = 15;

#[derive(Deserialize)]
struct ResourceJson<S> {
    metadata: Option<Metadata>,
    spec: Option<S>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PoolSpec {
    addresses: Option<Vec<String>>,
    auto_assign: Option<bool>,
    #[serde(rename = "avoidBuggyIPs")]
    avoid_buggy_ips: Option<bool>,
    service_allocation: Option<Allocation>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Allocation {
    priority: Option<i64>,
    namespaces: Option<Vec<String>>,
    namespace_selectors: Option<Vec<selector::SelectorJson>>,
    service_selectors: Option<Vec<selector::SelectorJson>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AdvertisementSpec {
    #[serde(rename = "ipAddressPools")]
    pools: Option<Vec<String>>,
    #[serde(rename = "ipAddressPoolSelectors")]
    pool_selectors: Option<Vec<selector::SelectorJson>>,
    node_selectors: Option<Vec<selector::SelectorJson>>,
    preferred_node_selectors: Option<Vec<Preferred>>,
    interfaces: Option<Vec<String>>,
    service_selectors: Option<Vec<selector::SelectorJson>>,
}

#[derive(Deserialize)]
struct Preferred {
    weight: i64,
    preference: selector::SelectorJson,
}

/// Decodes an IPAddressPool. Skips invalid ranges, and also returns their errors.
pub(super) fn decode_pool(
    value: &Value,
    key: ObjectKey,
) -> Result<Parts<IpAddressPool>, FieldError> {
    let raw: ResourceJson<PoolSpec> = typed(value)?;
    let Some(spec) = raw.spec else {
        return Err(FieldError::new(
            "spec",
            "is missing: a pool needs spec.addresses",
        ));
    };
    let mut metadata = raw.metadata.unwrap_or_default();
    let mut wrong = Errors::default();
    let allocation = match spec.service_allocation {
        None => None,
        Some(a) => Some(ServiceAllocation {
            priority: wrong.or_default(priority(a.priority.unwrap_or_default())),
            namespaces: a.namespaces.unwrap_or_default(),
            namespace_selectors: selector::list(
                "spec.serviceAllocation.namespaceSelectors",
                a.namespace_selectors,
            )?,
            service_selectors: selector::list(
                "spec.serviceAllocation.serviceSelectors",
                a.service_selectors,
            )?,
        }),
    };
    let ranges = ranges("spec.addresses", &spec.addresses.unwrap_or_default())?;
    let annotations = metadata.annotations();
    let mut grants = grants::decode(&annotations, &ranges.usable);
    let forwarding = grants.notes.or_default(forwarding(&annotations));
    let mut errors = ranges.errors.into_iter().chain(wrong).chain(grants.errors);
    let error = errors.next();
    let notes = errors.chain(ranges.overlaps).chain(grants.notes).collect();
    let pool = IpAddressPool {
        reserved: grants.reserved,
        quota: grants.quota,
        fenced: grants.fenced,
        closed: grants.closed,
        reuse_delay: grants.reuse_delay,
        forwarding,
        key,
        created: metadata.created(),
        labels: metadata.labels(),
        ranges: ranges.usable,
        auto_assign: spec.auto_assign.unwrap_or(true),
        avoid_buggy_ips: spec.avoid_buggy_ips.unwrap_or(false),
        allocation,
    };
    Ok((pool, error, notes))
}

fn priority(number: i64) -> Result<u32, FieldError> {
    u32::try_from(number).map_err(|_| {
        FieldError::new(
            "spec.serviceAllocation.priority",
            format!("{number} is not a priority: use 1 (first) and up, or 0 for last"),
        )
    })
}

/// The result of parsing a pool's `addresses`.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    /// The ranges that could be read, without overlaps.
    pub(super) usable: Vec<AddressRange>,
    /// Errors for invalid entries, up to `MAX_RANGE_ERRORS`.
    pub(super) errors: Vec<FieldError>,
    /// Warnings for overlapping entries, up to `MAX_RANGE_ERRORS`.
    pub(super) overlaps: Vec<FieldError>,
}

/// Parses a pool's `addresses`; `field` is the list's path. Fails if the list is too long or has no valid entry.
pub(super) fn ranges(field: &str, texts: &[String]) -> Result<Ranges, FieldError> {
    if texts.is_empty() {
        return Err(FieldError::new(
            field,
            "is empty: a pool needs at least one CIDR or range of addresses",
        ));
    }
    if texts.len() > MAX_POOL_RANGES {
        return Err(FieldError::new(
            field,
            format!(
                "has {} entries, more than {MAX_POOL_RANGES}: write ranges instead",
                texts.len()
            ),
        ));
    }
    let mut errors = Vec::new();
    let mut found: Vec<Option<AddressRange>> = Vec::with_capacity(texts.len());
    for (i, text) in texts.iter().enumerate() {
        let range = AddressRange::parse(text);
        if let Err(error) = &range
            && errors.len() < MAX_RANGE_ERRORS
        {
            errors.push(FieldError::new(format!("{field}[{i}]"), error.to_string()));
        }
        found.push(range.ok());
    }
    if found.iter().all(Option::is_none) {
        return Err(errors.swap_remove(0));
    }
    let overlaps = unite(&mut found).into_iter().take(MAX_RANGE_ERRORS);
    let overlaps = overlaps.map(|(i, other, same)| {
        let text = |i: usize| texts.get(i).map_or("", |text| text.trim());
        let (one, other) = (text(i), text(other));
        let message = if same {
            format!("{one} is the same as {other} in this list: remove one of them")
            } else {
            format!(
                "{one} overlaps {other} in this list, and the addresses in both count once: remove the overlap from one range"
            )
        };
        FieldError::new(format!("{field}[{i}]"), message)
    });
    Ok(Ranges {
        overlaps: overlaps.collect(),
        usable: found.into_iter().flatten().collect(),
        errors,
    })
}

/// Merges a pool's overlapping ranges in place; an absorbed range becomes `None`. Returns (higher index, lower index, whether the two
/// ranges are equal) for each overlapping pair found.
fn unite(ranges: &mut [Option<AddressRange>]) -> Vec<(usize, usize, bool)> {
    let all = ranges.iter().enumerate();
    let mut order: Vec<(AddressRange, usize)> = all.filter_map(|(i, r)| Some(((*r)?, i))).collect();
    // Once sorted by start, a range needs comparing only with the earlier range that ends last.
    order.sort();
    let mut pairs = Vec::new();
    let mut order = order.into_iter();
    let Some(mut furthest) = order.next() else {
        return pairs;
    };
    let mut united = furthest;
    for (range, i) in order {
        let (reaching, other) = furthest;
        if !range.overlaps(&reaching) {
            (furthest, united) = ((range, i), (range, i));
            continue;
        }
        pairs.push((i.max(other), i.min(other), range == reaching));
        if range.last > reaching.last {
            furthest = (range, i);
            united.0.last = range.last;
        }
        for (at, now) in [(i, None), (united.1, Some(united.0))] {
            if let Some(range) = ranges.get_mut(at) {
                *range = now;
            }
        }
    }
    pairs
}

/// Decodes an L2Advertisement. Skips an invalid node preference. An invalid selector or interface rejects the object, because ignoring it
/// would announce too widely.
pub(super) fn decode_advertisement(
    value: &Value,
    key: ObjectKey,
) -> Result<Parts<L2Advertisement>, FieldError> {
    let raw: ResourceJson<AdvertisementSpec> = typed(value)?;
    let annotations = raw.metadata.unwrap_or_default().annotations();
    let spec = raw.spec.unwrap_or_default();
    let interfaces = spec.interfaces.unwrap_or_default();
    for (i, name) in interfaces.iter().enumerate() {
        let fits = !name.is_empty()
            && name.len() <= MAX_INTERFACE_NAME_BYTES
            && !name.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control());
        if !fits {
            return Err(FieldError::new(
                format!("spec.interfaces[{i}]"),
                format!("{} is not the name of an interface", quoted(name)),
            ));
        }
    }
    let preferred = spec.preferred_node_selectors.unwrap_or_default();
    let preferred = preferred.into_iter().enumerate();
    let mut wrong = Errors::default();
    let preferred = preferred.filter_map(|(i, preferred)| wrong.ok(preferred_nodes(i, preferred)));
    let advertisement = L2Advertisement {
        key,
        pools: spec.pools.unwrap_or_default(),
        pool_selectors: selector::list("spec.ipAddressPoolSelectors", spec.pool_selectors)?,
        node_selectors: selector::list("spec.nodeSelectors", spec.node_selectors)?,
        preferred_nodes: preferred.collect(),
        interfaces,
        service_selectors: selector::list("spec.serviceSelectors", spec.service_selectors)?,
    };
    let (error, mut notes) = wrong.split();
    notes.extend(unknown_own(&annotations, &[]));
    Ok((advertisement, error, notes))
}

fn preferred_nodes(index: usize, raw: Preferred) -> Result<PreferredNodes, FieldError> {
    let field = |name: &str| format!("spec.preferredNodeSelectors[{index}].{name}");
    let weight = u8::try_from(raw.weight).ok();
    let weight = weight.filter(|weight| (1..=100).contains(weight));
    let wrong = || format!("{} is not a weight: use 1 to 100", raw.weight);
    Ok(PreferredNodes {
        weight: weight.ok_or_else(|| FieldError::new(field("weight"), wrong()))?,
        preference: selector::decode_selector(&field("preference"), raw.preference)?,
    })
}
