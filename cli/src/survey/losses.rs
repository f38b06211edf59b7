//! Finds traffic that MetalLB serves but the planned ferrolb installation would not. Pure.

use ferrolb_source::decode::{self, Decoded};
use kube::core::DynamicObject;
use serde_json::json;

use super::facts::{EXCLUDE_LABEL, Survey, workloads};
use super::workload::{METALLB, Program, Workload};
use crate::steps::{CheckStep, Mark, step};

/// A message for each BGP setting that ferrolb refuses. `objects` come with their kinds, and `legacy` is the text of MetalLB's old
/// ConfigMap.
pub(super) fn bgp_refusals(objects: &[(&str, DynamicObject)], legacy: Option<&str>) -> Vec<String> {
    let value = |(kind, object): &(&str, DynamicObject)| json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": object.metadata, "spec": object.data["spec"]});
    let legacy = legacy.map(|text| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "config"}, "data": {"config": text}}));
    let refusal = |value: serde_json::Value| {
        let error = match decode::object(&value, decode::METALLB_NAMESPACE) {
            Decoded::Broken(_, error, _) if value["kind"] != "ConfigMap" => error,
            Decoded::Good(_, notes) => notes.into_iter().find(|note| {
                ["peers[", "bfd-profiles[", "bgp-"]
                    .iter()
                    .any(|part| note.field.contains(part))
                    && !note.field.ends_with("echo-mode")
            })?,
            _ => return None,
        };
        Some(format!(
            "{}: {error}",
            decode::subject(&value, decode::METALLB_NAMESPACE)
        ))
    };
    objects
        .iter()
        .map(value)
        .chain(legacy)
        .filter_map(refusal)
        .collect()
}

fn ignores_exclusion(workload: &Workload) -> bool {
    workload
        .flags
        .get("ignore-exclude-lb")
        .is_some_and(|value| value != "false")
}

/// Checks for faults that would break Service traffic once MetalLB is stopped. `class`: the `loadBalancerClass` that ferrolb is to serve.
pub(super) fn check(survey: &Survey, class: Option<&str>) -> Vec<CheckStep> {
    let metallb = workloads(survey, &METALLB).next();
    let elsewhere = metallb.filter(|w| w.key.namespace() != survey.pool_namespace).map(|w| {
        let namespace = w.key.namespace();
        format!("{w} has its pools in namespace {namespace}: install with poolNamespace={namespace}, and check with --pool-namespace {namespace}")
    });
    let theirs = metallb.map(|w| (w, w.class()));
    let other = theirs.filter(|(_, theirs)| *theirs != class).map(|(w, theirs)| match theirs {
        Some(class) => format!(
            "{w} serves the Services of class {class}: install with loadBalancerClass={class}, and check with --lb-class {class}"
        ),
        None => format!("{w} serves the Services without a class: install and check without one"),
    });
    let bgp = (!survey.bgp_refusals.is_empty())
        .then(|| format!("{}. Otherwise keep MetalLB", survey.bgp_refusals.join(". ")));
    vec![
        step("ferrolb reads MetalLB's pools", Mark::Fault, elsewhere),
        step("ferrolb serves MetalLB's Services", Mark::Fault, other),
        step(
            "ferrolb supports MetalLB's BGP configuration",
            Mark::Fault,
            bgp,
        ),
        super::frr::check(survey),
    ]
}

/// Checks whether the label `exclude-from-external-load-balancers` stops all nodes from announcing (reported with `mark`), or some nodes
/// from which MetalLB announces.
pub(super) fn announcers(survey: &Survey, mark: Mark) -> CheckStep {
    let ignores = |programs: &[Program]| workloads(survey, programs).any(ignores_exclusion);
    let title = "nodes may announce";
    let remedy = "Start the agents with --ignore-exclude-lb (Helm: ignoreExcludeLB=true), or remove the label";
    if !survey.excluded.contains(&true) || ignores(&[Program::Node, Program::Announcer]) {
        return step(title, mark, None);
    }
    if !survey.excluded.contains(&false) {
        let says =
            format!("every node has the label {EXCLUDE_LABEL}, so none announces a VIP. {remedy}");
        return step(title, mark, Some(says));
    }
    let says =
        format!("MetalLB also announces from the nodes with the label {EXCLUDE_LABEL}. {remedy}");
    step(title, Mark::Warning, ignores(&METALLB).then_some(says))
}
