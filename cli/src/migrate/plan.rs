//! Plans the migration from MetalLB and kube-proxy to ferrolb, and the rollback. Pure.
//!
//! A step only stops or starts a MetalLB or kube-proxy component, and ferrolb's daemons react. Traffic is served after each single
//! change, and a plan can begin at any of them, so an interruption needs no journal.

#[cfg(test)]
mod tests;

use ferrolb_api::ObjectKey;
use serde_json::{Value, json};

use crate::survey::facts::{PROXY_NAME_LABEL, STOPPED_LABEL, Survey};
use crate::survey::workload::{
    KUBE_PROXY_LABEL, MIGRATING, Program, REQUIRED_AFFINITY, SPEAKER_LABEL, STATIC_POD, Workload,
};

/// Annotations that save a workload's settings for `migrate undo`.
const SAVED_STRATEGY: &str = "ferrolb.io/update-strategy";
const SAVED_REPLICAS: &str = "ferrolb.io/replicas";
/// The text in kubeadm's ClusterConfiguration that leaves the kube-proxy add-on enabled.
const ADDON_ON: &str = "\nproxy: {}\n";
const ADDON_OFF: [&str; 2] = [
    "\nproxy:\n  disabled: true\n",
    "\nproxy: {disabled: true}\n",
];

/// The destination of a migration: ferrolb, or MetalLB and kube-proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Ferrolb,
    Others,
}

/// A strategic merge patch.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Change {
    pub(super) kind: &'static str,
    pub(super) key: ObjectKey,
    pub(super) patch: Value,
}

/// The condition that completes a migration step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Goal {
    /// These workloads have their desired number of ready pods, and no other pods.
    Workloads(Vec<Workload>),
    /// The given side (ferrolb or kube-proxy) is the proxy on the named node, and the other side's rules are gone.
    Proxy(Side, String),
    /// The named node's agent has a BGP session or, for `Side::Others`, has left BGP to the listed MetalLB workloads.
    Session(Side, String, Vec<Workload>),
    /// ferrolb announces all VIPs or, for a rollback (`Side::Others`), none.
    Announcements(Side),
    /// No Service of this `loadBalancerClass` has IPs that only another controller would assign.
    Allocation(Option<String>),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Step {
    pub(super) title: String,
    pub(super) changes: Vec<Change>,
    pub(super) goal: Goal,
    /// The rollback for this migration step. If set, Service connections are tested before and after this step.
    pub(super) rollback: Option<Box<Step>>,
}

pub(super) fn step(title: impl Into<String>, changes: Vec<Change>, goal: Goal) -> Step {
    Step {
        title: title.into(),
        changes,
        goal,
        rollback: None,
    }
}

/// A migration step that is complete as soon as its changes are applied.
pub(super) fn immediate(title: impl Into<String>, changes: Vec<Change>) -> Step {
    step(title, changes, Goal::Workloads(Vec::new()))
}

/// Builds the migration step towards `to`, with the step in the opposite direction as its rollback.
fn reversible(to: Side, step_to: impl Fn(Side) -> Step) -> Step {
    let from = match to {
        Side::Ferrolb => Side::Others,
        Side::Others => Side::Ferrolb,
    };
    Step {
        rollback: Some(Box::new(step_to(from))),
        ..step_to(to)
    }
}

/// Plans the migration to ferrolb, or the rollback. The proxy is replaced while MetalLB announces, so that the agents' restarts move no
/// VIP.
pub(super) fn plan(
    survey: &Survey,
    to: Side,
    class: Option<&str>,
    replaces_proxy: bool,
) -> Vec<Step> {
    let due = |programs: &[Program]| -> Vec<Workload> {
        let is_due = |w: &Workload| match to {
            Side::Ferrolb => w.wanted > 0,
            Side::Others => w.is_restricted() || w.kind == "Deployment" && w.wanted == 0,
        };
        let all = survey
            .workloads
            .iter()
            .filter(|w| programs.contains(&w.program) && is_replaceable(w, survey, class));
        all.filter(|w| is_due(w) || w.is_migrating())
            .cloned()
            .collect()
    };
    let kube_proxy = due(&[Program::KubeProxy]);
    let speakers = due(&[Program::MetalLbSpeaker, Program::FrrK8s]);
    let mut parts = Vec::new();
    if !kube_proxy.is_empty() && (replaces_proxy || to == Side::Others) {
        let mut steps = by_node(survey, to, &kube_proxy, KUBE_PROXY_LABEL, Goal::Proxy);
        // Change kubeadm's configuration before the last step marks kube-proxy's DaemonSet as migrated. Otherwise a run that resumes after
        // an interruption would skip the change.
        steps.splice(steps.len() - 1..steps.len() - 1, kubeadm(survey, to));
        parts.push(steps);
    }
    if !speakers.is_empty() {
        parts.push(if survey.has_peers {
            with_bgp(survey, to, &speakers)
        } else {
            all_at_once(to, &speakers)
        });
    }
    parts.push(Vec::from_iter(webhooks(survey, to)));
    parts.push(
        due(&[Program::MetalLbController])
            .iter()
            .map(|w| controller(to, w))
            .collect(),
    );
    parts.push(webhook_services(survey, to));
    if to == Side::Others {
        parts.reverse();
        parts.push(Vec::from_iter(remove_labels(
            survey,
            parts.iter().flatten(),
        )));
    }
    parts.concat()
}

