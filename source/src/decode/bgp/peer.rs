//! Decodes a BGPPeer; v1beta1 has a subset of the v1beta2 fields. As in Go, an empty or zero value means unset, except for
//! `enableGracefulRestart: false`.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::bgp::{BgpPeer, Password, PeerAsn};
use serde::Deserialize;
use serde_json::Value;

use super::{ResourceJson, within};
use crate::decode::json::{ip, one_of, typed};
use crate::decode::selector::{self, SelectorJson};
use crate::decode::{FieldError, duration};

const DEFAULT_PORT: u16 = 179;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    #[serde(rename = "myASN")]
    my_asn: Option<i64>,
    #[serde(rename = "localASN")]
    local_asn: Option<i64>,
    #[serde(rename = "peerASN")]
    peer_asn: Option<i64>,
    #[serde(rename = "dynamicASN")]
    dynamic_asn: Option<String>,
    peer_address: Option<String>,
    peer_port: Option<i64>,
    source_address: Option<String>,
    #[serde(rename = "routerID")]
    router_id: Option<String>,
    hold_time: Option<String>,
    keepalive_time: Option<String>,
    connect_time: Option<String>,
    node_selectors: Option<Vec<SelectorJson>>,
    /// `password` and `password_secret` accept any JSON type, because serde's type errors would quote the password.
    #[serde(default)]
    password: Value,
    #[serde(default)]
    password_secret: Value,
    bfd_profile: Option<String>,
    enable_graceful_restart: Option<bool>,
    ebgp_multi_hop: Option<bool>,
    dual_stack_address_family: Option<bool>,
    interface: Option<String>,
    vrf: Option<String>,
}

fn field_error<T>(name: &str, text: impl Into<String>) -> Result<T, FieldError> {
    Err(FieldError::new(format!("spec.{name}"), text))
}

