//! KubeProxyConfiguration v1alpha1: the fields that matter to a proxy in IPVS mode, with kube-proxy's defaults.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;

use crate::address;
use crate::scheduler::Scheduler;

/// kube-proxy's port for health checks.
pub const HEALTHZ_PORT: u16 = 10256;
/// kube-proxy's port for metrics.
pub const METRICS_PORT: u16 = 10249;

/// Parses `ip:port`, or a bare IP that gets the default `port`, as kube-proxy does.
pub fn socket_address(text: &str, port: u16) -> Option<SocketAddr> {
    let alone = || Some(SocketAddr::new(address::parse(text)?, port));
    // Go also reads leading zeros, a sign before the port, and IPv4 in brackets.
    let lenient = || {
        let (host, port) = text.rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(host) => host.strip_suffix(']')?,
            None => Some(host).filter(|host| !host.contains(':'))?,
        };
        Some(SocketAddr::new(address::parse(host)?, port.parse().ok()?))
    };
    alone().or_else(lenient).or_else(|| text.parse().ok())
}

/// The KubeProxyConfiguration settings that the proxy uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    /// `clusterCIDR`: the pod CIDRs, at most one per family; empty if unset.
    pub cluster_cidrs: Vec<IpNet>,
    /// `detectLocalMode` and `detectLocal`.
    pub detect_local: DetectLocal,
    /// `ipvs.scheduler`; `rr` if unset.
    pub scheduler: Scheduler,
    /// `ipvs.excludeCIDRs`: virtual servers in these ranges are never touched.
    pub exclude_cidrs: Vec<IpNet>,
    /// `iptables.masqueradeAll`, or `nftables.masqueradeAll` in nftables mode.
    pub masquerade_all: bool,
    /// `ipvs.tcpTimeout`, `tcpFinTimeout`, `udpTimeout`; zero keeps the kernel's value.
    pub ipvs_timeouts: [Duration; 3],
    /// Whether externalIPs are announced. kube-proxy answers ARP for them unless `ipvs.strictARP` is true or `mode` names another mode
    /// than ipvs.
    pub announces_external_ips: bool,
    /// `conntrack`: the conntrack table size and timeouts.
    pub conntrack: Conntrack,
    /// `nodePortAddresses`.
    pub node_port_addresses: NodePortAddresses,
    /// Whether kube-proxy would serve NodePorts on 127.0.0.1 even if `nodePortAddresses` does not name it, as its iptables mode does by default.
    pub implies_localhost_node_ports: bool,
    /// `bindAddress`.
    pub bind_address: IpAddr,
    /// `healthzBindAddress`; `None` if it is unset.
    pub healthz: Option<SocketAddr>,
    /// `metricsBindAddress`; `None` if it is unset.
    pub metrics: Option<SocketAddr>,
    /// `hostnameOverride`.
    pub hostname_override: Option<String>,
    /// `clientConnection.kubeconfig`.
    pub kubeconfig: Option<String>,
}

impl ProxyConfig {
    /// Always `None`, because ferrolb serves NodePorts on localhost. Kept for callers of earlier versions.
    pub fn localhost_note(&self) -> Option<&'static str> {
        None
    }

    /// The loopback IPs that serve TCP NodePorts. As in KEP-6032, a CIDR counts only if it is a loopback CIDR. Internal.
    #[doc(hidden)]
    pub fn localhost_node_port_ips(&self) -> impl Iterator<Item = IpAddr> {
        let ranges = match &self.node_port_addresses {
            NodePortAddresses::Ranges(ranges) | NodePortAddresses::PrimaryAnd(ranges) => {
                &ranges[..]
            }
            NodePortAddresses::All | NodePortAddresses::Primary => &[],
        };
        let both: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        both.into_iter().filter(move |ip| {
            let names_ip = |range: &IpNet| range.addr().is_loopback() && range.contains(ip);
            ip.is_ipv4() && self.implies_localhost_node_ports || ranges.iter().any(names_ip)
        })
    }

    /// The listen address for health checks. The default depends on the IP family of `bindAddress` (kubernetes,
    /// `pkg/proxy/apis/config/v1alpha1/defaults.go`).
    pub fn healthz_address(&self) -> SocketAddr {
        let everywhere: IpAddr = match self.bind_address {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let usual = SocketAddr::new(everywhere, HEALTHZ_PORT);
        self.healthz.unwrap_or(usual)
    }

    /// The listen address for metrics. Defaults to localhost, as in kube-proxy.
    pub fn metrics_address(&self) -> SocketAddr {
        let here: IpAddr = match self.bind_address {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        let usual = SocketAddr::new(here, METRICS_PORT);
        self.metrics.unwrap_or(usual)
    }
}

/// How pod traffic is detected. Pod traffic to a ClusterIP skips SNAT, and pods reach all endpoints of a Service with
/// `externalTrafficPolicy: Local`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum DetectLocal {
    /// `ClusterCIDR`: the source IP is in the cluster's pod CIDRs.
    #[default]
    ClusterCidr,
    /// `NodeCIDR`: the source IP is in this Node's pod CIDRs.
    NodeCidr,
    /// `BridgeInterface`: the packet arrives on this pod bridge.
    BridgeInterface(InterfaceName),
    /// `InterfaceNamePrefix`: the packet arrives on an interface whose name has this prefix.
    InterfaceNamePrefix(InterfaceName),
}

