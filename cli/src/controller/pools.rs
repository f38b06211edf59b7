//! `--pools`: pools that the controller creates, each with an L2Advertisement. The chart cannot create them, because Helm rejects an
//! object whose CRD is in the same release.

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_api::Backoff;
use ferrolb_api::crd::AddressRange;
use ferrolb_controller::internal::ProblemSlot;
use ferrolb_source::cluster::access::refusal;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use tracing::warn;

/// The label on pools and L2Advertisements created by `--pools`. Only objects with this label are changed or deleted.
const OWN_LABEL: &str = "ferrolb.io/from-values";
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The IP ranges of each pool, by pool name.
pub(super) type Pools = BTreeMap<String, Vec<String>>;

pub(super) fn parse(text: &str) -> Result<Pools, String> {
    let example = r#"expected JSON such as {"lan": ["192.0.2.10-192.0.2.50"]}"#;
    let pools: Pools = serde_json::from_str(text).map_err(|error| format!("{error}: {example}"))?;
    for (name, ranges) in &pools {
        for range in ranges {
            range
                .parse::<AddressRange>()
                .map_err(|error| format!("pool {name:?}: {error}"))?;
        }
    }
    Ok(pools)
}

/// Creates, updates and deletes the pools and their advertisements, and retries until that succeeds.
pub(super) async fn apply(client: Client, namespace: String, pools: Pools, problems: ProblemSlot) {
    let (mut addresses, mut advertisements) = (BTreeMap::new(), BTreeMap::new());
    for (name, ranges) in pools {
        advertisements.insert(format!("ferrolb-{name}"), json!({"ipAddressPools": [name]}));
        addresses.insert(name, json!({"addresses": ranges}));
    }
    let mut backoff = RETRY_BACKOFF;
    loop {
        let synced = async {
            for of_user in sync(&client, &namespace, "IPAddressPool", &addresses).await? {
                advertisements.remove(&format!("ferrolb-{of_user}"));
            }
            sync(&client, &namespace, "L2Advertisement", &advertisements).await
        };
        let error = match synced.await {
            // A 404 means that the CRDs are missing. If `--pools` is empty too, there is no pool to create or delete.
            Err(kube::Error::Api(status)) if status.code == 404 && addresses.is_empty() => return,
            Err(error) => error,
            Ok(_) => return,
        };
        let right = format!("write pools and advertisements in namespace {namespace}");
        let refusal = refusal(&error, &right);
        warn!("the pools of --pools are not applied yet: {refusal}");
        problems.set_refused("--pools", [&refusal]);
        tokio::time::sleep(backoff.next(0)).await;
    }
}

/// Makes the controller's objects of one kind match `specs`. Returns the names that were skipped because a user's object has them.
async fn sync(
    client: &Client,
    namespace: &str,
    kind: &str,
    specs: &BTreeMap<String, Value>,
) -> Result<Vec<String>, kube::Error> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("metallb.io", "v1beta1", kind));
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
    let mut taken = Vec::new();
    for object in api.list(&ListParams::default()).await? {
        let name = object.name_any();
        match (
            object.labels().contains_key(OWN_LABEL),
            specs.contains_key(&name),
        ) {
            (true, false) => drop(api.delete(&name, &DeleteParams::default()).await?),
            (false, true) => {
                warn!(
                    "{kind} {namespace}/{name} already exists and is left unchanged: give the pool in --pools (Helm: pools) another name"
                );
                taken.push(name);
            }
            _ => {}
        }
    }
    for (name, spec) in specs.iter().filter(|(name, _)| !taken.contains(name)) {
        let metadata = json!({"name": name, "labels": {OWN_LABEL: "true"}});
        let object = json!({"apiVersion": resource.api_version, "kind": kind, "metadata": metadata, "spec": spec});
        api.patch(
            name,
            &PatchParams::apply("ferrolb").force(),
            &Patch::Apply(object),
        )
        .await?;
    }
    Ok(taken)
}
