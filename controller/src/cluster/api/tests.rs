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

#[test]
fn a_write_that_is_too_large_shrinks_and_gives_up_last_the_address_that_stays() {
    for (before, after, steps) in [
        ("", "10.0.0.1", &["10.0.0.1"][..]),
        ("10.0.0.1", "10.0.0.1", &[]),
        ("10.0.0.1", "", &[]),
        ("10.0.0.1", "10.0.0.2", &["10.0.0.2", ""]),
        (
            "10.0.0.1,fd00::1",
            "10.0.0.2,fd00::1",
            &["10.0.0.2,fd00::1", "fd00::1", ""],
        ),
    ] {
        let whole = Write {
            before: ips(before),
            ..write(after, Some("default"))
        };
        let tried: Vec<_> = fallback_patches(&whole)
            .map(|w| (w.addresses, w.pool))
            .collect();
        let steps: Vec<_> = steps.iter().map(|step| (ips(step), None)).collect();
        assert_eq!(tried, steps, "{before} to {after}");
    }
}

#[test]
fn a_server_that_is_only_busy_gets_no_smaller_write() {
    for (code, message, shrinks) in [
        (422, "metadata.annotations: Too long", true),
        (413, "Request entity too large", true),
        (500, "etcdserver: request is too large", true),
        (500, "trying to send message larger than max", true),
        (500, "etcdserver: leader changed", false),
        (429, "Too many requests, please try again later", false),
        (409, "the object has been modified", false),
    ] {
        let status = kube::core::Status::failure(message, "Some").with_code(code);
        let error = kube::Error::Api(status.into());
        assert_eq!(may_be_too_large(&error), shrinks, "{code} {message}");
    }
}
