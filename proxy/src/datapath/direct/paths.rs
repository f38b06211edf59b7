//! Tracks which peer nodes return this node's layer 2 probes. A returned probe shows that the LAN carries DSR packets both ways and that
//! the peer's DSR rules work, whether or not its agent runs. Node liveness is an input. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::{Exclusion, Lans};
use ferrolb_api::internal::{PeerState, Peers};
use smol_str::SmolStr;

/// The normal interval between path probes to a peer node. A lost probe shows only when the next probe is due, so detection takes up to two
/// intervals plus the retries.
const ROUTINE_INTERVAL: Duration = Duration::from_millis(600);
/// The interval between path probes to a peer node after a lost probe, and until the peer has returned its first probe.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// After this many consecutive lost probes, the layer 2 path to a peer becomes `Lossy`, or `Failed` if it has never worked. Probes are
/// counted rather than timed, so a stall on this node causes no failure.
const MAX_LOST_PROBES: u8 = 5;
/// How long a peer node may lose all layer 2 probes before its path is marked Failed. The timer restarts while the node
/// itself is suspected to be down.
pub(super) const MAX_LOSSY_TIME: Duration = Duration::from_secs(5);
/// The maximum number of path probes sent to peer nodes at once, so that a large cluster does not flood its LAN.
const MAX_PROBES_PER_STEP: usize = 32;

/// The index of an interface, and a MAC address on its LAN.
pub(super) type Station = (u32, [u8; 6]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Untried,
    Works,
    /// The peer has just stopped returning path probes. New DSR flows avoid the peer, except with session affinity or non-DNS UDP, where
    /// established sessions would move too.
    Lossy {
        fails_at: Instant,
    },
    Failed,
}

/// The state of the layer 2 path to a peer node over one interface.
#[derive(Debug)]
pub(super) struct Path {
    mac: [u8; 6],
    state: State,
    /// Whether the peer node's nftables rules send layer 2 probes back. False for a peer with DSR protocol version 1, which is not probed.
    returns_packets: bool,
    is_current: bool,
    /// The number of layer 2 probes sent to the peer node since it last returned one.
    sent: u8,
    /// Whether the peer node was considered Up when it was last probed. If so, the probe may have returned just before the node failed, so
    /// the probe does not count as a sign of recovery.
    was_up: bool,
    /// How many more layer 2 probes a peer node gets at the short retry interval, after its agent started or stopped or
    /// its MAC address changed.
    fast_probes_left: u8,
    /// The nftables counter of the path probes that this peer has returned, as last read.
    count: u64,
    due: Instant,
}

impl Path {
    pub(super) fn mac(&self) -> [u8; 6] {
        self.mac
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn returns_packets(&self) -> bool {
        self.returns_packets
    }
}

#[derive(Debug, Default)]
pub(super) struct Paths {
    all: BTreeMap<(u32, SmolStr), Path>,
    last_step: Option<Instant>,
    returned: Vec<SmolStr>,
}

impl Paths {
    pub(super) fn get(&self, interface: u32, node: &SmolStr) -> Option<&Path> {
        self.all.get(&(interface, node.clone()))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &SmolStr, &Path)> {
        self.all
            .iter()
            .map(|((interface, node), path)| (*interface, node, path))
    }

