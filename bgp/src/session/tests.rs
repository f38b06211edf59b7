#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn settings() -> Settings {
    Settings {
        address: ([192, 0, 2, 1], 179).into(),
        source: None,
        password: Password::default(),
        my_asn: 64500,
        peer_asn: PeerAsn::Is(64501),
        router_id: None,
        hold_time: Some(90),
        families: Family::ALL.into(),
        graceful_restart: true,
        restart_time: 15,
    }
}

fn router() -> Open {
    Open {
        asn: 64501,
        hold_time: 9,
        id: [192, 0, 2, 1].into(),
        families: Family::ALL.into(),
        has_four_byte_asn: true,
        graceful_restart: Some(false),
        restart_time: 120,
    }
}

fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

fn drain(session: &mut Session, now: Instant) -> Vec<u8> {
    let mut all = Vec::new();
    while let bytes @ [_, ..] = session.output(now) {
        all.extend(bytes);
        session.sent(usize::MAX, now);
    }
    all
}

fn last_message(mut bytes: &[u8]) -> Option<Message> {
    let next = || {
        let (message, length) = message::decode(bytes).unwrap()?;
        bytes = &bytes[length..];
        Some(message)
    };
    std::iter::from_fn(next).last()
}

/// Connects from an interface without IPv6, and lets the router answer byte by byte. Returns the node's OPEN.
fn open(session: &mut Session, router: &Open, now: Instant) -> Option<Message> {
    session.connected(
        LocalEnd {
            next_hops: vec![[192, 0, 2, 11].into()],
            id: [192, 0, 2, 11].into(),
        },
        now,
    );
    let own = last_message(&drain(session, now));
    let answer = [
        encoded(|out| router.encode(out)),
        encoded(message::keepalive),
    ]
    .concat();
    answer.chunks(1).for_each(|byte| session.receive(byte, now));
    own
}

fn established(now: Instant) -> Session {
    let mut session = Session::new(settings(), Timers::default(), now);
    open(&mut session, &router(), now);
    drain(&mut session, now);
    assert_eq!(session.state(), SessionState::Established);
    session
}

fn prefix(i: u32) -> IpNet {
    IpAddr::from(Ipv4Addr::from(0xc612_0000 + i)).into()
}

fn routes(all: std::ops::Range<u32>, is_announced: bool) -> Delta<IpNet, Arc<Attributes>> {
    all.map(|i| (prefix(i), is_announced.then(Arc::default)))
        .collect()
}

#[test]
fn end_of_rib_follows_the_last_route_and_a_missing_next_hop_is_named() {
    let now = Instant::now();
    let mut session = Session::new(settings(), Timers::default(), now);
    session.change_routes(routes(0..5000, true));
    open(&mut session, &router(), now);
    let sent = drain(&mut session, now);
    let end = encoded(|out| {
        Family::ALL
            .into_iter()
            .for_each(|family| message::end_of_rib(family, out))
    });
    assert!(sent.ends_with(&[&[32, 198, 18, 19, 135], end.as_slice()].concat()));
    assert_eq!(
        sent.windows(end.len())
            .filter(|bytes| *bytes == end)
            .count(),
        1
    );
    let status = session.status();
    assert_eq!((status.prefixes, status.graceful_restart), (5000, true));
    assert!(status.updates < 10, "{status:?}");
    assert!(
        status.withheld["IPv6"].contains("no IPv6 address"),
        "{status:?}"
    );
}

#[test]
fn only_what_has_changed_is_sent_until_the_router_asks_for_all() {
    let now = Instant::now();
    let mut session = established(now);
    session.change_routes(routes(0..2, true));
    let both = drain(&mut session, now);
    session.change_routes(routes(0..2, true));
    assert!(drain(&mut session, now).is_empty());
    session.receive(&[&[0xff; 16][..], &[0, 23, 5, 0, 1, 0, 1]].concat(), now);
    assert_eq!(drain(&mut session, now), both);
    session.change_routes(routes(1..2, false));
    assert_eq!(
        drain(&mut session, now),
        encoded(|out| _ = message::withdraw(Family::V4, &[prefix(1)], out))
    );
}

