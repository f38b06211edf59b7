//! Tracks the liveness and hand-back path probes of the neighbour nodes in one IP family. Pure.
//!
//! A returned probe shows that the neighbour has the hand-back table, and that the LAN carries a client's packet both ways. Lost probes
//! count only while the neighbour is Up. They are counted and not timed, so a stall of this node loses none.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::hand_back::{Neighbour, Report};
use ferrolb_api::internal::{PeerState, Peers};

/// After this many lost probes in a row, a neighbour node without a running agent is reported to have lost its nftables tables.
const FLUSHED_AFTER: u32 = 2;
/// After this many lost probes in a row, the path to a neighbour counts as blocked.
pub(super) const BLOCKED_AFTER: u32 = 6;
/// After this many lost probes in a row, TCP segments are no longer forwarded to a previous VIP owner that has lost its nftables tables or
/// has left the cluster.
pub(super) const REMOVED_AFTER: u32 = 10;
/// The number of probe rounds between two probes to a neighbour node that has lost [`REMOVED_AFTER`] probes in a row.
const SLOW_PROBE_INTERVAL: u32 = 8;

#[derive(Debug, Default)]
struct Entry {
    neighbour: Neighbour,
    /// False if the peer node has left the cluster, or is known only from the nftables rules of this node's previous agent.
    is_member: bool,
    state: PeerState,
    /// Whether the neighbour node has stayed in contact with this node since the last path probes, and so cannot have
    /// taken a VIP unnoticed.
    is_in_sync: bool,
    /// The number of probe rounds since the first probe that has not come back.
    unanswered: u32,
    /// The nftables counter of the probes that this neighbour has returned, as of the last probe round.
    returned: Option<u64>,
    has_ever_returned: bool,
    /// The latest probe to this neighbour has come back.
    is_verified: bool,
}

impl Entry {
    fn is_starting(&self) -> bool {
        self.neighbour.is_alive && self.neighbour.report == Report::Starting
    }

    /// Whether the neighbour node's nftables rules seem flushed: its agent is not running, and its kernel has stopped returning probes.
    fn is_flushed(&self) -> bool {
        !self.neighbour.is_alive && self.has_ever_returned && self.has_lost(FLUSHED_AFTER)
    }

    fn has_lost(&self, probes: u32) -> bool {
        self.state == PeerState::Up && !self.is_starting() && self.unanswered > probes
    }

    fn is_usable(&self) -> bool {
        let has_no_table = self.has_lost(REMOVED_AFTER) && (self.is_flushed() || !self.is_member);
        self.state != PeerState::Down && !has_no_table
    }

    fn needs_probe(&self) -> bool {
        !self.is_verified || !self.is_in_sync || !self.neighbour.is_alive
    }

    /// The neighbour's properties that affect the hand-back table: whether the neighbour is usable, in contact with
    /// this node, and losing probes.
    fn summary(&self) -> [bool; 3] {
        [
            self.is_usable(),
            self.is_in_sync,
            self.has_lost(BLOCKED_AFTER),
        ]
    }
}

/// The outcome of probing the neighbour nodes once, to test whether TCP segments can be forwarded to them and back.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The names of the nodes that have returned a path probe since probes were last sent.
    pub(super) returned: Vec<Arc<str>>,
    pub(super) affects_table: bool,
}

#[derive(Debug, Default)]
pub(super) struct Neighbours(BTreeMap<IpAddr, Entry>);

impl Neighbours {
    /// Records a neighbour node from the hand-back table of an earlier agent.
    pub(super) fn adopt(&mut self, address: IpAddr, interface: &str, mac: [u8; 6]) {
        let neighbour = &mut self.0.entry(address).or_default().neighbour;
        neighbour.mac = mac;
        neighbour.interfaces.push(interface.to_owned());
    }

    /// Replaces the list of neighbour nodes with `members`. A node missing from `members` is kept while it returns probes, unless it is
    /// listed with a new IP.
    pub(super) fn set(&mut self, members: BTreeMap<IpAddr, Neighbour>, peers: &Peers) {
        self.0.retain(|address, entry| {
            entry.is_member = members.contains_key(address);
            entry.neighbour.is_alive &= entry.is_member;
            if !entry.is_member {
                entry.state = PeerState::Up;
            }
            entry.is_member
                || !members
                    .values()
                    .any(|new| is_same_link(&entry.neighbour, new))
        });
        for (address, neighbour) in members {
            let entry = self.0.entry(address).or_default();
            let conditions = |e: &Entry| {
                (
                    e.state,
                    e.is_starting(),
                    e.neighbour.is_alive,
                    e.neighbour.mac,
                )
            };
            let before = conditions(entry);
            entry.state = peers
                .get(&*neighbour.member)
                .map_or(PeerState::Up, |peer| peer.node);
            entry.is_in_sync &= entry.state == PeerState::Up;
            entry.neighbour = neighbour;
            entry.is_member = true;
            if conditions(entry) != before {
                entry.unanswered = 0;
                entry.is_verified = false;
            }
        }
    }

