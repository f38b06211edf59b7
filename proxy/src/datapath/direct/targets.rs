//! Chooses the DSR target nodes of one virtual server on one LAN, and tracks the recent owners of its client hash buckets. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::forwarding::{Buckets, Exclusion, Lan, Lans};
use ferrolb_api::internal::{PeerState, Peers};
use ferrolb_api::view::Protocol;
use smol_str::SmolStr;

use super::buckets::{Assignments, server_bit};
use super::group::{Group, Other};
use super::paths::{Paths, State};
use super::record::Adopted;
use super::rules::BUCKETS;
use crate::datapath::ipvs::rules::affinity::remember;
use crate::plan::direct::Direct;
use crate::plan::{DNS, FrontKey};

/// How long a node may take to report the DSR flows that it still serves, after their clients were reassigned to other nodes.
pub(super) const MAX_REPORT_DELAY: Duration = Duration::from_secs(30);
/// The limit on the average number of former DSR target nodes per hash bucket, since each takes an nftables map element. Above the limit, a
/// packet of an unknown flow is offered to all nodes instead.
const MAX_FORMER_TARGETS: u32 = 8;
/// The highest acceptable load on a DSR target node, as a percentage of the load that it would get with NAT.
const MAX_LOAD_PERCENT: u64 = 150;
/// How long DSR target nodes may be overloaded before a Service falls back to NAT. Long enough for a starting or recovering node to join.
pub(super) const MAX_UNFAIR_TIME: Duration = Duration::from_secs(2);
/// How long DSR keeps UDP flows and clients with session affinity on a node with outdated rules: one whose agent is down and whose
/// endpoints have changed.
pub(super) const MAX_OUTDATED_TIME: Duration = Duration::from_secs(5);

/// The inputs for choosing DSR target nodes that all virtual servers share.
pub(super) struct Context<'a> {
    pub(super) me: &'a str,
    pub(super) lans: &'a Lans,
    pub(super) paths: &'a Paths,
    pub(super) peers: &'a Peers,
    pub(super) without_return_path: &'a BTreeMap<SmolStr, (Family, u32)>,
    pub(super) adopted: &'a Adopted,
    pub(super) assignments: &'a mut Assignments,
    /// Whether the agent is choosing target nodes for the first time since it started, so that recent changes are unknown.
    pub(super) is_first: bool,
    pub(super) now: Instant,
}

/// Whether diverting a virtual server's new DSR flows from a node would also move that node's established sessions for good. True with
/// session affinity, and for UDP other than DNS, because their packets do not show whether a session is new.
fn has_hidden_sessions(((_, port, protocol), direct): (FrontKey, &Direct)) -> bool {
    direct.affinity > Some(0) || protocol == Protocol::Udp && (port, protocol) != DNS
}

impl Context<'_> {
    /// The liveness of a node's endpoints, for choosing DSR targets. With session affinity or non-DNS UDP, Suspect counts as Up, because a
    /// false alarm would move established sessions for good.
    fn liveness(&self, node: &str, server: (FrontKey, &Direct)) -> PeerState {
        match self.peers.get(node).map(|peer| peer.endpoints) {
            Some(PeerState::Suspect) if has_hidden_sessions(server) => PeerState::Up,
            state => state.unwrap_or_default(),
        }
    }

    /// Whether `node` is excluded as a DSR target because a healthier node has endpoints. The last nodes with endpoints are never excluded.
    fn is_excluded(&self, node: &str, server: (FrontKey, &Direct)) -> bool {
        let state = self.liveness(node, server);
        let is_better =
            |(other, weight): (&SmolStr, &u32)| *weight > 0 && self.liveness(other, server) < state;
        state != PeerState::Up && server.1.nodes.iter().any(is_better)
    }
}

/// Whether a virtual server must avoid a peer whose layer 2 path is in `state`.
fn is_broken(state: State, server: (FrontKey, &Direct)) -> bool {
    state == State::Failed || matches!(state, State::Lossy { .. }) && !has_hidden_sessions(server)
}

#[derive(Debug, Default)]
pub(super) struct Targets {
    weights: BTreeMap<SmolStr, u32>,
    by_address: bool,
    /// For each node, a hash of the local endpoints that its kernel is known to be programmed with.
    programmed: BTreeMap<SmolStr, u64>,
    /// The nodes whose endpoints changed while their agent was down, each with the time until which it keeps its UDP flows and affinities.
    outdated: BTreeMap<SmolStr, Instant>,
    /// For each node: the DSR client hash buckets that it used to serve, and a deadline. Until the deadline, the node is assumed to have
    /// flows in those buckets even if it reports none.
    former: BTreeMap<SmolStr, (Buckets, Instant)>,
    /// The nodes with endpoints that were unreachable when DSR targets were last chosen.
    unreachable: BTreeSet<SmolStr>,
    /// When the virtual server falls back from DSR to NAT because its DSR target nodes are overloaded.
    falls_back_at: Option<Instant>,
}

pub(super) struct Decision {
    pub(super) group: Group,
    /// The nodes that are excluded as DSR targets, each with the reason.
    pub(super) excluded: BTreeMap<SmolStr, Exclusion>,
    /// Whether the Service falls back from DSR to NAT, because the usable DSR target nodes would be overloaded.
    pub(super) falls_back: bool,
}

