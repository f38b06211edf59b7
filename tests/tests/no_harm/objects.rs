//! The Kubernetes objects that both stacks serve.

use std::net::{Ipv4Addr, SocketAddr};

use ferrolb_tests::direct::{self, Endpoint, PORT};
use ferrolb_tests::router::{object, peer};
use serde_json::{Value, json};

pub(crate) const NODES: usize = 3;
/// The server pods on each node. The last pod serves only [`Vip::SinglePod`].
pub(crate) const PODS: [usize; NODES] = [1, 1, 2];
pub(crate) const POOL: &str = "172.17.255.0/25";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Vip {
    /// TCP, UDP and affinity.
    Shared = 1,
    /// A VIP that ferrolb may move at a cordon.
    TcpOnly,
    /// `externalTrafficPolicy: Local`.
    Local,
    /// One endpoint, on the last node.
    SinglePod,
}

impl Vip {
    pub(crate) const ALL: [Self; 4] = [Self::Shared, Self::TcpOnly, Self::Local, Self::SinglePod];

    pub(crate) fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(172, 17, 255, self as u8)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    Plain,
    Sticky,
    TcpOnly,
    Local,
    SinglePod,
}

impl Service {
    const ALL: [Self; 5] = [
        Self::Plain,
        Self::Sticky,
        Self::TcpOnly,
        Self::Local,
        Self::SinglePod,
    ];

    pub(crate) fn vip(self) -> Vip {
        match self {
            Self::Plain | Self::Sticky => Vip::Shared,
            Self::TcpOnly => Vip::TcpOnly,
            Self::Local => Vip::Local,
            Self::SinglePod => Vip::SinglePod,
        }
    }

    pub(crate) fn external_address(self) -> SocketAddr {
        (self.vip().ip(), self.port()).into()
    }

    pub(crate) fn cluster_address(self) -> SocketAddr {
        ([10, 96, 0, 20 + self as u8], self.port()).into()
    }

    fn port(self) -> u16 {
        80 + self as u16
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn ports(self, port: u16) -> Value {
        let mut ports = vec![json!({"name": "tcp", "port": port, "protocol": "TCP"})];
        if matches!(self, Self::Plain | Self::Local) {
            ports.push(json!({"name": "udp", "port": port, "protocol": "UDP"}));
        }
        json!(ports)
    }

    pub(crate) fn object(self, is_local: bool) -> Value {
        let mut service = direct::service(&self.name(), "TCP", &[self.vip().ip().into()], "nat");
        let spec = &mut service["spec"];
        spec["ports"] = self.ports(self.port());
        spec["clusterIP"] = json!(self.cluster_address().ip());
        spec["externalTrafficPolicy"] = json!(if is_local { "Local" } else { "Cluster" });
        if self == Self::Sticky {
            spec["sessionAffinity"] = json!("ClientIP");
        }
        service
    }

    fn slice(self, endpoints: &[Endpoint]) -> Value {
        let (common, single) = endpoints.split_at(NODES);
        let endpoints = if self == Self::SinglePod {
            single
        } else {
            common
        };
        let mut slice = direct::slice(&self.name(), "TCP", false, endpoints);
        slice["ports"] = self.ports(PORT);
        slice
    }
}

/// The pool, the Services and their EndpointSlices.
pub(crate) fn services(endpoints: &[Endpoint]) -> Vec<Value> {
    let mut all = vec![object("IPAddressPool", "lan", json!({"addresses": [POOL]}))];
    for service in Service::ALL {
        all.extend([
            service.object(service == Service::Local),
            service.slice(endpoints),
        ]);
    }
    all
}

pub(crate) fn advertisements(uses_bgp: bool) -> Vec<Value> {
    if uses_bgp {
        vec![
            peer(json!({})),
            object("BGPAdvertisement", "lan", json!({})),
        ]
    } else {
        vec![object("L2Advertisement", "lan", json!({}))]
    }
}
