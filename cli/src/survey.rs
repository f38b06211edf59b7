//! What runs in a cluster that ferrolb replaces, needs or consists of. `ferrolb check` and `ferrolb migrate check` judge it.

mod distribution;
pub(crate) mod judge;
mod losses;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_source::cluster::access::{Connection, refusal};
use ferrolb_source::proxy_config::KUBEADM;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use self::distribution::Distribution;
use self::settings::KubeProxyConfig;
use crate::error::Error;

/// The variable with which the manifests have a node inherit kube-proxy's settings.
pub(crate) const INHERIT_VARIABLE: &str = "FERROLB_INHERIT_KUBE_PROXY_CONFIG";
const MAX_LIST_RETRIES: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The kind of a workload that a kubelet starts from a file.
const STATIC_POD: &str = "static Pod";
const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The programs that matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    KubeProxy,
    MetalLbController,
    MetalLbSpeaker,
    /// The load balancer of k3s.
    ServiceLb,
    Controller,
    /// `ferrolb node` as the service proxy.
    Node,
    /// `ferrolb node --proxy none`.
    Announcer,
}

impl Program {
    /// The program in a container, by its image. ferrolb's may have any name, so its pods are known by their label.
    fn of(container: &Value, is_ours: bool) -> Option<Self> {
        let args = container["args"].as_array().map_or(&[][..], Vec::as_slice);
        let args: Vec<&str> = args.iter().filter_map(Value::as_str).collect();
        let announces = args.join("=").contains("--proxy=none");
        let image = container["image"].as_str()?;
        let (path, name) = image
            .split('@')
            .next()?
            .rsplit_once('/')
            .unwrap_or(("", image));
        let command = container["command"][0].as_str().unwrap_or_default();
        let is_metallb = path.contains("metallb") || name.starts_with("metallb");
        match (args.first().filter(|_| is_ours), name.split(':').next()?) {
            (Some(&"controller"), _) => Some(Self::Controller),
            (Some(&"node"), _) if announces => Some(Self::Announcer),
            (Some(&"node"), _) => Some(Self::Node),
            (_, name) if name.starts_with("kube-proxy") => Some(Self::KubeProxy),
            // RKE2 has all programs of Kubernetes in one image.
            _ if command.rsplit('/').next() == Some("kube-proxy") => Some(Self::KubeProxy),
            (_, "klipper-lb") => Some(Self::ServiceLb),
            (_, name) if is_metallb && name.ends_with("speaker") => Some(Self::MetalLbSpeaker),
            (_, name) if is_metallb && name.ends_with("controller") => {
                Some(Self::MetalLbController)
            }
            _ => None,
        }
    }
}

/// A DaemonSet, Deployment or static Pod of one of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Workload {
    pub(crate) program: Program,
    pub(crate) kind: &'static str,
    pub(crate) key: ObjectKey,
    /// How many pods it should have, or still has.
    pub(crate) pods: u64,
    pub(crate) ready: u64,
    /// The command and the arguments of its container.
    words: Vec<String>,
    /// Its container has [`INHERIT_VARIABLE`].
    inherits: bool,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.key)
    }
}

impl Workload {
    fn of(kind: &'static str, object: &DynamicObject) -> Option<Self> {
        let template = object
            .data
            .pointer("/spec/template")
            .unwrap_or(&object.data);
        let is_ours = template["metadata"]["labels"]["app.kubernetes.io/name"] == "ferrolb";
        let mut containers = template["spec"]["containers"].as_array()?.iter();
        let largest = |paths: &[&str]| {
            let numbers = paths
                .iter()
                .filter_map(|path| object.data.pointer(path)?.as_u64());
            numbers.max().unwrap_or(0)
        };
        let (program, container) = containers.find_map(|c| Some((Program::of(c, is_ours)?, c)))?;
        let list = |field: &str| container[field].as_array().into_iter().flatten();
        let words = list("command")
            .chain(list("args"))
            .filter_map(Value::as_str);
        Some(Self {
            program,
            words: words.map(str::to_owned).collect(),
            inherits: list("env")
                .any(|set| set["name"] == INHERIT_VARIABLE && set["value"] == "true"),
            kind,
            key: ObjectKey::new(&*object.namespace()?, &*object.name_any()),
            pods: largest(&[
                "/spec/replicas",
                "/status/replicas",
                "/status/desiredNumberScheduled",
                "/status/numberMisscheduled",
            ])
            .max(u64::from(kind == STATIC_POD)),
            ready: largest(&["/status/readyReplicas", "/status/numberReady"]),
        })
    }

    /// The names and values of its flags, as Go and clap read them. One without a value has `true`.
    fn flags(&self) -> impl Iterator<Item = (&str, &str)> {
        self.words.iter().enumerate().filter_map(|(at, word)| {
            let flag = word.strip_prefix('-')?.trim_start_matches('-');
            let next = self.words.get(at + 1).filter(|next| !next.starts_with('-'));
            let separate = (flag, next.map_or("true", String::as_str));
            Some(flag.split_once('=').unwrap_or(separate))
        })
    }

