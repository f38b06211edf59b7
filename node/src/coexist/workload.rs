//! The DaemonSets, Deployments and static Pods of ferrolb and of the programs that it replaces. Pure.

use std::collections::BTreeMap;
use std::fmt;

use ferrolb_api::ObjectKey;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;

/// The environment variable that makes an agent inherit kube-proxy's settings.
pub const INHERIT_VARIABLE: &str = "FERROLB_INHERIT_KUBE_PROXY_CONFIG";
/// The environment variable that sets `--coexist`.
pub const COEXIST_VARIABLE: &str = "FERROLB_COEXIST";
/// While kube-proxy is replaced node by node, it runs only on the Nodes with this label.
pub const KUBE_PROXY_LABEL: &str = "ferrolb.io/kube-proxy";
/// While MetalLB is replaced node by node, its speakers run only on the Nodes with this label.
pub const SPEAKER_LABEL: &str = "ferrolb.io/metallb";
/// The annotation that marks a DaemonSet whose migration is in progress.
pub const MIGRATING: &str = "ferrolb.io/migrating";
/// The `nodeAffinity` field that `ferrolb migrate` sets to keep a replaced workload's pods off nodes.
pub const REQUIRED_AFFINITY: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// The prefix of the Node labels with which a migration limits where a workload runs.
const LABEL_PREFIX: &str = "ferrolb.io/";
/// The kind of a workload that a kubelet starts from a file.
pub const STATIC_POD: &str = "static Pod";
/// MetalLB's controller and speaker.
pub const METALLB: [Program; 2] = [Program::MetalLbController, Program::MetalLbSpeaker];

/// Labels or annotations.
pub type Labels = BTreeMap<String, String>;

/// The programs that a migration recognises.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Program {
    /// kube-proxy.
    KubeProxy,
    /// MetalLB's controller.
    MetalLbController,
    /// MetalLB's speaker.
    MetalLbSpeaker,
    /// The daemon that runs MetalLB's BGP sessions in frr-k8s mode.
    FrrK8s,
    /// The load balancer of k3s.
    ServiceLb,
    /// `ferrolb controller`.
    Controller,
    /// `ferrolb node` as the service proxy.
    Node,
    /// `ferrolb node --proxy none`.
    Announcer,
}

impl Program {
    /// Whether the program is part of ferrolb.
    pub fn is_ferrolb(self) -> bool {
        matches!(self, Self::Controller | Self::Node | Self::Announcer)
    }

    /// Identifies a container's program by its image. ferrolb's image may have any name, so `is_ours` comes from the pod's label.
    pub fn of(container: &Value, is_ours: bool) -> Option<Self> {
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
            // RKE2 ships all Kubernetes binaries in one image.
            _ if command.rsplit('/').next() == Some("kube-proxy") => Some(Self::KubeProxy),
            (_, "frr-k8s") => Some(Self::FrrK8s),
            (_, "klipper-lb") => Some(Self::ServiceLb),
            (_, name) if is_metallb && name.ends_with("speaker") => Some(Self::MetalLbSpeaker),
            (_, name) if is_metallb && name.ends_with("controller") => {
                Some(Self::MetalLbController)
            }
            _ => None,
        }
    }
}

/// A DaemonSet, Deployment or static Pod that runs a [`Program`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Workload {
    /// The program that the workload runs.
    pub program: Program,
    /// `DaemonSet`, `Deployment` or [`STATIC_POD`].
    pub kind: &'static str,
    /// The workload's namespace and name.
    pub key: ObjectKey,
    /// The desired number of pods.
    pub wanted: u64,
    /// The desired or the current number of pods, whichever is larger.
    pub pods: u64,
    /// The number of ready pods.
    pub ready: u64,
    /// The number of pods with the current template.
    pub updated: u64,
    /// Whether the pod counts reflect the latest spec, according to `status.observedGeneration`.
    pub is_observed: bool,
    /// The flags of the program's container.
    pub flags: Flags,
    /// Whether the program's container sets [`INHERIT_VARIABLE`] to `true`.
    pub inherits: bool,
    /// Whether the program's container sets [`COEXIST_VARIABLE`] to `true`.
    pub coexists: bool,
    /// The images of all containers in the pod template.
    pub images: Vec<String>,
    /// The pod template's `nodeSelector`, and the label that a migration's node affinity requires.
    pub node_selector: Labels,
    /// The pod template's `affinity`, without the node affinity that a migration added.
    pub affinity: Value,
    /// The annotations of the workload itself, not of its pods.
    pub annotations: Labels,
    /// The `updateStrategy` of a DaemonSet.
    pub update_strategy: Value,
}

