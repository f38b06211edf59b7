#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;

use ferrolb_host::{HostSnapshot, Link, LinkAddress, LinkChange};

use super::Patterns;
use super::choose::choose;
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
        is_bridge: false,
        calls_netfilter: false,
        mtu: 1500,
    }
}

pub(crate) fn links(of: &[(Link, &[&str])]) -> HostSnapshot {
    let mut links = HostSnapshot::default();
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

fn chosen(links: &HostSnapshot, addr: &str, allowed: Option<&[&str]>) -> Vec<u32> {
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