#[test]
fn a_router_that_reads_nothing_or_sends_a_full_table_costs_no_memory() {
    let now = Instant::now();
    let mut session = established(now);
    let table = encoded(|out| {
        _ = message::withdraw(Family::V4, &Vec::from_iter((0..20_000).map(prefix)), out)
    });
    for (round, chunk) in table.chunks(1000).enumerate() {
        session.change_routes(routes(0..100, round % 2 == 0));
        session.receive(chunk, now);
        assert!(session.output(now).len() < 600 && session.input.len() < 4096);
    }
    let later = now + SEND_HOLD_TIME;
    session.receive(&encoded(message::keepalive), later);
    session.tick(later);
    assert!(
        session
            .status()
            .last_error
            .unwrap()
            .contains("is not reading")
    );
}

#[test]
fn the_shorter_hold_time_counts() {
    let start = Instant::now();
    let mut session = established(start);
    for (seconds, expected) in [
        (3, Message::Keepalive),
        (6, Message::Keepalive),
        (9, Message::Notification(Notification::HOLD_TIMER_EXPIRED)),
    ] {
        let now = start + SECOND * seconds;
        assert_eq!(session.deadline(), Some(now));
        session.tick(now);
        assert_eq!(last_message(&drain(&mut session, now)), Some(expected));
    }
    session.tick(session.deadline().unwrap());
    assert_eq!(session.state(), SessionState::Connect);
    open(
        &mut session,
        &Open {
            hold_time: 0,
            ..router()
        },
        start,
    );
    drain(&mut session, start);
    assert_eq!(
        (session.state(), session.deadline()),
        (SessionState::Established, None)
    );
}

#[test]
fn another_router_than_the_expected_one_is_refused_in_words() {
    let now = Instant::now();
    for (peer_asn, router, words) in [
        (PeerAsn::Is(7), router(), "The router has AS 64501"),
        (
            PeerAsn::External,
            Open {
                asn: 64500,
                ..router()
            },
            "The router has AS 64500",
        ),
        (
            PeerAsn::Is(64500),
            Open {
                asn: 64500,
                id: [192, 0, 2, 11].into(),
                ..router()
            },
            "set another routerID",
        ),
        (
            PeerAsn::External,
            Open {
                hold_time: 2,
                ..router()
            },
            "at least 3 s",
        ),
    ] {
        let mut session = Session::new(
            Settings {
                peer_asn,
                ..settings()
            },
            Timers::default(),
            now,
        );
        open(&mut session, &router, now);
        assert!(matches!(
            last_message(session.output(now)),
            Some(Message::Notification(_))
        ));
        assert!(
            session.status().last_error.unwrap().contains(words),
            "{words}"
        );
    }
}

#[test]
fn only_a_restart_that_both_sides_support_ends_without_a_notification() {
    let now = Instant::now();
    for case in 0..8 {
        let [is_restart, here, there] = [1, 2, 4].map(|bit| case & bit != 0);
        let mut session = Session::new(
            Settings {
                graceful_restart: here,
                ..settings()
            },
            Timers::default(),
            now,
        );
        open(
            &mut session,
            &Open {
                graceful_restart: there.then_some(false),
                ..router()
            },
            now,
        );
        drain(&mut session, now);
        session.stop(Notification::SHUTDOWN, is_restart, now);
        assert_eq!(session.output(now).is_empty(), case == 7, "{case}");
    }
}

#[test]
fn only_the_first_session_says_that_the_agent_has_restarted() {
    let now = Instant::now();
    let mut session = Session::new(settings(), Timers::default(), now);
    for expected in [true, false] {
        let own = open(&mut session, &router(), now);
        assert!(matches!(own, Some(Message::Open(own)) if own.graceful_restart == Some(expected)));
        session.closed(String::new(), now);
    }
}

