//! Three nodes: the first with kube-proxy, the second with ferrolb, and the third with a pod alone. The first two mirror each other.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::client::{Ask, Flow};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::own_program;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::pod::Pod;
use ferrolb_tests::process::Process;
use ferrolb_tests::wait;
use serde_json::{Value, json};

use crate::addresses::LOAD_BALANCER;
use crate::model::{Model, NAME, TARGET_PORTS};
use crate::side::{Client, Role, Side};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
/// A Service that changes after each change of the other. A proxy that serves it has seen both.
const MARKER: &str = "marker";
const MARKER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 7, 8);

/// Fields are dropped in order: processes end before their namespaces.
pub(crate) struct Site {
    _processes: Vec<Process>,
    sides: [Side; 2],
    /// With the address and the node of each.
    places: Vec<(Role, Ipv4Addr, String)>,
    _pods: Vec<Pod>,
    cluster: Cluster,
    markers: u16,
}

/// Each port answers under a name of its own, which shows a flow that has moved to the other.
fn serve(netns: &Netns, name: &str, address: Ipv4Addr, logs: &Path) -> [Process; 2] {
    TARGET_PORTS.map(|port| {
        let name = format!("{name}-{port}");
        let arguments = [
            name.clone(),
            format!("tcp:{port}"),
            format!("udp:{address}:{port}"),
        ];
        Process::start(
            netns,
            &name,
            &own_program("lab-http"),
            &arguments,
            &logs.join(&name),
        )
    })
}

impl Site {
    pub(crate) fn start() -> Self {
        let mut cluster = Cluster::on_api(
            Arc::new(Plane::connect_or_start()),
            Datapath::current().name(),
        );
        let (logs, plane) = (
            cluster.folder().to_owned(),
            Arc::clone(&cluster.api().plane),
        );
        let (mut places, mut pods, mut processes, mut sides) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for node in &mut cluster.nodes {
            let zone = format!("topology.kubernetes.io/zone={}", node.name);
            plane.kubectl(&["label", "--overwrite", "node", &node.name, &zone]);
            let roles: &[Role] = if node.number < 3 {
                &[Role::Near, Role::Asker]
            } else {
                &[Role::Far]
            };
            for &role in roles {
                let name = format!("{role:?}-{}", node.number);
                let pod = node.pod(&name);
                processes.extend(serve(&pod.netns, &name, pod.v4, &logs));
                places.push((role, pod.v4, node.name.clone()));
                pods.push(pod);
            }
            if node.number == 3 {
                continue;
            }
            let name = format!("Host-{}", node.number);
            processes.extend(serve(node.netns(), &name, node.host.v4, &logs));
            places.push((Role::Host, node.host.v4, node.name.clone()));
            // Refusals come faster than the kernel would send them.
            node.netns().sysctl("net/ipv4/icmp_ratemask", "0").unwrap();
            let outside = cluster
                .lan
                .plug(&format!("outside-{}", node.number), 99 + node.number);
            outside
                .netns
                .ip(&format!("route replace default via {}\n", node.host.v4));
            outside
                .netns
                .sysctl("net/ipv4/conf/all/accept_redirects", "0")
                .unwrap();
            outside
                .netns
                .sysctl("net/ipv4/conf/eth0/accept_redirects", "0")
                .unwrap();
            let clients = [&pods.last().unwrap().netns, node.netns(), &outside.netns];
            sides.push(Side::new(
                node.number,
                node.host.v4,
                clients.map(Clone::clone),
            ));
        }
        cluster.admit_kube_proxy();
        processes.push(cluster.start_kube_proxy_with(
            0,
            "nftables",
            &["--iptables-min-sync-period=0s"],
        ));
        let mut setup = cluster.setup.clone();
        setup.extra.push("--external-ips=on".to_owned());
        cluster.nodes[1].start_agent(&setup);
        Self {
            _processes: processes,
            sides: sides.try_into().unwrap(),
            places,
            _pods: pods,
            cluster,
            markers: 0,
        }
    }

    pub(crate) fn sides(&self) -> &[Side; 2] {
        &self.sides
    }

    fn request(&self, method: &str, path: &str, body: Option<&Value>) -> u16 {
        let access = self.cluster.api().plane.access();
        let (code, answer) = access.request(User::Admin, method, path, body).unwrap();
        assert!(code < 300 || code == 404, "{method} {path}: {answer}");
        code
    }

    /// Creates or replaces an object.
    fn put(&self, kind: &str, object: &Value) {
        let name = object["metadata"]["name"].as_str().unwrap();
        if self.request("PUT", &format!("{kind}/{name}"), Some(object)) == 404 {
            self.request("POST", kind, Some(object));
        }
    }

    /// Writes a change, and waits until both proxies have it.
    pub(crate) fn apply(&mut self, before: &Model, model: &Model) {
        let places = |role| {
            let own = self.places.iter().filter(|(of, ..)| *of == role);
            own.map(|(_, address, node)| (*address, node.clone()))
                .collect()
        };
        let mut service = model.service();
        if !model.exists {
            self.request("DELETE", &format!("{SERVICES}/{NAME}"), None);
        } else if !before.exists || service != before.service() {
            self.put(SERVICES, &service);
            if model.is_load_balancer() {
                service["status"] =
                    json!({ "loadBalancer": { "ingress": [{ "ip": LOAD_BALANCER }] } });
                self.request("PUT", &format!("{SERVICES}/{NAME}/status"), Some(&service));
            }
        }
        self.put(SLICES, &model.slice(places));
        self.mark();
    }

    fn mark(&mut self) {
        self.markers = self.markers % 20_000 + 1;
        let (port, name) = (self.markers, format!("p{}", self.markers));
        let metadata =
            json!({ "name": MARKER, "labels": { "kubernetes.io/service-name": MARKER } });
        let far = self.places.last().unwrap().1;
        let slice = json!({
            "metadata": metadata,
            "addressType": "IPv4",
            "ports": [{ "name": name, "port": TARGET_PORTS[0] }],
            "endpoints": [{ "addresses": [far] }],
        });
        self.put(SLICES, &slice);
        let spec = json!({ "clusterIP": MARKER_IP, "ports": [{ "name": name, "port": port }] });
        self.put(SERVICES, &json!({ "metadata": metadata, "spec": spec }));
        let ask = Ask {
            timeout: Duration::from_millis(50) * wait::slowness(),
            ..Ask::default()
        };
        for side in &self.sides {
            let open = move || Flow::open((MARKER_IP, port).into(), ask)?.reset();
            wait::expect("the proxy has the change", Duration::from_secs(60), || {
                side.client(Client::Pod).run(open)
            });
        }
    }
}
