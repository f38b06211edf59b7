//! Converts the BGP settings of MetalLB's old ConfigMap to the specs of the objects that replaced them. Unset fields are left out.

use ferrolb_api::crd::LabelSelector;
use ferrolb_api::crd::bgp::{BfdProfile, BgpAdvertisement, BgpPeer, PeerAsn};
use serde_json::{Value, json};

fn without_unset(mut spec: Value) -> Value {
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|_, value| {
            ![Value::Null, json!(false), json!(""), json!([]), json!({})].contains(value)
        });
    }
    spec
}

fn selector(selector: &LabelSelector) -> Value {
    let expressions = selector.match_expressions.iter();
    let expressions = expressions.map(|e| {
        without_unset(
            json!({"key": e.key, "operator": format!("{:?}", e.operator), "values": e.values}),
        )
    });
    without_unset(
        json!({"matchLabels": selector.match_labels, "matchExpressions": Vec::from_iter(expressions)}),
    )
}

/// The spec of a BGPPeer. `profile`: the new name of its BFD profile.
pub(super) fn peer(peer: &BgpPeer, profile: Option<String>) -> Value {
    without_unset(json!({
        "myASN": peer.my_asn,
        "peerASN": if let PeerAsn::Is(asn) = peer.peer_asn { Some(asn) } else { None },
        "peerAddress": peer.address.ip(),
        "peerPort": Some(peer.address.port()).filter(|port| *port != 179),
        "sourceAddress": peer.source,
        "routerID": peer.router_id,
        "holdTime": (peer.hold_time > 0).then(|| format!("{}s", peer.hold_time)),
        "keepaliveTime": peer.keepalive_time.map(|time| format!("{time:?}")),
        "nodeSelectors": Vec::from_iter(peer.node_selectors.iter().map(selector)),
        "password": String::from_utf8_lossy(peer.password.expose()),
        "bfdProfile": profile,
        "ebgpMultiHop": peer.multihop,
    }))
}

pub(super) fn profile(profile: &BfdProfile) -> Value {
    without_unset(json!({
        "receiveInterval": profile.receive_interval.as_millis(),
        "transmitInterval": profile.transmit_interval.as_millis(),
        "detectMultiplier": profile.detect_multiplier,
        "passiveMode": profile.passive,
        "minimumTtl": Some(profile.minimum_ttl).filter(|ttl| *ttl > 1),
    }))
}

/// The spec of a BGPAdvertisement. `pool`: the new name of its pool.
pub(super) fn advertisement(advertisement: &BgpAdvertisement, pool: &str) -> Value {
    without_unset(json!({
        "ipAddressPools": [pool],
        "aggregationLength": advertisement.aggregation_v4,
        "aggregationLengthV6": advertisement.aggregation_v6,
        "localPref": advertisement.local_pref,
        "communities": advertisement.communities,
    }))
}