impl std::fmt::Display for DetectLocal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::ClusterCidr => "ClusterCIDR",
            Self::NodeCidr => "NodeCIDR",
            Self::BridgeInterface(_) => "BridgeInterface",
            Self::InterfaceNamePrefix(_) => "InterfaceNamePrefix",
        })
    }
}

/// An interface name or name prefix: 1 to 15 bytes, padded with zeros to `IFNAMSIZ` (`linux/if.h`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InterfaceName([u8; Self::SIZE]);

impl InterfaceName {
    /// The size of an interface name buffer, `IFNAMSIZ`.
    pub const SIZE: usize = 16;

    /// Validates an interface name. Returns `None` if the name is empty, too long, or contains a slash, whitespace or a control character.
    pub fn new(name: &str) -> Option<Self> {
        let wrong = |c: char| c == '/' || c.is_whitespace() || c.is_control();
        Self::from_bytes(name.as_bytes()).filter(|_| !name.contains(wrong))
    }

    /// Reads an interface name in the kernel's format: the bytes up to the first NUL, which need not be UTF-8.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let name = bytes.split(|b| *b == 0).next()?;
        let mut bytes = [0; Self::SIZE];
        bytes.get_mut(..name.len())?.copy_from_slice(name);
        (1..Self::SIZE).contains(&name.len()).then_some(Self(bytes))
    }

    /// The interface name, padded with zeros.
    pub fn bytes(self) -> [u8; Self::SIZE] {
        self.0
    }

    /// The longest prefix of the name that is valid UTF-8.
    pub fn as_str(&self) -> &str {
        let text = self
            .0
            .utf8_chunks()
            .next()
            .map_or("", |chunk| chunk.valid());
        text.trim_end_matches('\0')
    }
}

impl std::fmt::Display for InterfaceName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::fmt::Debug for InterfaceName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

/// Limits and timeouts of connection tracking. A timeout of zero keeps the kernel's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conntrack {
    /// `maxPerCore`: conntrack entries per CPU core. Zero leaves the kernel's limit unchanged.
    pub max_per_core: u32,
    /// `min`: the lower bound for the conntrack table size.
    pub min: u32,
    /// `tcpEstablishedTimeout`.
    pub tcp_established: Duration,
    /// `tcpCloseWaitTimeout`.
    pub tcp_close_wait: Duration,
    /// `udpTimeout`: the timeout for UDP flows that have seen no reply.
    pub udp: Duration,
    /// `udpStreamTimeout`: the timeout for UDP flows that have seen a reply.
    pub udp_stream: Duration,
    /// `tcpBeLiberal`: a packet outside of the TCP window does not make the connection invalid.
    pub tcp_be_liberal: bool,
}

impl Default for Conntrack {
    fn default() -> Self {
        Self {
            max_per_core: 32_768,
            min: 131_072,
            tcp_established: Duration::from_secs(24 * 60 * 60),
            tcp_close_wait: Duration::from_secs(60 * 60),
            udp: Duration::ZERO,
            udp_stream: Duration::ZERO,
            tcp_be_liberal: false,
        }
    }
}

/// The node IPs that serve NodePorts. IPv6 link-local addresses never do, and a loopback CIDR adds localhost for TCP.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NodePortAddresses {
    /// `all`: every node IP. The default in most kube-proxy modes.
    #[default]
    All,
    /// `primary`: the IPs from the Node object or `--node-ip`.
    Primary,
    /// The node IPs within these CIDRs.
    Ranges(Vec<IpNet>),
    /// The primary node IPs, plus the node IPs within these CIDRs.
    PrimaryAnd(Vec<IpNet>),
}

impl NodePortAddresses {
    /// Whether the node IP `address` serves NodePorts. `primary` is true if the IP comes from the Node object or `--node-ip`.
    pub fn serve(&self, address: IpAddr, primary: bool) -> bool {
        let within = |ranges: &[IpNet]| ranges.iter().any(|range| range.contains(&address));
        match self {
            Self::All => true,
            Self::Primary => primary,
            Self::Ranges(ranges) => within(ranges),
            Self::PrimaryAnd(ranges) => primary || within(ranges),
        }
    }
}

impl Default for ProxyConfig {
    /// kube-proxy's defaults, with its scheduler for IPVS mode.
    fn default() -> Self {
        Self {
            cluster_cidrs: Vec::new(),
            detect_local: DetectLocal::default(),
            scheduler: Scheduler::ROUND_ROBIN,
            exclude_cidrs: Vec::new(),
            masquerade_all: false,
            ipvs_timeouts: [Duration::ZERO; 3],
            announces_external_ips: true,
            implies_localhost_node_ports: false,
            conntrack: Conntrack::default(),
            node_port_addresses: NodePortAddresses::All,
            bind_address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            healthz: None,
            metrics: None,
            hostname_override: None,
            kubeconfig: None,
        }
    }
}
