#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::choose::choose;
use super::{Link, LinkAddress, LinkChange, Links, Patterns};
use crate::layer2::frame::arp::Mac;

pub(crate) fn link(index: u32, name: &str) -> Link {
    Link {
        index,
        name: name.to_owned(),
        mac: Some(Mac([2, 0, 0, 0, 0, index as u8])),
        up: true,
        loopback: false,
        arp: true,
        master: None,
        lower: None,
        active_port: None,
    }
}

pub(crate) fn links(of: &[(Link, &[&str])]) -> Links {
    let mut links = Links::default();
    for (link, addresses) in of {
        for a in *addresses {
            let net = a.parse().unwrap();
            links.apply(LinkChange::Address(
                link.index,
                LinkAddress {
                    net,
                    lingers: false,
                    peer: None,
                    broadcast: None,
                },
            ));
        }
        links.apply(LinkChange::Link(link.clone()));
    }
    links
}

fn chosen(links: &Links, addr: &str, allowed: Option<&[&str]>) -> Vec<u32> {
    let allowed = allowed.map(|a| a.iter().map(|n| (*n).to_owned()).collect::<BTreeSet<_>>());
    choose(
        links,
        &Patterns::default(),
        addr.parse().unwrap(),
        allowed.as_ref(),
    )
    .into_iter()
    .collect()
}

#[test]
fn the_interface_on_the_subnet_announces() {
    let links = links(&[
        (link(2, "eth0"), &["172.17.0.1/16"]),
        (link(3, "eth1"), &["10.0.0.1/24"]),
    ]);
    assert_eq!(chosen(&links, "172.17.255.1", None), [2]);
    assert_eq!(chosen(&links, "10.0.0.77", None), [3]);
}

#[test]
fn no_other_interface_stands_in_for_the_one_on_the_subnet_while_that_is_down() {
    for (subnet, address) in [("172.17.0.1/16", "172.17.255.1"), ("fd00::1/64", "fd00::9")] {
        let mut all = links(&[
            (link(2, "eth0"), &[subnet]),
            (link(3, "eth1"), &["10.0.0.1/24", "fe80::1/64"]),
        ]);
        let down = Link {
            up: false,
            ..link(2, "eth0")
        };
        let audit = links(&[(down.clone(), &[]), (link(3, "eth1"), &["fe80::1/64"])]);
        for change in [
            LinkChange::Link(down),
            LinkChange::AddressGone(2, subnet.parse().unwrap()),
            LinkChange::All(audit),
        ] {
            all.apply(change.clone());
            assert!(chosen(&all, address, None).is_empty(), "{change:?}");
        }
        // It is back without that subnet.
        all.apply(LinkChange::Link(link(2, "eth0")));
        assert!(chosen(&all, address, None).contains(&3));
    }
}

#[test]
fn without_a_subnet_all_candidates_announce() {
    let links = links(&[
        (link(2, "eth0"), &["172.17.0.1/16"]),
        (link(3, "eth1"), &["10.0.0.1/24"]),
    ]);
    assert_eq!(chosen(&links, "192.0.2.1", None), [2, 3]);
}

#[test]
fn the_address_itself_as_a_leftover_is_no_subnet() {
    let links = links(&[
        (link(2, "eth0"), &["10.0.0.1/24"]),
        (link(3, "eth1"), &["192.0.2.1/32"]),
    ]);
    assert_eq!(chosen(&links, "192.0.2.1", None), [2, 3]);
}

#[test]
fn advertised_interfaces_restrict() {
    let links = links(&[
        (link(2, "eth0"), &["172.17.0.1/16"]),
        (link(3, "eth1"), &["10.0.0.1/24"]),
    ]);
    assert_eq!(chosen(&links, "172.17.255.1", Some(&["eth1"])), [3]);
    assert!(chosen(&links, "172.17.255.1", Some(&["eth7"])).is_empty());
}

#[test]
fn interfaces_that_cannot_speak_arp_are_left_out() {
    let cases = [
        Link {
            up: false,
            ..link(2, "eth0")
        },
        Link {
            arp: false,
            ..link(2, "eth0")
        },
        Link {
            mac: None,
            ..link(2, "eth0")
        },
        Link {
            loopback: true,
            ..link(2, "lo")
        },
        Link {
            master: Some(9),
            ..link(2, "eth0")
        },
        link(2, "veth1234"),
        link(2, "cali0"),
        link(2, "kube-ipvs0"),
        link(2, "docker0"),
    ];
    for case in cases {
        let what = format!("{case:?}");
        assert!(
            chosen(&links(&[(case, &["172.17.0.1/16"])]), "172.17.255.1", None).is_empty(),
            "{what}"
        );
    }
}

