#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::forwarding::{Buckets, Exclusion, KeptFlows, Lan, Lans};
use ferrolb_api::internal::PeerState::{Down, Suspect, Up};
use ferrolb_api::view::Protocol;
use smol_str::SmolStr;

use super::buckets::{bucket, owners, server_bit};
use super::desired::MAX_GROUPS;
use super::group::elements;
use super::kernel::ReturnRoute;
use super::kernel::records::Connections;
use super::paths::MAX_LOSSY_TIME;
use super::problem::problem;
use super::record::{Adopted, Record};
use super::review::{NewlyIdle, Review};
use super::rules::name;
use super::targets::{MAX_OUTDATED_TIME, MAX_REPORT_DELAY, MAX_UNFAIR_TIME};
use super::*;
use crate::linux::Op;
use crate::linux::conntrack::{Entry, Phase};
use crate::linux::nft::rule::{Key, Value};
use crate::losses::Replies;
use crate::plan::FrontKey;
use crate::plan::direct::Direct;
use crate::testing::peers;

mod repair;

const DRAIN: Duration = Duration::from_secs(30);

/// Assigns these weights to the nodes `a`, `b` and so on.
fn weights(all: &[u32]) -> BTreeMap<SmolStr, u32> {
    ('a'..)
        .map(|c| SmolStr::from_iter([c]))
        .zip(all.iter().copied())
        .collect()
}

fn mac(node: &str) -> [u8; 6] {
    [node.as_bytes()[0]; 6]
}

/// The LAN 192.0.2.0/24 as node `a` sees it, with `b`, `c` and `d`.
fn lans() -> Lans {
    let (others, subnet) = (
        ["b", "c", "d"].map(SmolStr::from),
        "192.0.2.0/24".parse().unwrap(),
    );
    let members = others
        .iter()
        .map(|node| (node.clone(), vec![mac(node)]))
        .collect();
    Lans {
        interfaces: vec![Lan {
            index: 2,
            mac: mac("a"),
            subnets: vec![subnet],
            members,
            ..Lan::default()
        }],
        subnets: [subnet].into(),
        members: others.clone().map(|node| (node, None)).into(),
        kept: others
            .clone()
            .map(|node| (node, KeptFlows::default()))
            .into(),
        current: others.into(),
        ..Lans::default()
    }
}

fn without_agent(mut lans: Lans, node: &str) -> Lans {
    lans.current.remove(node);
    lans.members.insert(node.into(), Some(Exclusion::Silent));
    lans
}

fn front(port: u16, protocol: Protocol, nodes: &[u32]) -> (FrontKey, Arc<Direct>) {
    let endpoints = weights(nodes)
        .into_iter()
        .map(|(node, count)| (node, count.into()))
        .collect();
    let direct = Direct {
        nodes: weights(nodes),
        endpoints,
        ..Direct::default()
    };
    (([192, 0, 2, 1].into(), port, protocol), direct.into())
}

fn web() -> ObjectKey {
    ObjectKey::new("default", "web")
}

/// Node `a` with one virtual server, and the members that return its probes.
struct Node {
    desired: Desired,
    protocol: Protocol,
    answering: &'static str,
    returned: BTreeMap<(u32, [u8; 6]), u64>,
    now: Instant,
}

impl Node {
    fn start(protocol: Protocol, lans: Lans, adopted: Adopted, nodes: &[u32]) -> Self {
        let mut node = Self {
            desired: Desired::new("a", DRAIN),
            protocol,
            answering: "bcd",
            returned: BTreeMap::new(),
            now: now(),
        };
        node.desired.adopt(adopted);
        node.desired.set_lans(Some(&lans.into()));
        node.set(nodes);
        node
    }

    /// A node that has run long enough for its former targets to expire.
    fn new(protocol: Protocol, nodes: &[u32]) -> Self {
        let mut node = Self::start(protocol, lans(), Adopted::default(), nodes);
        node.wait(MAX_REPORT_DELAY * 2);
        node
    }

