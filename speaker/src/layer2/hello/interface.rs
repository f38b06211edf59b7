//! The hello state of one local interface: its requests in each round, the replies, and whether it is cut off. Pure.
//!
//! An interface's *peers* are the interfaces of other members that should answer here: those in one of its subnets, or else its neighbours.
//! Only answers count, because a frame that merely arrives does not show that this node's frames arrive too. Where no hello is answered,
//! ARP and NDP stand in. They can show that a LAN is there, and never that a member is alive.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb_host::Mac;
use ipnet::IpNet;

use super::database::{Database, RemoteLink};
use super::frame::Kind;
use super::link_state::{LinkState, MAX_SUBNETS, Reachability};
use super::neighbours::{NeighbourId, Neighbours};
use super::siblings::Siblings;
use super::stations::Stations;
use crate::ownership::message::NodeName;

/// For how many more LAN discovery intervals a reply counts as proof of reachability.
const ANSWER_LIFETIME_ROUNDS: u64 = 2;
/// An interface counts as cut off from its LAN once another node has had better reachability there for this many discovery intervals.
/// Exceeds `ANSWER_LIFETIME_ROUNDS`, so that the other node's stale replies expire first if it is cut off too.
const CUT_OFF_ROUNDS: u32 = 4;
/// How many discovery intervals pass before an interface without a carrier counts as cut off from its LAN. If the whole switch restarts,
/// the other nodes need that time to report their own carrier loss.
const CUT_OFF_ROUNDS_WHILE_DOWN: u32 = 3;
/// A frame from another local interface proves that both interfaces are on one LAN. The proof expires after this many LAN discovery
/// broadcasts.
const SIBLING_LIFETIME_PERIODS: u64 = 3;

/// The host's configuration of a LAN-facing interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalLink {
    pub index: u32,
    pub name: String,
    pub mac: Mac,
    /// One address in each subnet, without link-local ones.
    pub addresses: Vec<IpNet>,
    /// The gateways in the interface's subnets, limited to the first few.
    pub gateways: Vec<IpAddr>,
    /// For a bridge: the indexes and names of its ports that may lead to the LAN.
    pub ports: Vec<(u32, String)>,
    /// Whether the interface has open sockets.
    pub is_open: bool,
}

/// The current LAN discovery interval, in which each interface may send a hello.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub number: u64,
    /// An interface broadcasts its hello (LAN discovery) frame once in this many intervals.
    pub period: u64,
    pub now: Duration,
}

/// The hello and the ARP or NDP requests that an interface sends in one LAN discovery interval.
#[derive(Debug, Default)]
pub(super) struct RoundProbes {
    pub hello: Option<(Mac, Kind)>,
    /// Addresses to ask for by ARP or NDP.
    pub resolve: Vec<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Interface {
    link: LocalLink,
    /// Whether the interface has ever had open sockets. The subnets of a spare, uncabled interface must not count as a LAN.
    was_open: bool,
    /// The interface has sent no LAN discovery request since it was opened.
    is_new: bool,
    neighbours: Neighbours,
    siblings: Siblings,
    stations: Stations,
    /// The IP and LAN discovery interval of the last ARP or NDP reply from a member (`peer_answer`) and from another host (`host_answer`).
    peer_answer: Option<(IpAddr, u64)>,
    host_answer: Option<(IpAddr, u64)>,
    /// For how many consecutive LAN discovery intervals another member on this LAN has had better reachability.
    behind: u32,
}

impl Interface {
    pub(super) fn set_link(&mut self, link: LocalLink) {
        if !link.is_open {
            self.siblings = Siblings::default();
        }
        self.is_new |= link.is_open && (!self.link.is_open || link.mac != self.link.mac);
        self.was_open |= link.is_open;
        self.link = link;
    }

    pub(super) fn link(&self) -> &LocalLink {
        &self.link
    }

    /// Whether the interface was just opened and should send a hello (LAN discovery) frame without waiting for the next round.
    pub(super) fn is_new(&self) -> bool {
        self.is_new && self.link.is_open
    }

    pub(super) fn neighbours(&self) -> &Neighbours {
        &self.neighbours
    }

    pub(super) fn neighbours_mut(&mut self) -> &mut Neighbours {
        &mut self.neighbours
    }

    pub(super) fn siblings(&self) -> &Siblings {
        &self.siblings
    }

    pub(super) fn siblings_mut(&mut self) -> &mut Siblings {
        &mut self.siblings
    }

    /// Whether frames pass in both directions between this interface and `other`, on the same node.
    pub(super) fn is_sibling_of(&self, other: &Self) -> bool {
        self.siblings.receives_from(other.link.index)
            && other.siblings.receives_from(self.link.index)
    }

