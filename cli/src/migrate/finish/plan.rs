//! Decides what `migrate finish` deletes, or why it refuses. Pure.
//!
//! The search starts at the replaced workloads, and follows their Helm releases and references. Deletion runs in the opposite order, so
//! the next run finds whatever an interrupted run has left.

use ferrolb_node::internal::roles::Holder;
use serde_json::{Value, json};

use super::object::{Object, items};
use crate::survey::facts::Survey;
use crate::survey::workload::{METALLB, Program, Workload};

const KUBE_PROXY: &str = "DaemonSet kube-system/kube-proxy";
const MINIKUBE: &str = "`minikube start` restores the metallb add-on. `minikube addons disable metallb` prevents that, but deletes the \
    namespace: export the pools first, and afterwards apply them again and run `helm upgrade` for ferrolb.";
/// Tools such as Flux and Argo CD that would recreate a deleted workload. Each entry has a string that identifies the tool in the
/// workload's metadata, and instructions for detaching the tool without deleting the CRDs.
const MANAGERS: [(&str, &str); 7] = [
    (
        "helm.toolkit.fluxcd.io/",
        "Flux: set `suspend: true` in the HelmRelease, and delete the HelmRelease only after that has synced",
    ),
    (
        "kustomize.toolkit.fluxcd.io/",
        "Flux: set `prune: false` in the Kustomization, and then remove the manifests from Git",
    ),
    (
        "argocd",
        "Argo CD: run `argocd app delete APP --cascade=false`, or disable pruning and remove the manifests from Git",
    ),
    (
        r#""kind":"MetalLB""#,
        "MetalLB's operator: delete its controller-manager Deployment, or its Subscription and ClusterServiceVersion",
    ),
    (
        "objectset.rio.cattle.io/",
        "k3s, RKE2 or Fleet: create FILE.skip next to the manifest on each server, or set `keepResources` and remove the bundle",
    ),
    (
        "k0s.k0sproject.io/stack",
        "k0s: for kube-proxy, set `spec.network.kubeProxy.disabled: true` and restart the controllers",
    ),
    (
        "addonmanager.kubernetes.io/",
        "the add-on manager: remove the workloads from their manifest in /etc/kubernetes/addons",
    ),
];

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// A Kubernetes `List` of the load balancer configuration, and of every object that `migrate finish` patches or deletes.
    pub(super) backup: Value,
    pub(super) notes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) object: Object,
    /// The merge patch that `migrate finish` applies to the object, with its description. `None` deletes the object instead.
    pub(super) patch: Option<(&'static str, Value)>,
}

impl Step {
    pub(super) fn title(&self) -> String {
        let action = self.patch.as_ref().map_or("Delete", |(action, _)| action);
        format!("{action} {}", self.object)
    }

    pub(super) fn command(&self) -> String {
        let name = self.object.name.replace('\'', r"'\''");
        let target = format!(
            "{} '{name}' -n '{}'",
            self.object.kind, self.object.namespace
        );
        let target = target.trim_end_matches(" -n ''");
        match &self.patch {
            Some((_, patch)) => format!("kubectl patch {target} --type=merge -p '{patch}'"),
            None => format!("kubectl delete {target}"),
        }
    }
}

