//! For which interface a frame counts, and when frames leave: on a slow link, behind a filter, and under a limit.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_host::{LINGER_METRIC, Mac};
use ferrolb_speaker::layer2::frame::Frame;
use ferrolb_tests::arp::{Listener, Questions, send};
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manifests::Manifests;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks};
use ferrolb_tests::paths::TempDir;
use ferrolb_tests::{need, wait};

use crate::arrival::{Case, check};

const WHILE: Duration = Duration::from_secs(20);

/// The address of the Service with this number.
fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(172, 17, 128, 1).to_bits() + number)
}

/// One node with many addresses, and a host that listens to it.
struct Scene {
    node: Node,
    listener: Listener,
    setup: AgentSetup,
    client: Host,
    lan: Lan,
    _folder: TempDir,
}

impl Scene {
    /// The agent is not started yet. It announces each address only once.
    fn new(addresses: u32, options: &[&str]) -> Self {
        let (folder, mut lan) = (TempDir::new("frames"), Lan::new());
        let nodes = [Node::new(&mut lan, 1, PodLinks::Routed)];
        let client = lan.plug("client", 100);
        let manifests = Manifests::empty(&folder.path().join("manifests"));
        let service = |n| {
            format!(
                "---\napiVersion: v1\nkind: Service\nmetadata: {{name: s{n}, namespace: default}}\n\
                 spec: {{type: LoadBalancer, loadBalancerIP: {}, ports: [{{port: 80}}]}}\n",
                address(n)
            )
        };
        let services: String = (0..addresses).map(service).collect();
        manifests.write("all.yaml", &format!("{CONFIGURATION}{services}"));
        manifests.node(&nodes[0]);
        let mut setup = AgentSetup::new(folder.path(), manifests.path(), &nodes, "none");
        let once = ["--garp-repeat=1", "--garp-refresh=0"];
        setup.extra = once
            .iter()
            .chain(options)
            .map(|o| (*o).to_owned())
            .collect();
        let [node] = nodes;
        Self {
            node,
            listener: Listener::start(&client),
            setup,
            client,
            lan,
            _folder: folder,
        }
    }

    fn start(&mut self) {
        self.node.start_agent(&self.setup);
    }

    /// Waits until the host has heard so many addresses announced, and returns them.
    fn announced(&self, count: usize) -> BTreeSet<Ipv4Addr> {
        let mut heard = BTreeSet::new();
        wait::expect("every address is announced", WHILE, || {
            heard.extend(self.listener.take().iter().map(|one| one.address));
            (heard.len() >= count).then_some(()).ok_or(heard.len())
        });
        heard
    }

    /// Waits until the status gives this reason for the first Service.
    fn has_reason(&self, reason: &str) {
        wait::expect(reason, WHILE, || {
            let status = self.node.status(&self.setup)?;
            let first = &status["services"][0];
            (first["reason"] == reason)
                .then_some(())
                .ok_or(first.to_string())
        });
    }

    /// Gives the host the address of a Service.
    fn occupy(&self, number: u32) {
        let line = format!("addr add {}/32 dev eth0\n", address(number));
        self.client.netns.ip(&line);
    }
}

