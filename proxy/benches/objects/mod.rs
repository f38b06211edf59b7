//! The objects of the benchmarks. The first endpoint of each Service is on node `a`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::proxy_config::{Conntrack, ProxyConfig};
use ferrolb_api::view::{
    Endpoint, EndpointPort, EndpointSlice, Protocol, Service, ServiceDefinition, ServicePort,
    TargetPort,
};

pub(crate) fn proxy_config() -> ProxyConfig {
    ProxyConfig {
        cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
        detect_local: Default::default(),
        scheduler: ferrolb_api::scheduler::Scheduler::ROUND_ROBIN,
        exclude_cidrs: Vec::new(),
        masquerade_all: false,
        ipvs_timeouts: [Duration::ZERO; 3],
        announces_external_ips: true,
        implies_localhost_node_ports: false,
        conntrack: Conntrack {
            max_per_core: 0,
            tcp_established: Duration::ZERO,
            tcp_close_wait: Duration::ZERO,
            ..Conntrack::default()
        },
        node_port_addresses: Default::default(),
        bind_address: Ipv4Addr::UNSPECIFIED.into(),
        healthz: None,
        metrics: None,
        hostname_override: None,
        kubeconfig: None,
    }
}

pub(crate) fn address(net: u8, index: u32) -> IpAddr {
    Ipv4Addr::from_bits((u32::from(net) << 24) + 0x0060_0000 + index + 1).into()
}

pub(crate) fn service(index: u32) -> Change {
    Change::Upsert(Object::Service(Arc::new(Service {
        definition: ServiceDefinition {
            key: ObjectKey::new("bench", format!("svc-{index}")),
            ports: vec![ServicePort {
                name: "".into(),
                protocol: Protocol::Tcp,
                port: 80,
                target_port: TargetPort::Number(8080),
                node_port: None,
            }],
            ..Default::default()
        }
        .into(),
        cluster_ips: vec![address(10, index)],
        ..Default::default()
    })))
}

pub(crate) fn slice(index: u32, endpoints: u32) -> Change {
    let endpoint = |n| Endpoint {
        address: address(11, index * 64 + n),
        node: Some(if n == 0 { "a" } else { "b" }.into()),
        ready: true,
        serving: true,
        terminating: false,
        hints: None,
        weight: None,
        grace: None,
    };
    Change::Upsert(Object::EndpointSlice(Arc::new(EndpointSlice {
        key: ObjectKey::new("bench", format!("svc-{index}-slice")),
        service: ObjectKey::new("bench", format!("svc-{index}")),
        ports: vec![EndpointPort {
            name: "".into(),
            protocol: Protocol::Tcp,
            port: 8080,
        }],
        endpoints: (0..endpoints).map(endpoint).collect(),
        triggered: None,
        probes: Box::default(),
    })))
}
