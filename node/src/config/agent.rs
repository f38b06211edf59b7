//! The settings of `ferrolb node`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::forwarding::Forwarding;
use ferrolb_proxy::config::ExternalIps;
use ferrolb_source::cluster::access::Access;
use ferrolb_speaker::run::Pace;
use ipnet::{IpNet, Ipv4Net};

use super::{Patterns, ProxyMode};

/// The default Service CIDR in standalone mode, as in kubeadm.
const DEFAULT_SERVICE_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 12);
/// The part of the default Service CIDR that holds all auto-assigned ClusterIPs. The rest may overlap routed networks.
const USED_SERVICE_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 16);

/// The settings of an agent. The command line supplies the defaults.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// Directory of YAML files that replaces a cluster's API.
    pub manifests: Option<PathBuf>,
    /// How to reach the API server, unless `manifests` is set.
    pub access: Access,
    /// The namespace of the cluster's pools.
    pub namespace: String,
    /// The `loadBalancerClass` to serve. `None` serves the Services without a class.
    pub class: Option<String>,
    /// The directory for state that must survive a restart.
    pub state: PathBuf,
    /// The name of this node, if neither the KubeProxyConfiguration nor the host name gives the right one.
    pub node_name: Option<String>,
    /// This node's IPs, overriding those from `members` and the Node object.
    pub node_ip: Vec<IpAddr>,
    /// The static member list, as node names and IPs. Empty if members are discovered from objects.
    pub members: Vec<(String, IpAddr)>,
    /// Headless Service over the agents' pods. Its EndpointSlices name the nodes that are members.
    pub agents: Option<ObjectKey>,
    /// File with the members' shared key.
    pub key_file: Option<PathBuf>,
    /// The UDP port on which the members communicate.
    pub port: u16,
    /// The Service CIDRs for ClusterIPs, at most one per family.
    pub service_cidrs: Vec<IpNet>,
    /// File with a KubeProxyConfiguration, which replaces the one in the manifests.
    pub proxy_config: Option<PathBuf>,
    /// A KubeProxyConfiguration built from command-line flags, used unless `proxy_config` is set.
    pub proxy_flags: Option<serde_json::Value>,
    /// Whether to inherit the settings in kube-proxy's ConfigMap. Applies only in a cluster and without `proxy_config`.
    pub inherit: bool,
    /// Announce even if this Node has the label `node.kubernetes.io/exclude-from-external-load-balancers`.
    pub ignore_exclusion: bool,
    /// The service proxy mode.
    pub proxy: ProxyMode,
    /// Which `spec.externalIPs` of Services are served.
    pub external_ips: ExternalIps,
    /// The bind address for HTTP health checks. `None` uses the KubeProxyConfiguration, and port 0 disables them.
    pub healthz: Option<SocketAddr>,
    /// The bind address for metrics. `None` uses the KubeProxyConfiguration, and port 0 disables them.
    pub metrics: Option<SocketAddr>,
    /// API server endpoints in addition to the one that this node uses. No Service may take these addresses.
    pub protected: Vec<SocketAddr>,
    /// Whether to probe the LAN for a conflicting host before first announcing a VIP.
    pub probes: bool,
    /// The interfaces on which VIPs are never announced.
    pub exclude: Patterns,
    /// The repeat schedule for gratuitous ARP and unsolicited neighbour advertisements.
    pub pace: Pace,
    /// The maximum number of ARP frames sent per second on each interface.
    pub arp_limit: Option<NonZeroU32>,
    /// The node's pods are attached to one bridge, and br_netfilter is not loaded.
    pub bridged_pods: bool,
    /// Endpoints get new connections even if their node cannot be reached.
    pub keep_unreachable_endpoints: bool,
    /// The forwarding method (NAT or DSR) where neither a Service nor its pool names one.
    pub forwarding: Forwarding,
    /// The label selector of the Pods in a cluster whose `ferrolb.io/weight` annotations apply. `None`: Pods are not watched.
    pub pod_weights: Option<String>,
    /// The directory of the kernel's network sysctls.
    pub net_sysctls: PathBuf,
    /// The Unix socket for `ferrolb status`.
    pub socket: PathBuf,
    /// The Unix group whose members may use the status socket, besides root.
    pub socket_group: Option<String>,
    /// The scale factor for all failure detection timers. Values above 1 also scale the standalone agreement's timers.
    pub timer_scale: f64,
    /// The interval between audits of the kernel's state against the desired state.
    pub audit: Duration,
    /// The health check address of the other proxy on this node, such as kube-proxy. Used while ferrolb is not the proxy.
    pub other_proxy: Option<SocketAddr>,
    /// Forward TCP segments of unknown connections to the previous owners of their VIP.
    pub hand_back: bool,
    /// Protect open connections from `nft flush ruleset`.
    pub flush_guard: bool,
    /// Count connections in conntrack.
    pub accounting: bool,
    /// In a cluster, stay on standby wherever MetalLB or another proxy is running.
    pub coexist: bool,
    /// For how many seconds BGP routers keep the routes of a restarting agent: at most 4095.
    pub bgp_restart_time: u16,
}

impl AgentConfig {
    /// The Service CIDRs. In standalone mode they default to kubeadm's.
    pub(crate) fn cluster_ip_ranges(&self) -> Vec<IpNet> {
        if self.service_cidrs.is_empty() && self.manifests.is_some() {
            return vec![IpNet::V4(DEFAULT_SERVICE_CIDR)];
        }
        self.service_cidrs.clone()
    }

    /// The range in which traffic to unassigned ClusterIPs is rejected, if standalone mode uses the default Service CIDR.
    pub(crate) fn assumed_range(&self) -> Option<IpNet> {
        let assumes = self.service_cidrs.is_empty() && self.manifests.is_some();
        assumes.then_some(IpNet::V4(USED_SERVICE_CIDR))
    }
}

#[cfg(test)]
impl AgentConfig {
    /// The defaults, with this state directory.
    pub(crate) fn new(state: impl Into<PathBuf>) -> Self {
        super::Config::new(state).merge(Default::default())
    }
}
