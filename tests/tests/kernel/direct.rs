//! Direct forwarding (docs/direct-forwarding.md).

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::mpsc::{TryRecvError, channel};
use std::time::Duration;

use ferrolb_tests::client::{Answer, Ask, Flow, Outcome, fresh_port, http_text, udp_on};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::connections;
use ferrolb_tests::direct::{SOON, Site, V4, V6, rows};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSource, Node};
use ferrolb_tests::paths::TempDir;
use ferrolb_tests::{need, router, wait};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use serde_json::json;

// Linux lets no user namespace rewrite packets with nftables.
macro_rules! needs {
    ($test:expr) => {
        need!($test, Need::RealRoot, Need::Datapath, Need::Ferrolb)
    };
}

#[track_caller]
fn assert_kept(outcomes: &[connections::Outcome]) {
    let broken = Vec::from_iter(outcomes.iter().filter(|outcome| outcome.stall.is_err()));
    assert!(
        !outcomes.is_empty() && broken.is_empty(),
        "{} of {}: {:?}",
        broken.len(),
        outcomes.len(),
        broken.first()
    );
}

fn ask(from: &Netns, to: SocketAddr, source: Option<IpAddr>) -> Answer {
    let ask = Ask {
        source,
        source_port: fresh_port(),
        ..Ask::default()
    };
    from.run(move || Flow::open(to, ask))
        .unwrap_or_else(|error| panic!("{to}: {error}"))
        .answer
}

fn node_of(answer: &Answer) -> &str {
    answer.pod.split_once("-pod").unwrap().0
}

fn metric(node: &Node, name: &str) -> u64 {
    let page = node
        .netns()
        .run(|| http_text(([127, 0, 0, 1], 10249).into(), "/metrics", Ask::default()))
        .unwrap();
    let prefix = format!("ferrolb_proxy_{name}_total ");
    page.lines()
        .find_map(|line| line.strip_prefix(&prefix))
        .unwrap()
        .parse()
        .unwrap()
}

/// So many for each family.
fn udp_sockets(site: &Site, count: usize) -> Vec<UdpSocket> {
    let open = |to: SocketAddr| {
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap();
        socket
            .set_read_timeout(Some(Ask::default().timeout))
            .unwrap();
        socket.connect(to).map(|()| socket).unwrap()
    };
    site.client
        .netns
        .run(move || Vec::from_iter([V4, V6].repeat(count).into_iter().map(open)))
}

/// The pod of each flow. It sees the client, and gets a fragmented datagram as well as a whole one.
fn udp_pods(sockets: &[UdpSocket]) -> Vec<String> {
    Vec::from_iter(sockets.iter().map(|socket| {
        let mut echo = [0; 64];
        socket.send(&[b'x'; 4000]).unwrap();
        socket
            .recv(&mut echo)
            .unwrap_or_else(|error| panic!("{socket:?}: {error}"));
        let answer = udp_on(socket, Ask::default()).unwrap();
        assert!(
            echo.starts_with(format!("pod={} from={} x", answer.pod, answer.local).as_bytes()),
            "{answer:?}"
        );
        answer.pod
    }))
}

/// The pod that answers a datagram of an IPv4 flow, in two fragments that always have the same identification.
fn pod_of_same_identification(client: &Netns, flow: &UdpSocket) -> String {
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (flow.local_addr().unwrap(), V4) else {
        panic!("{flow:?}");
    };
    let raw = client.run(|| {
        socket(
            AddressFamily::Inet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::Raw,
        )
    });
    let (raw, header) = (
        UdpSocket::from(raw.unwrap()),
        [from.port(), to.port(), 16, 0].map(u16::to_be_bytes),
    );
    for (more, offset, data) in [(0x20, 0, header.as_flattened()), (0, 1, b"fragment")] {
        let ip = [0x45, 0, 0, 28, 0, 7, more, offset, 64, 17, 0, 0];
        raw.send_to(
            &[&ip[..], &from.ip().octets(), &to.ip().octets(), data].concat(),
            to,
        )
        .unwrap();
    }
    let mut echo = [0; 64];
    flow.recv(&mut echo).unwrap();
    String::from_utf8_lossy(&echo)
        .split(['=', ' '])
        .nth(1)
        .unwrap()
        .to_owned()
}

