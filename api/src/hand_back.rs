//! Messages between the speaker and the hand-back task. In hand-back (docs/moves.md), a VIP's new owner forwards existing TCP connections
//! to the previous owner. Internal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;

use crate::delta;
use crate::forwarding::{Buckets, Lans};
use crate::ip::ip_bits;

/// A node's message to the other nodes on whether it still serves connections to VIPs that it no longer announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Report {
    /// The node takes no part in handing connections back to a VIP's previous owner.
    #[default]
    Absent,
    /// The node's agent is starting, so the previous agent's rules for forwarding connections to former VIP owners still apply.
    Starting,
    /// The node still serves connections to VIPs that it used to own. Holds the [`bucket`] (last ten bits) of each such VIP.
    Kept(Buckets),
}

/// A VIP's index in the bitset with which a node reports the former VIPs that it still serves. The index is the VIP's last ten bits, so up
/// to 1,024 consecutive VIPs do not collide.
pub fn bucket(address: IpAddr) -> usize {
    (ip_bits(address) % 1024) as usize
}

/// An on-link interface of another node that supports hand-back: forwarding existing connections to a VIP's previous owner.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Neighbour {
    /// The neighbouring node's name.
    pub member: Arc<str>,
    /// The MAC address of the neighbouring node's interface.
    pub mac: [u8; 6],
    /// The names of this node's interfaces in the neighbouring node's subnet.
    pub interfaces: Vec<String>,
    /// The neighbouring node's latest report on the former VIPs for which it still serves connections.
    pub report: Report,
    /// Whether the neighbouring node's agent is responding.
    pub is_alive: bool,
}

/// The local interfaces and neighbouring nodes needed to forward existing connections to a VIP's previous owner (hand-back).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct View {
    /// This node's interfaces.
    pub lans: Arc<Lans>,
    /// The on-link nodes that support forwarding existing connections to a VIP's previous owner, by interface IP.
    pub neighbours: BTreeMap<IpAddr, Neighbour>,
}

/// The name of the node that announces a VIP, if any.
pub type Owner = Option<Arc<str>>;

/// The speaker's ends of the channels to the hand-back task, which forwards existing connections to a VIP's previous owner.
#[derive(Debug)]
#[non_exhaustive]
pub struct SpeakerEnds {
    /// The node that announces each VIP.
    pub owners: delta::Sender<IpAddr, Owner>,
    /// Publishes this node's interfaces and on-link neighbour nodes. `None` until the announcing node of every VIP is known and has been
    /// sent on the `owners` channel.
    pub view: watch::Sender<Option<Arc<View>>>,
    /// This node's report of the former VIPs for which it still serves connections.
    pub report: watch::Receiver<Report>,
    /// The nodes whose agents are unavailable, and whose nftables rules seem to have been flushed.
    pub flushed: watch::Receiver<BTreeSet<Arc<str>>>,
}

/// The channels to the speaker, as held by the task that forwards existing connections to a VIP's previous owner; see [`SpeakerEnds`].
#[derive(Debug)]
#[non_exhaustive]
pub struct TaskEnds {
    /// Receives the name of the node that announces each VIP.
    pub owners: delta::Receiver<IpAddr, Owner>,
    /// Receives the local interfaces and neighbouring nodes. `None` until the speaker has learnt each VIP's owner.
    pub view: watch::Receiver<Option<Arc<View>>>,
    /// Publishes the former VIPs for which this node still serves connections.
    pub report: watch::Sender<Report>,
    /// Publishes the nodes whose agents are unavailable, and whose nftables rules seem to have been flushed.
    pub flushed: watch::Sender<BTreeSet<Arc<str>>>,
}

/// Creates the channels between the speaker and the task that forwards existing connections to a VIP's previous owner. The `report` channel
/// starts as `Report::Starting`.
pub fn channels() -> (SpeakerEnds, TaskEnds) {
    let (tell_owners, owners) = delta::channel();
    let (tell_view, view) = watch::channel(None);
    let (tell_report, report) = watch::channel(Report::Starting);
    let (tell_flushed, flushed) = watch::channel(BTreeSet::new());
    let speaker = SpeakerEnds {
        owners: tell_owners,
        view: tell_view,
        report,
        flushed,
    };
    (
        speaker,
        TaskEnds {
            owners,
            view,
            report: tell_report,
            flushed: tell_flushed,
        },
    )
}
