//! The arguments of `ferrolb node`, and those that several commands share.

mod proxy_flags;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ferrolb_api::forwarding::Forwarding;
use ferrolb_api::proxy_config::{HEALTHZ_PORT, METRICS_PORT, socket_address};
use ferrolb_api::{ObjectKey, address};
use ferrolb_node::ProxyMode;
use ferrolb_source::cluster::access::Access;
use ipnet::IpNet;

use proxy_flags::ProxyFlags;

use crate::headings::{
    ANNOUNCING_HEADING, CLUSTER_HEADING, MEMBERS_HEADING, STATUS_HEADING, TRAFFIC_HEADING,
};

/// The service proxy that forwards VIP traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Proxy {
    /// ferrolb forwards with IPVS and nftables
    Ipvs,
    /// ferrolb forwards with nftables only
    Nftables,
    /// IPVS where the host supports it, otherwise nftables
    Auto,
    /// Another proxy forwards, and ferrolb announces the VIPs
    None,
}

impl Proxy {
    pub(crate) fn mode(self) -> ProxyMode {
        match self {
            Self::Ipvs => ProxyMode::Ipvs,
            Self::Nftables => ProxyMode::Nftables,
            Self::Auto => ProxyMode::Auto,
            Self::None => ProxyMode::None,
        }
    }
}

/// Which addresses in `spec.externalIPs` are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExternalIps {
    /// Serve IPs that have no other owner in the cluster or on its networks
    On,
    /// Like `on`, but serve only IPs that are in a pool
    Pools,
    /// Serve no externalIPs
    Off,
}

/// A known node, `NAME=IP`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) ip: IpAddr,
}

impl FromStr for Member {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, ip) = text
            .split_once('=')
            .filter(|(name, _)| !name.is_empty())
            .ok_or("expected NAME=IP, for example node-a=192.0.2.1")?;
        let ip = address::parse(ip).ok_or_else(|| format!("{ip:?} is not an IP address"))?;
        Ok(Self {
            name: name.to_owned(),
            ip,
        })
    }
}

const NODE_EXAMPLES: &str = "\
Examples:
  On a cluster node:
    ferrolb node --kubeconfig /etc/ferrolb/kubeconfig \\
      --state /var/lib/ferrolb --key-file /etc/ferrolb.key
  On one machine, without an API server:
    ferrolb node --manifests /etc/ferrolb --state /var/lib/ferrolb \\
      --node-ip 192.0.2.1
  On three machines that share a key:
    ferrolb node --manifests /etc/ferrolb --state /var/lib/ferrolb \\
      --node-name a --key-file /etc/ferrolb.key \\
      --member a=192.0.2.1 --member b=192.0.2.2 --member c=192.0.2.3
  Alongside another service proxy:
    ferrolb node --manifests /etc/ferrolb --state /var/lib/ferrolb \\
      --node-ip 192.0.2.1 --proxy none

Objects without a namespace take the name of their manifest subdirectory.
To create a key, run this on one machine and copy the file to the others:
  (umask 077; head -c 32 /dev/urandom > /etc/ferrolb.key)

After SIGTERM, an agent that is also the proxy keeps its VIPs for 10 s to allow
a restart. After SIGINT, the agent hands its VIPs over before it exits.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 a fatal error, 2 invalid
arguments.";

/// Access to a cluster's API, and which part of the cluster ferrolb serves. Each argument sets its own heading, because a heading
/// for the whole group would also apply to the arguments after it.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterArgs {
    /// Kubeconfig for the API server. Without FILE, use kubectl's kubeconfig [default: --server, or
    /// the pod's service account]
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "FILE", num_args = 0..=1)]
    pub(crate) kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "NAME", requires = "kubeconfig")]
    pub(crate) context: Option<String>,

    /// Direct API server URL, used with the pod's credentials. Required only if the cluster has
    /// never had a service proxy; otherwise, pods fall back to the API server endpoints that the
    /// controller has recorded
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "URL", env = "FERROLB_SERVER")]
    pub(crate) server: Option<String>,

    /// Namespace of the IPAddressPools, the L2Advertisements and MetalLB's
    /// ConfigMap `config`
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "NAME", default_value = ferrolb_source::decode::METALLB_NAMESPACE)]
    pub(crate) namespace: String,

    /// Serve only Services of this loadBalancerClass [default: only Services
    /// without one]
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "CLASS")]
    pub(crate) lb_class: Option<String>,

    /// Follow the roles in the ConfigMap ferrolb-roles. For a role that is not recorded, do only
    /// the work that MetalLB and kube-proxy are not doing. Applies only in a cluster
    #[arg(long, help_heading = CLUSTER_HEADING, env = crate::survey::workload::COEXIST_VARIABLE)]
    pub(crate) coexist: bool,
}

