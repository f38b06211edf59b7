#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use ferrolb_api::forwarding::Forwarding;
use ferrolb_api::forwarding::KeptFlows;
use ferrolb_host::Mac;

use super::frame::{Hello, Kind, Sealer};
use super::link_state::{Adjacency, LinkState, Reachability, Steering, Update};
use super::network::{Network, Port, ROUND};
use crate::ownership::message::{MAX_OPAQUE, NodeName};
use crate::ownership::wire::key::Key;
use crate::ownership::wire::keys::Keys;
use crate::ownership::wire::session::Sessions;
use crate::problem::Problem;
use crate::snapshot::Note;

const ADDRESS: &str = "192.0.2.200";
const SEEDS: std::ops::Range<u64> = 0..20;

/// The members talk on LAN 0, and the clients are on LAN 1. The first `numbered` nodes have an address there.
fn two_lans(count: usize, numbered: usize, seed: u64) -> Network {
    let address = |n: usize| {
        if n < numbered {
            format!("192.0.2.{}/24", n + 1)
        } else {
            String::new()
        }
    };
    let addresses: Vec<_> = (0..count)
        .map(|n| (format!("10.0.0.{}/16", n + 1), address(n)))
        .collect();
    let links: Vec<_> = addresses
        .iter()
        .map(|(a, b)| [(0, &**a), (1, &**b)])
        .collect();
    Network::new(&Vec::from_iter(links.iter().map(|l| &l[..])), seed)
}

fn drop_hellos(network: &mut Network) {
    let ports = network.nodes.iter_mut().flat_map(|node| &mut node.ports);
    ports.for_each(|port| port.passes_hellos = false);
}

fn problems(network: &Network, node: usize) -> Vec<&'static str> {
    network
        .report(node)
        .problems
        .iter()
        .map(Problem::name)
        .collect()
}

fn may_have_lost(network: &Network, node: usize) -> Vec<String> {
    let topology = network.discovery(node).topology();
    let lost = topology.may_have_lost(ADDRESS.parse().unwrap(), None);
    lost.into_iter().map(ToString::to_string).collect()
}

type Fault = fn(&mut Port);

/// What a port with a carrier may do wrong.
const FAULTS: [(&str, Fault); 4] = [
    ("no VLAN", |port| port.lan = None),
    ("the VLAN of the members", |port| port.lan = Some(0)),
    ("sends nothing", |port| port.sends = false),
    ("receives nothing", |port| port.receives = false),
];

fn repair(port: &mut Port) {
    (port.lan, port.sends, port.receives) = (Some(1), true, true);
}

#[test]
fn a_node_behind_a_router_is_not_eligible_even_if_no_other_is() {
    for has_hellos in [true, false] {
        let nodes: [&[_]; 3] = [
            &[(0, "192.0.2.1/24")],
            &[(0, "192.0.2.2/24")],
            &[(1, "198.51.100.3/24")],
        ];
        let mut network = Network::new(&nodes, 0);
        if !has_hellos {
            drop_hellos(&mut network);
        }
        network.watch(20, |network| {
            assert_eq!(network.eligible(ADDRESS), [0, 1]);
            assert_eq!(network.eligible("198.51.100.200"), [2]);
            assert_eq!(
                network.eligible("203.0.113.1"),
                [0, 1, 2],
                "nobody has its subnet"
            );
        });
        (network.nodes[0].is_alive, network.nodes[1].is_alive) = (false, false);
        network.run(30);
        assert_eq!(network.eligible(ADDRESS), [0; 0]);
    }
}

#[test]
fn packets_are_steered_only_to_interfaces_that_work_on_the_lan_of_the_address() {
    for has_hellos in [true, false] {
        let nodes: [&[_]; 4] = [
            &[(0, "10.0.0.1/16"), (1, "192.0.2.1/24")],
            &[(0, "10.0.0.2/16"), (1, "192.0.2.2/24")],
            &[(0, "10.0.0.3/16"), (1, "192.0.2.3/24")],
            &[(0, "10.0.0.4/16")],
        ];
        let mut network = Network::new(&nodes, 0);
        if !has_hellos {
            drop_hellos(&mut network);
        }
        for reached in [&[1, 2][..], &[1]] {
            network.run(10);
            let lans = network.discovery(0).lans();
            let macs = lans
                .of(ADDRESS.parse().unwrap())
                .flat_map(|lan| lan.members.values().flatten().copied());
            let expected = reached
                .iter()
                .map(|&node: &usize| network.nodes[node].ports[1].link.mac.0);
            assert!(macs.eq(expected), "{has_hellos}, {reached:?}: {lans:?}");
            network.nodes[2].ports[1].lan = None;
        }
    }
}

