//! Finds the Service annotations of kube-vip and Cilium that ferrolb ignores. Pure.

use std::collections::BTreeMap;

use ferrolb_api::internal::abridged;
use ferrolb_source::decode::ignored_annotation;
use kube::{ResourceExt, core::DynamicObject};

const MAX_NAMED_SERVICES: usize = 5;

/// One sentence for each ignored annotation, with the Services that have it.
pub(super) fn ignored(services: &[DynamicObject]) -> Vec<String> {
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for service in services {
        let namespace = service.namespace().unwrap_or_default();
        for key in service.annotations().keys() {
            let name = format!("{namespace}/{}", service.name_any());
            users.entry(key).or_default().push(name);
        }
    }
    Vec::from_iter(users.iter().filter_map(|(key, names)| {
        let names = abridged(names.iter(), MAX_NAMED_SERVICES);
        ignored_annotation(key).map(|fix| format!("{key} is ignored on Service {names}: {fix}"))
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    #[test]
    fn each_ignored_annotation_is_named_once_with_its_first_services() {
        let services = Vec::from_iter((1..=7).map(|n| {
            let annotations =
                json!({"kube-vip.io/vipHost": "a", "service.cilium.io/lb-algorithm": "maglev"});
            let metadata =
                json!({"name": format!("s{n}"), "namespace": "a", "annotations": annotations});
            serde_json::from_value(json!({"metadata": metadata})).unwrap()
        }));
        assert_eq!(
            super::ignored(&services),
            [
                "service.cilium.io/lb-algorithm is ignored on Service a/s1, a/s2, a/s3, a/s4, a/s5 and 2 more: use ferrolb.io/scheduler"
            ]
        );
    }
}