fn restart(site: &mut Site, node: usize) {
    let node = &mut site.nodes[node];
    node.agent().unwrap().stop(wait::timeout(SOON));
    node.start_agent(&site.setup);
    wait::until("it serves again", SOON, || {
        node.status(&site.setup)
            .is_ok_and(|s| s["services"][0]["state"] == "Serving")
    });
}

#[test]
fn connections_outlast_moves_changes_and_a_crash() {
    needs!("connections_outlast_moves_changes_and_a_crash");
    let mut site = rows::site();
    // It fails unless the pods see the announcer with nat, and the client with direct.
    rows::speed(&mut site, 1);
    let outcomes = rows::moves(&site, 360, 2, Duration::ZERO);
    assert_kept(&outcomes);
    assert!(outcomes.iter().all(|o| o.answer.from == o.answer.local));
    // Its two pods have a sixth: 60, with a standard deviation of 7. Without weights it would be 120.
    let share = outcomes
        .iter()
        .filter(|o| node_of(&o.answer) == "node-3")
        .count();
    assert!((25..=95).contains(&share), "{share}");
    assert_kept(&rows::changes(&mut site, 160));
    for name in ["steered_packets", "second_chances"] {
        wait::until(name, SOON, || {
            site.nodes[1..].iter().any(|node| metric(node, name) > 0)
        });
    }
    assert_kept(&rows::crash(&mut site, 40));
}

#[test]
fn udp_flows_and_their_fragments_stay_with_their_pod_until_it_terminates() {
    needs!("udp_flows_and_their_fragments_stay_with_their_pod_until_it_terminates");
    let mut site = Site::new(&[0, 1, 1]);
    site.start();
    site.expect_targets(&[0, 1, 1]);
    site.move_to(0);
    let sockets = udp_sockets(&site, 16);
    let pods = || udp_pods(&sockets);
    let first = pods();
    assert_eq!(BTreeSet::from_iter(&first).len(), 2);
    // Firewalls list all rules, so `nft` must cope with the records of fragments.
    for node in &site.nodes {
        node.netns().sh("nft", &["list", "ruleset"]);
    }
    (0..2).for_each(|_| site.add_pod(0));
    site.write();
    site.expect_targets(&[2, 1, 1]);
    site.move_to(1);
    assert_eq!(pods(), first);
    for (flow, pod) in sockets.iter().zip(&first).step_by(2) {
        assert_eq!(pod_of_same_identification(&site.client.netns, flow), *pod);
    }
    site.endpoints[0].is_ready = false;
    site.write();
    site.expect_targets(&[2, 0, 1]);
    for (before, after) in first.iter().zip(pods()) {
        assert_eq!(
            *before == after,
            before.starts_with("node-3"),
            "{before}, then {after}"
        );
    }
}

#[test]
fn affinity_and_source_ranges_hold_under_local_while_the_table_changes() {
    needs!("affinity_and_source_ranges_hold_under_local_while_the_table_changes");
    let mut site = Site::new(&[1, 2, 0]);
    site.spec = json!({"externalTrafficPolicy": "Local", "sessionAffinity": "ClientIP", "loadBalancerSourceRanges": ["172.17.1.0/24"]});
    site.start();
    let clients = (1..=10).flat_map(|n| {
        [
            (format!("172.17.1.{n}"), V4),
            (format!("fd00:17::1:{n}"), V6),
        ]
    });
    let (clients, netns) = (Vec::from_iter(clients), site.client.netns.clone());
    let add = |(address, to): &(String, _)| {
        format!(
            "addr add {address} dev eth0 {}\n",
            if *to == V6 { "nodad" } else { "" }
        )
    };
    netns.ip(&String::from_iter(clients.iter().map(add)));
    site.expect_targets(&[1, 2]);
    site.move_to(0);
    let pods = || {
        Vec::from_iter(
            clients
                .iter()
                .map(|(from, to)| ask(&netns, *to, from.parse().ok()).pod),
        )
    };
    let first = pods();
    for ((client, _), pod) in clients.iter().zip(&first).take(6) {
        let said = site.nodes[2]
            .command(&site.setup, &["explain", "tcp", "--client", client])
            .unwrap();
        assert!(
            said.contains(&format!("to {}, unless", pod.split_once("-pod").unwrap().0)),
            "{pod}: {said}"
        );
    }
    assert!(
        first.iter().any(|pod| pod.starts_with("node-2")),
        "{first:?}"
    );
    (0..3).for_each(|_| site.add_pod(2));
    site.write();
    site.expect_targets(&[1, 2, 3]);
    site.move_to(2);
    assert_eq!(pods(), first);
    let stranger = Ask {
        timeout: Duration::from_secs(1),
        ..Ask::default()
    };
    assert_eq!(
        Outcome::from(
            netns
                .run(move || Flow::open(V4, stranger))
                .map(|flow| flow.answer)
        ),
        Outcome::Dropped
    );
}