#[test]
fn an_interface_without_an_address_is_on_the_lan_of_a_member_that_has_one() {
    for (seed, has_hellos) in SEEDS.flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut network = two_lans(3, 1, seed);
        if !has_hellos {
            drop_hellos(&mut network);
        }
        let only_there = |network: &Network| {
            for node in 1..3 {
                assert_eq!(
                    network.interfaces(node, ADDRESS),
                    [1],
                    "seed {seed}, {has_hellos}"
                );
            }
        };
        network.watch(15, only_there);
        network.start(1);
        network.watch(15, only_there);
        network.nodes[0].is_alive = false;
        network.watch(30, only_there);
    }
}

#[test]
fn an_interface_that_is_cut_off_is_left_out_within_seven_rounds_and_is_back_within_one() {
    for (seed, (what, fault)) in SEEDS.flat_map(|seed| FAULTS.map(|fault| (seed, fault))) {
        for (count, has_hellos) in [(2, true), (3, true), (5, true), (2, false), (3, false)] {
            let case = format!("{what}, {count} nodes, hellos: {has_hellos}, seed {seed}");
            let mut network = two_lans(count, count, seed);
            // Two nodes need a third party.
            network
                .hosts
                .extend((count == 2).then_some((1, [192, 0, 2, 100].into())));
            if !has_hellos {
                drop_hellos(&mut network);
            }
            if seed % 2 == 1 && has_hellos {
                // The two interfaces are VLANs of one.
                for node in &mut network.nodes {
                    node.ports[1].link.mac = node.ports[0].link.mac;
                }
            }
            // The fault may be there from the start.
            network.run(seed as u32 % 5);
            let faulty = network.rng.below(count);
            fault(&mut network.nodes[faulty].ports[1]);
            let others: Vec<usize> = (0..count).filter(|node| *node != faulty).collect();
            network.watch(7, |network| {
                let eligible = network.eligible(ADDRESS);
                assert!(others.iter().all(|node| eligible.contains(node)), "{case}");
            });
            network.watch(30, |network| {
                assert_eq!(network.eligible(ADDRESS), others, "{case}")
            });
            assert_eq!(problems(&network, faulty), ["CutOff"], "{case}");
            assert!(
                others
                    .iter()
                    .all(|node| problems(&network, *node).is_empty()),
                "{case}"
            );
            repair(&mut network.nodes[faulty].ports[1]);
            network.run(1);
            assert_eq!(network.eligible(ADDRESS).len(), count, "{case}");
        }
    }
}

#[test]
fn a_switch_that_passes_nothing_cuts_no_interface_off() {
    for (seed, keeps_carriers) in SEEDS.flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut network = two_lans(3, 3, seed);
        network.run(5);
        for (is_open, loss_percent) in [(keeps_carriers, 100), (true, 100), (true, 0)] {
            let ports = network.nodes.iter_mut().flat_map(|node| &mut node.ports);
            ports.for_each(|port| port.link.is_open = is_open);
            network.loss_percent = loss_percent;
            network.watch(10, |network| {
                let is_in_use = |node| network.discovery(node).topology().cut_off.is_empty();
                assert!((0..3).all(is_in_use), "seed {seed}, {keeps_carriers}");
            });
        }
    }
}

#[test]
fn two_nodes_that_cannot_tell_which_is_cut_off_both_stay_and_say_so() {
    for seed in SEEDS {
        let mut network = two_lans(2, 2, seed);
        network.run(3);
        network.nodes[0].ports[1].lan = None;
        network.watch(30, |network| {
            assert_eq!(network.eligible(ADDRESS), [0, 1], "seed {seed}")
        });
        assert_eq!(
            [0, 1].map(|node| problems(&network, node)),
            [["SplitLan"]; 2]
        );
    }
}

