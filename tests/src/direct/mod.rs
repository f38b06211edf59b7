//! A lab for direct forwarding, for the tests and for `make bench-connections`: nodes with pods behind two Services that share a
//! dual-stack address, one for TCP and one for UDP.

pub mod connections;
pub mod rows;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use serde_json::{Value, json};

use crate::datapath::Datapath;
use crate::lan::{Host, Lan};
use crate::manifests::Manifests;
use crate::node::{AgentSetup, Node, PodLinks};
use crate::paths::TempDir;
use crate::pod::Pod;
use crate::settle::settled;
use crate::wait;

/// The port of the Services and of their pods, for both protocols.
pub const PORT: u16 = 9000;
/// The Services in IPv4.
pub const V4: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(172, 17, 255, 1)), PORT);
/// The Services in IPv6.
pub const V6: SocketAddr = SocketAddr::new(
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x17, 0, 0, 0, 0, 0xff, 1)),
    PORT,
);
/// How long a change may take.
pub const SOON: Duration = Duration::from_secs(20);

/// A pod of the Services. Its name begins with that of its node.
#[derive(Debug)]
pub struct Endpoint {
    /// The pod.
    pub pod: Pod,
    /// The index of its node.
    pub node: usize,
    /// If not, it terminates.
    pub is_ready: bool,
}

/// The lab. Fields are dropped in order: processes end before their namespaces.
#[derive(Debug)]
pub struct Site {
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The pods.
    pub endpoints: Vec<Endpoint>,
    /// A machine on the LAN that is no node.
    pub client: Host,
    /// The annotation `ferrolb.io/forwarding` of the Services.
    pub forwarding: &'static str,
    /// That of the pool.
    pub pool_forwarding: &'static str,
    /// The pool has an L2Advertisement.
    pub is_on_layer2: bool,
    /// More fields for the `spec` of the Services.
    pub spec: Value,
    /// What the agents read.
    pub manifests: Manifests,
    /// How they start.
    pub setup: AgentSetup,
    /// The segment.
    pub lan: Lan,
    pods_made: usize,
    folder: TempDir,
}

impl Site {
    /// Nodes with so many pods each. No agent runs yet.
    pub fn new(pods: &[usize]) -> Self {
        let (folder, mut lan) = (TempDir::new("direct"), Lan::new());
        // A switch passes fragments as they come, and tracks no connection. The settings exist with br_netfilter only.
        for table in ["iptables", "ip6tables"] {
            let _ = lan
                .netns()
                .sysctl(&format!("net/bridge/bridge-nf-call-{table}"), "0");
        }
        let nodes = Vec::from_iter(
            (1..=pods.len()).map(|n| Node::new(&mut lan, n as u8, PodLinks::Routed)),
        );
        let manifests = Manifests::empty(&folder.path().join("manifests"));
        for node in &nodes {
            node.routes_to(&Vec::from_iter(&nodes));
            manifests.node(node);
        }
        let mut setup = AgentSetup::new(
            folder.path(),
            manifests.path(),
            &nodes,
            Datapath::current().name(),
        );
        setup.extra = [
            "--service-cidr=fd00:96::/112",
            "--metrics-bind-address=127.0.0.1:10249",
        ]
        .map(str::to_owned)
        .into();
        let mut site = Self {
            nodes,
            endpoints: Vec::new(),
            client: lan.plug("client", 100),
            forwarding: "direct",
            pool_forwarding: "",
            is_on_layer2: true,
            spec: json!({}),
            manifests,
            setup,
            lan,
            pods_made: 0,
            folder,
        };
        for (node, count) in pods.iter().enumerate() {
            (0..*count).for_each(|_| site.add_pod(node));
        }
        site
    }

    /// Starts a pod on a node. The agents learn of it with the next [`Site::write`].
    pub fn add_pod(&mut self, node: usize) {
        self.pods_made += 1;
        let name = format!("{}-pod-{}", self.nodes[node].name, self.pods_made);
        let mut pod = self.nodes[node].pod(&name);
        pod.serve(self.folder.path(), &[], &[PORT], &[PORT]);
        self.endpoints.push(Endpoint {
            pod,
            node,
            is_ready: true,
        });
    }

    /// Writes the pool, the Services and their endpoints.
    pub fn write(&self) {
        let mut all = vec![json!({
            "apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool",
            "metadata": {"name": "lan", "namespace": "metallb-system", "annotations": {"ferrolb.io/forwarding": self.pool_forwarding}},
            "spec": {"addresses": ["172.17.255.0/25", "fd00:17::ff:0/120"]},
        })];
        all.extend(
            self.is_on_layer2
                .then(|| crate::router::object("L2Advertisement", "lan", json!({}))),
        );
        for protocol in ["TCP", "UDP"] {
            let name = protocol.to_lowercase();
            let mut service = service(&name, protocol, &[V4.ip(), V6.ip()], self.forwarding);
            service["spec"]
                .as_object_mut()
                .unwrap()
                .extend(self.spec.as_object().unwrap().clone());
            all.push(service);
            all.extend([false, true].map(|is_v6| slice(&name, protocol, is_v6, &self.endpoints)));
        }
        self.manifests.write("all.yaml", &documents(&all));
    }

