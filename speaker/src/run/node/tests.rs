#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use ferrolb_api::ownership::Owner;
use ferrolb_host::{Link, LinkAddress};

use super::*;
use crate::layer2::frame::arp::Mac;
use crate::problem::Problem;
use crate::run::intake::{MAX_CHANGES_PER_STEP, MAX_NEW_ADDRESSES_PER_STEP};

/// Not an interface of this machine, so nothing can be opened on it.
const NONE: u32 = 1 << 30;

fn interface(index: u32, name: &str) -> LinkChange {
    LinkChange::Link(Link {
        index,
        name: name.to_owned(),
        mac: Some(Mac([2, 0, 0, 0, 0, 1])),
        up: true,
        loopback: false,
        arp: true,
        master: None,
        lower: None,
        active_port: None,
        is_bridge: false,
        calls_netfilter: false,
        mtu: 1500,
    })
}

fn node() -> Node {
    let (frames, _arp) = tokio::sync::mpsc::channel(1);
    let config = SpeakerConfig::new("a", Key::derive(b"a secret for a test"));
    let mut wiring = SpeakerWiring::new(watch::channel(config.key.clone()).1);
    Node::new(config, &mut wiring, HostSnapshot::default(), frames).unwrap()
}

#[test]
fn leftovers_and_addresses_of_interfaces_that_are_not_announced_on_decide_nothing_again() {
    let mut node = node();
    node.link(interface(NONE, "eth0"));
    node.link(interface(NONE + 1, "kube-ipvs0"));
    for (index, lingers, dirty) in [
        (NONE + 1, false, Dirty::default()),
        (NONE, true, Dirty::default()),
        (NONE, false, Dirty::All),
    ] {
        let net = "172.17.255.1/32".parse().unwrap();
        let address = LinkAddress {
            net,
            lingers,
            peer: None,
            broadcast: None,
        };
        for change in [
            LinkChange::Address(index, address),
            LinkChange::AddressGone(index, net),
        ] {
            node.stale.eligibility = Dirty::default();
            node.link(change.clone());
            assert_eq!(node.stale.eligibility, dirty, "{change:?}");
        }
    }
}

fn load_balancer(name: &str, address: [u8; 4]) -> ferrolb_api::change::Change {
    let service = ferrolb_api::view::Service {
        definition: ferrolb_api::view::ServiceDefinition {
            key: ferrolb_api::ObjectKey::new("default", name),
            service_type: ferrolb_api::view::ServiceType::LoadBalancer,
            ..Default::default()
        }
        .into(),
        ingress: vec![ferrolb_api::view::IngressAddress {
            ip: IpAddr::from(address),
            vip: true,
        }],
        ..Default::default()
    };
    ferrolb_api::change::Change::Upsert(ferrolb_api::object::Object::Service(service.into()))
}

#[test]
fn a_long_list_is_taken_in_by_parts_and_nothing_is_decided_from_a_part() {
    let mut node = node();
    let list = (0..3 * MAX_CHANGES_PER_STEP as u32).map(|n| {
        let [_, _, high, low] = n.to_be_bytes();
        load_balancer(&format!("svc-{n}"), [172, 17, high, low])
    });
    let last = 3 * MAX_CHANGES_PER_STEP - 1;
    node.batch(Batch {
        changes: list.collect(),
        ..Batch::default()
    });
    for _ in 0..2 {
        node.decide();
        assert_eq!(node.layer2.responder().decided().count(), 0);
        assert_eq!(node.next_wakeup(), Duration::ZERO);
    }
    for part in 1..=3 {
        node.decide();
        assert!(!node.is_applying_changes());
        assert_eq!(
            node.layer2.responder().decided().count(),
            part * MAX_DECISIONS_PER_STEP
        );
        assert_eq!(node.has_undecided(), part < 3);
        assert_eq!(node.next_wakeup(), Duration::ZERO);
    }
    // One more step publishes the node's first member report.
    node.decide();
    assert_ne!(node.next_wakeup(), Duration::ZERO);
    let gone = ferrolb_api::change::Change::Remove(
        ferrolb_api::object::Kind::Service,
        ferrolb_api::ObjectKey::new("default", format!("svc-{last}")),
    );
    let again = load_balancer(&format!("svc-{last}"), [172, 18, 0, 1]);
    for change in [gone, again] {
        node.batch(Batch {
            changes: vec![change],
            ..Batch::default()
        });
    }
    node.decide();
    assert_eq!(
        node.layer2.responder().decided().count(),
        3 * MAX_CHANGES_PER_STEP
    );
    assert!(
        node.layer2
            .responder()
            .ineligible([172, 18, 0, 1].into())
            .is_some()
    );
}