    /// Rebuilds the layer 2 paths to peer nodes from `lans`. A peer that no longer advertises a MAC address keeps its last known one, which
    /// may have been stored by this node's previous agent.
    pub(super) fn set_lans(
        &mut self,
        lans: &Lans,
        adopted_mac: impl Fn(u32, &str) -> Option<[u8; 6]>,
        was_member: impl Fn([u8; 6]) -> bool,
        now: Instant,
    ) {
        let mut before = std::mem::take(&mut self.all);
        let members = lans
            .members
            .iter()
            .filter(|(_, why)| **why != Some(Exclusion::Unsupported));
        for (lan, (node, why)) in lans
            .interfaces
            .iter()
            .flat_map(|lan| std::iter::repeat(lan).zip(members.clone()))
        {
            let key = (lan.index, node.clone());
            let old = before.remove(&key);
            let remembered = old.as_ref().map_or_else(
                || adopted_mac(lan.index, node),
                |old| old.returns_packets.then_some(old.mac),
            );
            let heard = lan.members.get(node).and_then(|macs| macs.first().copied());
            let Some(mac) = heard.or(remembered) else {
                continue;
            };
            let is_current = lans.current.contains(node);
            let returns_packets =
                lans.kept.contains_key(node) || !is_current && remembered.is_some();
            let first = if was_member(mac) {
                State::Works
            } else {
                State::Untried
            };
            let mut path = old.unwrap_or(Path {
                mac,
                state: first,
                returns_packets,
                is_current,
                sent: 0,
                was_up: true,
                fast_probes_left: 0,
                count: 0,
                due: now,
            });
            if (path.mac, path.is_current) != (mac, is_current) {
                path.due = now;
                path.fast_probes_left = MAX_LOST_PROBES;
            }
            if !returns_packets {
                path.state = if why.is_none() {
                    State::Works
                } else {
                    State::Failed
                };
                path.sent = 0;
            }
            path.mac = mac;
            path.is_current = is_current;
            path.returns_packets = returns_packets;
            self.all.insert(key, path);
        }
    }

    /// The peer nodes that have returned a path probe while considered Suspect or Down, since the last call.
    pub(super) fn take_returned(&mut self) -> Vec<SmolStr> {
        std::mem::take(&mut self.returned)
    }

    pub(super) fn next_step(&self) -> Option<Instant> {
        let due = self
            .all
            .values()
            .filter(|path| path.returns_packets)
            .map(|path| path.due)
            .min()?;
        Some(
            self.last_step
                .map_or(due, |last| due.max(last + RETRY_INTERVAL)),
        )
    }

    /// Updates the paths to peers from the number of probes that each MAC address returned. Returns the probes to send on the `used`
    /// interfaces, and whether any path changed state.
    pub(super) fn step(
        &mut self,
        counts: &BTreeMap<Station, u64>,
        used: &BTreeSet<u32>,
        peers: &Peers,
        now: Instant,
    ) -> (Vec<Station>, bool) {
        self.last_step = Some(now);
        let (mut due, mut has_changed) = (Vec::new(), false);
        for ((interface, node), path) in
            self.all.iter_mut().filter(|(_, path)| path.returns_packets)
        {
            let (before, count) = (
                path.state,
                counts.get(&(*interface, path.mac)).copied().unwrap_or(0),
            );
            let has_returned = count != path.count && count > 0;
            path.count = count;
            let peer = peers.get(node.as_str()).copied().unwrap_or_default();
            let is_up = peer.node == PeerState::Up;
            if has_returned && path.sent > 0 {
                path.state = State::Works;
                path.sent = 0;
                if !is_up && !path.was_up {
                    self.returned.push(node.clone());
                }
            } else if path.sent >= MAX_LOST_PROBES {
                let fails_at = now + MAX_LOSSY_TIME;
                path.state = match before {
                    State::Works => State::Lossy { fails_at },
                    State::Lossy { .. } if peer.node == PeerState::Suspect => {
                        State::Lossy { fails_at }
                    }
                    State::Lossy { fails_at } if now < fails_at => before,
                    _ => State::Failed,
                };
            }
            has_changed |= discriminant(&path.state) != discriminant(&before);
            if !used.contains(interface) {
                path.due = now + ROUTINE_INTERVAL;
            } else if path.due <= now {
                path.was_up = is_up;
                due.push((*interface, path));
            }
        }
        let is_urgent = |path: &Path| {
            path.fast_probes_left > 0
                || path.state == State::Untried
                || path.state == State::Works && path.sent > 0
        };
        due.sort_by_key(|(_, path)| (!is_urgent(path), path.due));
        let send = |(interface, path): (u32, &mut Path)| {
            path.due = now
                + if is_urgent(path) {
                    RETRY_INTERVAL
                } else {
                    ROUTINE_INTERVAL
                };
            path.fast_probes_left = path.fast_probes_left.saturating_sub(1);
            path.sent = path.sent.saturating_add(1);
            (interface, path.mac)
        };
        (
            due.into_iter()
                .take(MAX_PROBES_PER_STEP)
                .map(send)
                .collect(),
            has_changed,
        )
    }
}
