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

/// Reads an address with a port, or an address alone, to which kube-proxy adds its port.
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

/// What the proxy takes from a KubeProxyConfiguration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    /// `clusterCIDR`: the pod ranges, at most one per family; empty if unset.
    pub cluster_cidrs: Vec<IpNet>,
    /// `detectLocalMode` and `detectLocal`.
    pub detect_local: DetectLocal,
    /// `ipvs.scheduler`; `rr` if unset.
    pub scheduler: Scheduler,
    /// `ipvs.excludeCIDRs`: virtual servers in these ranges are never touched.
    pub exclude_cidrs: Vec<IpNet>,
    /// `iptables.masqueradeAll`, or in that mode `nftables.masqueradeAll`.
    pub masquerade_all: bool,
    /// `ipvs.tcpTimeout`, `tcpFinTimeout`, `udpTimeout`; zero keeps the kernel's value.
    pub ipvs_timeouts: [Duration; 3],
    /// Whether externalIPs are announced. kube-proxy answers ARP for them unless `ipvs.strictARP` is true or `mode` names another mode
    /// than ipvs.
    pub announces_external_ips: bool,
    /// `conntrack`.
    pub conntrack: Conntrack,
    /// `nodePortAddresses`.
    pub node_port_addresses: NodePortAddresses,
    /// kube-proxy would serve node ports at 127.0.0.1, although no setting says so: that is the default of its iptables mode.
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
    /// What its users must know if kube-proxy would serve node ports at 127.0.0.1 by default.
    pub fn localhost_note(&self) -> Option<&'static str> {
        let note = "node ports do not answer at 127.0.0.1, as they do by default in kube-proxy's iptables mode: connect to an address of the node, \
                    and set iptables.localhostNodePorts to false";
        self.implies_localhost_node_ports.then_some(note)
    }

    /// Where kube-proxy answers health checks with this configuration. What is unset depends on the family of `bindAddress`
    /// (kubernetes, `pkg/proxy/apis/config/v1alpha1/defaults.go`).
    pub fn healthz_address(&self) -> SocketAddr {
        let everywhere: IpAddr = match self.bind_address {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let usual = SocketAddr::new(everywhere, HEALTHZ_PORT);
        self.healthz.unwrap_or(usual)
    }

    /// Where kube-proxy shows metrics with this configuration.
    pub fn metrics_address(&self) -> SocketAddr {
        let here: IpAddr = match self.bind_address {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        let usual = SocketAddr::new(here, METRICS_PORT);
        self.metrics.unwrap_or(usual)
    }
}

/// How the traffic of pods is recognised. It is not masqueraded on its way to a ClusterIP, and reaches all endpoints of a
/// Service under externalTrafficPolicy Local.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum DetectLocal {
    /// `ClusterCIDR`: by a source in the pod ranges of the cluster.
    #[default]
    ClusterCidr,
    /// `NodeCIDR`: by a source in the pod ranges of this node's Node object.
    NodeCidr,
    /// `BridgeInterface`: by the bridge of this node's pods, through which it arrives.
    BridgeInterface(InterfaceName),
    /// `InterfaceNamePrefix`: by the beginning of the name of the interface through which it arrives.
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

/// The name of a network interface, or its beginning: 1 to 15 bytes, padded with zeros to `IFNAMSIZ` (`linux/if.h`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InterfaceName([u8; Self::SIZE]);

impl InterfaceName {
    /// `IFNAMSIZ`.
    pub const SIZE: usize = 16;

    /// `None` if no interface can have this name: it is empty or too long, or holds a slash, a space or a control character.
    pub fn new(name: &str) -> Option<Self> {
        let wrong = |c: char| c == '/' || c.is_whitespace() || c.is_control();
        Self::from_bytes(name.as_bytes()).filter(|_| !name.contains(wrong))
    }

    /// The name of these bytes, up to the first zero, as the kernel has it: it need not be UTF-8.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let name = bytes.split(|b| *b == 0).next()?;
        let mut bytes = [0; Self::SIZE];
        bytes.get_mut(..name.len())?.copy_from_slice(name);
        (1..Self::SIZE).contains(&name.len()).then_some(Self(bytes))
    }

    /// The name with its padding.
    pub fn bytes(self) -> [u8; Self::SIZE] {
        self.0
    }

    /// The name, as far as it is UTF-8.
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
    /// `maxPerCore`, connections for each core; if zero, the limit is not changed.
    pub max_per_core: u32,
    /// `min`: the limit is at least this many connections.
    pub min: u32,
    /// `tcpEstablishedTimeout`.
    pub tcp_established: Duration,
    /// `tcpCloseWaitTimeout`.
    pub tcp_close_wait: Duration,
    /// `udpTimeout`: of a UDP exchange without an answer so far.
    pub udp: Duration,
    /// `udpStreamTimeout`: of a UDP exchange with an answer.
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

/// On which addresses of a node its node ports are served. Loopback and IPv6 link-local addresses never serve them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NodePortAddresses {
    /// On all of them: `all`, and the default in most modes of kube-proxy.
    #[default]
    All,
    /// On those of the Node object, or of `--node-ip`: `primary`.
    Primary,
    /// On those in these ranges.
    Ranges(Vec<IpNet>),
    /// On the primary ones, and on those in these ranges.
    PrimaryAnd(Vec<IpNet>),
}

impl NodePortAddresses {
    /// Whether an address of the node serves node ports. `primary`: it is one of the Node object or of `--node-ip`.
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
