#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::forwarding::{Exclusion, Lan, Lans};
use ferrolb_api::view::Protocol;
use smol_str::SmolStr;

use super::buckets::owners;
use super::desired::{MAX_GROUPS, MAX_RECORD_AGE, Phase};
use super::group::Group;
use super::problem::problem;
use super::record::Record;
use super::*;
use crate::kernel::Op;
use crate::kernel::rule::{Key, Value};
use crate::kernel::table::direct::name;
use crate::plan::FrontKey;
use crate::plan::direct::Direct;

const DRAIN: Duration = Duration::from_secs(30);

/// Nodes `a`, `b` and so on.
fn weights(all: &[u32]) -> BTreeMap<SmolStr, u32> {
    ('a'..)
        .map(|c| SmolStr::from_iter([c]))
        .zip(all.iter().copied())
        .collect()
}

fn mac(node: &str) -> [u8; 6] {
    [node.as_bytes()[0]; 6]
}

/// Four members on 192.0.2.0/24.
fn lans(me: &str) -> Lans {
    let others = ["a", "b", "c", "d"].into_iter().filter(|node| *node != me);
    let subnet = "192.0.2.0/24".parse().unwrap();
    Lans {
        interfaces: vec![Lan {
            index: 2,
            subnets: vec![subnet],
            members: others
                .clone()
                .map(|node| (node.into(), vec![mac(node)]))
                .collect(),
            ..Lan::default()
        }],
        subnets: [subnet].into(),
        members: others.map(|node| (node.into(), None)).collect(),
        is_direct_by_default: false,
    }
}

fn front(port: u16, nodes: &[u32]) -> (FrontKey, Arc<Direct>) {
    let direct = Direct {
        nodes: weights(nodes),
        ..Direct::default()
    };
    (([192, 0, 2, 1].into(), port, Protocol::Tcp), direct.into())
}

fn web() -> ObjectKey {
    ObjectKey::new("default", "web")
}

fn desired(me: &str, lans: Lans, nodes: &[u32]) -> Desired {
    let mut desired = Desired::new(me, DRAIN);
    desired.set_lans(Some(&lans.into()));
    desired.set(&web(), &[front(80, nodes)], now());
    desired.renew(now());
    desired
}

fn group(desired: &Desired) -> &Arc<Group> {
    &desired.servers().values().next().unwrap().0
}