#[test]
fn an_address_of_a_service_on_an_interface_of_this_node_is_reported() {
    let mut node = node();
    node.batch(Batch {
        changes: vec![load_balancer("web", [172, 17, 255, 1])],
        ..Batch::default()
    });
    node.decide();
    node.link(interface(NONE, "eth0"));
    node.link(interface(NONE + 1, "kube-ipvs0"));
    let carried = |node: &mut Node| {
        let all = node.snapshot().problems.into_iter();
        let mut all = all.filter(|p| matches!(p, Problem::Carried { .. }));
        all.next().map(|p| format!("{}: {p}", p.object()))
    };
    let net = "172.17.255.1/32".parse().unwrap();
    for (index, lingers, reported) in [
        (NONE + 1, false, false),
        (NONE, true, false),
        (NONE, false, true),
    ] {
        let address = LinkAddress {
            net,
            lingers,
            peer: None,
            broadcast: None,
        };
        node.link(LinkChange::Address(index, address));
        assert_eq!(carried(&mut node).is_some(), reported, "{index} {lingers}");
    }
    let said = carried(&mut node).unwrap();
    assert!(
        said.starts_with("172.17.255.1: this VIP is assigned to local interface eth0")
            && said.ends_with("`ip address del 172.17.255.1/32 dev eth0`"),
        "{said}"
    );
    node.link(LinkChange::AddressGone(NONE, net));
    assert_eq!(carried(&mut node), None);
}

#[test]
fn an_address_that_a_node_had_before_a_service_is_its_own_on_whatever_interface() {
    let vip = [172, 17, 255, 1];
    // What comes later may be a mistake. A proxy puts the addresses of Services on an interface of its own.
    for (interface_name, net, before, own) in [
        ("eth0", "172.17.255.1/16", true, true),
        ("eth0", "172.17.255.1/32", true, true),
        ("docker0", "172.17.255.1/24", true, true),
        ("lo", "172.17.255.1/32", true, true),
        ("eth0", "172.17.255.1/16", false, false),
        ("kube-ipvs0", "172.17.255.1/32", true, false),
    ] {
        let mut node = node();
        node.link(interface(NONE, interface_name));
        node.decide();
        let (net, lingers) = (net.parse().unwrap(), false);
        let on = LinkChange::Address(
            NONE,
            LinkAddress {
                net,
                lingers,
                peer: None,
                broadcast: None,
            },
        );
        if before {
            node.link(on.clone());
        }
        node.batch(Batch {
            changes: vec![load_balancer("web", vip)],
            ..Batch::default()
        });
        node.decide();
        node.link(on);
        node.decide();
        let reserved = node.snapshot().reserved;
        assert_eq!(
            reserved.contains_key(&IpAddr::from(vip)),
            own,
            "{interface_name} {net} {before}"
        );
    }
}

#[test]
fn the_ends_of_every_subnet_of_a_node_are_given_to_nobody() {
    let mut node = node();
    node.link(interface(NONE, "wg0"));
    let (net, lingers) = ("10.9.0.2/29".parse().unwrap(), false);
    node.link(LinkChange::Address(
        NONE,
        LinkAddress {
            net,
            lingers,
            peer: None,
            broadcast: None,
        },
    ));
    let reserved = node.snapshot().reserved;
    let reserved: Vec<String> = reserved.keys().map(ToString::to_string).collect();
    assert_eq!(reserved, ["10.9.0.0", "10.9.0.2", "10.9.0.7"]);
}

