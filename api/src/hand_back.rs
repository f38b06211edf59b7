//! Messages between the speaker and the hand-back task. In hand-back (docs/moves.md), a VIP's new owner forwards existing TCP connections
//! to the previous owner. Internal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;

use crate::delta;
use crate::forwarding::{Buckets, Lans};
use crate::ip::ip_bits;

/// A node's report to the other nodes on whether it still serves connections to VIPs that have moved away (hand-back).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Report {
    /// The node takes no part in handing connections back to a VIP's previous owner.
    #[default]
    Absent,
    /// The node's agent is starting, so its kernel still has the previous agent's rules.
    Starting,
    /// The node still serves connections to VIPs that it used to own. The VIPs are in these [buckets](bucket).
    Kept(Buckets),
}

/// A VIP's bucket in hand-back reports: its last ten bits, so up to 1,024 consecutive VIPs have distinct buckets.
pub fn bucket(address: IpAddr) -> usize {
    (ip_bits(address) % 1024) as usize
}

/// An interface of another node that takes part in connection hand-back and shares a subnet with this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Neighbour {
    /// The neighbouring node's name.
    pub member: Arc<str>,
    /// The MAC address of the neighbouring node's interface.
    pub mac: [u8; 6],
    /// The names of this node's interfaces in the neighbouring node's subnet.
    pub interfaces: Vec<String>,
    /// The neighbouring node's latest hand-back report.
    pub report: Report,
    /// Whether the neighbouring node's agent is responding.
    pub is_alive: bool,
}

/// The speaker's view of the other member nodes, as input for connection hand-back.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct View {
    /// This node's interfaces.
    pub lans: Arc<Lans>,
    /// The on-link nodes that take part in connection hand-back, by interface IP.
    pub neighbours: BTreeMap<IpAddr, Neighbour>,
}

/// The name of the node that announces a VIP, if any.
pub type Owner = Option<Arc<str>>;

/// The speaker's ends of the channels to the hand-back task.
#[derive(Debug)]
#[non_exhaustive]
pub struct SpeakerEnds {
    /// The node that announces each VIP.
    pub owners: delta::Sender<IpAddr, Owner>,
    /// The speaker's view of the other nodes, sent after `owners`. `None` until the speaker has learnt each VIP's owner.
    pub view: watch::Sender<Option<Arc<View>>>,
    /// This node's report of the former VIPs for which it still serves connections.
    pub report: watch::Receiver<Report>,
    /// The nodes whose agents are unavailable, and whose nftables rules seem to have been flushed.
    pub flushed: watch::Receiver<BTreeSet<Arc<str>>>,
}

/// The hand-back task's ends of the channels to the speaker; see [`SpeakerEnds`].
#[derive(Debug)]
#[non_exhaustive]
pub struct TaskEnds {
    /// See [`SpeakerEnds::owners`].
    pub owners: delta::Receiver<IpAddr, Owner>,
    /// See [`SpeakerEnds::view`].
    pub view: watch::Receiver<Option<Arc<View>>>,
    /// See [`SpeakerEnds::report`].
    pub report: watch::Sender<Report>,
    /// See [`SpeakerEnds::flushed`].
    pub flushed: watch::Sender<BTreeSet<Arc<str>>>,
}

/// Creates the channels between the speaker and the hand-back task. The initial report is `Starting`.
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
