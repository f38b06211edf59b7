//! The released settings, channels and entry points of the speaker.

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

/// Settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's name, from its Node object or the static list.
    pub node: String,
    /// UDP port of all members.
    pub port: u16,
    /// The cluster's key at the start.
    pub key: Key,
    /// Timers of the ownership protocol. All nodes need the same.
    pub timers: Timers,
    /// Interfaces that never announce.
    pub exclude: Patterns,
    /// The `loadBalancerClass` of the Services to announce. `None`: Services without one.
    pub class: Option<String>,
    /// This node's own proxy serves externalIPs, so they may be announced.
    pub external_ips: bool,
    /// This node's own proxy can take part in direct forwarding.
    pub can_steer: bool,
    /// The flows that it keeps in the buckets of other nodes, once it knows.
    pub kept: watch::Receiver<Option<KeptFlows>>,
    /// The default forwarding method of that proxy.
    pub forwarding: Forwarding,
    /// This node is listed as a member by hand, so it needs no Node object.
    pub listed: bool,
    /// Announce even if this Node has the label that excludes it from load balancers. Members may differ: each tells the others
    /// what it may announce.
    pub ignore_exclusion: bool,
    /// Leave announced addresses to the kernel while the agent restarts. Do not set this if another proxy manages the kernel's
    /// addresses.
    pub leave_addresses: bool,
    /// For the one address of a control plane: where [`crate::layer2::loopback::keep`] learns for how long this machine is to have it.
    #[doc(hidden)]
    pub loopback: Option<watch::Sender<Option<Duration>>>,
    /// Ask the LAN who has an address before it is announced for the first time.
    pub probes: bool,
    /// How often an announcement is repeated.
    pub pace: Pace,
    /// The most ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// Beside another proxy: where to ask whether it serves new endpoints. The answer comes through [`Wiring::checked`].
    pub checks: Option<mpsc::Sender<Check>>,
    /// Where BGP learns what this node may announce.
    pub bgp: Option<Arc<delta::Sender<InputKey, Input>>>,
    /// The routers with which BGP has a session, as in [`ferrolb_api::bgp::OtherNode`].
    pub routers: watch::Receiver<u64>,
    /// Where the speaker counts.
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
    /// Changes of the objects, including Services with their assigned addresses. The first batch is complete.
    pub batches: mpsc::Receiver<Batch>,
    /// The members, including this node, each with its listening address if that is known.
    pub members: watch::Receiver<BTreeMap<String, Option<IpAddr>>>,
    /// The cluster's key, which may be exchanged.
    pub key: watch::Receiver<Key>,
    /// What an administrator asked of this machine.
    pub orders: watch::Receiver<Orders>,
    /// The addresses that this node's proxy has programmed; complete after its first pass. `None`: our proxy does not run on this
    /// node.
    pub programmed: Option<delta::Receiver<IpAddr, ()>>,
    /// The address of each [`Check`] that is over, whatever the other proxy said.
    pub checked: mpsc::Receiver<IpAddr>,
    /// Payloads of the node for other members, at most [`crate::ownership::message::MAX_OPAQUE`] bytes. They may be lost.
    pub opaque_out: mpsc::Receiver<(NodeName, Vec<u8>)>,
    /// Payloads from other members.
    pub opaque_in: mpsc::Sender<(NodeName, Vec<u8>)>,
    /// What is known besides the addresses, at most every 50 ms.
    pub snapshot: watch::Sender<Snapshot>,
    /// What is known about each address of a Service, if it changed; `None`: no Service has the address any more. At most every
    /// 50 ms, before the snapshot of that moment.
    pub addresses: delta::Sender<IpAddr, Arc<Address>>,
    /// Gets a value (or its sender is dropped) when the speaker is to stop.
    pub stop: watch::Receiver<Option<Stop>>,
}

/// The channels that only ferrolb's own daemons have.
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AgentWiring {
    /// `None`: hand-back is off.
    pub hand_back: Option<ferrolb_api::hand_back::SpeakerEnds>,
    /// `None`: addresses are spread only on request.
    pub spreader: Option<super::Spreader>,
    /// Where the address of a control plane is. [`Config::loopback`] signals each change.
    pub holding: watch::Sender<Holding>,
    /// The addresses that another load balancer has announced from this node. They stay here if they can.
    pub inherited: Vec<IpAddr>,
    /// Which members can be reached. It begins with what the previous agent knew. `None`: no kernel and no pod is asked for that.
    pub verdicts: Option<watch::Sender<super::Verdicts>>,
    /// The routers with which BGP has a session.
    pub own_sessions: watch::Sender<BTreeSet<IpAddr>>,
    /// The same for each other member that reports them by their addresses.
    pub other_sessions: watch::Sender<BTreeMap<String, BTreeSet<IpAddr>>>,
    /// Whether the addresses that were sent show all that this node has taken up after its start.
    pub has_started: watch::Sender<bool>,
}

/// Runs until it is asked to stop, or until the source of batches ends. Announcing needs CAP_NET_RAW. Without it, the snapshot
/// reports a problem and the node takes part without announcing.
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