impl Targets {
    /// The next time at which the DSR targets must be chosen again: a node's grace period for old flows ends, or the
    /// fallback to NAT begins.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.former
            .values()
            .map(|(_, until)| *until)
            .chain(self.falls_back_at)
            .chain(self.outdated.values().copied())
            .filter(|until| *until > now)
            .min()
    }

    /// Why a peer with endpoints is not a DSR target. A peer whose agent is down stays a target while its kernel has the right endpoints.
    fn exclusion(
        &mut self,
        node: &SmolStr,
        (front, direct): (FrontKey, &Direct),
        lan: &Lan,
        cx: &Context<'_>,
    ) -> Option<Exclusion> {
        let server = (front, direct);
        let (known, has) = (
            self.programmed.remove(node),
            direct.endpoints.get(node).copied(),
        );
        let Some(why) = cx.lans.members.get(node) else {
            return Some(Exclusion::NoMember);
        };
        let Some(path) = cx.paths.get(lan.index, node) else {
            return why.or(Some(Exclusion::OtherLan));
        };
        let is_current = cx.lans.current.contains(node) || !path.returns_packets();
        let was_target = cx.is_first && cx.adopted.node((front, lan.index), path.mac()).0;
        let is_programmed = is_current || was_target || known == has;
        // Forget which endpoints a failed node had programmed: the node may reboot and return without any rules.
        let is_gone = path.state() == State::Failed
            || cx.liveness(node, server) == PeerState::Down && cx.is_excluded(node, server);
        if !is_gone && is_programmed {
            self.programmed.extend(has.map(|has| (node.clone(), has)));
        } else if !is_gone && known.is_some() {
            self.outdated
                .insert(node.clone(), cx.now + MAX_OUTDATED_TIME);
        }
        match path.state() {
            State::Failed if !lan.members.contains_key(node) => why.or(Some(Exclusion::OtherLan)),
            state if is_broken(state, server) => why.or(Some(Exclusion::Unanswered)),
            _ if cx.is_excluded(node, server) => Some(Exclusion::Silent),
            _ if cx.without_return_path.get(node) == Some(&(Family::of(front.0), lan.index)) => {
                Some(Exclusion::NoRouteToClients)
            }
            _ => (!is_programmed).then_some(Exclusion::Silent),
        }
    }

    /// Chooses the target nodes of a virtual server on `lan`. `leaving` has the nodes that recently had endpoints.
    pub(super) fn decide(
        &mut self,
        (front, direct): (FrontKey, &Direct),
        leaving: &BTreeSet<SmolStr>,
        lan: &Lan,
        cx: &mut Context<'_>,
    ) -> Decision {
        let server = (front, direct);
        let (mut weights, mut excluded, mut carried, mut missing) =
            (BTreeMap::new(), BTreeMap::new(), 0, 0);
        self.programmed
            .retain(|node, _| direct.nodes.get(node) > Some(&0));
        self.outdated.retain(|_, until| *until > cx.now);
        for (node, &weight) in direct.nodes.iter().filter(|(_, weight)| **weight > 0) {
            let state = cx.paths.get(lan.index, node).map(|path| path.state());
            if let Some(why) = (node != cx.me)
                .then(|| self.exclusion(node, server, lan, cx))
                .flatten()
            {
                excluded.insert(node.clone(), why);
                // A node that is down does not count towards the fallback from DSR to NAT, because NAT could not use its endpoints either.
                let is_down = why == Exclusion::Silent && state != Some(State::Works)
                    || matches!(state, Some(State::Lossy { .. }))
                    || cx.is_excluded(node, server);
                missing += if is_down { 0 } else { u64::from(weight) };
            } else {
                carried += u64::from(weight);
                if state != Some(State::Untried) {
                    weights.insert(node.clone(), weight);
                }
            }
        }
        // Never fall back from DSR to NAT with `externalTrafficPolicy: Local`: NAT would put the load on even fewer nodes.
        let is_unfair = !direct.is_local && (carried + missing) * 100 > carried * MAX_LOAD_PERCENT;
        let falls_back = self.falls_back(is_unfair, &excluded, cx.now);
        weights.retain(|_, _| !falls_back);
        let nodes = BTreeSet::from_iter(direct.nodes.keys().chain(leaving));
        if cx.is_first {
            self.restore_former(server, lan, cx);
        }
        self.remember(&weights, direct.affinity.is_some(), cx);
        self.remember_unreachable(server, cx);
        // Peers may disagree with this node about excluding a DSR target for the reasons below. Such a peer does not see that its clients
        // were reassigned, and does not report their flows. So remember the clients' former nodes while the exclusion lasts.
        let may_differ = excluded.values().any(|why| {
            matches!(
                why,
                Exclusion::Unanswered | Exclusion::NoRouteToClients | Exclusion::Silent
            )
        });
        self.former.retain(|node, (_, until)| {
            nodes.contains(node)
                && (*until > cx.now || may_differ || !cx.lans.current.contains(node))
        });
        let mut group = Group {
            targets: weights,
            mac: lan.mac,
            is_serving: direct.nodes.get(cx.me) > Some(&0),
            affinity: direct.affinity.map(remember),
            ..Group::default()
        };
        let reported = cx
            .lans
            .kept
            .iter()
            .filter(|(_, kept)| kept.servers & server_bit(front) != 0);
        let reported = BTreeMap::from_iter(reported.map(|(node, kept)| (node, kept.buckets)));
        for node in nodes.iter().chain(reported.keys()) {
            let has_endpoints = direct.nodes.get(*node) > Some(&0);
            if !has_endpoints && cx.liveness(node, server) == PeerState::Down {
                // Skip a Down node without endpoints. Packets of its connections then reach a live DSR target, which
                // resets the connections.
                continue;
            }
            // A UDP flow stays on a node only while that node has a serving endpoint.
            let serves = has_endpoints
                && (!excluded.contains_key(*node)
                    || self.outdated.contains_key(*node) && has_hidden_sessions(server));
            let Some(path) = cx
                .paths
                .get(lan.index, node)
                .filter(|_| serves || front.2 == Protocol::Tcp)
            else {
                continue;
            };
            let former = self.former.get(*node).map(|(buckets, _)| *buckets);
            let kept = former.unwrap_or_default() | reported.get(node).copied().unwrap_or_default();
            group.visits_all |= !path.returns_packets();
            group.others.insert(
                (*node).clone(),
                Other {
                    mac: path.mac(),
                    kept,
                    has_failed: is_broken(path.state(), server) || cx.is_excluded(node, server),
                    gets_no_syn: direct.affinity.is_some() && !serves,
                },
            );
        }
        let kept = group.others.values().flat_map(|other| other.kept.0);
        group.visits_all |= kept.map(u64::count_ones).sum::<u32>() > MAX_FORMER_TARGETS * BUCKETS;
        Decision {
            group,
            excluded,
            falls_back,
        }
    }

    /// Whether to fall back from DSR to NAT now. `is_unfair` means that the DSR target nodes are overloaded. The fallback is delayed if all
    /// `excluded` nodes may soon become targets.
    fn falls_back(
        &mut self,
        is_unfair: bool,
        excluded: &BTreeMap<SmolStr, Exclusion>,
        now: Instant,
    ) -> bool {
        if !is_unfair {
            self.falls_back_at = None;
            return false;
        }
        let is_lasting =
            |why: &Exclusion| matches!(why, Exclusion::Unsupported | Exclusion::NoMember);
        let delay = if excluded.values().any(is_lasting) {
            Duration::ZERO
        } else {
            MAX_UNFAIR_TIME
        };
        now >= *self.falls_back_at.get_or_insert(now + delay)
    }

    /// After an agent start, reconstructs which peers may still have a virtual server's DSR flows: the peers in the previous agent's
    /// nftables table, and the peers that took this node's share of the clients while it was away.
    fn restore_former(
        &mut self,
        (front, direct): (FrontKey, &Direct),
        lan: &Lan,
        cx: &mut Context<'_>,
    ) {
        let paths = cx
            .paths
            .iter()
            .filter(|(interface, ..)| *interface == lan.index);
        let mut others = BTreeMap::new();
        for (_, node, path) in paths {
            others.extend(
                direct
                    .nodes
                    .get_key_value(node)
                    .map(|(node, weight)| (node.clone(), *weight)),
            );
            self.add_former(
                node,
                cx.adopted.node((front, lan.index), path.mac()).1,
                cx.now,
            );
        }
        self.weights = others;
        self.by_address = direct.affinity.is_some();
    }

    fn remember(
        &mut self,
        weights: &BTreeMap<SmolStr, u32>,
        by_address: bool,
        cx: &mut Context<'_>,
    ) {
        let before = std::mem::replace(&mut self.weights, weights.clone());
        let is_rehashed = self.by_address != by_address;
        self.by_address = by_address;
        if is_rehashed || before != *weights {
            for (node, buckets) in cx.assignments.of(&before) {
                self.add_former(
                    node,
                    if is_rehashed { Buckets::ALL } else { *buckets },
                    cx.now,
                );
            }
        }
    }

    /// Marks unreachable nodes as former owners of all DSR hash buckets. A partitioned node may serve any client, and can report its flows
    /// only some time after it returns.
    fn remember_unreachable(&mut self, (front, direct): (FrontKey, &Direct), cx: &Context<'_>) {
        let before = std::mem::take(&mut self.unreachable);
        for node in direct.nodes.keys() {
            if cx.liveness(node, (front, direct)) != PeerState::Up {
                self.unreachable.insert(node.clone());
            }
            if self.unreachable.contains(node) || before.contains(node) {
                self.add_former(node, Buckets::ALL, cx.now);
            }
        }
    }

    fn add_former(&mut self, node: &SmolStr, buckets: Buckets, now: Instant) {
        let known = self
            .former
            .get(node)
            .map(|(known, _)| *known)
            .unwrap_or_default();
        self.former
            .insert(node.clone(), (known | buckets, now + MAX_REPORT_DELAY));
    }
}
