//! The ConfigMap of MetalLB 0.9: strict YAML inside a string. A pool that cannot be read does not affect the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::crd::bgp::BgpAdvertisement;
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::problem::shown;
use ferrolb_api::quote::quoted;
use serde::Deserialize;
use serde_json::Value;

use super::errors::Errors;
use super::json::{Metadata, one_of, typed};
use super::{FieldError, pool, unknown};
use crate::yaml;

mod bgp;

/// The name of MetalLB's legacy ConfigMap, which is also its data key.
const NAME: &str = "config";
const FIELD: &str = "data.config";
/// The maximum length of a legacy pool name, which need not be a valid Kubernetes object name.
const MAX_NAME_BYTES: usize = 253;

#[derive(Deserialize)]
struct ConfigMapJson {
    metadata: Option<Metadata>,
    data: Option<BTreeMap<String, Option<String>>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Config {
    address_pools: Option<Vec<Value>>,
    peers: Option<Vec<Value>>,
    bfd_profiles: Option<Vec<Value>>,
    bgp_communities: Option<BTreeMap<String, String>>,
}

const POOLS: &str = "address-pools";
const FIELDS: [&str; 4] = [POOLS, "peers", "bgp-communities", "bfd-profiles"];
const POOL_FIELDS: [&str; 6] = [
    "name",
    "protocol",
    "addresses",
    "avoid-buggy-ips",
    "auto-assign",
    "bgp-advertisements",
];

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Pool {
    name: Option<String>,
    protocol: Option<String>,
    addresses: Option<Vec<String>>,
    avoid_buggy_ips: Option<bool>,
    auto_assign: Option<bool>,
    bgp_advertisements: Option<Vec<Value>>,
}

/// Decodes MetalLB's legacy ConfigMap. Returns `None` for any other ConfigMap.
pub(super) fn decode(
    value: &Value,
    key: ObjectKey,
    namespace: &str,
) -> Result<Option<(LegacyConfig, Vec<FieldError>)>, FieldError> {
    if key.namespace() != namespace || key.name() != NAME {
        return Ok(None);
    }
    let raw: ConfigMapJson = typed(value)?;
    let created = raw.metadata.and_then(|metadata| metadata.created());
    match raw.data.unwrap_or_default().remove(NAME) {
        Some(text) => {
            let (mut config, notes) = parse(&text.unwrap_or_default(), key)?;
            for pool in &mut config.pools {
                pool.created = created;
            }
            Ok(Some((config, notes)))
        }
        None => Ok(None),
    }
}

/// Scans a line for `key: value` pairs; values may be cut short. Uses no parser, because the text may not be valid YAML or JSON.
fn fields(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let code = line.split('#').next().unwrap_or_default();
    let pairs = code
        .split(['{', ',', '}'])
        .filter_map(|part| part.split_once(':'));
    let marks = [' ', '\t', '"', '\''];
    pairs.map(move |(name, value)| (name.trim_matches(marks), value.trim_matches(marks)))
}

/// Whether `name` is `address-pools`, ignoring case, hyphens and underscores.
fn is_pools(name: &str) -> bool {
    name.replace(['-', '_'], "")
        .eq_ignore_ascii_case("addresspools")
}

/// A warning for a ConfigMap that holds a MetalLB or kube-proxy configuration under a name or key that ferrolb does not read.
pub(super) fn misplaced_config_warning(
    value: &Value,
    key: &ObjectKey,
    namespace: &str,
) -> Option<FieldError> {
    let data = value.get("data")?.as_object()?;
    data.iter().find_map(|(field, text)| {
        let mut fields = text.as_str()?.lines().flat_map(fields);
        let here = key.namespace() == namespace && key.name() == NAME && *field == NAME;
        let why = fields.find_map(|field| match field {
            (name, _) if !here && is_pools(name) => Some(format!(
                "holds address-pools, but is not read: the configuration is read from the ConfigMap {namespace}/{NAME}, key {NAME}, so move it there"
            )),
            ("kind", "KubeProxyConfiguration") => Some(
                "holds a KubeProxyConfiguration, but is not read: it is read from a ConfigMap kube-proxy, key config.conf, or from the file \
                 that --config names"
                    .to_owned(),
            ),
            _ => None,
        })?;
        Some(FieldError::new(format!("data.{}", shown(field)), why))
    })
}

/// Parses the YAML under the `config` key of MetalLB's legacy ConfigMap. Also returns non-fatal errors.
pub(crate) fn parse(
    text: &str,
    key: ObjectKey,
) -> Result<(LegacyConfig, Vec<FieldError>), FieldError> {
    let in_text = |error| FieldError::in_text(FIELD, &error);
    let (value, twice) = yaml::lenient(yaml::embedded(text)).map_err(in_text)?;
    let config: Config = if value.is_null() {
        Config::default()
    } else {
        typed(&value).map_err(prefix_field)?
    };
    let unknown = unknown::first(&value, &FIELDS).map(prefix_field);
    if config.address_pools.is_none()
        && let Some(error) = unknown
    {
        // The unknown field may be a misspelt `address-pools`, so reject the ConfigMap rather than drop all pools.
        return Err(error);
    }
    let mut notes = Errors::default();
    notes.extend(twice.map(|error| in_text(error).so(yaml::LAST_COUNTS)));
    notes.extend(unknown.map(|error| error.so("so it is ignored")));
    let mut pools: Vec<IpAddressPool> = Vec::new();
    let mut broken = Vec::new();
    let mut names = BTreeSet::new();
    let mut routes = Vec::new();
    let (peering, of_peers) = bgp::peering(&config, key.namespace());
    let is_peering_broken = of_peers.any();
    notes.extend(of_peers.into_iter().map(|error| {
        prefix_field(
            error.so("so the peers keep their previous version, or only the others are used"),
        )
    }));
    notes.extend(bgp::echo_notes(&config).map(prefix_field));
    let aliases = config.bgp_communities.unwrap_or_default();
    for (i, raw) in config
        .address_pools
        .unwrap_or_default()
        .into_iter()
        .enumerate()
    {
        let name = raw.get("name").and_then(Value::as_str).unwrap_or_default();
        let name = name.to_owned();
        let twice = !names.insert(name.clone());
        match fields_of_pool(i, &raw).and_then(|raw| read_pool(i, raw, &key, twice, &aliases)) {
            Ok(ReadPool {
                pool,
                advertisements,
                errors,
                overlaps,
            }) => {
                routes.extend(advertisements);
                pools.push(pool);
                if !errors.is_empty() {
                    broken.push(name);
                }
                let so = "so this pool keeps its previous version, or has only the other ranges if it has none";
                let errors = errors.into_iter().map(|error| error.so(so));
                notes.extend(errors.chain(overlaps).map(prefix_field));
            }
            Err(error) => {
                if !twice {
                    broken.push(name);
                }
                notes.push(prefix_field(error));
            }
        }
    }
    let mut config = LegacyConfig::new(key, pools, broken).with_routes(routes);
    config.peering = peering;
    config.is_peering_broken = is_peering_broken;
    Ok((config, notes.into_iter().collect()))
}

/// Deserializes a legacy pool. Rejects a pool with an unknown field, which may be a misspelt restriction such as `auto-assign: false`.
fn fields_of_pool(index: usize, value: &Value) -> Result<Pool, FieldError> {
    let pool = match unknown::first(value, &POOL_FIELDS) {
        Some(error) => Err(error),
        None => typed(value),
    };
    pool.map_err(|error| {
        let error =
            error.so("so this pool keeps its previous version, or is not used if it has none");
        let field = match error.field.as_str() {
            "" => format!("{POOLS}[{index}]"),
            field => format!("{POOLS}[{index}].{field}"),
        };
        FieldError::new(field, error.message)
    })
}

fn prefix_field(error: FieldError) -> FieldError {
    let field = if error.field.is_empty() {
        FIELD.to_owned()
    } else {
        format!("{FIELD}.{}", error.field)
    };
    FieldError::new(field, error.message)
}

struct ReadPool {
    pool: IpAddressPool,
    /// The pool's BGP advertisements; empty for layer 2.
    advertisements: Vec<Arc<BgpAdvertisement>>,
    /// Errors for `addresses` entries that are not valid ranges.
    errors: Vec<FieldError>,
    /// Warnings for ranges that overlap within the pool.
    overlaps: Vec<FieldError>,
}

fn read_pool(
    index: usize,
    raw: Pool,
    key: &ObjectKey,
    twice: bool,
    aliases: &BTreeMap<String, String>,
) -> Result<ReadPool, FieldError> {
    let field = |name: &str| format!("address-pools[{index}].{name}");
    let Some(name) = raw.name.filter(|n| !n.is_empty()) else {
        return Err(FieldError::new(field("name"), "is missing: name the pool"));
    };
    if name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
        return Err(FieldError::new(
            field("name"),
            format!(
                "{} is too long or not plain text: use at most {MAX_NAME_BYTES} bytes",
                quoted(&name)
            ),
        ));
    }
    if twice {
        return Err(FieldError::new(
            field("name"),
            format!(
                "there are two pools {}: the first is used, rename the other",
                quoted(&name)
            ),
        ));
    }
    let is_routed = match raw.protocol.as_deref() {
        Some("layer2") => false,
        Some("bgp") => true,
        None | Some("") => {
            return Err(FieldError::new(
                field("protocol"),
                "is missing: write layer2 or bgp",
            ));
        }
        Some(other) => return Err(one_of(field("protocol"), other, "layer2 or bgp")),
    };
    let advertisements = raw.bgp_advertisements.unwrap_or_default();
    if !is_routed && !advertisements.is_empty() {
        return Err(FieldError::new(
            field("bgp-advertisements"),
            "a layer2 pool cannot have BGP advertisements: remove them",
        ));
    }
    let ranges = pool::ranges(&field("addresses"), &raw.addresses.unwrap_or_default())?;
    let pool = IpAddressPool {
        key: ObjectKey::new(key.namespace(), name),
        ranges: ranges.usable,
        auto_assign: raw.auto_assign.unwrap_or(true),
        avoid_buggy_ips: raw.avoid_buggy_ips.unwrap_or(false),
        ..IpAddressPool::default()
    };
    let advertisements = if is_routed {
        bgp::advertisements(&field("bgp-advertisements"), &pool, advertisements, aliases)?
    } else {
        Vec::new()
    };
    Ok(ReadPool {
        pool,
        advertisements,
        errors: ranges.errors,
        overlaps: ranges.overlaps,
    })
}
