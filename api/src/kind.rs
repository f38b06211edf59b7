//! The kind of an object.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kinds that ferrolb reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// v1 Service.
    Service,
    /// discovery.k8s.io/v1 EndpointSlice.
    EndpointSlice,
    /// v1 Node.
    Node,
    /// v1 Namespace.
    Namespace,
    /// networking.k8s.io/v1 ServiceCIDR.
    ServiceCidr,
    /// v1 Pod.
    Pod,
    /// metallb.io/v1beta1 IPAddressPool.
    #[serde(rename = "IPAddressPool")]
    IpAddressPool,
    /// metallb.io/v1beta1 L2Advertisement.
    L2Advertisement,
    /// v1 ConfigMap with MetalLB 0.9's `config` key.
    #[serde(rename = "ConfigMap")]
    LegacyConfig,
    /// kubeproxy.config.k8s.io/v1alpha1 KubeProxyConfiguration.
    #[serde(rename = "KubeProxyConfiguration")]
    ProxyConfig,
    /// metallb.io/v1beta2 and v1beta1 BGPPeer.
    #[serde(rename = "BGPPeer")]
    BgpPeer,
    /// metallb.io/v1beta1 BGPAdvertisement.
    #[serde(rename = "BGPAdvertisement")]
    BgpAdvertisement,
    /// metallb.io/v1beta1 BFDProfile.
    #[serde(rename = "BFDProfile")]
    BfdProfile,
    /// metallb.io/v1beta1 Community.
    Community,
    /// v1 Secret with the password of a BGP peer.
    Secret,
}

impl Kind {
    /// Whether only BGP uses this kind.
    pub fn is_bgp(self) -> bool {
        matches!(
            self,
            Self::BgpPeer
                | Self::BgpAdvertisement
                | Self::BfdProfile
                | Self::Community
                | Self::Secret
        )
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Service => "Service",
            Self::EndpointSlice => "EndpointSlice",
            Self::Node => "Node",
            Self::Namespace => "Namespace",
            Self::ServiceCidr => "ServiceCIDR",
            Self::Pod => "Pod",
            Self::IpAddressPool => "IPAddressPool",
            Self::L2Advertisement => "L2Advertisement",
            Self::LegacyConfig => "ConfigMap",
            Self::ProxyConfig => "KubeProxyConfiguration",
            Self::BgpPeer => "BGPPeer",
            Self::BgpAdvertisement => "BGPAdvertisement",
            Self::BfdProfile => "BFDProfile",
            Self::Community => "Community",
            Self::Secret => "Secret",
        })
    }
}
