//! Which of kube-proxy's settings a replacement by ferrolb drops. Pure.

use ferrolb_api::problem::Problem;
use ferrolb_source::proxy_config::inherit;
use serde_json::Value;

use super::distribution::Distribution;
use super::judge::step;
use super::{Program, Survey};
use crate::steps::{CheckStep, Mark};

const ORIGIN: &str = "ConfigMap kube-system/kube-proxy";
/// Flags that describe kube-proxy's own process, and not what it does to traffic.
const PROCESS_FLAGS: [&str; 7] = [
    "config",
    "healthz-bind-address",
    "hostname-override",
    "kubeconfig",
    "master",
    "proxy-mode",
    "v",
];

/// kube-proxy's configuration, as kubeadm keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KubeProxyConfig {
    pub(super) is_ipvs: bool,
    pub(super) strict_arp: bool,
    /// What ferrolb would not follow.
    problems: Vec<Problem>,
    /// The fields without which ferrolb would do something else.
    followed: Vec<String>,
}

impl KubeProxyConfig {
    pub(super) fn of(text: &str) -> Self {
        let json = ferrolb_source::yaml::lenient(text).unwrap_or_default().0;
        let read = |json: &Value| inherit(&json.to_string(), None).ok().map(|read| read.0);
        let whole = read(&json);
        let matters = |pointer: &String| {
            let mut rest = json.clone();
            rest.pointer_mut(pointer).map(Value::take);
            read(&rest).is_some_and(|rest| Some(rest) != whole)
        };
        let followed = leaves(&json, "").into_iter().filter(matters);
        Self {
            is_ipvs: json["mode"] == "ipvs",
            strict_arp: json["ipvs"]["strictARP"] == true,
            problems: inherit(text, None).map_or_else(|problem| vec![*problem], |read| read.1),
            followed: followed
                .map(|at| at.trim_start_matches('/').replace('/', "."))
                .collect(),
        }
    }
}

/// The JSON pointers of all values that are no objects.
fn leaves(value: &Value, at: &str) -> Vec<String> {
    let Some(fields) = value.as_object() else {
        return vec![at.to_owned()];
    };
    let each = fields
        .iter()
        .flat_map(|(name, value)| leaves(value, &format!("{at}/{name}")));
    each.collect()
}

impl Survey {
    /// Names what the nodes drop. Before the installation, they are taken to inherit, as they do by default.
    pub(super) fn settings(&self) -> CheckStep {
        let mut dropped = Vec::new();
        let nodes = self.of(&[Program::Node]).next();
        let has_file = nodes.is_some_and(|w| w.flag("config").is_some());
        let inherits =
            nodes.is_none_or(|w| w.inherits || w.flag("inherit-kube-proxy-config").is_some());
        match self.kube_proxy.as_ref().filter(|_| !has_file) {
            Some(config) if inherits => dropped.extend(config.problems.iter().map(|problem| problem.clone().at(ORIGIN).to_string())),
            Some(config) if !config.followed.is_empty() => dropped.push(format!(
                "the nodes do not read {ORIGIN}, which sets {}: install with inheritKubeProxyConfig=true",
                config.followed.join(", ")
            )),
            _ => {}
        }
        let give = "to the nodes (Helm: node.args)";
        match self.of(&[Program::KubeProxy]).next().filter(|_| !has_file) {
            Some(w) if w.flag("config").is_none() => {
                let is_lost = |(name, _): &(&str, &str)| {
                    !PROCESS_FLAGS.contains(name) && nodes.is_none_or(|ours| ours.flag(name).is_none())
                };
                let lost = w.flags().filter(is_lost).map(|(name, value)| format!("--{name}={value}"));
                let lost = lost.collect::<Vec<_>>().join(" ");
                dropped.extend((!lost.is_empty()).then(|| format!("{w} has its settings in flags: give {lost} {give}")));
            }
            Some(w) if self.kube_proxy.is_none() => dropped.push(format!(
                "{w} reads a file that is not from {ORIGIN}: give its settings as flags {give}"
            )),
            None if self.distribution == Distribution::K3s => dropped.push(format!(
                "k3s gives kube-proxy its settings itself: give --cluster-cidr, and each kube-proxy-arg, {give}"
            )),
            _ => {}
        }
        let says = (!dropped.is_empty()).then(|| dropped.join("; "));
        step(
            "ferrolb follows all of its configuration",
            Mark::Warning,
            says,
        )
    }
}
