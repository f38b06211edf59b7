//! Networks that are more than one flat LAN with a plain switch.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::client::{arp, mac};
use ferrolb_tests::crowd::Crowd;
use ferrolb_tests::lan::Lan;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::{AgentSetup, Node};
use ferrolb_tests::{need, wait};

const WHILE: Duration = Duration::from_secs(30);
const ADDRESSES: usize = 3;
const ALONE: &str = "receives nothing from any other member";

macro_rules! needs {
    ($test:expr) => {
        need!(
            $test,
            Need::Root,
            Need::Nft,
            Need::Ferrolb,
            Need::Tool("arping")
        )
    };
}

/// The members talk on a LAN of their own, on `eth1`.
fn second_lan(lan: &Lan, nodes: &[Node], setup: &mut AgentSetup) {
    lan.netns()
        .ip("link add br1 type bridge\nlink set br1 up\n");
    for (node, member) in nodes.iter().zip(&mut setup.members) {
        let n = node.number;
        plug(lan, node, "br1", &format!("192.0.2.{n}/24"));
        member.1 = Ipv4Addr::new(192, 0, 2, n).into();
    }
}

/// Each node has a second interface on the LAN, `eth1`, without an address.
fn spare_interfaces(lan: &Lan, nodes: &[Node], _: &mut AgentSetup) {
    for node in nodes {
        plug(lan, node, "br0", "192.0.2.1/24");
        node.netns().ip("addr flush dev eth1\n");
    }
}

/// Gives a node an `eth1`, whose port is `backN`.
fn plug(lan: &Lan, node: &Node, bridge: &str, address: &str) {
    let (n, netns) = (node.number, node.netns());
    lan.netns().ip(&format!(
        "link add back{n} type veth peer name eth1 netns {}\nlink set back{n} master {bridge} up\n",
        netns.tid()
    ));
    netns.ip(&format!("addr add {address} dev eth1\nlink set eth1 up\n"));
}

/// Waits until others have announced the addresses of the fullest node, after `fail` has done something to it. Returns that node.
fn moves(crowd: &mut Crowd, fail: impl FnOnce(&Lan, &mut Node)) -> usize {
    let (node, mac, _) = crowd.fullest();
    fail(&crowd.lan, &mut crowd.nodes[node]);
    wait::until("others announce its addresses", WHILE, || {
        crowd.calm();
        crowd.owners.values().all(|owner| *owner != mac)
    });
    node
}

/// Waits until the status of a node has this text, or no longer.
fn says(crowd: &Crowd, node: usize, text: &str, does: bool) {
    wait::expect(&format!("{text:?}: {does}"), WHILE, || {
        let status = crowd.nodes[node].status_text(&crowd.setup)?;
        (status.contains(text) == does).then_some(()).ok_or(status)
    });
}

/// Waits until this interface of a node is the only one that answers for an address.
fn only_answerer(crowd: &Crowd, node: usize, interface: &str, address: Ipv4Addr) {
    let expected = BTreeSet::from([mac(crowd.nodes[node].netns(), interface)]);
    wait::expect(&format!("only {interface} answers"), WHILE, || {
        let macs = BTreeSet::from_iter(arp(&crowd.client.netns, address));
        (macs == expected).then_some(()).ok_or(macs)
    });
}

fn one_answerer_each(crowd: &Crowd) {
    for address in crowd.owners.keys() {
        wait::expect(&format!("one answers for {address}"), WHILE, || {
            let macs = BTreeSet::from_iter(arp(&crowd.client.netns, *address));
            (macs.len() == 1).then_some(()).ok_or(macs)
        });
    }
}

/// Changes the ports of these nodes on the members' switch of [`second_lan`].
fn set_ports(lan: &Lan, nodes: &[Node], to: &str) {
    let set = |node: &Node| format!("link set back{} {to}\n", node.number);
    lan.netns().ip(&nodes.iter().map(set).collect::<String>());
}

fn drop_hellos(node: &Node) {
    node.netns().nft("table netdev lan { chain input { type filter hook ingress device eth0 priority 0; ether type 0x88b5 drop; }; }");
}

/// A firewall begins to drop the members' datagrams. No address moves, and each has one answerer.
fn a_filter_moves_nothing(crowd: &mut Crowd) {
    for node in &crowd.nodes {
        node.netns().nft("table ip firewall { chain input { type filter hook input priority 0; udp dport 7947 drop; }; }");
    }
    (0..3).for_each(|node| says(crowd, node, ALONE, true));
    assert_eq!(crowd.calm(), 0);
    for address in crowd.owners.keys() {
        assert_eq!(arp(&crowd.client.netns, *address).len(), 1, "{address}");
    }
}

