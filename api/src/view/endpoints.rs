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
    /// Name of the Service port that it serves; empty for an unnamed port.
    pub name: SmolStr,
    /// Protocol.
    pub protocol: Protocol,
    /// Port on the endpoints.
    pub port: u16,
}

/// One endpoint of an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The address; if there are several equivalent ones, the first, as in kube-proxy.
    pub address: IpAddr,
    /// Name of the node that it runs on.
    pub node: Option<SmolStr>,
    /// `conditions.ready`; true if unset.
    pub ready: bool,
    /// `conditions.serving`; same as `ready` if unset.
    pub serving: bool,
    /// `conditions.terminating`.
    pub terminating: bool,
    /// `hints`, if it has any.
    pub hints: Option<Box<Hints>>,
    /// Its share of the new connections, for schedulers that look at it: annotation `ferrolb.io/weight` of its Pod or slice; 1 if unset.
    pub weight: Option<NonZeroU16>,
    /// [`Pod::grace`](crate::view::Pod::grace), if its Pod is known.
    pub grace: Option<NonZeroU16>,
}

/// For whom an endpoint is meant.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hints {
    /// `forNodes[].name`.
    pub nodes: Vec<SmolStr>,
    /// `forZones[].name`.
    pub zones: Vec<SmolStr>,
}

impl Hints {
    /// These hints, or nothing if there are none.
    pub fn some(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| self.into())
    }
}

/// An EndpointSlice: some endpoints of one Service in one family.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointSlice {
    /// Namespace and name of the slice.
    pub key: ObjectKey,
    /// Its Service (label `kubernetes.io/service-name`), in the same namespace.
    pub service: ObjectKey,
    /// Ports.
    pub ports: Vec<EndpointPort>,
    /// Endpoints.
    pub endpoints: Vec<Endpoint>,
    /// When the Pod or Service changed that changed the slice, in milliseconds since 1970 UTC (annotation
    /// `endpoints.kubernetes.io/last-change-trigger-time`).
    pub triggered: Option<i64>,
    /// In a folder of manifests: the probes that the endpoints with these addresses must pass. Only ready ones have any.
    pub probes: Box<[(IpAddr, Arc<Probe>)]>,
}