#[test]
fn a_packet_that_its_target_routes_back_does_not_go_in_a_circle() {
    needs!("a_packet_that_its_target_routes_back_does_not_go_in_a_circle");
    let mut site = Site::new(&[0, 1]);
    site.start();
    site.expect_targets(&[0, 1]);
    site.nodes.iter_mut().for_each(Node::drop_agent);
    let (owner, target) = (&site.nodes[0], &site.nodes[1]);
    let state = target.socket(&site.setup).with_file_name("state");
    target.netns().sh(
        site.setup.program.to_str().unwrap(),
        &["cleanup", "--state", state.to_str().unwrap()],
    );
    target.netns().sysctl("net/ipv4/ip_forward", "1").unwrap();
    for netns in [&site.client.netns, target.netns()] {
        netns.ip(&format!("route add {} via {}\n", V4.ip(), owner.host.v4));
    }
    // The drop ends a circle, which would take all processors.
    target.netns().nft(&format!(
        "table ip seen {{ chain c {{ type filter hook forward priority 0; udp dport {} counter numgen inc mod 100 99 drop; }}; }}",
        V4.port()
    ));
    assert!(udp_on(&udp_sockets(&site, 1)[0], Ask::default()).is_err());
    let seen = target.netns().sh("nft", &["list", "table", "ip", "seen"]);
    // It has come with its own TTL, as a last hop, and as the last hop after a search.
    assert!(seen.contains("packets 3 "), "{seen}");
}

/// A client behind a router, whose link to it has the MTU 1300.
pub(crate) fn behind_a_narrow_link(site: &Site) -> Netns {
    let (router, far) = (site.lan.netns().clone(), Netns::new("far"));
    for knob in ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"] {
        router.sysctl(knob, "1").unwrap();
    }
    router.ip(&format!(
        "link add narrow type veth peer name eth0 netns {}\nlink set narrow mtu 1300 up\n\
         addr add 198.51.100.1/24 dev narrow\naddr add 2001:db8::1/64 dev narrow nodad\n",
        far.tid()
    ));
    far.ip("addr add 198.51.100.2/24 dev eth0\naddr add 2001:db8::2/64 dev eth0 nodad\nlink set eth0 up\n\
            route add default via 198.51.100.1\nroute add default via 2001:db8::1\n");
    far
}

/// The router's error about a connection of that client reaches its pod.
pub(crate) fn assert_learns_the_mtu(flow: Flow, pod: &Netns) {
    let (client, mut stream, mut echo) = (
        flow.answer.local.ip().to_string(),
        flow.into_stream(),
        String::new(),
    );
    stream.set_nodelay(true).unwrap();
    // One segment of this length passes the narrow link. With the name of the pod before it, its echo does not.
    let line = "x".repeat(if client.contains(':') { 1220 } else { 1240 }) + "\n";
    stream.write_all(line.as_bytes()).unwrap();
    BufReader::new(stream)
        .read_line(&mut echo)
        .unwrap_or_else(|error| panic!("{client}: {error}"));
    let route = pod.sh("ip", &["route", "get", &client]);
    assert!(
        echo.ends_with(&line) && route.contains("mtu 1300"),
        "{route}"
    );
}

#[test]
fn errors_of_a_narrow_link_reach_the_node_with_the_connection() {
    needs!("errors_of_a_narrow_link_reach_the_node_with_the_connection");
    let mut site = Site::new(&[0, 1, 0]);
    let far = behind_a_narrow_link(&site);
    site.start();
    site.expect_targets(&[0, 1]);
    site.move_to(0);
    let flows = far.run(|| [V4, V6].map(|to| Flow::open(to, Ask::default()).unwrap()));
    // Now every bucket leads to another node.
    site.add_pod(2);
    site.endpoints[0].is_ready = false;
    site.write();
    site.expect_targets(&[0, 0, 1]);
    for flow in flows {
        assert_learns_the_mtu(flow, &site.endpoints[0].pod.netns);
    }
}

