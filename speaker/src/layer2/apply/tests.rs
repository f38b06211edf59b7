#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::conflict::Conflicts;
use super::schedule::{Pace, Round, Schedule};
use super::{Memory, announce, answer, ask_member};
use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::{Arp, Mac, Operation};

const V4: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 1);
const VIP: IpAddr = IpAddr::V4(V4);
const FOREIGN: Mac = Mac([2, 0, 0, 0, 0, 0x66]);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The rounds until `end`, by stepping from one due time to the next.
fn rounds(schedule: &mut Schedule, end: Duration) -> Vec<(u64, Round)> {
    let mut rounds = Vec::new();
    while let Some(next) = schedule.next().filter(|n| *n <= end) {
        let [(place, round)] = schedule.due(next)[..] else {
            panic!("one round")
        };
        assert_eq!(place, (VIP, 2));
        rounds.push((next.as_millis() as u64, round));
    }
    rounds
}

#[test]
fn a_takeover_is_said_in_a_burst_and_then_once_a_minute() {
    let mut schedule = Schedule::default();
    schedule.start((VIP, 2), ms(1000));
    let rounds = rounds(&mut schedule, ms(500_000));
    let (burst, refresh) = rounds.split_at(7);
    assert!(burst.iter().all(|(_, round)| *round == Round::Burst));
    for (i, (_, round)) in refresh.iter().enumerate() {
        let right = if i % 4 == 0 {
            Round::Check
        } else {
            Round::Refresh
        };
        assert_eq!(*round, right, "{refresh:?}");
    }
    let [burst, refresh] =
        [burst, refresh].map(|all| all.iter().map(|(at, _)| *at).collect::<Vec<_>>());
    assert_eq!(burst, [1000, 1100, 1500, 2600, 3700, 4800, 5900]);
    assert!((35_900..95_900).contains(&refresh[0]), "{refresh:?}");
    assert!(refresh.windows(2).all(|pair| pair[1] - pair[0] == 60_000));
    schedule.stop((VIP, 2));
    assert_eq!(schedule.next(), None);
}

#[test]
fn the_length_and_the_pace_of_a_burst_and_the_refresh_are_settings() {
    let said = |repeat, interval, refresh| {
        let mut schedule = Schedule::new(Pace {
            repeat,
            interval: ms(interval),
            refresh: ms(refresh),
        });
        schedule.start((VIP, 2), ms(0));
        let rounds = rounds(&mut schedule, ms(20_000)).into_iter();
        rounds.map(|(at, _)| at).collect::<Vec<_>>()
    };
    assert_eq!(said(1, 1100, 0), [0]);
    assert_eq!(said(5, 2000, 0), [0, 100, 500, 2500, 4500]);
    let refreshed = said(1, 1100, 4000);
    assert!((5..=6).contains(&refreshed.len()), "{refreshed:?}");
}

#[test]
fn addresses_that_were_taken_over_together_are_refreshed_at_different_times() {
    let mut schedule = Schedule::default();
    for n in 0..600 {
        schedule.start((Ipv4Addr::from_bits(n).into(), 2), ms(0));
    }
    while schedule.next() < Some(ms(5000)) {
        schedule.due(ms(5000));
    }
    for second in 35..95 {
        let due = schedule.due(ms(1000 * second + 1000)).len();
        assert!(due < 30, "{due} in second {second}");
    }
}

#[test]
fn missed_rounds_are_not_made_up_for() {
    let mut schedule = Schedule::default();
    schedule.start((VIP, 2), ms(0));
    assert_eq!(schedule.due(ms(3000)).len(), 1);
    assert_eq!(schedule.next(), Some(ms(3800)));
}

#[test]
fn an_announcement_has_both_forms_and_goes_to_everybody() {
    let mut memory = Memory::default();
    announce(&mut memory, 2, VIP, Round::Burst).unwrap();
    let forms: Vec<_> = memory
        .sent
        .iter()
        .map(|(i, frame)| match frame {
            Frame::Arp(a) => (*i, a.operation, a.destination, a.sender, a.target),
            Frame::Ndp(_) => panic!("{frame:?}"),
        })
        .collect();
    let both = [Operation::Request, Operation::Reply].map(|o| (2, o, Mac::BROADCAST, V4, V4));
    assert_eq!(forms, both);
}

#[test]
fn members_are_asked_without_making_them_doubt_their_addresses() {
    let own: IpAddr = "fd00::1".parse().unwrap();
    let member: IpAddr = "fd00::2".parse().unwrap();
    let mut memory = Memory::default();
    ask_member(&mut memory, 2, member, None).unwrap();
    assert!(memory.sent.is_empty(), "no address to ask from");
    ask_member(&mut memory, 2, member, Some(own)).unwrap();
    ask_member(&mut memory, 2, VIP, None).unwrap();
    let [(2, Frame::Ndp(question)), (2, Frame::Arp(probe))] = memory.sent.as_slice() else {
        panic!("{:?}", memory.sent);
    };
    assert_eq!(IpAddr::from(question.from), own);
    assert_eq!(IpAddr::from(question.target), member);
    assert_eq!((probe.target, probe.sender), (V4, Ipv4Addr::UNSPECIFIED));
}