#[test]
fn a_frame_to_a_macvlan_does_not_count_for_its_parent() {
    need!(
        "a_frame_to_a_macvlan_does_not_count_for_its_parent",
        Need::Root
    );
    let mut lan = Lan::new();
    let (node, client) = (lan.plug("node", 11), lan.plug("client", 100));
    node.netns.ip("link set eth0 address 02:00:00:00:00:01
        link add link eth0 name child address 02:00:00:00:00:02 up type macvlan mode bridge\n");
    let station = |last| Some([2, 0, 0, 0, 0, last]);
    let case = |tags, to, counts_for| Case {
        tags,
        to,
        counts_for,
    };
    let cases = [
        case(&[], station(1), &["eth0"]),
        case(&[], station(2), &["child"]),
        case(&[], station(9), &[]),
        case(&[], Some([0xff; 6]), &["eth0", "child"]),
        case(&[0], station(2), &["child"]),
        case(&[300], station(2), &[]),
        case(&[300], None, &[]),
    ];
    check(&client, &node, &cases);
}

#[test]
fn a_host_on_another_network_does_not_take_an_address() {
    need!(
        "a_host_on_another_network_does_not_take_an_address",
        Need::Root,
        Need::Ferrolb
    );
    // The limit makes the probes last.
    let mut scene = Scene::new(1, &["--arp-rate-limit=4"]);
    let stranger = Host {
        netns: Netns::new("stranger"),
        ..scene.client.clone()
    };
    stranger.netns.ip(&format!(
        "link add eth0 up type veth peer name eth1 netns {}\n",
        scene.node.netns().tid()
    ));
    scene.node.netns().ip("link set eth1 up\n");
    let claim = Frame::announcements(address(0).into(), Mac([2, 0, 0, 0, 0, 66]))[0].build();
    scene.start();
    wait::until("the address is announced", WHILE, || {
        send(&stranger, vec![claim.clone()]);
        !scene.listener.take().is_empty()
    });
}

#[test]
fn every_address_is_announced_on_a_slow_link() {
    need!(
        "every_address_is_announced_on_a_slow_link",
        Need::Root,
        Need::Ferrolb,
        Need::Tool("tc")
    );
    // With a long queue the socket's buffer fills. A short one refuses frames.
    for bytes in [5_000_000, 3000] {
        let mut scene = Scene::new(500, &["--no-probes"]);
        let slow = format!("qdisc add dev eth0 root tbf rate 500kbit burst 2000 limit {bytes}");
        scene
            .node
            .netns()
            .sh("tc", &Vec::from_iter(slow.split(' ')));
        scene.start();
        scene.announced(500);
    }
}

#[test]
fn an_address_is_not_free_while_its_probes_cannot_leave() {
    need!(
        "an_address_is_not_free_while_its_probes_cannot_leave",
        Need::Root,
        Need::Ferrolb,
        Need::Tool("tc")
    );
    let mut scene = Scene::new(2, &[]);
    scene.occupy(0);
    let node = scene.node.netns().clone();
    let tc = |line: &str| node.sh("tc", &Vec::from_iter(line.split(' ')));
    tc("qdisc add dev eth0 root pfifo limit 0");
    scene.start();
    wait::until("the log says why", WHILE, || {
        let log = scene.node.agent_log();
        log.contains("the kernel rejects the frames")
    });
    scene.has_reason("AddressUnchecked");
    // The probes that wait are lost with the link.
    scene.lan.unplug(&scene.node.host);
    scene.has_reason("NoInterface");
    tc("qdisc del dev eth0 root");
    scene.lan.replug(&scene.node.host);
    scene.has_reason("AddressOwned");
    assert_eq!(scene.announced(1), [address(1)].into());
}

#[test]
fn a_limit_holds_for_probes_announcements_and_answers_together() {
    need!(
        "a_limit_holds_for_probes_announcements_and_answers_together",
        Need::Root,
        Need::Ferrolb,
        Need::Nft
    );
    let mut scene = Scene::new(20, &["--arp-rate-limit=50"]);
    // As a switch counts: on the node's port. The rest of the burst is for the kernel's own frames.
    scene.lan.netns().nft(&format!(
        "table netdev inspection {{
            chain port {{
                type filter hook ingress device {} priority 0
                ether type arp limit rate over 50/second burst 10 packets counter drop
            }}
        }}",
        scene.node.host.port
    ));
    // Its probe leaves long after it became due.
    scene.occupy(19);
    scene.start();
    let mut heard = scene.announced(1);
    let first = *heard.first().unwrap();
    let flood = Questions::start(&scene.client, first, Duration::from_millis(2));
    wait::until("the others are announced during a flood", WHILE, || {
        heard.extend(scene.listener.take().iter().map(|one| one.address));
        heard.len() >= 19
    });
    assert!(!flood.finish().answers.is_empty());
    heard.extend(scene.listener.take().iter().map(|one| one.address));
    assert_eq!(heard, (0..19).map(address).collect());
    let rules = scene.lan.netns().sh("nft", &["list", "ruleset"]);
    assert!(rules.contains("counter packets 0 "), "{rules}");
}

#[test]
fn an_interface_announces_whatever_it_is_called() {
    need!(
        "an_interface_announces_whatever_it_is_called",
        Need::Root,
        Need::Ferrolb
    );
    let mut scene = Scene::new(1, &[]);
    let node = scene.node.netns().clone();
    // Their message is larger than a datagram of a dump usually is.
    let names = (0..400).map(|n| format!("link property add dev eth0 altname {n:x>120}\n"));
    node.ip(&names.collect::<String>());
    let latin1 = r#"n=$(printf 'b\374ro'); PATH=$PATH:/usr/sbin:/sbin
        ip link set eth0 down && ip link set eth0 name $n alias $n up && ip addr add 192.0.2.1/24 dev $n label $n:1"#;
    node.sh("sh", &["-c", latin1]);
    scene.start();
    scene.announced(1);
    wait::expect("the status names the interface", WHILE, || {
        let status = scene.node.status(&scene.setup)?.to_string();
        status.contains(r"b\\xfcro").then_some(()).ok_or(status)
    });
}

#[test]
fn an_address_that_was_left_to_the_kernel_for_a_restart_is_not_probed_again() {
    need!(
        "an_address_that_was_left_to_the_kernel_for_a_restart_is_not_probed_again",
        Need::Root,
        Need::Ferrolb
    );
    let mut scene = Scene::new(2, &[]);
    let left = format!("{}/32 metric {LINGER_METRIC}", address(0));
    scene
        .node
        .netns()
        .ip(&format!("addr add {left} dev eth0\n"));
    let with_probes = Listener::with_probes(&scene.client);
    scene.start();
    let mut frames = Vec::new();
    // The two forms of an announcement, and three probes for the other address.
    wait::expect("both are announced", WHILE, || {
        frames.extend(with_probes.take());
        let count = |n| frames.iter().filter(|f| f.address == address(n)).count();
        let counts = [0, 1].map(count);
        (counts == [2, 5]).then_some(()).ok_or(counts)
    });
}
