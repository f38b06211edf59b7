//! What runs in a cluster that ferrolb replaces, needs or consists of. `ferrolb check` and `ferrolb migrate check` judge it.

pub(crate) mod judge;
#[cfg(test)]
mod tests;

use std::fmt;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::Problem;
use ferrolb_source::cluster::access::{Connection, refusal};
use ferrolb_source::proxy_config;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use crate::error::Error;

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
        let is_metallb = path.contains("metallb") || name.starts_with("metallb");
        match (args.first().filter(|_| is_ours), name.split(':').next()?) {
            (Some(&"controller"), _) => Some(Self::Controller),
            (Some(&"node"), _) if announces => Some(Self::Announcer),
            (Some(&"node"), _) => Some(Self::Node),
            (_, name) if name.starts_with("kube-proxy") => Some(Self::KubeProxy),
            (_, "klipper-lb") => Some(Self::ServiceLb),
            (_, name) if is_metallb && name.ends_with("speaker") => Some(Self::MetalLbSpeaker),
            (_, name) if is_metallb && name.ends_with("controller") => {
                Some(Self::MetalLbController)
            }
            _ => None,
        }
    }
}

/// A DaemonSet or Deployment of one of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Workload {
    pub(crate) program: Program,
    pub(crate) kind: &'static str,
    pub(crate) key: ObjectKey,
    /// How many pods it should have, or still has.
    pub(crate) pods: u64,
    pub(crate) ready: u64,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.key)
    }
}

impl Workload {
    fn of(kind: &'static str, object: &DynamicObject) -> Option<Self> {
        let template = &object.data["spec"]["template"];
        let is_ours = template["metadata"]["labels"]["app.kubernetes.io/name"] == "ferrolb";
        let mut containers = template["spec"]["containers"].as_array()?.iter();
        let most = |paths: &[&str]| {
            let numbers = paths
                .iter()
                .filter_map(|path| object.data.pointer(path)?.as_u64());
            numbers.max().unwrap_or(0)
        };
        Some(Self {
            program: containers.find_map(|container| Program::of(container, is_ours))?,
            kind,
            key: ObjectKey::new(&*object.namespace()?, &*object.name_any()),
            pods: most(&[
                "/spec/replicas",
                "/status/replicas",
                "/status/desiredNumberScheduled",
                "/status/numberMisscheduled",
            ]),
            ready: most(&["/status/readyReplicas", "/status/numberReady"]),
        })
    }
}

/// kube-proxy's configuration, as kubeadm keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KubeProxyConfig {
    pub(crate) is_ipvs: bool,
    pub(crate) strict_arp: bool,
    /// What ferrolb would not follow.
    pub(crate) problems: Vec<Problem>,
}

impl KubeProxyConfig {
    fn of(text: &str) -> Self {
        let raw = ferrolb_source::yaml::lenient(text).unwrap_or_default().0;
        Self {
            is_ipvs: raw["mode"] == "ipvs",
            strict_arp: raw["ipvs"]["strictARP"] == true,
            problems: proxy_config::parse(text)
                .map_or_else(|problem| vec![*problem], |read| read.1),
        }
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
    survey.legacy = config(pool_namespace, "config")
        .await?
        .contains_key("config");
    let kube_proxy = config("kube-system", "kube-proxy").await?;
    survey.kube_proxy = kube_proxy
        .get("config.conf")
        .map(|text| KubeProxyConfig::of(text));
    Ok(survey)
}

/// The objects of a kind in all namespaces. Typed ones would add their decoders to the program.
fn objects(client: &Client, group: &str, kind: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
    Api::all_with(client.clone(), &resource)
}