fn non_empty(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

fn address(name: &str, text: &Option<String>) -> Result<Option<IpAddr>, FieldError> {
    non_empty(text)
        .map(|text| ip(format!("spec.{name}"), text))
        .transpose()
}

/// Returns a BGPPeer's local ASN and peer ASN.
fn numbers(spec: &Spec) -> Result<(u32, PeerAsn), FieldError> {
    let asn = |name, given: Option<i64>| within(name, given.filter(|asn| *asn != 0), 1..=u32::MAX);
    let Some(mine) = asn("myASN", spec.my_asn)? else {
        return field_error("myASN", "is missing: set the nodes' ASN");
    };
    let theirs = match (asn("peerASN", spec.peer_asn)?, non_empty(&spec.dynamic_asn)) {
        (Some(asn), None) => PeerAsn::Is(asn),
        (None, Some("internal")) => PeerAsn::Is(mine),
        (None, Some("external")) => PeerAsn::External,
        (None, Some(other)) => {
            return Err(one_of("spec.dynamicASN", other, "internal or external"));
        }
        (None, None) => return field_error("peerASN", "is missing: set the router's ASN"),
        (Some(_), Some(_)) => {
            return field_error(
                "dynamicASN",
                "cannot be combined with peerASN: remove one of them",
            );
        }
    };
    let local = asn("localASN", spec.local_asn)?;
    let only_external = [
        ("localASN", local.is_some()),
        ("ebgpMultiHop", spec.ebgp_multi_hop == Some(true)),
    ];
    match only_external
        .into_iter()
        .find(|(_, is_set)| *is_set && theirs == PeerAsn::Is(mine))
    {
        Some((name, _)) => field_error(name, "applies only to eBGP peers: remove it"),
        None => Ok((local.unwrap_or(mine), theirs)),
    }
}

/// The BGP hold time in seconds (0 if it is not set), the keepalive time and the connect time.
fn timers(spec: &Spec) -> Result<(u16, Option<Duration>, Option<Duration>), FieldError> {
    let time = |name: &str, text| {
        non_empty(text)
            .map(|text| duration::parse(&format!("spec.{name}"), text))
            .transpose()
    };
    let is_set = |time: &Duration| !time.is_zero();
    let (keepalive, connect) = (
        time("keepaliveTime", &spec.keepalive_time)?.filter(is_set),
        time("connectTime", &spec.connect_time)?.filter(is_set),
    );
    let hold = time("holdTime", &spec.hold_time)?
        .filter(is_set)
        .or(keepalive.map(|time| time.saturating_mul(3)));
    let seconds = |time: Duration, least| {
        u16::try_from(time.as_secs())
            .ok()
            .filter(|seconds| *seconds >= least)
    };
    if keepalive.is_some_and(|time| seconds(time, 1).is_none() || Some(time) > hold) {
        return field_error(
            "keepaliveTime",
            "is out of range: use at least 1s, and at most the hold time",
        );
    }
    if connect.is_some_and(|time| seconds(time, 1).is_none()) {
        return field_error("connectTime", "is out of range: use 1s to 65535s");
    }
    let Some(hold) = hold else {
        return Ok((0, None, connect));
    };
    seconds(hold, 3).map_or_else(
        || field_error("holdTime", "is out of range: use 3s to 65535s"),
        |hold| Ok((hold, keepalive, connect)),
    )
}

pub(super) fn decode(value: &Value, key: ObjectKey) -> Result<BgpPeer, FieldError> {
    let spec = typed::<ResourceJson<Spec>>(value)?.spec.unwrap_or_default();
    if non_empty(&spec.interface).is_some() {
        return field_error(
            "interface",
            "unnumbered BGP is not supported: give the router an address, and name it in peerAddress",
        );
    }
    if non_empty(&spec.vrf).is_some() {
        return field_error("vrf", "is not supported: peer in the default VRF");
    }
    let (my_asn, peer_asn) = numbers(&spec)?;
    let (hold_time, keepalive_time, connect_time) = timers(&spec)?;
    let router = match address("peerAddress", &spec.peer_address)? {
        None => return field_error("peerAddress", "is missing: set the router's IP"),
        Some(IpAddr::V6(ip)) if ip.is_unicast_link_local() => {
            return field_error(
                "peerAddress",
                "is link-local: use a routable address of the router",
            );
        }
        Some(ip) if ip.is_unspecified() || ip.is_multicast() => {
            return field_error("peerAddress", "is not a host address: use the router's IP");
        }
        Some(ip) => ip,
    };
    let source = address("sourceAddress", &spec.source_address)?;
    if source.is_some_and(|source| source.is_ipv4() != router.is_ipv4()) {
        return field_error(
            "sourceAddress",
            "is not in the IP family of peerAddress: use the same family for both",
        );
    }
    let router_id = match address("routerID", &spec.router_id)? {
        Some(IpAddr::V4(id)) if id != Ipv4Addr::UNSPECIFIED => Some(id),
        Some(_) => {
            return field_error(
                "routerID",
                "is not an IPv4 host address: write it like 192.0.2.1",
            );
        }
        None => None,
    };
    let secret = match (&spec.password_secret, spec.password_secret.get("name")) {
        (Value::Null | Value::Object(_), None | Some(Value::Null)) => None,
        (_, Some(Value::String(name))) => (!name.is_empty()).then(|| name.clone()),
        _ => {
            return field_error(
                "passwordSecret",
                "does not name a Secret: write it like {name: router}",
            );
        }
    };
    let password = match &spec.password {
        Value::Null => "",
        Value::String(text) if text.len() > Password::MAX_BYTES => {
            return field_error(
                "password",
                format!("is too long: use at most {} bytes", Password::MAX_BYTES),
            );
        }
        Value::String(text) if !text.is_empty() && secret.is_some() => {
            return field_error(
                "password",
                "cannot be combined with passwordSecret: remove one of them",
            );
        }
        Value::String(text) => text,
        _ => return field_error("password", "is not a string: put it in quotes"),
    };
    Ok(BgpPeer {
        key,
        my_asn,
        peer_asn,
        address: (
            router,
            within(
                "peerPort",
                spec.peer_port.filter(|port| *port != 0),
                1..=u16::MAX,
            )?
            .unwrap_or(DEFAULT_PORT),
        )
            .into(),
        source,
        router_id,
        hold_time,
        keepalive_time,
        connect_time,
        password: Password::new(password.as_bytes()),
        secret,
        bfd_profile: non_empty(&spec.bfd_profile).map(str::to_owned),
        graceful_restart: spec.enable_graceful_restart.unwrap_or(true),
        multihop: spec.ebgp_multi_hop.unwrap_or(false),
        dual_stack: spec.dual_stack_address_family.unwrap_or(false),
        node_selectors: selector::list("spec.nodeSelectors", spec.node_selectors)?,
    })
}
