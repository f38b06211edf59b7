//! The liveness states of peer nodes, and the channels that carry them from the speaker to the proxy and the hand-back task.
//! docs/design/liveness.md has the rules.

use std::collections::BTreeMap;

use tokio::sync::{mpsc, watch};

/// The maximum number of node-to-node forwarding probe results queued for the speaker. Further results are dropped.
const MAX_QUEUED_PROBES: usize = 1024;

/// How sure this node is that a peer node has failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerState {
    /// There is no evidence of a failure of the peer node.
    #[default]
    Up,
    /// The peer node has been briefly unresponsive. Only reversible actions are allowed.
    Suspect,
    /// The peer node has stayed unresponsive, or has rebooted. Client sessions may be moved or ended.
    Down,
}

/// The liveness of one peer node and its endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Peer {
    /// The liveness of the node's kernel, which forwards packets even while its agent is unavailable.
    pub node: PeerState,
    /// The reachability of the endpoints on the peer node, which can be `Down` on a live node if only the pod network has failed. Always
    /// `Up` if the node never answers pings, or if `--keep-unreachable-endpoints` is set.
    pub endpoints: PeerState,
}

/// The liveness of each peer node, by node name. A node that is not listed is `Up`.
pub type Peers = BTreeMap<String, Peer>;

/// The result of probing whether the LAN carries a client's packet to the named peer and back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathProbe {
    /// The named peer's kernel returned a probe packet, which delays declaring that node `Down`.
    Returned(String),
    /// The named peer is `Up` but returns no probe packets, so connections forwarded to it after a VIP move may fail. The next `Returned`
    /// clears this state.
    Blocked(String),
}

/// The channel ends for a task that reads peer node liveness from the speaker.
#[derive(Debug, Clone)]
pub struct PeerFeed {
    /// The current liveness of each peer node. The initial value is restored from the previous agent.
    pub peers: watch::Receiver<Peers>,
    /// Sends the results of node-to-node forwarding probes to the speaker. Use `try_send`: the speaker may be busy or absent.
    pub probes: mpsc::Sender<PathProbe>,
}

/// The speaker's end of the peer liveness channels.
#[derive(Debug)]
pub struct PeerSource {
    /// Publishes the current liveness of each peer node.
    pub peers: watch::Sender<Peers>,
    /// Receives the results of probing whether the LAN carries client packets to a peer node and back.
    pub probes: mpsc::Receiver<PathProbe>,
}

/// Creates the peer liveness channels, starting with the states `restored` from the previous agent.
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