    /// Records that this node was paused or cut off, so any neighbour may have taken over this node's VIPs.
    pub(super) fn mark_out_of_sync(&mut self) {
        for entry in self.0.values_mut() {
            entry.is_in_sync = false;
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (IpAddr, &Neighbour)> {
        self.0
            .iter()
            .map(|(address, entry)| (*address, &entry.neighbour))
    }

    /// The neighbour nodes, by IP, to which this node can forward the TCP segments of connections that predate a VIP move.
    pub(super) fn usable(&self) -> BTreeMap<IpAddr, &Neighbour> {
        let all = self.0.iter().filter(|(_, entry)| entry.is_usable());
        all.map(|(address, entry)| (*address, &entry.neighbour))
            .collect()
    }

    /// Whether the neighbour node at `address` was out of contact, and so may have announced a VIP unnoticed. False if TCP segments cannot
    /// be forwarded to that node.
    pub(super) fn is_out_of_sync(&self, address: IpAddr) -> bool {
        self.0
            .get(&address)
            .is_some_and(|entry| entry.is_usable() && !entry.is_in_sync)
    }

    /// Whether a firewall seems to drop the TCP segments forwarded to any of the previous VIP owners in `path`. False unless all those
    /// nodes are Up, because a node that is only suspected to have failed may still resume its connections.
    pub(super) fn is_blocked(&self, path: impl Iterator<Item = IpAddr>) -> bool {
        let path = Vec::from_iter(path.filter_map(|address| self.0.get(&address)));
        path.iter().all(|entry| entry.state == PeerState::Up)
            && path.iter().any(|entry| entry.has_lost(BLOCKED_AFTER))
    }

    /// Whether any neighbour node needs a path probe even though no TCP segment is being forwarded to it.
    pub(super) fn any_needs_probe(&self) -> bool {
        self.0.values().any(Entry::needs_probe)
    }

    /// Records the kernel's count of `returned` path probes for each neighbour node, and sends the next probes. `asked` has the neighbours
    /// to which TCP segments are being forwarded.
    pub(super) fn probe(
        &mut self,
        returned: &BTreeMap<IpAddr, u64>,
        asked: &BTreeSet<IpAddr>,
        mut send: impl FnMut(IpAddr, &Neighbour),
    ) -> Round {
        let mut round = Round::default();
        for (address, entry) in &mut self.0 {
            let before = entry.summary();
            let count = returned.get(address).copied().unwrap_or(0);
            entry.has_ever_returned |= count > 0;
            // Only a change of the counter proves that a probe returned, because its first value may be left from an earlier agent.
            if entry
                .returned
                .replace(count)
                .is_some_and(|last| last != count)
                && count > 0
            {
                entry.unanswered = 0;
                entry.is_verified = true;
                round
                    .returned
                    .extend(entry.is_member.then(|| entry.neighbour.member.clone()));
            }
            if asked.contains(address) || entry.needs_probe() {
                entry.unanswered += 1;
                entry.is_verified = false;
                if entry.unanswered <= REMOVED_AFTER
                    || entry.unanswered.is_multiple_of(SLOW_PROBE_INTERVAL)
                {
                    send(*address, &entry.neighbour);
                }
            }
            entry.is_in_sync = entry.state == PeerState::Up;
            round.affects_table |= entry.summary() != before;
        }
        self.0
            .retain(|_, entry| entry.is_member || entry.is_usable());
        round
    }

    /// The members that have just lost their nftables tables while their agents are not running.
    pub(super) fn flushed(&self) -> impl Iterator<Item = Arc<str>> {
        self.members(|entry| entry.is_flushed() && entry.is_usable())
    }

    /// The names of the nodes whose agents run, but that return none of the probes which test forwarding to a previous VIP owner.
    pub(super) fn blocked(&self) -> impl Iterator<Item = Arc<str>> {
        self.members(|entry| entry.neighbour.is_alive && entry.has_lost(BLOCKED_AFTER))
    }

    fn members(&self, matches: fn(&&Entry) -> bool) -> impl Iterator<Item = Arc<str>> {
        self.0
            .values()
            .filter(matches)
            .map(|entry| entry.neighbour.member.clone())
    }
}

fn is_same_link(old: &Neighbour, new: &Neighbour) -> bool {
    (old.member == new.member || old.mac == new.mac)
        && old
            .interfaces
            .iter()
            .any(|name| new.interfaces.contains(name))
}
