//! New connections avoid the endpoints of a Suspect node. Sessions move or end only when the node is Down.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{Ask, Flow, fresh_port, http_text, udp_on};
use ferrolb_tests::direct::{SOON, Site, V4, V6};
use ferrolb_tests::need::Need;
use ferrolb_tests::node::problems;
use ferrolb_tests::settle::settled;
use ferrolb_tests::{need, wait};
use serde_json::json;

/// Three nodes with a pod each. The first announces.
fn site(forwarding: &'static str, spec: serde_json::Value) -> Site {
    let mut site = Site::new(&[1, 1, 1]);
    (site.forwarding, site.spec) = (forwarding, spec);
    site.start();
    site.expect_targets(if forwarding == "nat" { &[] } else { &[1, 1, 1] });
    site.move_to(0);
    site
}

fn brief() -> Ask {
    Ask {
        source_port: fresh_port(),
        timeout: Duration::from_millis(300) * wait::slowness(),
        ..Ask::default()
    }
}

/// Waits until all of many new connections are answered, and by the pods of these nodes.
#[track_caller]
fn expect_nodes(site: &Site, nodes: &[&str]) {
    for to in [V4, V6] {
        wait::expect("the nodes that answer", SOON, || {
            let ask = move |_| Ok(Flow::open(to, brief())?.answer.pod[..6].to_owned());
            let seen: std::io::Result<BTreeSet<_>> =
                site.client.netns.run(move || (0..24).map(ask).collect());
            seen.as_ref()
                .is_ok_and(|seen| seen.iter().eq(nodes))
                .then_some(())
                .ok_or(seen)
        });
    }
}

fn is_left_out(site: &Site) -> bool {
    let status = site.nodes[0].status(&site.setup).unwrap_or_default();
    let is_it = |problem: &serde_json::Value| problem["cause"]["problem"] == "UnreachableNode";
    problems(&status).iter().any(is_it)
}

fn cut_off_third(site: &Site, is: bool) {
    let master = if is { "nomaster" } else { "master br0" };
    let port = &site.nodes[2].host.port;
    site.lan.netns().ip(&format!("link set {port} {master}\n"));
}

/// Opens connections until one reaches the third node.
fn to_third<T: Send + 'static>(site: &Site, open: fn(SocketAddr) -> (String, T)) -> T {
    let mut all = (0..100).map(|_| site.client.netns.run(move || open(V4)));
    all.find(|(pod, _)| pod.starts_with("node-3")).unwrap().1
}

fn open_udp(to: SocketAddr) -> (String, UdpSocket) {
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap();
    socket.connect(to).unwrap();
    (udp_on(&socket, Ask::default()).unwrap().pod, socket)
}

fn open_tcp(to: SocketAddr) -> (String, Flow) {
    let flow = Flow::open(to, Ask::default()).unwrap();
    (flow.answer.pod.clone(), flow)
}

/// Cuts the third node off while `meanwhile` runs, which must end before the node is Down.
fn while_third_is_suspect(site: &Site, meanwhile: impl FnOnce()) {
    cut_off_third(site, true);
    wait::until("the third node is Suspect", SOON, || is_left_out(site));
    meanwhile();
    cut_off_third(site, false);
    // The third node may have claimed the VIPs while it was alone.
    wait::until(
        "the third node is Up, and the first owns the VIPs",
        SOON,
        || !is_left_out(site) && [V4, V6].map(|to| site.announcer(to)) == [0, 0],
    );
    site.client.netns.ip("neigh flush all\n");
}