    /// An IP to request by ARP or NDP, to test whether `other`, a local interface in the same subnet, receives this interface's frames.
    /// `None` if hello (LAN discovery) frames already show that.
    pub(super) fn probe_target_for(
        &self,
        other: &Self,
        is_used: impl Fn(IpNet) -> bool,
    ) -> Option<IpAddr> {
        let (own, its) = (&self.link, &other.link);
        if !own.is_open
            || !its.is_open
            || own.mac == its.mac
            || other.siblings.sends_hellos(own.index)
        {
            return None;
        }
        let is_shared = |net: IpNet| own.addresses.iter().any(|a| a.trunc() == net);
        let mut shared = its.addresses.iter().filter(|a| is_shared(a.trunc()));
        shared.find(|a| is_used(a.trunc())).map(IpNet::addr)
    }

    pub(super) fn record_station(&mut self, station: IpAddr, now: Duration) {
        self.stations.heard(station, now);
    }

    pub(super) fn stations(&self, now: Duration) -> impl Iterator<Item = IpAddr> {
        self.stations.recent(now)
    }

    /// Records a reply from `mac` to this interface's ARP or NDP request for `address`. Returns whether the neighbour is new.
    pub(super) fn resolved(
        &mut self,
        address: IpAddr,
        mac: Mac,
        all: &Database,
        round: u64,
    ) -> bool {
        let mut is_new = false;
        for remote in all.links().filter(|remote| remote.link.mac == mac) {
            is_new |= self.neighbours.resolved(remote);
        }
        // Linux answers ARP for any local IP on any interface, so check that the reply came from a remote interface expected on this LAN.
        let peers = self.peers(all);
        let is_peer = |r: &RemoteLink<'_>| peers.iter().any(|p| std::ptr::eq(p.link, r.link));
        let its = all.links().filter(|remote| remote.link.mac == mac);
        let (right, wrong): (Vec<_>, Vec<_>) = its.partition(is_peer);
        if wrong
            .iter()
            .any(|r| right.is_empty() || self.neighbours.sends_hellos(*r))
        {
            return is_new;
        }
        // Match the other node by IP and not by MAC address: with isolated switch ports, a router may answer for the node (proxy ARP).
        let has_it = |peer: &RemoteLink<'_>| addresses(*peer).any(|its| its == address);
        let subnets = self.subnets(all);
        if peers.iter().any(has_it) {
            self.peer_answer = Some((address, round));
        } else if subnets.is_empty() || subnets.iter().any(|net| net.contains(&address)) {
            self.host_answer = Some((address, round));
        }
        is_new
    }

    /// The subnets of this interface and its neighbours.
    pub(super) fn subnets(&self, all: &Database) -> Vec<IpNet> {
        let neighbours = all.links().filter(|r| self.neighbours.contains(*r));
        let theirs = neighbours.flat_map(|remote| &remote.link.addresses);
        let both = self.link.addresses.iter().chain(theirs);
        let mut subnets: Vec<IpNet> = both.map(IpNet::trunc).collect();
        subnets.sort_unstable();
        subnets.dedup();
        subnets
    }