/// Whether ferrolb's agents watch this MetalLB or kube-proxy workload, and so take over its work when it stops.
fn is_replaceable(workload: &Workload, survey: &Survey, class: Option<&str>) -> bool {
    match workload.program {
        Program::KubeProxy => {
            workload.kind != STATIC_POD
                && workload.key == ObjectKey::new("kube-system", "kube-proxy")
        }
        Program::FrrK8s => survey.has_peers,
        _ => workload.key.namespace() == survey.pool_namespace && workload.class() == class,
    }
}

fn names(workloads: &[Workload]) -> String {
    Vec::from_iter(workloads.iter().map(ToString::to_string)).join(" and ")
}

fn change(workload: &Workload, annotations: Value, spec: Value) -> Change {
    let patch = json!({"metadata": {"annotations": annotations}, "spec": spec});
    Change {
        kind: workload.kind,
        key: workload.key.clone(),
        patch,
    }
}

/// The patch value for a boolean label or annotation: `"true"` to set the key, or `None` to remove it.
fn flag(is_set: bool) -> Option<&'static str> {
    is_set.then_some("true")
}

fn label_node(node: &str, labels: Value) -> Change {
    let patch = json!({"metadata": {"labels": labels}});
    Change {
        kind: "Node",
        key: ObjectKey::new("", node),
        patch,
    }
}

/// The pod template patch that requires a Node label, or no longer does.
///
/// Server-side apply treats `nodeSelector` as one value, so reapplying the workload's manifest would remove a label from it. A node
/// affinity survives, unless the manifest has its own.
fn placement(workload: &Workload, label: &str, is_required: bool) -> Value {
    let mut affinity = workload.affinity.clone();
    let has_own = affinity["nodeAffinity"][REQUIRED_AFFINITY].is_object();
    if !has_own {
        let term =
            json!({"matchExpressions": [{"key": label, "operator": "In", "values": ["true"]}]});
        let required = is_required.then(|| json!({"nodeSelectorTerms": [term]}));
        affinity["nodeAffinity"][REQUIRED_AFFINITY] = required.into();
    }
    // Leave no empty `affinity` object behind: it would change the pod template, and so restart the pods.
    remove_emptied(&mut affinity);
    let selector = json!({STOPPED_LABEL: null, label: flag(is_required && has_own)});
    json!({"spec": {"nodeSelector": selector, "affinity": affinity}})
}

/// Replaces each JSON object in `patch` whose fields are all null with null, so that the patch removes the whole object.
fn remove_emptied(patch: &mut Value) {
    if let Some(fields) = patch.as_object_mut().filter(|fields| !fields.is_empty()) {
        fields.values_mut().for_each(remove_emptied);
        if fields.values().all(Value::is_null) {
            patch.take();
        }
    }
}

/// The patch that limits a DaemonSet to the Nodes with `label`. During a migration, the update strategy `OnDelete` keeps the pods on those
/// Nodes from restarting.
fn restrict(set: &Workload, label: &str, is_migrating: bool) -> Change {
    let mut strategy = original_strategy(set);
    let saved = is_migrating.then(|| strategy.to_string());
    if is_migrating {
        strategy = json!({"type": "OnDelete", "rollingUpdate": null});
    }
    let spec = json!({"updateStrategy": strategy, "template": placement(set, label, true)});
    let annotations = json!({MIGRATING: flag(is_migrating), SAVED_STRATEGY: saved});
    change(set, annotations, spec)
}

fn restore(set: &Workload, label: &str, is_migrating: bool) -> Change {
    let template = placement(set, label, false);
    let spec = json!({"updateStrategy": original_strategy(set), "template": template});
    let annotations = json!({MIGRATING: flag(is_migrating), SAVED_STRATEGY: null});
    change(set, annotations, spec)
}

