//! A Service with its endpoints, and its random changes. Everything is the same for both sides, each from its own point of view.

use std::net::Ipv4Addr;

use ferrolb_tests::random::Random;
use serde_json::{Value, json};

use crate::addresses::{CLUSTER_IP, EXTERNAL_IP, NODE_PORT, PORT};
use crate::side::{Client, Front, Probe, Protocol, Role};

pub(crate) const NAME: &str = "varied";
/// The pods listen on both.
pub(crate) const TARGET_PORTS: [u16; 2] = [9000, 9001];
/// The clients outside, the nodes, and the pods.
const RANGES: [&str; 3] = ["172.17.0.100/31", "172.17.0.8/29", "10.244.0.0/16"];

/// The conditions `ready`, `serving` and `terminating`. Each may be left out.
pub(crate) type Conditions = [Option<bool>; 3];

const CONDITIONS: [Conditions; 9] = {
    let (yes, no) = (Some(true), Some(false));
    [
        [None, None, None],
        [yes, None, None],
        [yes, yes, no],
        [yes, no, no],
        [no, None, None],
        [no, no, no],
        [no, yes, yes],
        [no, None, yes],
        [no, no, yes],
    ]
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hints {
    None,
    Zone,
    Node,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) conditions: Conditions,
    names_node: bool,
    has_hints: bool,
}

/// Plain data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Model {
    pub(crate) exists: bool,
    kind: &'static str,
    pub(crate) external_policy: &'static str,
    internal_policy: &'static str,
    affinity: bool,
    has_external_ip: bool,
    /// Which of [`RANGES`] are among its source ranges.
    ranges: [bool; 3],
    protocols: &'static [Protocol],
    pub(crate) target_port: u16,
    hints: Hints,
    /// For each of [`Role::VARIED`].
    endpoints: [Option<Endpoint>; 4],
}

impl Model {
    pub(crate) fn new() -> Self {
        let endpoint = Endpoint {
            conditions: CONDITIONS[0],
            names_node: true,
            has_hints: true,
        };
        Self {
            exists: false,
            kind: "LoadBalancer",
            external_policy: "Cluster",
            internal_policy: "Cluster",
            affinity: false,
            has_external_ip: false,
            ranges: [false; 3],
            protocols: &[Protocol::Tcp, Protocol::Udp],
            target_port: TARGET_PORTS[0],
            hints: Hints::None,
            endpoints: [Some(endpoint); 4],
        }
    }

    /// Changes one thing, as a user or a controller would.
    pub(crate) fn change(&mut self, random: &mut Random) {
        use Protocol::{Tcp, Udp};
        let before = self.clone();
        while *self == before {
            match random.below(24) {
                _ if !self.exists => self.exists = true,
                0 => self.exists = random.below(2) == 0,
                1 => {
                    self.kind =
                        random.one_of(&["ClusterIP", "NodePort", "LoadBalancer", "LoadBalancer"])
                }
                2 | 3 => self.external_policy = random.one_of(&["Cluster", "Local"]),
                4 => self.internal_policy = random.one_of(&["Cluster", "Cluster", "Local"]),
                5 => self.affinity = random.below(4) == 0,
                6 => self.has_external_ip = random.below(3) == 0,
                7 => self.ranges = [(); 3].map(|()| random.below(3) == 0),
                8 => {
                    self.protocols = random.one_of(&[&[Tcp][..], &[Udp], &[Tcp, Udp], &[Tcp, Udp]])
                }
                9 => self.target_port = random.one_of(&TARGET_PORTS),
                10 => self.hints = random.one_of(&[Hints::None, Hints::Zone, Hints::Node]),
                11..=15 => self.endpoints[random.below(4)] = None,
                _ => {
                    self.endpoints[random.below(4)] = Some(Endpoint {
                        conditions: random.one_of(&CONDITIONS),
                        names_node: random.below(8) > 0,
                        has_hints: random.below(8) > 0,
                    });
                }
            }
        }
    }

    pub(crate) fn has_affinity(&self) -> bool {
        self.affinity
    }

