//! After a power cut, the first node gives a later one the addresses that have no sessions.

use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::client::{self, Ask, Flow};
use ferrolb_tests::need::Need;
use ferrolb_tests::node::{Node, PodLinks};
use ferrolb_tests::solo::{Solo, WEB, service};
use ferrolb_tests::{need, wait};

const WHILE: Duration = Duration::from_secs(40);

#[test]
fn a_node_that_starts_late_gets_only_the_addresses_without_sessions() {
    need!(
        "a_node_that_starts_late_gets_only_the_addresses_without_sessions",
        Need::Root,
        Need::Ferrolb,
        Need::Datapath,
        Need::Tool("nginx")
    );
    let mut solo = Solo::new("cold-start");
    let address = |last| Ipv4Addr::new(172, 17, 255, last);
    for (name, last, more) in [
        ("game", 3, ""),
        ("idle", 4, ""),
        ("sticky", 5, "  sessionAffinity: ClientIP\n"),
    ] {
        let text = service(
            name,
            address(last),
            more,
            "  - {port: 9001, protocol: UDP}\n",
        );
        solo.manifests.write(&format!("{name}.yaml"), &text);
    }
    // One of two members could not assign addresses, so the first run is without the other.
    solo.start();
    solo.node.drop_agent();
    let mut late = Node::new(&mut solo.lan, 2, PodLinks::Routed);
    late.routes_to(&[&solo.node]);
    solo.manifests.node(&late);
    solo.setup
        .members
        .push((late.name.clone(), late.host.v4.into()));
    // With a second node, a stall on a busy machine could move a VIP.
    solo.setup.timer_scale = 2;
    solo.start();
    let netns = &solo.client.netns;
    let mut flow = wait::expect("a connection", WHILE, || {
        netns.run(|| Flow::open((WEB, 9000).into(), Ask::default()))
    });
    let game = (address(3), 9001).into();
    let play = || netns.run(move || client::udp(game, Ask::default()));
    wait::expect("a flow of UDP", WHILE, play);

    late.start_agent(&solo.setup);
    let expect = |moved: &[&str], has_note: bool| {
        wait::expect(&format!("{moved:?} move"), WHILE, || {
            std::thread::sleep(Duration::from_millis(300));
            let _ = play();
            let status = solo.node.status(&solo.setup)?;
            let services = status["services"].as_array().into_iter().flatten();
            let its = services.filter(|s| s["addresses"][0]["node"] == "node-2");
            let is_right = its
                .filter_map(|s| s["name"].as_str())
                .eq(moved.iter().copied())
                && status["notes"].to_string().contains("ferrolb rebalance") == has_note;
            is_right.then_some(()).ok_or(status.to_string())
        });
    };
    expect(&["idle"], true);
    flow.ping().unwrap();
    // A node that returns from a drain is no latecomer.
    late.set_drained(&solo.setup, true).unwrap();
    late.set_drained(&solo.setup, false).unwrap();
    expect(&[], false);
}