fn original_strategy(set: &Workload) -> Value {
    let saved = set
        .annotations
        .get(SAVED_STRATEGY)
        .and_then(|text| serde_json::from_str(text).ok());
    saved.unwrap_or_else(|| set.update_strategy.clone())
}

fn by_node(
    survey: &Survey,
    to: Side,
    sets: &[Workload],
    label: &str,
    goal: impl Fn(Side, String) -> Goal,
) -> Vec<Step> {
    let (what, mut steps) = (names(sets), Vec::new());
    let for_sets = |title, change: &dyn Fn(&Workload) -> Change| {
        step(
            title,
            sets.iter().map(change).collect(),
            Goal::Workloads(sets.to_vec()),
        )
    };
    if !sets.iter().any(Workload::is_restricted) {
        let labels = survey
            .nodes
            .iter()
            .map(|node| label_node(&node.name, json!({label: "true"})));
        steps.push(immediate(
            format!("Label the nodes with {label}"),
            labels.collect(),
        ));
    }
    let restrictions = sets.iter().map(|set| restrict(set, label, true)).collect();
    steps.push(immediate(
        format!("Let {what} run only on the nodes with {label}"),
        restrictions,
    ));
    for node in survey.nodes.iter().map(|node| &node.name) {
        steps.push(reversible(to, |side| {
            let title = match side {
                Side::Ferrolb => format!("Replace {what} on node {node}"),
                Side::Others => format!("Give node {node} back to {what}"),
            };
            let labels = json!({label: flag(side == Side::Others)});
            step(
                title,
                vec![label_node(node, labels)],
                goal(side, node.clone()),
            )
        }));
    }
    steps.push(match to {
        Side::Ferrolb => for_sets(format!("Keep {what} without pods, for rollback"), &|set| {
            restrict(set, label, false)
        }),
        Side::Others => for_sets(format!("Let {what} run on all nodes"), &|set| {
            restore(set, label, false)
        }),
    });
    steps
}

/// The patches that let MetalLB's speaker DaemonSets run on all nodes. `is_shared`: ferrolb announces VIPs alongside MetalLB.
fn run_speakers(sets: &[Workload], is_shared: bool) -> Vec<Change> {
    sets.iter()
        .map(|set| restore(set, SPEAKER_LABEL, is_shared))
        .collect()
}

fn announce(to: Side, sets: &[Workload]) -> Step {
    reversible(to, |side| {
        let title = match side {
            Side::Ferrolb => "Announce MetalLB's VIPs too",
            Side::Others => "Leave the announcements to MetalLB",
        };
        step(
            title,
            run_speakers(sets, side == Side::Ferrolb),
            Goal::Announcements(side),
        )
    })
}

/// Replaces MetalLB's speakers node by node, because a router accepts one BGP session from each node. Each change makes the other speakers
/// move layer 2 VIPs, so ferrolb announces those VIPs on all nodes meanwhile.
fn with_bgp(survey: &Survey, to: Side, sets: &[Workload]) -> Vec<Step> {
    let goal = |side, node| Goal::Session(side, node, sets.to_vec());
    let mut steps = by_node(survey, to, sets, SPEAKER_LABEL, goal);
    if to == Side::Others {
        // The last rollback step so far restarts MetalLB's speakers, so ferrolb must keep announcing VIPs during that step.
        if let Some(last) = steps.last_mut() {
            last.changes = run_speakers(sets, true);
        }
        steps.push(announce(to, sets));
    } else if !sets.iter().any(Workload::is_restricted) {
        // Let ferrolb announce only after the first migration step has set the Node labels that keep its agents from opening BGP sessions
        // while MetalLB has them.
        steps.insert(1, announce(to, sets));
    }
    steps
}

/// Stops or starts all of MetalLB's layer 2 speakers together. If one stopped alone, the others would take over its VIPs.
fn all_at_once(to: Side, sets: &[Workload]) -> Vec<Step> {
    let (what, settled) = (names(sets), Goal::Workloads(sets.to_vec()));
    let speakers = |side| match side {
        Side::Ferrolb => {
            let stop = sets.iter().map(|set| restrict(set, SPEAKER_LABEL, false));
            step(format!("Stop {what}"), stop.collect(), settled.clone())
        }
        Side::Others => step(
            format!("Start {what}"),
            run_speakers(sets, true),
            settled.clone(),
        ),
    };
    match to {
        Side::Ferrolb => vec![announce(to, sets), reversible(to, speakers)],
        Side::Others => vec![reversible(to, speakers), announce(to, sets)],
    }
}

