//! Decodes the pool annotations that restrict allocation: IP reservations, namespace quotas, cross-namespace sharing and the reuse delay.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::annotations::{
    FORWARDING, OWN_PREFIX, QUOTA, RESERVE, REUSE_DELAY, SHARE_ACROSS_NAMESPACES,
};
use ferrolb_api::crd::AddressRange;
use ferrolb_api::quote::quoted;
use ferrolb_api::{Family, ObjectKey, address};

use super::annotations::{non_empty_value, parse_bool, unknown_own};
use super::errors::Errors;
use super::json::check_name;
use super::{FieldError, duration};

/// The maximum number of entries in a reserve or quota annotation.
const MAX_ENTRIES: usize = 1000;
const MAX_REUSE_DELAY: Duration = Duration::from_hours(30 * 24);

/// The allocation restrictions in a pool's annotations.
#[derive(Default)]
pub(super) struct Grants {
    pub(super) reserved: Vec<(IpAddr, ObjectKey)>,
    pub(super) quota: Vec<(String, u32)>,
    pub(super) fenced: bool,
    pub(super) closed: bool,
    pub(super) reuse_delay: Duration,
    /// Errors in the pool's reserve, quota and reuse-delay annotations. A typo must not lift a restriction, so the pool's previous version
    /// stays in use. Without a previous version, every namespace's IP quota is 0.
    pub(super) errors: Errors,
    /// Annotation warnings that do not block allocation.
    pub(super) notes: Errors,
}

/// Decodes a pool's allocation restrictions from its annotations. Reserved IPs must be within `ranges`.
pub(super) fn decode(map: &BTreeMap<String, String>, ranges: &[AddressRange]) -> Grants {
    let mut grants = Grants::default();
    grants.notes.extend(unknown_own(
        map,
        &[
            RESERVE,
            QUOTA,
            REUSE_DELAY,
            SHARE_ACROSS_NAMESPACES,
            FORWARDING,
        ],
    ));
    // Fail closed: an invalid value disables cross-namespace sharing.
    let so = "so Services in different namespaces cannot share an IP";
    let shared = parse_bool(map, SHARE_ACROSS_NAMESPACES, true, so);
    grants.fenced = !grants.notes.or(shared, false);
    grants.reuse_delay = grants.errors.or_default(reuse_delay(map));
    let (reserved, quota) = (&mut grants.reserved, &mut grants.quota);
    entries(map, RESERVE, &mut grants.errors, |entry| {
        reserved.push(reservation(entry, ranges, reserved)?);
        Ok(())
    });
    entries(map, QUOTA, &mut grants.errors, |entry| {
        quota.push(limit(entry, quota)?);
        Ok(())
    });
    grants.reserved.sort();
    grants.closed = grants.errors.any();
    if grants.closed {
        grants.quota = vec![("*".to_owned(), 0)];
    }
    grants
}

fn reuse_delay(map: &BTreeMap<String, String>) -> Result<Duration, FieldError> {
    let own = format!("{OWN_PREFIX}{REUSE_DELAY}");
    let Some(text) = non_empty_value(map, &own) else {
        return Ok(Duration::ZERO);
    };
    let field = format!("metadata.annotations[{own}]");
    let delay = duration::parse(&field, text).ok();
    delay
        .filter(|delay| *delay <= MAX_REUSE_DELAY)
        .ok_or_else(|| {
            let why = "cannot be used: write a time like 30s or 1h30m, at most 720h";
            FieldError::new(field, format!("{} {why}", quoted(text)))
        })
}

/// Calls `read` for each comma-separated entry of annotation `name`, and records the failures in `notes`.
fn entries(
    map: &BTreeMap<String, String>,
    name: &str,
    notes: &mut Errors,
    mut read: impl FnMut(&str) -> Result<(), String>,
) {
    let own = format!("{OWN_PREFIX}{name}");
    let entries = non_empty_value(map, &own)
        .into_iter()
        .flat_map(|text| text.split(','));
    let entries = entries.map(str::trim).filter(|entry| !entry.is_empty());
    let mut note = |text| {
        notes.push(FieldError::new(
            format!("metadata.annotations[{own}]"),
            text,
        ))
    };
    for (index, entry) in entries.enumerate() {
        if index == MAX_ENTRIES {
            return note(format!(
                "there are more than {MAX_ENTRIES} entries: remove some"
            ));
        }
        if let Err(why) = read(entry) {
            note(format!("{} cannot be used: {why}", quoted(entry)));
        }
    }
}

/// Parses a reservation, `IP=namespace/name`. The IP must be in `ranges`, and a Service may have only one reservation per IP family.
fn reservation(
    entry: &str,
    ranges: &[AddressRange],
    others: &[(IpAddr, ObjectKey)],
) -> Result<(IpAddr, ObjectKey), String> {
    let parts = entry.split_once('=').and_then(|(ip, service)| {
        let (namespace, name) = service.trim().split_once('/')?;
        let good = |text: &str, longest| check_name("", text, longest).is_ok();
        let named = good(namespace, 63) && good(name, 253);
        named.then_some((ip.trim(), ObjectKey::new(namespace, name)))
    });
    let Some((text, service)) = parts else {
        return Err("write an address and a Service, as in 192.0.2.10=shop/web".to_owned());
    };
    let Some(ip) = address::parse(text) else {
        return Err(format!("{} is not an IP address", quoted(text)));
    };
    if !ranges.iter().any(|r| (r.first..=r.last).contains(&ip)) {
        return Err(format!("the pool does not contain {ip}"));
    }
    let mut of_service = others.iter().filter(|(_, other)| *other == service);
    match of_service.find(|(other, _)| Family::of(*other) == Family::of(ip)) {
        Some((other, _)) => Err(format!("{other} is reserved for {service} already")),
        None => Ok((ip, service)),
    }
}

/// Parses a quota, `namespace=N`: the maximum number of IPs per family. `*` applies to each unlisted namespace.
fn limit(entry: &str, others: &[(String, u32)]) -> Result<(String, u32), String> {
    let parts = entry.split_once('=').and_then(|(namespace, most)| {
        let namespace = namespace.trim();
        let named = namespace == "*" || check_name("", namespace, 63).is_ok();
        named.then_some((namespace, most.trim().parse().ok()?))
    });
    let Some((namespace, most)) = parts else {
        return Err("write a namespace and a number, as in team-a=5".to_owned());
    };
    if others.iter().any(|(other, _)| other == namespace) {
        Err(format!("{namespace} has a quota already"))
    } else {
        Ok((namespace.to_owned(), most))
    }
}
