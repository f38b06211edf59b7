//! A client and two nodes with one pod each, and the proxy that programs the nodes. The client sends everything to the first node.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ferrolb_tests::cluster::{await_first_sync, start_kube_proxy};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::documents;
use ferrolb_tests::lan::Lan;
use ferrolb_tests::manifests::Manifests;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks, pod_cidr4};
use ferrolb_tests::paths::TempDir;
use ferrolb_tests::router::object;
use ferrolb_tests::settle::settled;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::api_server::ApiServer;
use crate::objects::{
    CLIENT_IP, LOCAL, POD_CIDR, POOL, REMOTE, node_ip, pod_ip, service, slice, vips,
};
use crate::variant::Variant;
use crate::wire::{Segment, Wire};

/// How long the agents run before their status is first polled, which is expensive under emulation, and again after they have settled,
/// for their path probes.
const AGENT_PAUSE: Duration = Duration::from_secs(5);

pub(crate) struct Testbed {
    nodes: [Node; 2],
    pods: [Netns; 2],
    client: Netns,
    wire: Wire,
    folder: TempDir,
}

impl Testbed {
    pub(crate) fn new() -> Self {
        let mut lan = Lan::new();
        let mut nodes = [1, 2].map(|number| Node::new(&mut lan, number, PodLinks::Routed));
        let mut wire = Wire::measuring(nodes[LOCAL].netns());
        let client = Netns::new("client");
        let (mac, gateway) = (wire.plug(&client, "eth0", Segment::Lan), node_ip(LOCAL));
        client.ip(&format!(
            "link set eth0 address {mac} up\n\
             addr add {CLIENT_IP}/24 dev eth0\n\
             route add {POOL} via {gateway}\n\
             route add {POD_CIDR} via {gateway}\n"
        ));
        let pods = [LOCAL, REMOTE].map(|index| rewire(&mut wire, &mut nodes[index], index));
        Self {
            nodes,
            pods,
            client,
            wire,
            folder: TempDir::new("packets"),
        }
    }

    pub(crate) fn client(&self) -> &Netns {
        &self.client
    }

    pub(crate) fn pod(&self, index: usize) -> &Netns {
        &self.pods[index]
    }

    pub(crate) fn wire(&self) -> &Wire {
        &self.wire
    }

    /// Installs the variant's rules, and leaves agents suspended. Returns, for each pod, the IPs at which the client reaches the pod.
    pub(crate) fn program(&mut self, variant: Variant, services: usize) -> [Vec<Ipv4Addr>; 2] {
        match variant {
            Variant::Routing => {
                let through_the_node = format!("route add {CLIENT_IP} via {}\n", node_ip(LOCAL));
                self.nodes[REMOTE].netns().ip(&through_the_node);
                [LOCAL, REMOTE].map(|node| vec![pod_ip(node)])
            }
            Variant::KubeProxy(mode) => {
                self.run_kube_proxy(mode.map_or("iptables", Datapath::name), services);
                [LOCAL, REMOTE].map(vips)
            }
            Variant::Nat(datapath) => self.run_agents(datapath, "nat", services),
            Variant::Direct => self.run_agents(Datapath::Nftables, "direct", services),
        }
    }

    pub(crate) fn has_agents(&self) -> bool {
        self.nodes[LOCAL].has_agent()
    }

    /// Kills the agents. Their rules stay, except for the flush guard's own table.
    pub(crate) fn kill_agents(&mut self) {
        self.nodes.iter_mut().for_each(Node::drop_agent);
    }

    /// Runs kube-proxy on the measured node until its first sync. The other node only routes.
    fn run_kube_proxy(&self, mode: &str, services: usize) {
        let (node, folder) = (&self.nodes[LOCAL], self.folder.path());
        let (server, kubeconfig) = (ApiServer::start(node, services), folder.join("kubeconfig"));
        std::fs::write(&kubeconfig, server.kubeconfig()).unwrap();
        let options = ["--feature-gates=WatchListClient=false"];
        let mut process = start_kube_proxy(node, &kubeconfig, folder, mode, &options);
        await_first_sync(node, &mut process, Duration::from_secs(10));
    }