    /// Starts all agents, and waits until they have settled.
    pub fn start(&mut self) {
        self.write();
        for node in &mut self.nodes {
            node.start_agent(&self.setup);
        }
        self.settled();
    }

    /// Waits until the running agents have [`settled`].
    #[track_caller]
    pub fn settled(&self) {
        settled(&self.nodes, &self.setup, &[]).unwrap();
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.has_agent())
    }

    /// Waits until the nodes that run serve with these weights of targets; without any, until they do not steer.
    pub fn expect_targets(&self, weights: &[usize]) {
        let named = self.nodes.iter().map(|node| &node.name).zip(weights);
        let targets = json!(BTreeMap::from_iter(
            named.filter(|(_, weight)| **weight > 0)
        ));
        let targets = if weights.is_empty() {
            Value::Null
        } else {
            targets
        };
        let is_right = |s: &Value| {
            s["state"] == "Serving" && [0, 1].iter().all(|i| s["direct"][i]["targets"] == targets)
        };
        for node in self.running() {
            wait::expect(
                &format!("{} has the targets {targets}", node.name),
                SOON,
                || {
                    let status = node.status(&self.setup)?;
                    let right = status["services"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .filter(|s| is_right(s));
                    (right.count() == 2 || status["proxy"] == "none")
                        .then_some(())
                        .ok_or(status.to_string())
                },
            );
        }
    }

    /// The index of the node that announces an address.
    pub fn announcer(&self, of: SocketAddr) -> usize {
        let claims = |node: &Node| {
            let status = node.status(&self.setup).unwrap_or_default();
            let services = status["services"].as_array().into_iter().flatten();
            let mut all = services.flat_map(|service| service["addresses"].as_array().unwrap());
            all.any(|address| address["ip"] == json!(of.ip()) && address["node"] == node.name)
        };
        wait::expect("one announcer", SOON, || {
            match Vec::from_iter(self.running().filter(|node| claims(node)))[..] {
                [one] => Ok(usize::from(one.number) - 1),
                ref all => Err(all.len()),
            }
        })
    }

    /// Lets one node announce all addresses, by draining the others.
    pub fn move_to(&self, index: usize) {
        let to = &self.nodes[index];
        to.set_drained(&self.setup, false).unwrap();
        std::thread::scope(|scope| {
            for node in self.running().filter(|node| node.name != to.name) {
                scope.spawn(|| node.set_drained(&self.setup, true).unwrap());
            }
        });
        wait::until("the addresses have moved", SOON, || {
            [V4, V6].map(|a| self.announcer(a)) == [index; 2]
        });
    }
}

/// A Service of the type LoadBalancer with these addresses.
pub fn service(name: &str, protocol: &str, addresses: &[IpAddr], forwarding: &str) -> Value {
    let policy = if addresses.len() > 1 {
        "RequireDualStack"
    } else {
        "SingleStack"
    };
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "annotations": {
            "ferrolb.io/forwarding": forwarding,
            "metallb.io/allow-shared-ip": "lab",
            "metallb.io/loadBalancerIPs": Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(","),
        }},
        "spec": {"type": "LoadBalancer", "ipFamilyPolicy": policy, "ports": [{"port": PORT, "protocol": protocol}]},
    })
}

/// Its EndpointSlice for one family.
pub fn slice(name: &str, protocol: &str, is_v6: bool, endpoints: &[Endpoint]) -> Value {
    let endpoints = Vec::from_iter(endpoints.iter().map(|e| {
        let address: IpAddr = if is_v6 { e.pod.v6.into() } else { e.pod.v4.into() };
        let conditions = json!({"ready": e.is_ready, "serving": true, "terminating": !e.is_ready});
        json!({"addresses": [address], "nodeName": format!("node-{}", e.node + 1), "conditions": conditions})
    }));
    let version = if is_v6 { 6 } else { 4 };
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": format!("{name}-{version}"), "labels": {"kubernetes.io/service-name": name}},
        "addressType": format!("IPv{version}"), "ports": [{"name": "", "port": PORT, "protocol": protocol}], "endpoints": endpoints,
    })
}

/// Objects as one file.
pub fn documents(all: &[Value]) -> String {
    all.iter()
        .map(|object| format!("---\n{object}\n"))
        .collect()
}
