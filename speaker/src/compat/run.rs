//! The speaker's settings, channels and entry points from earlier releases, kept for API compatibility.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::bgp::{Input, InputKey};
use ferrolb_api::change::Batch;
use ferrolb_api::delta;
use ferrolb_api::forwarding::{Forwarding, KeptFlows};
use tokio::sync::{mpsc, watch};

use crate::internal::{LoopbackVip, SpeakerConfig, SpeakerWiring, run_speaker};
use crate::layer2::Pace;
use crate::layer2::link::Patterns;
use crate::layer2::loopback::Holding;
use crate::layer2::meter::Meter;
use crate::ownership::message::NodeName;
use crate::ownership::timers::Timers;
use crate::ownership::wire::key::Key;
use crate::ownership::wire::transport::PORT;
use crate::run::{Check, Orders, RunError, Stop};
use crate::snapshot::{Address, Snapshot};

/// The speaker's settings.
#[derive(Clone, Debug)]
pub struct Config {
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
    /// The direct server return (DSR) flows that this node still serves although their hash buckets now map to other nodes. `None`: not
    /// known yet.
    pub kept: watch::Receiver<Option<KeptFlows>>,
    /// The default forwarding method of this node's proxy.
    pub forwarding: Forwarding,
    /// This node is listed as a member by hand, so it needs no Node object.
    pub listed: bool,
    /// Announce VIPs even if this Node has the label that excludes it from load balancers. The setting may differ between nodes.
    pub ignore_exclusion: bool,
    /// Keep announced VIPs on the interfaces while the agent restarts. Do not set this if another proxy manages the kernel's addresses.
    pub leave_addresses: bool,
    /// Sends [`crate::layer2::loopback::keep`] the lifetime of the control-plane VIP on this machine's loopback interface.
    #[doc(hidden)]
    pub loopback: Option<watch::Sender<Option<Duration>>>,
    /// Whether to probe the LAN for conflicts before a VIP's first announcement.
    pub probes: bool,
    /// How often a VIP's gratuitous ARP or unsolicited neighbour advertisement is repeated.
    pub pace: Pace,
    /// The most ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// Requests to health-check that an external proxy, such as kube-proxy, serves new endpoints. Completions arrive on
    /// [`Wiring::checked`].
    pub checks: Option<mpsc::Sender<Check>>,
    /// Sends the BGP speaker the VIPs that this node may advertise.
    pub bgp: Option<Arc<delta::Sender<InputKey, Input>>>,
    /// A bit mask of the routers with which BGP has a session, as in [`ferrolb_api::bgp::OtherNode`].
    pub routers: watch::Receiver<u64>,
    /// The per-VIP ARP and NDP counters.
    pub meter: Meter,
}

impl Config {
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
            kept: watch::Sender::default().subscribe(),
            forwarding: Forwarding::Nat,
            listed: false,
            ignore_exclusion: false,
            leave_addresses: false,
            loopback: None,
            probes: true,
            pace: Pace::default(),
            arp_limit: None,
            checks: None,
            bgp: None,
            routers: watch::Sender::default().subscribe(),
            meter: Meter::default(),
        }
    }
}

/// The channels that connect the speaker to the rest of the node.
#[derive(Debug)]
pub struct Wiring {
    /// Changes to Kubernetes objects, including Services with their assigned IPs. The first batch is complete.
    pub batches: mpsc::Receiver<Batch>,
    /// The members, including this node, each with its listening address if that is known.
    pub members: watch::Receiver<BTreeMap<String, Option<IpAddr>>>,
    /// The shared key that protects messages between members. Changes on key rotation.
    pub key: watch::Receiver<Key>,
    /// An administrator's requests to this node, such as a drain.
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
    /// The speaker's status, excluding per-VIP state. Published at most every 50 ms.
    pub snapshot: watch::Sender<Snapshot>,
    /// Changes to each VIP's status; `None`: no Service has the VIP any more. Published at most every 50 ms, before the matching snapshot.
    pub addresses: delta::Sender<IpAddr, Arc<Address>>,
    /// Gets a value (or its sender is dropped) when the speaker is to stop.
    pub stop: watch::Receiver<Option<Stop>>,
}

