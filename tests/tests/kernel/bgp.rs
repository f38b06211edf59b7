//! Nodes announce to BIRD, and a client behind it reaches them.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ferrolb_tests::attempts::{Attempts, Transport};
use ferrolb_tests::client::{Ask, Flow, http_text};
use ferrolb_tests::direct::connections::Connections;
use ferrolb_tests::direct::{SOON, Site, V4, V6, documents};
use ferrolb_tests::need::Need;
use ferrolb_tests::router::{self, Router, object, peer};
use ferrolb_tests::{need, wait};
use serde_json::{Value, json};

const PASSWORD: &str = "open-sesame";
const PAUSE: Duration = Duration::from_millis(50);

fn configure(site: &Site, objects: &[Value]) {
    site.manifests.write("bgp.yaml", &documents(objects));
}

/// Waits until `explain` on the first node has this text.
#[track_caller]
fn explains(site: &Site, text: &str) {
    wait::expect(text, SOON, || {
        let (Ok(said) | Err(said)) = site.nodes[0].command(&site.setup, &["explain", "tcp"]);
        said.contains(text).then_some(()).ok_or(said)
    });
}

#[test]
fn connections_go_on_while_nodes_are_drained_and_restart_behind_a_router() {
    need!(
        "connections_go_on_while_nodes_are_drained_and_restart_behind_a_router",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("bird")
    );
    let mut site = Site::new(&[1, 1, 0]);
    site.is_on_layer2 = false;
    let password = format!("passive on; password \"{PASSWORD}\";");
    let changes = [("passive on;", &*password), ("as 64501", "as 4200000000")];
    let router = Router::bird(&site.lan, &[router::DUAL_STACK, changes].concat());
    let client = router::client(&site.lan);
    let peer = peer(
        json!({"myASN": 4_200_000_000u32, "password": PASSWORD, "dualStackAddressFamily": true}),
    );
    configure(
        &site,
        &[
            peer,
            object(
                "BGPAdvertisement",
                "all",
                json!({"communities": ["large:1:2:3"], "asPathPrepend": 1}),
            ),
        ],
    );
    // On a busy machine, a restart may take longer than the default.
    site.setup.extra.push("--bgp-restart-time=120".into());
    site.start();
    let routed = |nodes: &[u8]| [V4, V6].map(|to| router.routed(to.ip(), nodes).unwrap());
    routed(&[1, 2, 3]);
    site.expect_targets(&[1, 1, 0]);
    router.expect_text("show route all", "(1, 2, 3)", 6);
    router.expect_text("show route all", "path: 4200000000 4200000000\n", 6);
    router.expect_text("show protocols all", "Restart time: 120", 3);
    explains(&site, "announces 172.17.255.1 to router");

    let (began, connections) = (
        Instant::now(),
        Connections::open(&client, &[V4, V6], 40, PAUSE),
    );
    let attempts = Attempts::start(&client, V4, Transport::Tcp, PAUSE);
    site.nodes[2].agent().unwrap().stop(SOON);
    router.expect_text(
        "show protocols all node3",
        "Neighbor graceful restart active",
        1,
    );
    routed(&[1, 2, 3]);
    site.nodes[2].start_agent(&site.setup);
    router.expect_text("show protocols", "Established", 3);
    std::thread::scope(|scope| {
        scope.spawn(|| site.nodes[0].set_drained(&site.setup, true).unwrap());
        router.expect_text("show route all", "(65535,0)", 2);
    });
    router.expect_text("show route all", "(1, 2, 3)", 4);
    site.nodes[0].set_drained(&site.setup, false).unwrap();
    routed(&[1, 2, 3]);
    assert_eq!(attempts.failed_since(began), []);
    for outcome in connections.finish(None) {
        assert!(
            outcome.stall.is_ok() && outcome.answer.from == outcome.answer.local,
            "{outcome:?}"
        );
    }
    assert_eq!(
        router.log().matches("node1: State changed to up").count(),
        1,
        "{}",
        router.log()
    );

    let node = &site.nodes[0];
    let metrics = node
        .netns()
        .run(|| http_text(([127, 0, 0, 1], 10249).into(), "/metrics", Ask::default()))
        .unwrap();
    assert!(
        metrics.contains("metallb_bgp_session_up{peer=\"172.17.0.1:179\"} 1"),
        "{metrics}"
    );
    for text in [
        metrics,
        node.agent_log(),
        node.status(&site.setup).unwrap().to_string(),
        node.status_text(&site.setup).unwrap(),
    ] {
        assert!(
            text.contains("172.17.0.1") && !text.contains(PASSWORD),
            "{text}"
        );
    }
}

