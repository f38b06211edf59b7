//! `ferrolb status --kubeconfig` shows the problems of agents and controllers, and the state of Nodes and pods.

use std::process::Command;

use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::User;
use ferrolb_tests::wait;

use crate::needs;
use crate::story::{SOON, Story, run};

/// Waits until the status exits with `code` and contains each text exactly once.
fn shows(story: &Story, code: i32, texts: &[&str]) {
    wait::expect(&format!("exit code {code} and {texts:?}"), SOON, || {
        let output = Command::new(ferrolb())
            .args(["status", "--exit-code", "--namespace=none", "--kubeconfig"])
            .arg(story.plane.kubeconfig(User::Admin))
            .output()
            .unwrap();
        let shown = String::from_utf8(output.stdout).unwrap();
        let has_all = texts.iter().all(|text| shown.matches(text).count() == 1);
        (has_all && output.status.code() == Some(code))
            .then_some(())
            .ok_or(shown)
    });
}

#[test]
fn the_problems_of_agents_and_the_controller_reach_the_cluster_status() {
    needs!("the_problems_of_agents_and_the_controller_reach_the_cluster_status");
    let mut story = Story::begin();
    shows(&story, 0, &[]);
    // Only the agents know that they run without a proxy. The report is a note, so the status stays healthy.
    story.kubectl(&["annotate", "svc", "web-svc-lb", "ferrolb.io/scheduler=lc"]);
    shows(
        &story,
        0,
        &["nodes node-1, node-2 and node-3 report", "has no effect"],
    );
    story.kubectl(&["annotate", "svc", "web-svc-lb", "ferrolb.io/scheduler-"]);
    shows(&story, 0, &[]);

    // Only the controller knows why a Service that has an IP does not get another.
    story.kubectl(&[
        "annotate",
        "svc",
        "web-svc-lb",
        "metallb.io/address-pool=missing",
    ]);
    shows(
        &story,
        3,
        &["default/web-svc-lb: ", "the controller reports"],
    );
    story.cluster.api.as_mut().unwrap().controller = None;
    shows(&story, 3, &["Check the Deployment ferrolb-controller"]);
    let (shown, _) = run(&story, "status", &[]);
    assert!(!shown.contains("the controller reports"), "{shown}");

    // A deleted pool is part of each Service's state, even without a controller.
    let pools = "ipaddresspools,l2advertisements,configmaps";
    story.kubectl(&["delete", "-n", "metallb-system", pools, "--all"]);
    wait::expect("the deleted pool is reported", SOON, || {
        let (shown, _) = run(&story, "status", &[]);
        let is_reported = shown.contains("there is no IPAddressPool");
        is_reported.then_some(()).ok_or(shown)
    });
}

#[test]
fn the_cluster_status_shows_maintenance_and_why_an_agent_pod_does_not_run() {
    needs!("the_cluster_status_shows_maintenance_and_why_an_agent_pod_does_not_run");
    let story = Story::begin();
    story.kubectl(&["cordon", "node-1"]);
    story.kubectl(&["annotate", "node", "node-2", "ferrolb.io/drain=true"]);
    shows(&story, 0, &["Alive,Cordoned,Draining", "Alive,Draining"]);

    // No kubelet runs on this Node, so the test writes the status of its pod.
    let node =
        "{apiVersion: v1, kind: Node, metadata: {name: new, labels: {kubernetes.io/os: linux}}}";
    story
        .cluster
        .manifests
        .write("node.yaml", &format!("---\n{node}"));
    let file = story.cluster.manifests.path().join("node.yaml");
    story.kubectl(&["create", "-f", &file.display().to_string()]);
    let pod = wait::expect("the DaemonSet creates a pod", SOON, || {
        let pods = story.plane.get("/api/v1/namespaces/ferrolb-system/pods")?;
        let mut all = pods["items"].as_array().unwrap().iter();
        let pod = all.find(|pod| pod["spec"].to_string().contains("\"new\""));
        pod.map(crate::scene::name).ok_or(pods.to_string())
    });
    let status = r#"{"status": {"containerStatuses": [{"name": "node", "state": {"waiting": {"reason": "ImagePullBackOff"}}}]}}"#;
    story.kubectl(&[
        "patch",
        "-n",
        "ferrolb-system",
        "pod",
        &pod,
        "--subresource=status",
        "--type=merge",
        "-p",
        status,
    ]);
    shows(
        &story,
        3,
        &["node new is not responding: the agent pod is in state ImagePullBackOff"],
    );
}
