//! Recognises the files that are kept alongside manifests, and says what to do with each. Recognition is a guess, so it only changes
//! messages, and never which objects are used.

use ferrolb_api::problem::{Consequence, Problem, Subject};
use serde_json::Value;

use super::{FieldError, foreign, subject, text};

/// Advice for a YAML document that ferrolb cannot use: one that is not a manifest, is an unrendered template, or has misplaced settings.
pub(super) fn of(value: &Value) -> Option<&'static str> {
    let (kind, json) = (text(value, "/kind").unwrap_or_default(), value.to_string());
    let mentions = |words: &[&str]| words.iter().any(|word| json.contains(word));
    let is_relevant = mentions(&["metallb", "kube-vip", "kubevip", "cilium", "LoadBalancer"]);
    // A document with metadata or a spec is an object whose kind is missing.
    let is_bare = kind.is_empty() && value.get("metadata").or(value.get("spec")).is_none();
    let has = |paths: &[&str]| is_bare && paths.iter().any(|path| value.pointer(path).is_some());
    let is_distribution = has(&["/machine", "/cluster/proxy", "/talosVersion"])
        || has(&["/disable", "/tls-san", "/cluster-cidr", "/kube-proxy-arg"]);
    let is_kube_vip = kind == "ConfigMap" && is_relevant && mentions(&["\"cidr-", "\"range-"]);
    let is_foreign_pool = is_kube_vip || kind == "CiliumLoadBalancerIPPool";
    // Report unrendered templates only in kinds that ferrolb reads. Dashboards and alerts legitimately contain `{{`.
    let is_read = kind == "Service" || mentions(&["metallb.io/v", "address-pools"]);
    Some(if value.pointer("/sops/mac").is_some() {
        "this file is encrypted with SOPS: use the output of `sops --decrypt FILE`"
    } else if has(&["/address-pools"]) || is_read && mentions(&["configInline"]) {
        "MetalLB's legacy configuration is read only from a ConfigMap: with address-pools at the top level of FILE, run `kubectl -n metallb-system create configmap config --from-file=config=FILE --dry-run=client -o yaml | ferrolb migrate config -`"
    } else if kind == "Kustomization" || has(&["/resources/0", "/patches/0/target", "/0/op"]) {
        "ferrolb does not apply kustomizations or their patches: use the output of `kubectl kustomize DIR`"
    } else if is_relevant && ["HelmRelease", "HelmChart", "HelmChartConfig"].contains(&kind) {
        "ferrolb does not render Helm releases: use the output of `helm get manifest RELEASE`"
    } else if is_distribution || ["ClusterConfiguration", "ClusterConfig"].contains(&kind) {
        "this configures a Kubernetes distribution, and ferrolb does not read it: run `ferrolb migrate check` against the cluster"
    } else if has(&["/0/hosts", "/0/name"]) {
        "this looks like an Ansible playbook or task list: use the manifests that it applies"
    } else if has(&["/version"]) || is_bare && value.is_object() && !has(&["/apiVersion"]) {
        "this is not a manifest: for a Helm chart or its values, use the output of `helm template`; otherwise keep the file apart from the manifests"
    } else if (is_read || is_foreign_pool) && mentions(&["${", "{{"]) {
        "ferrolb does not substitute ${...} or {{...}}: render the file first, for example with `flux envsubst`, `helm template` or Ansible"
    } else if is_foreign_pool {
        "ferrolb does not read kube-vip's or Cilium's pools: convert them with `ferrolb migrate config`"
    } else if kind.starts_with("CiliumL2") || kind.starts_with("CiliumBGP") {
        "ferrolb neither reads nor converts Cilium's announcement settings: put them in an L2Advertisement, or in a BGPPeer and a BGPAdvertisement"
    } else {
        return None;
    })
}

/// Informational notes about one YAML document. A document without a kind gets its advice in the decoder's error instead.
pub fn notes(value: &Value) -> impl Iterator<Item = Problem> {
    let advice = text(value, "/kind").and_then(|_| of(value));
    let advice = advice.map(|text| (FieldError::new("", text), Subject::Input));
    let annotations = value["metadata"]["annotations"].as_object().into_iter();
    let keys = annotations.flat_map(|map| map.keys());
    let keys = keys.filter(|key| value["kind"] == "Service" && !foreign::is_for_load_balancer(key));
    let ignored = keys.filter_map(|key| Some((foreign::warning(key)?, subject(value, "default"))));
    let all = ignored.chain(advice);
    all.map(|(note, subject)| note.problem(subject, Consequence::Nothing))
}
