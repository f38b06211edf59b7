#![allow(clippy::unwrap_used)]

use ferrolb_node::internal::roles::Record;
use k8s_openapi::ByteString;

use super::*;
use crate::survey::facts::{Node, Survey};
use crate::survey::workload::{self, MIGRATING, Program};

/// A cluster after a complete takeover from MetalLB's plain manifest and kubeadm's kube-proxy. ferrolb shares MetalLB's namespace, `lb`.
struct Cluster {
    objects: Vec<Object>,
    record: Record,
}

fn kinds() -> impl Iterator<Item = (&'static str, &'static str)> {
    let groups = REMOVABLE.into_iter().chain(SAVED);
    groups.flat_map(|(version, kinds)| kinds.split(' ').map(move |kind| (version, kind)))
}

fn pods(image: &str, account: &str, args: &[&str]) -> Value {
    let spec = json!({
        "containers": [{"image": image, "args": args}],
        "serviceAccountName": account,
        "volumes": [{"secret": {"secretName": format!("{account}-memberlist")}}, {"secret": {"secretName": "company-ca"}}],
    });
    let labels = json!({"app.kubernetes.io/name": account});
    json!({"spec": {"template": {"metadata": {"labels": labels}, "spec": spec}}})
}

fn binding(role: &str, namespace: &str, account: &str) -> Value {
    let subject = json!({"kind": "ServiceAccount", "namespace": namespace, "name": account});
    json!({"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [subject]})
}

const SPEAKER: &str = "DaemonSet lb/speaker";
const KUBE_PROXY: &str = "DaemonSet kube-system/kube-proxy";

impl Cluster {
    fn new() -> Self {
        let roles =
            ["allocation", "announcement", "proxy"].map(|role| (role.into(), "ferrolb".into()));
        let mut this = Self {
            objects: Vec::new(),
            record: Record(roles.into()),
        };
        for (id, command) in [
            ("DaemonSet lb/node", "node"),
            ("Deployment lb/own", "controller"),
        ] {
            this.add(id, pods("ferrolb", "ferrolb", &[command]));
            this.get(id)["status"] = json!({"numberReady": 1, "updatedReplicas": 1});
        }
        let client =
            json!({"clientConfig": {"service": {"namespace": "lb", "name": "webhook-service"}}});
        let bootstrap = json!({"labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}});
        let service =
            json!({"clusterIP": "10.96.0.9", "selector": {"app.kubernetes.io/name": "metallb"}});
        let crd = json!({"group": "metallb.io", "conversion": {"webhook": client}});
        for (id, json) in [
            (SPEAKER, pods("metallb/speaker", "metallb", &[])),
            (KUBE_PROXY, pods("kube-proxy", "kube-proxy", &[])),
            ("Service lb/webhook-service", json!({"spec": service})),
            (
                "ValidatingWebhookConfiguration metallb",
                json!({"webhooks": [client]}),
            ),
            ("ServiceAccount lb/metallb", json!({})),
            ("ServiceAccount lb/ferrolb", json!({})),
            ("ServiceAccount kube-system/kube-proxy", json!({})),
            ("Secret lb/metallb-memberlist", json!({})),
            ("Secret lb/company-ca", json!({})),
            ("Secret lb/metallb-unrelated", json!({})),
            (
                "ClusterRoleBinding metallb",
                binding("metallb", "lb", "metallb"),
            ),
            (
                "ClusterRoleBinding kubeadm:node-proxier",
                binding("system:node-proxier", "kube-system", "kube-proxy"),
            ),
            ("ClusterRole metallb", json!({})),
            (
                "ClusterRole system:node-proxier",
                json!({"metadata": bootstrap}),
            ),
            ("CustomResourceDefinition bgppeers", json!({"spec": crd})),
            ("IPAddressPool lb/lan", json!({})),
        ] {
            this.add(id, json);
        }
        this
    }

    fn add(&mut self, id: &str, mut json: Value) {
        let (kind, key) = id.split_once(' ').unwrap();
        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
        for (field, value) in [("namespace", namespace), ("name", name), ("uid", id)] {
            json["metadata"][field] = value.into();
        }
        let (version, kind) = kinds().find(|known| known.1 == kind).unwrap();
        self.objects.push(Object::new(version, kind, json));
        self.objects
            .sort_by_key(|o| kinds().position(|known| known.1 == o.kind));
    }

    fn get(&mut self, id: &str) -> &mut Value {
        let found = self.objects.iter_mut().find(|o| o.to_string() == id);
        &mut found.unwrap().json
    }

    /// Adds a Helm release, stored in another namespace as Flux may do.
    fn release(&mut self, chart: Value, members: &[&str]) {
        let record = json!({"namespace": "lb", "name": "r", "chart": {"metadata": chart}});
        let deflated = miniz_oxide::deflate::compress_to_vec(record.to_string().as_bytes(), 1);
        let gzip = ByteString([vec![0; 10], deflated].concat());
        self.add("ConfigMap flux/r.v1", json!({"data": {"release": gzip}}));
        for id in members {
            self.get(id)["metadata"]["annotations"] =
                json!({"meta.helm.sh/release-namespace": "lb", "meta.helm.sh/release-name": "r"});
        }
    }

    fn plan(&self, is_unmanaged: bool) -> Result<Plan, String> {
        let read =
            |o: &Object| workload::read(o.kind, &serde_json::from_value(o.json.clone()).unwrap());
        let node = serde_json::from_value(json!({"metadata": {"name": "a"}})).unwrap();
        let survey = Survey {
            workloads: self.objects.iter().filter_map(read).collect(),
            pool_namespace: "lb".into(),
            nodes: vec![Node::of(&node)],
            record: Some(self.record.clone()),
            ..Survey::default()
        };
        let mut own = survey.workloads.clone();
        own.retain(|w| [Program::Node, Program::Controller].contains(&w.program));
        let replaced = plan::replaced(&survey, &own, None)?;
        plan::plan(&survey, &replaced, &self.objects, is_unmanaged)
    }

    fn deleted(&self) -> Vec<String> {
        let steps = self.plan(false).unwrap().steps;
        let deletions = steps.iter().filter(|step| step.patch.is_none());
        deletions.map(|step| step.object.to_string()).collect()
    }

    fn deletes(&self, id: &str) -> bool {
        self.deleted().contains(&id.to_owned())
    }

    #[track_caller]
    fn refuses(&self, text: &str) {
        let why = self.plan(false).unwrap_err();
        assert!(why.contains(text), "{why}");
    }
}

#[test]
fn plain_manifests_lose_only_what_the_replaced_workloads_use() {
    let steps = Cluster::new().plan(false).unwrap().steps;
    assert_eq!(
        Vec::from_iter(steps.iter().map(Step::title)),
        [
            "Remove the conversion webhook from CustomResourceDefinition bgppeers",
            "Delete ClusterRole metallb",
            "Delete ClusterRoleBinding kubeadm:node-proxier",
            "Delete ClusterRoleBinding metallb",
            "Delete ValidatingWebhookConfiguration metallb",
            "Delete Secret lb/metallb-memberlist",
            "Delete ServiceAccount kube-system/kube-proxy",
            "Delete ServiceAccount lb/metallb",
            "Delete Service lb/webhook-service",
            "Delete DaemonSet kube-system/kube-proxy",
            "Delete DaemonSet lb/speaker",
        ]
    );
}

#[test]
fn a_run_that_is_interrupted_after_any_step_plans_exactly_the_rest() {
    let mut cluster = Cluster::new();
    cluster.add("NetworkPolicy lb/deny", json!({}));
    cluster.add("DaemonSet lb/frr", pods("metallb/frr-k8s", "frr", &[]));
    cluster.release(
        json!({"name": "metallb"}),
        &[SPEAKER, "NetworkPolicy lb/deny"],
    );
    let mut rest = cluster.deleted();
    assert_eq!(rest.len(), 13, "{rest:?}");
    while !rest.is_empty() {
        let id = rest.remove(0);
        cluster.objects.retain(|object| object.to_string() != id);
        assert_eq!(cluster.deleted(), rest);
    }
}

#[test]
fn an_incomplete_takeover_is_refused() {
    for id in [SPEAKER, KUBE_PROXY] {
        for (part, field, value) in [
            ("status", "numberMisscheduled", json!(1)),
            ("metadata", "generation", json!(2)),
            ("metadata", "annotations", json!({MIGRATING: "true"})),
        ] {
            let mut cluster = Cluster::new();
            cluster.get(id)[part][field] = value;
            cluster.refuses(&format!("{id}: run `ferrolb migrate apply`"));
        }
    }
    let mut cluster = Cluster::new();
    cluster.record.0.remove("allocation");
    cluster.refuses("migrate apply");
    cluster.get("DaemonSet lb/node")["status"]["desiredNumberScheduled"] = 2.into();
    cluster.refuses("DaemonSet is not ready");
}

#[test]
fn kube_proxy_stays_if_it_is_responsible_for_any_node() {
    let mut cluster = Cluster::new();
    cluster.record.0.insert("proxy.a".into(), "other".into());
    assert!(cluster.deletes(SPEAKER));
    assert!(!cluster.deleted().concat().contains("prox"));
    assert!(cluster.plan(false).unwrap().notes[0].contains(KUBE_PROXY));
}

#[test]
fn a_metallb_of_another_class_keeps_everything_that_it_shares() {
    let mut cluster = Cluster::new();
    let other = pods("metallb/speaker", "metallb", &["--lb-class=other"]);
    cluster.add("DaemonSet lb/other", other);
    cluster.record.0.remove("proxy");
    cluster.get("Secret lb/metallb-memberlist")["metadata"]["ownerReferences"] =
        json!([{"uid": SPEAKER}]);
    let steps = cluster.plan(false).unwrap().steps;
    assert_eq!(
        Vec::from_iter(steps.iter().map(Step::title)),
        [
            "Remove the owner references from Secret lb/metallb-memberlist",
            "Delete DaemonSet lb/speaker"
        ]
    );
}

#[test]
fn frr_k8s_stays_if_it_has_a_custom_configuration() {
    let (mut cluster, frr) = (Cluster::new(), "DaemonSet lb/frr");
    cluster.add(frr, pods("metallb/frr-k8s", "frr", &[]));
    cluster.add("FRRConfiguration lb/metallb-a", json!({}));
    assert!(cluster.deletes(frr));
    cluster.add("FRRConfiguration lb/uplink", json!({}));
    assert!(!cluster.deletes(frr));
    cluster.release(json!({"name": "metallb"}), &[SPEAKER, frr]);
    cluster.refuses("Helm release lb/r contains more");
}

#[test]
fn a_subchart_is_refused_even_if_its_parent_is_named_metallb() {
    for chart in [
        json!({"name": "platform"}),
        json!({"name": "metallb", "dependencies": [{"name": "metallb"}]}),
    ] {
        let mut cluster = Cluster::new();
        cluster.release(chart, &[SPEAKER]);
        cluster.refuses("helm.sh/resource-policy=keep");
    }
}

#[test]
fn a_managed_workload_is_refused_until_the_user_has_detached_its_manager() {
    for (field, value, advice) in [
        (
            "labels",
            json!({"helm.toolkit.fluxcd.io/name": "a"}),
            "suspend",
        ),
        (
            "managedFields",
            json!([{"manager": "argocd-controller"}]),
            "--cascade=false",
        ),
        (
            "ownerReferences",
            json!([{"apiVersion": "metallb.io/v1beta1", "kind": "MetalLB", "name": "a", "uid": "a"}]),
            "operator",
        ),
    ] {
        let mut cluster = Cluster::new();
        cluster.get(SPEAKER)["metadata"][field] = value;
        cluster.refuses(advice);
        assert!(cluster.plan(true).is_ok());
    }
}

#[test]
fn the_backup_has_the_pools_and_no_server_assigned_fields() {
    let plan = Cluster::new().plan(false).unwrap();
    assert_eq!(
        object::items(&plan.backup["items"]).len(),
        plan.steps.len() + 1
    );
    let text = plan.backup.to_string();
    assert!(text.contains("IPAddressPool") && text.contains("conversion"));
    assert!(
        !text.contains("uid") && !text.contains("clusterIP"),
        "{text}"
    );
}
