//! Members that cannot hear each other, or that have no address of their own: each says what is wrong and what to open or change.

use std::collections::BTreeSet;
use std::time::Duration;

use ferrolb_tests::arp::Questions;
use ferrolb_tests::client::{arp, mac};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::late::Lateness;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks, problems};
use ferrolb_tests::rows::{ADDRESSES, WEB, one_mac};
use ferrolb_tests::timers::FINAL_FAILOVER;
use ferrolb_tests::wait;

use crate::tenant::longest_silence;

const WHILE: Duration = Duration::from_secs(30);

fn cluster() -> Cluster {
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    // Two members: a third one that is not started is one more that is not heard.
    cluster.setup.members.truncate(2);
    cluster.manifests.remove("lab-node-3.yaml");
    cluster
}

/// Starts both nodes, each with its own settings.
fn start(cluster: &mut Cluster, setups: &[AgentSetup; 2]) {
    for (node, setup) in cluster.nodes.iter_mut().zip(setups) {
        node.start_agent(setup);
    }
}

/// Waits until the node's status has a problem of this object that contains this text.
fn complains(cluster: &Cluster, node: usize, setup: &AgentSetup, object: &str, text: &str) {
    let node = &cluster.nodes[node];
    wait::expect(&format!("{} complains", node.name), WHILE, || {
        let status = node.status(setup)?;
        let problems = status["problems"].as_array().cloned().unwrap_or_default();
        let has = |p: &serde_json::Value| {
            let message = p["message"].as_str().unwrap_or_default();
            p["object"] == object && message.contains(text)
        };
        if problems.iter().any(has) {
            Ok(())
        } else {
            Err(format!("{problems:?}"))
        }
    });
}

/// Waits until one node answers for the address of `web`, and returns which.
fn announcer(cluster: &Cluster) -> usize {
    wait::expect("one node announces it", WHILE, || {
        let answers = arp(&cluster.client.netns, WEB);
        let is_mine = |node: &Node| answers == [mac(node.netns(), "eth0")];
        let announcer = cluster.nodes[..2].iter().position(is_mine);
        announcer.ok_or(answers)
    })
}

