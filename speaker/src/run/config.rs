//! The speaker's settings and the channels that it is connected to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;

use ferrolb_api::bgp::{Input, InputKey};
use ferrolb_api::change::Batch;
use ferrolb_api::delta;
use ferrolb_api::forwarding::{Forwarding, KeptFlows};
use ferrolb_api::hand_back::SpeakerEnds;
use ferrolb_api::internal::{PeerSource, Peers, peer_channels};
use tokio::sync::{mpsc, watch};

use super::{Spreader, Verdicts};
pub use crate::layer2::Pace;
use crate::layer2::link::Patterns;
use crate::layer2::loopback_vip::LoopbackVip;
use crate::layer2::meter::Meter;
use crate::ownership::message::NodeName;
use crate::ownership::timers::Timers;
use crate::ownership::wire::key::Key;
use crate::ownership::wire::transport::PORT;
use crate::snapshot::{Address, Snapshot};

/// The speaker's settings.
#[derive(Clone, Debug)]
pub struct SpeakerConfig {
    /// This node's name, from its Node object or the static list.
    pub node: String,
    /// The UDP port on which all nodes exchange heartbeats and VIP ownership messages.
    pub port: u16,
    /// The initial shared key that protects messages between members.
    pub key: Key,
    /// Timers of the ownership protocol. All nodes need the same.
    pub timers: Timers,
    /// Name prefixes of the interfaces on which VIPs are never announced.
    pub exclude: Patterns,
    /// The `loadBalancerClass` of the Services to announce. `None`: Services without one.
    pub class: Option<String>,
    /// This node's own proxy serves externalIPs, so they may be announced.
    pub external_ips: bool,
    /// This node's own proxy can take part in direct forwarding.
    pub can_steer: bool,
    /// The default forwarding method of this node's proxy.
    pub forwarding: Forwarding,
    /// This node is listed as a member by hand, so it needs no Node object.
    pub listed: bool,
    /// Announce VIPs even if this Node has the label that excludes it from load balancers. The setting may differ between nodes.
    pub ignore_exclusion: bool,
    /// Keep announced VIPs on the interfaces while the agent restarts. Do not set this if another proxy manages the kernel's VIPs.
    pub leave_addresses: bool,
    /// Whether to probe the LAN for conflicts before a VIP's first announcement.
    pub probes: bool,
    /// How often a VIP's gratuitous ARP or unsolicited neighbour advertisement is repeated.
    pub pace: Pace,
    /// The maximum number of ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// The VIPs that a previous load balancer announced from this node. This node remains their owner if possible.
    pub inherited: Vec<IpAddr>,
    /// The per-VIP counters that the speaker updates.
    pub meter: Meter,
}

impl SpeakerConfig {
    /// The defaults for a node of this name.
    pub fn new(node: impl Into<String>, key: Key) -> Self {
        Self {
            node: node.into(),
            port: PORT,
            key,
            timers: Timers::default(),
            exclude: Patterns::default(),
            class: None,
            external_ips: false,
            can_steer: false,
            forwarding: Forwarding::Nat,
            listed: false,
            ignore_exclusion: false,
            leave_addresses: false,
            probes: true,
            pace: Pace::default(),
            arp_limit: None,
            inherited: Vec::new(),
            meter: Meter::default(),
        }
    }
}

/// Drain and rebalance requests for this node, from an administrator or from the external service proxy's health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Orders {
    /// This node is drained, so other nodes take over its VIPs.
    pub drained: bool,
    /// Requests that VIPs be spread evenly across all nodes.
    pub rebalance: bool,
    /// The external service proxy on this node, such as kube-proxy, is not serving, so other nodes take over this node's VIPs.
    pub unserved: bool,
}

/// A VIP that is not announced until an external proxy, such as kube-proxy, reports endpoints on these health check node ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The VIP that waits for the health check.
    pub address: IpAddr,
    /// The health check node ports of the VIP's Services, on this node.
    pub ports: Vec<SocketAddr>,
}

/// Why the speaker stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The speaker is expected back within seconds.
    Restart,
    /// The speaker will stay down, so other nodes take over its VIPs first.
    Leave,
}