#[test]
fn a_switch_that_answers_for_a_dead_node_does_not_keep_it_alive() {
    needs!("a_switch_that_answers_for_a_dead_node_does_not_keep_it_alive");
    let mut crowd = Crowd::new(ADDRESSES, &[]);
    crowd.answer_arp();
    moves(&mut crowd, |_, node| {
        node.silence(true);
        node.drop_agent();
    });
}

#[test]
fn addresses_leave_a_port_that_passes_nothing_and_members_know_each_other_on_a_second_lan() {
    needs!(
        "addresses_leave_a_port_that_passes_nothing_and_members_know_each_other_on_a_second_lan"
    );
    let mut crowd = Crowd::prepared(ADDRESSES, second_lan);
    let cut = |lan: &Lan, node: &mut Node| {
        lan.netns()
            .ip(&format!("link set {} nomaster\n", node.host.port))
    };
    let before = crowd.owners.clone();
    let node = moves(&mut crowd, cut);
    let text = "interface eth0: the interface has a carrier, but members that reach its LAN";
    says(&crowd, node, text, true);
    let port = &crowd.nodes[node].host.port;
    crowd
        .lan
        .netns()
        .ip(&format!("link set {port} master br0\n"));
    says(&crowd, node, text, false);
    wait::until("the VIPs return", WHILE, || {
        crowd.calm();
        crowd.owners == before
    });
    a_filter_moves_nothing(&mut crowd);
}

#[test]
fn addresses_leave_a_node_that_loses_an_interface_without_an_address() {
    needs!("addresses_leave_a_node_that_loses_an_interface_without_an_address");
    let mut crowd = Crowd::prepared(ADDRESSES, |lan, nodes, setup| {
        second_lan(lan, nodes, setup);
        nodes
            .iter()
            .for_each(|n| n.netns().ip("addr flush dev eth0\n"));
    });
    moves(&mut crowd, |lan, node| lan.unplug(&node.host));
}

#[test]
fn a_node_behind_a_router_announces_nothing_and_says_why_if_no_other_is_left() {
    needs!("a_node_behind_a_router_announces_nothing_and_says_why_if_no_other_is_left");
    let mut crowd = Crowd::prepared(ADDRESSES, |lan, nodes, setup| {
        let (router, far) = (lan.netns(), &nodes[2]);
        router.sysctl("net/ipv4/ip_forward", "1").unwrap();
        let port = &far.host.port;
        router.ip(&format!(
            "link set {port} nomaster\naddr add 192.0.2.1/24 dev {port}\n"
        ));
        far.netns().ip("addr flush dev eth0\naddr add 192.0.2.3/24 dev eth0\nroute add default via 192.0.2.1\n");
        setup.members[2].1 = Ipv4Addr::new(192, 0, 2, 3).into();
    });
    crowd.nodes[..2].iter_mut().for_each(Node::drop_agent);
    says(&crowd, 2, "or reaches a member in that subnet", true);
    says(&crowd, 2, " Serving", false);
}

#[test]
fn of_two_interfaces_on_one_lan_one_answers_and_the_other_when_its_carrier_goes() {
    needs!("of_two_interfaces_on_one_lan_one_answers_and_the_other_when_its_carrier_goes");
    let mut crowd = Crowd::prepared(1, |lan, nodes, _| {
        for node in nodes {
            plug(lan, node, "br0", &format!("172.17.1.{}/16", node.number));
        }
    });
    let (owner, _, addresses) = crowd.fullest();
    only_answerer(&crowd, owner, "eth0", addresses[0]);
    // The members talk through eth0, so alone it keeps the address.
    for other in (0..3).filter(|node| *node != owner) {
        crowd.nodes[other].drop_agent();
    }
    crowd.lan.unplug(&crowd.nodes[owner].host);
    only_answerer(&crowd, owner, "eth1", addresses[0]);
}

#[test]
fn where_hellos_are_dropped_the_status_says_so_and_arp_stands_in() {
    needs!("where_hellos_are_dropped_the_status_says_so_and_arp_stands_in");
    let mut crowd = Crowd::prepared(ADDRESSES, |lan, nodes, setup| {
        second_lan(lan, nodes, setup);
        nodes.iter().for_each(drop_hellos);
    });
    says(
        &crowd,
        0,
        "the hello frames of some members (node-2, node-3) do not arrive on eth0",
        true,
    );
    says(&crowd, 0, "Problems", false);
    a_filter_moves_nothing(&mut crowd);
}

