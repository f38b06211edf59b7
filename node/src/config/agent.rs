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

/// The range of ClusterIPs without an API server: kubeadm's default.
const DEFAULT_SERVICE_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 12);
/// The part of it that holds all ClusterIPs that are chosen. In the rest there may be networks behind a router.
const USED_SERVICE_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 16);

/// The settings of an agent. The command line supplies the defaults.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// Directory of YAML files that replaces a cluster's API.
    pub manifests: Option<PathBuf>,
    /// How to reach a cluster's API, if there is no such directory.
    pub access: Access,
    /// The namespace of the cluster's pools.
    pub namespace: String,
    /// Services of this `loadBalancerClass` are served; `None`: Services without one.
    pub class: Option<String>,
    /// Directory for what must outlive a restart.
    pub state: PathBuf,
    /// The name of this node, if neither the KubeProxyConfiguration nor the host name gives the right one.
    pub node_name: Option<String>,
    /// The addresses of this node, if neither a member nor a Node object gives them.
    pub node_ip: Vec<IpAddr>,
    /// The known nodes, if they are listed by hand.
    pub members: Vec<(String, IpAddr)>,
    /// Headless Service over the agents' pods. Its EndpointSlices name the nodes that are members.
    pub agents: Option<ObjectKey>,
    /// File with the members' shared key.
    pub key_file: Option<PathBuf>,
    /// The UDP port on which the members communicate.
    pub port: u16,
    /// The ranges of ClusterIPs, at most one per family.
    pub service_cidrs: Vec<IpNet>,
    /// File with a KubeProxyConfiguration, which replaces the one in the manifests.
    pub proxy_config: Option<PathBuf>,
    /// A KubeProxyConfiguration made of flags, if there is no such file.
    pub proxy_flags: Option<serde_json::Value>,
    /// In a cluster and without such a file, inherit the settings of kube-proxy's ConfigMap.
    pub inherit: bool,
    /// Announce even if this Node has the label `node.kubernetes.io/exclude-from-external-load-balancers`.
    pub ignore_exclusion: bool,
    /// What serves the traffic.
    pub proxy: ProxyMode,
    /// Which external addresses of Services are served.
    pub external_ips: ExternalIps,
    /// Where to answer over HTTP whether the node is ready; `None`: where the KubeProxyConfiguration says. Port 0: nowhere.
    pub healthz: Option<SocketAddr>,
    /// Where to show metrics over HTTP; `None`: where the KubeProxyConfiguration says. Port 0: nowhere.
    pub metrics: Option<SocketAddr>,
    /// Where API servers answer, in addition to the one that this node uses. No Service may take these addresses.
    pub protected: Vec<SocketAddr>,
    /// Ask the LAN who has an address before it is announced for the first time.
    pub probes: bool,
    /// The interfaces that never announce.
    pub exclude: Patterns,
    /// How often an announcement is repeated.
    pub pace: Pace,
    /// The most ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// The node's pods are attached to one bridge, and br_netfilter is not loaded.
    pub bridged_pods: bool,
    /// Endpoints get new connections even if their node cannot be reached.
    pub keep_unreachable_endpoints: bool,
    /// The forwarding method where neither a Service nor its pool names one.
    pub forwarding: Forwarding,
    /// The label selector of the Pods in a cluster whose weights count. `None`: Pods are not watched.
    pub pod_weights: Option<String>,
    /// The kernel's net sysctls.
    pub net_sysctls: PathBuf,
    /// The Unix socket for `ferrolb status`.
    pub socket: PathBuf,
    /// The group whose members may use the socket, besides root.
    pub socket_group: Option<String>,
    /// The factor for all timers of failure detection. Above 1, it stretches those of the agreement too.
    pub timer_scale: f64,
    /// How often the kernel's state is compared with the wanted state.
    pub audit: Duration,
    /// Where the proxy beside this node answers health checks, if this node has no proxy of its own.
    pub other_proxy: Option<SocketAddr>,
    /// Forward segments of unknown connections to the previous owners of their VIP.
    pub hand_back: bool,
    /// Count connections in conntrack.
    pub accounting: bool,
    /// In a cluster, stay on standby wherever MetalLB or another proxy is running.
    pub coexist: bool,
    /// For how many seconds routers keep the routes of a restarting agent: at most 4095.
    pub bgp_restart_time: u16,
}

impl AgentConfig {
    /// The ranges of ClusterIPs. If this node assigns ClusterIPs, the default is the same as an API server's.
    pub(crate) fn cluster_ip_ranges(&self) -> Vec<IpNet> {
        if self.service_cidrs.is_empty() && self.manifests.is_some() {
            return vec![IpNet::V4(DEFAULT_SERVICE_CIDR)];
        }
        self.service_cidrs.clone()
    }

    /// Where unused addresses are refused although no range of ClusterIPs is configured.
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
