//! Hand-back: with default settings, a move breaks no TCP connection (docs/moves.md).

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{IpAddr, UdpSocket};

use ferrolb_tests::client::{Ask, Flow, fresh_port};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::{PORT, SOON, Site, V4, V6};
use ferrolb_tests::kernel_modules::{Module, hide};
use ferrolb_tests::lan::Host;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::Node;
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use serde_json::json;

// Linux lets no user namespace rewrite packets with nftables.
macro_rules! needs {
    ($test:expr $(, $more:expr)?) => {
        need!($test, Need::RealRoot, Need::Datapath, Need::Ferrolb $(, $more)?)
    };
}

/// Nodes with so many pods, and no setting.
fn site(pods: &[usize]) -> Site {
    let mut site = Site::new(pods);
    site.forwarding = "";
    site
}

/// Starts the agents, and lets the first node announce.
fn start(site: &mut Site) {
    site.start();
    site.expect_targets(&[]);
    site.announcer(V4);
    site.move_to(0);
}

fn patient() -> Ask {
    Ask {
        timeout: wait::timeout(SOON),
        ..Ask::default()
    }
}

/// One connection of each family.
fn open(from: &Netns) -> Vec<Flow> {
    from.run(|| [V4, V6].map(|to| Flow::open(to, patient()).unwrap()).into())
}

#[track_caller]
fn assert_kept(flows: &mut [Flow]) {
    for (n, flow) in flows.iter_mut().enumerate() {
        if let Err(error) = flow.ping() {
            panic!("connection {n}, {:?}: {error}", flow.answer);
        }
    }
}