    /// The other members' interfaces that are expected on this interface's LAN, including any that cannot reply now.
    pub(super) fn peers<'a>(&self, all: &'a Database) -> Vec<RemoteLink<'a>> {
        let own = self.state(Reachability::Down);
        let shares = |remote: &RemoteLink<'_>| own.shares_subnet(remote.link);
        let by_subnet = all.links().any(|remote| remote.is_up && shares(&remote));
        let is_peer = |r: &RemoteLink<'_>| shares(r) || !by_subnet && self.neighbours.expects(*r);
        all.links().filter(is_peer).collect()
    }

    fn last_reply(&self, peers: &[RemoteLink<'_>]) -> Option<u64> {
        let replies = peers.iter().filter_map(|p| self.neighbours.replied(*p));
        replies.max()
    }

    pub(super) fn reachability(&self, peers: &[RemoteLink<'_>], round: u64) -> Reachability {
        let counts = |at: Option<u64>| at.is_some_and(|at| round <= at + ANSWER_LIFETIME_ROUNDS);
        if !self.link.is_open {
            Reachability::Down
        } else if counts(self.last_reply(peers)) || counts(self.peer_answer.map(|(_, at)| at)) {
            Reachability::Members
        } else if counts(self.host_answer.map(|(_, at)| at)) {
            Reachability::Hosts
        } else {
            Reachability::Nobody
        }
    }

    /// Compares this interface's reachability with that of other nodes on its LAN. `is_new_round`: a new discovery interval has begun.
    /// Returns the interface's state to report, or `None` if other nodes do not need it, as for a pod's interface.
    pub(super) fn judge(
        &mut self,
        all: &Database,
        round: u64,
        is_new_round: bool,
    ) -> Option<LinkState> {
        let peers = self.peers(all);
        let own = self.reachability(&peers, round);
        // One subnet may span two separate LANs, as at two sites. So if any host replies on this interface, compare its reachability only
        // with nodes whose frames have arrived on it.
        let is_comparable = |p| own < Reachability::Hosts || self.neighbours.contains(p);
        let is_better = |p: RemoteLink<'_>| p.is_up && p.link.reachability > own;
        let mut better = peers
            .iter()
            .filter(|p| is_better(**p) && is_comparable(**p))
            .peekable();
        if better.peek().is_none() {
            self.behind = 0;
        } else if is_new_round && better.any(|p| all.is_up_to_date(p.member)) {
            // Another node reaches more of this LAN than this interface does. That node's report is up to date, so it does not share the
            // fault.
            self.behind = self.behind.saturating_add(1);
        }
        let matters = !self.link.addresses.is_empty() || !self.neighbours.is_empty();
        (self.was_open && matters || self.neighbours.has_former()).then(|| self.state(own))
    }

    pub(super) fn is_cut_off(&self) -> bool {
        if self.link.is_open {
            self.behind >= CUT_OFF_ROUNDS
        } else {
            self.behind >= CUT_OFF_ROUNDS_WHILE_DOWN
        }
    }

    fn state(&self, reachability: Reachability) -> LinkState {
        let addresses = self.link.addresses.iter().take(MAX_SUBNETS);
        LinkState {
            index: self.link.index,
            name: self.link.name.clone(),
            mac: self.link.mac,
            addresses: addresses.copied().collect(),
            reachability,
            cut_off: self.is_cut_off(),
        }
    }

    /// Expires the local and remote interfaces whose frames no longer arrive here. Call once per broadcast period.
    pub(super) fn age(&mut self, all: &Database, round: Round) {
        let oldest = round
            .number
            .saturating_sub(SIBLING_LIFETIME_PERIODS * round.period);
        self.siblings.age(oldest);
        // If this interface and a silent remote one both get replies from other nodes, both work, so they must now be on different LANs.
        let is_connected = self.last_reply(&self.peers(all)) >= Some(oldest);
        let has_moved = |(member, index): &NeighbourId| {
            let mut links = all.links();
            let its = links.find(|r| r.member == member && r.link.index == *index);
            its.is_none_or(|r| is_connected && r.link.reachability == Reachability::Members)
        };
        self.neighbours.age(|m| all.is_alive(m), has_moved);
    }

    /// The discovery requests that this interface sends in one interval: a single hello frame, as long as the next node by name replies.
    pub(super) fn ask(&mut self, me: &NodeName, all: &Database, round: Round) -> RoundProbes {
        let mut questions = RoundProbes::default();
        if !self.link.is_open {
            return questions;
        }
        let is_new = std::mem::take(&mut self.is_new);
        let mut peers = self.peers(all);
        let missed = match self.last_reply(&peers) {
            Some(at) if !is_new => round.number.saturating_sub(at + 1),
            _ => u64::MAX,
        };
        peers.retain(|peer| peer.is_up);
        let before_me = peers.partition_point(|peer| peer.member < me);
        peers.rotate_left(before_me);
        // Probe well-connected nodes first: a node that reaches no other node is unlikely to reach this one.
        peers.sort_by_key(|peer| peer.link.reachability != Reachability::Members);
        let is_broadcast = round.number.is_multiple_of(round.period);
        let next = peers.iter().find(|p| self.neighbours.sends_hellos(**p));
        questions.hello = match next {
            Some(peer) if missed == 0 => {
                let to = [peer.link.mac, Mac::BROADCAST][usize::from(is_broadcast)];
                Some((to, Kind::Request(peer.member.clone())))
            }
            _ if is_new || is_broadcast || missed <= ANSWER_LIFETIME_ROUNDS => {
                Some((Mac::BROADCAST, Kind::RequestToAll))
            }
            _ => None,
        };
        if missed > 0 && !peers.is_empty() {
            questions.resolve = self.fallback(&peers, round);
        }
        questions
    }

    /// The IPs to probe by ARP or NDP when hello (LAN discovery) frames go unanswered. Prefers a node that has just replied. Otherwise
    /// tries the nodes in turn, together with other hosts on the LAN.
    fn fallback(&self, peers: &[RemoteLink<'_>], round: Round) -> Vec<IpAddr> {
        let just_now = |answer: Option<(IpAddr, u64)>| {
            answer.and_then(|(address, at)| (round.number <= at + 1).then_some(address))
        };
        if let Some(peer) = just_now(self.peer_answer) {
            return vec![peer];
        }
        let peers = peers.iter().filter_map(|peer| addresses(*peer).next());
        let mut all = Vec::from_iter(round_robin(&Vec::from_iter(peers), round.number));
        match just_now(self.host_answer) {
            Some(host) => all.push(host),
            None => all.extend(
                self.stations(round.now)
                    .chain(self.link.gateways.iter().copied()),
            ),
        }
        all.sort_unstable();
        all.dedup();
        all
    }
}

fn addresses(remote: RemoteLink<'_>) -> impl Iterator<Item = IpAddr> {
    remote.link.addresses.iter().map(IpNet::addr)
}

/// Picks an IP round-robin.
pub(super) fn round_robin(all: &[IpAddr], turn: u64) -> Option<IpAddr> {
    let at = turn.checked_rem(all.len() as u64)?;
    all.get(usize::try_from(at).ok()?).copied()
}
