#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::sync::atomic::{AtomicU64, Ordering};

use ferrolb_api::delta;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_controller::state::Settings;
use ferrolb_proxy::datapath::Kind as Datapath;
use ferrolb_proxy::sync_loop::Watchdog;
use ferrolb_speaker::snapshot::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{oneshot, watch};

use super::status::reports_for_cluster;
use super::*;
use crate::identity::{Host, identify};
use crate::observed::Observed;
use crate::outbox::Outbox;
use crate::parts::{ProxyPart, SpeakerPart};
use crate::report::no_effect;

/// Renames one object many times.
struct BusySource(u32);

impl Source for BusySource {
    async fn next(&mut self) -> Option<Batch> {
        if self.0 == 0 {
            return std::future::pending().await;
        }
        self.0 -= 1;
        let node = ferrolb_api::view::Node {
            name: "a".into(),
            uid: self.0.to_string(),
            ..Default::default()
        };
        Some(Batch {
            changes: vec![Change::Upsert(Object::Node(node.into()))],
            ..Batch::default()
        })
    }
}

/// Nothing is written to the state folder, because no agent is known.
fn args() -> AgentConfig {
    AgentConfig::new("/nonexistent")
}

/// A node whose parts do nothing, the sending side of its questions, and the other ends of its channels.
fn node(
    source: impl Source + 'static,
) -> (Started<Observed>, mpsc::Sender<StatusRequest>, impl Sized) {
    let (to_proxy, from_proxy) = mpsc::channel(1);
    let (to_speaker, from_speaker) = mpsc::channel(1);
    let (tell_services, services) = delta::channel();
    let (tell_proxy, snapshot) = watch::channel(Default::default());
    let proxy = ProxyPart {
        can_steer: false,
        watchdog: Watchdog::default(),
        changes: Outbox::new(to_proxy),
        nodes: watch::Sender::default(),
        services,
        snapshot,
        stop: oneshot::channel().0,
        meter: Default::default(),
    };
    let (members, from_members) = mpsc::channel(1);
    let (tell_addresses, addresses) = delta::channel();
    let (tell_speaker, snapshot) = watch::channel(SpeakerSnapshot::default());
    let speaker = SpeakerPart {
        changes: Outbox::new(to_speaker),
        members: watch::Sender::default(),
        to_members: mpsc::channel(1).0,
        from_members,
        addresses,
        has_started: watch::channel(true).1,
        snapshot,
        stop: watch::Sender::default(),
        meter: Default::default(),
    };
    let (ask, requests) = mpsc::channel(1);
    let host = Host {
        name: "a".into(),
        address: Some([192, 0, 2, 1].into()),
    };
    let started = Started {
        source: feed(source),
        authority: Observed::new(Settings::default()).on("a"),
        proxy: ProxyChoice::named(Some(Datapath::Nftables)),
        parts: Parts {
            proxy: Some(proxy),
            speaker,
            bgp: crate::bgp::BgpPart {
                routes: delta::channel().1,
                snapshot: watch::Sender::default().subscribe(),
            },
            interfaces: watch::Sender::default().subscribe(),
            hand_back: Default::default(),
            has_surplus: watch::Sender::default().subscribe(),
            no_proxy: watch::Sender::default().subscribe(),
            key_file: None,
        },
        requests,
        health_server: HealthServer::at(None),
        exporter: None,
        tasks: Tasks::new(),
        identity: identify(&args(), None, &host, &[]).unwrap(),
        to_api: None,
        launch: Launch::default(),
    };
    let of_proxy = (from_proxy, tell_services, tell_proxy);
    let of_speaker = (from_speaker, members, tell_addresses, tell_speaker);
    (started, ask, (of_proxy, of_speaker))
}

#[tokio::test(start_paused = true)]
async fn a_part_that_never_ends_does_not_keep_a_node_from_stopping() {
    let (started, _ask, _ends) = node(BusySource(0));
    let mut node = Node::new(&args(), started);
    node.tasks.spawn(std::future::pending());
    let began = tokio::time::Instant::now();
    assert!(node.stop(Stop::Restart).await.is_ok());
    assert_eq!(began.elapsed(), SHUTDOWN_TIMEOUT);
}

#[tokio::test]
async fn daemons_that_take_nothing_in_keep_no_node_from_answering() {
    let (node, ask, _ends) = node(BusySource(1000));
    let running =
        tokio::spawn(async { run(&args(), node, Batch::default(), Signals::new().unwrap()).await });
    for _ in 0..10 {
        let (request, answer) = oneshot::channel();
        ask.send(request).await.unwrap();
        let answer = tokio::time::timeout(Duration::from_secs(60), answer).await;
        answer.expect("the node answers").unwrap();
    }
    running.abort();
}