    fn set(&mut self, nodes: &[u32]) {
        self.desired
            .set(&web(), &[front(80, self.protocol, nodes)], self.now);
        self.desired.renew(self.now);
    }

    fn hear(&mut self, lans: Lans) {
        self.desired.set_lans(Some(&lans.into()));
        self.desired.renew(self.now);
    }

    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.desired.paths().next_step().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            for (station, _) in self.desired.probe(&self.returned, self.now) {
                *self.returned.entry(station).or_default() +=
                    u64::from(self.answering.contains(char::from(station.1[0])));
            }
            self.desired.renew(self.now);
        }
        self.now = end;
        self.desired.renew(end);
    }

    fn targets(&self) -> String {
        self.desired.status(&web()).unwrap()[0]
            .targets
            .keys()
            .map(SmolStr::as_str)
            .collect()
    }

    /// The elements of a map: the last parts of their keys, and the nodes to which they lead.
    fn map(&self, name: &str) -> BTreeMap<Vec<Key>, char> {
        let all = elements(self.desired.servers().values().next().unwrap(), 1, "a").into_iter();
        let pair = |(_, element): crate::datapath::elements::Item| match element.value {
            Some(Value::Mac(mac)) => (element.key.parts().skip(1).collect(), mac[0].into()),
            other => panic!("{other:?}"),
        };
        all.filter(|(set, _)| *set == name).map(pair).collect()
    }

    /// For each bucket, the nodes searched for an unknown flow, in order. Failed nodes are in capitals.
    fn asked(&self) -> Vec<String> {
        let (working, failed) = (self.map(name::ASK), self.map(name::ASK_FAILED));
        let of = |bucket| {
            let next = |last: &char| {
                let key = vec![
                    Key::Number(bucket),
                    Key::Mac([last.to_ascii_lowercase() as u8; 6]),
                ];
                working
                    .get(&key)
                    .copied()
                    .or(failed.get(&key).map(char::to_ascii_uppercase))
            };
            let asked = String::from_iter(std::iter::successors(next(&'a'), next).take(9));
            assert!(asked.len() <= 3, "{asked}");
            asked
        };
        (0..1024).map(of).collect()
    }

    /// Whether clients' packets skip the search.
    fn is_settled(&self) -> bool {
        let all = elements(self.desired.servers().values().next().unwrap(), 1, "a");
        all.iter().any(|(set, _)| *set == name::SETTLED)
    }

    fn ways(&self) -> Vec<String> {
        BTreeSet::from_iter(self.asked()).into_iter().collect()
    }

    fn problem(&self) -> String {
        problem(&web(), &self.desired, true)
            .map(|problem| problem.message())
            .unwrap_or_default()
    }

    /// Writes the node's desired state to `record`, and returns the number of operations.
    fn write(&self, record: &mut Record) -> usize {
        let (server, group) = self.desired.servers().iter().next().unwrap();
        let (number, ops) = record.add_group(group, "a");
        ops.len()
            + record.set_server(*server, Some(number), false).len()
            + record
                .set_lans(self.desired.lans().unwrap(), self.desired.paths())
                .len()
    }
}