#[test]
fn names_that_only_contain_a_pattern_stay() {
    let links = links(&[
        (link(2, "enp-veth0"), &["172.17.0.1/16"]),
        (link(3, "lom1"), &["172.17.0.2/16"]),
    ]);
    assert_eq!(chosen(&links, "172.17.255.1", None), [2, 3]);
}

#[test]
fn an_address_of_version_6_is_announced_where_the_kernel_speaks_it() {
    let all = links(&[
        (link(2, "eth0"), &["2001:db8::1/64"]),
        (link(3, "eth1"), &["fe80::1/64"]),
        (link(4, "eth2"), &["192.0.2.1/24"]),
    ]);
    assert_eq!(chosen(&all, "2001:db8::5", None), [2]);
    assert_eq!(chosen(&all, "2001:db8:1::5", None), [2, 3]);
}

#[test]
fn only_what_differs_counts_as_a_change() {
    let mut all = links(&[(link(2, "eth0"), &["172.17.0.1/16"])]);
    let net = "172.17.0.1/16".parse().unwrap();
    assert!(!all.apply(LinkChange::Link(link(2, "eth0"))));
    assert!(!all.apply(LinkChange::Address(
        2,
        LinkAddress {
            broadcast: None,
            net,
            lingers: false,
            peer: None
        }
    )));
    assert!(all.apply(LinkChange::Link(Link {
        up: false,
        ..link(2, "eth0")
    })));
    assert!(all.apply(LinkChange::AddressGone(2, net)));
    assert!(!all.apply(LinkChange::AddressGone(2, net)));
    assert!(all.apply(LinkChange::LinkGone(2)));
    assert_eq!(all.iter().count(), 0);
}

#[test]
fn only_lingering_addresses_are_leftovers() {
    let mut all = links(&[(link(2, "eth0"), &["172.17.255.1/32", "172.17.0.1/16"])]);
    let addr: IpAddr = "172.17.255.1".parse().unwrap();
    assert_eq!(all.leftovers().count(), 0);
    all.apply(LinkChange::Address(
        2,
        LinkAddress {
            net: addr.into(),
            lingers: true,
            peer: None,
            broadcast: None,
        },
    ));
    assert_eq!(all.leftovers().collect::<Vec<_>>(), [(addr, 2)]);
}

#[test]
fn an_audit_replaces_what_is_known_and_says_whether_anything_was_missed() {
    let mut known = Links::default();
    known.apply(LinkChange::Link(link(2, "eth0")));
    let same = known.clone();
    assert!(!known.apply(LinkChange::All(same)));
    let mut now = Links::default();
    now.apply(LinkChange::Link(link(3, "eth1")));
    assert!(known.apply(LinkChange::All(now)));
    assert!(known.get(2).is_none() && known.get(3).is_some());
}

#[test]
fn an_address_that_came_and_went_leaves_no_difference_behind() {
    let mut known = Links::default();
    known.apply(LinkChange::Link(link(2, "eth0")));
    let before = known.clone();
    let net = "192.0.2.1/24".parse().unwrap();
    known.apply(LinkChange::Address(
        2,
        LinkAddress {
            net,
            lingers: false,
            peer: None,
            broadcast: None,
        },
    ));
    known.apply(LinkChange::AddressGone(2, net));
    assert_eq!(known, before);
}

#[test]
fn a_port_that_comes_or_goes_concerns_everything_on_top_of_it() {
    let with = |index, name, change: fn(&mut Link)| {
        let mut link = link(index, name);
        change(&mut link);
        link
    };
    let port = with(2, "eth0", |l| l.master = Some(3));
    let bond = with(3, "bond0", |l| l.active_port = Some(2));
    let vlan = with(4, "bond0.7", |l| (l.lower, l.master) = (Some(3), Some(5)));
    let all = [
        port.clone(),
        bond.clone(),
        vlan,
        link(5, "br0"),
        link(6, "eth1"),
    ];
    let all = links(&all.map(|link| (link, &[][..])));
    for (new, expected) in [
        (port.clone(), &[][..]),
        (bond, &[]),
        (Link { up: false, ..port }, &[3, 4, 5]),
        (link(2, "eth0"), &[3, 4, 5]),
        (with(3, "bond0", |l| l.active_port = Some(6)), &[3, 4, 5]),
        (with(6, "eth1", |l| l.master = Some(5)), &[5]),
        (with(6, "eth1", |l| l.up = false), &[]),
    ] {
        assert_eq!(Vec::from_iter(all.rerouted(&new)), expected, "{new:?}");
    }
}