#[track_caller]
fn assert_reset(flows: &mut [Flow]) {
    for flow in flows {
        assert_eq!(
            flow.ping().map_err(|e| e.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }
}

/// Outside the bridge, a node's port passes nothing and keeps its carrier.
fn set_port(site: &Site, index: usize, setting: &str) {
    let port = &site.nodes[index].host.port;
    site.lan.netns().ip(&format!("link set {port} {setting}\n"));
}

fn stop(node: &mut Node) {
    node.agent().unwrap().stop(SOON);
    node.drop_agent();
}

fn restart(site: &mut Site, index: usize) {
    if site.nodes[index].has_agent() {
        stop(&mut site.nodes[index]);
    }
    site.nodes[index].start_agent(&site.setup);
    wait::expect("it has programmed hand-back", SOON, || {
        let status = site.nodes[index].status(&site.setup)?;
        (status["handBack"] == true)
            .then_some(())
            .ok_or(status.to_string())
    });
}

fn expect_announced_by(site: &Site, index: usize) {
    let node = &site.nodes[index];
    wait::expect("the addresses have moved", SOON, || {
        let addresses = &node.status(&site.setup)?["services"][0]["addresses"];
        let has_both = [0, 1].iter().all(|i| addresses[i]["node"] == node.name);
        has_both.then_some(()).ok_or(addresses.to_string())
    });
}

/// Waits until a node asks only the owners and former owners of each VIP.
fn expect_no_lan_slots(node: &Node) {
    wait::until("the LAN slots have expired", SOON, || {
        ["ip", "ip6"].iter().all(|family| {
            let table = node
                .netns()
                .sh("nft", &["list table", family, "ferrolb_hand_back"]);
            !table.contains("\"eth0\" : ")
        })
    });
}

fn expect_note(site: &Site, index: usize, text: &str) {
    wait::expect(text, SOON, || {
        let notes = site.nodes[index].status(&site.setup)?["notes"].to_string();
        notes.contains(text).then_some(()).ok_or(notes)
    });
}

/// Adds a rule in front of a node, as a hypervisor would.
fn filter(node: &Node, rule: &str) {
    node.netns().nft(&format!(
        "table netdev guard {{ chain c {{ type filter hook ingress device eth0 priority 0; {rule}; }}; }}"
    ));
}

fn drain(site: &Site, index: usize, more: &[&str]) -> Result<String, String> {
    let node = &site.nodes[index];
    let state = node.socket(&site.setup).with_file_name("state");
    node.command(
        &site.setup,
        &[&["drain", "--state", state.to_str().unwrap()], more].concat(),
    )
}

/// After its start, a node asks three neighbours about every VIP, so only a fourth former owner is sure to need a slot of its own.
#[test]
fn nftables_only_connections_outlast_five_owners_restarts_and_the_way_back() {
    needs!(
        "nftables_only_connections_outlast_five_owners_restarts_and_the_way_back",
        Need::Only(Datapath::Nftables)
    );
    let mut site = site(&[1, 1, 0, 0, 0]);
    start(&mut site);
    let mut flows = open(&site.client.netns);
    for owner in 1..5 {
        site.move_to(owner);
        flows.extend(open(&site.client.netns));
        assert_kept(&mut flows);
    }
    stop(&mut site.nodes[1]);
    restart(&mut site, 4);
    assert_kept(&mut flows);
    restart(&mut site, 1);

    // Without its tables, a new agent has only the reports of the others.
    stop(&mut site.nodes[0]);
    site.nodes[0]
        .netns()
        .nft("delete table ip ferrolb_hand_back\ndelete table ip6 ferrolb_hand_back");
    restart(&mut site, 0);
    site.move_to(0);
    assert_kept(&mut flows);
}

#[test]
fn connections_survive_a_move_to_a_rebooted_node_while_a_third_agent_is_stopped() {
    needs!("connections_survive_a_move_to_a_rebooted_node_while_a_third_agent_is_stopped");
    let mut site = site(&[1, 0, 0]);
    start(&mut site);
    let mut flows = open(&site.client.netns);
    site.nodes[1].set_drained(&site.setup, false).unwrap();
    stop(&mut site.nodes[1]);
    site.nodes[1]
        .netns()
        .nft("delete table ip ferrolb_hand_back\ndelete table ip6 ferrolb_hand_back");
    stop(&mut site.nodes[2]);
    // The owner hands over its VIPs as soon as another node can take them.
    let said = drain(&site, 0, &["--timeout=1"]).unwrap_err();
    assert!(said.contains("still announces VIPs"), "{said}");

    site.nodes[1].start_agent(&site.setup);
    wait::until("the rebooted node has the VIPs", SOON, || {
        [V4, V6].map(|vip| site.announcer(vip)) == [1; 2]
    });
    assert_kept(&mut flows);
}

#[test]
fn a_pause_of_the_owner_costs_nothing_and_its_death_a_reset() {
    needs!("a_pause_of_the_owner_costs_nothing_and_its_death_a_reset");
    let mut site = site(&[0, 0, 1]);
    start(&mut site);
    let mut flows = open(&site.client.netns);
    site.nodes[1].set_drained(&site.setup, false).unwrap();
    site.nodes.iter().for_each(expect_no_lan_slots);
    site.nodes[0].agent().unwrap().signal(Signal::SIGSTOP);
    set_port(&site, 0, "nomaster");
    expect_announced_by(&site, 1);
    let mut meanwhile = std::thread::scope(|scope| {
        for flow in flows.chunks_mut(1) {
            scope.spawn(|| assert_kept(flow));
        }
        let meanwhile = open(&site.client.netns);
        set_port(&site, 0, "master br0");
        site.nodes[0].agent().unwrap().signal(Signal::SIGCONT);
        meanwhile
    });
    wait::until("the loan has ended", SOON, || {
        assert_kept(&mut meanwhile);
        [V4, V6].map(|vip| site.announcer(vip)) == [0; 2]
    });
    assert_kept(&mut flows);
    assert_kept(&mut meanwhile);
    set_port(&site, 0, "nomaster");
    site.nodes[0].drop_agent();
    assert_reset(&mut flows);
    assert_kept(&mut meanwhile);
}

#[test]
fn a_roll_out_under_local_keeps_connections_and_their_errors_and_drain_waits_for_them() {
    needs!("a_roll_out_under_local_keeps_connections_and_their_errors_and_drain_waits_for_them");
    let mut site = site(&[1, 0]);
    let far = crate::direct::behind_a_narrow_link(&site);
    site.spec = json!({
        "externalTrafficPolicy": "Local",
        "loadBalancerSourceRanges": ["198.51.100.0/24", "2001:db8::/64", "10.244.0.0/16", "fd00:10:244::/48"],
    });
    site.start();
    expect_announced_by(&site, 0);
    let mut flows = open(&far);
    let _of_a_pod = open(&site.endpoints[0].pod.netns);
    site.add_pod(1);
    site.endpoints[0].is_ready = false;
    site.write();
    expect_announced_by(&site, 1);
    assert_kept(&mut flows);
    let outside = site
        .client
        .netns
        .run(|| Flow::open(V4, Ask::default()).map(drop));
    assert!(outside.is_err(), "the source ranges hold");

    wait::expect("the connections are counted", SOON, || {
        let said = drain(&site, 0, &[])?;
        let is_counted = said.contains("\n2 connections still pass through the node");
        is_counted.then_some(()).ok_or(said)
    });
    let said = drain(&site, 0, &["--wait", "--timeout=1"]).unwrap_err();
    assert!(said.contains("Increase --timeout"), "{said}");
    for flow in flows {
        crate::direct::assert_learns_the_mtu(flow, &site.endpoints[0].pod.netns);
    }
    let said = drain(&site, 0, &["--wait"]).unwrap();
    assert!(
        said.ends_with("No connections to its former VIPs pass through the node.\n"),
        "{said}"
    );
    stop(&mut site.nodes[0]);
    let said = drain(&site, 0, &["--wait"]).unwrap_err();
    assert!(said.contains("cannot count"), "{said}");
}

/// Plain translation stands for the other proxy.
fn beside_another_proxy() -> Site {
    let mut site = site(&[1, 0]);
    site.setup.proxy = "none".into();
    let pod = &site.endpoints[0].pod;
    for node in &site.nodes {
        node.netns().nft(&format!(
            "table inet other {{
                chain pre {{ type nat hook prerouting priority dstnat; ip daddr {} dnat ip to {}; ip6 daddr {} tcp dport {PORT} dnat ip6 to {}; }}
                chain post {{ type nat hook postrouting priority srcnat; ct status dnat masquerade; }}
            }}",
            V4.ip(), pod.v4, V6.ip(), pod.v6
        ));
    }
    site
}