/// The MetalLB and kube-proxy workloads that ferrolb has replaced. Fails unless the migration is complete and ferrolb's pods are ready.
pub(super) fn replaced<'a>(
    survey: &'a Survey,
    own: &[Workload],
    class: Option<&str>,
) -> Result<Vec<&'a Workload>, String> {
    for kind in ["DaemonSet", "Deployment"] {
        let is_ready = |w: &Workload| w.is_observed && w.ready.min(w.updated) >= w.wanted.max(1);
        if own.iter().filter(|w| w.kind == kind).map(is_ready).min() != Some(true) {
            return Err(format!(
                "ferrolb's {kind} is not ready: see `ferrolb check --kubeconfig`"
            ));
        }
    }
    let next = "run `ferrolb migrate apply` first";
    let record = survey
        .record
        .as_ref()
        .ok_or(format!("no takeover is recorded: {next}"))?;
    let ours = Some(Holder::Ferrolb);
    let mut proxies = survey.nodes.iter().map(|node| record.proxy(&node.name));
    let is_proxy = own.iter().any(|w| w.program == Program::Node) && proxies.all(|is| is == ours);
    let is_balancer = record.allocation() == ours && record.announcement() == ours;
    let mut replaced = Vec::new();
    for workload in &survey.workloads {
        let is_metallb = METALLB.contains(&workload.program)
            && workload.key.namespace() == survey.pool_namespace
            && workload.class() == class;
        let is_due = is_metallb || is_proxy && workload.to_string() == KUBE_PROXY;
        let runs = workload.pods > 0 || !workload.is_observed;
        if workload.is_migrating() || is_due && runs || is_metallb && !is_balancer {
            return Err(format!("ferrolb has not replaced {workload}: {next}"));
        }
        replaced.extend(is_due.then_some(workload));
    }
    Ok(replaced)
}

/// Plans the removal of the `replaced` workloads. `all` is in the order of [`REMOVABLE`](super::object::REMOVABLE).
pub(super) fn plan(
    survey: &Survey,
    replaced: &[&Workload],
    all: &[Object],
    is_unmanaged: bool,
) -> Result<Plan, String> {
    let mut removed = workloads(replaced, all);
    for workload in removed.iter().filter(|_| !is_unmanaged) {
        let metadata = workload.json["metadata"].to_string();
        if let Some((_, manager)) = MANAGERS.iter().find(|(mark, _)| metadata.contains(mark)) {
            return Err(format!(
                "{workload} would be restored by {manager}. Then add --unmanaged"
            ));
        }
    }
    let mut releases = Vec::new();
    // Delete Helm's release records, so that a later `helm uninstall` cannot delete the CRDs and with them the pools.
    for (object, record) in all.iter().filter_map(|o| Some((o, o.release_record()?))) {
        let mut known = removed.iter().filter_map(|workload| workload.release());
        if let Some(release) = known.find(|r| record["namespace"] == r.0 && record["name"] == r.1) {
            check_release(release, &record, &removed, all)?;
            releases.push(release);
            removed.push(object);
        }
    }
    for object in all {
        if is_orphaned(object, &releases, &removed, all) {
            removed.push(object);
        }
    }
    let kept = Vec::from_iter(all.iter().filter(|object| !removed.contains(object)));
    let patches = kept.iter().map(|o| (*o, patch(o, &removed, &kept)));
    let steps = patches
        .filter(|(_, patch)| patch.is_some())
        .chain(removed.iter().rev().map(|o| (*o, None)));
    let steps = Vec::from_iter(steps.map(|(object, patch)| Step {
        object: object.clone(),
        patch,
    }));
    let is_saved = |o: &&Object| o.is_configuration() || steps.iter().any(|s| s.object == **o);
    let saved = Vec::from_iter(all.iter().rev().filter(is_saved).map(Object::manifest));
    let backup = json!({"apiVersion": "v1", "kind": "List", "items": saved});
    let staying = kept.iter().filter(|object| object.program().is_some());
    let notes = staying.map(|w| format!("{w} stays, because ferrolb has not replaced it."));
    let mut labels = survey.nodes.iter().flat_map(|node| node.labels.keys());
    let is_minikube = labels.any(|name| name == "minikube.k8s.io/name");
    let notes = notes.chain(is_minikube.then(|| MINIKUBE.into())).collect();
    Ok(Plan {
        steps,
        backup,
        notes,
    })
}