#[test]
fn new_timers_keep_the_session_and_new_settings_end_it() {
    let now = Instant::now();
    let mut session = established(now);
    session.configure(
        settings(),
        Timers {
            keepalive: Some(SECOND),
            connect_retry: None,
        },
        now,
    );
    assert_eq!(
        (session.state(), session.deadline()),
        (SessionState::Established, Some(now + SECOND))
    );
    session.configure(
        Settings {
            my_asn: 1,
            ..settings()
        },
        Timers::default(),
        now,
    );
    assert_eq!(
        (session.state(), session.deadline()),
        (SessionState::Idle, Some(now))
    );
}

fn with_hold_time(hold_time: Option<u16>, now: Instant) -> Session {
    Session::new(
        Settings {
            hold_time,
            ..settings()
        },
        Timers::default(),
        now,
    )
}

#[test]
fn a_refused_hold_time_grows_unless_the_peer_has_set_it() {
    let now = Instant::now();
    for (set, offers) in [(None, [9, 90, 240, 240]), (Some(9), [9; 4])] {
        let mut session = with_hold_time(set, now);
        for offer in offers {
            for end in [
                Notification::SHUTDOWN,
                Notification::BAD_HOLD_TIME.with(&[0, 9]),
            ] {
                let own = open(&mut session, &router(), now);
                assert!(matches!(own, Some(Message::Open(own)) if own.hold_time == offer));
                session.receive(&encoded(|out| end.encode(out)), now);
            }
        }
    }
}

#[test]
fn the_default_hold_time_leaves_a_router_its_slow_keepalives() {
    let start = Instant::now();
    for (set, lasts) in [(None, 90), (Some(9), 9)] {
        let (mut session, mut now) = (with_hold_time(set, start), start);
        open(
            &mut session,
            &Open {
                hold_time: 240,
                ..router()
            },
            now,
        );
        while session.state() == SessionState::Established {
            assert!(!drain(&mut session, now).is_empty());
            now += SECOND * 3;
            session.tick(now);
        }
        assert_eq!(now - start, SECOND * lasts);
    }
}

#[test]
fn with_the_default_hold_time_a_keepalive_leaves_each_second() {
    let now = Instant::now();
    for (set, pause) in [(None, 1), (Some(9), 3)] {
        let mut session = with_hold_time(set, now);
        open(&mut session, &router(), now);
        drain(&mut session, now);
        assert_eq!(session.deadline(), Some(now + SECOND * pause));
    }
}

#[test]
fn the_next_hop_of_the_other_family_follows_the_interface() {
    let now = Instant::now();
    let mut session = established(now);
    let route: IpNet = "2001:db8:100::1/128".parse().unwrap();
    session.change_routes(routes(0..1, true));
    session.change_routes([(route, Some(Arc::default()))].into());
    drain(&mut session, now);
    let address = |host| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]);
    let via = |host| {
        let path = Path {
            asn: 64500,
            is_internal: false,
            has_four_byte_asn: true,
            next_hop: address(host),
        };
        encoded(|out| _ = message::announce(&[route], &Attributes::default(), &path, out))
    };
    let withdrawal = encoded(|out| _ = message::withdraw(Family::V6, &[route], out));
    for (hosts, expected) in [
        (vec![2u16], via(2)),
        (vec![1, 2], Vec::new()),
        (vec![1], via(1)),
        (vec![], withdrawal),
    ] {
        let addresses = hosts
            .iter()
            .copied()
            .map(address)
            .chain([[192, 0, 2, 11].into()]);
        session.follow(&vec![addresses.map(IpNet::from).collect()]);
        assert_eq!(drain(&mut session, now), expected, "{hosts:?}");
    }
}
