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

/// What serves the traffic of the announced addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Proxy {
    /// ferrolb itself, with IPVS and nftables
    Ipvs,
    /// ferrolb itself, with nftables alone
    Nftables,
    /// ipvs where the host supports it, otherwise nftables
    Auto,
    /// Another proxy: only announce, change nothing in the kernel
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
    /// Those that have no other owner in the cluster or on its networks
    On,
    /// Of those, only the ones in an address pool
    Pools,
    /// None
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
  A node of a cluster:
    ferrolb node --kubeconfig /etc/ferrolb/kubeconfig \\
      --state /var/lib/ferrolb --key-file /etc/ferrolb.key
  One machine, no API server:
    ferrolb node --manifests /etc/ferrolb --state /var/lib/ferrolb \\
      --node-ip 192.0.2.1
  Three machines that share a key:
    ferrolb node --manifests /etc/ferrolb --state /var/lib/ferrolb \\
      --node-name a --key-file /etc/ferrolb.key \\
      --member a=192.0.2.1 --member b=192.0.2.2 --member c=192.0.2.3
  Beside another service proxy:
    ferrolb node --manifests /etc/ferrolb --state /var/lib/ferrolb \\
      --node-ip 192.0.2.1 --proxy none

A subfolder of the manifests folder sets the namespace of objects that name
none. To make a key, run this on one machine and copy the file to the others:
  (umask 077; head -c 32 /dev/urandom > /etc/ferrolb.key)

After SIGTERM, a node with its own proxy keeps its addresses for 10 s, so that
it can restart. After SIGINT, it hands them over to the others first.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 it cannot run, 2 a mistake in the
arguments.";

/// Access to a cluster's API, and which part of the cluster ferrolb serves. Each argument sets its own heading, because a heading
/// for the whole group would also apply to the arguments after it.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterArgs {
    /// File with the address and credentials of the API server. Without FILE,
    /// the one that kubectl uses [default: --server, or the service account of the pod]
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "FILE", num_args = 0..=1)]
    pub(crate) kubeconfig: Option<Option<PathBuf>>,

    /// Context in the kubeconfig [default: its current one]
    #[arg(long, help_heading = CLUSTER_HEADING, value_name = "NAME", requires = "kubeconfig")]
    pub(crate) context: Option<String>,

    /// URL of the API server, used with the credentials of the pod. Needed
    /// where ferrolb is the proxy that makes the ClusterIP of the API server work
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

    /// In a cluster, do only what MetalLB and kube-proxy do not do, and follow
    /// when they stop or start
    #[arg(long, help_heading = CLUSTER_HEADING, env = crate::survey::workload::COEXIST_VARIABLE)]
    pub(crate) coexist: bool,
}

impl ClusterArgs {
    /// The `loadBalancerClass` of the Services to serve.
    pub(crate) fn class(&self) -> Option<String> {
        self.lb_class.clone().filter(|class| !class.is_empty())
    }

    /// The access to the API server. The KubeProxyConfiguration may name a kubeconfig.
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
    /// Folder of Kubernetes YAML to serve instead of a cluster. Changes are
    /// followed
    #[arg(long, value_name = "DIR", conflicts_with_all = ["kubeconfig", "context", "namespace"])]
    pub(crate) manifests: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,

    /// Folder for state that must survive a restart: assigned addresses, original
    /// sysctls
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

    /// Address of this node, one per family [default: its --member, or the
    /// InternalIPs of its Node; with --manifests and neither of them, the
    /// address of the default route]
    #[arg(long, value_name = "IP")]
    pub(crate) node_ip: Vec<IpAddr>,

    /// A node that runs ferrolb; give one for each node, this one included
    /// [default: the Nodes on which ferrolb runs, see --agents-service]
    #[arg(long = "member", value_name = "NAME=IP", help_heading = MEMBERS_HEADING)]
    pub(crate) members: Vec<Member>,