/// The node to which a map leads.
fn node_in(map: &str, desired: &Desired) -> Option<char> {
    let elements = group(desired).elements(1, desired.me());
    match elements.into_iter().find(|(set, _)| *set == map)?.1.value {
        Some(Value::Mac(mac)) => Some(mac[0].into()),
        other => panic!("{other:?}"),
    }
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
fn a_second_chance_goes_to_greater_names_and_includes_nodes_without_ready_endpoints() {
    for (me, first, next) in [
        ("a", 'b', Some('b')),
        ("b", 'a', Some('c')),
        ("c", 'a', None),
        ("d", 'a', None),
    ] {
        let desired = desired(me, lans(me), &[1, 0, 1]);
        assert_eq!(
            [name::FIRST, name::NEXT].map(|map| node_in(map, &desired)),
            [Some(first), next],
            "{me}"
        );
    }
}

#[test]
fn a_datagram_visits_only_targets() {
    let (mut desired, ((addr, port, _), direct)) =
        (desired("a", lans("a"), &[]), front(53, &[1, 0, 1]));
    desired.set(&web(), &[((addr, port, Protocol::Udp), direct)], now());
    desired.renew(now());
    assert_eq!(
        [name::FIRST, name::NEXT].map(|map| node_in(map, &desired)),
        [Some('c'); 2]
    );
}

#[test]
fn the_map_of_ttls_only_lowers() {
    let pairs = Record::default()
        .set_lans(&Lans::default())
        .into_iter()
        .map(|op| match op {
            Op::AddElement(name::LOWER_TTL, element) => (element.key.parts().next(), element.value),
            other => panic!("{other:?}"),
        });
    assert!(pairs.eq((9..=255).map(|ttl| (Some(Key::Ttl(ttl)), Some(Value::Ttl(ttl - 1))))));
}

#[test]
fn a_node_whose_endpoints_have_left_gets_second_chances_for_the_grace_period() {
    let (mut desired, start) = (desired("a", lans("a"), &[1, 1]), now());
    desired.set(&web(), &[front(80, &[1])], start);
    desired.renew(start);
    assert_eq!(
        [name::FIRST, name::BUCKETS].map(|map| node_in(map, &desired)),
        [Some('b'), None]
    );
    assert_eq!(desired.next_deadline(), Some(start + DRAIN));
    desired.renew(start + DRAIN);
    assert_eq!(node_in(name::FIRST, &desired), None);
}

#[test]
fn new_connections_visit_all_nodes_while_a_former_target_may_have_records() {
    let (mut desired, start) = (desired("a", lans("a"), &[1, 1]), now());
    for (nodes, after, phase) in [
        (&[1, 1][..], Duration::ZERO, Phase::Steady),
        (&[1, 1, 0], Duration::ZERO, Phase::Steady),
        (&[0, 0, 0], Duration::ZERO, Phase::Steady),
        (&[1, 2, 0], DRAIN, Phase::Changed),
        (&[1, 2, 0], MAX_RECORD_AGE, Phase::Changed),
        (&[1, 2, 0], MAX_RECORD_AGE + DRAIN, Phase::Steady),
    ] {
        desired.set(&web(), &[front(80, nodes)], start + after);
        desired.renew(start + after);
        assert_eq!(
            desired.servers().values().next().unwrap().1,
            phase,
            "{nodes:?}, {after:?}"
        );
    }
    assert_eq!(desired.next_deadline(), None);
}

#[test]
fn nodes_that_cannot_take_part_are_no_targets_and_the_status_says_why() {
    let mut lans = lans("a");
    lans.interfaces[0].members.remove("b");
    lans.members
        .insert("c".into(), Some(Exclusion::Unsupported));
    lans.members.insert("d".into(), Some(Exclusion::Silent));
    let alone = desired("a", lans.clone(), &[1; 5]);
    assert_eq!(alone.status(&web()).unwrap()[0].targets, weights(&[1]));
    assert_eq!(
        [name::FIRST, name::SILENT].map(|map| node_in(map, &alone)),
        [None, Some('d')]
    );
    assert_eq!(problem(&web(), &alone, true), None);
    assert!(
        problem(&web(), &alone, false)
            .unwrap()
            .message()
            .contains("nft_fwd_netdev")
    );
    let said = problem(&web(), &desired("a", lans, &[0, 1, 1, 1, 1]), true)
        .unwrap()
        .message();
    for part in [
        "192.0.2.1:80",
        "is not on the LAN",
        "older version",
        "is down",
        "1 more",
    ] {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn a_service_beyond_the_limit_of_groups_is_steered_as_soon_as_there_is_room() {
    let (mut desired, many) = (
        desired("a", lans("a"), &[1, 1]),
        ObjectKey::new("default", "many"),
    );
    let fronts =
        Vec::from_iter((0..MAX_GROUPS as u16).map(|n| front(1000 + n, &[1, 2 + u32::from(n)])));
    desired.set(&many, &fronts, now());
    desired.renew(now());
    assert!(
        problem(&many, &desired, true)
            .unwrap()
            .message()
            .contains("512")
    );
    desired.set(&web(), &[], now());
    desired.renew(now());
    assert_eq!(problem(&many, &desired, true), None);
}

#[test]
fn a_restart_writes_nothing_and_what_is_unused_is_removed() {
    let (desired, mut record) = (desired("a", lans("a"), &[1, 1]), Record::default());
    let server = *desired.servers().keys().next().unwrap();
    let write = |record: &mut Record| {
        let (number, ops) = record.add_group(group(&desired), "a");
        ops.len()
            + record
                .set_server(server, Some(number), Phase::Changed)
                .len()
    };
    assert!(write(&mut record) > 512);
    let mut record = Record::new(record.held().clone());
    assert_eq!(
        (write(&mut record), record.unused_groups()),
        (0, Vec::new())
    );
    record.set_server(server, None, Phase::Steady);
    record.remove_group(record.unused_groups()[0]);
    record.remove_unused_addresses();
    assert!(record.held().elements.values().all(BTreeSet::is_empty));
}
