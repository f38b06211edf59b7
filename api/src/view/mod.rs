//! Slim views of Kubernetes objects: only the fields that are used, already in the types that the daemons work with.
//!
//! A view only holds an object's data. The daemons interpret it.

pub mod endpoints;
pub mod namespace;
pub mod node;
pub mod pod;
mod probe;
pub mod service;
pub mod service_cidr;

pub use endpoints::{Endpoint, EndpointPort, EndpointSlice, Hints};
pub use namespace::Namespace;
pub use node::Node;
pub use pod::{ContainerPort, Pod};
pub use probe::{HttpGet, Probe};
pub use service::{
    Balancer, DualStack, IngressAddress, IngressPort, Protocol, Service, ServiceDefinition,
    ServicePort, ServiceType, TargetPort, TrafficPolicy,
};
pub use service_cidr::ServiceCidr;
