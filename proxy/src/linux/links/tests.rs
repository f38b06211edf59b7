#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::net::IpAddr;

use proptest::prelude::*;

use super::super::netlink::faulty::nla;
use super::super::netlink::tests::{captured, damaged};
use super::decode::{interface_address, link, local_host};
use super::message::RouteOptions;
use crate::linux::netlink::rt::route;

/// The index, scope and IP of an address.
fn address(bytes: &[u8]) -> Option<(u32, u8, IpAddr)> {
    interface_address(bytes)
        .unwrap()
        .map(|a| (a.index, a.scope, a.ip))
}

fn host(bytes: &[u8], index: u32) -> Option<(IpAddr, RouteOptions)> {
    local_host(&route(bytes).unwrap(), index)
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn links_addresses_and_routes_are_read_from_messages_of_a_real_kernel() {
    let links = captured("links");
    let found = link(&links[0]).unwrap();
    // One end of a veth pair.
    assert_eq!((found.index, found.up, found.is_dummy), (2, true, false));

    let addresses = captured("addr").into_iter();
    let found: Vec<_> = addresses.filter_map(|a| address(&a)).collect();
    // The two link-local addresses are excluded.
    assert_eq!(found, [(3, 0, ip("10.96.0.1")), (3, 0, ip("fd00::1"))]);

    let [v4] = captured("route").try_into().unwrap();
    let from = |source| RouteOptions { source, mtu: None };
    assert_eq!(
        host(&v4, 3),
        Some((ip("10.96.0.1"), from(Some(ip("10.96.0.1")))))
    );
    assert_eq!(host(&v4, 4), None);
    let found = captured("route6");
    let hosts: Vec<_> = found.iter().filter_map(|r| host(r, 3)).collect();
    // Main-table, link-local and multicast routes are excluded.
    assert_eq!(hosts, [(ip("fd00::1"), from(None))]);
}

#[test]
fn a_link_is_a_dummy_by_its_kind() {
    let found = link(&super::fake::link_message(true)).unwrap();
    assert!(found.is_dummy && found.up);
    assert!(!link(&super::fake::link_message(false)).unwrap().up);
}

#[test]
fn an_attribute_that_cannot_be_decoded_hides_no_link_address_or_route() {
    let read = |bytes: &[u8], of: &str| match of {
        "links" => format!("{:?}", link(bytes).unwrap()),
        "addr" => format!("{:?}", address(bytes)),
        _ => format!("{:?}", host(bytes, 3)),
    };
    // An alias in Latin-1, and lengths that do not fit.
    for odd in [&nla(20, b"B\xfcro\0")[..], &[200, 0, 9, 0, 1], &[7]] {
        for of in ["links", "addr", "route", "route6"] {
            for good in captured(of) {
                assert_eq!(read(&[&good, odd].concat(), of), read(&good, of));
            }
        }
    }
}

fn messages() -> Vec<Vec<u8>> {
    ["links", "addr", "route", "route6"]
        .into_iter()
        .flat_map(captured)
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn damaged_messages_are_read_without_a_panic(bytes in damaged(messages())) {
        let _ = (link(&bytes), interface_address(&bytes));
        if let Ok(route) = route(&bytes) {
            let _ = local_host(&route, 3);
        }
    }
}
