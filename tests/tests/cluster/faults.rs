//! `ferrolb explain` names the faults that only a cluster can have. The lab tier has the others.

use std::process::Command;
use std::time::Duration;

use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::User;
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

use crate::needs;
use crate::story::Story;

/// How long a fault may last before it is named.
const SOON: Duration = Duration::from_secs(5);

/// What `ferrolb explain` prints about a Service, for the cluster or on its first node.
fn explain(story: &Story, on_node: bool) -> String {
    let (flag, path) = if on_node {
        (
            "--socket",
            story.cluster.nodes[0].socket(&story.cluster.setup),
        )
    } else {
        ("--kubeconfig", story.plane.kubeconfig(User::Admin))
    };
    let mut command = Command::new(ferrolb());
    let output = command
        .args(["explain", "web-svc-lb", flag])
        .arg(path)
        .output()
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Causes a fault, and waits until it is named. It must not be named before.
fn names(story: &mut Story, on_node: bool, says: &str, cause: impl FnOnce(&mut Story)) {
    // An API server that has just started refuses everybody for a moment.
    wait::expect("it is not named before", crate::story::SOON, || {
        let text = explain(story, on_node);
        (text.contains("ferrolb serves it") && !text.contains(says))
            .then_some(())
            .ok_or(text)
    });
    cause(story);
    wait::timed(says, SOON, || {
        let text = explain(story, on_node);
        text.contains(says).then_some(()).ok_or(text)
    });
}

#[test]
fn explain_names_a_missing_controller_a_missing_api_server_and_a_missing_right() {
    needs!("explain_names_a_missing_controller_a_missing_api_server_and_a_missing_right");
    let mut story = Story::begin();
    story.has_announcers();
    names(
        &mut story,
        false,
        "no Service gets a load-balancer IP",
        |story| {
            story
                .cluster
                .api()
                .controller
                .as_ref()
                .unwrap()
                .signal(Signal::SIGTERM);
        },
    );
    names(
        &mut story,
        true,
        "the API server does not answer",
        |story| story.plane.stop_apiserver(),
    );
    story.plane.start_apiserver();
    let right = "not allowed to list and watch nodes";
    names(&mut story, true, right, |story| {
        story.kubectl(&["delete", "clusterrolebinding", "ferrolb-node"]);
        // A watch that runs keeps its rights.
        let setup = story.cluster.setup.clone();
        story.cluster.nodes[0].drop_agent();
        story.cluster.nodes[0].start_agent(&setup);
    });
}