#[test]
fn a_client_cannot_be_answered_if_its_route_leaves_the_lan_and_only_loses_connections() {
    use Phase::{HalfOpen, Open, Unanswered};
    // The clients .1 and .2 are behind another interface, .3 and .4 behind one that fails rp_filter, and .9 on the LAN.
    let return_route = |_, client: IpAddr| match client.to_string().rsplit('.').next() {
        Some("9") => None,
        last => Some(ReturnRoute {
            interface: Some(if last < Some("3") { 3 } else { 4 }),
            fails_rp_filter: last >= Some("3"),
        }),
    };
    for (flows, expected) in [
        (&[(1, Some(HalfOpen)); 5][..], Some(1)),
        (&[(1, Some(HalfOpen)); 4], None),
        (&[(9, Some(HalfOpen)); 5], None),
        (&[(1, Some(Unanswered)); 5], None),
        (&[(1, None); 5], None),
        (&[(3, None)], Some(3)),
        (&[(3, None), (4, Some(Open))], None),
        (&[(3, None), (1, Some(Open)), (9, Some(Open))], Some(3)),
        (
            &[
                (1, Some(HalfOpen)),
                (1, Some(HalfOpen)),
                (1, Some(HalfOpen)),
                (1, Some(HalfOpen)),
                (1, Some(HalfOpen)),
                (2, Some(Open)),
            ],
            None,
        ),
    ] {
        let (client, server) = (
            |last| IpAddr::from([198, 51, 100, last]),
            front(80, Protocol::Tcp, &[]).0,
        );
        let all = (1..)
            .zip(flows)
            .map(|(port, (last, phase))| ((server, (client(*last), port).into()), *phase));
        let mut replies = Replies::default();
        let mut ask = || {
            replies.begin(all.clone().map(|(flow, _)| flow).collect());
            for ((front, client), phase) in all.clone() {
                if let Some(phase) = phase {
                    replies.add(&Entry::example(front, client, phase));
                }
            }
            replies.unanswerable(return_route)
        };
        assert_eq!(ask(), expected.map(client), "{flows:?}");
        let has_old_success = flows.iter().any(|(_, phase)| *phase == Some(Open));
        assert_eq!(
            ask().is_some(),
            expected.is_some() || has_old_success,
            "{flows:?}"
        );
    }
}

#[test]
fn a_member_that_cannot_answer_a_client_is_no_target_if_this_node_can() {
    let (mut node, mut lans) = (Node::new(Protocol::Tcp, &[1, 1, 1]), lans());
    lans.kept.get_mut("c").unwrap().unanswerable = Some([198, 51, 100, 1].into());
    node.hear(lans);
    for (interface, targets) in [(None, "abc"), (Some(3), "abc"), (Some(2), "ab")] {
        node.desired.set_client_routes(|_| interface);
        node.wait(MAX_REPORT_DELAY * 2);
        assert_eq!(node.targets(), targets);
    }
    assert!(node.problem().contains("cannot answer some clients"));
    assert!(
        node.ways().iter().any(|way| way.ends_with('c')),
        "its connections go on"
    );
}

#[test]
fn each_node_gets_its_share_of_the_buckets() {
    for all in [&[1][..], &[6, 4, 2], &[1; 25], &[u32::MAX, 0, u32::MAX, 1]] {
        let (targets, total) = (weights(all), all.iter().map(|w| f64::from(*w)).sum::<f64>());
        let owners = owners(&targets);
        assert_eq!(owners.len(), 1024);
        for (node, weight) in &targets {
            let has = owners.iter().filter(|owner| **owner == node).count();
            assert!(
                (has as f64 - 1024.0 * f64::from(*weight) / total).abs() < 1.0,
                "{all:?}: {node} has {has}"
            );
        }
    }
    assert!(owners(&weights(&[0])).is_empty());
}

#[test]
fn a_change_moves_few_more_buckets_than_it_must() {
    for (before, after, must) in [
        (&[1; 3][..], &[1; 4][..], 256),
        (&[1; 10], &[1; 9], 103),
        (&[6, 4, 2], &[6, 4, 3], 66),
    ] {
        let (before, after) = (weights(before), weights(after));
        let moved = owners(&before)
            .into_iter()
            .zip(owners(&after))
            .filter(|(a, b)| a != b)
            .count();
        assert!(moved < must + 64, "{after:?}: {moved}");
    }
}

#[test]
fn the_table_is_the_same_in_every_version() {
    let targets = weights(&[6, 4, 2]);
    let first = String::from_iter(owners(&targets).into_iter().take(32).map(SmolStr::as_str));
    assert_eq!(first, "abaacabaaabcabaaabacbbabcbcabcba");
}

