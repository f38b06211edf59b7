//! Any object read from the API server or a manifest directory, and its kind.

use std::sync::Arc;

use crate::ObjectKey;
use crate::crd::bgp::BgpObject;
use crate::crd::{IpAddressPool, L2Advertisement};
pub use crate::kind::Kind;
use crate::legacy::LegacyConfig;
use crate::proxy_config::ProxyConfig;
use crate::view::{EndpointSlice, Namespace, Node, Pod, Service, ServiceCidr};

/// An object of any kind that ferrolb reads. Kinds with many objects are reference-counted, so that all users share one copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// A Service.
    Service(Arc<Service>),
    /// An EndpointSlice.
    EndpointSlice(Arc<EndpointSlice>),
    /// A Node.
    Node(Arc<Node>),
    /// A Namespace.
    Namespace(Arc<Namespace>),
    /// A range of ClusterIPs.
    ServiceCidr(Arc<ServiceCidr>),
    /// A Pod.
    Pod(Arc<Pod>),
    /// An address pool.
    IpAddressPool(Arc<IpAddressPool>),
    /// A layer 2 advertisement.
    L2Advertisement(Arc<L2Advertisement>),
    /// MetalLB 0.9's configuration.
    LegacyConfig(Arc<LegacyConfig>),
    /// A KubeProxyConfiguration.
    ProxyConfig(Box<ProxyConfig>),
    /// A BGP configuration object.
    Bgp(Box<BgpObject>),
}

impl Object {
    /// The kind of the object.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Service(_) => Kind::Service,
            Self::EndpointSlice(_) => Kind::EndpointSlice,
            Self::Node(_) => Kind::Node,
            Self::Namespace(_) => Kind::Namespace,
            Self::ServiceCidr(_) => Kind::ServiceCidr,
            Self::Pod(_) => Kind::Pod,
            Self::IpAddressPool(_) => Kind::IpAddressPool,
            Self::L2Advertisement(_) => Kind::L2Advertisement,
            Self::LegacyConfig(_) => Kind::LegacyConfig,
            Self::ProxyConfig(_) => Kind::ProxyConfig,
            Self::Bgp(o) => o.identity().0,
        }
    }

    /// The identity of the object within its kind.
    pub fn key(&self) -> ObjectKey {
        match self {
            Self::Service(o) => o.key.clone(),
            Self::EndpointSlice(o) => o.key.clone(),
            Self::Node(o) => ObjectKey::new("", &o.name),
            Self::Namespace(o) => ObjectKey::new("", &o.name),
            Self::ServiceCidr(o) => ObjectKey::new("", &o.name),
            Self::Pod(o) => o.key.clone(),
            Self::IpAddressPool(o) => o.key.clone(),
            Self::L2Advertisement(o) => o.key.clone(),
            Self::LegacyConfig(o) => o.key.clone(),
            Self::ProxyConfig(_) => ObjectKey::new("", "kube-proxy"),
            Self::Bgp(o) => o.identity().1.clone(),
        }
    }
}
