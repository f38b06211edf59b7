//! The Pod: only the fields that make it an endpoint.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::view::{Probe, Protocol};
use crate::{Labels, ObjectKey};

/// A named or numbered port of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerPort {
    /// The port's name; empty if unnamed.
    pub name: String,
    /// The transport protocol.
    pub protocol: Protocol,
    /// Port number.
    pub port: u16,
}

/// A Pod.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pod {
    /// Namespace and name.
    pub key: ObjectKey,
    /// `metadata.labels`.
    pub labels: Labels,
    /// `status.podIPs` (or `podIP`).
    pub ips: Vec<IpAddr>,
    /// `spec.nodeName`.
    pub node: Option<SmolStr>,
    /// Ports of all containers, in order.
    pub ports: Vec<ContainerPort>,
    /// Condition `Ready`. A pod without this condition is ready (no kubelet sets it on manifests in files).
    pub ready: bool,
    /// `metadata.deletionTimestamp` is set.
    pub terminating: bool,
    /// Whether the phase is Succeeded or Failed, so that the Pod will never serve again.
    pub finished: bool,
    /// Annotation `ferrolb.io/weight`: the Pod's weight for weighted schedulers; 1 if unset.
    pub weight: Option<NonZeroU16>,
    /// `spec.terminationGracePeriodSeconds`, at least 1 and at most 65,535. `None`: Kubernetes' default.
    pub grace: Option<NonZeroU16>,
    /// The containers' readiness probes. Set only for Pods from a manifest directory.
    pub probes: Vec<Arc<Probe>>,
}