#[test]
fn nodes_that_do_not_hear_each_other_name_the_port_to_open() {
    need!(
        "nodes_that_do_not_hear_each_other_name_the_port_to_open",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = cluster();
    let mut setups = [cluster.setup.clone(), cluster.setup.clone()];
    setups[1]
        .extra
        .extend(["--port", "7950"].map(str::to_owned));
    start(&mut cluster, &setups);
    for (node, other, port) in [(0, "node-2", 7947), (1, "node-1", 7950)] {
        let object = format!("node node-{}", node + 1);
        let text = format!(
            "receives nothing from any other member ({other}), so several nodes may announce the same VIPs: if their agents are running, open UDP port {port} "
        );
        complains(&cluster, node, &setups[node], &object, &text);
    }
}

#[test]
fn a_member_that_announces_the_same_address_is_called_by_its_name() {
    need!(
        "a_member_that_announces_the_same_address_is_called_by_its_name",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = cluster();
    let setup = cluster.setup.clone();
    let mut elsewhere = setup.clone();
    elsewhere
        .extra
        .extend(["--port", "7950"].map(str::to_owned));
    start(&mut cluster, &[setup.clone(), setup.clone()]);
    let announcer = announcer(&cluster);
    let other = 1 - announcer;
    let ended = cluster.nodes[other].agent().unwrap().stop(WHILE);
    assert!(ended.success(), "{ended}");
    cluster.nodes[other].drop_agent();
    cluster.nodes[other].start_agent(&elsewhere);
    let name = &cluster.nodes[other].name;
    // The newcomer asks the LAN first, and leaves the address to the member that it does not hear.
    let text = format!("node {name} does not announce {WEB}, because another member");
    wait::expect(
        "the newcomer says why it does not announce it",
        WHILE,
        || {
            let node = &cluster.nodes[other];
            let service = cluster.service(node, "default", "web-svc-lb")?;
            let message = service["message"].as_str().unwrap_or_default().to_owned();
            message.contains(&text).then_some(()).ok_or(message)
        },
    );
    let owner = mac(cluster.nodes[announcer].netns(), "eth0");
    assert_eq!(arp(&cluster.client.netns, WEB), [owner]);
}

/// What prevents a node from hearing the others.
enum Blocked {
    /// A packet filter drops the members' datagrams.
    Members,
    /// Members' datagrams are dropped in both directions. The others take its addresses.
    BothWays,
    /// Nothing arrives at all, while what it sends does.
    Everything,
}

/// While a node does not hear the others, each address has one announcer, and nobody's traffic moves to the isolated node.
fn takes_nothing(how: &Blocked) {
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    cluster.start();
    cluster.settled(&ADDRESSES).unwrap();
    let owners = ADDRESSES.map(|address| cluster.announcer(address.into()).unwrap());
    // Every node hears the client's questions, so it knows a station that would answer.
    for address in ADDRESSES {
        one_mac(&cluster, address).unwrap();
    }
    // One that announces something, so that there is something to give up. The others have something to take.
    let isolated = cluster
        .nodes
        .iter()
        .find(|node| owners.contains(&node.name));
    let isolated = isolated.unwrap().name.clone();
    let netns = &cluster.node(&isolated).netns().clone();
    netns.nft(match how {
        Blocked::Members => {
            "table ip firewall { chain input { type filter hook input priority 0; udp dport 7947 drop; }; }"
        }
        Blocked::BothWays => {
            "table ip firewall { chain input { type filter hook input priority 0; udp dport 7947 drop; }; chain output { type filter hook output priority 0; udp dport 7947 drop; }; }"
        }
        Blocked::Everything => {
            "table netdev firewall { chain input { type filter hook ingress device eth0 priority 0; policy drop; }; }"
        }
    });
    let text = match how {
        Blocked::Members | Blocked::BothWays => "receives nothing from any other member",
        Blocked::Everything => "this node receives no traffic",
    };
    let object = format!("node {isolated}");
    let setup = cluster.setup.clone();
    let number = cluster
        .nodes
        .iter()
        .position(|n| n.name == isolated)
        .unwrap();
    complains(&cluster, number, &setup, &object, text);
    let own = mac(netns, "eth0");
    if matches!(how, Blocked::Everything) {
        // An agent that starts without receiving does not know it, and still moves nobody's traffic.
        let node = cluster.node_mut(&isolated);
        node.drop_agent();
        node.start_agent(&setup);
    }
    std::thread::sleep(Duration::from_secs(3) * setup.timer_scale);
    let questions =
        ADDRESSES.map(|a| Questions::start(&cluster.client, a, Duration::from_millis(50)));
    std::thread::sleep(Duration::from_secs(5));
    for ((address, questions), owner) in ADDRESSES.iter().zip(questions).zip(&owners) {
        let heard = questions.finish();
        let macs: BTreeSet<&str> = heard.answers.iter().map(|(_, mac)| mac.as_str()).collect();
        if *owner == isolated && matches!(how, Blocked::BothWays) {
            // Another node has it now, unless its only endpoint is here.
            assert_eq!(macs.len(), 1, "{address}: {macs:?}");
        } else if *owner == isolated && matches!(how, Blocked::Everything) {
            // Its only endpoint may be on the isolated node. If not, another node has it now.
            assert!(
                !macs.contains(&*own) && macs.len() <= 1,
                "{address}: {macs:?}"
            );
        } else {
            let owner = mac(cluster.node(owner).netns(), "eth0");
            assert_eq!(macs, [&*owner].into(), "{address}, isolated: {own}");
        }
    }
    netns.nft(match how {
        Blocked::Members | Blocked::BothWays => "delete table ip firewall",
        Blocked::Everything => "delete table netdev firewall",
    });
    cluster.settled(&ADDRESSES).unwrap();
    // A node that loses an address may answer for the length of a handover.
    for address in ADDRESSES {
        wait::expect("one node answers", WHILE, || one_mac(&cluster, address));
    }
}

#[test]
fn a_node_that_does_not_hear_the_members_takes_no_address_from_them() {
    need!(
        "a_node_that_does_not_hear_the_members_takes_no_address_from_them",
        Need::Root,
        Need::Nft,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    takes_nothing(&Blocked::Members);
}

#[test]
fn a_node_that_is_cut_off_from_the_members_leaves_its_address_to_their_majority() {
    need!(
        "a_node_that_is_cut_off_from_the_members_leaves_its_address_to_their_majority",
        Need::Root,
        Need::Nft,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    takes_nothing(&Blocked::BothWays);
}

#[test]
fn a_node_that_hears_nothing_at_all_gives_its_addresses_up_and_takes_none() {
    need!(
        "a_node_that_hears_nothing_at_all_gives_its_addresses_up_and_takes_none",
        Need::Root,
        Need::Nft,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    takes_nothing(&Blocked::Everything);
}

#[test]
fn a_member_that_is_not_heard_gives_its_address_up_and_names_the_port_to_open() {
    need!(
        "a_member_that_is_not_heard_gives_its_address_up_and_names_the_port_to_open",
        Need::Root,
        Need::Nft,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = cluster();
    let setup = cluster.setup.clone();
    start(&mut cluster, &[setup.clone(), setup.clone()]);
    let unheard = announcer(&cluster);
    let other = &cluster.nodes[1 - unheard];
    // Neither its datagrams nor its answers on the LAN arrive.
    let from = mac(cluster.nodes[unheard].netns(), "eth0");
    // Once the neighbour entries expired, the other direction would fail too.
    let host = &cluster.nodes[unheard].host;
    for ip in [host.v4.to_string(), host.v6.to_string()] {
        other.netns().ip(&format!(
            "neigh replace {ip} lladdr {from} dev eth0 nud permanent\n"
        ));
    }
    other.netns().nft(&format!(
        "table netdev firewall {{ chain input {{ type filter hook ingress device eth0 priority 0; ether saddr {from} drop; }}; }}"
    ));
    let name = format!("node {}", cluster.nodes[unheard].name);
    let text = "it announces nothing: open UDP port 7947 from this node to the others";
    complains(&cluster, unheard, &setup, &name, text);
    let has_moved = || announcer(&cluster) == 1 - unheard;
    wait::holds(
        "the other node has the VIP",
        FINAL_FAILOVER * setup.timer_scale,
        has_moved,
    )
    .unwrap();
    other.netns().nft("delete table netdev firewall");
    wait::expect("the members agree again", WHILE, || {
        let status = cluster.nodes[unheard].status(&setup)?;
        let problems = problems(&status);
        problems
            .is_empty()
            .then_some(())
            .ok_or(format!("{problems:?}"))
    });
    assert_eq!(announcer(&cluster), 1 - unheard);
}

#[test]
fn a_member_that_some_or_all_do_not_hear_is_named() {
    need!(
        "a_member_that_some_or_all_do_not_hear_is_named",
        Need::Root,
        Need::Nft,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    cluster.start();
    cluster.settled(&ADDRESSES).unwrap();
    let setup = cluster.setup.clone();
    let [first, _, third] = &cluster.nodes[..] else {
        panic!("the lab has three nodes")
    };
    first.netns().nft(&format!(
        "table ip firewall {{ chain input {{ type filter hook input priority 0; ip saddr {} udp dport 7947 drop; }}; }}",
        third.host.v4
    ));
    let object = format!("node {}", first.name);
    let nothing = "this node receives nothing from live members";
    let text = format!("{nothing} ({})", third.name);
    complains(&cluster, 0, &setup, &object, &text);
    first.netns().nft("delete table ip firewall");
    let is_over = |node: &Node| {
        wait::expect("it is over", WHILE, || {
            let left = problems(&node.status(&setup)?);
            left.is_empty().then_some(()).ok_or(format!("{left:?}"))
        });
    };
    is_over(first);
    // Nobody hears it, but it answers on the LAN for what it announces.
    third.netns().nft(
        "table ip firewall { chain output { type filter hook output priority 0; udp dport 7947 drop; }; }",
    );
    complains(&cluster, 0, &setup, &object, &text);
    let text = "receive nothing from this node, so they may detect a failure late: open UDP port 7947 from this node to them";
    let object = format!("node {}", third.name);
    complains(&cluster, 2, &setup, &object, text);
    third.netns().nft("delete table ip firewall");
    is_over(third);
}

#[test]
fn nodes_with_different_keys_say_so() {
    need!(
        "nodes_with_different_keys_say_so",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = cluster();
    let mut setups = [cluster.setup.clone(), cluster.setup.clone()];
    setups[1].key_file = setups[1].folder.join("another-key");
    std::fs::write(&setups[1].key_file, format!("{}\n", "3c".repeat(32))).unwrap();
    start(&mut cluster, &setups);
    for (node, other) in [(0, 1), (1, 0)] {
        let other = &cluster.nodes[other];
        let from = format!("member {} at {}", other.name, other.host.v4);
        complains(&cluster, node, &setups[node], &from, "same key");
        let status = cluster.nodes[node].status(&setups[node]).unwrap();
        let all = problems(&status);
        let blames_port =
            |p: &serde_json::Value| p["message"].to_string().contains("open UDP port");
        assert!(!all.iter().any(blames_port), "{all:?}");
    }
}

#[test]
fn one_node_of_three_with_another_key_leaves_the_addresses_to_the_others() {
    need!(
        "one_node_of_three_with_another_key_leaves_the_addresses_to_the_others",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    let setup = cluster.setup.clone();
    let mut odd = setup.clone();
    odd.key_file = odd.folder.join("another-key");
    std::fs::write(&odd.key_file, format!("{}\n", "3c".repeat(32))).unwrap();
    for (node, setup) in cluster.nodes.iter_mut().zip([&odd, &setup, &setup]) {
        node.start_agent(setup);
    }
    let others = [1, 2].map(|node| mac(cluster.nodes[node].netns(), "eth0"));
    let heard = |cluster: &Cluster| arp(&cluster.client.netns, WEB);
    wait::expect(
        "one of the two others announces it",
        WHILE,
        || match &heard(&cluster)[..] {
            [one] if others.contains(one) => Ok(()),
            macs => Err(format!("{macs:?}, expected one of {others:?}")),
        },
    );
    for _ in 0..5 {
        let macs = heard(&cluster);
        assert!(macs.iter().all(|mac| others.contains(mac)), "{macs:?}");
    }
}

#[test]
fn a_key_is_exchanged_without_a_restart_and_no_address_goes_unanswered() {
    need!(
        "a_key_is_exchanged_without_a_restart_and_no_address_goes_unanswered",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = cluster();
    let mut setups = [cluster.setup.clone(), cluster.setup.clone()];
    let key = std::fs::read(&setups[0].key_file).unwrap();
    for (node, setup) in setups.iter_mut().enumerate() {
        setup.key_file = setup.folder.join(format!("key-{node}"));
        std::fs::write(&setup.key_file, &key).unwrap();
    }
    start(&mut cluster, &setups);
    let owner = announcer(&cluster);
    let (questions, lateness) = (
        Questions::start(&cluster.client, WEB, Duration::from_millis(10)),
        Lateness::start(),
    );
    for (node, setup) in setups.iter().enumerate() {
        std::fs::write(&setup.key_file, format!("{}\n", "4d".repeat(32))).unwrap();
        wait::expect("the node reads the new key", WHILE, || {
            let log = cluster.nodes[node].agent_log();
            let said = log.contains("the shared key has changed");
            said.then_some(()).ok_or(log)
        });
        // Longer than a member may be silent.
        std::thread::sleep(Duration::from_secs(3) * setup.timer_scale);
        for (node, setup) in cluster.nodes.iter().zip(&setups) {
            let status = node.status(setup).unwrap();
            assert_eq!(problems(&status), Vec::<serde_json::Value>::new());
            let members = status["members"].as_array().unwrap();
            assert!(members.iter().all(|m| m["state"] == "Alive"), "{members:?}");
        }
    }
    let (heard, late) = (questions.finish(), lateness.so_far());
    let silence = longest_silence(&heard);
    assert!(silence < Duration::from_millis(250) + late, "{silence:?}");
    let mac = mac(cluster.nodes[owner].netns(), "eth0");
    assert!(heard.answers.iter().all(|(_, from)| *from == mac));
}

#[test]
fn a_port_that_another_process_has_is_named() {
    need!(
        "a_port_that_another_process_has_is_named",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = cluster();
    let setup = cluster.setup.clone();
    let address = cluster.nodes[0].host.v4;
    let taken = cluster.nodes[0]
        .netns()
        .run(move || std::net::UdpSocket::bind((address, 7947)).unwrap());
    cluster.nodes[0].start_agent(&setup);
    let object = format!("UDP {address} port 7947");
    complains(
        &cluster,
        0,
        &setup,
        &object,
        "another process is using the port",
    );
    drop(taken);
    // The node opens it as soon as it can.
    cluster.nodes[1].start_agent(&setup);
    wait::expect("no problem", WHILE, || {
        let status = cluster.nodes[0].status(&setup)?;
        let problems = problems(&status);
        if problems.is_empty() {
            Ok(())
        } else {
            Err(format!("{problems:?}"))
        }
    });
}
