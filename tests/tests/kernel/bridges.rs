//! Bridges on a node: that of its pods, and one that is its interface on the LAN.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_tests::client::{self, Answer, Ask};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{PREFIX4, ROUTER4};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{Node, PodLinks};
use ferrolb_tests::rows::{INGRESS, WEB};
use ferrolb_tests::{need, wait};

const SOON: Duration = Duration::from_secs(20);
const NETFILTER: &str = "net/bridge/bridge-nf-call-iptables";
const NEAR: Ipv4Addr = Ipv4Addr::new(10, 96, 9, 9);

fn ask(from: &Netns, to: Ipv4Addr) -> Answer {
    let ask = Ask {
        timeout: Duration::from_secs(1) * wait::slowness(),
        ..Ask::default()
    };
    wait::expect("an answer", SOON, || {
        from.run(move || client::http(SocketAddr::from((to, 80)), ask))
    })
}

/// Waits until the problems of a node have a word, or no longer have it.
fn names(cluster: &Cluster, node: &Node, word: &str, is: bool) {
    wait::expect(&format!("{word} is reported: {is}"), SOON, || {
        let said = node.status(&cluster.setup)?["problems"].to_string();
        (said.contains(word) == is).then_some(()).ok_or(said)
    });
}

#[test]
fn pods_of_one_bridge_keep_their_address_with_netfilter_and_without_it_the_node_says_what_to_do() {
    need!(
        "pods_of_one_bridge_keep_their_address_with_netfilter_and_without_it_the_node_says_what_to_do",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Bridge);
    let config = "{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, mode: ipvs, clusterCIDR: 10.244.0.0/16, \
                  detectLocalMode: BridgeInterface, detectLocal: {bridgeInterface: cni0}}";
    cluster.manifests.write("kube-proxy-config.yaml", config);
    let near = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: near}}, spec: {{clusterIP: {NEAR}, internalTrafficPolicy: Local, \
         selector: {{app: web}}, ports: [{{port: 80, targetPort: 8000}}]}}}}"
    );
    cluster.manifests.write("near.yaml", &near);
    // Without a Node object, nothing but the bridge says where the pods are.
    cluster.manifests.remove("lab-node-1.yaml");
    let pod = cluster.nodes[0].pod("asker");
    cluster.setup.extra.push("--audit=1".to_owned());
    cluster.nodes[0].netns().sysctl(NETFILTER, "1").unwrap();
    cluster.start();
    assert_eq!(ask(&pod.netns, NEAR).from.ip(), pod.v4);
    names(&cluster, &cluster.nodes[0], "UnfilteredBridge", false);

    cluster.nodes[0].netns().sysctl(NETFILTER, "0").unwrap();
    names(&cluster, &cluster.nodes[0], "UnfilteredBridge", true);
    let mut setup = cluster.setup.clone();
    setup.extra.push("--bridged-pods".to_owned());
    cluster.nodes[0].drop_agent();
    cluster.nodes[0].start_agent(&setup);
    assert_ne!(ask(&pod.netns, NEAR).from.ip(), pod.v4);
    names(&cluster, &cluster.nodes[0], "UnfilteredBridge", false);
}

#[test]
fn frames_that_pass_through_the_lans_bridge_are_left_alone_and_those_for_the_node_are_served() {
    need!(
        "frames_that_pass_through_the_lans_bridge_are_left_alone_and_those_for_the_node_are_served",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    let (node, machine) = (&cluster.nodes[0], Netns::new("machine"));
    let own = node.host.v4;
    node.netns().ip(&format!(
        "link add br0 address 02:00:00:00:00:01 type bridge\naddr flush dev eth0\nlink set eth0 master br0\nlink set br0 up\n\
         addr add {own}/{PREFIX4} dev br0\naddr add {}/64 dev br0 nodad\nroute add default via {ROUTER4}\n\
         link add vnet0 type veth peer name eth0 netns {}\nlink set vnet0 master br0 up\n",
        node.host.v6,
        machine.tid()
    ));
    node.routes_to(&Vec::from_iter(&cluster.nodes));
    node.netns().sysctl(NETFILTER, "1").unwrap();
    machine.ip(&format!(
        "link set eth0 up\naddr add 172.17.0.30/{PREFIX4} dev eth0\n"
    ));
    cluster.start();
    cluster.settled(&[WEB, INGRESS]).unwrap();
    let node = &cluster.nodes[0];
    // Only the last node has a pod of the ingress, whose policy is Local.
    let ingress = || {
        machine
            .output("curl", &["-sS", "-m", "2", &format!("http://{INGRESS}/")])
            .status
            .success()
    };
    wait::until("the other node serves the machine", SOON, ingress);
    names(&cluster, node, "FilteredBridge", true);

    machine.ip(&format!("route add {WEB} via {own}\n"));
    for mac in ["02:00:00:00:00:01", "02:00:00:00:00:02"] {
        node.netns().ip(&format!("link set br0 address {mac}\n"));
        machine.ip("neigh flush all\n");
        ask(&machine, WEB);
    }
}
