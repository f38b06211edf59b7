//! A node changes its datapath at a restart. These tests need a kernel that has both.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::time::Duration;

use ferrolb_tests::client::{Ask, Flow, fresh_port, http, udp_on};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::rows;
use ferrolb_tests::solo::{ENDS, Solo};
use ferrolb_tests::streams::{Kind, Load, Stream};
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

use crate::cleanup::KernelState;
use crate::policy::ask;

const SOON: Duration = Duration::from_secs(20);
/// How many answers each stream must get after the change.
const PHASE: u64 = 20;

/// A node that runs a datapath, and its namespace as it was before.
fn started(datapath: Datapath) -> (Solo, KernelState) {
    let mut solo = Solo::new("switch");
    let before = KernelState::of(solo.node.netns());
    solo.setup.proxy = datapath.name().to_owned();
    solo.start();
    (solo, before)
}

/// Whether a node has each of the parts of a datapath.
fn parts(node: &Netns, datapath: Datapath) -> Vec<bool> {
    let tables = node.sh("nft", &["list", "tables"]);
    let mut parts = vec![
        tables.contains(&format!(" {}\n", datapath.table())),
        !datapath.servers(node).is_empty(),
    ];
    match datapath {
        Datapath::Ipvs => parts.extend([
            node.sh("ip", &["link"]).contains("kube-ipvs0"),
            node.read_sysctl("net/ipv4/vs/conntrack").unwrap() == "1",
        ]),
        Datapath::Nftables => parts.push(!datapath.addresses(node).is_empty()),
    }
    parts
}

/// Restarts the agent, and waits until the node has all of the new datapath and nothing of the other.
fn change(solo: &mut Solo, to: Datapath) {
    solo.end(Signal::SIGTERM);
    solo.setup.proxy = to.name().to_owned();
    solo.start();
    for datapath in Datapath::ALL {
        wait::expect(
            &format!("the parts of {datapath:?} after a change to {to:?}"),
            SOON,
            || {
                let parts = parts(solo.node.netns(), datapath);
                parts
                    .iter()
                    .all(|has| *has == (datapath == to))
                    .then_some(())
                    .ok_or(parts)
            },
        );
    }
}

/// Opens a UDP flow for each stream of datagrams. Returns a check that they go on, perhaps with another endpoint.
fn udp_flows(solo: &Solo) -> impl Fn() + use<> {
    let open = |stream: Stream| {
        let socket = stream
            .netns
            .run(|| UdpSocket::bind(("0.0.0.0", fresh_port())))
            .unwrap();
        socket.connect(stream.to).unwrap();
        udp_on(&socket, Ask::default()).unwrap();
        (stream.name, socket)
    };
    let sockets = Vec::from_iter(streams(solo, Kind::DatagramFlow).map(open));
    move || {
        for (name, socket) in &sockets {
            udp_on(socket, Ask::default()).expect(name);
        }
    }
}

fn streams(solo: &Solo, kind: Kind) -> impl Iterator<Item = Stream> {
    solo.traffic()
        .into_iter()
        .filter(move |one| one.kind == kind)
}

fn leaves_nothing(mut solo: Solo, before: &KernelState) {
    solo.end(Signal::SIGTERM);
    assert!(solo.cleanup().status.success());
    before.same(&KernelState::of(solo.node.netns()), "after the cleanup");
}

#[test]
fn a_change_to_ipvs_loses_no_request_and_no_open_connection() {
    need!(
        "a_change_to_ipvs_loses_no_request_and_no_open_connection",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    let (mut solo, before) = started(Datapath::Nftables);
    let udp_goes_on = udp_flows(&solo);
    let tcp = streams(&solo, Kind::Requests).chain(streams(&solo, Kind::Flow));
    let load = Load::start(tcp.collect());
    change(&mut solo, Datapath::Ipvs);
    load.pass(PHASE);
    println!("from nftables to IPVS: {}", load.finish());
    udp_goes_on();
    leaves_nothing(solo, &before);
}

#[test]
fn a_change_to_nftables_refuses_no_new_connection_resets_open_ones_and_lets_udp_go_on() {
    need!(
        "a_change_to_nftables_refuses_no_new_connection_resets_open_ones_and_lets_udp_go_on",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    let (mut solo, before) = started(Datapath::Ipvs);
    let udp_goes_on = udp_flows(&solo);
    let open = |one: Stream| one.netns.run(move || Flow::open(one.to, ask())).unwrap();
    let open = Vec::from_iter(streams(&solo, Kind::Flow).map(open));
    // A request that waits for its answer is an open connection.
    let kind = Kind::Handshakes;
    let new = streams(&solo, Kind::Requests).map(|one| Stream { kind, ..one });
    let load = Load::start(new.collect());
    change(&mut solo, Datapath::Nftables);
    load.pass(PHASE);
    println!("from IPVS to nftables: {}", load.finish());
    udp_goes_on();
    for mut flow in open {
        // None hangs. One that is not masqueraded goes on if it happens to get the same endpoint.
        match flow.ping() {
            Ok(_) => assert_eq!(flow.answer.from, flow.answer.local),
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{flow:?}"),
        }
    }
    leaves_nothing(solo, &before);
}

#[test]
fn nodes_with_different_datapaths_serve_together_and_hand_addresses_over() {
    need!(
        "nodes_with_different_datapaths_serve_together_and_hand_addresses_over",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = Cluster::new(Datapath::Ipvs.name(), PodLinks::Routed);
    // The others must wait for the agent that restarts, also on a busy machine.
    cluster.setup.timer_scale = wait::BUSY * wait::slowness();
    cluster.start();
    rows::serving(&cluster).unwrap();
    let owner = cluster.announcer(rows::WEB.into()).unwrap();
    let mut setup = cluster.setup.clone();
    setup.proxy = Datapath::Nftables.name().to_owned();
    let node = cluster.node_mut(&owner);
    assert!(node.agent().unwrap().stop(ENDS).success());
    node.start_agent(&setup);
    wait::until("IPVS is gone", SOON, || {
        !parts(node.netns(), Datapath::Ipvs).contains(&true)
    });
    rows::serving(&cluster).unwrap();
    assert_eq!(cluster.announcer(rows::WEB.into()).as_ref(), Ok(&owner));
    let reaches_all = |from: &Netns| {
        let pod = |_| {
            from.run(|| http((rows::WEB, 80).into(), ask()))
                .unwrap()
                .pod
        };
        let pods: BTreeSet<String> = (0..Datapath::Nftables.tries(3)).map(pod).collect();
        assert_eq!(pods.len(), 3, "from {}: {pods:?}", from.name());
    };
    reaches_all(&cluster.client.netns);
    for (node, pod) in cluster.nodes.iter().zip(&cluster.pods) {
        reaches_all(node.netns());
        reaches_all(&pod.netns);
    }

    let agent = cluster.node_mut(&owner).agent().unwrap();
    agent.signal(Signal::SIGINT);
    assert!(agent.wait(ENDS).is_some_and(|ended| ended.success()));
    cluster.node_mut(&owner).drop_agent();
    wait::until("a node with IPVS announces", SOON, || {
        cluster
            .announcer(rows::WEB.into())
            .is_ok_and(|name| name != owner)
    });
    rows::one_mac(&cluster, rows::WEB).unwrap();
    reaches_all(&cluster.client.netns);
}
