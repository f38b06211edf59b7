//! The real kube-proxy on a real API server, in IPv4, with ferrolb (`--proxy none`) or the real MetalLB.

use std::net::SocketAddr;
use std::sync::Arc;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::{Endpoint, PORT, V4, service, slice};
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::metallb;
use ferrolb_tests::node::Node;
use ferrolb_tests::plane::{Admin, Plane};
use ferrolb_tests::process::Process;
use ferrolb_tests::router::object;
use serde_json::json;

use crate::stack::{NODES, Stack};

#[derive(Clone, Copy)]
pub(crate) enum Announcer {
    Ferrolb,
    MetalLb,
}

/// Fields are dropped in order: processes end before their namespaces.
pub(crate) struct InCluster {
    announcer: Announcer,
    /// MetalLB's. ferrolb's agents belong to the nodes.
    speakers: Vec<Process>,
    _daemons: Vec<Process>,
    endpoints: Vec<Endpoint>,
    pods_made: usize,
    admin: Admin,
    cluster: Cluster,
}

impl InCluster {
    /// Starts the controller and the proxies.
    pub(crate) fn start(announcer: Announcer) -> Self {
        let plane = Arc::new(Plane::connect_or_start());
        let admin = Admin::new(&plane);
        let mut cluster = Cluster::on_api(plane, "none");
        // The lab would stretch the timers in a VM.
        cluster.setup.timer_scale = 1;
        cluster.admit_kube_proxy();
        let mode = Datapath::current().name();
        let mut daemons = Vec::from_iter((0..NODES).map(|n| cluster.start_kube_proxy(n, mode)));
        match announcer {
            Announcer::Ferrolb => cluster.start_controller(),
            Announcer::MetalLb => {
                metallb::prepare(&cluster);
                daemons.push(metallb::controller(&cluster));
            }
        }
        Self {
            announcer,
            speakers: Vec::new(),
            _daemons: daemons,
            endpoints: Vec::new(),
            pods_made: 0,
            admin,
            cluster,
        }
    }

    /// Prepares a row: all speakers run and may announce, and the Service has no pod. A new cluster would take much longer.
    pub(crate) fn renew(&mut self, timer_scale: f64) {
        self.endpoints.clear();
        self.publish("Cluster");
        self.admin.apply(&object(
            "IPAddressPool",
            "lan",
            json!({"addresses": ["172.17.255.0/25"]}),
        ));
        self.admin.apply(&object(
            "L2Advertisement",
            "lan",
            json!({"nodeSelectors": []}),
        ));
        let cluster = &mut self.cluster;
        // The nodes still track the broken connections of the last client.
        cluster.client = cluster
            .lan
            .plug("client", cluster.client.v4.octets()[3] + 1);
        match self.announcer {
            Announcer::Ferrolb => {
                cluster.nodes.iter_mut().for_each(Node::drop_agent);
                cluster.setup.extra = vec![
                    "--healthz-bind-address=[::]:7948".to_owned(),
                    format!("--timer-scale={timer_scale}"),
                ];
                cluster.start_nodes();
                for node in &cluster.nodes {
                    node.set_drained(&cluster.setup, false).unwrap();
                }
                cluster.settled(&[]).unwrap();
            }
            Announcer::MetalLb if self.speakers.is_empty() => {
                self.speakers
                    .extend((0..NODES).map(|n| metallb::speaker(cluster, n)));
                self.speakers
                    .iter()
                    .for_each(|one| metallb::await_members(one, 0));
            }
            Announcer::MetalLb => {}
        }
    }
}

impl Stack for InCluster {
    fn lan(&self) -> &Lan {
        &self.cluster.lan
    }

    fn nodes(&self) -> &[Node] {
        &self.cluster.nodes
    }

    fn client(&self) -> &Host {
        &self.cluster.client
    }

    fn servers(&self) -> &'static [SocketAddr] {
        &[V4]
    }

    fn endpoints(&mut self) -> &mut Vec<Endpoint> {
        &mut self.endpoints
    }

    fn add_pod(&mut self, node: usize) {
        self.pods_made += 1;
        let host = &mut self.cluster.nodes[node];
        let mut pod = host.pod(&format!("{}-pod-{}", host.name, self.pods_made));
        pod.serve(self.cluster.folder(), &[], &[PORT], &[]);
        self.endpoints.push(Endpoint {
            pod,
            node,
            is_ready: true,
        });
    }

    fn publish(&mut self, policy: &str) {
        let mut service = service("tcp", "TCP", &[V4.ip()], "nat");
        service["spec"]["externalTrafficPolicy"] = json!(policy);
        self.admin.apply(&service);
        self.admin
            .apply(&slice("tcp", "TCP", false, &self.endpoints));
    }

    fn move_to(&self, node: usize) {
        let (to, setup) = (&self.cluster.nodes[node], &self.cluster.setup);
        match self.announcer {
            Announcer::Ferrolb => {
                to.set_drained(setup, false).unwrap();
                // The next node comes first, so that the address goes from the previous one straight to this one.
                for step in 1..NODES {
                    self.nodes()[(node + step) % NODES]
                        .set_drained(setup, true)
                        .unwrap();
                }
            }
            Announcer::MetalLb => {
                let selector = json!({"matchLabels": {"kubernetes.io/hostname": to.name}});
                self.admin.apply(&object(
                    "L2Advertisement",
                    "lan",
                    json!({"nodeSelectors": [selector]}),
                ));
            }
        }
    }

    fn speaker(&mut self, node: usize) -> &mut Process {
        match self.announcer {
            Announcer::Ferrolb => self.cluster.nodes[node].agent().unwrap(),
            Announcer::MetalLb => &mut self.speakers[node],
        }
    }

    fn start_speaker(&mut self, node: usize) {
        match self.announcer {
            Announcer::Ferrolb => {
                self.cluster.nodes[node].start_agent(&self.cluster.setup);
                self.cluster.settled(&[]).unwrap();
            }
            Announcer::MetalLb => {
                let logged = self.speakers[node].log().len();
                self.speakers[node] = metallb::speaker(&self.cluster, node);
                metallb::await_members(&self.speakers[node], logged);
            }
        }
    }
}
