//! The start settings of one node's proxy. The KubeProxyConfiguration comes separately, as an object.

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
    /// nftables does everything.
    Nftables,
}

/// Which addresses in `spec.externalIPs` a node serves. Kubernetes has deprecated the field since 1.36, turns it off by default
/// from 1.40 on, and removes it in 1.43 (KEP-5707).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ExternalIps {
    /// All that nobody else owns.
    #[default]
    On,
    /// Of those, only the ones in an address pool.
    Pools,
    /// None.
    Off,
}

/// What is known about the nodes apart from their Node objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Nodes {
    /// Addresses of this node, at most one per family. They are the sources of its own connections to service addresses.
    pub own: Vec<IpAddr>,
    /// Where the members listen. They may have no Node objects.
    pub members: BTreeMap<IpAddr, String>,
    /// The load-balancer addresses that hosts on the LAN have. They are left to those hosts.
    pub hosts: BTreeSet<IpAddr>,
    /// The externalIPs that a member announces or has announced. It answers for them without having them.
    pub announced: BTreeSet<IpAddr>,
    /// The ways to the other members. `None`: not known yet.
    pub lans: Option<Arc<Lans>>,
    /// The members that count as Down, for callers without a peer table. Their endpoints get no new connections while a Service has others.
    pub unreachable: BTreeSet<String>,
    /// The prefixes that this node announces by BGP. An address in them that no Service has is refused: it would go back to the router.
    pub aggregates: BTreeSet<IpNet>,
}

/// Settings of one node's proxy.
#[derive(Debug, Clone)]
pub struct Config {
    /// Name of this node, as in endpoints and Node objects.
    pub node: String,
    /// The nodes. A message also means that the interfaces of this node may have other addresses.
    pub nodes: watch::Receiver<Nodes>,
    /// Ranges of the ClusterIPs. Connections to an address in there that no Service has are refused.
    pub service_cidrs: Vec<IpNet>,
    /// Such a range that nobody configured. It counts until a node, a pool, an endpoint or an external address is seen in it.
    pub assumed_service_cidr: Option<IpNet>,
    /// Addresses of API servers, in addition to the endpoints of the Service `default/kubernetes`. No Service may take them.
    pub protected: Vec<SocketAddr>,
    /// Which external addresses are served.
    pub external_ips: ExternalIps,
    /// Whether the pods of this node are on one bridge whose traffic the kernel does not pass through netfilter. Replies between
    /// them would bypass IPVS, so their connections are masqueraded.
    pub bridged_pods: bool,
    /// The forwarding method where neither a Service nor its pool names one.
    pub forwarding: Forwarding,
    /// Whether packets are steered before the datapath. [`crate::run::Proxy`] sets it.
    pub can_steer: bool,
    /// The channel on which direct forwarding reports the flows that this node still serves in the buckets of other nodes.
    pub kept: watch::Sender<Option<KeptFlows>>,
    /// Firewall marks that belong to ferrolb. A fwmark server with another mark is foreign.
    pub marks: Range<u32>,
    /// Used until a KubeProxyConfiguration arrives.
    pub proxy: ProxyConfig,
    /// Period of the audits, which repair what others changed. With more than 6,000 virtual servers it is up to two thirds longer.
    pub audit: Duration,
    /// Interval between the checks that detect a foreign flush.
    pub watch: Duration,
    /// Shortest interval between two passes. Changes that arrive meanwhile are collected into one pass.
    pub gather: Duration,
    /// Shortest and longest wait before failed operations are retried. It doubles in between.
    pub retry: Range<Duration>,
    /// How long TCP connections may go on to an endpoint that left its Service while it was running, unless its Pod says.
    pub drain: Duration,
    /// What is counted.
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
