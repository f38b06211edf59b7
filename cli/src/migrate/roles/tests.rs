#![allow(clippy::unwrap_used)]

use serde_json::Value;

use super::*;
use crate::survey::facts::Node;
use crate::survey::workload;

/// A cluster with the node `a`, and a running DaemonSet for each image.
fn cluster(record: Value, images: &[&str]) -> Survey {
    let object = |value| serde_json::from_value(value).unwrap();
    let set = |image| {
        let set = json!({
            "metadata": {"namespace": "kube-system", "name": image},
            "spec": {"template": {"spec": {"containers": [{"image": image}]}}},
            "status": {"desiredNumberScheduled": 1},
        });
        workload::read("DaemonSet", &object(set)).unwrap()
    };
    Survey {
        record: Some(Record(serde_json::from_value(record).unwrap())),
        nodes: vec![Node::of(&object(json!({"metadata": {"name": "a"}})))],
        workloads: images.iter().map(set).collect(),
        ..Survey::default()
    }
}

fn nodes(report: Value) -> Nodes {
    Nodes::from([("a".to_owned(), serde_json::from_value(report).unwrap())])
}

/// The values that the steps give to a key of the record, in order.
fn values(migration: &Migration, key: &str) -> Vec<Value> {
    let changes = migration.steps.iter().flat_map(|step| &step.changes);
    Vec::from_iter(changes.filter_map(|change| change.patch["data"].get(key).cloned()))
}

#[test]
fn apply_takes_the_proxy_role_only_where_it_can_verify_the_result() {
    for (images, report, recorded, remaining) in [
        (&["kube-proxy"][..], json!({}), &["ferrolb"][..], ""),
        (
            &["kube-proxy"],
            json!({"noDatapath": "no nf_tables"}),
            &[],
            "no nf_tables",
        ),
        (
            &[],
            json!({"hasKubeProxy": true}),
            &["fallback"],
            "cannot stop",
        ),
        (
            &[],
            json!({"hasKubeProxy": true, "noProxy": "stopped"}),
            &["ferrolb"],
            "",
        ),
        (&[], json!({"isProxy": true}), &["ferrolb"], ""),
        (&[], json!({}), &["other"], "not kube-proxy"),
    ] {
        let (survey, nodes) = (cluster(json!({}), images), nodes(report));
        let migration = Planner::new(&survey, &nodes, None, "own").takeover(Proxy::Auto);
        assert_eq!(values(&migration, PROXY), recorded, "{nodes:?}");
        assert_eq!(values(&migration, ALLOCATION), ["ferrolb"]);
        assert_eq!(changes_proxy(&migration.steps), remaining.is_empty());
        assert_eq!(migration.remaining.is_empty(), remaining.is_empty());
        assert!(migration.remaining.concat().contains(remaining));
    }
}

#[test]
fn apply_records_the_checked_datapath_and_does_not_compete_with_service_lb() {
    let survey = cluster(json!({}), &["kube-proxy", "klipper-lb"]);
    let nodes = nodes(json!({"datapath": "nftables"}));
    let migration = Planner::new(&survey, &nodes, None, "own").takeover(Proxy::Auto);
    assert_eq!(values(&migration, "datapath.a"), ["nftables"]);
    assert!(values(&migration, ALLOCATION).is_empty());
    assert_eq!(migration.remaining, [STOP_SERVICE_LB]);
}

#[test]
fn a_second_apply_changes_nothing_and_undo_keeps_the_fallback_until_kube_proxy_serves() {
    let record = json!({"allocation": "ferrolb", "announcement": "ferrolb", "proxy": "ferrolb"});
    let survey = cluster(record, &[]);
    let (present, absent) = (
        nodes(json!({"isProxy": true, "hasOwnRules": true})),
        Nodes::new(),
    );
    let planner = |nodes| Planner::new(&survey, nodes, None, "own");
    assert_eq!(planner(&present).takeover(Proxy::Auto).steps, []);
    let mut undo = planner(&present).rollback();
    assert_eq!(values(&undo, PROXY), [json!("fallback"), Value::Null]);
    undo.steps.pop();
    assert_eq!(
        undo.steps.pop().unwrap().goal,
        Goal::Proxy(Side::Others, "a".into())
    );
    assert_eq!(values(&planner(&absent).rollback(), PROXY), ["fallback"]);
}

#[test]
fn apply_removes_the_finalizer_only_after_service_lb_has_stopped() {
    for (images, is_removed) in [(&["klipper-lb"][..], false), (&[], true)] {
        let survey = Survey {
            finalized: vec![ObjectKey::new("kube-system", "traefik")],
            ..cluster(json!({}), images)
        };
        let nodes = nodes(json!({"isProxy": true}));
        let migration = Planner::new(&survey, &nodes, None, "own").takeover(Proxy::Auto);
        let mut changes = migration.steps.iter().flat_map(|step| &step.changes);
        assert_eq!(changes.any(|change| change.kind == "Service"), is_removed);
    }
}