#[test]
fn a_node_at_another_site_with_the_same_subnet_is_not_cut_off() {
    let mut network = two_lans(3, 3, 0);
    network.nodes[2].ports[1].lan = Some(2);
    network.hosts.push((2, [192, 0, 2, 254].into()));
    network.watch(30, |network| {
        assert_eq!(network.eligible(ADDRESS), [0, 1, 2])
    });
    assert_eq!(problems(&network, 2), [""; 0]);
}

#[test]
fn the_last_node_on_a_lan_is_not_cut_off() {
    let losses: [fn(&mut super::network::Node); 2] = [
        |node| node.is_alive = false,
        |node| node.ports[1].link.is_open = false,
    ];
    for (seed, loss) in SEEDS.flat_map(|seed| losses.map(|loss| (seed, loss))) {
        let mut network = two_lans(3, 3, seed);
        network.run(3);
        network.nodes[1..].iter_mut().for_each(loss);
        network.watch(30, |network| assert_eq!(network.eligible(ADDRESS), [0]));
        assert_eq!(problems(&network, 0), [""; 0]);
    }
}

#[test]
fn a_node_that_has_lost_a_lan_is_the_last_choice_for_addresses_outside_every_subnet() {
    let unplug: Fault = |port| port.link.is_open = false;
    for (seed, count) in SEEDS.flat_map(|seed| [(seed, 2), (seed, 4)]) {
        for fault in [unplug, FAULTS[0].1] {
            let mut network = two_lans(count, 0, seed);
            network.hosts.push((1, [192, 0, 2, 100].into()));
            network.run(3);
            assert_eq!(network.interfaces(0, ADDRESS), [0, 1]);
            fault(&mut network.nodes[1].ports[1]);
            network.run(7);
            network.watch(30, |network| {
                (0..count).for_each(|node| {
                    assert_eq!(may_have_lost(network, node), ["1"], "seed {seed}")
                });
            });
            assert_eq!(
                network.interfaces(1, ADDRESS),
                [0],
                "it may still be the only one"
            );
        }
    }
}

#[test]
fn a_switch_that_restarts_leaves_no_node_behind() {
    for seed in SEEDS {
        let mut network = two_lans(3, 0, seed);
        network.run(3);
        for is_open in [false, true] {
            for node in 0..3 {
                network.nodes[node].ports[1].link.is_open = is_open;
                let rounds = if node == 2 { 20 } else { u32::from(node == 0) };
                network.watch(rounds, |network| {
                    assert_eq!(may_have_lost(network, 0), [""; 0], "seed {seed}")
                });
            }
        }
    }
}

#[test]
fn an_interface_that_was_moved_to_another_lan_forgets_the_first() {
    let mut network = two_lans(4, 2, 0);
    network.run(3);
    assert_eq!(network.eligible(ADDRESS), [0, 1, 2, 3]);
    network.nodes[2].ports[1].lan = Some(2);
    network.nodes[3].ports[1].lan = Some(2);
    network.run(12);
    assert_eq!(network.eligible(ADDRESS), [0, 1]);
}

#[test]
fn of_two_interfaces_on_one_lan_the_first_that_works_announces() {
    let unplug: Fault = |port| port.link.is_open = false;
    for (fault, rounds) in [
        (unplug, 0),
        (FAULTS[0].1, 4),
        (FAULTS[2].1, 4),
        (FAULTS[3].1, 4),
    ] {
        let mut network = Network::new(&[&[(1, "192.0.2.1/24"), (1, "192.0.2.11/24")]], 0);
        network.watch(10, |network| {
            assert_eq!(network.interfaces(0, ADDRESS), [0])
        });
        fault(&mut network.nodes[0].ports[0]);
        network.run(rounds);
        network.watch(10, |network| {
            assert!(network.interfaces(0, ADDRESS).contains(&1))
        });
        repair(&mut network.nodes[0].ports[0]);
        network.nodes[0].ports[0].link.is_open = true;
        network.run(1);
        assert_eq!(network.interfaces(0, ADDRESS), [0]);
    }
}

