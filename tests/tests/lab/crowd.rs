//! Nodes with 500 addresses, during a planned move and during a flood.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use ferrolb_speaker::layer2::frame::Frame;
use ferrolb_speaker::layer2::frame::arp::Mac;
use ferrolb_speaker::ownership::wire::transport::PORT;
use ferrolb_tests::arp::{Questions, mac_text, send};
use ferrolb_tests::client::arp;
use ferrolb_tests::crowd::Crowd;
use ferrolb_tests::late::Lateness;
use ferrolb_tests::need::Need;
use ferrolb_tests::timers::FINAL_FAILOVER;
use ferrolb_tests::{need, wait};

use crate::tenant::longest_silence;

const WHILE: Duration = Duration::from_secs(30);

#[test]
fn a_third_of_500_addresses_leave_their_node_within_50_ms_without_an_answer() {
    need!(
        "a_third_of_500_addresses_leave_their_node_within_50_ms_without_an_answer",
        Need::Root,
        Need::Ferrolb
    );
    let mut crowd = Crowd::prepared(500, |_, _, setup| setup.use_default_timers());
    let file = |crowd: &Crowd, node: usize| {
        let name = format!("manifests/lab-{}.yaml", crowd.nodes[node].name);
        crowd.setup.folder.join(name)
    };
    let taint = r#""spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}],"#;
    for spec in [r#""spec": {"unschedulable": true,"#, taint] {
        let (node, mac, its) = crowd.fullest();
        let watched = [0, its.len() / 2, its.len() - 1].map(|at| its[at]);
        let questions = watched
            .map(|address| Questions::start(&crowd.client, address, Duration::from_millis(5)));
        let (lateness, path) = (Lateness::start(), file(&crowd, node));
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, text.replace(r#""spec": {"#, spec)).unwrap();
        wait::until("its addresses are gone", WHILE, || {
            crowd.calm();
            crowd.owners.values().all(|owner| *owner != mac)
        });
        let silence = questions.map(|asked| longest_silence(&asked.finish()));
        let late = lateness.so_far();
        println!(
            "{} addresses: {silence:?} of silence; the machine was {late:?} late",
            its.len()
        );
        assert!(
            silence
                .iter()
                .all(|one| *one < Duration::from_millis(50) + late),
            "{silence:?}"
        );
    }
}

#[test]
fn a_flood_of_broken_frames_and_datagrams_moves_no_address() {
    need!(
        "a_flood_of_broken_frames_and_datagrams_moves_no_address",
        Need::Root,
        Need::Ferrolb,
        Need::Tool("arping")
    );
    let mut crowd = Crowd::prepared(500, |_, _, setup| setup.use_default_timers());
    let address = *crowd.owners.keys().next().unwrap();
    let stranger = Mac([2, 0, 0, 0, 0, 66]);
    let good = [IpAddr::from(address), "fd00:17::99".parse().unwrap()];
    let good = good.map(|target| Frame::probe(target, stranger).build());
    // Each octet after the Ethernet header with other values, and each length.
    let broken = good.iter().flat_map(|frame| {
        let changed = (14..frame.len()).flat_map(move |at| {
            [0, 1, 0x7f, 0xff].map(|octet| [&frame[..at], &[octet], &frame[at + 1..]].concat())
        });
        changed.chain((14..=frame.len()).map(|length| frame[..length].to_vec()))
    });
    let broken: Vec<Vec<u8>> = broken.collect();
    let nodes: Vec<Ipv4Addr> = crowd.nodes.iter().map(|node| node.host.v4).collect();
    let socket = crowd
        .client
        .netns
        .run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    for _ in 0..50 {
        send(&crowd.client, broken.clone());
        for (bytes, node) in broken.iter().zip(nodes.iter().cycle()) {
            let _ = socket.send_to(&bytes.repeat(bytes.len() % 20), (*node, PORT));
        }
    }
    assert_eq!(crowd.calm(), 0);
    assert_eq!(arp(&crowd.client.netns, address).len(), 1);
    for node in &crowd.nodes {
        let status = node.status(&crowd.setup).unwrap();
        assert!(
            status["speaker"]["dropped"].as_u64() > Some(0),
            "{}",
            status["speaker"]
        );
    }
}

#[test]
fn after_a_split_a_client_of_the_smaller_side_learns_who_has_each_address() {
    need!(
        "after_a_split_a_client_of_the_smaller_side_learns_who_has_each_address",
        Need::Root,
        Need::Ferrolb
    );
    split_and_heal(false);
}

/// As when its neighbour entries have failed. The node then starts anew, and tells nobody whom it took for dead.
#[test]
fn after_a_split_a_client_learns_the_owners_although_its_node_could_not_send_at_first() {
    need!(
        "after_a_split_a_client_learns_the_owners_although_its_node_could_not_send_at_first",
        Need::Root,
        Need::Ferrolb,
        Need::Nft
    );
    split_and_heal(true);
}

/// Splits one node and the client off the LAN, and joins them again. `is_silent`: at first, nothing leaves that node.
fn split_and_heal(is_silent: bool) {
    // Without a refresh, only a burst can tell it.
    let mut crowd = Crowd::new(9, &["--garp-refresh=0".to_owned()]);
    let (node, mac, _) = crowd.fullest();
    let ports = [&crowd.nodes[node].host, &crowd.client].map(|host| host.port.clone());
    let switch = crowd.lan.netns().clone();
    let connect = |to: &str| {
        switch.ip(&ports
            .clone()
            .map(|port| format!("link set {port} master {to}\n"))
            .concat())
    };
    if is_silent {
        // It will answer no ARP request, so it hears only those who have not forgotten its Ethernet address.
        let address = crowd.nodes[node].host.v4;
        let mac = mac_text(&mac);
        let entry = format!("neigh replace {address} lladdr {mac} dev eth0 nud permanent\n");
        for other in crowd.nodes.iter().filter(|other| other.host.v4 != address) {
            other.netns().ip(&entry);
        }
    }
    switch.ip("link add apart up type bridge\n");
    // Without a station that answers it, the node would conclude that it cannot receive.
    arp(&crowd.client.netns, crowd.nodes[node].host.v4);
    connect("apart");
    let has = |crowd: &mut Crowd, what, count: usize| {
        wait::until(what, WHILE, || {
            crowd.calm();
            crowd.owners.values().filter(|owner| **owner == mac).count() == count
        });
    };
    has(&mut crowd, "the node announces everything to the client", 9);
    // The bursts of both sides end, and the failover becomes final.
    std::thread::sleep(FINAL_FAILOVER * crowd.setup.timer_scale);
    let node = &crowd.nodes[node];
    if is_silent {
        node.silence(true);
    }
    connect("br0");
    if is_silent {
        wait::until("it notices that it cannot send", WHILE, || {
            node.agent_log()
                .contains("do not receive this node's messages")
        });
        node.silence(false);
    }
    has(
        &mut crowd,
        "the majority announces everything to the client",
        0,
    );
}

#[test]
fn addresses_stay_where_they_were_when_all_nodes_lose_their_carrier_together() {
    need!(
        "addresses_stay_where_they_were_when_all_nodes_lose_their_carrier_together",
        Need::Root,
        Need::Ferrolb
    );
    // A busy machine must not make one port come back a second after another.
    let mut crowd = Crowd::prepared(9, |_, _, setup| setup.timer_scale = 3);
    let before = crowd.owners.clone();
    for down in [Duration::from_millis(600), Duration::from_secs(4)] {
        let set = |state: &str| {
            let ports = crowd
                .nodes
                .iter()
                .map(|node| format!("link set {} {state}\n", node.host.port));
            crowd.lan.netns().ip(&ports.collect::<String>());
        };
        set("down");
        std::thread::sleep(down);
        crowd.listener.take();
        crowd.owners.clear();
        set("up");
        wait::until("all are announced again", WHILE, || {
            crowd.calm();
            crowd.owners.len() == before.len()
        });
        assert_eq!(crowd.owners, before, "after {down:?}");
    }
}
