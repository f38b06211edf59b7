//! The startup settings of one node's proxy. The KubeProxyConfiguration arrives separately, as an object.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::forwarding::{Forwarding, KeptFlows, Lans};
use ferrolb_api::proxy_config::ProxyConfig;
use ipnet::IpNet;
use tokio::sync::watch;

pub use crate::compat::run::INTERFACE;
use crate::meter::Meter;

/// Kubernetes' default range of node ports (`--service-node-port-range`).
pub(crate) const NODE_PORTS: Range<u16> = 30000..32768;

/// A kind of datapath.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// IPVS chooses the endpoint, and nftables filters and masquerades.
    Ipvs,
    /// nftables chooses the endpoint, filters and masquerades.
    Nftables,
}

/// Which addresses in `spec.externalIPs` a node serves. Kubernetes has deprecated the field since 1.36, turns it off by default
/// from 1.40 on, and removes it in 1.43 (KEP-5707).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ExternalIps {
    /// Serve every external IP that has no other owner, such as a node, pod or LAN host.
    #[default]
    On,
    /// Serve only the external IPs that are in an address pool and have no other owner, such as a node, pod or LAN host.
    Pools,
    /// Serve no external IPs.
    Off,
}

/// Facts about this node and the other cluster members (nodes that run ferrolb) that do not come from Node objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Nodes {
    /// This node's IPs, at most one per family. They are the source IPs of the node's own connections to Services.
    pub own: Vec<IpAddr>,
    /// The node name of each ferrolb cluster member, by the IP at which its agent listens. A member may have no Node object.
    pub members: BTreeMap<IpAddr, String>,
    /// Load-balancer IPs that another LAN host uses. The proxy does not serve them.
    pub hosts: BTreeSet<IpAddr>,
    /// The externalIPs that a ferrolb node announces or has announced as VIPs. That node answers ARP or NDP for them,
    /// but they are not node IPs.
    pub announced: BTreeSet<IpAddr>,
    /// The LANs that connect this node to the other members. `None`: not known yet.
    pub lans: Option<Arc<Lans>>,
    /// The names of failed nodes, for callers that supply no node liveness updates. Endpoints on these nodes get new
    /// connections only as a last resort.
    pub unreachable: BTreeSet<String>,
    /// The prefixes that this node announces by BGP. Traffic to their unused IPs is rejected, because it would loop back to the router.
    pub aggregates: BTreeSet<IpNet>,
}

/// Settings of one node's proxy.
#[derive(Debug, Clone)]
pub struct Config {
    /// Name of this node, as in endpoints and Node objects.
    pub node: String,
    /// Updates about the nodes. Each update also signals that this node's interface addresses may have changed.
    pub nodes: watch::Receiver<Nodes>,
    /// The Service CIDRs. Connections to their unused IPs are rejected.
    pub service_cidrs: Vec<IpNet>,
    /// A default Service CIDR that was not configured. Applies until a node, a pool, an endpoint or an external IP is seen in the range.
    pub assumed_service_cidr: Option<IpNet>,
    /// Addresses of API servers, in addition to the endpoints of the Service `default/kubernetes`. No Service may take them.
    pub protected: Vec<SocketAddr>,
    /// Which IPs in `spec.externalIPs` are served.
    pub external_ips: ExternalIps,
    /// Whether the pods of this node are on one bridge whose traffic the kernel does not pass through netfilter. Replies between
    /// them would bypass IPVS, so their connections are masqueraded.
    pub bridged_pods: bool,
    /// The forwarding method (NAT or DSR) if neither a Service nor its pool names one.
    pub forwarding: Forwarding,
    /// Whether this node's kernel supports direct forwarding (direct server return, DSR). Set by [`crate::run::Proxy`].
    pub can_steer: bool,
    /// The channel that reports to peers the DSR flows which this node still serves although their clients now hash to other nodes.
    pub kept: watch::Sender<Option<KeptFlows>>,
    /// Firewall marks that belong to ferrolb. An IPVS fwmark server with another mark belongs to another program.
    pub marks: Range<u32>,
    /// The proxy settings to use until a KubeProxyConfiguration arrives.
    pub proxy: ProxyConfig,
    /// Interval between kernel state audits, which repair changes by other programs. Up to two thirds longer with more
    /// than 6,000 virtual servers.
    pub audit: Duration,
    /// Interval between the checks that detect an nftables or IPVS flush by another program.
    pub watch: Duration,
    /// Shortest interval between two sync passes. Changes that arrive meanwhile are collected into one pass.
    pub gather: Duration,
    /// The bounds of the exponential backoff for retrying failed kernel operations.
    pub retry: Range<Duration>,
    /// How long TCP connections survive after a running endpoint leaves its Service, unless its Pod sets a grace period.
    pub drain: Duration,
    /// The proxy's Prometheus metrics.
    pub meter: Meter,
}

impl Config {
    /// Defaults for a node: audits every 30 s like kube-proxy's `syncPeriod`, a flush check every 750 ms, marks from 0x00fe0000,
    /// Kubernetes' default `terminationGracePeriodSeconds` for endpoints that left.
    pub fn new(node: impl Into<String>, proxy: ProxyConfig) -> Self {
        Self {
            node: node.into(),
            nodes: watch::Sender::default().subscribe(),
            service_cidrs: Vec::new(),
            assumed_service_cidr: None,
            protected: Vec::new(),
            external_ips: ExternalIps::default(),
            bridged_pods: false,
            forwarding: Forwarding::Nat,
            can_steer: false,
            kept: watch::Sender::default(),
            marks: 0x00fe_0000..0x00ff_0000,
            proxy,
            audit: Duration::from_secs(30),
            watch: Duration::from_millis(750),
            gather: Duration::from_millis(20),
            retry: Duration::from_millis(100)..Duration::from_secs(30),
            drain: Duration::from_secs(30),
            meter: Meter::default(),
        }
    }
}