#[test]
fn a_lost_lan_is_still_known_after_the_agents_restart_one_by_one() {
    let unplug: Fault = |port| port.link.is_open = false;
    for (seed, count) in SEEDS.flat_map(|seed| [(seed, 2), (seed, 3)]) {
        for fault in [unplug, FAULTS[0].1] {
            let mut network = two_lans(count, 0, seed);
            network.hosts.push((1, [192, 0, 2, 100].into()));
            network.run(3);
            fault(&mut network.nodes[1].ports[1]);
            for restarted in [1, 0, count - 1, 1] {
                network.run(seed as u32);
                network.start(restarted);
                network.run(7);
                let case = format!("node {restarted} of {count}, seed {seed}");
                assert_eq!(may_have_lost(&network, 0), ["1"], "{case}");
                assert_eq!(network.interfaces(1, ADDRESS), [0], "{case}");
            }
            repair(&mut network.nodes[1].ports[1]);
            network.nodes[1].ports[1].link.is_open = true;
            network.run(2);
            assert_eq!(may_have_lost(&network, 0), [""; 0]);
        }
    }
}

#[test]
fn a_former_neighbour_does_not_put_an_interface_on_its_lan() {
    let mut network = two_lans(3, 2, 0);
    network.run(3);
    network.nodes[2].ports[1].lan = None;
    network.start(2);
    network.watch(15, |network| assert_eq!(network.eligible(ADDRESS), [0, 1]));
    assert_eq!(problems(&network, 2), ["CutOff"]);
}

#[test]
fn two_interfaces_in_one_subnet_find_each_other_without_hellos() {
    let mut network = Network::new(&[&[(1, "192.0.2.1/24"), (1, "192.0.2.11/24")]], 0);
    drop_hellos(&mut network);
    network.run(1);
    network.watch(20, |network| {
        assert_eq!(network.interfaces(0, ADDRESS), [0])
    });
    network.nodes[0].ports[0].lan = None;
    network.run(4);
    assert_eq!(network.interfaces(0, ADDRESS), [0, 1]);
}

#[test]
fn an_interface_without_an_address_takes_over_on_its_lan_and_on_no_other() {
    let unplug: Fault = |port| port.link.is_open = false;
    let nodes: [&[_]; 3] = [
        &[(1, ""), (1, "192.0.2.1/24"), (2, "")],
        &[(1, "192.0.2.2/24")],
        &[(1, "192.0.2.3/24")],
    ];
    for (seed, count) in SEEDS.flat_map(|seed| [1, 2, 3].map(|count| (seed, count))) {
        for fault in [unplug, FAULTS[0].1, FAULTS[2].1, FAULTS[3].1] {
            let case = format!("{count} nodes, seed {seed}");
            let mut network = Network::new(&nodes[..count], seed);
            let only_the_first =
                |network: &Network| assert_eq!(network.interfaces(0, ADDRESS), [1], "{case}");
            network.watch(5, only_the_first);
            fault(&mut network.nodes[0].ports[1]);
            network.run(4);
            network.watch(20, |network| {
                let on = network.interfaces(0, ADDRESS);
                assert!(on.contains(&0) && !on.contains(&2), "{case}: {on:?}");
            });
            if count == 3 {
                assert_eq!(may_have_lost(&network, 1), ["0"], "{case}");
            }
            repair(&mut network.nodes[0].ports[1]);
            network.nodes[0].ports[1].link.is_open = true;
            network.run(1);
            network.watch(5, only_the_first);
        }
    }
}

#[test]
fn an_isolated_node_gives_way_only_to_a_member_that_is_not() {
    let mut network = two_lans(3, 3, 0);
    for node in &mut network.nodes[1..] {
        node.discovery.as_mut().unwrap().set_isolated(true);
    }
    network.run(3);
    for (owner, other, gives_way) in [(1, 0, Some(true)), (0, 1, Some(false)), (1, 2, None)] {
        let mac = network.nodes[other].ports[1].link.mac;
        assert_eq!(network.discovery(owner).yields_to(1, mac), gives_way);
        let replies = network.owner_replies(other, 1, owner);
        assert_eq!(replies, Some(gives_way != Some(true)));
    }
}

#[test]
fn only_the_member_itself_shows_that_it_is_alive_however_long_it_is_suspected() {
    let mut network = two_lans(3, 3, 0);
    network.caches_arp = true;
    network.run(3);
    assert_eq!(network.owner_replies(0, 1, 2), Some(true));
    let mac = network.nodes[2].ports[1].link.mac;
    assert!(!network.discovery(0).has_stopped(1, mac));
    // The others do not know yet that it is gone. With the largest multiplier that takes 5.6 rounds.
    network.nodes[2].discovery = None;
    for _ in 0..6 {
        network.run(1);
        assert_eq!(network.owner_replies(0, 1, 2), Some(false));
    }
    network.nodes[2].is_alive = false;
    network.run(60);
    assert!(network.discovery(0).has_stopped(1, mac));
    // It comes back with an older version.
    network.nodes[2].is_alive = true;
    network.run(12);
    assert_eq!(network.owner_replies(0, 1, 2), None);
}

