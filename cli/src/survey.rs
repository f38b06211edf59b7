//! Surveys the cluster components that ferrolb replaces, needs or consists of. `ferrolb check` and `ferrolb migrate check` evaluate
//! the result.

mod annotations;
pub(crate) mod distribution;
mod external_ips;
pub(crate) mod facts;
pub(crate) mod foreign;
mod frr;
pub(crate) mod judge;
mod kube_proxy;
mod losses;
mod settings;
mod targets;
#[cfg(test)]
mod tests;
mod way_back;

use ferrolb_node::coexist::built_in::BuiltIn;
use ferrolb_node::coexist::follow;
pub(crate) use ferrolb_node::coexist::workload;
use ferrolb_node::internal::roles::{CONFIG_MAP, Record};
use ferrolb_source::cluster::access::Connection;
use ferrolb_source::proxy_config::KUBEADM;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, ResourceExt};

use self::distribution::Distribution;
use self::facts::{EXCLUDE_LABEL, Node, Survey, Webhook, workloads};
use self::workload::{Program, STATIC_POD};
use crate::api;
use crate::error::Error;

/// Surveys the cluster through the API server. Read-only, but needs an administrator's RBAC permissions.
pub(crate) async fn collect(
    connection: &Connection,
    pool_namespace: &str,
) -> Result<Survey, Error> {
    let client = &connection.client;
    let failed = |right: String| move |error| api::failed(connection, &error, &right);
    let list = async |group: &str, kind: &str| {
        let right = format!("list {}s.{group}", kind.to_lowercase());
        let right = right.trim_end_matches('.').to_owned();
        let api = follow::api(client, &format!("{group}/v1"), kind, "");
        let listed = api.list(&ListParams::default()).await;
        listed.map_err(failed(right))
    };
    let config = async |namespace: &str, name: &str| {
        let found = Api::<ConfigMap>::namespaced(client.clone(), namespace)
            .get_opt(name)
            .await;
        let found = found.map_err(failed(format!("get configmaps in namespace {namespace}")))?;
        Ok::<_, Error>(found.and_then(|map| map.data).unwrap_or_default())
    };
    let mut survey = Survey::default();
    for kind in ["DaemonSet", "Deployment"] {
        let all = list("apps", kind).await?;
        survey
            .workloads
            .extend(all.iter().filter_map(|object| workload::read(kind, object)));
    }
    let hooks = list(
        "admissionregistration.k8s.io",
        "ValidatingWebhookConfiguration",
    )
    .await?;
    let services = list("", "Service").await?.items;
    survey.webhooks = hooks
        .iter()
        .filter_map(|hook| Webhook::of_metallb(hook, &services))
        .collect();
    let definitions = follow::api(
        client,
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        "",
    );
    for definition in ferrolb_api::crd::definition::all() {
        let name = definition["metadata"]["name"].as_str().unwrap_or_default();
        let right = "get customresourcedefinitions.apiextensions.k8s.io".to_owned();
        if definitions
            .get_opt(name)
            .await
            .map_err(failed(right))?
            .is_none()
        {
            survey.missing_crds.push(name.to_owned());
        }
    }
    let legacy = config(pool_namespace, "config").await?.remove("config");
    survey.legacy = legacy.is_some();
    let within = async |namespace: &str, group: &str, version: &str, kind: &str| {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
        let right = format!("list {} in namespace {namespace}", resource.plural);
        match api.list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
            listed => listed.map(|list| list.items).map_err(failed(right)),
        }
    };
    let mut for_bgp = Vec::new();
    for (version, kind) in [
        ("v1beta2", "BGPPeer"),
        ("v1beta1", "BGPAdvertisement"),
        ("v1beta1", "BFDProfile"),
        ("v1beta1", "Community"),
    ] {
        let all = within(pool_namespace, "metallb.io", version, kind).await?;
        for_bgp.extend(all.into_iter().map(|object| (kind, object)));
    }
    survey.bgp_refusals = losses::bgp_refusals(&for_bgp, legacy.as_deref());
    let pools = within(pool_namespace, "metallb.io", "v1beta1", "IPAddressPool").await?;
    survey.ignored_annotations = annotations::ignored(&services);
    pool_namespace.clone_into(&mut survey.pool_namespace);
    let [system, name, key] = KUBEADM;
    let pods = within(system, "", "v1", "Pod").await?;
    let is_static = |pod: &&DynamicObject| {
        pod.annotations()
            .contains_key("kubernetes.io/config.mirror")
    };
    let pods = pods.iter().filter(is_static);
    survey
        .workloads
        .extend(pods.filter_map(|pod| workload::read(STATIC_POD, pod)));
    let kube_proxy = config(system, name).await?;
    survey.kube_proxy = kube_proxy.get(key).map(|text| kube_proxy::read(text));
    let nodes = list("", "Node").await?.items;
    let has_node_ips =
        workloads(&survey, &[Program::Controller]).any(|w| w.flags.get("node-ips").is_some());
    let mut topology = None;
    if has_node_ips {
        let slices = list("discovery.k8s.io", "EndpointSlice").await?.items;
        topology = Some(foreign::topology(&nodes, &slices));
        survey.finalized = foreign::finalized(&services, &nodes);
    }
    survey.foreign = foreign::statuses(&services, &pools, legacy.as_deref(), topology);
    survey.external_ips = external_ips::without_node(&services, &nodes);
    survey.targets = targets::of(&services);
    let peers = for_bgp.iter().filter(|(kind, _)| *kind == "BGPPeer");
    let peers = Vec::from_iter(peers.map(|(_, peer)| peer));
    survey.has_peers =
        !peers.is_empty() || legacy.is_some_and(|text| text.contains("peer-address"));
    survey.without_peer = frr::without_peer(&peers, &services);
    let on_layer2 = within(pool_namespace, "metallb.io", "v1beta1", "L2Advertisement").await?;
    survey.has_l2_advertisement = !on_layer2.is_empty();
    let kubeadm = config(system, "kubeadm-config").await?;
    let kubeadm = kubeadm.get("ClusterConfiguration").map(String::as_str);
    survey.distribution = Distribution::of(&nodes, kubeadm);
    let mut settings = nodes.iter().filter_map(BuiltIn::of);
    survey.has_built_in_proxy = settings.any(|setting| setting == BuiltIn::Enabled);
    survey.kubeadm = kubeadm.map(str::to_owned);
    let is_linux = |node: &Node| {
        node.labels
            .get("kubernetes.io/os")
            .is_none_or(|os| os == "linux")
    };
    survey.nodes = nodes.iter().map(Node::of).filter(is_linux).collect();
    survey.excluded = survey
        .nodes
        .iter()
        .map(|node| node.labels.contains_key(EXCLUDE_LABEL))
        .collect();
    survey.rollback_warnings = way_back::warnings(&services, &survey.nodes);
    let own = survey.workloads.iter().find(|w| w.program.is_ferrolb());
    if let Some(key) = own.map(|w| w.key.clone()) {
        read_record(connection, key.namespace(), &mut survey).await?;
    }
    Ok(survey)
}

/// Adds the `ferrolb-roles` ConfigMap of the installation in `namespace` to a survey.
pub(crate) async fn read_record(
    connection: &Connection,
    namespace: &str,
    survey: &mut Survey,
) -> Result<(), Error> {
    let maps = Api::<ConfigMap>::namespaced(connection.client.clone(), namespace);
    let right = format!("get configmaps in namespace {namespace}");
    let map = maps.get_opt(CONFIG_MAP).await;
    let map = map.map_err(|error| api::failed(connection, &error, &right))?;
    let image = map
        .as_ref()
        .and_then(|map| map.annotations().get("ferrolb.io/image"));
    survey.last_image = image.cloned();
    survey.record = map.map(|map| Record(map.data.unwrap_or_default()));
    Ok(())
}