#[test]
fn a_second_chance_asks_the_owner_and_then_only_former_owners_until_they_report_no_flow() {
    let mut node = Node::new(Protocol::Tcp, &[0, 1, 1, 0]);
    assert_eq!(node.ways(), [""]);
    node.set(&[0, 1, 0, 0]);
    let former = weights(&[0, 1, 1]);
    assert!(
        node.asked()
            .iter()
            .zip(owners(&former))
            .all(|(asked, was)| asked == if was == "c" { "bc" } else { "" })
    );
    let mut lans = lans();
    let kept = lans.kept.get_mut("c").unwrap();
    kept.servers = server_bit(front(80, Protocol::Tcp, &[]).0);
    kept.buckets.insert(7);
    node.hear(lans.clone());
    node.wait(MAX_REPORT_DELAY);
    assert!(
        node.asked()
            .iter()
            .enumerate()
            .all(|(bucket, asked)| asked == if bucket == 7 { "bc" } else { "" })
    );
    lans.kept.get_mut("c").unwrap().servers ^= u64::MAX;
    node.hear(lans);
    assert_eq!(
        (node.ways(), node.desired.next_deadline()),
        (vec![String::new()], None)
    );
}

#[test]
fn a_node_without_its_agent_stays_a_target_until_its_endpoints_change_and_is_asked_until_it_reports()
 {
    let mut node = Node::new(Protocol::Tcp, &[0, 1, 5]);
    node.hear(without_agent(lans(), "b"));
    node.wait(DRAIN);
    assert_eq!(
        (node.targets(), node.ways()),
        ("bc".to_owned(), vec![String::new()])
    );
    node.set(&[0, 2, 5]);
    node.set(&[0, 1, 5]);
    node.wait(MAX_REPORT_DELAY * 2);
    assert_eq!(node.targets(), "c");
    assert_eq!(node.ways(), ["", "cb"]);
    node.hear(lans());
    assert_eq!(node.targets(), "bc");
}

#[test]
fn a_node_is_a_target_only_while_it_returns_probes_and_then_gets_only_unknown_segments() {
    for (protocol, ways) in [(Protocol::Tcp, &["", "bC"][..]), (Protocol::Udp, &[""])] {
        let mut node = Node::start(protocol, lans(), Adopted::default(), &[0, 2, 1]);
        assert_eq!((node.targets(), node.problem()), Default::default());
        node.wait(MAX_REPORT_DELAY * 2);
        node.answering = "bd";
        node.wait(Duration::from_millis(1600));
        assert_eq!(node.targets() == "b", protocol == Protocol::Tcp);
        node.wait(MAX_LOSSY_TIME + Duration::from_secs(1));
        assert_eq!(node.targets(), "b");
        assert_eq!(node.ways(), ways);
        assert!(
            node.problem().contains("does not return probes"),
            "{}",
            node.problem()
        );
        node.answering = "bcd";
        node.wait(Duration::from_secs(2));
        assert_eq!(
            (node.targets(), node.problem()),
            ("bc".to_owned(), String::new())
        );
    }
}

#[test]
fn a_node_beyond_a_split_is_asked_about_all_buckets_until_it_has_had_time_to_report() {
    let mut node = Node::new(Protocol::Tcp, &[0, 1, 1]);
    node.desired.set_peers(&peers("c", Down));
    node.wait(MAX_REPORT_DELAY * 5 / 3);
    assert_eq!(node.ways(), ["bC"]);
    node.desired.set_peers(&peers("c", Up));
    node.wait(MAX_REPORT_DELAY * 2 / 3);
    assert_eq!(node.ways(), ["bc", "cb"]);
    node.wait(MAX_REPORT_DELAY);
    assert_eq!(node.ways(), [""]);
}

