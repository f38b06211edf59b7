#![allow(clippy::unwrap_used, clippy::panic)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::{Buckets, Lan, Lans};
use ferrolb_api::hand_back::{Neighbour, Report, bucket};
use ferrolb_api::internal::{PeerState, Peers};
use proptest::prelude::*;

use super::desired::Desired;
use super::kept::Kept;
use super::neighbours::{BLOCKED_AFTER, Neighbours, REMOVED_AFTER};
use super::rules::{ADDRESS_SLOTS, BACK, BLOCKED, LAN_SLOTS};
use super::slots::MAX_REPORT_DELAY;
use crate::linux::Op;
use crate::linux::nft::Elements;
use crate::linux::nft::rule::{Key, Value};

mod repair;

const ADDRESS: IpAddr = ip(100);

const fn ip(last: u8) -> IpAddr {
    IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, last))
}

fn report(keeps: bool) -> Report {
    let mut buckets = Buckets::default();
    if keeps {
        buckets.insert(bucket(ADDRESS));
    }
    Report::Kept(buckets)
}

/// A node with one address and twelve neighbours.
struct Node {
    desired: Desired,
    neighbours: Neighbours,
    known: BTreeMap<IpAddr, Neighbour>,
    peers: Peers,
    kernel: Elements,
    returned: BTreeMap<IpAddr, u64>,
    now: Instant,
}

impl Node {
    fn new() -> Self {
        let mut node = Self {
            desired: Desired::default(),
            neighbours: Neighbours::default(),
            known: BTreeMap::new(),
            peers: Peers::new(),
            kernel: Desired::default().elements(),
            returned: BTreeMap::new(),
            now: Instant::now(),
        };
        (1..=12).for_each(|n| node.hear(n, report(false), true));
        node
    }

    fn hear(&mut self, n: u8, report: Report, is_alive: bool) {
        let neighbour = self.known.entry(ip(n)).or_default();
        neighbour.member = n.to_string().into();
        neighbour.mac = [n; 6];
        neighbour.interfaces = vec!["eth0".into()];
        neighbour.report = report;
        neighbour.is_alive = is_alive;
        self.apply_view();
    }

    /// A node whose neighbours have all returned a probe, some time after the start.
    fn settled() -> Self {
        let mut node = Self::new();
        assert_eq!(node.probe(3, true), 12);
        node.wait(MAX_REPORT_DELAY);
        node
    }

    fn set_state(&mut self, n: u8, state: PeerState) {
        self.peers.entry(n.to_string()).or_default().node = state;
        self.apply_view();
    }

    fn lan_slots(&self) -> usize {
        LAN_SLOTS.iter().map(|map| self.kernel[map].len()).sum()
    }

    fn apply_view(&mut self) {
        self.neighbours.set(self.known.clone(), &self.peers);
        self.desired.invalidate_all();
        self.sync();
    }

    fn move_to(&mut self, n: u8) {
        self.desired.set_owner(ADDRESS, Some(n.to_string().into()));
        self.sync();
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.desired.invalidate_expiring();
        self.sync();
    }

    /// Runs probe rounds without client traffic. Returns how many probes were sent.
    fn probe(&mut self, rounds: u32, are_returned: bool) -> usize {
        let mut sent = 0;
        for _ in 0..rounds {
            let counts = self.returned.clone();
            let send = |to, _: &Neighbour| {
                sent += 1;
                *self.returned.entry(to).or_default() += u64::from(are_returned);
            };
            if self
                .neighbours
                .probe(&counts, &BTreeSet::new(), send)
                .affects_table
            {
                self.desired.invalidate_all();
            }
            self.sync();
        }
        sent
    }

    fn restart(&mut self) {
        (self.desired, self.neighbours) = Desired::adopt(&self.kernel);
        self.kernel = self.desired.elements();
        self.known.clear();
        self.desired.invalidate_all();
        self.sync();
    }

