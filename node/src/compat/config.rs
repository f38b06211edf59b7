//! The agent's settings and entry points from earlier releases, kept for API compatibility.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::forwarding::Forwarding;
use ferrolb_bgp::run::DEFAULT_RESTART_TIME;
use ferrolb_proxy::config::ExternalIps;
use ferrolb_source::cluster::access::Access;
use ferrolb_source::decode::METALLB_NAMESPACE;
use ferrolb_speaker::run::Pace;
use ipnet::IpNet;

use crate::coexist::supervisor::run_agent;
use crate::config::{
    AgentConfig, DEFAULT_AUDIT, DEFAULT_NET_SYSCTLS, DEFAULT_PORT, DEFAULT_SOCKET, Patterns,
    ProxyMode,
};
use crate::error::Error;

/// The settings of an agent.
#[derive(Debug, Clone)]
pub struct Config {
    /// Directory of YAML files that replaces a cluster's API.
    pub manifests: Option<PathBuf>,
    /// How to reach the API server, unless `manifests` is set.
    pub access: Access,
    /// The namespace of the cluster's pools.
    pub namespace: String,
    /// Services of this `loadBalancerClass` are served; `None`: Services without one.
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
    /// The ranges of ClusterIPs, at most one per family.
    pub service_cidrs: Vec<IpNet>,
    /// File with a KubeProxyConfiguration, which replaces the one in the manifests.
    pub proxy_config: Option<PathBuf>,
    /// A KubeProxyConfiguration built from command-line flags, used unless `proxy_config` is set.
    pub proxy_flags: Option<serde_json::Value>,
    /// In a cluster and without `proxy_config`, inherit the settings of kube-proxy's ConfigMap.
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
    /// The most ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// The node's pods are attached to one bridge, and br_netfilter is not loaded.
    pub bridged_pods: bool,
    /// Endpoints get new connections even if their node cannot be reached.
    pub keep_unreachable_endpoints: bool,
    /// The forwarding method (NAT or DSR) where neither a Service nor its pool names one.
    pub forwarding: Forwarding,
    /// The label selector of the Pods in a cluster whose `ferrolb.io/weight` annotations apply. `None`: Pods are not watched.
    pub pod_weights: Option<String>,
    /// The directory of the kernel's net sysctls.
    pub net_sysctls: PathBuf,
    /// The Unix socket for `ferrolb status`.
    pub socket: PathBuf,
    /// The Unix group whose members may use the status socket, besides root.
    pub socket_group: Option<String>,
    /// The scale factor for all failure detection timers. Values above 1 also scale the standalone agreement's timers.
    pub timer_scale: f64,
    /// How often the kernel's state is compared with the wanted state.
    pub audit: Duration,
    /// The health check address of the other proxy on this node, such as kube-proxy. Used while ferrolb is not the proxy.
    pub other_proxy: Option<SocketAddr>,
}

/// The agent settings that are not in [`Config`], where a new field would break the public API.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Options {
    /// Do not forward TCP segments of unknown connections to the previous owners of their VIP.
    pub no_hand_back: bool,
    /// Connections are not counted in conntrack.
    pub no_accounting: bool,
    /// In a cluster, announce VIPs only where MetalLB does not, and proxy Services only where no other proxy does.
    pub coexist: bool,
    /// For how many seconds BGP routers keep the routes of an agent that restarts: at most 4095. `None`: the default.
    pub bgp_restart_time: Option<u16>,
}

impl Config {
    /// The ranges of ClusterIPs. If this node assigns ClusterIPs, the default is the same as an API server's.
    pub fn cluster_ip_ranges(&self) -> Vec<IpNet> {
        self.clone().merge(Options::default()).cluster_ip_ranges()
    }