#[test]
fn turning_it_on_and_off_loses_no_new_connection() {
    needs!("turning_it_on_and_off_loses_no_new_connection");
    let mut site = Site::new(&[0, 1, 1]);
    site.forwarding = "";
    site.start();
    site.expect_targets(&[]);
    site.move_to(0);
    let (before, (stop, stopped)) = (rows::open(&site, 8), channel::<()>());
    let requests = site.client.netns.thread(move || {
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            let mut flow = Flow::open(
                V4,
                Ask {
                    source_port: fresh_port(),
                    ..Ask::default()
                },
            )?;
            std::thread::sleep(Duration::from_millis(20));
            flow.ping()?;
        }
        std::io::Result::Ok(())
    });
    let expect = |site: &Site, is_direct| {
        site.write();
        site.expect_targets(if is_direct { &[0, 1, 1] } else { &[] });
        let answer = ask(&site.client.netns, V4, None);
        assert_eq!(answer.from == answer.local, is_direct, "{answer:?}");
    };
    site.setup.extra.push("--forwarding=direct".to_owned());
    for node in [1, 0, 2] {
        restart(&mut site, node);
        expect(&site, true);
    }
    site.pool_forwarding = "nat";
    expect(&site, false);
    site.forwarding = "direct";
    expect(&site, true);
    (site.forwarding, site.pool_forwarding) = ("", "");
    site.write();
    site.setup.extra.pop();
    for (node, is_direct) in [(1, true), (0, true), (2, false)] {
        restart(&mut site, node);
        expect(&site, is_direct);
    }
    drop(stop);
    requests.join().unwrap().unwrap();
    assert_kept(&before.finish(None));
}

#[test]
fn a_busy_node_records_older_connections_extends_idle_ones_and_forgets_those_that_a_server_resets()
{
    needs!(
        "a_busy_node_records_older_connections_extends_idle_ones_and_forgets_those_that_a_server_resets"
    );
    let mut site = Site::new(&[0, 1]);
    site.forwarding = "";
    site.start();
    site.expect_targets(&[]);
    site.move_to(0);
    let set = |node: &Node, name: &str, seconds: u32| {
        let path = format!("net/netfilter/nf_conntrack_{name}");
        node.netns().sysctl(&path, &seconds.to_string()).unwrap();
    };
    // With so many entries, no change waits for conntrack.
    set(&site.nodes[0], "udp_timeout", 900);
    site.nodes[0].netns().run(|| {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for port in 20_000..22_500 {
            socket.send_to(&[], ("127.0.0.1", port)).unwrap();
        }
    });
    let before = rows::open(&site, 8);
    site.forwarding = "direct";
    site.write();
    site.expect_targets(&[0, 1]);
    let mut flow = wait::expect("the pod sees the client", SOON, || {
        let flow = site
            .client
            .netns
            .run(|| Flow::open(V4, Ask::default()))
            .unwrap();
        if flow.answer.from == flow.answer.local {
            Ok(flow)
        } else {
            Err(flow.answer)
        }
    });
    assert_kept(&before.finish(None));

    let key = format!(". {} ", flow.answer.local.port());
    let record = |site: &Site| {
        let all = site.nodes[1]
            .netns()
            .sh("nft", &["list", "set", "netdev", "ferrolb_direct", "tcp4"]);
        all.split(',')
            .find(|one| one.contains(&key))
            .map(str::to_owned)
    };
    assert!(!record(&site).unwrap().contains("expires 4d"));
    // Its entry now looks as if it had been idle for an hour.
    set(&site.nodes[1], "tcp_timeout_established", 86_400 + 3600);
    restart(&mut site, 1);
    wait::until("the record is extended", SOON, || {
        record(&site).is_some_and(|one| one.contains("expires 4d"))
    });

    set(&site.nodes[1], "tcp_timeout_close", 1);
    site.endpoints[0].pod.netns.nft("table inet f { chain c { type filter hook input priority 0; meta l4proto tcp reject with tcp reset; }; }");
    assert!(flow.ping().is_err());
    // The status has conntrack listed, which destroys the entries that have expired.
    wait::until("the record is removed", SOON, || {
        site.nodes[1].status(&site.setup).is_ok() && record(&site).is_none()
    });
}