#[test]
fn targets_that_would_get_half_as_much_again_fall_back_to_nat_unless_the_others_are_down() {
    let mut lans = lans();
    lans.interfaces[0].members.remove("b");
    lans.members
        .insert("c".into(), Some(Exclusion::Unsupported));
    let mut node = Node::start(
        Protocol::Tcp,
        without_agent(lans, "d"),
        Adopted::default(),
        &[6, 1, 1, 9, 1],
    );
    node.answering = "";
    node.wait(DRAIN);
    assert_eq!(
        (
            node.targets(),
            node.problem(),
            node.desired.unsteered().len()
        ),
        ("a".to_owned(), String::new(), 0)
    );
    assert!(
        problem(&web(), &node.desired, false)
            .unwrap()
            .message()
            .contains("nft_fwd_netdev")
    );
    node.set(&[5, 1, 1, 9, 1]);
    assert_eq!(
        (node.targets(), node.desired.unsteered().len()),
        (String::new(), 1)
    );
    for part in [
        "192.0.2.1:80 is served with nat",
        "is not on the LAN",
        "older version",
        "is down",
        "1 more",
    ] {
        assert!(node.problem().contains(part), "{}", node.problem());
    }
    let (key, direct) = front(80, Protocol::Tcp, &[1, 9]);
    node.desired.set(
        &web(),
        &[(
            key,
            Direct {
                is_local: true,
                ..Direct::clone(&direct)
            }
            .into(),
        )],
        node.now,
    );
    node.wait(Duration::ZERO);
    assert_eq!(
        (node.targets(), node.desired.unsteered().len()),
        ("a".to_owned(), 0)
    );
}

#[test]
fn a_target_that_is_missing_for_a_moment_causes_no_fall_back() {
    let mut node = Node::new(Protocol::Tcp, &[1, 3]);
    node.answering = "cd";
    node.wait(Duration::from_millis(1600));
    assert_eq!(node.targets(), "a");
    node.wait(MAX_LOSSY_TIME);
    assert!(node.desired.unsteered().is_empty());
    node.wait(MAX_UNFAIR_TIME * 2);
    assert_eq!(node.desired.unsteered().len(), 1);
}

#[test]
fn a_client_with_affinity_does_not_connect_to_a_node_that_is_no_target_any_more() {
    let mut node = Node::new(Protocol::Tcp, &[0, 1, 5]);
    for (pods, ways) in [(1, &["bc", "cb"][..]), (2, &["cB"]), (0, &["cB"])] {
        let (key, mut direct) = front(80, Protocol::Tcp, &[0, pods, 5]);
        Arc::make_mut(&mut direct).affinity = Some(60);
        node.desired.set(&web(), &[(key, direct)], node.now);
        node.hear(without_agent(lans(), "b"));
        node.wait(MAX_OUTDATED_TIME);
        assert_eq!(node.ways(), ways);
    }
}

#[test]
fn beside_a_member_with_steering_1_a_second_chance_visits_all_nodes_for_their_grace_period() {
    let (mut node, mut lans) = (Node::new(Protocol::Tcp, &[1, 0, 1, 1]), lans());
    let visited = |node: &Node| {
        [name::FIRST, name::NEXT, name::SILENT].map(|map| node.map(map).into_values().next())
    };
    assert_eq!(visited(&node), [None, Some('b'), None]);
    lans.kept.remove("c");
    node.hear(lans.clone());
    node.set(&[1, 0, 1]);
    assert_eq!(
        (visited(&node), node.ways()),
        ([Some('b'), Some('b'), None], vec![String::new()])
    );
    node.hear(without_agent(lans, "c"));
    assert_eq!(
        (visited(&node)[2], node.targets()),
        (Some('c'), "a".to_owned())
    );
    node.set(&[1]);
    node.wait(DRAIN);
    assert_eq!(visited(&node), [None; 3]);
}

#[test]
fn the_map_of_ttls_only_lowers_and_gives_no_mark_of_a_second_chance() {
    let ops = Record::default().set_lans(&Lans::default(), &Default::default());
    assert_eq!(ops.len(), 253);
    for op in ops {
        let Op::AddElement(name::LOWER_TTL, element) = op else {
            panic!("{op:?}")
        };
        let (Some(Key::Ttl(from)), Some(Value::Ttl(to))) =
            (element.key.parts().next(), element.value)
        else {
            panic!("{element:?}")
        };
        assert!(to < from && matches!(to, 2..=5 | 10..), "{from}: {to}");
    }
}