    /// Applies the incremental operations, which must produce the full desired state.
    fn sync(&mut self) {
        let lan = Lan {
            name: "eth0".into(),
            is_primary: true,
            ..Lan::default()
        };
        let lans = Lans {
            interfaces: vec![lan],
            ..Lans::default()
        };
        for op in self.desired.renew(&self.neighbours, &lans, self.now) {
            match op {
                Op::DelElement(set, element) => {
                    assert!(self.kernel.get_mut(set).unwrap().remove(&element))
                }
                Op::AddElement(set, element) => {
                    let set = self.kernel.get_mut(set).unwrap();
                    assert!(set.iter().all(|other| other.key != element.key));
                    set.insert(element);
                }
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(self.kernel, self.desired.elements());
    }

    fn slots(&self) -> [Option<u8>; 8] {
        ADDRESS_SLOTS.map(|map| match self.kernel[map].first()?.value {
            Some(Value::Endpoint(IpAddr::V4(to), _)) => Some(to.octets()[3]),
            other => panic!("{other:?}"),
        })
    }

    fn asked(&self) -> Vec<u8> {
        self.slots().into_iter().flatten().collect()
    }
}

#[test]
fn a_vip_that_only_bgp_announces_is_never_handed_back() {
    let mut node = Node::settled();
    node.hear(1, report(true), true);
    node.desired.set_owner(ADDRESS, None);
    node.sync();
    assert!(!node.desired.needs_table());
    node.move_to(2);
    let slots = ADDRESS_SLOTS.iter().flat_map(|map| &node.kernel[map]);
    assert_eq!(slots.count(), 2);
}

#[test]
fn an_owner_is_asked_from_before_the_move_until_its_report_ends() {
    let mut node = Node::new();
    node.move_to(1);
    assert_eq!(node.asked(), [1]);
    node.move_to(2);
    node.move_to(0);
    assert_eq!(node.asked(), [2, 1]);
    node.hear(1, report(true), true);
    node.wait(MAX_REPORT_DELAY);
    assert_eq!(node.asked(), [1]);
    node.hear(1, Report::Starting, true);
    node.wait(MAX_REPORT_DELAY);
    assert_eq!(node.asked(), [1]);
    node.hear(1, report(false), true);
    node.wait(MAX_REPORT_DELAY);
    assert_eq!(node.asked(), [0; 0]);
}

#[test]
fn a_former_owner_without_an_agent_is_asked_while_its_kernel_answers() {
    let mut node = Node::settled();
    node.move_to(1);
    assert_eq!(node.probe(100, true), 0, "a quiet cluster sends no probe");
    node.hear(1, report(false), false);
    node.move_to(0);
    node.restart();
    node.move_to(0);
    node.wait(MAX_REPORT_DELAY * 100);
    node.probe(100, true);
    node.probe(REMOVED_AFTER, false);
    assert_eq!(node.asked(), [1]);
    node.probe(1, false);
    assert_eq!(node.asked(), [0; 0]);
    node.hear(1, report(true), true);
    assert_eq!(node.asked(), [1]);
}

#[test]
fn a_node_without_an_agent_counts_as_flushed_only_if_it_has_returned_probes_before() {
    for has_returned in [false, true] {
        let mut node = Node::new();
        node.hear(1, report(false), false);
        node.probe(1, has_returned);
        node.probe(2, false);
        assert_eq!(node.neighbours.flushed().count(), 0);
        node.probe(1, false);
        assert_eq!(node.neighbours.flushed().count(), usize::from(has_returned));
        node.hear(1, report(false), true);
        assert_eq!(node.neighbours.flushed().count(), 0);
    }
}

#[test]
fn a_suspect_former_owner_keeps_its_slot_and_a_down_one_loses_it() {
    let mut node = Node::settled();
    node.move_to(1);
    node.set_state(1, PeerState::Suspect);
    node.hear(1, report(false), false);
    node.move_to(0);
    node.probe(100, false);
    node.wait(MAX_REPORT_DELAY * 10);
    assert_eq!(node.asked(), [1]);
    node.set_state(1, PeerState::Down);
    assert_eq!((node.asked().len(), node.lan_slots()), (0, 0));
}

#[test]
fn lost_probes_cost_no_slot_and_block_a_vip_only_while_no_former_owner_is_suspect() {
    let mut node = Node::new();
    node.move_to(1);
    node.hear(2, report(true), true);
    node.probe(BLOCKED_AFTER + 1, false);
    assert_eq!(node.neighbours.blocked().count(), 12);
    node.probe(100, false);
    assert_eq!((node.asked(), node.kernel[BLOCKED].len()), (vec![2, 1], 1));
    node.set_state(1, PeerState::Suspect);
    assert!(node.kernel[BLOCKED].is_empty());
    node.probe(10, true);
    assert_eq!(node.neighbours.blocked().count(), 0);
}

#[test]
fn a_neighbour_that_starts_restarts_or_is_paused_is_not_blocked() {
    for (away, is_alive, state) in [
        (Report::Starting, true, PeerState::Up),
        (report(false), false, PeerState::Up),
        (report(false), true, PeerState::Suspect),
    ] {
        let mut node = Node::settled();
        node.hear(1, away, is_alive);
        node.set_state(1, state);
        node.probe(100, false);
        assert_eq!(node.neighbours.blocked().count(), 0);
        node.hear(1, report(false), true);
        node.set_state(1, PeerState::Up);
        node.probe(BLOCKED_AFTER, false);
        assert_eq!(node.neighbours.blocked().count(), 0);
        node.probe(1, false);
        assert_eq!(node.neighbours.blocked().count(), 1);
    }
}

#[test]
fn lan_slots_exist_only_shortly_after_nodes_were_out_of_touch() {
    let cut_off: fn(&mut Node) = |node| node.neighbours.mark_out_of_sync();
    let partition: fn(&mut Node) = |node| node.set_state(1, PeerState::Down);
    for (event, slots) in [(cut_off, 3), (partition, 1)] {
        let mut node = Node::settled();
        event(&mut node);
        node.set_state(1, PeerState::Up);
        node.probe(2, true);
        assert_eq!(node.lan_slots(), slots);
        node.wait(MAX_REPORT_DELAY);
        assert_eq!(node.lan_slots(), 0);
    }
}

#[test]
fn a_former_owner_is_followed_to_its_new_ip_and_mac() {
    let mut node = Node::settled();
    node.move_to(0);
    node.hear(1, report(true), true);
    let mut neighbour = node.known.remove(&ip(1)).unwrap();
    neighbour.mac = [50; 6];
    node.known.insert(ip(50), neighbour);
    node.apply_view();
    assert_eq!(node.asked(), [50]);
    let keys = Vec::from_iter(node.kernel[BACK].iter().flat_map(|e| e.key.parts()));
    assert!(keys.contains(&Key::Mac([50; 6])) && !keys.contains(&Key::Mac([1; 6])));
}

#[test]
fn a_node_with_a_second_speaker_reports_vips_that_it_never_owned() {
    let mut kept = Kept::new("a", Instant::now());
    let now = count(&mut kept, 0);
    kept.set_owner(ADDRESS, Some(&Some("b".into())), now);
    assert_eq!(kept.report(), report(false));
    kept.keep_all();
    assert_eq!(kept.report(), report(true));
}

#[test]
fn the_ninth_owner_replaces_the_first() {
    let mut node = Node::new();
    for n in 1..=9 {
        node.move_to(n);
        node.hear(n, report(true), true);
    }
    node.move_to(0);
    node.hear(10, report(true), true);
    assert_eq!(node.asked(), [8, 7, 6, 5, 4, 3, 2, 9]);
}

proptest! {
    #[test]
    fn a_neighbour_never_changes_its_slot(steps in prop::collection::vec((0..7, 1..=12_u8, any::<[bool; 2]>()), 0..30)) {
        let mut node = Node::new();
        for (kind, n, [a, b]) in steps {
            let before = node.slots();
            match kind {
                0 | 1 => node.move_to(n),
                2 | 3 => node.hear(n, report(a), b),
                4 => node.wait(Duration::from_secs(n.into())),
                5 => _ = node.probe(if a { 1 } else { n.into() }, a),
                _ => node.restart(),
            }
            for (old, new) in before.iter().zip(node.slots()) {
                prop_assert!(new.is_none() || *old == new || !before.contains(&new));
            }
        }
    }
}

/// Runs the next count.
fn count(kept: &mut Kept, connections: usize) -> Instant {
    let now = kept.next_count().unwrap();
    let found = kept
        .begin_count(now)
        .0
        .into_iter()
        .filter(|_| connections > 0);
    kept.end_count(&found.map(|address| (address, connections)).collect(), now);
    now
}

#[test]
fn a_former_address_is_reported_at_once_and_until_several_counts_find_nothing() {
    let mut kept = Kept::new("a", Instant::now());
    kept.set_owner(ADDRESS, Some(&Some("a".into())), Instant::now());
    assert_eq!(kept.report(), Report::Starting);
    let now = count(&mut kept, 7);
    assert_eq!((kept.report(), kept.next_count()), (report(false), None));
    kept.set_owner(ADDRESS, Some(&Some("b".into())), now);
    assert_eq!((kept.report(), kept.connections()), (report(true), None));
    for connections in [7, 0, 3, 0, 0, 0, 0] {
        count(&mut kept, connections);
        assert_eq!(
            (kept.report(), kept.connections()),
            (report(true), Some(connections))
        );
    }
    count(&mut kept, 0);
    assert_eq!((kept.report(), kept.next_count()), (report(false), None));
}

#[test]
fn a_new_agent_finds_the_connections_of_its_predecessor_unless_nobody_owns_the_address() {
    for (owner, connections, keeps) in [
        (Some("b"), 1, true),
        (Some("b"), 0, false),
        (None, 1, false),
    ] {
        let mut kept = Kept::new("a", Instant::now());
        kept.set_owner(ADDRESS, Some(&owner.map(Into::into)), Instant::now());
        for _ in 0..20 {
            if kept.next_count().is_some() {
                count(&mut kept, connections);
            }
        }
        assert_eq!(kept.report(), report(keeps), "{owner:?} {connections}");
    }
}