#[test]
fn members_without_hellos_are_named_and_stay_eligible() {
    let mut network = two_lans(4, 4, 0);
    network.nodes[3].discovery = None;
    network.nodes[2].ports[1].passes_hellos = false;
    network.watch(30, |network| {
        assert_eq!(network.eligible(ADDRESS), [0, 1, 2])
    });
    let (interface, members) = ("eth1".to_owned(), vec!["2".to_owned()]);
    let notes = [
        Note::OlderMembers(vec!["3".to_owned()]),
        Note::NoHellos { interface, members },
    ];
    assert_eq!(network.report(0).notes, notes);
    assert_eq!(problems(&network, 2), [""; 0]);
    assert_eq!(
        [2, 3].map(|owner| network.owner_replies(0, 1, owner)),
        [None; 2]
    );
    let macs = network.discovery(0).macs();
    assert_eq!(macs[&network.nodes[2].ports[1].link.mac].as_str(), "2");
}

#[test]
fn an_hour_with_two_percent_of_loss_changes_nothing() {
    for count in [2, 3, 6] {
        let mut network = two_lans(count, 2, 0);
        network.loss_percent = 2;
        network.run(5);
        let before = network.discovery(0).topology().clone();
        network.watch(3600, |network| {
            assert_eq!(*network.discovery(0).topology(), before)
        });
    }
}

#[test]
fn a_calm_lan_carries_two_hellos_for_each_member_and_few_broadcasts() {
    let mut network = two_lans(96, 96, 0);
    network.run(6);
    network.sent = [0; 4];
    network.run(3);
    let in_a_round_on_a_lan = network.sent.map(|all| all / 6);
    assert_eq!(in_a_round_on_a_lan, [32, 2 * 96 - 32, 0, 0]);
}

fn hello(kind: Kind) -> Hello {
    Hello {
        kind,
        interface: 1,
        mac: Mac([2, 0, 0, 0, 1, 1]),
        token: 7,
        address: Some([192, 0, 2, 200].into()),
        is_isolated: false,
    }
}

#[test]
fn recordings_prove_nothing_and_cause_one_reply_in_a_round() {
    let mut network = two_lans(2, 2, 0);
    network.run(3);
    let (now, member) = (network.now, NodeName::from("1"));
    let discovery = network.nodes[0].discovery.as_mut().unwrap();
    let request = discovery
        .probe_owner(1, &member, ADDRESS.parse().unwrap(), now)
        .unwrap();
    let reply = Hello {
        token: request.token,
        ..hello(Kind::Reply)
    };
    let mut counts = |at| discovery.hello(1, &member, &reply, at).announces.is_some();
    assert_eq!([now, now + ROUND * 3].map(&mut counts), [true, false]);
    let replies = (0..5).filter_map(|_| {
        discovery
            .hello(1, &member, &hello(Kind::RequestToAll), now)
            .reply
    });
    assert_eq!(replies.count(), 1);
    network.start(0);
    network.run(1);
    let discovery = network.nodes[0].discovery.as_mut().unwrap();
    assert_eq!(discovery.hello(1, &member, &reply, now).announces, None);
}

#[test]
fn a_hello_opens_only_whole_with_the_key_and_as_a_hello() {
    let keys = Keys::new(&Key::derive(b"a secret"));
    let members = ["a", "b"].map(NodeName::from);
    let (mut a, mut b) = (Sealer::new("a".into(), 1), Sealer::new("b".into(), 2));
    for kind in [Kind::RequestToAll, Kind::Request("b".into()), Kind::Reply] {
        let frame = a
            .seal(&keys, keys.wanted(), Mac::BROADCAST, &hello(kind.clone()))
            .unwrap();
        b.set_members(members[1..].iter());
        assert_eq!(b.open(&keys, &frame), None, "no member");
        b.set_members(members.iter());
        let padded = [&frame[..], &[0; 4]].concat();
        assert_eq!(
            b.open(&keys, &padded),
            Some(("a".into(), keys.wanted(), hello(kind)))
        );
        assert_eq!(b.open(&Keys::new(&Key::derive(b"another")), &frame), None);
        for at in 12..frame.len() {
            let mut changed = frame.clone();
            changed[at] ^= 1;
            assert_eq!(b.open(&keys, &changed), None, "octet {at}");
        }
        let mut sessions = Sessions::new("b".into(), keys.clone(), [0; 32]);
        sessions.set_members(&members.clone().into());
        assert!(sessions.open(&frame[16..]).replies.is_none());
    }
}