/// The objects of the `replaced` workloads, and of an frr-k8s in their namespace that serves nothing else.
fn workloads<'a>(replaced: &[&Workload], all: &'a [Object]) -> Vec<&'a Object> {
    let is_replaced = |o: &&Object| replaced.iter().any(|w| w.to_string() == o.to_string());
    let (mut found, others): (Vec<_>, Vec<_>) = all.iter().partition(is_replaced);
    let is_speaker = |o: &Object| o.program() == Some(Program::MetalLbSpeaker);
    // MetalLB's speakers name their FRRConfigurations `metallb-NODE`, so any other name means that something else uses frr-k8s.
    let is_custom = |o: &Object| o.kind == "FRRConfiguration" && !o.name.starts_with("metallb-");
    let is_shared = others.iter().any(|o| is_speaker(o) || is_custom(o));
    if let Some(&speaker) = found.iter().find(|o| is_speaker(o) && !is_shared) {
        let near = all.iter().filter(|o| o.namespace == speaker.namespace);
        found.extend(near.filter(|o| o.program() == Some(Program::FrrK8s)));
    }
    found
}

/// Fails if a Helm release holds more than the `removed` workloads. The chart's name alone does not tell, because umbrella charts are often
/// named `metallb` too.
fn check_release(
    release: (&str, &str),
    record: &Value,
    removed: &[&Object],
    all: &[Object],
) -> Result<(), String> {
    let chart = &record["chart"]["metadata"];
    let is = |chart: &Value, names: [&str; 3]| names.iter().any(|name| chart["name"] == *name);
    let mut members = all.iter().filter(|o| o.release() == Some(release));
    if is(chart, ["metallb", "frr-k8s", "kube-proxy"])
        && items(&chart["dependencies"]).all(|chart| is(chart, ["crds", "frr-k8s", "common"]))
        && !record["manifest"].to_string().contains("/charts/metallb/")
        && members.all(|o| o.version != "apps/v1" || removed.contains(&o))
    {
        return Ok(());
    }
    let (namespace, name) = release;
    Err(format!(
        "Helm release {namespace}/{name} contains more than ferrolb has replaced. Protect the CRDs with `kubectl get crd -o name \
         | grep metallb.io | xargs -I CRD kubectl annotate CRD helm.sh/resource-policy=keep`, disable the replaced workloads or their \
         subchart with `helm upgrade`, and run this command again. `helm uninstall` ignores that annotation"
    ))
}

/// Whether an object was installed with the `removed` objects, and nothing else uses it.
fn is_orphaned(
    object: &Object,
    releases: &[(&str, &str)],
    removed: &[&Object],
    all: &[Object],
) -> bool {
    let belongs = match object.release() {
        Some(release) => releases.contains(&release),
        None => object.looks_upstream() && removed.iter().any(|user| user.uses(object)),
    };
    let mut users = all.iter().filter(|user| user.uses(object));
    belongs
        && !object.is_protected()
        && !removed.contains(&object)
        && users.all(|user| removed.contains(&user))
        && items(object.at("/subjects")).all(|subject| subject["kind"] == "ServiceAccount")
}

/// A description and a merge patch that drop `object`'s references to the `removed` objects. `None` if no patch is needed.
fn patch(object: &Object, removed: &[&Object], kept: &[&Object]) -> Option<(&'static str, Value)> {
    let converter = object.at("/spec/conversion/webhook/clientConfig/service");
    let is_served = || kept.iter().any(|o| o.kind == "Service" && o.is(converter));
    // A BGPPeer's v1beta1 fields are a subset of the stored v1beta2 fields, so the CRD works without conversion.
    if object.at("/spec/group") == "metallb.io" && converter.is_object() && !is_served() {
        let patch = json!({"spec": {"conversion": {"strategy": "None", "webhook": null}}});
        return Some(("Remove the conversion webhook from", patch));
    }
    // Drop owner references to the objects being deleted. Otherwise deleting MetalLB's controller would garbage-collect its memberlist
    // Secret, which a MetalLB for another `loadBalancerClass` may share.
    let is_removed = |owner: &Value| {
        removed
            .iter()
            .any(|o| *o.at("/metadata/uid") == owner["uid"])
    };
    let is_owned = items(object.at("/metadata/ownerReferences")).any(is_removed);
    let patch = json!({"metadata": {"ownerReferences": null}});
    is_owned.then_some(("Remove the owner references from", patch))
}