#[test]
fn nftables_only_an_upgrade_beside_another_proxy_keeps_connections_also_from_a_reused_port() {
    needs!(
        "nftables_only_an_upgrade_beside_another_proxy_keeps_connections_also_from_a_reused_port",
        Need::Only(Datapath::Nftables)
    );
    let mut site = beside_another_proxy();
    start(&mut site);
    site.nodes[1].set_drained(&site.setup, false).unwrap();
    let mut flows = open(&site.client.netns);
    let same_port = Ask {
        source_port: fresh_port(),
        ..patient()
    };
    let connect = move || Flow::open(V4, same_port).unwrap();
    site.client.netns.run(connect).reset().unwrap();
    restart(&mut site, 0);
    expect_announced_by(&site, 1);
    flows.extend(open(&site.client.netns));
    flows.push(site.client.netns.run(connect));
    assert_kept(&mut flows);
    restart(&mut site, 1);
    expect_announced_by(&site, 0);
    assert_kept(&mut flows);

    // A firewall's saved rules may have the tables.
    let node = site.nodes[0].netns();
    node.nft(&format!(
        "flush ruleset\n{}",
        node.sh("nft", &["list", "ruleset"])
    ));
    assert_kept(&mut flows);

    // The kernel merges these segments, and must split them again.
    for flow in flows {
        let (mut stream, line, mut echo) =
            (flow.into_stream(), "x".repeat(8000) + "\n", String::new());
        stream.write_all(line.as_bytes()).unwrap();
        BufReader::new(stream).read_line(&mut echo).unwrap();
        assert!(echo.ends_with(&line));
    }
}

