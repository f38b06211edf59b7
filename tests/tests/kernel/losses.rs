//! A node says which Services lose their new connections, and where, whatever the cause is.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{Ask, Flow, fresh_port, http_text};
use ferrolb_tests::direct::{SOON, Site, V4, V6};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{Node, problems};
use ferrolb_tests::{need, wait};
use serde_json::{Value, json};

/// Two nodes with a pod each. The first announces.
fn site(forwarding: &'static str, spec: Value) -> Site {
    let mut site = Site::new(&[1, 1]);
    (site.forwarding, site.spec) = (forwarding, spec);
    site.start();
    site.expect_targets(if forwarding == "nat" { &[] } else { &[1, 1] });
    site.move_to(0);
    site
}

/// How many of some connections at once are answered.
fn connect(from: &Netns, to: SocketAddr) -> usize {
    let open = move || {
        let timeout = Duration::from_millis(300) * wait::slowness();
        let ask = Ask {
            source_port: fresh_port(),
            timeout,
            ..Ask::default()
        };
        Flow::open(to, ask).is_ok()
    };
    std::thread::scope(|scope| {
        let all = Vec::from_iter((0..16).map(|_| scope.spawn(|| from.run(open))));
        all.into_iter()
            .map(|one| usize::from(one.join().unwrap()))
            .sum()
    })
}

fn alarms(site: &Site, node: &Node) -> Vec<String> {
    let all = problems(&node.status(&site.setup).unwrap());
    let own = all
        .iter()
        .filter(|p| p["cause"]["problem"] == "LostConnections");
    own.map(|p| format!("{}: {}", p["object"], p["message"]))
        .collect()
}

/// Adds a rule to a hook of a namespace, and expects one alarm with these words on a node, and none once the rule is gone.
#[track_caller]
fn expect_alarm(
    site: &Site,
    (to, node): (SocketAddr, usize),
    (at, hook, rule): (&Netns, &str, &str),
    words: &[&str],
    leg: &str,
) {
    let (node, client) = (&site.nodes[node], &site.client.netns);
    at.nft(&format!(
        "table inet wall {{ chain c {{ type filter hook {hook} priority 0; {rule}; }}; }}"
    ));
    wait::expect(&format!("an alarm with {words:?}"), SOON, || {
        connect(client, to);
        let all = alarms(site, node);
        let is_right = matches!(&all[..], [one] if one.contains("default/tcp") && words.iter().all(|w| one.contains(w)));
        is_right.then_some(()).ok_or(all)
    });
    let explained = node.command(&site.setup, &["explain", "tcp"]).unwrap_err();
    let first = explained
        .lines()
        .find(|line| line.starts_with(['F', 'o', 'w']));
    assert!(
        first.is_some_and(|line| line.starts_with("FAULT") && line.contains("new connections")),
        "{explained}"
    );
    let table = node.command(&site.setup, &["status"]).unwrap();
    let is_losing = |line: &str| line.starts_with("default/tcp") && line.ends_with("Losing");
    assert!(table.lines().any(is_losing), "{table}");
    let get = || http_text(([127, 0, 0, 1], 10249).into(), "/metrics", Ask::default());
    let metrics = node.netns().run(get).unwrap();
    let line = format!(
        r#"ferrolb_proxy_losing_connections{{namespace="default",service="tcp",where="{leg}"}} 1"#
    );
    assert!(metrics.contains(&line), "{metrics}");

    at.nft("delete table inet wall");
    wait::expect("the alarm ends", SOON, || {
        let (answered, all) = (connect(client, to), alarms(site, node));
        (answered == 16 && all.is_empty()).then_some(()).ok_or(all)
    });
}