fn controller(to: Side, workload: &Workload) -> Step {
    let saved = workload
        .annotations
        .get(SAVED_REPLICAS)
        .and_then(|text| text.parse().ok());
    let (verb, who, replicas, saved) = match to {
        Side::Ferrolb => ("Stop", "ferrolb", 0, Some(workload.wanted.to_string())),
        Side::Others => ("Start", "MetalLB", saved.unwrap_or(1), None),
    };
    let scale = change(
        workload,
        json!({SAVED_REPLICAS: saved}),
        json!({"replicas": replicas, "template": placement(workload, STOPPED_LABEL, to == Side::Ferrolb)}),
    );
    step(
        format!("{verb} {workload}, so that {who} assigns the load-balancer IPs"),
        vec![scale],
        Goal::Workloads(vec![workload.clone()]),
    )
}

/// Disables MetalLB's webhooks with a selector that matches nothing, or enables them again. Without MetalLB's controller, the webhooks
/// would reject every pool change.
fn webhooks(survey: &Survey, to: Side) -> Option<Step> {
    let is_off = to == Side::Ferrolb;
    let changes = survey
        .webhooks
        .iter()
        .filter(|webhook| webhook.is_off != is_off)
        .map(|webhook| {
            let selector = json!({"matchLabels": {STOPPED_LABEL: flag(is_off)}});
            let hooks = webhook
                .hooks
                .iter()
                .map(|name| json!({"name": name, "objectSelector": selector}));
            let patch = json!({"webhooks": Vec::from_iter(hooks)});
            Change {
                kind: "ValidatingWebhookConfiguration",
                key: ObjectKey::new("", &*webhook.name),
                patch,
            }
        });
    let title = format!(
        "Turn MetalLB's webhook {}",
        if is_off { "off" } else { "on" }
    );
    Some(immediate(title, changes.collect())).filter(|step| !step.changes.is_empty())
}

/// Hides MetalLB's webhook Services from the service proxies, or undoes that. Without MetalLB's controller they have no endpoints, which
/// the status would show as a fault.
fn webhook_services(survey: &Survey, to: Side) -> Vec<Step> {
    let (verb, label) = match to {
        Side::Ferrolb => ("Stop", Some("none")),
        Side::Others => ("Resume", None),
    };
    let services = survey
        .webhooks
        .iter()
        .filter_map(|webhook| webhook.service.clone());
    let steps = services
        .filter(|(_, has_label)| *has_label != label.is_some())
        .map(|(key, _)| {
            let title = format!("{verb} serving the webhook's Service {key}");
            let patch = json!({"metadata": {"labels": {PROXY_NAME_LABEL: label}}});
            immediate(
                title,
                vec![Change {
                    kind: "Service",
                    key,
                    patch,
                }],
            )
        });
    steps.collect()
}

fn kubeadm(survey: &Survey, to: Side) -> Option<Step> {
    let before = survey.kubeadm.as_ref()?;
    let [off, also_off] = ADDON_OFF;
    let (title, after) = match to {
        Side::Ferrolb => (
            "Keep `kubeadm upgrade` from starting kube-proxy",
            before.replace(ADDON_ON, off),
        ),
        Side::Others => (
            "Let `kubeadm upgrade` update kube-proxy",
            before.replace(off, ADDON_ON).replace(also_off, ADDON_ON),
        ),
    };
    let patch = json!({"data": {"ClusterConfiguration": after}});
    let change = Change {
        kind: "ConfigMap",
        key: ObjectKey::new("kube-system", "kubeadm-config"),
        patch,
    };
    (after != *before).then(|| immediate(title, vec![change]))
}

fn remove_labels<'a>(survey: &Survey, before: impl Iterator<Item = &'a Step>) -> Option<Step> {
    let gets_labels = before
        .flat_map(|step| &step.changes)
        .any(|change| change.kind == "Node");
    let mut labels = survey.nodes.iter().flat_map(|node| node.labels.keys());
    let has_labels = labels.any(|name| name == KUBE_PROXY_LABEL || name == SPEAKER_LABEL);
    let changes = survey.nodes.iter().map(|node| {
        label_node(
            &node.name,
            json!({KUBE_PROXY_LABEL: null, SPEAKER_LABEL: null}),
        )
    });
    (gets_labels || has_labels)
        .then(|| immediate("Remove ferrolb's labels from the nodes", changes.collect()))
}