impl ClusterArgs {
    /// The `loadBalancerClass` of the Services to serve.
    pub(crate) fn class(&self) -> Option<String> {
        self.lb_class.clone().filter(|class| !class.is_empty())
    }

    /// The API server connection settings. `proxy_kubeconfig` is the kubeconfig named in the KubeProxyConfiguration.
    pub(crate) fn access(&self, proxy_kubeconfig: Option<PathBuf>) -> Access {
        let set = |text: &Option<String>| text.clone().filter(|t| !t.is_empty());
        Access {
            usual: self.kubeconfig == Some(None),
            kubeconfig: self.kubeconfig.clone().flatten(),
            context: self.context.clone(),
            proxy_kubeconfig,
            server: set(&self.server),
            master: None,
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = NODE_EXAMPLES)]
pub(crate) struct NodeArgs {
    /// Manifest directory to serve instead of a cluster. The agent watches it for changes
    #[arg(long, value_name = "DIR", conflicts_with_all = ["kubeconfig", "context", "namespace"])]
    pub(crate) manifests: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,

    /// Directory for state that must survive a restart. It stores the assigned IPs and the original
    /// sysctl values
    #[arg(long, value_name = "DIR")]
    pub(crate) state: PathBuf,

    /// Name of this node [default: hostnameOverride in the
    /// KubeProxyConfiguration, or the host name]
    #[arg(
        long,
        value_name = "NAME",
        env = "NODE_NAME",
        visible_alias = "hostname-override"
    )]
    pub(crate) node_name: Option<String>,

    /// This node's IP, one per IP family [default: its --member IP or its Node's InternalIPs;
    /// failing both, with --manifests, the default route's source IP]
    #[arg(long, value_name = "IP")]
    pub(crate) node_ip: Vec<IpAddr>,

    /// A node that runs an agent; repeat for every node, including this one [default: the Nodes
    /// found through --agents-service]
    #[arg(long = "member", value_name = "NAME=IP", help_heading = MEMBERS_HEADING)]
    pub(crate) members: Vec<Member>,

    /// Headless Service that selects the agent pods. Its EndpointSlices determine which Nodes are
    /// members
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = ferrolb_node::config::DEFAULT_AGENTS, value_parser = service_key, help_heading = MEMBERS_HEADING)]
    pub(crate) agents_service: ObjectKey,

    /// File with the members' shared key, at least 16 bytes. Required with more than one member
    #[arg(long, value_name = "FILE", help_heading = MEMBERS_HEADING)]
    pub(crate) key_file: Option<PathBuf>,

    /// UDP port for membership traffic
    #[arg(long, value_name = "PORT", default_value_t = ferrolb_node::config::DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..), help_heading = MEMBERS_HEADING)]
    pub(crate) port: u16,

    /// ClusterIP range, one per IP family. Connections to unused IPs in the range are rejected
    /// [default: with --manifests, 10.96.0.0/12 excluding pools and subnets; otherwise none]
    #[arg(long, value_name = "CIDR", value_delimiter = ',', help_heading = TRAFFIC_HEADING)]
    pub(crate) service_cidr: Vec<IpNet>,

    /// KubeProxyConfiguration file, which overrides one in the manifest directory. The kubeconfig
    /// that it names is used unless --kubeconfig is set
    #[arg(long, value_name = "FILE", help_heading = TRAFFIC_HEADING)]
    pub(crate) config: Option<PathBuf>,

    /// Read the settings in the ConfigMap kube-system/kube-proxy at startup, if it exists. Applies
    /// in a cluster without --config. kube-proxy's flags override individual settings
    #[arg(long, env = crate::survey::workload::INHERIT_VARIABLE, help_heading = TRAFFIC_HEADING)]
    pub(crate) inherit_kube_proxy_config: bool,

    /// Datapath for Service traffic, or none to keep another proxy. auto keeps the datapath that
    /// the node has used before, including kube-proxy's IPVS. Otherwise it chooses IPVS, unless a
    /// kernel module is missing, a firewall filters INPUT or the node runs in a user namespace
    #[arg(long, value_enum, default_value = "ipvs", help_heading = TRAFFIC_HEADING)]
    pub(crate) proxy: Proxy,

    /// Forwarding method unless a Service or its pool sets one: nat or direct. Direct forwarding
    /// (direct server return, DSR) preserves the client source IP, and connections survive a crash
    /// of the announcing node
    #[arg(long, value_name = "METHOD", default_value = "nat", help_heading = TRAFFIC_HEADING)]
    pub(crate) forwarding: Forwarding,

    /// Which IPs in spec.externalIPs to serve. Kubernetes deprecates the field in 1.36, disables it
    /// by default in 1.40 and removes it in 1.43 (KEP-5707)
    #[arg(long, value_enum, value_name = "WHICH", default_value = "on", help_heading = TRAFFIC_HEADING)]
    pub(crate) external_ips: ExternalIps,

    /// HTTP listen address for the /healthz readiness check; port 0 disables it [default: with a
    /// KubeProxyConfiguration, its healthzBindAddress or 0.0.0.0:10256; otherwise disabled]
    #[arg(long, value_name = "IP:PORT", value_parser = healthz, help_heading = STATUS_HEADING)]
    pub(crate) healthz_bind_address: Option<SocketAddr>,

    /// HTTP listen address for /metrics; port 0 disables it [default: the KubeProxyConfiguration's
    /// metricsBindAddress or 127.0.0.1:10249; disabled with --proxy none]
    #[arg(long, value_name = "IP:PORT", value_parser = metrics, help_heading = STATUS_HEADING)]
    pub(crate) metrics_bind_address: Option<SocketAddr>,

    /// Announce new VIPs without probing for IP conflicts (RFC 5227). Required if a router answers
    /// ARP for every IP (proxy ARP)
    #[arg(long, help_heading = ANNOUNCING_HEADING)]
    pub(crate) no_probes: bool,

    /// Announce VIPs even if this Node has the label
    /// node.kubernetes.io/exclude-from-external-load-balancers, as control-plane nodes do. The
    /// setting applies only to this node
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set, help_heading = ANNOUNCING_HEADING)]
    pub(crate) ignore_exclude_lb: bool,

    /// Never announce VIPs on interfaces with these name prefixes. The list replaces the default,
    /// which excludes container interfaces as MetalLB does
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', default_values = ferrolb_node::config::SOFTWARE, help_heading = ANNOUNCING_HEADING)]
    pub(crate) exclude_interfaces: Vec<String>,

    /// Number of gratuitous ARP packets or unsolicited neighbour advertisements to send after
    /// taking over a VIP
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=100), help_heading = ANNOUNCING_HEADING)]
    pub(crate) garp_repeat: u32,

    /// Seconds between the --garp-repeat announcements. The first three are sent within half a
    /// second
    #[arg(long, value_name = "SECONDS", default_value = "1.1", value_parser = parse_interval, help_heading = ANNOUNCING_HEADING)]
    pub(crate) garp_interval: Duration,

    /// Seconds between periodic announcements of a VIP after the initial burst; 0 disables them
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = refresh, help_heading = ANNOUNCING_HEADING)]
    pub(crate) garp_refresh: Duration,

    /// Maximum ARP frames per second on each interface; 0 means no limit. Set 10 if your switch's
    /// dynamic ARP inspection allows 15
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000), help_heading = ANNOUNCING_HEADING)]
    pub(crate) arp_rate_limit: u32,

    /// How long a BGP router keeps this node's routes after the agent stops (graceful restart).
    /// Allow enough time for a restart, including an image pull
    #[arg(long, value_name = "SECONDS", default_value_t = ferrolb_bgp::run::DEFAULT_RESTART_TIME, value_parser = clap::value_parser!(u16).range(1..=4095), help_heading = ANNOUNCING_HEADING)]
    pub(crate) bgp_restart_time: u16,

    /// Masquerade (SNAT) Service traffic between pods on this node. Required if the pods share a
    /// bridge and br_netfilter is not loaded
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) bridged_pods: bool,

    /// Keep sending new connections to endpoints on an unreachable node until Kubernetes or the
    /// manifests remove them, and do not ping pods
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) keep_unreachable_endpoints: bool,

    /// Reset TCP connections when a VIP moves, instead of forwarding them to the previous owner
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) no_hand_back: bool,

    /// Do not protect open connections from `nft flush ruleset`. Use this if software on the node
    /// runs `nft -j list tables` with nft 1.0.6, which can crash on the protected table
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) no_flush_guard: bool,

    /// Do not count connections in conntrack. The agent then reports only connections lost on this
    /// node, and the nftables datapath has no Service traffic metrics
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) no_accounting: bool,

    /// Apply the ferrolb.io/weight annotation of all Pods, or of the Pods that match SELECTOR.
    /// Requires RBAC permission to list and watch Pods
    #[arg(long, value_name = "SELECTOR", num_args = 0..=1, default_missing_value = "", conflicts_with = "manifests", help_heading = TRAFFIC_HEADING)]
    pub(crate) pod_weights: Option<String>,

    /// Directory of the net sysctls. If the container's /proc/sys is read-only, mount the host's
    /// directory and give its path here
    #[arg(
        long,
        value_name = "DIR",
        env = "FERROLB_NET_SYSCTLS",
        default_value = ferrolb_node::config::DEFAULT_NET_SYSCTLS,
        help_heading = TRAFFIC_HEADING
    )]
    pub(crate) net_sysctls: PathBuf,

    /// Unix socket for `ferrolb status`
    #[arg(long, value_name = "FILE", default_value = ferrolb_node::config::DEFAULT_SOCKET, help_heading = STATUS_HEADING)]
    pub(crate) socket: PathBuf,

    /// Group that may use the socket in addition to root
    #[arg(long, value_name = "GROUP", help_heading = STATUS_HEADING)]
    pub(crate) socket_group: Option<String>,

    /// Multiplier for the failure detection timers, which must be the same on all members. With
    /// 0.5, failover takes a quarter of a second, but busy nodes are more often mistaken for failed
    /// ones. Emulated machines need up to 20
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = scale, help_heading = MEMBERS_HEADING)]
    pub(crate) timer_scale: f64,

    /// Seconds between audits, which repair external changes to the kernel state
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds, help_heading = TRAFFIC_HEADING)]
    pub(crate) audit: Duration,

    /// Health check address of the other proxy, with --proxy none or --coexist. While that proxy
    /// reports that it is unhealthy, other nodes announce the VIPs. Port 0 disables the check
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:10256", value_parser = healthz, help_heading = TRAFFIC_HEADING)]
    pub(crate) other_proxy_healthz: Option<SocketAddr>,

    #[command(flatten)]
    pub(crate) log: crate::log::LogArgs,

    /// kube-proxy's flag for the API server URL; it overrides the URL in the kubeconfig
    #[arg(long, value_name = "URL", hide = true, conflicts_with = "manifests")]
    pub(crate) master: Option<String>,

    #[command(flatten)]
    pub(crate) proxy_flags: ProxyFlags,
}

