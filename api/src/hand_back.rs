//! Hand-back (docs/moves.md): what the speaker and the task that programs it tell each other. Internal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;

use crate::delta;
use crate::forwarding::{Buckets, Lans};
use crate::ip::ip_bits;

/// What a member tells the others in its link states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Report {
    /// The member takes no part in hand-back.
    #[default]
    Absent,
    /// Its agent is starting, so its kernel does what it did before.
    Starting,
    /// It keeps connections of former addresses in these [buckets](bucket).
    Kept(Buckets),
}

/// The bucket of an address is its last ten bits, so the addresses of a pool share none until there are more than 1,024.
pub fn bucket(address: IpAddr) -> usize {
    (ip_bits(address) % 1024) as usize
}

/// An interface of another member that takes part, in a subnet of this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Neighbour {
    /// The member's name.
    pub member: Arc<str>,
    /// The MAC address of that interface.
    pub mac: [u8; 6],
    /// The names of this node's interfaces in that subnet.
    pub interfaces: Vec<String>,
    /// What the member has last reported.
    pub report: Report,
    /// The member's agent is heard.
    pub is_alive: bool,
}

/// What the speaker knows about the other members.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct View {
    /// This node's interfaces.
    pub lans: Arc<Lans>,
    /// The neighbours, by their IP addresses.
    pub neighbours: BTreeMap<IpAddr, Neighbour>,
}

/// The member that announces an address, if any does.
pub type Owner = Option<Arc<str>>;

/// The speaker's ends of the channels.
#[derive(Debug)]
#[non_exhaustive]
pub struct SpeakerEnds {
    /// The owner of each address of a Service.
    pub owners: delta::Sender<IpAddr, Owner>,
    /// The view of the members, sent after the owners. `None`: the speaker is not settled.
    pub view: watch::Sender<Option<Arc<View>>>,
    /// This node's report.
    pub report: watch::Receiver<Report>,
    /// The members whose agents are away, and whose kernels seem to have lost their tables.
    pub flushed: watch::Receiver<BTreeSet<Arc<str>>>,
}

/// The other ends of [`SpeakerEnds`].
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

/// The channels, for a task that is starting.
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
