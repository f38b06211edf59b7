//! Which of kube-proxy's settings a replacement by ferrolb drops. Pure.

use super::distribution::Distribution;
use super::facts::{Survey, workloads};
use super::workload::Program;
use crate::steps::{CheckStep, Mark, step};

const CONFIG_ORIGIN: &str = "ConfigMap kube-system/kube-proxy";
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

/// Reports the kube-proxy settings that the agents ignore. Before installation, assumes the default of inheriting kube-proxy's
/// configuration.
pub(super) fn check(survey: &Survey) -> CheckStep {
    let mut dropped = Vec::new();
    let nodes = workloads(survey, &[Program::Node]).next();
    let has_file = nodes.is_some_and(|w| w.flags.get("config").is_some());
    let inherits =
        nodes.is_none_or(|w| w.inherits || w.flags.get("inherit-kube-proxy-config").is_some());
    match survey.kube_proxy.as_ref().filter(|_| !has_file) {
        Some(config) if inherits => dropped.extend(config.problems.iter().map(|problem| problem.clone().at(CONFIG_ORIGIN).to_string())),
        Some(config) if !config.followed.is_empty() => dropped.push(format!(
            "the agents do not read {CONFIG_ORIGIN}, which sets {}: install with inheritKubeProxyConfig=true",
            config.followed.join(", ")
        )),
        _ => {}
    }
    let give = "to the agents (Helm: node.args)";
    match workloads(survey, &[Program::KubeProxy]).next().filter(|_| !has_file) {
        Some(w) if w.flags.get("config").is_none() => {
            let is_lost = |(name, _): &(&str, &str)| {
                !PROCESS_FLAGS.contains(name) && nodes.is_none_or(|ours| ours.flags.get(name).is_none())
            };
            let lost = w.flags.iter().filter(is_lost).map(|(name, value)| format!("--{name}={value}"));
            let lost = lost.collect::<Vec<_>>().join(" ");
            if !lost.is_empty() {
                dropped.push(format!("{w} has its settings in flags: give {lost} {give}"));
            }
        }
        Some(w) if survey.kube_proxy.is_none() => dropped.push(format!(
            "{w} reads a file that is not from {CONFIG_ORIGIN}: give its settings as flags {give}"
        )),
        None if survey.distribution == Distribution::K3s && survey.has_built_in_proxy && nodes.is_none_or(|w| w.flags.get("cluster-cidr").is_none()) => dropped.push(format!(
            "k3s gives kube-proxy its settings itself: give --cluster-cidr, and each kube-proxy-arg, {give}"
        )),
        _ => {}
    }
    if !has_file
        && has_uninherited_localhost_ports(survey)
        && nodes.is_none_or(|w| w.flags.get("nodeport-addresses").is_none())
    {
        dropped.push(format!("kube-proxy serves NodePorts on 127.0.0.1 by default: give --nodeport-addresses=all,localhost {give}, or just all if no client needs them"));
    }
    let says = (!dropped.is_empty()).then(|| dropped.join(". "));
    step(
        "ferrolb follows all of its configuration",
        Mark::Warning,
        says,
    )
}

/// Whether kube-proxy serves NodePorts on localhost by default, and has no configuration file from which the agents could inherit that.
fn has_uninherited_localhost_ports(survey: &Survey) -> bool {
    let Some(proxy) = workloads(survey, &[Program::KubeProxy]).next() else {
        return survey.distribution == Distribution::K3s && survey.has_built_in_proxy;
    };
    let flag = |name| proxy.flags.get(name);
    flag("config").or(flag("nodeport-addresses")).is_none()
        && matches!(flag("proxy-mode"), None | Some("" | "iptables"))
        && flag("iptables-localhost-nodeports") != Some("false")
}
