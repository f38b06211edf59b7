#![allow(clippy::unwrap_used)]

use super::*;
use crate::netlink::faulty::nla as attribute;

/// A header of `length` bytes with the interface index 7, and attributes.
fn message(length: usize, attributes: &[(u16, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; length];
    bytes[4..8].copy_from_slice(&7_u32.to_ne_bytes());
    bytes.extend(attributes.iter().flat_map(|(k, v)| attribute(*k, v)));
    bytes
}

#[test]
fn all_hops_of_a_route_are_gateways_and_local_routes_have_none() {
    let hop = |last| {
        let mut hop = message(8, &[(libc::RTA_GATEWAY, &[192, 0, 2, last])]);
        hop[..2].copy_from_slice(&16_u16.to_ne_bytes());
        hop
    };
    let via = [&[10, 0, 0xfe, 0x80][..], &[0; 13], &[1]].concat();
    let hops = [hop(2), hop(3)].concat();
    let mut route = message(12, &[(RTA_VIA, &via), (libc::RTA_MULTIPATH, &hops)]);
    route[7] = libc::RTN_LOCAL;
    assert!(gateways(&route).unwrap().is_empty());
    route[7] = libc::RTN_UNICAST;
    let found = format!("{:?}", gateways(&route).unwrap());
    assert_eq!(found, "[fe80::1, 192.0.2.2, 192.0.2.3]");
    let last_hop = route.len() - 16;
    for wrong_length in [0, 200] {
        route[last_hop] = wrong_length;
        let found = format!("{:?}", gateways(&route).unwrap());
        assert_eq!(found, "[fe80::1, 192.0.2.2]");
    }
}

#[test]
fn only_neighbours_that_answered_count() {
    let (ip, mac) = ([192, 0, 2, 9], [2, 0, 0, 0, 0, 9]);
    let entry = |state: u16| {
        let mut bytes = message(12, &[(libc::NDA_DST, &ip), (libc::NDA_LLADDR, &mac)]);
        bytes[8..10].copy_from_slice(&state.to_ne_bytes());
        let found = neighbour(&bytes).unwrap();
        found.map(|n| (n.interface, n.ip, n.link_layer_address))
    };
    for state in [0x02, 0x04, 0x08, 0x10, 0x80] {
        assert_eq!(entry(state), Some((7, ip.into(), mac.to_vec())));
    }
    // Incomplete, failed, without ARP.
    for state in [0, 0x01, 0x20, 0x40] {
        assert_eq!(entry(state), None, "{state:#x}");
    }
    assert!(neighbour(&[2, 0, 0, 0]).is_err());
}

#[test]
fn the_address_of_an_interface_is_its_own_end_and_lingers_only_alone_in_its_prefix() {
    let (own, peer) = ([192, 0, 2, 2], [192, 0, 2, 1]);
    let mut bytes = message(8, &[(libc::IFA_ADDRESS, &peer), (libc::IFA_LOCAL, &own)]);
    bytes[1] = 32;
    let (index, found) = address(&bytes).unwrap().unwrap();
    assert_eq!((index, found.net), (7, IpAddr::from(own).into()));
    assert_eq!((found.peer, found.lingers), (Some(peer.into()), false));
    bytes.extend(attribute(IFA_RT_PRIORITY, &LINGER_METRIC.to_ne_bytes()));
    assert!(address(&bytes).unwrap().unwrap().1.lingers);
    bytes[1] = 24;
    assert!(!address(&bytes).unwrap().unwrap().1.lingers);
}

#[test]
fn the_kind_of_a_link_tells_tunnels_and_the_ports_of_bonds() {
    for (kind, index, port) in [
        ("vxlan\0", Some(7), None),
        ("wireguard\0", Some(7), None),
        ("veth\0", None, None),
        ("bond\0", None, Some(3)),
    ] {
        let data = attribute(IFLA_BOND_ACTIVE_SLAVE, &3_u32.to_ne_bytes());
        let kind = attribute(libc::IFLA_INFO_KIND, kind.as_bytes());
        let info = [kind, attribute(libc::IFLA_INFO_DATA, &data)].concat();
        let name = (libc::IFLA_IFNAME, &b"x\0"[..]);
        let bytes = message(16, &[name, (libc::IFLA_LINKINFO, &info)]);
        assert_eq!(tunnel(&bytes).unwrap(), index);
        assert_eq!(link(&bytes).unwrap().unwrap().active_port, port);
    }
}

#[test]
fn an_interface_in_a_vrf_is_no_port() {
    for (kind, master) in [("bridge\0", Some(3)), ("team\0", Some(3)), ("vrf\0", None)] {
        let info = attribute(libc::IFLA_INFO_SLAVE_KIND, kind.as_bytes());
        let attributes: [(u16, &[u8]); 3] = [
            (libc::IFLA_IFNAME, b"eth0\0"),
            (libc::IFLA_MASTER, &3_u32.to_ne_bytes()),
            (libc::IFLA_LINKINFO, &info),
        ];
        let found = link(&message(16, &attributes)).unwrap().unwrap();
        assert_eq!(found.master, master, "{kind}");
    }
}

#[test]
fn a_port_that_leaves_its_bridge_is_not_gone() {
    let mut bytes = message(16, &[(libc::IFLA_IFNAME, b"eth0\0")]);
    let deleted = |bytes: &[u8]| notification(libc::RTM_DELLINK, bytes).unwrap();
    assert_eq!(deleted(&bytes), [LinkChange::LinkGone(7)]);
    bytes[0] = libc::AF_BRIDGE as u8;
    assert_eq!(deleted(&bytes), []);
}

#[test]
fn an_attribute_that_cannot_be_decoded_hides_nothing() {
    let ip = [192, 0, 2, 9];
    let mut route = message(12, &[(libc::RTA_GATEWAY, &ip)]);
    route[7] = libc::RTN_UNICAST;
    let mut entry = message(12, &[(libc::NDA_DST, &ip), (libc::NDA_LLADDR, &[2; 6])]);
    entry[8..10].copy_from_slice(&libc::NUD_STALE.to_ne_bytes());
    type Finds = fn(&[u8]) -> bool;
    let kinds: [(usize, Vec<u8>, Finds); 5] = [
        (16, message(16, &[(libc::IFLA_IFNAME, b"b\xfcro\0")]), |m| {
            link(m).unwrap().is_some_and(|l| l.name == r"b\xfcro")
        }),
        (8, message(8, &[(libc::IFA_LOCAL, &ip)]), |m| {
            address(m).unwrap().is_some()
        }),
        (12, route, |m| gateways(m).unwrap().len() == 1),
        (8, message(8, &[(NHA_GATEWAY, &ip)]), |m| {
            nexthop(m).unwrap().is_some()
        }),
        (12, entry, |m| neighbour(m).unwrap().is_some()),
    ];
    for (header, good, finds) in kinds {
        let (header, attributes) = good.split_at(header);
        let is_missing = |kind: &u16| attr::attributes(attributes).get(*kind).is_none();
        // Every other kind, known or not, with a value that is no text, number, address or list.
        let is_wireless = |kind: &u16| header.len() == 16 && *kind == libc::IFLA_WIRELESS;
        for kind in (0..80).filter(|kind| is_missing(kind) && !is_wireless(kind)) {
            let odd = attribute(kind, b"\xfc\xff\xfe\xfd\xfc");
            assert!(finds(&[header, &odd, attributes].concat()), "{kind}");
        }
        for wrong_length in [&[0, 0, 9, 0][..], &[200, 0, 9, 0, 1], &[7]] {
            assert!(finds(&[&good, wrong_length].concat()), "{good:?}");
        }
    }
}

#[test]
fn the_end_of_a_wireless_scan_does_not_take_the_ethernet_address_away() {
    let scan_is_over = [8, 0, 0x19, 0x8b, 0, 0, 0, 0];
    let attributes: [(u16, &[u8]); 2] = [
        (libc::IFLA_IFNAME, b"wlan0\0"),
        (libc::IFLA_WIRELESS, &scan_is_over),
    ];
    let changes = |attributes| notification(libc::RTM_NEWLINK, &message(16, attributes)).unwrap();
    assert_eq!(changes(&attributes), []);
    assert_eq!(changes(&attributes[..1]).len(), 1);
}
