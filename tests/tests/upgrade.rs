//! One version beside the next: from an earlier version to this one and back, as a roll-out does it. Run it with `make upgrade`, which
//! builds the earlier one.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::arp::{Heard, Questions};
use ferrolb_tests::client::{Ask, Flow};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::direct::{Site, V4, V6};
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::{ferrolb, lab_dir};
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::rows::{self, ADDRESSES, WEB};
use ferrolb_tests::streams::{Kind, Load, Stream};
use ferrolb_tests::{need, wait};

const SOON: Duration = Duration::from_secs(40);
/// How often the client asks who has each address.
const ARP_INTERVAL: Duration = Duration::from_millis(50);
/// The most requests in a row that may lack an answer. A busy machine answers late.
const MAX_UNANSWERED_REQUESTS: usize = 20;

fn previous() -> PathBuf {
    lab_dir().with_file_name("previous").join("ferrolb")
}

/// One station has answered from the first request to the last. The members' own view would not show a second one.
fn had_one_answerer(address: Ipv4Addr, heard: &Heard) {
    let stations: BTreeSet<&String> = heard.answers.iter().map(|(_, mac)| mac).collect();
    assert_eq!(stations.len(), 1, "{address}: {stations:?}");
    let answered_before = |at: &_| heard.answers.partition_point(|(when, _)| when < at);
    let silences = heard
        .asked
        .chunk_by(|one, next| answered_before(one) == answered_before(next));
    let unanswered = silences.map(<[_]>::len).max().unwrap() - 1;
    println!(
        "{address}: {} requests, at most {unanswered} in a row without an answer",
        heard.asked.len()
    );
    assert!(unanswered <= MAX_UNANSWERED_REQUESTS, "{address}");
}

/// Creates a Service, and waits until all nodes agree on who announces it.
fn expose(cluster: &Cluster, name: &str, port: u16) -> Ipv4Addr {
    let (named, port) = (format!("--name={name}"), format!("--port={port}"));
    let expose = [
        "expose",
        "deployment/web",
        "--type=LoadBalancer",
        &named,
        &port,
    ];
    cluster.api().plane.kubectl(&expose);
    let address = wait::expect("an address", SOON, || {
        let shown = cluster.api().external_ip("default", name);
        shown.parse().map_err(|_| shown)
    });
    cluster.settled(&[address]).unwrap();
    address
}

/// The command line of each version understands the cluster and every node.
fn are_understood(cluster: &Cluster, versions: [&Path; 2]) {
    let kubeconfig = cluster.api().plane.kubeconfig(User::Admin);
    let nodes = cluster.nodes.iter();
    let nodes = nodes.map(|node| ("--socket", node.socket(&cluster.setup)));
    for (flag, path) in nodes.chain([("--kubeconfig", kubeconfig)]) {
        for program in versions {
            wait::expect("it explains", SOON, || {
                let mut command = Command::new(program);
                command.args(["explain", "web-svc-lb", flag]).arg(&path);
                let output = command.output().unwrap();
                output.status.success().then_some(()).ok_or(output)
            });
        }
    }
}