#[test]
fn nftables_only_a_node_without_the_capability_or_with_the_switch_resets_as_before() {
    needs!(
        "nftables_only_a_node_without_the_capability_or_with_the_switch_resets_as_before",
        Need::Only(Datapath::Nftables)
    );
    let mut site = beside_another_proxy();
    start(&mut site);
    let (mut off, mut confined) = (site.setup.clone(), site.setup.clone());
    off.extra.push("--no-hand-back".into());
    confined.confined = ["setpriv", "--bounding-set=-net_admin"]
        .map(String::from)
        .into();
    for (setup, warnings) in [(off, 0), (confined, 1)] {
        site.move_to(0);
        stop(&mut site.nodes[1]);
        site.nodes[1].start_agent(&setup);
        site.expect_targets(&[]);
        let mut flows = open(&site.client.netns);
        site.move_to(1);
        assert_kept(&mut open(&site.client.netns));
        assert_reset(&mut flows);
        assert_eq!(
            site.nodes[1].netns().sh("nft", &["list", "tables"]),
            "table inet other\n"
        );
        let log = site.nodes[1].agent_log();
        assert_eq!(
            log.matches("is missing CAP_NET_ADMIN").count(),
            warnings,
            "{log}"
        );
    }
}

#[test]
fn nftables_only_clients_are_reset_and_told_why_if_the_lan_filters_source_addresses() {
    needs!(
        "nftables_only_clients_are_reset_and_told_why_if_the_lan_filters_source_addresses",
        Need::Only(Datapath::Nftables)
    );
    let mut site = site(&[0, 1]);
    let (mac, own) = (
        ferrolb_tests::client::mac(site.nodes[1].netns(), "eth0"),
        site.nodes[1].host.v4,
    );
    filter(
        &site.nodes[0],
        &format!("ether saddr {mac} ip saddr != {{ {own}, 10.244.0.0/16 }} drop"),
    );
    start(&mut site);
    let mut flows = open(&site.client.netns);
    expect_note(&site, 0, "node-2 returns no probes over IPv4");
    site.move_to(1);
    assert_reset(&mut flows[..1]);
    assert_kept(&mut flows[1..]);
}

#[test]
fn connections_survive_a_drain_behind_a_firewall_that_drops_probes() {
    needs!("connections_survive_a_drain_behind_a_firewall_that_drops_probes");
    let mut site = site(&[1, 1]);
    // IPv4 loses only the lone SYN-ACK, as behind a stateful filter. IPv6 loses all probes.
    filter(
        &site.nodes[0],
        "tcp dport 9 drop; meta protocol ip6 udp dport 9 drop",
    );
    start(&mut site);
    let mut flows = open(&site.client.netns);
    site.move_to(1);
    assert_kept(&mut flows);
    expect_note(&site, 1, "node-1 returns no probes over IPv6");
    assert_kept(&mut flows);
    wait::until("the segments so far are overdue", SOON, || {
        let recent = site.nodes[1]
            .netns()
            .sh("nft", &["list set ip6 ferrolb_hand_back recent"]);
        !recent.contains("elements")
    });
    assert_kept(&mut flows);
    let notes = site.nodes[1].status(&site.setup).unwrap()["notes"].to_string();
    assert!(!notes.contains("IPv4"), "{notes}");
}

