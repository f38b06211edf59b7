//! When the address of a Service with externalTrafficPolicy Local follows its pods to another node.

use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::own_program;
use ferrolb_tests::process::Process;
use ferrolb_tests::wait;

use crate::addresses::{announcing, needs};

const VIP: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 50);
const HEALTH: u16 = 30_500;
const READY: &str = "ready: true";
const TERMINATING: &str = "ready: false, serving: true, terminating: true";

/// Writes the Service with endpoints on these nodes.
fn place(cluster: &Cluster, endpoints: &[(u8, &str)]) {
    let endpoint = |(n, conditions): &(u8, &str)| {
        format!(
            "- {{addresses: [10.244.{n}.99], nodeName: node-{n}, conditions: {{{conditions}}}}}\n"
        )
    };
    let text = format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: local}}\nspec: {{type: LoadBalancer, loadBalancerIP: {VIP}, \
         externalTrafficPolicy: Local, healthCheckNodePort: {HEALTH}, ports: [{{port: 80}}]}}\n---\n\
         apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {{name: local-x, labels: {{kubernetes.io/service-name: local}}}}\n\
         addressType: IPv4\nports: [{{port: 80}}]\nendpoints:\n{}",
        endpoints.iter().map(endpoint).collect::<String>()
    );
    cluster.manifests.write("local.yaml", &text);
}

fn is_on(cluster: &Cluster, node: &str) {
    wait::expect(
        &format!("{node} announces it"),
        Duration::from_secs(20),
        || {
            let now = cluster.announcer(VIP.into())?;
            (now == node).then_some(()).ok_or(now)
        },
    );
}

#[test]
fn an_address_leaves_terminating_pods_as_soon_as_another_node_has_a_ready_one() {
    needs!("an_address_leaves_terminating_pods_as_soon_as_another_node_has_a_ready_one");
    let cluster = announcing();
    place(&cluster, &[(1, TERMINATING)]);
    is_on(&cluster, "node-1");
    place(&cluster, &[(1, TERMINATING), (2, READY)]);
    is_on(&cluster, "node-2");
}

#[test]
fn an_address_does_not_move_before_the_other_proxy_serves_the_new_endpoint() {
    needs!("an_address_does_not_move_before_the_other_proxy_serves_the_new_endpoint");
    let cluster = announcing();
    place(&cluster, &[(1, READY)]);
    is_on(&cluster, "node-1");
    let (netns, log) = (
        cluster.node("node-2").netns(),
        cluster.folder().join("sick"),
    );
    let arguments = ["proxy".to_owned(), format!("sick:{HEALTH}")];
    let _proxy = Process::start(netns, "proxy", &own_program("lab-http"), &arguments, &log);
    wait::until("the port is open", Duration::from_secs(20), || {
        netns.sh("ss", &["-ltn"]).contains(&HEALTH.to_string())
    });
    place(&cluster, &[(1, TERMINATING), (2, READY)]);
    // This one never serves it, so the address comes when its time is over.
    is_on(&cluster, "node-2");
    let log = cluster.node("node-2").agent_log();
    let waited = log
        .find("does not report a new endpoint")
        .expect("it waited");
    let announces = |line: &str| line.contains("announces") && line.contains(&VIP.to_string());
    assert!(!log[..waited].lines().any(announces), "{log}");
}