#[test]
fn a_question_is_answered_once_with_the_address_of_the_interface() {
    let mut memory = Memory::default();
    let question = Arp {
        sender: Ipv4Addr::new(172, 17, 0, 9),
        ..Arp::gratuitous(Operation::Request, V4, FOREIGN)
    };
    assert!(answer(&mut memory, 7, &Frame::Arp(question)).unwrap());
    assert_eq!(memory.sent.len(), 1);
    assert_eq!(
        (memory.sent[0].0, memory.sent[0].1.claims()),
        (7, Some((VIP, Mac([2, 0, 0, 0, 0, 7]))))
    );
    assert!(
        !answer(
            &mut memory,
            7,
            &Frame::Arp(Arp::gratuitous(Operation::Request, V4, FOREIGN))
        )
        .unwrap()
    );
}

#[test]
fn a_foreign_claim_is_met_by_one_late_defence_in_ten_seconds() {
    let mut conflicts = Conflicts::default();
    let mut defences = Vec::new();
    for t in (0..30_000).step_by(100) {
        conflicts.foreign((VIP, 2), FOREIGN, ms(t));
        defences.extend(
            conflicts
                .due(ms(t), |_| true, |_| false)
                .iter()
                .map(|d| (t, d.report)),
        );
    }
    assert_eq!(defences, [(500, true), (10_500, false), (20_500, false)]);
}

#[test]
fn reports_of_a_lasting_conflict_are_a_minute_apart() {
    let mut conflicts = Conflicts::default();
    let mut reports = Vec::new();
    for t in (0..200_000).step_by(500) {
        conflicts.foreign((VIP, 2), FOREIGN, ms(t));
        reports.extend(
            conflicts
                .due(ms(t), |_| true, |_| false)
                .iter()
                .filter(|d| d.report)
                .map(|_| t),
        );
    }
    assert!(
        reports.len() == 4 && reports.windows(2).all(|w| w[1] - w[0] >= 60_000),
        "{reports:?}"
    );
}

#[test]
fn a_successor_has_the_last_word() {
    let mut conflicts = Conflicts::default();
    conflicts.foreign((VIP, 2), FOREIGN, ms(0));
    assert_eq!(conflicts.iter().count(), 0, "not reported before it is met");
    assert!(conflicts.due(ms(600), |_| false, |_| false).is_empty());
    assert_eq!(conflicts.next(), None);
}

#[test]
fn a_member_that_claims_an_address_for_a_moment_after_it_handed_it_over_is_no_news() {
    for (until, heard, reports) in [(300, true, 0), (900, true, 1), (300, false, 1)] {
        let mut conflicts = Conflicts::default();
        let (mut met, mut reported) = (0, 0);
        for t in (0..12_000).step_by(100) {
            if t <= until || (until > 300 && t == 11_000) {
                conflicts.foreign((VIP, 2), FOREIGN, ms(t));
            }
            let due = conflicts.due(ms(t), |_| true, |_| heard);
            met += due.len();
            reported += due.iter().filter(|d| d.report).count();
        }
        assert!(met >= 1, "the announcer has the last word");
        assert_eq!(reported, reports, "until {until} ms, heard: {heard}");
        assert_eq!(conflicts.iter().count(), reports);
    }
}

#[test]
fn rounds_of_many_addresses_are_spread_over_the_steps_of_the_loop_and_none_is_lost() {
    let mut schedule = Schedule::default();
    let places: BTreeSet<_> = (0..2000)
        .map(|n| (Ipv4Addr::from_bits(n).into(), 2))
        .collect();
    for place in &places {
        schedule.start(*place, ms(1000));
    }
    let mut said = BTreeSet::new();
    let mut steps = Vec::new();
    while schedule.next() == Some(ms(1000)) {
        let due = schedule.due(ms(1000));
        steps.push(due.len());
        said.extend(due.into_iter().map(|(place, _)| place));
    }
    assert_eq!(said, places);
    assert_eq!(steps, [256, 256, 256, 256, 256, 256, 256, 208]);
}

#[test]
fn a_member_that_is_not_heard_is_met_by_a_defence_at_once_and_its_insistence_is_measured() {
    let mut conflicts = Conflicts::default();
    let (mut defences, mut lasted) = (Vec::new(), Vec::new());
    for t in [0, 100, 500, 1600, 2700, 20_000] {
        lasted.push(conflicts.unheard((VIP, 2), FOREIGN, ms(t)));
        defences.extend(conflicts.due(ms(t), |_| true, |_| false).iter().map(|_| t));
    }
    assert_eq!(lasted, [0, 100, 500, 1600, 2700, 0].map(ms));
    assert_eq!(defences, [0, 1600, 2700, 20_000]);
}