    /// The defaults, with this state directory.
    pub fn new(state: impl Into<PathBuf>) -> Self {
        Self {
            manifests: None,
            access: Access::default(),
            namespace: METALLB_NAMESPACE.to_owned(),
            class: None,
            state: state.into(),
            node_name: None,
            node_ip: Vec::new(),
            members: Vec::new(),
            agents: None,
            key_file: None,
            port: DEFAULT_PORT,
            service_cidrs: Vec::new(),
            proxy_config: None,
            proxy_flags: None,
            inherit: false,
            ignore_exclusion: false,
            proxy: ProxyMode::Ipvs,
            external_ips: ExternalIps::default(),
            healthz: None,
            metrics: None,
            protected: Vec::new(),
            probes: true,
            exclude: Patterns::default(),
            pace: Pace::default(),
            arp_limit: None,
            bridged_pods: false,
            keep_unreachable_endpoints: false,
            forwarding: Forwarding::Nat,
            pod_weights: None,
            net_sysctls: DEFAULT_NET_SYSCTLS.into(),
            socket: DEFAULT_SOCKET.into(),
            socket_group: None,
            timer_scale: 1.0,
            audit: DEFAULT_AUDIT,
            other_proxy: None,
        }
    }

    pub(crate) fn merge(self, options: Options) -> AgentConfig {
        AgentConfig {
            manifests: self.manifests,
            access: self.access,
            namespace: self.namespace,
            class: self.class,
            state: self.state,
            node_name: self.node_name,
            node_ip: self.node_ip,
            members: self.members,
            agents: self.agents,
            key_file: self.key_file,
            port: self.port,
            service_cidrs: self.service_cidrs,
            proxy_config: self.proxy_config,
            proxy_flags: self.proxy_flags,
            inherit: self.inherit,
            ignore_exclusion: self.ignore_exclusion,
            proxy: self.proxy,
            external_ips: self.external_ips,
            healthz: self.healthz,
            metrics: self.metrics,
            protected: self.protected,
            probes: self.probes,
            exclude: self.exclude,
            pace: self.pace,
            arp_limit: self.arp_limit,
            bridged_pods: self.bridged_pods,
            keep_unreachable_endpoints: self.keep_unreachable_endpoints,
            forwarding: self.forwarding,
            pod_weights: self.pod_weights,
            net_sysctls: self.net_sysctls,
            socket: self.socket,
            socket_group: self.socket_group,
            timer_scale: self.timer_scale,
            audit: self.audit,
            other_proxy: self.other_proxy,
            hand_back: !options.no_hand_back,
            flush_guard: true,
            accounting: !options.no_accounting,
            coexist: options.coexist,
            bgp_restart_time: options.bgp_restart_time.unwrap_or(DEFAULT_RESTART_TIME),
        }
    }
}

/// Runs the agent until SIGTERM or SIGINT.
pub fn run(args: &Config) -> Result<(), Error> {
    run_with(args, Options::default())
}

/// Like [`run`], with the settings that are missing from [`Config`].
#[doc(hidden)]
pub fn run_with(args: &Config, options: Options) -> Result<(), Error> {
    run_agent(&args.clone().merge(options))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_the_defaults() {
        let merged = |options| {
            let c = Config::new("state").merge(options);
            (c.hand_back, c.accounting, c.coexist, c.bgp_restart_time)
        };
        let mut options = Options::default();
        assert_eq!(merged(options), (true, true, false, 15));
        (options.no_hand_back, options.coexist) = (true, true);
        assert_eq!(merged(options), (false, true, true, 15));
        (options.no_accounting, options.bgp_restart_time) = (true, Some(7));
        assert_eq!(merged(options), (false, false, true, 7));
    }

    #[test]
    fn run_passes_the_settings_to_the_agent() {
        let mut config = crate::Config::new("/dev/null/state");
        config.manifests = Some("manifests".into());
        assert_eq!(config.cluster_ip_ranges()[0].to_string(), "10.96.0.0/12");
        config.service_cidrs = config.cluster_ip_ranges().repeat(2);
        assert!(
            matches!(crate::run(&config), Err(Error::Usage(text)) if text.contains("given twice"))
        );
    }
}