#[test]
fn nodes_without_dup_hand_back_with_fwd_and_repair_and_remove_their_tables() {
    needs!("nodes_without_dup_hand_back_with_fwd_and_repair_and_remove_their_tables");
    let mut site = site(&[1, 1, 0]);
    for node in &site.nodes[..2] {
        hide(node.netns(), &[Module::DupIp]);
    }
    start(&mut site);
    let netns = site.nodes[1].netns().clone();
    let tables = || {
        netns
            .sh("nft", &["list ruleset"])
            .matches("netdev ferrolb_hand_back")
            .count()
    };
    wait::until("the tables exist", SOON, || tables() == 2);
    netns.nft("delete table netdev ferrolb_hand_back4");
    wait::until("the table is repaired", SOON, || tables() == 2);
    let mut flows = open(&site.client.netns);
    for owner in [1, 2, 0] {
        site.move_to(owner);
        flows.extend(open(&site.client.netns));
        assert_kept(&mut flows);
    }
    restart(&mut site, 1);
    assert_kept(&mut flows);
    for table in ["ferrolb_hand_back4", "ferrolb_hand_back6"] {
        wait::until("both kinds of node return probes", SOON, || {
            netns
                .sh("nft", &["list set netdev", table, "returned"])
                .matches("packets")
                .count()
                == 2
        });
    }
    stop(&mut site.nodes[1]);
    site.setup.extra.push("--no-hand-back".into());
    site.nodes[1].start_agent(&site.setup);
    wait::until("the tables are removed", SOON, || {
        !netns.sh("nft", &["list tables"]).contains("hand_back")
    });
}

/// Whether a node without `dup` has a slot for the IPv4 VIP, and for the IPv6 VIP.
fn have_slots(node: &Node) -> [bool; 2] {
    let rules = node.netns().sh("nft", &["list ruleset netdev"]);
    [V4, V6].map(|vip| rules.contains(&format!("{} : ", vip.ip())))
}

/// Opens connections through a node without `dup`, lets `interrupt` leave the VIPs without an owner for a while, and then moves the VIPs.
fn assert_records_survive(interrupt: impl FnOnce(&mut Site)) {
    let mut site = site(&[0, 0, 1]);
    hide(site.nodes[0].netns(), &[Module::DupIp]);
    start(&mut site);
    // A slot would keep the table, even for a VIP without an owner.
    wait::until("the slots of former owners have expired", SOON, || {
        have_slots(&site.nodes[0]) == [false; 2]
    });
    let mut flows = open(&site.client.netns);
    interrupt(&mut site);
    site.move_to(1);
    wait::until("the new owner has its slots", SOON, || {
        have_slots(&site.nodes[0]) == [true; 2]
    });
    assert_kept(&mut flows);
}

#[test]
fn an_owner_without_dup_keeps_its_connection_records_during_a_link_flap() {
    needs!("an_owner_without_dup_keeps_its_connection_records_during_a_link_flap");
    assert_records_survive(|site| {
        site.nodes[1].set_drained(&site.setup, false).unwrap();
        site.lan.unplug(&site.nodes[0].host);
        expect_announced_by(site, 1);
        wait::until("the isolated node has withdrawn", SOON, || {
            site.nodes[0].agent_log().contains("announces nothing")
        });
        site.lan.replug(&site.nodes[0].host);
    });
}

#[test]
fn an_owner_without_dup_keeps_its_connection_records_while_the_vips_are_not_announced() {
    needs!("an_owner_without_dup_keeps_its_connection_records_while_the_vips_are_not_announced");
    assert_records_survive(|site| {
        site.is_on_layer2 = false;
        site.write();
        wait::until("the VIPs have left the tables", SOON, || {
            let rules = site.nodes[0].netns().sh("nft", &["list ruleset netdev"]);
            [V4, V6]
                .iter()
                .all(|vip| !rules.contains(&format!("{{ {} }}", vip.ip())))
        });
        site.is_on_layer2 = true;
        site.write();
        expect_announced_by(site, 0);
    });
}

#[test]
fn check_status_and_drain_warn_of_a_kernel_without_dup_and_fwd() {
    needs!("check_status_and_drain_warn_of_a_kernel_without_dup_and_fwd");
    const WARNING: &str = "hand-back is unavailable";
    let mut site = site(&[1, 1]);
    hide(site.nodes[0].netns(), &[Module::DupIp, Module::FwdNetdev]);
    site.start();
    expect_note(&site, 0, WARNING);
    // `check` reports a fault until both VIPs are announced.
    let checked = wait::expect("check passes", SOON, || {
        site.nodes[0].command(&site.setup, &["check"])
    });
    for said in [checked, drain(&site, 0, &[]).unwrap()] {
        assert!(said.contains(WARNING), "{said}");
    }
}