#[tokio::test]
async fn reports_wait_for_the_first_pass_of_the_proxy_and_half_a_second_for_the_speaker() {
    let (started, _ask, _ends) = node(BusySource(0));
    let mut node = Node::new(&args(), started);
    let proxy = watch::Sender::default();
    node.parts.proxy.as_mut().unwrap().snapshot = proxy.subscribe();
    node.status.mark_dirty();
    let mut now = Instant::now() + Duration::from_secs(10);
    for (is_starting, millis, is_waiting) in
        [(true, 0, true), (false, 100, true), (false, 400, false)]
    {
        now += Duration::from_millis(millis);
        proxy.send_modify(|snapshot| snapshot.is_starting = is_starting);
        node.tick(now);
        assert_eq!(node.status.is_dirty(), is_waiting);
    }
}

#[tokio::test]
async fn healthz_fails_while_the_loop_of_the_proxy_is_stuck() {
    let (mut started, _ask, _ends) = node(BusySource(0));
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = free.local_addr().unwrap();
    drop(free);
    started.health_server = HealthServer::at(Some(address));
    let turns = Arc::new(AtomicU64::new(0));
    let (of_proxy, of_speaker) = (watch::Sender::default(), watch::Sender::default());
    let proxy = started.parts.proxy.as_mut().unwrap();
    proxy.watchdog = Watchdog::new(Arc::clone(&turns));
    proxy.snapshot = of_proxy.subscribe();
    started.parts.speaker.snapshot = of_speaker.subscribe();
    of_proxy.send_modify(|snapshot| snapshot.passed = true);
    of_speaker.send_modify(|snapshot| snapshot.settled = true);
    let (mut node, mut now) = (Node::new(&args(), started), Instant::now());
    for (seconds, code) in [(50, "200"), (70, "503"), (1, "200")] {
        turns.fetch_add(1, Ordering::Relaxed);
        for _ in 0..seconds {
            now += Duration::from_secs(1);
            node.listeners.tick(&mut node.parts, now);
        }
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream
            .write_all(b"GET /healthz HTTP/1.0\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.split(' ').nth(1), Some(code), "after {seconds} s");
    }
}

#[tokio::test]
async fn a_node_ticks_fast_only_until_it_has_reported_an_event() {
    let (started, _ask, _ends) = node(BusySource(0));
    let mut node = Node::new(&args(), started);
    let began = Instant::now();
    node.tick(began);
    assert_eq!(node.tick_interval(), IDLE_TICK_INTERVAL);
    node.status.mark_dirty();
    node.tick(began + TICK_INTERVAL);
    assert_eq!(node.tick_interval(), TICK_INTERVAL);
    node.tick(began + Duration::from_secs(1));
    assert_eq!(node.tick_interval(), IDLE_TICK_INTERVAL);
}

#[test]
fn a_node_that_never_heard_some_members_speaks_for_all_only_with_a_majority() {
    let member = |name: &str, status| Member {
        name: name.to_owned(),
        address: None,
        status,
        settled: true,
        multiplier: 1,
        draining: false,
        incarnation: 1,
        eligible: 0,
    };
    for (majority, other, placer, expected) in [
        (true, Status::Alive, "a", true),
        (true, Status::Unknown, "a", true),
        (false, Status::Dead, "a", true),
        (false, Status::Unknown, "a", false),
        (true, Status::Alive, "b", false),
    ] {
        let speaker = SpeakerSnapshot {
            majority,
            placer: Some(placer.to_owned()),
            members: vec![member("a", Status::Alive), member("b", other)],
            ..SpeakerSnapshot::default()
        };
        assert_eq!(
            reports_for_cluster(&speaker, "a"),
            expected,
            "{majority} {other:?}"
        );
    }
}

#[tokio::test]
async fn settings_of_ipvs_are_a_note_of_the_nftables_datapath_while_they_are_set() {
    let (started, _ask, _ends) = node(BusySource(0));
    let mut node = Node::new(&args(), started);
    let config = ProxyConfig {
        ipvs_timeouts: [0, 0, 300].map(Duration::from_secs),
        exclude_cidrs: vec!["192.0.2.0/24".parse().unwrap()],
        ..ProxyConfig::default()
    };
    assert_eq!(no_effect::settings(Some(Datapath::Ipvs), &config), None);
    let config = Object::ProxyConfig(Box::new(config));
    let mut status_after = |change| {
        node.apply(Batch {
            changes: vec![change],
            ..Batch::default()
        });
        node.status
            .collect(&node.parts, &node.listeners, &mut node.authority)
    };
    for end in [
        Change::Remove(Kind::ProxyConfig, config.key()),
        Change::Upsert(Object::ProxyConfig(Box::default())),
    ] {
        let status = status_after(Change::Upsert(config.clone()));
        let named = ": ipvs.excludeCIDRs, ipvs.udpTimeout (use conntrack.udpStreamTimeout)";
        assert!(status.notes[0].ends_with(named), "{status:?}");
        assert_eq!(status.problems, []);
        assert_eq!(status_after(end).notes, [""; 0]);
    }
}
