//! The EndpointSlice: which addresses serve a Service, on which nodes, and in which condition.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::ObjectKey;
use crate::view::{Probe, Protocol};

/// One port of an EndpointSlice; it applies to every endpoint of the slice.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct EndpointPort {
    /// The name of the matching Service port; empty for an unnamed port.
    pub name: SmolStr,
    /// The transport protocol.
    pub protocol: Protocol,
    /// Port on the endpoints.
    pub port: u16,
}

/// One endpoint of an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The endpoint's IP: the first entry of `addresses`, as in kube-proxy.
    pub address: IpAddr,
    /// The name of the node that hosts the endpoint.
    pub node: Option<SmolStr>,
    /// `conditions.ready`; true if unset.
    pub ready: bool,
    /// `conditions.serving`. If unset, true for an endpoint that is ready or terminating.
    pub serving: bool,
    /// `conditions.terminating`.
    pub terminating: bool,
    /// The endpoint's topology `hints`, if any.
    pub hints: Option<Box<Hints>>,
    /// The endpoint's weight for weighted schedulers, from `ferrolb.io/weight` on its Pod or EndpointSlice; 1 if unset.
    pub weight: Option<NonZeroU16>,
    /// The termination grace period in seconds ([`Pod::grace`](crate::view::Pod::grace)), if the endpoint's Pod is known.
    pub grace: Option<NonZeroU16>,
}

/// Topology hints: the nodes and zones that should use an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hints {
    /// `forNodes[].name`.
    pub nodes: Vec<SmolStr>,
    /// `forZones[].name`.
    pub zones: Vec<SmolStr>,
}

impl Hints {
    /// Boxes the hints, or returns `None` if they are empty.
    pub fn some(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| self.into())
    }
}

/// An EndpointSlice: some endpoints of one Service in one family.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointSlice {
    /// Namespace and name of the slice.
    pub key: ObjectKey,
    /// The owning Service (label `kubernetes.io/service-name`), in the same namespace.
    pub service: ObjectKey,
    /// The ports that every endpoint in the slice exposes.
    pub ports: Vec<EndpointPort>,
    /// The slice's endpoints, ready or not.
    pub endpoints: Vec<Endpoint>,
    /// The time of the Pod or Service change that triggered this update, in Unix milliseconds (annotation
    /// `endpoints.kubernetes.io/last-change-trigger-time`).
    pub triggered: Option<i64>,
    /// Readiness probes by endpoint IP. Set only for ready endpoints from a manifest directory.
    pub probes: Box<[(IpAddr, Arc<Probe>)]>,
}
