#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::testing::{ips, key};

fn write(addresses: &str, pool: Option<&str>) -> Write {
    Write {
        key: key("default/web"),
        uid: "1-2".into(),
        version: 7.try_into().ok(),
        addresses: ips(addresses),
        pool: pool.map(Into::into),
        ports: Box::default(),
        before: Vec::new(),
    }
}

#[test]
fn addresses_and_annotation_are_applied_together_to_one_version_of_one_service() {
    assert_eq!(
        patch(&write("172.17.255.1,fd00::1", Some("default"))),
        Patch::Apply(json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {
                "name": "web",
                "uid": "1-2",
                "resourceVersion": "7",
                "annotations": {"metallb.io/ip-allocated-from-pool": "default"},
            },
            "status": {"loadBalancer": {"ingress": [
                {"ip": "172.17.255.1", "ipMode": "VIP"},
                {"ip": "fd00::1", "ipMode": "VIP"},
            ]}},
        }))
    );
}

#[test]
fn what_is_taken_away_is_null_in_a_merge_patch() {
    assert_eq!(
        patch(&write("", None)),
        Patch::Merge(json!({
            "metadata": {
                "uid": "1-2",
                "resourceVersion": "7",
                "annotations": {
                    "metallb.io/ip-allocated-from-pool": null,
                    "metallb.universe.tf/ip-allocated-from-pool": null,
                },
            },
            "status": {"loadBalancer": {"ingress": null}},
        }))
    );
}
