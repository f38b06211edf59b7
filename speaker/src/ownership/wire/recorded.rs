//! This version reads and writes what the members of b544e62 send (`tests/recorded`).
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use super::key::Key;
use super::keys::Keys;
use super::message::encode;
use super::session::Sessions;
use crate::ownership::claim::Claim;
use crate::ownership::claim::rules::score;
use crate::ownership::member::table::Members;
use crate::ownership::message::{
    Asks, ClaimEntry, Eligible, EligibleChange, Heartbeat, MemberEntry, Message, NodeName, State,
    Status,
};

fn is_recorded(file: &str, lines: &[String]) {
    let path = format!(
        "{}/../tests/recorded/b544e62/{file}",
        env!("CARGO_MANIFEST_DIR")
    );
    let recorded = std::fs::read_to_string(path).unwrap();
    assert!(
        recorded.lines().eq(lines),
        "{file} differs from:\n{}\n",
        lines.join("\n")
    );
}

fn addresses() -> [IpAddr; 2] {
    ["192.0.2.10", "fd00::10"].map(|text| text.parse().unwrap())
}

/// Each flag and each status is set in another message, so that none can swap places unnoticed.
fn state(number: u8) -> State {
    let [four, six] = addresses();
    let statuses = [Status::Unknown, Status::Alive, Status::Held, Status::Dead];
    let asks = Asks {
        multiplier: number + 1,
        relief: number == 1,
        balance: number == 2,
    };
    let member = |status| MemberEntry {
        node: "c".into(),
        incarnation: 3,
        status,
        settled: number == 3,
        asks,
        hold_ms: 4,
    };
    let claim = |addr| ClaimEntry {
        addr,
        node: "a".into(),
        epoch: 5,
        provisional: addr == six,
    };
    State {
        incarnation: 6,
        settled: number == 0,
        asks,
        you: statuses.get(usize::from(number)).map(|status| (*status, 7)),
        full: number == 1,
        want: number == 2,
        ack: number == 3,
        vote: number == 4,
        seq: 8,
        part: 1,
        parts: 9,
        members: statuses.map(member).into(),
        claims: [four, six].map(claim).into(),
        eligible: vec![Eligible {
            nodes: vec![("a".into(), 10), ("c".into(), 11)],
            part: 2,
            parts: 12,
            addresses: vec![four, six],
        }],
        changes: vec![EligibleChange {
            node: "c".into(),
            from: 13,
            to: 14,
            added: vec![four],
            removed: vec![six],
        }],
    }
}

fn messages() -> Vec<Message> {
    let heartbeat = Heartbeat {
        incarnation: 1,
        settled: true,
        asks: Asks::default(),
        watchers: vec!["b".into(), "c".into()],
        members: 2,
        claims: 3,
    };
    let mut all = vec![
        Message::Heartbeat(heartbeat),
        Message::Ping,
        Message::Pong,
        Message::Unwatch,
        Message::Suspect { member: "c".into() },
        Message::Answer {
            member: "c".into(),
            heard: true,
        },
        Message::Ack { seq: 4 },
        Message::Goodbye {
            incarnation: 5,
            hold_ms: 10_000,
        },
        Message::Opaque(b"payload".to_vec()),
    ];
    all.extend((0..5).map(|number| Message::State(state(number))));
    let kinds: BTreeSet<u8> = all.iter().map(|one| encode(one).unwrap()[0]).collect();
    assert!(kinds.into_iter().eq(1..=10));
    all
}

#[test]
fn a_conversation_has_the_datagrams_of_b544e62_and_each_is_understood() {
    let names: [NodeName; 2] = ["a".into(), "b".into()];
    let mut ends = [0, 1].map(|at: u8| {
        let keys = Keys::new(&Key::derive(b"the key of the recording"));
        let mut end = Sessions::new(names[usize::from(at)].clone(), keys, [at; 32]);
        end.set_members(&names.clone().into());
        end
    });
    let (mut lines, mut heard) = (Vec::new(), Vec::new());
    let mut deliver = |ends: &mut [Sessions; 2], datagram: Vec<u8>| {
        let mut flying = VecDeque::from([(1, datagram)]);
        while let Some((to, datagram)) = flying.pop_front() {
            let octets: Vec<String> = datagram
                .iter()
                .map(|octet| format!("{octet:02x}"))
                .collect();
            lines.push(format!("to {} {}", names[to], octets.concat()));
            let opened = ends[to].open(&datagram);
            heard.extend(
                opened
                    .message
                    .and_then(Result::ok)
                    .map(|(_, message)| message),
            );
            let replies = opened.replies.into_iter().flat_map(|(_, all)| all);
            flying.extend(replies.map(|reply| (1 - to, reply)));
        }
    };
    for message in messages() {
        let datagram = ends[0].seal(&names[1], &message).unwrap();
        deliver(&mut ends, datagram);
    }
    ends[0].want(&Key::derive(b"the next key of the recording"));
    let (_, notice) = ends[0].notices().pop().unwrap();
    deliver(&mut ends, notice);
    assert_eq!(heard, messages());
    is_recorded("datagrams.txt", &lines);
}

/// Members whose digests differ would exchange their tables for ever, and with other scores they would settle a tie differently.
#[test]
fn digests_and_scores_are_those_of_b544e62() {
    let (name, mut lines) = (NodeName::from("a"), Vec::new());
    for address in addresses() {
        for provisional in [false, true] {
            let claim = Claim {
                node: name.clone(),
                epoch: 5,
                provisional,
            };
            lines.push(format!(
                "claim {address} {provisional} {}",
                claim.digest(&address)
            ));
        }
        lines.push(format!("score {address} {}", score(&address, &name)));
    }
    let mut members = Members::new(&[name.clone(), "b".into()]);
    for status in [Status::Alive, Status::Held, Status::Dead] {
        members.update(&name, |member| {
            member.status = status;
            member.incarnation = 3;
            member.settled = true;
            member.eligible.replace(4, addresses().into())
        });
        lines.push(format!("members {status:?} {}", members.digest()));
    }
    is_recorded("digests.txt", &lines);
}
