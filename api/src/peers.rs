//! The states in the speaker's peer table, and the channels that connect the table to the proxy and to hand-back.
//! docs/design/liveness.md has the rules.

use std::collections::BTreeMap;

use tokio::sync::{mpsc, watch};

/// The most path probe results that wait for the speaker. Later results are dropped.
const MAX_QUEUED_PROBES: usize = 1024;

/// How sure this node is that a peer has failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerState {
    /// There is no evidence of a failure.
    #[default]
    Up,
    /// The peer has been silent for a moment. Only reversible actions are allowed.
    Suspect,
    /// The failure has lasted, or the peer has rebooted. Sessions may be moved or ended.
    Down,
}

/// One row of the peer table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Peer {
    /// The state of the node's kernel, which forwards packets even while its agent is away.
    pub node: PeerState,
    /// The state of the endpoints on the node. It is worse than `node` if only the pod network has failed. It stays `Up` if the node
    /// never answers pings, and with `--keep-unreachable-endpoints`.
    pub endpoints: PeerState,
}

/// The peer table by node name. A node that is not listed is `Up`.
pub type Peers = BTreeMap<String, Peer>;

/// The result of probing whether the LAN carries a client's packet to the named peer and back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathProbe {
    /// The peer's kernel returned a probe. That postpones `Down` for [`Peer::node`].
    Returned(String),
    /// The peer is `Up` but returns no probes, so hand-back may not work. The next `Returned` cancels this.
    Blocked(String),
}

/// The end of the channels for a reader of the peer table.
#[derive(Debug, Clone)]
pub struct PeerFeed {
    /// The current table. Its first value is the table of the previous agent.
    pub peers: watch::Receiver<Peers>,
    /// Path probe results for the table. Use `try_send`: the speaker may be busy or absent.
    pub probes: mpsc::Sender<PathProbe>,
}

/// The speaker's end of the channels.
#[derive(Debug)]
pub struct PeerSource {
    /// Publishes [`PeerFeed::peers`].
    pub peers: watch::Sender<Peers>,
    /// Receives [`PeerFeed::probes`].
    pub probes: mpsc::Receiver<PathProbe>,
}

/// Creates the channels, starting with the `restored` table.
pub fn peer_channels(restored: Peers) -> (PeerSource, PeerFeed) {
    let (peers_tx, peers_rx) = watch::channel(restored);
    let (probes_tx, probes_rx) = mpsc::channel(MAX_QUEUED_PROBES);
    let source = PeerSource {
        peers: peers_tx,
        probes: probes_rx,
    };
    let feed = PeerFeed {
        peers: peers_rx,
        probes: probes_tx,
    };
    (source, feed)
}