    fn flag(&self, name: &str) -> Option<&str> {
        let given = self.flags().filter(|(flag, _)| *flag == name);
        given.last().map(|(_, value)| value)
    }
}

/// What was found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) workloads: Vec<Workload>,
    pub(crate) kube_proxy: Option<KubeProxyConfig>,
    /// The ValidatingWebhookConfigurations that check MetalLB's kinds.
    pub(crate) webhooks: Vec<String>,
    /// The definitions that ferrolb needs and the cluster lacks.
    pub(crate) undefined: Vec<String>,
    /// MetalLB's old ConfigMap exists.
    pub(crate) legacy: bool,
    /// Where ferrolb looks for pools.
    pool_namespace: String,
    /// The pools that only BGP advertises.
    bgp_pools: Vec<String>,
    distribution: Distribution,
    /// For each Linux node, whether a label excludes it from load balancers.
    excluded: Vec<bool>,
}

/// Asks the API server. It needs the rights of an administrator, and changes nothing.
pub(crate) async fn take(connection: &Connection, pool_namespace: &str) -> Result<Survey, Error> {
    let client = &connection.client;
    let failed = |right: String| {
        move |error| Error::ApiServer {
            server: connection.server.clone(),
            why: refusal(&error, &right).to_string(),
        }
    };
    let list = async |group: &str, kind: &str| {
        let right = format!("list {}s.{group}", kind.to_lowercase());
        let right = right.trim_end_matches('.').to_owned();
        let listed = objects(client, group, kind)
            .list(&ListParams::default())
            .await;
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
            .extend(all.iter().filter_map(|object| Workload::of(kind, object)));
    }
    let hooks = list(
        "admissionregistration.k8s.io",
        "ValidatingWebhookConfiguration",
    )
    .await?;
    let of_metallb = hooks
        .iter()
        .filter(|hook| hook.data["webhooks"].to_string().contains("\"metallb.io\""));
    survey.webhooks = of_metallb.map(ResourceExt::name_any).collect();
    let definitions = objects(client, "apiextensions.k8s.io", "CustomResourceDefinition");
    for definition in ferrolb_api::crd::definition::all() {
        let name = definition["metadata"]["name"].as_str().unwrap_or_default();
        let right = "get customresourcedefinitions.apiextensions.k8s.io".to_owned();
        if definitions
            .get_opt(name)
            .await
            .map_err(failed(right))?
            .is_none()
        {
            survey.undefined.push(name.to_owned());
        }
    }
    let legacy = config(pool_namespace, "config").await?.remove("config");
    survey.legacy = legacy.is_some();
    let within = async |namespace: &str, group: &str, version: &str, kind: &str| {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
        let right = format!("list {} in namespace {namespace}", resource.plural);
        let mut listed = api.list(&ListParams::default()).await;
        for _ in 0..MAX_LIST_RETRIES {
            // The first request for a custom kind makes the API server fill its cache, and is refused until then.
            if !matches!(&listed, Err(kube::Error::Api(status)) if status.code == 429) {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            listed = api.list(&ListParams::default()).await;
        }
        match listed {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
            listed => listed.map(|list| list.items).map_err(failed(right)),
        }
    };
    let metallb = async |kind: &str| within(pool_namespace, "metallb.io", "v1beta1", kind).await;
    survey.bgp_pools = losses::bgp_pools(
        &metallb("IPAddressPool").await?,
        &metallb("L2Advertisement").await?,
        &metallb("BGPAdvertisement").await?,
        legacy.as_deref(),
    );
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
        .extend(pods.filter_map(|pod| Workload::of(STATIC_POD, pod)));
    let kube_proxy = config(system, name).await?;
    survey.kube_proxy = kube_proxy.get(key).map(|text| KubeProxyConfig::of(text));
    let nodes = list("", "Node").await?.items;
    let kubeadm = config(system, "kubeadm-config").await?;
    let kubeadm = kubeadm.get("ClusterConfiguration").map(String::as_str);
    survey.distribution = Distribution::of(&nodes, kubeadm);
    let labels = nodes.iter().map(ResourceExt::labels);
    let linux = labels.filter(|labels| {
        labels
            .get("kubernetes.io/os")
            .is_none_or(|os| os == "linux")
    });
    survey.excluded = linux
        .map(|labels| labels.contains_key(EXCLUDE_LABEL))
        .collect();
    Ok(survey)
}

/// The objects of a kind in all namespaces. Typed ones would add their decoders to the program.
fn objects(client: &Client, group: &str, kind: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
    Api::all_with(client.clone(), &resource)
}
