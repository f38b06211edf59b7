//! A problem of one node's proxy, as `ferrolb status --kubeconfig` shows it.

use std::process::Command;
use std::time::Duration;

use ferrolb_tests::need::Need;
use ferrolb_tests::node::problems;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::User;
use ferrolb_tests::{need, wait};

const SOON: Duration = Duration::from_secs(60);

#[test]
fn a_second_proxy_on_one_node_fails_the_cluster_status() {
    need!(
        "a_second_proxy_on_one_node_fails_the_cluster_status",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Nft,
        Need::Tool("nginx")
    );
    let cluster = crate::rows::cluster();
    let (node, kubeconfig) = (
        &cluster.nodes[1],
        cluster.api().plane.kubeconfig(User::Admin),
    );
    node.netns()
        .nft("table ip kube-proxy { chain services { }; }");
    let reported = wait::value("the cluster status names the node", SOON, || {
        let mut command = Command::new(ferrolb());
        command.args(["status", "--exit-code", "--kubeconfig"]);
        let output = command.arg(&kubeconfig).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let is_named = text.contains("node node-2: kube-proxy has written its rules");
        is_named.then_some(output.status.code()).ok_or(text)
    });
    // The other tests share this cluster.
    node.netns().nft("delete table ip kube-proxy");
    wait::expect("the node is healthy again", SOON, || {
        let status = node.status(&cluster.setup)?;
        problems(&status)
            .is_empty()
            .then_some(())
            .ok_or(status.to_string())
    });
    assert_eq!(reported, Ok(Some(3)));
}
