#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use ferrolb_api::view::Protocol;
use netlink_packet_core::{DefaultNla, NetlinkSerializable};
use netlink_packet_netfilter::NetfilterMessageInner;

use super::entry::{ID, PROTOINFO, STATUS, TUPLE_REPLY, Tuple};
use super::request::{BY_ADDRESS, BY_PORT, BY_PROTOCOL, FILTER, ORIG_FLAGS, about, tuple};
use super::*;
use crate::linux::Traffic;
use crate::linux::netlink::{be32, nested};

impl Entry {
    /// A translated test connection, identified by its client port.
    pub(crate) fn example(front: Destination, client: SocketAddr, phase: Phase) -> Self {
        Self {
            protocol: front.2,
            flow: Flow {
                client,
                server: (front.0, front.1).into(),
                endpoint: ([10, 244, 0, 1], 8080).into(),
                is_dnat: true,
                is_answered: !matches!(phase, Phase::Unanswered | Phase::PickedUp),
                is_reset: false,
            },
            phase,
            id: client.port().into(),
            expires: 120,
            traffic: Traffic::default(),
            zone: 0,
        }
    }
}

/// Builds `count` distinct conntrack entries.
pub(super) fn entries(count: usize) -> Vec<Entry> {
    let front = ([10, 96, 0, 1].into(), 80, Protocol::Tcp);
    let entry = |port| Entry::example(front, ([192, 0, 2, 9], port).into(), Phase::Open);
    (1..).take(count).map(entry).collect()
}

#[test]
fn the_kernel_selects_by_what_the_servers_share_but_never_by_an_ipv6_address() {
    for (servers, by) in [
        ("10.96.0.1:53", BY_PORT | BY_ADDRESS),
        ("10.96.0.1:53 192.0.2.1:53", BY_PORT),
        ("10.96.0.1:53 10.96.0.1:54", BY_ADDRESS),
        ("10.96.0.1:53 192.0.2.1:54", 0),
        ("[fd00::1]:53", BY_PORT),
    ] {
        let servers = servers.split(' ').map(|one| one.parse().unwrap()).collect();
        let [request] = &Filter::To(Protocol::Udp, &servers).requests()[..] else {
            panic!("{servers:?}")
        };
        let NetfilterMessageInner::Other { attributes, .. } = &request.inner else {
            panic!("{request:?}")
        };
        let flags = DefaultNla::new(ORIG_FLAGS, (BY_PROTOCOL | by).to_ne_bytes().to_vec());
        assert!(
            attributes.contains(&nested(FILTER, &[flags])),
            "{servers:?}"
        );
    }
}

#[test]
fn an_entry_shows_who_answers_how_far_it_has_come_and_what_identifies_it() {
    use Protocol::{Sctp, Tcp, Udp};
    let (answered, assured) = (2, 6);
    for (protocol, status, state, phase) in [
        (Udp, 0, None, Phase::Unanswered),
        (Udp, answered, None, Phase::Open),
        (Sctp, answered, None, Phase::HalfOpen),
        (Tcp, assured, None, Phase::Open),
        (Tcp, 0, Some(1), Phase::Unanswered),
        (Tcp, 0, Some(8), Phase::Unanswered),
        (Tcp, 0, Some(3), Phase::PickedUp),
        (Tcp, answered, Some(2), Phase::HalfOpen),
        (Tcp, answered, Some(8), Phase::Ended),
        (Tcp, assured, Some(3), Phase::Open),
        (Tcp, assured, Some(5), Phase::HalfClosed),
    ] {
        for ends in [
            ["192.0.2.9:4000", "10.96.0.1:53", "10.244.1.1:54"],
            ["[fd00::9]:4000", "[fd00::1]:53", "[fd00::2]:53"],
        ] {
            let [from, to, endpoint] = ends.map(|end| end.parse().unwrap());
            let request = Tuple {
                protocol,
                from,
                to,
                zone: 7,
            };
            let reply = Tuple {
                from: endpoint,
                to: from,
                ..request
            };
            let mut attributes = vec![tuple(TUPLE_REPLY, reply), be32(STATUS, status), be32(ID, 9)];
            if let Some(state) = state {
                attributes.push(nested(
                    PROTOINFO,
                    &[nested(1, &[DefaultNla::new(1, vec![state])])],
                ));
            }
            let identity = Identity {
                tuple: request,
                id: 9,
            };
            let message = about(&identity, 0, attributes);
            let mut bytes = vec![0; NetlinkSerializable::buffer_len(&message)];
            message.serialize(&mut bytes);
            let entry = Entry::decode(&bytes).unwrap().unwrap();
            assert_eq!(
                (entry.identity(), entry.flow.endpoint, entry.phase),
                (identity, endpoint, phase)
            );
            // The last two bytes are padding.
            for length in 0..bytes.len() - 2 {
                assert_ne!(Entry::decode(&bytes[..length]), Ok(Some(entry)));
            }
        }
    }
}
