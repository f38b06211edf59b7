//! The DaemonSets, Deployments and static Pods of the programs that matter. Pure.

use std::fmt;

use ferrolb_api::ObjectKey;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;

/// The variable with which the manifests have a node inherit kube-proxy's settings.
pub(crate) const INHERIT_VARIABLE: &str = "FERROLB_INHERIT_KUBE_PROXY_CONFIG";
/// The kind of a workload that a kubelet starts from a file.
pub(super) const STATIC_POD: &str = "static Pod";
pub(super) const METALLB: [Program; 2] = [Program::MetalLbController, Program::MetalLbSpeaker];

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
    pub(super) fn of(container: &Value, is_ours: bool) -> Option<Self> {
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
    pub(crate) flags: Flags,
    /// Its container has [`INHERIT_VARIABLE`].
    pub(crate) inherits: bool,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.key)
    }
}

/// The workload in an object, if it runs one of the programs.
pub(super) fn read(kind: &'static str, object: &DynamicObject) -> Option<Workload> {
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
    Some(Workload {
        program,
        flags: Flags(words.map(str::to_owned).collect()),
        inherits: list("env").any(|set| set["name"] == INHERIT_VARIABLE && set["value"] == "true"),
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

/// The command and the arguments of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Flags(Vec<String>);

impl Flags {
    /// The names and values of its flags, as Go and clap read them. One without a value has `true`.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().enumerate().filter_map(|(at, word)| {
            let flag = word.strip_prefix('-')?.trim_start_matches('-');
            let next = self.0.get(at + 1).filter(|next| !next.starts_with('-'));
            let separate = (flag, next.map_or("true", String::as_str));
            Some(flag.split_once('=').unwrap_or(separate))
        })
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let given = self.iter().filter(|(flag, _)| *flag == name);
        given.last().map(|(_, value)| value)
    }
}