impl Workload {
    /// The `loadBalancerClass` that the workload serves.
    pub fn class(&self) -> Option<&str> {
        self.flags.get("lb-class").filter(|class| !class.is_empty())
    }

    /// Whether a DaemonSet is meant to run on a Node with these labels.
    pub fn selects(&self, labels: &Labels) -> bool {
        let mut selector = self.node_selector.iter();
        self.wanted > 0 && selector.all(|(name, value)| labels.get(name) == Some(value))
    }

    /// Whether the workload was stopped, on some or all nodes, so that ferrolb replaces it.
    pub fn is_restricted(&self) -> bool {
        let mut labels = self.node_selector.keys();
        labels.any(|label| label.starts_with(LABEL_PREFIX))
    }

    /// Whether the workload has the annotation [`MIGRATING`].
    pub fn is_migrating(&self) -> bool {
        self.annotations.contains_key(MIGRATING)
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.key)
    }
}

/// Parses `object` as a workload. `None` if no container runs a recognised `Program`.
pub fn read(kind: &'static str, object: &DynamicObject) -> Option<Workload> {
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
    // The Deployment of frr-k8s's webhook has the same image, but no BGP sessions.
    if program == Program::FrrK8s && kind != "DaemonSet" {
        return None;
    }
    let is_set = |name| list("env").any(|set| set["name"] == name && set["value"] == "true");
    let images = template["spec"]["containers"].as_array()?.iter();
    let (node_selector, affinity) = placement(&template["spec"]);
    let mut workload = Workload {
        program,
        flags: Flags(words.map(str::to_owned).collect()),
        inherits: is_set(INHERIT_VARIABLE),
        coexists: is_set(COEXIST_VARIABLE),
        images: images
            .filter_map(|c| Some(c["image"].as_str()?.to_owned()))
            .collect(),
        node_selector,
        affinity,
        annotations: object.annotations().clone(),
        update_strategy: object.data["spec"]["updateStrategy"].clone(),
        is_observed: object.data["status"]["observedGeneration"].as_i64()
            >= object.metadata.generation,
        wanted: largest(&["/spec/replicas", "/status/desiredNumberScheduled"]),
        updated: largest(&["/status/updatedReplicas", "/status/updatedNumberScheduled"]),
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
    };
    // Count only the ready pods of a Deployment that `ferrolb migrate` stopped. Reapplying its manifest may scale it up again, but the new
    // pods match no node and stay Pending.
    if kind == "Deployment" && workload.is_restricted() {
        workload.pods = workload.ready;
    }
    Some(workload)
}

/// Reads [`Workload::node_selector`] and [`Workload::affinity`] from a pod's spec.
fn placement(pod: &Value) -> (Labels, Value) {
    let mut selector: Labels =
        serde_json::from_value(pod["nodeSelector"].clone()).unwrap_or_default();
    let mut affinity = pod["affinity"].clone();
    let terms = &affinity["nodeAffinity"][REQUIRED_AFFINITY]["nodeSelectorTerms"];
    let label = terms[0]["matchExpressions"][0]["key"].as_str();
    if let Some(label) = label.filter(|label| label.starts_with(LABEL_PREFIX)) {
        selector.insert(label.to_owned(), "true".to_owned());
        affinity["nodeAffinity"][REQUIRED_AFFINITY].take();
    }
    (selector, affinity)
}

/// The command and the arguments of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flags(Vec<String>);

impl Flags {
    /// The flag names and values, as Go and clap parse them. A flag without a value yields `true`.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().enumerate().filter_map(|(at, word)| {
            let flag = word.strip_prefix('-')?.trim_start_matches('-');
            let next = self.0.get(at + 1).filter(|next| !next.starts_with('-'));
            let separate = (flag, next.map_or("true", String::as_str));
            Some(flag.split_once('=').unwrap_or(separate))
        })
    }

    /// The last value of a flag.
    pub fn get(&self, name: &str) -> Option<&str> {
        let given = self.iter().filter(|(flag, _)| *flag == name);
        given.last().map(|(_, value)| value)
    }
}