fn healthz(text: &str) -> Result<SocketAddr, String> {
    port_of_kube_proxy(text, HEALTHZ_PORT)
}

fn metrics(text: &str) -> Result<SocketAddr, String> {
    port_of_kube_proxy(text, METRICS_PORT)
}

/// Parses a bind address as kube-proxy does: an empty value opens no port, and a bare IP gets the default port.
fn port_of_kube_proxy(text: &str, usual: u16) -> Result<SocketAddr, String> {
    match text {
        "" => Ok((Ipv4Addr::UNSPECIFIED, 0).into()),
        _ => socket_address(text, usual)
            .ok_or_else(|| format!("expected an address with a port, for example 0.0.0.0:{usual}")),
    }
}

pub(crate) fn service_key(text: &str) -> Result<ObjectKey, String> {
    match text.split_once('/') {
        Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() => {
            Ok(ObjectKey::new(namespace, name))
        }
        _ => Err("expected NAMESPACE/NAME, for example ferrolb-system/ferrolb-node".to_owned()),
    }
}

pub(crate) fn scale(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(factor) if (0.5..=20.0).contains(&factor) => Ok(factor),
        _ => Err("expected a number from 0.5 to 20".to_owned()),
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.1..=60.0).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected seconds from 0.1 to 60".to_owned()),
    }
}

fn refresh(text: &str) -> Result<Duration, String> {
    match text {
        "0" => Ok(Duration::ZERO),
        _ => seconds(text),
    }
}

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<u64>() {
        Ok(n) if (1..=86_400).contains(&n) => Ok(Duration::from_secs(n)),
        _ => Err("expected whole seconds from 1 to 86400".to_owned()),
    }
}
