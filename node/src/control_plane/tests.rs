#![allow(clippy::unwrap_used)]

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ferrolb_source::probes::Failure;
use proptest::prelude::*;

use super::api_server::{Answers, probe_port};
use super::config::ControlPlaneConfig;
use super::login::state;
use super::preference::{Report, STATES};
use crate::report::model::ApiServerState::{Down, Listening, Ready, Unready};

#[test]
fn a_server_that_wants_credentials_is_better_than_one_that_is_unready_or_hangs() {
    for (answer, expected) in [
        (Ok(()), Ready),
        (Err(Failure::Status(401)), Listening),
        (Err(Failure::Status(403)), Listening),
        (Err(Failure::Status(500)), Unready),
        (Err(Failure::Unanswered(String::new())), Unready),
        (Err(Failure::Unreachable(String::new())), Down),
    ] {
        assert_eq!(state(&answer), expected);
    }
    assert!(STATES.is_sorted());
}

#[test]
fn a_member_is_no_candidate_while_its_server_hangs_or_has_only_just_recovered() {
    let (mut answers, start) = (Answers::default(), Instant::now());
    let at = |millis| start + Duration::from_millis(millis);
    let both = |answers: &Answers, millis| answers.last().zip(answers.worst(at(millis)));
    answers.start_probe(at(0));
    assert_eq!(both(&answers, 1000), None);
    answers.add(Ready, None, at(1000));
    answers.start_probe(at(1250));
    assert_eq!(
        [1300, 1600].map(|millis| both(&answers, millis).unwrap()),
        [(Ready, Ready), (Ready, Unready)]
    );
    answers.add(Unready, None, at(3250));
    for (millis, worst) in [(3500, Unready), (6000, Unready), (6250, Ready)] {
        answers.add(Ready, None, at(millis));
        assert_eq!(both(&answers, millis), Some((Ready, worst)));
    }
}

#[test]
fn a_drain_decides_only_between_equal_servers() {
    let weights = STATES.map(|rank| {
        [true, false].map(|is_drained| {
            Report {
                state: Ready,
                rank,
                is_drained,
            }
            .weight()
        })
    });
    assert!(weights.as_flattened().is_sorted_by(|a, b| 0 < *a && a < b));
}

#[test]
fn a_report_is_the_same_in_every_version() {
    let report = Report {
        state: Ready,
        rank: Unready,
        is_drained: true,
    };
    assert_eq!(report.encode(), [1, 3, 1, 1]);
    assert_eq!(
        [&[1, 3, 1, 1, 9][..], &[2, 3, 1, 1], &[1, 4, 1, 1]].map(Report::decode),
        [Some(report), None, None]
    );
}

proptest! {
    #[test]
    fn any_octets_are_a_report_or_none(bytes in prop::collection::vec(0..5_u8, 0..6)) {
        if let Some(report) = Report::decode(&bytes) {
            prop_assert_eq!(Report::decode(&report.encode()), Some(report));
        }
    }
}

#[test]
fn a_machine_finds_itself_among_the_members_and_mistakes_are_named() {
    let ip = |last| IpAddr::from([192, 0, 2, last]);
    let mut config = ControlPlaneConfig {
        address: ip(100),
        api_port: 6443,
        extra_ports: Vec::new(),
        members: vec![("a".into(), ip(1)), ("b".into(), ip(2))],
        key_file: PathBuf::new(),
        port: 1,
        timer_scale: 1.0,
        probes: true,
        state: PathBuf::new(),
        socket: PathBuf::new(),
        metrics: (ip(1), 0).into(),
        probe_kubeconfig: None,
    };
    let me = |local: &[u8]| {
        config
            .me(&local.iter().copied().map(ip).collect())
            .map_or_else(|e| e.to_string(), str::to_owned)
    };
    assert_eq!(me(&[2, 7]), "b");
    assert!(
        me(&[7]).contains("no --member matches an IP of this machine (local IPs: 192.0.2.7)")
            && me(&[1, 2]).contains("several members (a, b)")
    );
    config.check().unwrap();
    for (third, says) in [
        (ip(100), "is the IP of member c"),
        (ip(1), "give each member its own IP"),
        ("fd00::1".parse().unwrap(), "the same IP family"),
    ] {
        config.members.splice(2.., [("c".into(), third)]);
        assert!(
            config.check().unwrap_err().to_string().contains(says),
            "{says}"
        );
    }
}

#[tokio::test]
async fn an_extra_port_counts_only_where_clients_would_reach_it() {
    let address = IpAddr::from([127, 0, 0, 100]);
    for (bound, is_reached) in [
        ("127.0.0.100", true),
        ("0.0.0.0", true),
        ("127.0.0.1", false),
    ] {
        let listener = std::net::TcpListener::bind((bound, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut probe = ferrolb_api::view::Probe::new("127.0.0.1".into(), port, None);
        probe.timeout = Duration::from_secs(60);
        let answer = probe_port(address, &probe).await;
        assert_eq!(answer.is_ok(), is_reached, "{bound}: {answer:?}");
    }
}