/// Later versions must read these.
#[test]
fn hellos_and_link_states_keep_their_encoding() {
    let request = b"\x02\x01b\0\0\0\x01\x02\0\0\0\x01\x01\0\0\0\0\0\0\0\x07\x01\x04\xc0\0\x02\xc8";
    assert_eq!(hello(Kind::Request("b".into())).encode().unwrap(), request);
    let isolated = Hello::decode(&[&request[..], &[1]].concat()).unwrap();
    assert!(isolated.is_isolated);
    assert_eq!(Hello::decode(&isolated.encode().unwrap()), Ok(isolated));
    let link = LinkState {
        index: 2,
        name: "eth0".to_owned(),
        mac: Mac([2, 0, 0, 0, 0, 1]),
        addresses: vec!["192.0.2.1/24".parse().unwrap()],
        reachability: Reachability::Hosts,
        cut_off: true,
    };
    let mut update = Update {
        version: 5,
        ack: 6,
        wants_ack: true,
        links: vec![link.clone()],
        adjacencies: Vec::new(),
        steering: Steering::Unsupported,
        forwarding: Forwarding::Nat,
        kept: None,
        routers: 0,
    };
    let bytes = b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x06\x01\x01\0\0\0\x02\x04eth0\x02\0\0\0\0\x01\x02\x01\0\x01\x04\xc0\0\x02\x01\x18";
    assert_eq!(update.encode(), bytes);
    assert_eq!(
        Update::decode(&[&bytes[..], b"more"].concat()),
        Ok(update.clone())
    );
    let (on, index, mac) = (2, 3, link.mac);
    update.adjacencies = vec![Adjacency { on, index, mac }];
    let longer = [&bytes[..], b"\x01\0\0\0\x02\0\0\0\x03\x02\0\0\0\0\x01"].concat();
    assert_eq!(update.encode(), longer);
    assert_eq!(Update::decode(&longer), Ok(update.clone()));
    update.steering = Steering::Ready;
    assert_eq!(
        Update::decode(&[&longer[..], &[2]].concat()),
        Ok(update.clone())
    );
    update.forwarding = Forwarding::Direct;
    assert_eq!(update.encode(), [&longer[..], &[2, 1]].concat());
    update.adjacencies.clear();
    assert_eq!(update.encode(), [&bytes[..], &[0, 2, 1]].concat());
    assert_eq!(Update::decode(&update.encode()), Ok(update.clone()));
    let mut keeping = Update {
        kept: Some(Default::default()),
        ..update.clone()
    };
    assert_eq!(
        keeping.encode(),
        [&bytes[..], &[0, 2, 1, 2], &[0; 17]].concat()
    );
    assert_eq!(Update::decode(&keeping.encode()), Ok(keeping.clone()));
    (keeping.kept, keeping.links) = (
        Some(KeptFlows {
            unanswerable: "2001:db8::1".parse().ok(),
            ..KeptFlows::ALL
        }),
        vec![link.clone(); 500],
    );
    assert!(keeping.encode().len() <= MAX_OPAQUE);
    assert_eq!(
        Update::decode(&keeping.encode()).unwrap().kept,
        keeping.kept
    );
    let routing = Update {
        steering: Steering::Unsupported,
        forwarding: Forwarding::Nat,
        routers: 9,
        ..update.clone()
    };
    assert_eq!(routing.encode(), [&bytes[..], &[0; 11], &[9]].concat());
    assert_eq!(Update::decode(&routing.encode()), Ok(routing));
    update.links = vec![link; 500];
    assert!(update.encode().len() <= MAX_OPAQUE);
    assert_eq!(Update::decode(&update.encode()).unwrap().links.len(), 43);
}
