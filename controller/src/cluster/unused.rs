//! Finds pools, advertisements and peers that have no effect, because they are in the wrong namespace. They are polled rather than watched.

use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::send_if_changed;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject};
use kube::api::{DynamicObject, ListParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use tokio::sync::watch;

/// The MetalLB kinds that are read from one namespace only, with their API versions.
const KINDS: [(Kind, &str); 4] = [
    (Kind::IpAddressPool, "v1beta1"),
    (Kind::L2Advertisement, "v1beta1"),
    (Kind::BgpPeer, "v1beta2"),
    (Kind::BgpAdvertisement, "v1beta1"),
];

/// How often the controller lists objects in other namespaces.
const LIST_INTERVAL: Duration = Duration::from_secs(20);
/// The maximum number of misplaced objects reported per kind.
const MAX_NAMED_OBJECTS: u32 = 64;

/// Polls for objects outside `namespace` and sends their problems to `tell`, until its receivers are dropped.
pub async fn follow(client: Client, namespace: String, tell: watch::Sender<Vec<Problem>>) {
    while !tell.is_closed() {
        let found = problems(&client, &namespace).await;
        send_if_changed(&tell, found);
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

/// Returns a problem for each pool, advertisement or peer outside `namespace`. Empty without cluster-wide RBAC permission to list them.
pub async fn problems(client: &Client, namespace: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    let some = ListParams::default().limit(MAX_NAMED_OBJECTS);
    let elsewhere = some
        .clone()
        .fields(&format!("metadata.namespace!={namespace}"));
    for (kind, version) in KINDS {
        let api = all(client, version, &kind.to_string());
        match api.list_metadata(&elsewhere).await {
            Ok(list) => {
                let keys = list.items.iter();
                let keys =
                    keys.map(|o| ObjectKey::new(o.namespace().unwrap_or_default(), o.name_any()));
                problems.extend(keys.filter_map(|key| misplaced(kind, key, namespace)));
            }
            Err(error) => {
                tracing::debug!("cannot list {kind} objects in other namespaces: {error}")
            }
        }
    }
    problems
}

/// A cluster-wide API handle for a `metallb.io` kind.
fn all(client: &Client, version: &str, kind: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("metallb.io", version, kind));
    Api::all_with(client.clone(), &resource)
}

/// The problem for an object outside `namespace`, or `None` for one inside.
fn misplaced(kind: Kind, key: ObjectKey, namespace: &str) -> Option<Problem> {
    let text = format!("only namespace {namespace} is watched: create the object there");
    let elsewhere = key.namespace() != namespace;
    let problem = Problem::new(Subject::object_of(kind, key), Cause::Invalid { text });
    let problem = problem.field("metadata.namespace");
    elsewhere.then(|| problem.so(Consequence::Unused))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn a_pool_in_another_namespace_is_named_with_the_one_that_counts() {
        let of = |namespace| {
            let key = ObjectKey::new(namespace, "lan");
            misplaced(Kind::IpAddressPool, key, "metallb-system").map(|p| p.to_string())
        };
        assert_eq!(of("metallb-system"), None);
        let said = of("default").unwrap();
        let expected = "IPAddressPool default/lan: metadata.namespace: only namespace metallb-system is watched: create the object there";
        assert!(said.starts_with(expected), "{said}");
    }
}