#[test]
fn a_loss_is_reported_with_its_service_endpoint_and_place_until_it_ends() {
    need!(
        "a_loss_is_reported_with_its_service_endpoint_and_place_until_it_ends",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let site = site("nat", json!({}));
    let (first, second) = (site.nodes[0].netns(), site.nodes[1].netns());
    let far = &site.endpoints[1].pod;
    // With IPVS, a request to a pod passes OUTPUT.
    let leaving = if ferrolb_tests::datapath::Datapath::current().name() == "ipvs" {
        "output"
    } else {
        "forward"
    };
    let rule = format!("ip daddr {} tcp dport 9000 reject", far.v4);
    let named = format!("none has left it for {}:9000.", far.v4);
    expect_alarm(
        &site,
        (V4, 0),
        (first, leaving, &rule),
        &["lost on this node", &named],
        "node",
    );
    let named = format!("sent to [{}]:9000 on node node-2 ", far.v6);
    expect_alarm(
        &site,
        (V6, 0),
        (second, "forward", "tcp dport 9000 drop"),
        &[&named],
        "beyond",
    );
    let refusal = (&far.netns, "input", "tcp dport 9000 reject with tcp reset");
    expect_alarm(
        &site,
        (V4, 0),
        refusal,
        &[&format!("sent to {}:9000 ", far.v4)],
        "beyond",
    );
    let deaf = (&site.client.netns, "input", "tcp sport 9000 drop");
    expect_alarm(&site, (V4, 0), deaf, &["on the way back"], "return");
}

#[test]
fn with_direct_forwarding_the_target_reports_its_loss() {
    need!(
        "with_direct_forwarding_the_target_reports_its_loss",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let site = site("direct", json!({}));
    let deaf = (&site.endpoints[1].pod.netns, "input", "tcp dport 9000 drop");
    expect_alarm(&site, (V4, 1), deaf, &["on node node-2 "], "beyond");
}

#[test]
fn what_is_refused_on_purpose_or_needs_no_answer_raises_no_alarm() {
    need!(
        "what_is_refused_on_purpose_or_needs_no_answer_raises_no_alarm",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = site(
        "nat",
        json!({"loadBalancerSourceRanges": ["192.0.2.0/24", "::/0"]}),
    );
    let client = site.client.netns.clone();
    for endpoint in &site.endpoints {
        let rules = "table inet wall { chain c { type filter hook output priority 0; udp sport 9000 drop; }; }";
        endpoint.pod.netns.nft(rules);
    }
    assert_eq!(
        [connect(&client, V4), connect(&client, (V6.ip(), 81).into())],
        [0, 0]
    );
    let status = wait::expect("the datagrams are noted", SOON, || {
        client
            .run(|| UdpSocket::bind("[::]:0")?.send_to(b"?", V6))
            .unwrap();
        let status = site.nodes[0].status(&site.setup)?;
        let is_noted = status["notes"]
            .to_string()
            .contains("new connections to default/udp keep");
        is_noted.then(|| status.clone()).ok_or(status.to_string())
    });
    assert_eq!(
        (problems(&status), &status["losses"]["default/tcp"]),
        (vec![], &Value::Null)
    );

    // A Service that has its endpoints back is not blamed for the refusals before.
    let endpoints = std::mem::take(&mut site.endpoints);
    site.write();
    wait::until("all are refused", SOON, || connect(&client, V6) == 0);
    site.endpoints = endpoints;
    site.write();
    site.expect_targets(&[]);
    assert_eq!(alarms(&site, &site.nodes[0]), [""; 0]);
}

#[test]
fn explain_names_an_interface_that_does_not_forward() {
    need!(
        "explain_names_an_interface_that_does_not_forward",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let site = site("nat", json!({}));
    let node = &site.nodes[0];
    let route = node.netns().sh(
        "ip",
        &["route", "get", &site.endpoints[0].pod.v4.to_string()],
    );
    let mut words = route.split(' ').skip_while(|word| *word != "dev");
    let sysctl = format!("net/ipv4/conf/{}/forwarding", words.nth(1).unwrap());
    node.netns().sysctl(&sysctl, "0").unwrap();
    wait::expect("the sysctl is named", SOON, || {
        connect(&site.client.netns, V4);
        let (Ok(text) | Err(text)) = node.command(&site.setup, &["explain", "tcp"]);
        text.contains(&sysctl).then_some(()).ok_or(text)
    });
}

#[test]
fn connections_that_a_move_resets_raise_no_alarm() {
    need!(
        "connections_that_a_move_resets_raise_no_alarm",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[1, 1]);
    site.forwarding = "nat";
    site.setup.extra.push("--no-hand-back".into());
    site.start();
    site.expect_targets(&[]);
    site.move_to(0);
    let open = |_| {
        site.client
            .netns
            .run(|| Flow::open(V4, Ask::default()))
            .unwrap()
    };
    let mut flows = Vec::from_iter((0..20).map(open));
    site.move_to(1);
    wait::until("all are reset", SOON, || {
        flows.retain_mut(|flow| flow.ping().is_ok());
        flows.is_empty()
    });
    // A real loss that follows shows that the node has looked.
    for endpoint in &site.endpoints {
        endpoint.pod.netns.nft("table ip6 wall { chain c { type filter hook input priority 0; tcp dport 9000 reject with tcp reset; }; }");
    }
    wait::until("the refusals over IPv6 are a problem", SOON, || {
        connect(&site.client.netns, V6);
        let said = alarms(&site, &site.nodes[1]).concat();
        assert!(!said.contains(&V4.to_string()), "{said}");
        !said.is_empty()
    });
}

#[test]
fn explain_does_not_vouch_for_the_replies_of_another_target() {
    need!(
        "explain_does_not_vouch_for_the_replies_of_another_target",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let site = site("direct", json!({}));
    site.nodes[1].netns().ip("route del default\n");
    let explain =
        |node: &Node| node.command(&site.setup, &["explain", "tcp", "--client=198.51.100.7"]);
    let text = explain(&site.nodes[0]).unwrap();
    let is_doubt = |line: &str| line.starts_with("  ?") && line.contains("not checked on node-2");
    assert!(text.lines().any(is_doubt), "{text}");
    let text = explain(&site.nodes[1]).unwrap_err();
    assert!(text.contains("have no route"), "{text}");
}
