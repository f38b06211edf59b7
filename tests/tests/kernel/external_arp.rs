//! A Service names a free address of the LAN in `spec.externalIPs`. One node answers ARP for it, unless somebody else does.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_tests::arp::Questions;
use ferrolb_tests::client::{Ask, http};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manifests::{Manifests, PodMeta};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks};
use ferrolb_tests::paths::{TempDir, ferrolb};
use ferrolb_tests::timers::FINAL_FAILOVER;
use ferrolb_tests::{need, wait};

const NEAR: Ipv4Addr = Ipv4Addr::new(172, 17, 9, 1);
const SOON: Duration = Duration::from_secs(60);

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {selector: {app: web}, externalIPs: [172.17.9.1, 198.51.100.1], ports: [{port: 80, targetPort: 8000}]}
";

const STRICT: &str = "\
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: ipvs
ipvs: {strictARP: true}
";

fn mac(netns: &Netns) -> String {
    let link = netns.sh("ip", &["-br", "link", "show", "eth0"]);
    link.split_whitespace().nth(2).unwrap().to_owned()
}

/// Waits until exactly these machines answer ARP for the address.
fn answer(client: &Host, what: &str, machines: &[&Netns]) {
    let expected: BTreeSet<String> = machines.iter().map(|netns| mac(netns)).collect();
    wait::expect(what, SOON, || {
        let questions = Questions::start(client, NEAR, Duration::from_millis(100));
        std::thread::sleep(Duration::from_millis(500));
        let answers = questions.finish().answers.into_iter();
        let macs: BTreeSet<String> = answers.map(|(_, mac)| mac).collect();
        (macs == expected).then_some(()).ok_or(macs)
    });
}

fn explains(node: &Node, setup: &AgentSetup, says: &str) {
    let socket = format!("--socket={}", node.socket(setup).display());
    let program = ferrolb().display().to_string();
    wait::expect(says, SOON, || {
        let output = node.netns().output(&program, &["explain", "web", &socket]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.success() && text.contains(says))
            .then_some(())
            .ok_or(text)
    });
}

#[test]
fn one_node_answers_for_an_external_ip_and_leaves_it_to_whoever_else_does() {
    need!(
        "one_node_answers_for_an_external_ip_and_leaves_it_to_whoever_else_does",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("arping")
    );
    let folder = TempDir::new("external-arp");
    let mut lan = Lan::new();
    let mut nodes = [1, 2].map(|number| Node::new(&mut lan, number, PodLinks::Routed));
    nodes[1].routes_to(&[&nodes[0]]);
    nodes[0].routes_to(&[&nodes[1]]);
    let client = lan.plug("client", 100);
    let manifests = Manifests::empty(&folder.path().join("manifests"));
    nodes.iter().for_each(|node| manifests.node(node));
    let mut pod = nodes[0].pod("web");
    pod.serve(folder.path(), &[8000], &[], &[]);
    let meta = PodMeta {
        namespace: "default".to_owned(),
        labels: vec![("app", "web")],
        ports: vec![],
    };
    manifests.pod(&nodes[0], &pod, &meta, true);
    manifests.write("web.yaml", SERVICE);
    let mut setup = AgentSetup::new(
        folder.path(),
        manifests.path(),
        &nodes,
        Datapath::current().name(),
    );
    setup.extra.extend(["--audit", "1"].map(str::to_owned));
    nodes.iter_mut().for_each(|node| node.start_agent(&setup));
    let is_served = || {
        client.netns.ip("neigh flush all\n");
        let request = || http(SocketAddr::from((NEAR, 80)), Ask::default());
        wait::expect("the client is served", SOON, || client.netns.run(request));
    };

    explains(&nodes[0], &setup, "172.17.9.1 is announced by");
    explains(
        &nodes[0],
        &setup,
        "no node announces 198.51.100.1, because it is on no subnet",
    );
    let status = nodes[0].status(&setup).unwrap();
    let first = usize::from(status["services"][0]["externalIps"][0]["node"] == "node-2");
    let second = 1 - first;
    answer(&client, "one node answers", &[nodes[first].netns()]);
    is_served();

    // A node that boots finds the announcer's answer on the LAN, and must still be able to take over.
    nodes[second].drop_agent();
    nodes[second].netns().ip(match Datapath::current() {
        Datapath::Ipvs => "link del kube-ipvs0\n",
        Datapath::Nftables => "route flush table local proto 254\n",
    });
    nodes[second].start_agent(&setup);
    explains(&nodes[second], &setup, "172.17.9.1 is announced by");
    lan.unplug(&nodes[first].host);
    answer(
        &client,
        "the other node takes over",
        &[nodes[second].netns()],
    );
    std::thread::sleep(FINAL_FAILOVER * setup.timer_scale);
    lan.replug(&nodes[first].host);
    is_served();

    // As keepalived does.
    let holder = nodes[first].netns();
    holder.ip(&format!("addr add {NEAR}/32 dev eth0\n"));
    holder.sh("arping", &["-U", "-c1", "-Ieth0", &NEAR.to_string()]);
    answer(&client, "it is left to the node that has it", &[holder]);
    is_served();
    holder.ip(&format!("addr del {NEAR}/32 dev eth0\n"));
    explains(&nodes[0], &setup, "172.17.9.1 is announced by");

    manifests.write("kube-proxy.yaml", STRICT);
    explains(
        &nodes[0],
        &setup,
        "no node announces 172.17.9.1, because the KubeProxyConfiguration",
    );
    answer(&client, "nobody answers under strictARP", &[]);
}
