#![allow(clippy::unwrap_used)]

use kube::core::DynamicObject;

use super::*;
use crate::survey::facts::{Node, Webhook};
use crate::survey::workload;

/// The objects of a cluster with MetalLB, under the names that its chart gives them, and kube-proxy.
#[derive(Debug, Clone, PartialEq)]
struct Objects(Vec<Value>);

fn merge(into: &mut Value, patch: &Value) {
    match patch {
        Value::Object(fields) => {
            for (name, value) in fields {
                merge(&mut into[name], value);
                into.as_object_mut()
                    .unwrap()
                    .retain(|_, value| !value.is_null() && *value != json!({}));
            }
        }
        Value::Array(items) if into.is_array() => items
            .iter()
            .enumerate()
            .for_each(|(at, item)| merge(&mut into[at], item)),
        value => *into = value.clone(),
    }
}

impl Objects {
    fn new() -> Self {
        let workload = |kind, namespace, name, image| {
            let mut spec = json!({"template": {"spec": {"containers": [{"image": image}]}}});
            match kind {
                "Deployment" => spec["replicas"] = 2.into(),
                _ => {
                    spec["updateStrategy"] =
                        json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "30%"}})
                }
            }
            json!({"kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec})
        };
        Self(vec![
            workload("DaemonSet", "kube-system", "kube-proxy", "kube-proxy"),
            workload("DaemonSet", "pools", "metallb-speaker", "metallb/speaker"),
            workload("DaemonSet", "pools", "frr-k8s-daemon", "metallb/frr-k8s"),
            workload(
                "Deployment",
                "pools",
                "metallb-controller",
                "metallb/controller",
            ),
            workload("Deployment", "tenant", "lookalike", "metallb/controller"),
            json!({"kind": "Node", "metadata": {"name": "a"}}),
            json!({"kind": "Node", "metadata": {"name": "b"}}),
            json!({"kind": "ConfigMap", "metadata": {"name": "kubeadm-config"}, "data": {"ClusterConfiguration": "dns: {}\nproxy: {}\n"}}),
            json!({"kind": "Hook", "metadata": {"name": "hook"}, "webhooks": [{
                "name": "pools.metallb.io",
                "rules": [{"apiGroups": ["metallb.io"]}],
                "clientConfig": {"service": {"namespace": "pools", "name": "webhook"}},
            }]}),
            json!({"kind": "Service", "metadata": {"namespace": "pools", "name": "webhook"}}),
        ])
    }

    fn of(&self, kind: &'static str) -> impl Iterator<Item = DynamicObject> {
        let all = self.0.iter().filter(move |object| object["kind"] == kind);
        all.map(|object| serde_json::from_value(object.clone()).unwrap())
    }

    fn survey(&self, has_peers: bool) -> Survey {
        let nodes = Vec::from_iter(self.of("Node").map(|node| Node::of(&node)));
        let sets = self.of("DaemonSet").map(|set| {
            let mut set = workload::read("DaemonSet", &set).unwrap();
            set.wanted = 1;
            set.wanted = nodes
                .iter()
                .filter(|node| set.selects(&node.labels))
                .count() as u64;
            set
        });
        Survey {
            workloads: sets
                .chain(
                    self.of("Deployment")
                        .filter_map(|one| workload::read("Deployment", &one)),
                )
                .collect(),
            webhooks: self
                .of("Hook")
                .filter_map(|hook| Webhook::of_metallb(&hook, &Vec::from_iter(self.of("Service"))))
                .collect(),
            kubeadm: self
                .of("ConfigMap")
                .map(|map| {
                    map.data["data"]["ClusterConfiguration"]
                        .as_str()
                        .unwrap()
                        .to_owned()
                })
                .next(),
            pool_namespace: "pools".to_owned(),
            nodes,
            has_peers,
            ..Survey::default()
        }
    }

    /// The objects now, and after each single change of a plan.
    fn history(&self, to: Side, has_peers: bool) -> Vec<Self> {
        let mut all = vec![self.clone()];
        for change in plan(&self.survey(has_peers), to, None, true)
            .iter()
            .flat_map(|step| &step.changes)
        {
            let mut next = all.last().unwrap().clone();
            let object = next
                .0
                .iter_mut()
                .find(|object| object["metadata"]["name"] == change.key.name());
            merge(object.unwrap(), &change.patch);
            all.push(next);
        }
        all
    }
}

#[test]
fn from_every_interruption_one_command_ends_the_migration_and_the_other_restores_all() {
    for has_peers in [false, true] {
        let before = Objects::new();
        let there = before.history(Side::Ferrolb, has_peers);
        let after = there.last().unwrap();
        let wanted = Vec::from_iter(after.survey(has_peers).workloads.iter().map(|w| w.wanted));
        assert_eq!(wanted, [0, 0, if has_peers { 0 } else { 2 }, 0, 2]);
        assert_eq!(after.history(Side::Ferrolb, has_peers).len(), 1);
        assert_eq!(before.history(Side::Others, has_peers).len(), 1);
        for interrupted in there.iter().chain(&after.history(Side::Others, has_peers)) {
            for (to, end) in [(Side::Ferrolb, after), (Side::Others, &before)] {
                let history = interrupted.history(to, has_peers);
                assert_eq!(history.last(), Some(end), "{to:?} from {interrupted:?}");
                let proxies = Vec::from_iter(
                    history
                        .iter()
                        .map(|objects| objects.survey(has_peers).workloads[0].wanted),
                );
                assert!(
                    proxies
                        .windows(2)
                        .all(|pair| pair[0].abs_diff(pair[1]) <= 1),
                    "{proxies:?}"
                );
            }
        }
    }
}

#[test]
fn what_was_stopped_by_hand_comes_back_and_an_announcer_leaves_kube_proxy_alone() {
    let mut stopped = Objects::new();
    for set in &mut stopped.0[..2] {
        set["spec"]["template"]["spec"]["nodeSelector"] = json!({STOPPED_LABEL: "true"});
    }
    assert_eq!(
        stopped.history(Side::Others, false).pop(),
        Some(Objects::new())
    );
    let steps = plan(&Objects::new().survey(false), Side::Ferrolb, None, false);
    assert!(!steps.is_empty() && !format!("{steps:?}").contains("kube-proxy"));
}

#[test]
fn a_takeover_changes_no_field_of_a_daemon_sets_manifest_and_keeps_its_affinity() {
    let own = json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "edge", "operator": "Exists"}]}]});
    for (affinity, uses_selector) in [
        (json!({"podAntiAffinity": {"any": 1}}), false),
        (json!({"nodeAffinity": {"preferred": 1}}), false),
        (json!({"nodeAffinity": {REQUIRED_AFFINITY: own}}), true),
    ] {
        let mut before = Objects::new();
        before.0[1]["spec"]["template"]["spec"]["affinity"] = affinity;
        let after = before.history(Side::Ferrolb, false).pop().unwrap();
        let mut reapplied = after.0[1].clone();
        merge(&mut reapplied, &before.0[1]);
        assert_eq!(reapplied, after.0[1]);
        let selector = &reapplied["spec"]["template"]["spec"]["nodeSelector"];
        assert_eq!(selector.is_object(), uses_selector);
        assert_eq!(after.survey(false).workloads[1].wanted, 0);
        assert_eq!(after.history(Side::Others, false).pop(), Some(before));
    }
}