#[test]
fn a_node_with_many_subnets_reports_its_addresses_and_gateways_before_any_pool_has_them() {
    let mut node = node();
    node.link(interface(NONE, "wg0"));
    for n in 0..20 {
        let net = format!("10.9.{n}.2/24").parse().unwrap();
        node.link(LinkChange::Address(
            NONE,
            LinkAddress {
                net,
                lingers: false,
                peer: None,
                broadcast: None,
            },
        ));
    }
    let gateway = IpAddr::from([10, 9, 0, 1]);
    node.link(LinkChange::Gateway(gateway));
    let reserved = node.snapshot().reserved;
    assert_eq!(reserved.len(), 32);
    assert_eq!(reserved.get(&gateway), Some(&Owner::Gateway));
    assert!((0..20).all(|n| reserved.contains_key(&IpAddr::from([10, 9, n, 2]))));
}

#[test]
fn the_other_end_of_a_point_to_point_link_is_given_to_nobody() {
    let mut node = node();
    node.link(interface(NONE, "wg0"));
    let (peer, other) = (IpAddr::from([10, 9, 0, 3]), IpAddr::from([10, 9, 0, 4]));
    let address = LinkAddress {
        net: "10.9.0.2/32".parse().unwrap(),
        lingers: false,
        peer: Some(peer),
        broadcast: None,
    };
    node.link(LinkChange::Address(NONE, address));
    let reserved = node.snapshot().reserved;
    assert_eq!(reserved.get(&peer), Some(&Owner::Peer));
    assert!(!reserved.contains_key(&other));
}

#[test]
fn a_node_that_was_late_twice_says_that_it_is_slow() {
    let mut node = node();
    let is_slow = |node: &mut Node| {
        let problems = node.snapshot().problems;
        problems.iter().any(|p| matches!(p, Problem::Slow { .. }))
    };
    node.step(Event::Tick);
    assert!(!is_slow(&mut node));
    for _ in 0..2 {
        std::thread::sleep(node.config.timers.late + Duration::from_millis(50));
        // The first tick notices the pause, and the second one follows when what arrived meanwhile has been read.
        node.step(Event::Tick);
        node.step(Event::Tick);
    }
    assert!(is_slow(&mut node));
}

#[test]
fn an_address_that_goes_while_a_long_list_is_taken_in_is_not_left_in_the_machine() {
    let mut node = node();
    let address = |n: usize| [172, 17, (n / 256) as u8, n as u8];
    let last = 2 * MAX_NEW_ADDRESSES_PER_STEP;
    let list = (0..=last).map(|n| load_balancer(&format!("svc-{n}"), address(n)));
    node.batch(Batch {
        changes: list.collect(),
        ..Batch::default()
    });
    let known = |node: &Node| node.ownership.machine().known_addresses().count();
    while known(&node) == 0 {
        node.decide();
    }
    assert_eq!(known(&node), MAX_NEW_ADDRESSES_PER_STEP);
    node.batch(Batch {
        changes: vec![load_balancer(&format!("svc-{last}"), address(last + 1))],
        ..Batch::default()
    });
    while node.is_applying_changes() {
        node.decide();
    }
    let expected = (0..last)
        .chain([last + 1])
        .map(|n| IpAddr::from(address(n)));
    assert!(
        node.ownership
            .machine()
            .known_addresses()
            .copied()
            .eq(expected)
    );
}

#[test]
fn an_unsettled_node_tells_hand_back_only_of_removed_vips() {
    let (mut node, (ends, task)) = (node(), ferrolb_api::hand_back::channels());
    node.hand_back = Some(HandBackFeed::new(ends, Duration::ZERO));
    let (present, removed) = ([172, 17, 0, 1], [172, 17, 0, 2]);
    let service = load_balancer("web", present);
    node.state.apply(service, &mut Dirty::default());
    assert!(node.state.has(present.into()) && !node.ownership.machine().is_settled());
    node.publish_owners([present, removed].map(IpAddr::from).into_iter());
    assert_eq!(task.owners.take(), [(removed.into(), None)].into());
}