    /// Runs both agents until they have settled. Returns each pod's VIPs that the measured node announces.
    fn run_agents(
        &mut self,
        datapath: Datapath,
        forwarding: &str,
        services: usize,
    ) -> [Vec<Ipv4Addr>; 2] {
        let manifests = Manifests::empty(&self.folder.path().join("manifests"));
        let mut objects = documents(&[
            object("IPAddressPool", "lan", json!({ "addresses": [POOL] })),
            object("L2Advertisement", "lan", json!({})),
        ]);
        objects.extend((0..services).map(|i| format!("---\n{}\n---\n{}\n", service(i), slice(i))));
        manifests.write("all.yaml", &objects);
        let mut setup = AgentSetup::new(
            self.folder.path(),
            manifests.path(),
            &self.nodes,
            datapath.name(),
        );
        setup.timer_scale = 2;
        for node in &mut self.nodes {
            setup.extra = vec![
                format!("--node-ip={}", node.host.v4),
                format!("--cluster-cidr={POD_CIDR}"),
                format!("--forwarding={forwarding}"),
            ];
            node.start_agent(&setup);
        }
        let status = self.wire.deliver_during(|| {
            std::thread::sleep(AGENT_PAUSE);
            let sample = [LOCAL, REMOTE].map(|node| IpAddr::from(vips(node)[0]));
            settled(&self.nodes, &setup, &sample).unwrap();
            std::thread::sleep(AGENT_PAUSE);
            let status = self.nodes[LOCAL].status(&setup).unwrap();
            for node in &mut self.nodes {
                node.agent().unwrap().signal(Signal::SIGSTOP);
            }
            status
        });
        [LOCAL, REMOTE].map(|node| announced(&status, &vips(node)))
    }
}

/// The subset of `vips` that the node with this status announces.
fn announced(status: &Value, vips: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    let services = status["services"].as_array().unwrap().iter();
    let own: Vec<Ipv4Addr> = services
        .map(|service| &service["addresses"][0])
        .filter(|address| address["node"] == status["node"])
        .map(|address| address["ip"].as_str().unwrap().parse().unwrap())
        .filter(|vip| vips.contains(vip))
        .collect();
    assert!(!own.is_empty(), "the node announces none of {vips:?}");
    own
}

/// Moves a node from the lab's LAN to the wire, and returns the node's new pod.
fn rewire(wire: &mut Wire, node: &mut Node, index: usize) -> Netns {
    node.host.v4 = node_ip(index);
    let (ip, pod_ip, other) = (node.host.v4, pod_ip(index), 1 - index);
    let (other_ip, other_pods) = (node_ip(other), pod_cidr4(1 + other as u8));
    let (node, pod) = (node.netns(), Netns::new("pod"));
    node.ip("link del eth0\n");
    let mac = wire.plug(node, "eth0", Segment::Lan);
    let gateway_mac = wire.plug(node, "cali0", Segment::Pod(index));
    let pod_mac = wire.plug(&pod, "eth0", Segment::Pod(index));
    node.ip(&format!(
        "link set eth0 address {mac} up\n\
         link set cali0 address {gateway_mac} up\n\
         addr add {ip}/24 dev eth0\n\
         route add default via {CLIENT_IP}\n\
         route add {pod_ip} dev cali0\n\
         route add {other_pods} via {other_ip}\n"
    ));
    pod.ip(&format!(
        "link set eth0 address {pod_mac} up\n\
         addr add {pod_ip}/32 dev eth0\n\
         route add default via 169.254.1.1 dev eth0 onlink\n\
         neigh add 169.254.1.1 lladdr {gateway_mac} dev eth0\n"
    ));
    for sysctl in [
        "net/ipv4/conf/all/send_redirects",
        "net/ipv4/conf/eth0/send_redirects",
        // On a real node, the NIC verifies checksums.
        "net/netfilter/nf_conntrack_checksum",
    ] {
        node.sysctl(sysctl, "0").unwrap();
    }
    pod
}
