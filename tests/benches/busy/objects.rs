//! The four Services, and changes of their endpoints.

use std::net::{Ipv4Addr, SocketAddrV4};

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::direct::documents;
use ferrolb_tests::proxies::NAMESPACE;
use ferrolb_tests::proxies::objects::{PORT, TARGET_PORT};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::PostParams;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

#[derive(Clone, Copy)]
pub(crate) struct Service {
    name: &'static str,
    protocol: &'static str,
    pub(crate) address: SocketAddrV4,
}

/// Has the quiet connections, at [`LOAD_BALANCER`].
pub(crate) const WEB: Service = Service::new("web", "TCP", 1);
pub(crate) const DNS: Service = Service::new("dns", "UDP", 2);
/// Its only endpoint keeps changing.
pub(crate) const CANARY: Service = Service::new("canary", "TCP", 3);
/// Has an endpoint on the node that dies.
pub(crate) const SPREAD: Service = Service::new("spread", "TCP", 4);
pub(crate) const LOAD_BALANCER: SocketAddrV4 =
    SocketAddrV4::new(Ipv4Addr::new(172, 17, 200, 1), PORT);

impl Service {
    const fn new(name: &'static str, protocol: &'static str, number: u8) -> Self {
        Self {
            name,
            protocol,
            address: SocketAddrV4::new(Ipv4Addr::new(10, 96, 1, number), PORT),
        }
    }

    fn object(self) -> Value {
        let kind = if self.name == WEB.name {
            "LoadBalancer"
        } else {
            "ClusterIP"
        };
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": self.name, "namespace": NAMESPACE },
            "spec": { "type": kind, "clusterIP": self.address.ip(), "ports": [{ "port": PORT, "protocol": self.protocol }] },
        })
    }

    fn slice(self, endpoints: &[Ipv4Addr]) -> Value {
        let endpoint = |ip: &Ipv4Addr| json!({ "addresses": [ip], "nodeName": format!("node-{}", ip.octets()[2]) });
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": { "name": self.name, "namespace": NAMESPACE, "labels": { "kubernetes.io/service-name": self.name } },
            "ports": [{ "port": TARGET_PORT, "protocol": self.protocol }],
            "endpoints": Vec::from_iter(endpoints.iter().map(endpoint)),
        })
    }
}

pub(crate) struct Objects {
    slices: Api<EndpointSlice>,
    runtime: Runtime,
}

impl Objects {
    /// Creates the Services without endpoints, and a pool that only the first node announces.
    pub(crate) fn create(cluster: &Cluster) -> Self {
        let plane = &cluster.api().plane;
        plane.kubectl(&["label", "node", "node-1", "busy=true"]);
        let pool = format!(
            "{CONFIGURATION}spec: {{nodeSelectors: [{{matchLabels: {{busy: 'true'}}}}]}}\n"
        );
        let services = [WEB, DNS, CANARY, SPREAD].map(|it| [it.object(), it.slice(&[])]);
        for text in [pool, documents(services.as_flattened())] {
            cluster.manifests.write("busy.yaml", &text);
            plane.apply(&cluster.manifests.path().join("busy.yaml"));
        }
        let status =
            json!({ "status": { "loadBalancer": { "ingress": [{ "ip": LOAD_BALANCER.ip() }] } } });
        let patch = format!("--patch={status}");
        plane.kubectl(&[
            "-n",
            NAMESPACE,
            "patch",
            "service",
            WEB.name,
            "--subresource=status",
            &patch,
        ]);
        let (runtime, admin) = plane.administrator();
        Self {
            slices: Api::namespaced(admin, NAMESPACE),
            runtime,
        }
    }

    /// Returns when the API server has answered.
    pub(crate) fn set_endpoints(&self, service: Service, endpoints: &[Ipv4Addr]) {
        let (slice, how) = (
            serde_json::from_value(service.slice(endpoints)).unwrap(),
            PostParams::default(),
        );
        self.runtime
            .block_on(self.slices.replace(service.name, &how, &slice))
            .unwrap();
    }
}
