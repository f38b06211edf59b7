//! The bytes of each message are written out by hand, from the RFCs.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use ipnet::IpNet;
use proptest::prelude::*;

use super::*;

fn bytes(hex: &str) -> Vec<u8> {
    let digits = hex.replace(' ', "");
    let pairs = (0..digits.len()).step_by(2);
    pairs
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

fn framed(kind: u8, body: &str) -> Vec<u8> {
    let mut out = Vec::new();
    frame(kind, &[&bytes(body)], &mut out);
    out
}

fn path(asn: u32, is_internal: bool, has_four_byte_asn: bool, next_hop: &str) -> Path {
    Path {
        asn,
        is_internal,
        has_four_byte_asn,
        next_hop: next_hop.parse().unwrap(),
    }
}

fn announced(prefix: &str, attributes: &Attributes, path: Path) -> Vec<u8> {
    let mut out = Vec::new();
    assert_eq!(
        announce(&[prefix.parse().unwrap()], attributes, &path, &mut out),
        1
    );
    out
}

#[test]
fn open_has_the_capabilities_and_a_stand_in_for_a_long_as_number() {
    let open = Open {
        asn: 4_200_000_000,
        hold_time: 90,
        id: [192, 0, 2, 1].into(),
        families: Family::ALL.into(),
        has_four_byte_asn: true,
        graceful_restart: Some(true),
        restart_time: 120,
    };
    let mut out = Vec::new();
    open.encode(&mut out);
    let capabilities = "0104 00010001 0104 00020001 0200 400a 8078 00010180 00020180 4104 fa56ea00";
    assert_eq!(
        out,
        framed(
            OPEN,
            &format!("04 5ba0 005a c0000201 22 0220 {capabilities}")
        )
    );
    assert_eq!(decode(&out), Ok(Some((Message::Open(open), out.len()))));
}

#[test]
fn open_is_read_without_parameters_and_with_long_ones() {
    let read = |parameters: &str| match decode(&framed(
        OPEN,
        &format!("04 fbf5 00b4 c0000201 {parameters}"),
    ))? {
        Some((Message::Open(open), _)) => Ok((open.asn, open.families)),
        other => panic!("{other:?}"),
    };
    assert_eq!(read("00"), Ok((64501, vec![Family::V4])));
    assert_eq!(
        read("ff ff 000c 02 0009 0104 00020001 4901 00"),
        Ok((64501, vec![Family::V6]))
    );
    assert_eq!(
        read("08 0206 0104 00190046"),
        Ok((64501, vec![])),
        "only EVPN"
    );
    assert_eq!(read("03 0205 01"), Err(Notification::MALFORMED_OPEN));
    assert_eq!(read("02 0100"), Err(Notification::BAD_PARAMETER));
}

#[test]
fn an_external_peer_gets_the_as_number_and_no_preference() {
    let attributes = Attributes {
        local_pref: Some(200),
        ..Attributes::default()
    };
    for (asn, is_long, rest) in [
        (
            64500,
            true,
            "0014 400101 00 400206 0201 0000fbf4 400304 c0000201",
        ),
        (
            64500,
            false,
            "0012 400101 00 400204 0201 fbf4 400304 c0000201",
        ),
        (
            65536,
            false,
            "001b 400101 00 400204 0201 5ba0 400304 c0000201 c01106 0201 00010000",
        ),
    ] {
        let sent = announced(
            "198.51.100.7/32",
            &attributes,
            path(asn, false, is_long, "192.0.2.1"),
        );
        assert_eq!(
            sent,
            framed(UPDATE, &format!("0000 {rest} 20 c6336407")),
            "{asn} {is_long}"
        );
    }
}

#[test]
fn an_internal_peer_gets_an_ipv6_route_with_every_attribute() {
    let communities = ["65535:0", "large:1:2:3", "64500:7"].map(|text| text.parse().unwrap());
    let attributes = Attributes {
        local_pref: Some(200),
        communities: communities.into(),
        share: Some(2),
        prepend: 3,
    };
    let expected = "0000 0052 800e1c 0002 01 10 20010db8000000000000000000000001 00 30 20010db80001 400101 00 400200 400504 000000c8 \
        c00808 fbf40007 ffff0000 c01008 0004 fbf4 48742400 c0200c 00000001 00000002 00000003";
    assert_eq!(
        announced(
            "2001:db8:1::/48",
            &attributes,
            path(64500, true, true, "2001:db8::1")
        ),
        framed(UPDATE, expected)
    );
}

#[test]
fn withdrawals_and_end_of_rib() {
    let mut out = Vec::new();
    withdraw(Family::V4, &["198.51.100.0/25".parse().unwrap()], &mut out);
    withdraw(Family::V6, &["2001:db8::/32".parse().unwrap()], &mut out);
    Family::ALL
        .into_iter()
        .for_each(|family| end_of_rib(family, &mut out));
    let expected = [
        "0005 19 c6336400 0000",
        "0000 000b 800f08 0002 01 20 20010db8",
        "0000 0000",
        "0000 0006 800f03 0002 01",
    ];
    assert_eq!(out, expected.map(|body| framed(UPDATE, body)).concat());
}

#[test]
fn a_wrong_header_is_refused_before_its_body_has_come() {
    let header = |rest: &str| decode(&[&MARKER[..], &bytes(rest)].concat());
    assert_eq!(
        decode(b"SSH-2.0-OpenSSH_9.2p1"),
        Err(Notification::NOT_SYNCHRONIZED)
    );
    assert_eq!(
        header("1001 02"),
        Err(Notification::BAD_LENGTH.with(&[0x10, 1]))
    );
    assert_eq!(
        header("0014 04"),
        Err(Notification::BAD_LENGTH.with(&[0, 0x14]))
    );
    assert_eq!(header("0013 09"), Err(Notification::BAD_TYPE.with(&[9])));
    assert_eq!(header("1000 02"), Ok(None));
}

#[test]
fn a_routers_note_stays_text() {
    let words = Notification::decode(b"\x06\x09\x06\x02\x06a\x1b[2J\n").to_string();
    assert!(
        words.starts_with("administrative shutdown (code 6/2), with the note "),
        "{words}"
    );
    assert!(!words.contains(char::is_control), "{words:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn no_message_is_longer_than_a_router_takes(routes in 1..3000u32, communities in 0..600u32, is_v4: bool) {
        let each = |i| [ferrolb_api::crd::bgp::Community::Large([i; 3]), ferrolb_api::crd::bgp::Community::Standard(1, i as u16)];
        let attributes = Attributes { communities: (0..communities).flat_map(each).collect(), share: Some(1), local_pref: None, prepend: 10 };
        let prefix = |i| if is_v4 { IpNet::V4(std::net::Ipv4Addr::from(i).into()) } else { IpNet::V6(std::net::Ipv6Addr::from(u128::from(i)).into()) };
        let (prefixes, mut out) = (Vec::from_iter((0..routes).map(prefix)), Vec::new());
        let path = path(65536, false, false, if is_v4 { "192.0.2.1" } else { "2001:db8::1" });
        let messages = announce(&prefixes, &attributes, &path, &mut out) + withdraw(Family::of(path.next_hop), &prefixes, &mut out);
        let mut rest = out.as_slice();
        for _ in 0..messages {
            rest = &rest[decode(rest).unwrap().unwrap().1..];
        }
        prop_assert!(rest.is_empty());
    }
}