#[test]
fn udp_streams_stay_with_a_suspect_node_and_leave_a_down_node() {
    need!(
        "udp_streams_stay_with_a_suspect_node_and_leave_a_down_node",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    for forwarding in ["nat", "direct"] {
        let site = site(forwarding, json!({}));
        expect_nodes(&site, &["node-1", "node-2", "node-3"]);
        let streams = [to_third(&site, open_udp), to_third(&site, |_| open_udp(V6))];
        let sessions = || {
            streams.each_ref().map(|socket| {
                let answer = wait::expect("an answer", SOON * 2, || udp_on(socket, brief()));
                (answer.pod, answer.from)
            })
        };
        let before = sessions();
        while_third_is_suspect(&site, || {
            expect_nodes(&site, &["node-1", "node-2"]);
            for socket in &streams {
                udp_on(socket, brief()).expect_err(forwarding);
            }
        });
        assert_eq!(sessions(), before, "{forwarding}");
        cut_off_third(&site, true);
        wait::until("the streams have moved", SOON * 2, || {
            sessions().iter().all(|(pod, _)| !pod.starts_with("node-3"))
        });
    }
}

#[test]
fn a_client_that_connects_while_its_node_is_suspect_keeps_its_affinity() {
    need!(
        "a_client_that_connects_while_its_node_is_suspect_keeps_its_affinity",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    for forwarding in ["nat", "direct"] {
        let site = site(forwarding, json!({"sessionAffinity": "ClientIP"}));
        let source = |number| Ipv4Addr::new(172, 17, 9, number);
        let addresses = (1..=60).map(|number| format!("addr add {}/32 dev eth0\n", source(number)));
        site.client.netns.ip(&String::from_iter(addresses));
        let node_of = |number, mut ask: Ask| {
            ask.source = Some(source(number).into());
            let flow = site.client.netns.run(move || Flow::open(V4, ask));
            flow.map(|flow| flow.answer.pod[..6].to_owned())
        };
        let client = (1..=40)
            .find(|n| node_of(*n, Ask::default()).unwrap() == "node-3")
            .unwrap();
        while_third_is_suspect(&site, || {
            node_of(client, brief()).expect_err(forwarding);
            // A steering node cannot tell a new client from a returning one.
            for new in (41..=60).filter(|_| forwarding == "nat") {
                assert_ne!(node_of(new, Ask::default()).unwrap(), "node-3");
            }
        });
        let node = wait::expect("an answer", SOON, || node_of(client, brief()));
        assert_eq!(node, "node-3", "{forwarding}");
    }
}

#[test]
fn connections_are_reset_once_their_node_is_down_and_their_endpoint_is_not_ready() {
    need!(
        "connections_are_reset_once_their_node_is_down_and_their_endpoint_is_not_ready",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    for (forwarding, is_down_first) in [("nat", true), ("nat", false), ("direct", true)] {
        let mut site = site(forwarding, json!({}));
        expect_nodes(&site, &["node-1", "node-2", "node-3"]);
        let (mut tcp, udp) = (to_third(&site, open_tcp), to_third(&site, open_udp));
        cut_off_third(&site, true);
        if is_down_first {
            wait::expect("the node is Down", SOON * 2, || udp_on(&udp, brief()));
        }
        site.endpoints[2].is_ready = false;
        site.write();
        wait::until("the connection is reset", SOON * 2, || {
            tcp.ping()
                .is_err_and(|e| e.kind() == ErrorKind::ConnectionReset)
        });
    }
}

#[test]
fn a_node_that_is_cut_off_loses_its_share_and_its_udp_flows_and_keeps_its_connections() {
    need!(
        "a_node_that_is_cut_off_loses_its_share_and_its_udp_flows_and_keeps_its_connections",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = site("nat", json!({}));
    expect_nodes(&site, &["node-1", "node-2", "node-3"]);
    let mut tcp = to_third(&site, open_tcp);
    let udp = to_third(&site, open_udp);
    cut_off_third(&site, true);
    expect_nodes(&site, &["node-1", "node-2"]);
    wait::expect("the flow has moved", SOON, || udp_on(&udp, brief()));

    let (first, pod) = (&site.nodes[0], site.endpoints[2].pod.v4);
    wait::until("the status says so", SOON, || is_left_out(&site));
    let explained = first.command(&site.setup, &["explain", "tcp"]);
    let explained = explained.unwrap_or_else(|text| text);
    assert!(
        explained.contains(&format!("exclude {pod} and ")),
        "{explained}"
    );
    let get = || http_text(([127, 0, 0, 1], 10249).into(), "/metrics", Ask::default());
    let metrics = first.netns().run(get).unwrap();
    let line = r#"ferrolb_proxy_left_out_endpoints{endpoint_node="node-3"} 2"#;
    assert!(metrics.contains(line), "{metrics}");

    // The new agent has never heard that kernel.
    site.nodes[0].drop_agent();
    site.nodes[0].start_agent(&site.setup);
    wait::until("it is left out again", SOON, || is_left_out(&site));

    cut_off_third(&site, false);
    expect_nodes(&site, &["node-1", "node-2", "node-3"]);
    tcp.ping().unwrap();
    wait::expect("all endpoints count as used", SOON, || {
        let counts = site.nodes[0].status(&site.setup)?["services"][0]["endpoints"].clone();
        (counts["used"] == counts["ready"])
            .then_some(())
            .ok_or(counts.to_string())
    });
}

#[test]
fn a_node_without_its_agent_or_the_members_network_keeps_its_share() {
    need!(
        "a_node_without_its_agent_or_the_members_network_keeps_its_share",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = site("nat", json!({}));
    // Its pods can still be reached.
    site.nodes[2]
        .netns()
        .nft("table ip deaf { chain in { type filter hook input priority 0; policy drop; }; }");
    site.nodes[1].drop_agent();
    site.nodes[2].drop_agent();
    let are_dead = |site: &Site, count| {
        let status = site.nodes[0].status(&site.setup).unwrap();
        let members = status["members"].as_array().unwrap().iter();
        members.filter(|member| member["state"] == "Dead").count() == count
    };
    wait::until("both count as dead", SOON * 2, || are_dead(&site, 2));
    let time = Duration::from_millis(1500) * site.setup.timer_scale;
    wait::holds("no endpoint is left out", time, || !is_left_out(&site)).unwrap();
    expect_nodes(&site, &["node-1", "node-2", "node-3"]);
}

#[test]
fn a_client_with_affinity_leaves_a_node_that_is_cut_off_unless_that_is_switched_off() {
    need!(
        "a_client_with_affinity_leaves_a_node_that_is_cut_off_unless_that_is_switched_off",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = site("nat", json!({"sessionAffinity": "ClientIP"}));
    let make_ready = |site: &mut Site, ready: [bool; 3]| {
        for (endpoint, is_ready) in site.endpoints.iter_mut().zip(ready) {
            endpoint.is_ready = is_ready;
        }
        site.write();
    };
    make_ready(&mut site, [false, false, true]);
    expect_nodes(&site, &["node-3"]);
    make_ready(&mut site, [false, true, true]);
    cut_off_third(&site, true);
    expect_nodes(&site, &["node-2"]);

    let second = site.endpoints.remove(1);
    let first = site.endpoints.remove(0);
    site.write();
    wait::expect("explain says why nobody answers", SOON, || {
        let said = site.nodes[0].command(&site.setup, &["explain", "tcp"]);
        let is_it = |text: &String| text.contains("because no other endpoint is left");
        said.as_ref().is_err_and(is_it).then_some(()).ok_or(said)
    });
    site.endpoints.splice(0..0, [first, second]);
    site.write();

    site.setup
        .extra
        .push("--keep-unreachable-endpoints".to_owned());
    site.nodes[0].drop_agent();
    site.nodes[0].start_agent(&site.setup);
    settled(&site.nodes[..1], &site.setup, &[]).unwrap();
    let time = Duration::from_millis(1500) * site.setup.timer_scale;
    wait::holds("no endpoint is left out", time, || !is_left_out(&site)).unwrap();
}

#[test]
fn an_owner_leaves_out_the_pods_that_it_does_not_reach_and_yields_if_none_is_left() {
    need!(
        "an_owner_leaves_out_the_pods_that_it_does_not_reach_and_yields_if_none_is_left",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = site("nat", json!({}));
    let _own = site.endpoints.remove(0);
    site.write();
    expect_nodes(&site, &["node-2", "node-3"]);
    site.nodes[0].loses_routes_to(&site.nodes[2]);
    expect_nodes(&site, &["node-2"]);
    // The others are drained, and better all the same.
    site.nodes[0].loses_routes_to(&site.nodes[1]);
    expect_nodes(&site, &["node-2", "node-3"]);
    site.nodes[0].routes_to(&Vec::from_iter(&site.nodes));
    wait::until("the address is back", SOON, || site.announcer(V4) == 0);
    expect_nodes(&site, &["node-2", "node-3"]);
}

#[test]
fn a_target_without_its_agent_serves_the_new_flows_of_a_dead_target() {
    need!(
        "a_target_without_its_agent_serves_the_new_flows_of_a_dead_target",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[0, 1, 1]);
    site.start();
    site.expect_targets(&[0, 1, 1]);
    site.move_to(0);
    site.nodes[1].drop_agent();
    site.nodes[2].drop_agent();
    cut_off_third(&site, true);
    wait::expect("all flows are answered", SOON, || {
        site.client.netns.run(|| {
            (0..24).try_for_each(|_| {
                let socket = UdpSocket::bind("0.0.0.0:0")?;
                socket.connect(V4)?;
                udp_on(&socket, brief()).map(drop)
            })
        })
    });
}