/// Sends one segment that belongs to no connection.
fn send_ack(from: &Host, port: u16) {
    let IpAddr::V4(to) = V4.ip() else {
        panic!("{V4}")
    };
    let mut header = [port, PORT, 0, 1, 0, 1, 0x5010, 1000, 0, 0];
    let pseudo_header = [from.v4.to_bits(), to.to_bits(), 6, 20].map(u64::from);
    let sum: u64 = header.map(u64::from).iter().chain(&pseudo_header).sum();
    header[8] = !((sum % 0xffff) as u16);
    let bytes = header.map(u16::to_be_bytes).concat();
    from.netns.run(move || {
        let raw = socket(
            AddressFamily::Inet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::Tcp,
        );
        UdpSocket::from(raw.unwrap()).send_to(&bytes, V4).unwrap();
    });
}

/// Two nodes are former owners, and the last node has no connection. The reset comes from a pod on one of them.
#[test]
fn a_segment_that_nobody_knows_visits_each_slot_once_and_is_reset() {
    needs!("a_segment_that_nobody_knows_visits_each_slot_once_and_is_reset");
    let mut site = site(&[0, 1, 0, 0]);
    start(&mut site);
    let mut kept = open(&site.client.netns);
    for owner in [1, 2, 0] {
        site.move_to(owner);
        kept.extend(open(&site.client.netns));
    }
    expect_no_lan_slots(&site.nodes[0]);
    // The last node may have been the first owner.
    let its_slot = format!("{} : {}", V4.ip(), site.nodes[3].host.v4);
    wait::until("the last node has no slot", SOON, || {
        !site.nodes[0]
            .netns()
            .sh("nft", &["list table ip ferrolb_hand_back"])
            .contains(&its_slot)
    });
    let port = fresh_port();
    let count = |rule: String| {
        format!(
            "table ip seen {{ chain c {{ type filter hook prerouting priority -400; {rule} counter; }}; }}"
        )
    };
    let counted = |netns: &Netns| {
        let table = netns.sh("nft", &["list", "table", "ip", "seen"]);
        table
            .split("packets ")
            .nth(1)
            .unwrap()
            .split(' ')
            .next()
            .unwrap()
            .parse::<u32>()
            .unwrap()
    };
    for node in &site.nodes {
        node.netns()
            .nft(&count(format!("ip daddr {} tcp sport {port}", V4.ip())));
    }
    let client = &site.client.netns;
    client.nft(&count(format!("tcp dport {port} tcp flags rst")));
    send_ack(&site.client, port);
    wait::until("the client is reset", SOON, || counted(client) > 0);
    let frames = Vec::from_iter(site.nodes.iter().map(|node| counted(node.netns())));
    assert_eq!(frames, [3, 1, 1, 0]);
    assert_kept(&mut kept);
}

#[test]
fn ipvs_only_a_connection_that_conntrack_has_lost_is_the_nodes_own() {
    needs!(
        "ipvs_only_a_connection_that_conntrack_has_lost_is_the_nodes_own",
        Need::Only(Datapath::Ipvs)
    );
    let mut site = site(&[1, 1]);
    site.spec = json!({"externalTrafficPolicy": "Local"});
    start(&mut site);
    let node = site.nodes[0].netns();
    node.sysctl("net/netfilter/nf_conntrack_tcp_timeout_established", "1")
        .unwrap();
    let mut flows = open(&site.client.netns);
    for owner in [0, 1] {
        site.move_to(owner);
        wait::until("conntrack has forgotten them", SOON, || {
            !node
                .sh("cat", &["/proc/thread-self/net/nf_conntrack"])
                .contains("ESTABLISHED")
        });
        assert_kept(&mut flows);
    }
}