#[test]
fn a_restarted_agent_does_not_offer_a_refused_hold_time_again() {
    need!(
        "a_restarted_agent_does_not_offer_a_refused_hold_time_again",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("bird")
    );
    let mut site = Site::new(&[1]);
    site.forwarding = "nat";
    let router = Router::bird(
        &site.lan,
        &[("passive on;", "passive on; min hold time 30;")],
    );
    configure(
        &site,
        &[
            peer(json!({})),
            object("BGPAdvertisement", "all", json!({})),
        ],
    );
    site.write();
    for _ in 0..2 {
        site.nodes[0].start_agent(&site.setup);
        explains(&site, "announces 172.17.255.1 to router");
        site.nodes[0].agent().unwrap().stop(SOON);
    }
    let log = router.log();
    assert_eq!(
        log.matches("Error: Unacceptable hold time").count(),
        1,
        "{log}"
    );
}

#[test]
fn a_node_says_why_it_has_no_session_and_rejects_the_rest_of_its_aggregate() {
    need!(
        "a_node_says_why_it_has_no_session_and_rejects_the_rest_of_its_aggregate",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("bird")
    );
    let mut site = Site::new(&[1]);
    (site.is_on_layer2, site.forwarding) = (false, "nat");
    let wide = object("BGPAdvertisement", "wide", json!({"aggregationLength": 26}));
    let with = |site: &Site, more: Value| configure(site, &[peer(more), wide.clone()]);
    with(&site, json!({"bfdProfile": "absent"}));
    site.setup
        .extra
        .push("--healthz-bind-address=127.0.0.1:10256".into());
    site.start();
    let is_ready = || {
        let ask = || http_text(([127, 0, 0, 1], 10256).into(), "/healthz", Ask::default());
        site.nodes[0]
            .netns()
            .run(ask)
            .is_ok_and(|text| text.contains("200 OK"))
    };
    explains(&site, "stays unready");
    site.settled();
    wait::holds("a mistake stops a roll-out", Duration::from_secs(1), || {
        !is_ready()
    })
    .unwrap();
    with(&site, json!({"myASN": 7, "connectTime": "1s"}));
    explains(&site, "the router refuses the connection");
    wait::until("a router that is down stops no roll-out", SOON, is_ready);
    let (router, client) = (
        Router::bird(&site.lan, &[("time 1, 10", "time 0, 0")]),
        router::client(&site.lan),
    );
    explains(&site, "Set myASN to the ASN that the router expects");
    site.manifests
        .write("bfd.yaml", &router::documented("kind: BFDProfile"));
    with(&site, json!({"bfdProfile": "quick"}));
    router.routed("172.17.255.0/26", &[1]).unwrap();
    // BIRD shows its hold timer as the rest and the whole.
    for default in ["Restart time: 15\n", "/9\n"] {
        router.expect_text("show protocols all node1", default, 1);
    }
    client.run(|| Flow::open(V4, Ask::default())).unwrap();
    wait::expect("an unused address is refused", SOON, || {
        match client.run(|| Flow::open(([172, 17, 255, 9], 80).into(), Ask::default())) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
            other => Err(format!("{:?}", other.err())),
        }
    });

    // Neither a bad object nor another peer resets the session.
    let silent = object(
        "BGPPeer",
        "silent",
        json!({"myASN": 1, "peerASN": 2, "peerAddress": site.client.v4}),
    );
    configure(&site, &[peer(json!({"vrf": "red"})), silent, wide.clone()]);
    explains(&site, "The session with silent");
    assert!(
        site.nodes[0]
            .status_text(&site.setup)
            .unwrap()
            .contains("spec.vrf: is not supported")
    );
    let updates = || site.nodes[0].status(&site.setup).unwrap()["peers"][0]["updates"].as_u64();
    let before = updates();
    router.ask("reload in node1");
    wait::until("the routes are sent again", SOON, || updates() > before);
    assert_eq!(
        router.log().matches("node1: State changed to up").count(),
        1,
        "{}",
        router.log()
    );
    wait::until("the missing BFD is reported", SOON, || {
        site.nodes[0]
            .status_text(&site.setup)
            .unwrap()
            .contains("does not answer BFD")
    });
    site.manifests.remove("bgp.yaml");
    router.routed("172.17.255.0/26", &[]).unwrap();
}