    /// Headless Service that selects the pods of `ferrolb node`. Its
    /// EndpointSlices say on which Nodes ferrolb runs
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = ferrolb_node::config::DEFAULT_AGENTS, value_parser = service_key, help_heading = MEMBERS_HEADING)]
    pub(crate) agents_service: ObjectKey,

    /// File with the key that all members share, at least 16 bytes. Needed with
    /// more than one member
    #[arg(long, value_name = "FILE", help_heading = MEMBERS_HEADING)]
    pub(crate) key_file: Option<PathBuf>,

    /// UDP port on which the members talk
    #[arg(long, value_name = "PORT", default_value_t = ferrolb_node::config::DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..), help_heading = MEMBERS_HEADING)]
    pub(crate) port: u16,

    /// Range of the ClusterIPs, one per family. Connections to unused addresses
    /// in it are refused [default: with --manifests what pools and subnets leave
    /// of 10.96.0.0/12, else none]
    #[arg(long, value_name = "CIDR", help_heading = TRAFFIC_HEADING)]
    pub(crate) service_cidr: Vec<IpNet>,

    /// File with a KubeProxyConfiguration. It replaces one in the manifests
    /// folder. Without --kubeconfig, its kubeconfig is used for the cluster
    #[arg(long, value_name = "FILE", help_heading = TRAFFIC_HEADING)]
    pub(crate) config: Option<PathBuf>,

    /// In a cluster and without --config, start with the settings in the
    /// ConfigMap kube-system/kube-proxy, if there is one. kube-proxy's flags
    /// override single settings
    #[arg(long, env = crate::survey::workload::INHERIT_VARIABLE, help_heading = TRAFFIC_HEADING)]
    pub(crate) inherit_kube_proxy_config: bool,

    /// What serves the traffic: ferrolb with ipvs or nftables, auto for the first
    /// of these that the kernel has, or none beside another proxy
    #[arg(long, value_enum, default_value = "ipvs", help_heading = TRAFFIC_HEADING)]
    pub(crate) proxy: Proxy,

    /// Forwarding method where neither a Service nor its pool names one: nat, or
    /// direct, which keeps client addresses, and connections when a node crashes
    #[arg(long, value_name = "METHOD", default_value = "nat", help_heading = TRAFFIC_HEADING)]
    pub(crate) forwarding: Forwarding,

    /// Which addresses in spec.externalIPs to serve; Kubernetes has deprecated
    /// the field since 1.36, turns it off by default in 1.40 and drops it in
    /// 1.43 (KEP-5707)
    #[arg(long, value_enum, value_name = "WHICH", default_value = "on", help_heading = TRAFFIC_HEADING)]
    pub(crate) external_ips: ExternalIps,

    /// Where to answer over HTTP, at /healthz, whether this node is ready; port 0
    /// for nowhere [default: healthzBindAddress of the KubeProxyConfiguration or
    /// 0.0.0.0:10256, and none without such a configuration]
    #[arg(long, value_name = "IP:PORT", value_parser = healthz, help_heading = STATUS_HEADING)]
    pub(crate) healthz_bind_address: Option<SocketAddr>,

    /// Where to show metrics over HTTP, at /metrics; port 0 shows none
    /// [default: metricsBindAddress of the KubeProxyConfiguration, else
    /// 127.0.0.1:10249, and none with --proxy none]
    #[arg(long, value_name = "IP:PORT", value_parser = metrics, help_heading = STATUS_HEADING)]
    pub(crate) metrics_bind_address: Option<SocketAddr>,

    /// Announce new addresses without asking the LAN who has them (RFC 5227).
    /// Needed where a router answers ARP for every address
    #[arg(long, help_heading = ANNOUNCING_HEADING)]
    pub(crate) no_probes: bool,

    /// Announce even if this Node has the label
    /// node.kubernetes.io/exclude-from-external-load-balancers, as control-plane
    /// nodes do. Each node decides this for itself
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set, help_heading = ANNOUNCING_HEADING)]
    pub(crate) ignore_exclude_lb: bool,

    /// Never announce on interfaces whose names begin with one of these. They
    /// replace the default, which is MetalLB's: interfaces of containers
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', default_values = ferrolb_node::config::SOFTWARE, help_heading = ANNOUNCING_HEADING)]
    pub(crate) exclude_interfaces: Vec<String>,

    /// How many times a node announces an address that it has taken over, by
    /// gratuitous ARP or unsolicited neighbour advertisements
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=100), help_heading = ANNOUNCING_HEADING)]
    pub(crate) garp_repeat: u32,

    /// Seconds between two of these announcements. The first three take half a
    /// second
    #[arg(long, value_name = "SECONDS", default_value = "1.1", value_parser = pause, help_heading = ANNOUNCING_HEADING)]
    pub(crate) garp_interval: Duration,

    /// Seconds between two announcements of an address after that; 0 for none
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = refresh, help_heading = ANNOUNCING_HEADING)]
    pub(crate) garp_refresh: Duration,

    /// The most ARP frames that ferrolb sends on an interface in a second; 0 for
    /// no limit. For switches with dynamic ARP inspection: 10 if they allow 15
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000), help_heading = ANNOUNCING_HEADING)]
    pub(crate) arp_rate_limit: u32,

    /// How long a BGP router keeps this node's routes after its agent has stopped.
    /// It must cover a restart, with the pull of a new image
    #[arg(long, value_name = "SECONDS", default_value_t = ferrolb_bgp::run::DEFAULT_RESTART_TIME, value_parser = clap::value_parser!(u16).range(1..=4095), help_heading = ANNOUNCING_HEADING)]
    pub(crate) bgp_restart_time: u16,

    /// Masquerade traffic between pods of this node that goes through a Service.
    /// Needed where the pods share a bridge and br_netfilter is not loaded
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) bridged_pods: bool,

    /// Go on sending new connections to the endpoints of a node that does not
    /// answer, until Kubernetes or the manifests take them out, and ping no pods
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) keep_unreachable_endpoints: bool,

    /// Let a move of an address reset its TCP connections, instead of handing
    /// them back to the node that had the address
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) no_hand_back: bool,

    /// Do not count connections in conntrack. Only those that are lost on this
    /// node are reported then, and with nftables Services have no traffic metrics
    #[arg(long, help_heading = TRAFFIC_HEADING)]
    pub(crate) no_accounting: bool,

    /// Follow the annotation ferrolb.io/weight of the cluster's Pods, or of those
    /// with these labels. Needs the right to list and watch Pods
    #[arg(long, value_name = "SELECTOR", num_args = 0..=1, default_missing_value = "", conflicts_with = "manifests", help_heading = TRAFFIC_HEADING)]
    pub(crate) pod_weights: Option<String>,

    /// Folder of the net sysctls. In a container with a read-only /proc/sys, the
    /// place where the host's folder is mounted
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

    /// Group whose members may use the socket besides root
    #[arg(long, value_name = "GROUP", help_heading = STATUS_HEADING)]
    pub(crate) socket_group: Option<String>,

    /// Factor for the timers between the members. With 0.5, another node has the
    /// addresses of a dead one after a quarter of a second, but takes a busy node
    /// for dead more often. Emulated machines need up to 20. All members need the
    /// same
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = scale, help_heading = MEMBERS_HEADING)]
    pub(crate) timer_scale: f64,

    /// Seconds between two audits, which repair what others changed in the kernel
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds, help_heading = TRAFFIC_HEADING)]
    pub(crate) audit: Duration,

    /// With --proxy none or --coexist: where the other proxy answers health checks. While it
    /// says that it does not serve, other nodes announce the addresses. Port 0:
    /// it is not asked
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:10256", value_parser = healthz, help_heading = TRAFFIC_HEADING)]
    pub(crate) other_proxy_healthz: Option<SocketAddr>,

    #[command(flatten)]
    pub(crate) log: crate::log::LogArgs,

    /// kube-proxy's name for the URL of the API server; it replaces the one in
    /// the kubeconfig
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

fn pause(text: &str) -> Result<Duration, String> {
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