    pub(crate) fn is_load_balancer(&self) -> bool {
        self.kind == "LoadBalancer"
    }

    pub(crate) fn endpoint(&self, role: Role) -> Option<Endpoint> {
        self.endpoints[Role::VARIED.iter().position(|varied| *varied == role)?]
    }

    pub(crate) fn has_serving_endpoint(&self) -> bool {
        let mut all = self.endpoints.iter().flatten();
        all.any(|endpoint| endpoint.conditions[1] != Some(false))
    }

    /// Whether source ranges let a probe through.
    pub(crate) fn allows(&self, probe: Probe) -> bool {
        let range = match probe.client {
            Client::Outside => 0,
            Client::Node => 1,
            Client::Pod => 2,
        };
        probe.front != Front::LoadBalancer || self.ranges == [false; 3] || self.ranges[range]
    }

    /// Each client at each address and port of the Service.
    pub(crate) fn probes(&self) -> Vec<Probe> {
        let fronts = [
            (Front::ClusterIp, true),
            (Front::NodePort, self.kind != "ClusterIP"),
            (Front::LoadBalancer, self.is_load_balancer()),
            (Front::ExternalIp, self.has_external_ip),
        ];
        let mut all = Vec::new();
        for (front, _) in fronts.into_iter().filter(|(_, has)| *has && self.exists) {
            for &protocol in self.protocols {
                all.extend(Client::ALL.map(|client| Probe {
                    client,
                    front,
                    protocol,
                }));
            }
        }
        all
    }

    pub(crate) fn service(&self) -> Value {
        let port = |protocol: &Protocol| {
            let name = format!("{protocol:?}");
            let node_port = (self.kind != "ClusterIP").then_some(NODE_PORT);
            json!({ "name": name.to_lowercase(), "protocol": name.to_uppercase(), "port": PORT, "nodePort": node_port })
        };
        let ranges = RANGES.into_iter().zip(self.ranges);
        let ranges =
            ranges.filter_map(|(range, has)| (has && self.is_load_balancer()).then_some(range));
        let is_external = self.kind != "ClusterIP" || self.has_external_ip;
        json!({
            "metadata": { "name": NAME },
            "spec": {
                "type": self.kind,
                "clusterIP": CLUSTER_IP,
                "externalIPs": Vec::from_iter(self.has_external_ip.then_some(EXTERNAL_IP)),
                "externalTrafficPolicy": is_external.then_some(self.external_policy),
                "internalTrafficPolicy": self.internal_policy,
                "sessionAffinity": if self.affinity { "ClientIP" } else { "None" },
                "loadBalancerSourceRanges": Vec::from_iter(ranges),
                "ports": Vec::from_iter(self.protocols.iter().map(port)),
            },
        })
    }

    /// `places`: the address and the node of each pod that has a role. A node is also a zone.
    pub(crate) fn slice(&self, places: impl Fn(Role) -> Vec<(Ipv4Addr, String)>) -> Value {
        let mut endpoints = Vec::new();
        for role in Role::VARIED {
            let Some(endpoint) = self.endpoint(role) else {
                continue;
            };
            let [ready, serving, terminating] = endpoint.conditions;
            endpoints.extend(places(role).into_iter().map(|(address, node)| {
                let hints = match self.hints {
                    Hints::Zone if endpoint.has_hints => json!({ "forZones": [{ "name": node }] }),
                    Hints::Node if endpoint.has_hints => json!({ "forNodes": [{ "name": node }] }),
                    _ => Value::Null,
                };
                json!({
                    "addresses": [address],
                    "conditions": { "ready": ready, "serving": serving, "terminating": terminating },
                    "nodeName": endpoint.names_node.then_some(&node),
                    "hints": hints,
                })
            }));
        }
        let ports = [("tcp", "TCP"), ("udp", "UDP")];
        json!({
            "metadata": { "name": NAME, "labels": { "kubernetes.io/service-name": NAME } },
            "addressType": "IPv4",
            "ports": ports.map(|(name, protocol)| json!({ "name": name, "protocol": protocol, "port": self.target_port })),
            "endpoints": endpoints,
        })
    }
}