/// The channels that connect the speaker to the rest of the node.
#[derive(Debug)]
pub struct SpeakerWiring {
    /// Changes to Kubernetes objects, including Services with their assigned IPs. The first batch is complete.
    pub batches: mpsc::Receiver<Batch>,
    /// The members, including this node, each with its listening address if that is known.
    pub members: watch::Receiver<BTreeMap<String, Option<IpAddr>>>,
    /// The cluster's key, which may be rotated.
    pub key: watch::Receiver<Key>,
    /// Drain and rebalance requests for this node.
    pub orders: watch::Receiver<Orders>,
    /// The VIPs that this node's proxy has programmed; complete after its first sync. `None`: our proxy does not run on this node.
    pub programmed: Option<delta::Receiver<IpAddr, ()>>,
    /// Receives a VIP when its health [`Check`] against an external proxy, such as kube-proxy, has finished, whatever the result.
    pub checked: mpsc::Receiver<IpAddr>,
    /// Opaque messages, such as IP allocation state, to send to other nodes, at most [`crate::ownership::message::MAX_OPAQUE`] bytes. They
    /// may be lost.
    pub opaque_out: mpsc::Receiver<(NodeName, Vec<u8>)>,
    /// Delivers the opaque messages, such as IP allocation state, that other nodes send to this node.
    pub opaque_in: mpsc::Sender<(NodeName, Vec<u8>)>,
    /// The speaker's status without the VIPs, published at most every 50 ms.
    pub snapshot: watch::Sender<Snapshot>,
    /// The status of each VIP that changed; `None` if no Service has the VIP any more. Published at most every 50 ms, before the
    /// matching snapshot.
    pub addresses: delta::Sender<IpAddr, Arc<Address>>,
    /// Gets a value (or its sender is dropped) when the speaker is to stop.
    pub stop: watch::Receiver<Option<Stop>>,
    /// Becomes true once `addresses` includes every VIP that this node took after its start.
    pub has_started: watch::Sender<bool>,
    /// The direct server return (DSR) flows that this node still serves although their hash buckets now map to other nodes. `None`: not
    /// known yet.
    pub kept: watch::Receiver<Option<KeptFlows>>,
    /// Requests to health-check that an external proxy, such as kube-proxy, serves new endpoints. The results arrive on `checked`.
    pub checks: Option<mpsc::Sender<Check>>,
    /// The VIPs that this node may announce by BGP. `None`: BGP is off.
    pub bgp: Option<Arc<delta::Sender<InputKey, Input>>>,
    /// The routers with which this node has a BGP session.
    pub own_sessions: watch::Sender<BTreeSet<IpAddr>>,
    /// The routers with which this node has a BGP session, as the bit mask that older ferrolb versions read.
    pub routers: watch::Receiver<u64>,
    /// The routers with which each other member reports a BGP session.
    pub other_sessions: watch::Sender<BTreeMap<String, BTreeSet<IpAddr>>>,
    /// The state of the control-plane VIP. `None`: the speaker announces Services.
    pub loopback: Option<watch::Sender<LoopbackVip>>,
    /// The channels for hand-back, which forwards existing TCP connections to a VIP's previous owner. `None`: hand-back is off.
    pub hand_back: Option<SpeakerEnds>,
    /// Spreads VIPs to nodes that start late. `None`: VIPs are spread only on request.
    pub spreader: Option<Spreader>,
    /// The channels that publish each peer's liveness state and receive path probe results.
    pub peers: PeerSource,
    /// The reachability results that persist across restarts, starting with the previous agent's. `None`: all endpoints count as Up.
    pub verdicts: Option<watch::Sender<Verdicts>>,
}

impl SpeakerWiring {
    /// Creates the speaker's channels with only `key` connected. The speaker exits at once unless `batches` and `stop` are connected too.
    pub fn new(key: watch::Receiver<Key>) -> Self {
        Self {
            key,
            batches: mpsc::channel(1).1,
            members: watch::Sender::default().subscribe(),
            orders: watch::Sender::default().subscribe(),
            programmed: None,
            checked: mpsc::channel(1).1,
            opaque_out: mpsc::channel(1).1,
            opaque_in: mpsc::channel(1).0,
            snapshot: watch::Sender::default(),
            addresses: delta::channel().0,
            stop: watch::Sender::default().subscribe(),
            has_started: watch::Sender::default(),
            kept: watch::Sender::default().subscribe(),
            checks: None,
            bgp: None,
            own_sessions: watch::Sender::default(),
            routers: watch::Sender::default().subscribe(),
            other_sessions: watch::Sender::default(),
            loopback: None,
            hand_back: None,
            spreader: None,
            peers: peer_channels(Peers::new()).0,
            verdicts: None,
        }
    }
}