#[test]
fn connections_outlast_restarts_a_deleted_table_and_a_dead_agent() {
    needs!("connections_outlast_restarts_a_deleted_table_and_a_dead_agent");
    let mut site = Site::new(&[1, 1, 1]);
    site.start();
    site.expect_targets(&[1, 1, 1]);
    site.move_to(0);
    for to in [V4, V6].repeat(4) {
        let answer = ask(&site.client.netns, to, None);
        let client = [
            format!("--client={}", answer.local.ip()),
            format!("--client-port={}", answer.local.port()),
        ];
        let said = site.nodes[1]
            .command(&site.setup, &["explain", "tcp", &client[0], &client[1]])
            .unwrap();
        assert!(
            said.contains(&format!("over eth0 to {}.", node_of(&answer))),
            "{answer:?}: {said}"
        );
    }
    let connections = rows::open(&site, 40);
    (0..2).for_each(|node| restart(&mut site, node));
    site.expect_targets(&[1, 1, 1]);
    let netns = site.nodes[1].netns().clone();
    let rules = || netns.sh("nft", &["list", "ruleset"]);
    netns.nft("delete table netdev ferrolb_direct");
    wait::until("it is repaired", SOON, || {
        rules().contains(r#"172.17.255.1 . tcp . 9000 . "eth0""#)
    });
    site.expect_targets(&[1, 1, 1]);
    site.nodes[1].agent().unwrap().kill();
    site.nodes[1].drop_agent();
    wait::until("its agent counts as dead", SOON, || {
        site.nodes[0].status(&site.setup).unwrap()["members"][1]["state"] == "Dead"
    });
    site.expect_targets(&[1, 1, 1]);
    // Its kernel does not know the new pod.
    [0, 0, 1, 2].into_iter().for_each(|node| site.add_pod(node));
    site.write();
    site.expect_targets(&[3, 0, 2]);
    assert_kept(&connections.finish(None));
    let state = site.nodes[1].socket(&site.setup).with_file_name("state");
    netns.sh(
        site.setup.program.to_str().unwrap(),
        &["cleanup", "--state", state.to_str().unwrap()],
    );
    assert_eq!(rules(), "");
}

#[test]
fn pods_on_a_node_that_cannot_take_part_are_served_with_nat() {
    needs!("pods_on_a_node_that_cannot_take_part_are_served_with_nat");
    let mut site = Site::new(&[0, 1]);
    site.write();
    site.nodes[0].start_agent(&site.setup);
    site.setup.proxy = "none".to_owned();
    site.nodes[1].start_agent(&site.setup);
    site.expect_targets(&[0]);
    site.move_to(0);
    assert_eq!(
        ask(&site.client.netns, V4, None).from.ip(),
        site.nodes[0].host.v4
    );
    wait::expect("the status says why", SOON, || {
        let said = site.nodes[0].status(&site.setup)?["problems"].to_string();
        (said.contains("NoDirectTarget") && said.contains("another proxy"))
            .then_some(())
            .ok_or(said)
    });
}

#[test]
fn a_connection_is_not_taken_for_an_earlier_one_from_the_same_port() {
    needs!("a_connection_is_not_taken_for_an_earlier_one_from_the_same_port");
    let mut site = Site::new(&[0, 1, 1]);
    let client = site.client.netns.clone();
    let only_on = |site: &mut Site, node| {
        site.endpoints
            .iter_mut()
            .for_each(|e| e.is_ready = e.node == node);
        site.write();
        site.expect_targets(&[0, 1, 2].map(|n| usize::from(n == node)));
    };
    site.start();
    only_on(&mut site, 1);
    site.move_to(0);
    for affinity in ["None", "ClientIP"] {
        site.spec = json!({"sessionAffinity": affinity});
        let ask = Ask {
            source_port: fresh_port(),
            ..Ask::default()
        };
        let open = || client.run(move || [V4, V6].map(|to| Flow::open(to, ask).unwrap()));
        open().into_iter().for_each(|flow| flow.reset().unwrap());
        only_on(&mut site, 2);
        wait::until("the former target has removed its records", SOON, || {
            let table = site.nodes[1]
                .netns()
                .sh("nft", &["list", "table", "netdev", "ferrolb_direct"]);
            !table.contains(&format!(". {} ", ask.source_port))
        });
        let flows = open();
        only_on(&mut site, 1);
        for mut flow in flows {
            assert_eq!(node_of(&flow.answer), "node-3");
            flow.ping()
                .unwrap_or_else(|error| panic!("{affinity}, {:?}: {error}", flow.answer));
        }
    }
}

#[test]
fn nodes_steer_on_a_bridge_whose_frames_pass_the_firewall() {
    needs!("nodes_steer_on_a_bridge_whose_frames_pass_the_firewall");
    let mut site = Site::new(&[1, 1, 0]);
    for node in &site.nodes {
        let (n, v4, v6) = (node.number, node.host.v4, node.host.v6);
        node.netns().ip(&format!(
            "addr flush dev eth0\nlink set eth0 down\nlink set eth0 name uplink\n\
             link add eth0 address 02:00:00:00:0b:0{n} type bridge mcast_snooping 0\nlink set uplink master eth0 up\n\
             link set eth0 up\naddr add {v4}/16 dev eth0\naddr add {v6}/64 dev eth0 nodad\n"
        ));
        for table in ["iptables", "ip6tables"] {
            node.netns()
                .sysctl(&format!("net/bridge/bridge-nf-call-{table}"), "1")
                .unwrap();
        }
        node.routes_to(&Vec::from_iter(&site.nodes));
    }
    site.start();
    site.expect_targets(&[1, 1]);
    site.move_to(2);
    let (connections, mut sockets) = (rows::open(&site, 16), udp_sockets(&site, 4));
    if Datapath::current() == Datapath::Ipvs {
        // It refuses IPv6 datagrams that the bridge has reassembled, with nat too (docs/datapaths.md).
        sockets.retain(|socket| socket.peer_addr().unwrap() == V4);
    }
    let pods = udp_pods(&sockets);
    site.add_pod(2);
    site.write();
    site.expect_targets(&[1, 1, 1]);
    site.move_to(0);
    assert_eq!(udp_pods(&sockets), pods);
    assert_kept(&connections.finish(None));
}

#[test]
fn a_former_target_passes_on_the_new_flows_from_nodes_that_lag() {
    needs!("a_former_target_passes_on_the_new_flows_from_nodes_that_lag");
    let mut site = Site::new(&[0, 1, 1]);
    site.write();
    let (folder, mut lagging) = (TempDir::new("lagging"), site.setup.clone());
    for file in site
        .manifests
        .path()
        .read_dir()
        .unwrap()
        .map(Result::unwrap)
    {
        std::fs::copy(file.path(), folder.path().join(file.file_name())).unwrap();
    }
    lagging.source = AgentSource::Manifests(folder.path().to_owned());
    for (node, setup) in site.nodes.iter_mut().zip([&lagging, &site.setup, &lagging]) {
        node.start_agent(setup);
    }
    site.expect_targets(&[0, 1, 1]);
    site.move_to(0);
    site.endpoints[0].is_ready = false;
    site.write();
    wait::until("the second node knows", SOON, || {
        let status = site.nodes[1].status(&site.setup).unwrap();
        [0, 1]
            .iter()
            .all(|i| status["services"][0]["direct"][i]["targets"] == json!({"node-3": 1}))
    });
    for to in [V4, V6].repeat(10) {
        let answer = ask(&site.client.netns, to, None);
        assert_eq!((node_of(&answer), answer.from), ("node-3", answer.local));
    }
}

#[test]
fn a_node_behind_a_filter_is_no_target_and_too_few_targets_mean_nat() {
    needs!("a_node_behind_a_filter_is_no_target_and_too_few_targets_mean_nat");
    let mut site = Site::new(&[1, 1, 1]);
    site.start();
    site.expect_targets(&[1, 1, 1]);
    site.move_to(0);
    // What the port of a switch does that knows the addresses of its node and of that node's pods.
    let guard = |n: usize| {
        let (port, own) = (&site.nodes[n].host.port, site.nodes[n].host.v4);
        let rule = format!("ip saddr != {{ {own}, 10.244.0.0/16 }} drop");
        site.lan.netns().nft(&format!("table netdev guard {{ chain c{n} {{ type filter hook ingress device {port} priority 0; {rule}; }}; }}"));
    };
    let expect = |problem: &str, targets: serde_json::Value, nodes: &[&str], is_direct| {
        wait::expect(problem, SOON, || {
            let status = site.nodes[0].status(&site.setup)?;
            let is_right = status["problems"].to_string().contains(problem)
                && status["services"][0]["direct"][0]["targets"] == targets;
            is_right.then_some(()).ok_or(status.to_string())
        });
        wait::expect("the clients are spread", SOON, || {
            let all = Vec::from_iter((0..40).map(|_| ask(&site.client.netns, V4, None)));
            let is_right = all.iter().all(|a| (a.from == a.local) == is_direct)
                && BTreeSet::from_iter(all.iter().map(node_of))
                    .iter()
                    .eq(nodes);
            is_right.then_some(()).ok_or(all)
        });
    };
    guard(2);
    expect(
        "DirectPathFailed",
        json!({"node-1": 1, "node-2": 1}),
        &["node-1", "node-2"],
        true,
    );
    guard(1);
    expect(
        "is served with nat",
        json!({}),
        &["node-1", "node-2", "node-3"],
        false,
    );
    site.lan.netns().nft("delete table netdev guard");
    site.expect_targets(&[1, 1, 1]);
    expect(
        "",
        json!({"node-1": 1, "node-2": 1, "node-3": 1}),
        &["node-1", "node-2", "node-3"],
        true,
    );
}

#[test]
fn a_node_without_a_route_to_clients_or_with_a_smaller_mtu_is_no_target() {
    needs!("a_node_without_a_route_to_clients_or_with_a_smaller_mtu_is_no_target");
    let mut site = Site::new(&[1, 1, 1]);
    let client = router::client(&site.lan);
    site.start();
    site.expect_targets(&[1, 1, 1]);
    site.move_to(0);
    let astray = site.nodes[2].netns();
    astray.ip("link add other type veth peer name nowhere\nlink set other up\nlink set nowhere up");
    astray.ip("route add 203.0.113.0/24 dev other");
    let answers = || {
        let open = |_| {
            client.thread(|| Some(node_of(&Flow::open(V4, Ask::default()).ok()?.answer).to_owned()))
        };
        let all = Vec::from_iter((0..40).map(open));
        BTreeSet::from_iter(all.into_iter().map(|one| one.join().unwrap()))
    };
    let expect = |nodes: &[&str]| {
        wait::expect(&format!("{nodes:?} answer"), SOON * 4, || {
            let seen = answers();
            (seen
                .iter()
                .map(Option::as_deref)
                .eq(nodes.iter().copied().map(Some)))
            .then_some(())
            .ok_or(seen)
        })
    };
    expect(&["node-1", "node-2"]);
    let status = site.nodes[0].status_text(&site.setup).unwrap();
    assert!(
        status.contains("\"node-3\" cannot answer some clients"),
        "{status}"
    );
    astray.ip("link del other");
    expect(&["node-1", "node-2", "node-3"]);
    astray.ip("link set eth0 mtu 1400");
    expect(&["node-1", "node-2"]);
}

#[test]
fn connections_and_owners_stay_when_all_agents_restart_even_at_a_low_ttl() {
    needs!("connections_and_owners_stay_when_all_agents_restart_even_at_a_low_ttl");
    let mut site = Site::new(&[1, 1, 1]);
    site.start();
    site.expect_targets(&[1, 1, 1]);
    site.move_to(2);
    site.nodes
        .iter()
        .for_each(|node| node.set_drained(&site.setup, false).unwrap());
    let open = |ttl| {
        site.client
            .netns
            .sysctl("net/ipv4/ip_default_ttl", ttl)
            .unwrap();
        let flows = site
            .client
            .netns
            .run(|| [V4; 6].map(|to| Flow::open(to, Ask::default()).unwrap().into_stream()));
        flows
            .into_iter()
            .inspect(move |stream| stream.set_ttl(ttl.parse().unwrap()).unwrap())
    };
    let streams = Vec::from_iter(["3", "7", "8", "9", "10", "64"].into_iter().flat_map(open));
    let connections = rows::open(&site, 40);
    (0..3).for_each(|_| site.add_pod(0));
    site.write();
    site.expect_targets(&[4, 1, 1]);
    site.nodes
        .iter_mut()
        .for_each(|node| _ = node.agent().unwrap().stop(SOON));
    site.nodes
        .iter_mut()
        .rev()
        .for_each(|node| node.start_agent(&site.setup));
    site.expect_targets(&[4, 1, 1]);
    assert_eq!([V4, V6].map(|to| site.announcer(to)), [2; 2]);
    assert_kept(&connections.finish(None));
    for mut stream in streams {
        stream.write_all(b"ping\n").unwrap();
        assert!(
            BufReader::new(stream)
                .read_line(&mut String::new())
                .unwrap()
                > 0
        );
    }
}
