//! Packet filters of others that drop what is for Services: the node names them, and the rule that it proposes helps.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{Ask, http};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::problems;
use ferrolb_tests::solo::{KEPT, Solo, WEB};
use ferrolb_tests::wait;

/// A firewall that accepts connections of the host itself only.
const STRICT: &str = "\
table inet host {
  chain in { type filter hook input priority 0; policy drop; ct state established,related accept; }
  chain through { type filter hook forward priority 0; policy accept; }
}
";
/// The same, but what passes through the host is dropped, and what is for the host is not.
const NO_FORWARDING: &str = "\
table inet host {
  chain in { type filter hook input priority 0; policy accept; }
  chain through { type filter hook forward priority 0; policy drop; }
}
";
/// One that lets nothing new leave the host.
const NO_OUTPUT: &str = "\
table inet host {
  chain out { type filter hook output priority 0; policy drop; ct state established,related accept; }
}
";
const EXPOSED: &str = "\
apiVersion: v1
kind: Service
metadata: {name: exposed}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8000, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: datagrams}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8000, protocol: UDP, nodePort: 30081}]}
";

fn get(from: &Netns, to: SocketAddr) -> Result<(), String> {
    let ask = Ask {
        timeout: Duration::from_millis(500) * wait::slowness(),
        ..Ask::default()
    };
    let answer = from.run(move || http(to, ask));
    answer.map(drop).map_err(|error| error.to_string())
}

/// The command in backquotes in the only problem of the node as a whole.
fn proposed(solo: &Solo) -> Result<String, String> {
    let status = solo.node.status(&solo.setup)?;
    let mut problems = problems(&status);
    problems.retain(|problem| problem["cause"]["problem"] != "LostConnections");
    let [problem] = problems.as_slice() else {
        return Err(format!("{problems:?}"));
    };
    let message = problem["message"].as_str().unwrap_or_default();
    let command = message.split('`').nth(1);
    command.map(str::to_owned).ok_or(message.to_owned())
}

#[test]
fn a_firewall_that_drops_requests_or_answers_is_named_with_a_rule_that_helps() {
    need!(
        "a_firewall_that_drops_requests_or_answers_is_named_with_a_rule_that_helps",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("filters");
    solo.setup.extra.extend(["--audit", "1"].map(str::to_owned));
    solo.manifests.write("exposed.yaml", EXPOSED);
    solo.start();
    let client = solo.client.netns.clone();
    let ask = |to| get(&client, to);
    let [web, kept] = [WEB, KEPT].map(|address| SocketAddr::from((address, 80)));
    let inside = SocketAddr::from((solo.cluster_ip("kept"), 80));
    // kubernetes#97225, #98465
    let node_port = SocketAddr::from((solo.node.host.v4, 30080));
    let cases = match Datapath::current() {
        Datapath::Ipvs => vec![
            (STRICT, "in", web),
            (STRICT, "in", node_port),
            (NO_FORWARDING, "through", web),
            (NO_OUTPUT, "out", web),
        ],
        Datapath::Nftables => vec![
            (NO_FORWARDING, "through", web),
            (NO_FORWARDING, "through", node_port),
        ],
    };
    for (firewall, chain, to) in cases {
        let ask = || ask(to);
        wait::expect("the Service answers", Duration::from_secs(10), ask);
        solo.node.netns().nft(firewall);
        let command = wait::expect("the firewall is named", Duration::from_secs(30), || {
            ask().expect_err("the firewall drops it");
            if firewall == NO_FORWARDING {
                // Its answers pass INPUT.
                get(solo.node.netns(), inside)?;
            }
            proposed(&solo)
        });
        assert!(
            command.starts_with(&format!("nft insert rule inet host {chain} ")),
            "{command}"
        );
        let words: Vec<&str> = command.split(' ').skip(1).collect();
        solo.node.netns().sh("nft", &words);
        wait::expect("the Service answers", Duration::from_secs(10), ask);
        if to == web {
            let ask = || get(&client, kept);
            wait::expect("another Service answers too", Duration::from_secs(10), ask);
        }
        wait::expect("the problem is gone", Duration::from_secs(10), || {
            ask()?;
            proposed(&solo).map_or(Ok(()), Err)
        });
        solo.node
            .netns()
            .sh("nft", &["delete", "table", "inet", "host"]);
    }
}

#[test]
fn a_firewall_that_drops_datagrams_to_node_ports_is_named_with_a_rule_that_helps() {
    need!(
        "a_firewall_that_drops_datagrams_to_node_ports_is_named_with_a_rule_that_helps",
        Need::Root,
        Need::Datapath,
        Need::Tool("iptables"),
        Need::Tool("ipvsadm"),
        Need::Ferrolb
    );
    let mut solo = Solo::new("datagrams");
    solo.setup.extra.extend(["--audit", "1"].map(str::to_owned));
    solo.manifests.write("exposed.yaml", EXPOSED);
    solo.start();
    let (node, to) = (solo.node.netns(), (solo.node.host.v4, 30081));
    let (chain, entry) = match Datapath::current() {
        Datapath::Ipvs => ("INPUT", ":30081 "),
        Datapath::Nftables => ("FORWARD", "dport=30081 "),
    };
    node.sh("iptables", &["-P", chain, "DROP"]);
    let send = move || UdpSocket::bind("0.0.0.0:0")?.send_to(b"?", to);
    let command = wait::expect("the firewall is named", Duration::from_secs(30), || {
        solo.client.netns.run(send).unwrap();
        proposed(&solo)
    });
    let has_passed = || Datapath::current().connections(node).contains(entry);
    assert!(!has_passed());
    node.sh("sh", &["-c", &command]);
    wait::until("a datagram passes", Duration::from_secs(10), || {
        solo.client.netns.run(send).unwrap();
        has_passed()
    });
    wait::expect("the problem is gone", Duration::from_secs(10), || {
        solo.client.netns.run(send).unwrap();
        proposed(&solo).map_or(Ok(()), Err)
    });
}

#[test]
fn a_firewall_of_iptables_legacy_is_named_too() {
    need!(
        "a_firewall_of_iptables_legacy_is_named_too",
        Need::Root,
        Need::Datapath,
        Need::Tool("iptables-legacy"),
        Need::Ferrolb
    );
    let mut solo = Solo::new("legacy");
    solo.setup.extra.extend(["--audit", "1"].map(str::to_owned));
    let node = solo.node.netns().clone();
    node.sh("iptables-legacy", &["-P", "FORWARD", "DROP"]);
    solo.start();
    let ask = || get(&solo.client.netns, (WEB, 80).into());
    let command = wait::expect("the firewall is named", Duration::from_secs(30), || {
        ask().expect_err("the firewall drops it");
        proposed(&solo)
    });
    let words: Vec<&str> = command.split(' ').collect();
    node.sh(words[0], &words[1..]);
    wait::expect("the Service answers", Duration::from_secs(10), ask);
}

#[test]
fn nftables_only_clients_pass_neither_input_nor_output() {
    need!(
        "nftables_only_clients_pass_neither_input_nor_output",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    let mut solo = Solo::new("closed");
    solo.start();
    solo.node.netns().nft(&[STRICT, NO_OUTPUT].concat());
    let ask = || get(&solo.client.netns, (WEB, 80).into());
    wait::expect("the Service answers", Duration::from_secs(10), ask);
}