#[test]
fn a_service_beyond_the_limit_of_groups_is_steered_as_soon_as_there_is_room() {
    let (mut node, many) = (
        Node::new(Protocol::Tcp, &[1, 1]),
        ObjectKey::new("default", "many"),
    );
    let fronts = Vec::from_iter(
        (0..MAX_GROUPS as u16).map(|n| front(1000 + n, Protocol::Tcp, &[1, 2 + u32::from(n)])),
    );
    node.desired.set(&many, &fronts, node.now);
    node.desired.renew(node.now);
    assert!(
        problem(&many, &node.desired, true)
            .unwrap()
            .message()
            .contains("512")
    );
    node.desired.set(&web(), &[], node.now);
    node.desired.renew(node.now);
    assert_eq!(problem(&many, &node.desired, true), None);
}

#[test]
fn an_agent_that_starts_alone_keeps_the_targets_and_the_former_ones_that_it_finds() {
    let (mut before, mut record) = (Node::new(Protocol::Tcp, &[1, 4, 1, 1]), Record::default());
    before.set(&[1, 4, 1, 0]);
    assert!(before.write(&mut record) > 512);
    let mut unheard = ["b", "c", "d"].into_iter().fold(lans(), without_agent);
    (unheard.kept, unheard.interfaces[0].members) = Default::default();
    let mut node = Node::start(
        Protocol::Tcp,
        unheard,
        Adopted::new(record.held().clone()),
        &[1, 4, 1, 1],
    );
    assert_eq!(node.targets(), "abc");
    assert!(
        before
            .asked()
            .iter()
            .zip(node.asked())
            .all(|(before, now)| before.chars().all(|asked| now.contains(asked)))
    );
    node.set(&[1, 4, 1, 0]);
    node.hear(lans());
    node.wait(MAX_REPORT_DELAY);
    let mut record = Record::default();
    Node::new(Protocol::Tcp, &[1, 4, 1, 0]).write(&mut record);
    let mut record = Record::from(record.held().clone());
    assert_eq!(
        (node.write(&mut record), record.unused_groups()),
        (0, Vec::new())
    );
    node.set(&[1, 1]);
    node.write(&mut record);
    record.set_server(*node.desired.servers().keys().next().unwrap(), None, false);
    record
        .unused_groups()
        .into_iter()
        .for_each(|number| _ = record.remove_group(number));
    record.remove_unused_addresses();
    let left = record
        .held()
        .elements
        .iter()
        .filter(|(_, all)| !all.is_empty())
        .map(|(name, _)| *name);
    assert_eq!(
        Vec::from_iter(left),
        [
            name::LOWER_TTL,
            name::MEMBERS,
            name::OUTPUT,
            name::OWN,
            name::PATHS
        ]
    );
}

#[test]
fn a_record_lasts_as_long_as_conntrack_has_its_connection() {
    let (server, _) = front(80, Protocol::Tcp, &[]);
    let [own, open, half, ended, idle, extended] =
        [1, 2, 3, 4, 5, 6].map(|port| (server, ([198, 51, 100, 1], port).into()));
    let of_a_pod = (server, ([10, 244, 0, 9], 7).into());
    let buckets = |all: &[(FrontKey, std::net::SocketAddr)]| {
        let mut buckets = Buckets::default();
        all.iter()
            .for_each(|(_, client)| buckets.insert(bucket(client.ip(), Some(client.port()))));
        buckets
    };
    let owned = [(server, (buckets(&[own, idle, extended]), false))].into();
    let (mut review, timeout) = (Review::default(), 86_400);
    let newly_idle = NewlyIdle::new(timeout, Some(Duration::from_secs(700)));
    for ((front, client), phase, silent_seconds) in [
        (own, Phase::Open, 0),
        (open, Phase::Open, 599),
        (idle, Phase::Open, 599 + 700),
        (extended, Phase::Open, 2000),
        (half, Phase::HalfClosed, 0),
        (ended, Phase::Ended, 0),
        (of_a_pod, Phase::Open, 700),
    ] {
        let mut entry = Entry::example(front, client, phase);
        entry.expires = timeout - silent_seconds;
        review.add(&entry, &owned, Some(&newly_idle), |client| {
            client != of_a_pod.1.ip()
        });
    }
    let only = |connection| {
        let mut all = Connections::default();
        all.push(connection);
        all
    };
    assert_eq!(
        review.changes().map(|(.., connections)| connections),
        [ended, ended, half, idle].map(only).each_ref()
    );
    assert_eq!(
        review.kept(),
        KeptFlows {
            servers: server_bit(server),
            buckets: buckets(&[open, half]),
            unanswerable: None
        }
    );
}

