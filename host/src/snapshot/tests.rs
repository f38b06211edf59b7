#![allow(clippy::unwrap_used)]

use super::*;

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

pub(crate) fn snapshot(links: impl IntoIterator<Item = Link>) -> HostSnapshot {
    let mut snapshot = HostSnapshot::default();
    snapshot.extend(links.into_iter().map(LinkChange::Link));
    snapshot
}

fn address(net: &str) -> LinkAddress {
    LinkAddress {
        net: net.parse().unwrap(),
        lingers: false,
        peer: None,
        broadcast: None,
    }
}

#[test]
fn only_what_differs_counts_as_a_change_and_what_came_and_went_leaves_nothing() {
    let mut all = snapshot([link(2, "eth0")]);
    let (before, own) = (all.clone(), address("172.17.0.1/16"));
    let mut down = link(2, "eth0");
    down.up = false;
    for change in [
        LinkChange::Address(2, own),
        LinkChange::AddressGone(2, own.net),
        LinkChange::Link(down),
        LinkChange::LinkGone(2),
        LinkChange::Link(link(2, "eth0")),
    ] {
        assert!(all.apply(change.clone()), "{change:?}");
        assert!(!all.apply(change.clone()), "{change:?}");
        if matches!(change, LinkChange::AddressGone(..)) {
            assert_eq!(all, before);
        }
    }
    assert_eq!(all, before);
}

#[test]
fn only_lingering_addresses_are_leftovers() {
    let (mut all, mut left) = (snapshot([link(2, "eth0")]), address("172.17.255.1/32"));
    all.apply(LinkChange::Address(2, left));
    assert_eq!((all.leftovers().count(), all.ips().len()), (0, 1));
    left.lingers = true;
    all.apply(LinkChange::Address(2, left));
    assert_eq!(Vec::from_iter(all.leftovers()), [(left.net.addr(), 2)]);
    assert!(all.ips().is_empty());
    assert!(all.is_leftover(left.net.addr()) && !all.is_leftover([172, 17, 255, 2].into()));
}

#[test]
fn vlans_bridges_and_bonds_have_the_device_below_them() {
    let stacked = |index, lower, master| Link {
        lower,
        master,
        ..link(index, "x")
    };
    let all = snapshot([
        // Two ports, their bond, a VLAN on it, and the bridge of that VLAN.
        stacked(2, None, Some(4)),
        stacked(3, None, Some(4)),
        stacked(4, None, None),
        stacked(5, Some(4), Some(6)),
        stacked(6, None, None),
        // Another device, and a veth pair.
        stacked(7, None, None),
        stacked(8, Some(9), None),
        stacked(9, Some(8), None),
    ]);
    assert_eq!([4, 5, 6, 7].map(|index| all.device(index)), [2, 2, 2, 7]);
    assert!([8, 9].contains(&all.device(8)));
}

#[test]
fn an_address_keeps_each_of_its_peers() {
    let (mut all, mut own) = (snapshot([link(2, "ppp0")]), address("192.0.2.1/32"));
    for last in [2, 3] {
        own.peer = Some([192, 0, 2, last].into());
        all.apply(LinkChange::Address(2, own));
    }
    assert_eq!(all.addresses(2).count(), 2);
    all.apply(LinkChange::AddressGone(2, own.net));
    assert_eq!(all.addresses(2).count(), 0);
}

#[test]
fn a_resync_replaces_what_is_known_and_says_whether_anything_was_missed() {
    let mut known = snapshot([link(2, "eth0")]);
    assert!(!known.apply(LinkChange::All(known.clone())));
    assert!(known.apply(LinkChange::All(snapshot([link(3, "eth1")]))));
    assert!(known.get(2).is_none() && known.get(3).is_some());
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
    let all = snapshot(all);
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

#[test]
fn the_address_of_a_control_plane_is_the_machines_and_no_leftover() {
    let (mut all, held) = (
        snapshot([link(LOOPBACK, "lo")]),
        LinkAddress {
            lingers: true,
            ..address("172.17.0.2/32")
        },
    );
    all.apply(LinkChange::Address(LOOPBACK, address("127.0.0.1/8")));
    assert_eq!(
        [(); 2].map(|()| all.apply(LinkChange::Address(LOOPBACK, held))),
        [true, false]
    );
    assert_eq!(
        Vec::from_iter(all.control_planes()),
        [(held.net.addr(), LOOPBACK)]
    );
    assert!(all.ips().contains(&held.net.addr()) && all.leftovers().next().is_none());
}