#[test]
fn of_two_interfaces_on_one_lan_one_answers_without_hellos_too() {
    needs!("of_two_interfaces_on_one_lan_one_answers_without_hellos_too");
    let crowd = Crowd::prepared(1, |lan, nodes, _| {
        for node in nodes {
            plug(lan, node, "br0", &format!("172.17.1.{}/16", node.number));
            drop_hellos(node);
        }
    });
    one_answerer_each(&crowd);
}

#[test]
fn an_interface_without_an_address_takes_over_from_the_first_on_its_lan() {
    needs!("an_interface_without_an_address_takes_over_from_the_first_on_its_lan");
    let mut crowd = Crowd::prepared(1, spare_interfaces);
    let (owner, _, addresses) = crowd.fullest();
    only_answerer(&crowd, owner, "eth0", addresses[0]);
    for other in (0..3).filter(|node| *node != owner) {
        crowd.nodes[other].drop_agent();
    }
    crowd.lan.unplug(&crowd.nodes[owner].host);
    only_answerer(&crowd, owner, "eth1", addresses[0]);
    crowd.lan.replug(&crowd.nodes[owner].host);
    only_answerer(&crowd, owner, "eth0", addresses[0]);
}

/// No message tells it of their end, because its first interface has no carrier.
#[test]
fn an_interface_without_an_address_takes_over_when_the_other_members_end_later() {
    needs!("an_interface_without_an_address_takes_over_when_the_other_members_end_later");
    let mut crowd = Crowd::prepared(1, spare_interfaces);
    let (owner, _, addresses) = crowd.fullest();
    only_answerer(&crowd, owner, "eth0", addresses[0]);
    moves(&mut crowd, |lan, node| lan.unplug(&node.host));
    says(&crowd, owner, "this node receives no traffic", true);
    for other in (0..3).filter(|node| *node != owner) {
        crowd.nodes[other].drop_agent();
    }
    only_answerer(&crowd, owner, "eth1", addresses[0]);
}

#[test]
fn without_the_members_switch_a_second_lan_is_served_and_survives_a_death() {
    needs!("without_the_members_switch_a_second_lan_is_served_and_survives_a_death");
    let mut crowd = Crowd::prepared(1, second_lan);
    set_ports(&crowd.lan, &crowd.nodes, "down");
    for node in 0..3 {
        says(&crowd, node, ALONE, true);
        says(
            &crowd,
            node,
            "eth1: the interface for member traffic has no carrier",
            true,
        );
    }
    crowd.calm();
    one_answerer_each(&crowd);
    let dead = moves(&mut crowd, |_, node| node.drop_agent());
    one_answerer_each(&crowd);
    set_ports(&crowd.lan, &crowd.nodes, "up");
    says(&crowd, (dead + 1) % 3, ALONE, false);
    says(&crowd, (dead + 1) % 3, "no carrier", false);
    one_answerer_each(&crowd);
}

#[test]
fn a_second_lan_is_served_while_the_members_switch_passes_nothing() {
    needs!("a_second_lan_is_served_while_the_members_switch_passes_nothing");
    let crowd = Crowd::prepared(1, second_lan);
    // Silence counts only where a host was heard.
    let switch = crowd.lan.netns();
    switch.ip("addr add 192.0.2.254/24 dev br1\n");
    switch.sh("arping", &["-f", "-w", "30", "-I", "br1", "192.0.2.1"]);
    switch.ip("addr flush dev br1\n");
    set_ports(&crowd.lan, &crowd.nodes, "nomaster");
    (0..3).for_each(|node| says(&crowd, node, ALONE, true));
    one_answerer_each(&crowd);
}

#[test]
fn a_node_without_the_members_carrier_announces_only_what_no_other_can() {
    needs!("a_node_without_the_members_carrier_announces_only_what_no_other_can");
    let mut crowd = Crowd::prepared(ADDRESSES, second_lan);
    let isolated = moves(&mut crowd, |lan, node| {
        set_ports(lan, std::slice::from_ref(node), "down")
    });
    one_answerer_each(&crowd);
    for other in (0..3).filter(|node| *node != isolated) {
        crowd.nodes[other].drop_agent();
    }
    for address in crowd.owners.keys() {
        only_answerer(&crowd, isolated, "eth0", *address);
    }
}