#[test]
fn a_suspect_target_loses_only_the_new_flows_that_cannot_be_sessions() {
    for (port, protocol, affinity, targets) in [
        (80, Protocol::Tcp, None, "b"),
        (53, Protocol::Udp, None, "b"),
        (80, Protocol::Udp, None, "bc"),
        (80, Protocol::Tcp, Some(60), "bc"),
    ] {
        let mut node = Node::new(protocol, &[0, 1, 1]);
        let (key, mut direct) = front(port, protocol, &[0, 1, 1]);
        Arc::make_mut(&mut direct).affinity = affinity;
        node.desired.set(&web(), &[(key, direct)], node.now);
        node.wait(Duration::ZERO);
        node.hear(without_agent(lans(), "c"));
        for (state, answering, targets) in [
            (Suspect, "bd", targets),
            (Up, "bcd", "bc"),
            (Down, "bcd", "b"),
        ] {
            node.answering = answering;
            node.desired.set_peers(&peers("c", state));
            node.wait(MAX_LOSSY_TIME * 2);
            assert_eq!(node.targets(), targets, "{port}/{protocol} {state:?}");
        }
    }
}

#[test]
fn udp_flows_survive_a_change_of_endpoints_during_an_agent_restart() {
    let mut node = Node::new(Protocol::Udp, &[0, 1, 5]);
    node.hear(without_agent(lans(), "b"));
    node.set(&[0, 2, 5]);
    node.wait(Duration::from_secs(4));
    assert_eq!(node.ways(), ["", "cb"]);
    node.wait(MAX_OUTDATED_TIME);
    assert_eq!(node.ways(), [""]);
}

#[test]
fn only_a_probe_that_was_sent_to_a_suspect_peer_is_reported_as_returned() {
    let mut node = Node::new(Protocol::Tcp, &[0, 1, 1]);
    for (state, answering, is_reported) in [
        (Suspect, "bd", false),
        (Suspect, "bcd", true),
        (Up, "bcd", false),
    ] {
        node.answering = answering;
        node.desired.set_peers(&peers("c", state));
        node.wait(Duration::from_secs(2));
        let returned = node.desired.take_returned();
        assert!(returned.iter().all(|node| node == "c"));
        assert_eq!(!returned.is_empty(), is_reported, "{state:?} {answering}");
    }
}

#[test]
fn steering_follows_a_new_mac_address() {
    let (mut node, mut lans) = (Node::new(Protocol::Udp, &[0, 0, 1]), lans());
    lans.interfaces[0]
        .members
        .insert("c".into(), vec![mac("x")]);
    node.answering = "bdx";
    node.hear(lans);
    node.wait(MAX_LOSSY_TIME * 2);
    assert_eq!(
        BTreeSet::from_iter(node.map(name::BUCKETS).into_values()),
        ['x'].into()
    );
}

#[test]
fn packets_skip_the_search_only_without_former_targets_affinity_and_steering_1() {
    let mut node = Node::new(Protocol::Tcp, &[0, 1, 1]);
    assert!(node.is_settled());
    node.set(&[0, 1]);
    assert!(!node.is_settled());
    node.wait(MAX_REPORT_DELAY);
    assert!(node.is_settled());

    let (key, mut direct) = front(80, Protocol::Tcp, &[0, 1]);
    Arc::make_mut(&mut direct).affinity = Some(60);
    node.desired.set(&web(), &[(key, direct)], node.now);
    node.wait(MAX_REPORT_DELAY * 2);
    assert!(!node.is_settled());

    let (mut node, mut lans) = (Node::new(Protocol::Tcp, &[0, 1]), lans());
    lans.kept.remove("b");
    node.hear(lans);
    assert!(!node.is_settled());
}