#[test]
fn an_upgrade_and_a_roll_back_move_no_address_and_lose_no_connection() {
    need!(
        "an_upgrade_and_a_roll_back_move_no_address_and_lose_no_connection",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let (previous, next) = (previous(), ferrolb());
    let [one, other] =
        [&previous, &next].map(|path| std::fs::read(path).expect("`make upgrade` builds it"));
    assert!(one != other, "both versions are the same program");
    let mut cluster = Cluster::on_api(Arc::new(Plane::connect_or_start()), "ipvs");
    cluster.setup.use_default_timers();
    cluster.setup.program = previous.clone();
    cluster.start_controller();
    cluster.start_nodes();
    cluster.apply_manifests();
    rows::serving(&cluster).unwrap();
    let echo = expose(&cluster, "echo", 9000);
    let stream = |name, kind, address, port| Stream {
        name,
        netns: cluster.client.netns.clone(),
        kind,
        to: SocketAddr::from((address, port)),
    };
    let load = Load::start(vec![
        stream("requests", Kind::Requests, WEB, 80),
        stream("one connection", Kind::Flow, echo, 9000),
    ]);
    let owners = |cluster: &Cluster| ADDRESSES.map(|address| cluster.announcer(address.into()));
    let before = owners(&cluster);
    let addresses = ADDRESSES.into_iter().chain([echo]);
    let ask = |address| {
        (
            address,
            Questions::start(&cluster.client, address, ARP_INTERVAL),
        )
    };
    let mut asked: Vec<_> = addresses.map(ask).collect();
    for (way, program) in [("up", &next), ("back", &previous)] {
        cluster.setup.program = program.clone();
        cluster.api.as_mut().unwrap().controller = None;
        cluster.start_controller();
        let setup = cluster.setup.clone();
        for index in 0..cluster.nodes.len() {
            let node = &mut cluster.nodes[index];
            assert!(node.agent().unwrap().stop(SOON).success());
            node.start_agent(&setup);
            cluster.settled(&ADDRESSES).unwrap();
            let new = expose(&cluster, &format!("{way}-{index}"), 8000);
            asked.push((new, Questions::start(&cluster.client, new, ARP_INTERVAL)));
            are_understood(&cluster, [&previous, &next]);
            load.pass(5);
            assert_eq!(owners(&cluster), before, "{way}, node {index}");
        }
    }
    for (address, questions) in asked {
        had_one_answerer(address, &questions.finish());
    }
    println!("{}", load.finish());
}

#[test]
fn an_earlier_version_is_a_target_only_if_it_has_direct_forwarding() {
    need!(
        "an_earlier_version_is_a_target_only_if_it_has_direct_forwarding",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    let help = Command::new(previous())
        .args(["node", "--help"])
        .output()
        .unwrap();
    let has_it = String::from_utf8_lossy(&help.stdout).contains("--forwarding");
    let mut site = Site::new(&[0, 1]);
    site.setup.use_default_timers();
    site.setup.proxy = "ipvs".to_owned();
    site.write();
    for (node, program) in [(1, previous()), (0, ferrolb())] {
        site.setup.program = program;
        site.nodes[node].start_agent(&site.setup);
    }
    let expect_clients_seen = |site: &Site, are_seen| {
        for to in [V4, V6] {
            let answer = site
                .client
                .netns
                .run(move || Flow::open(to, Ask::default()))
                .unwrap()
                .answer;
            assert_eq!(answer.from == answer.local, are_seen, "{answer:?}");
        }
    };
    wait::expect("the status says what the other node is", SOON, || {
        let said = site.nodes[0].status(&site.setup)?.to_string();
        let words = if has_it {
            r#""targets":{"node-2":1}"#
        } else {
            "runs an older version"
        };
        said.contains(words).then_some(()).ok_or(said)
    });
    for announcer in [1, 0] {
        site.move_to(announcer);
        expect_clients_seen(&site, has_it);
    }
    assert!(site.nodes[1].agent().unwrap().stop(SOON).success());
    site.nodes[1].start_agent(&site.setup);
    site.expect_targets(&[0, 1]);
    expect_clients_seen(&site, true);
}

#[test]
fn direct_connections_outlast_an_upgrade_and_a_roll_back_with_changes_at_each_step() {
    need!(
        "direct_connections_outlast_an_upgrade_and_a_roll_back_with_changes_at_each_step",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[1, 1, 1]);
    site.setup.use_default_timers();
    site.setup.program = previous();
    if !String::from_utf8_lossy(
        &Command::new(previous())
            .args(["node", "--help"])
            .output()
            .unwrap()
            .stdout,
    )
    .contains("--forwarding")
    {
        return println!(
            "the earlier version has no direct forwarding, so there is nothing to keep"
        );
    }
    site.start();
    let (mut weights, mut all) = ([1; 3], Vec::new());
    site.expect_targets(&weights);
    for (step, program) in [ferrolb(), previous()]
        .iter()
        .flat_map(|program| [program; 3])
        .enumerate()
    {
        all.push(ferrolb_tests::direct::rows::open(&site, 24));
        site.setup.program.clone_from(program);
        assert!(site.nodes[step % 3].agent().unwrap().stop(SOON).success());
        site.nodes[step % 3].start_agent(&site.setup);
        site.expect_targets(&weights);
        let grows = (step + 1) % 3;
        (0..2).for_each(|_| site.add_pod(grows));
        weights[grows] += 2;
        site.write();
        site.expect_targets(&weights);
        site.move_to((2 * step) % 3);
    }
    let outcomes = all.into_iter().flat_map(|some| some.finish(None));
    let broken = Vec::from_iter(outcomes.filter(|outcome| outcome.stall.is_err()));
    assert!(broken.is_empty(), "{broken:?}");
}
