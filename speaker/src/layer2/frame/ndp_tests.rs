#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::net::Ipv6Addr;

use proptest::prelude::*;

use super::arp::Mac;
use super::ndp::{FRAME, Kind, Ndp, solicited_node};

const OURS: Mac = Mac([2, 0, 0, 0, 0, 1]);
const ASKER: Mac = Mac([2, 0, 0, 0, 0, 9]);
const VIP: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x17, 0, 0, 0, 0, 0x0012, 0x3456);
const CLIENT: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x17, 0, 0, 0, 0, 0, 0x100);

fn solicitation() -> Ndp {
    Ndp {
        source: ASKER,
        destination: Mac([0x33, 0x33, 0xff, 0x12, 0x34, 0x56]),
        from: CLIENT,
        to: solicited_node(VIP),
        kind: Kind::Solicitation,
        target: VIP,
        mac: Some(ASKER),
    }
}

#[test]
fn a_solicitation_has_the_octets_of_rfc_4861() {
    let frame = solicitation().build();
    assert_eq!(frame.len(), FRAME);
    // Ethernet; version 6, payload length 32, next header 58, hop limit 255.
    assert_eq!(
        frame[..14],
        [
            0x33, 0x33, 0xff, 0x12, 0x34, 0x56, 2, 0, 0, 0, 0, 9, 0x86, 0xdd
        ]
    );
    assert_eq!(frame[14..22], [0x60, 0, 0, 0, 0, 32, 58, 255]);
    assert_eq!(frame[22..38], CLIENT.octets());
    let group: Ipv6Addr = "ff02::1:ff12:3456".parse().unwrap();
    assert_eq!(frame[38..54], group.octets());
    // Type 135, code 0; the target; source link-layer address, one unit of eight octets.
    assert_eq!(frame[54..56], [135, 0]);
    assert_eq!(frame[62..78], VIP.octets());
    assert_eq!(frame[78..], [1, 1, 2, 0, 0, 0, 0, 9]);
    assert_eq!(Ndp::parse(&frame), Some(solicitation()));
}

#[test]
fn an_asker_is_answered_alone_and_one_without_an_address_before_everybody() {
    let answer = solicitation().answer(OURS).unwrap();
    assert_eq!((answer.source, answer.destination), (OURS, ASKER));
    assert_eq!(
        (answer.from, answer.to, answer.mac),
        (VIP, CLIENT, Some(OURS))
    );
    let flags = |solicited| Kind::Advertisement {
        solicited,
        overrides: true,
    };
    assert_eq!(answer.kind, flags(true));
    assert_eq!(
        answer.answer(ASKER),
        None,
        "an advertisement is no question"
    );
    let probe = Ndp::probe(VIP, ASKER);
    assert_eq!(Ndp::parse(&probe.build()), Some(probe));
    let answer = probe.answer(OURS).unwrap();
    assert_eq!(answer.destination, Mac([0x33, 0x33, 0, 0, 0, 1]));
    assert_eq!(
        (answer.to, answer.kind),
        ("ff02::1".parse().unwrap(), flags(false))
    );
    assert_eq!(answer, Ndp::unsolicited(VIP, OURS));
}

#[test]
fn what_rfc_4861_calls_invalid_is_dropped() {
    let good = solicitation().build();
    for (what, at, value) in [
        ("ethertype", 13, 0x00),
        ("IP version", 14, 0x40),
        ("next header", 20, 17),
        ("hop limit: a router forwarded it", 21, 254),
        ("type", 54, 133),
        ("code", 55, 1),
        ("checksum", 57, good[57] ^ 1),
        ("an option without a length", 79, 0),
        ("an option longer than the message", 79, 2),
    ] {
        let mut frame = good.clone();
        frame[at] = value;
        assert_eq!(Ndp::parse(&frame), None, "{what}");
    }
    for length in 0..FRAME {
        assert_eq!(Ndp::parse(&good[..length]), None, "{length} octets");
    }
    let from_a_group = Ndp {
        from: "ff02::1".parse().unwrap(),
        ..solicitation()
    };
    assert_eq!(Ndp::parse(&from_a_group.build()), None);
    let nameless = Ndp {
        from: Ipv6Addr::UNSPECIFIED,
        ..solicitation()
    };
    assert_eq!(
        Ndp::parse(&nameless.build()),
        None,
        "no sender, but its option"
    );
    let group = Ndp {
        target: "ff02::1".parse().unwrap(),
        ..solicitation()
    };
    assert_eq!(Ndp::parse(&group.build()), None, "a group is no target");
}

proptest! {
    #[test]
    fn any_bytes_are_read_without_a_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..120), header in any::<bool>()) {
        let good = solicitation().build();
        if header && bytes.len() > 62 {
            bytes[..62].copy_from_slice(&good[..62]);
        }
        let _ = Ndp::parse(&bytes);
    }
}
