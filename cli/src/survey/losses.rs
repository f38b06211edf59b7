//! What MetalLB serves and ferrolb, as it is to be installed, would not. Pure.

use ferrolb_api::object::Object;
use ferrolb_source::decode::{self, Decoded};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::json;

use super::facts::{EXCLUDE_LABEL, Survey, workloads};
use super::workload::{METALLB, Program, Workload};
use crate::steps::{CheckStep, Mark, step};

/// The names of the pools that BGP advertises and layer 2 does not. `legacy`: the text of MetalLB's old ConfigMap.
pub(super) fn bgp_pools(
    pools: &[DynamicObject],
    layer2: &[DynamicObject],
    bgp: &[DynamicObject],
    legacy: Option<&str>,
) -> Vec<String> {
    let read = |object: &DynamicObject, kind: &str, fields: &[&str]| {
        let mut spec = object.data["spec"].as_object().cloned().unwrap_or_default();
        spec.retain(|name, _| fields.contains(&name.as_str()));
        let value = json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": object.metadata, "spec": spec});
        match decode::object(&value, decode::METALLB_NAMESPACE) {
            Decoded::Good(object, _) | Decoded::Part(object, ..) => Some(*object),
            _ => None,
        }
    };
    // Both kinds of advertisement select pools in the same way.
    let selectors = |all: &[DynamicObject]| -> Vec<Object> {
        let fields = ["ipAddressPools", "ipAddressPoolSelectors"];
        all.iter()
            .filter_map(|one| read(one, "L2Advertisement", &fields))
            .collect()
    };
    let (layer2, bgp) = (selectors(layer2), selectors(bgp));
    let is_lost = |pool: &&DynamicObject| {
        let Some(Object::IpAddressPool(pool)) = read(pool, "IPAddressPool", &["addresses"]) else {
            return false;
        };
        let selects = |one: &Object| matches!(one, Object::L2Advertisement(a) if a.selects(&pool));
        bgp.iter().any(selects) && !layer2.iter().any(selects)
    };
    let old = legacy.and_then(|text| ferrolb_source::yaml::lenient(text).ok());
    let old = old.unwrap_or_default().0;
    let old = old["address-pools"].as_array().into_iter().flatten();
    let old = old.filter(|pool| pool["protocol"] == "bgp");
    let old = old.filter_map(|pool| Some(pool["name"].as_str()?.to_owned()));
    pools
        .iter()
        .filter(is_lost)
        .map(ResourceExt::name_any)
        .chain(old)
        .collect()
}

fn ignores_exclusion(workload: &Workload) -> bool {
    workload
        .flags
        .get("ignore-exclude-lb")
        .is_some_and(|value| value != "false")
}

/// The steps whose faults cost Services their traffic once MetalLB is stopped. `class`: the one that ferrolb is to serve.
pub(super) fn check(survey: &Survey, class: Option<&str>) -> Vec<CheckStep> {
    let metallb = workloads(survey, &METALLB).next();
    let elsewhere = metallb.filter(|w| w.key.namespace() != survey.pool_namespace).map(|w| {
        let namespace = w.key.namespace();
        format!("{w} has its pools in namespace {namespace}: install with poolNamespace={namespace}, and check with --pool-namespace {namespace}")
    });
    let theirs = metallb.map(|w| (w, w.flags.get("lb-class").filter(|class| !class.is_empty())));
    let other = theirs.filter(|(_, theirs)| *theirs != class).map(|(w, theirs)| match theirs {
        Some(class) => format!(
            "{w} serves the Services of class {class}: install with loadBalancerClass={class}, and check with --lb-class {class}"
        ),
        None => format!("{w} serves the Services without a class: install and check without one"),
    });
    let bgp = (!survey.bgp_pools.is_empty()).then(|| {
        format!(
            "only BGP advertises {}, and ferrolb does not speak BGP. If these addresses are in the nodes' network, advertise them at layer 2 first. \
             Otherwise keep MetalLB",
            survey.bgp_pools.join(", ")
        )
    });
    vec![
        step("ferrolb reads MetalLB's pools", Mark::Fault, elsewhere),
        step("ferrolb serves MetalLB's Services", Mark::Fault, other),
        step("no pool depends on BGP", Mark::Fault, bgp),
    ]
}

/// Whether a label keeps all nodes from announcing, or some from which MetalLB announces. `mark`: for the first case.
pub(super) fn announcers(survey: &Survey, mark: Mark) -> CheckStep {
    let ignores = |programs: &[Program]| workloads(survey, programs).any(ignores_exclusion);
    let title = "nodes may announce";
    let remedy = "Start the nodes with --ignore-exclude-lb (Helm: ignoreExcludeLB=true), or remove the label";
    if !survey.excluded.contains(&true) || ignores(&[Program::Node, Program::Announcer]) {
        return step(title, mark, None);
    }
    if !survey.excluded.contains(&false) {
        let says = format!(
            "every node has the label {EXCLUDE_LABEL}, so none announces an address. {remedy}"
        );
        return step(title, mark, Some(says));
    }
    let says =
        format!("MetalLB also announces from the nodes with the label {EXCLUDE_LABEL}. {remedy}");
    step(title, Mark::Warning, ignores(&METALLB).then_some(says))
}