/// Additional speaker channels that ferrolb's own daemons use, and that library users do not need.
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AgentWiring {
    /// The channels for hand-back, which forwards existing TCP connections to a VIP's previous owner. `None`: hand-back is off.
    pub hand_back: Option<ferrolb_api::hand_back::SpeakerEnds>,
    /// Rebalances VIPs across nodes automatically. `None`: VIPs are rebalanced only on request.
    pub spreader: Option<super::Spreader>,
    /// Whether another member holds the control-plane VIP. [`Config::loopback`] signals each change.
    pub holding: watch::Sender<Holding>,
    /// The VIPs that a previous load balancer announced from this node. This node remains their owner if possible.
    pub inherited: Vec<IpAddr>,
    /// Publishes which nodes and pods answer pings; initially holds the results from before the agent restarted. `None`: pods are not
    /// pinged.
    pub verdicts: Option<watch::Sender<super::Verdicts>>,
    /// The routers with which BGP has a session.
    pub own_sessions: watch::Sender<BTreeSet<IpAddr>>,
    /// The routers with which each other member has a BGP session, for members that report router IPs.
    pub other_sessions: watch::Sender<BTreeMap<String, BTreeSet<IpAddr>>>,
    /// Whether the published VIP statuses include every VIP that this node took over at startup.
    pub has_started: watch::Sender<bool>,
}

/// Runs the speaker until it is asked to stop, or until the source of object batches ends. Announcing needs CAP_NET_RAW. Without it, the
/// snapshot reports a problem and the node takes part without announcing.
pub async fn run(config: Config, wiring: Wiring) -> Result<(), RunError> {
    run_in_agent(config, wiring, AgentWiring::default()).await
}

/// Like [`run`], with the agent's additional channels.
#[doc(hidden)]
pub async fn run_in_agent(
    config: Config,
    wiring: Wiring,
    agent: AgentWiring,
) -> Result<(), RunError> {
    let (loopback, mut states) = watch::channel(LoopbackVip::default());
    let settings = SpeakerConfig {
        node: config.node,
        port: config.port,
        key: config.key,
        timers: config.timers,
        exclude: config.exclude,
        class: config.class,
        external_ips: config.external_ips,
        can_steer: config.can_steer,
        forwarding: config.forwarding,
        listed: config.listed,
        ignore_exclusion: config.ignore_exclusion,
        leave_addresses: config.leave_addresses,
        probes: config.probes,
        pace: config.pace,
        arp_limit: config.arp_limit,
        meter: config.meter,
        inherited: agent.inherited,
    };
    let wiring = SpeakerWiring {
        batches: wiring.batches,
        members: wiring.members,
        key: wiring.key,
        orders: wiring.orders,
        programmed: wiring.programmed,
        checked: wiring.checked,
        opaque_out: wiring.opaque_out,
        opaque_in: wiring.opaque_in,
        snapshot: wiring.snapshot,
        addresses: wiring.addresses,
        stop: wiring.stop,
        kept: config.kept,
        checks: config.checks,
        bgp: config.bgp,
        routers: config.routers,
        hand_back: agent.hand_back,
        spreader: agent.spreader,
        peers: ferrolb_api::internal::peer_channels(BTreeMap::new()).0,
        verdicts: agent.verdicts,
        own_sessions: agent.own_sessions,
        other_sessions: agent.other_sessions,
        has_started: agent.has_started,
        loopback: config.loopback.is_some().then_some(loopback),
    };
    let forward = async {
        while let Some(lifetimes) = &config.loopback
            && states.changed().await.is_ok()
        {
            let state = *states.borrow_and_update();
            lifetimes.send_modify(|lifetime| {
                *lifetime = state.lifetime;
                agent.holding.send_replace(state.holding);
            });
        }
    };
    tokio::join!(run_speaker(settings, wiring), forward).0
}
