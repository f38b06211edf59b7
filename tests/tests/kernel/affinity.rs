//! `sessionAffinity: ClientIP` with real packets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_tests::client::{Answer, Ask, Flow, fresh_port, udp};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::{self, Site};
use ferrolb_tests::manifests::PodMeta;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{KEPT, Solo, service};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

const STICKY: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 4);
const STICKY6: &str = "fd00:17::ff04";
const NODE_PORT: u16 = 30_900;
const LONG: Duration = Duration::from_secs(30);

/// Opens a connection, perhaps from one of several addresses.
fn open(client: &Netns, source: Option<IpAddr>, to: SocketAddr) -> Result<Flow, String> {
    let ask = Ask {
        source_port: fresh_port(),
        source,
        ..Ask::default()
    };
    let flow = client.run(move || Flow::open(to, ask));
    flow.map_err(|error| format!("{source:?} to {to}: {error}"))
}

/// The same, but only for its answer.
pub(crate) fn ask(
    client: &Netns,
    source: Option<IpAddr>,
    to: SocketAddr,
) -> Result<Answer, String> {
    let flow = open(client, source, to)?;
    let answer = flow.answer.clone();
    flow.reset().map_err(|error| error.to_string())?;
    Ok(answer)
}

/// A node with the Service `sticky`, whose port 70 leads to other ports of the pods. Its scheduler is round robin.
fn start(what: &str, seconds: u64, more: &str) -> Solo {
    let more = format!(
        "{more}  sessionAffinity: ClientIP\n  sessionAffinityConfig: {{clientIP: {{timeoutSeconds: {seconds}}}}}\n"
    );
    dual_stack(Solo::new(what), &more)
}

/// The same, but the Service has affinity only if `more` says so.
pub(crate) fn dual_stack(mut solo: Solo, more: &str) -> Solo {
    let more = format!("{more}  ipFamilyPolicy: RequireDualStack\n  ipFamilies: [IPv4, IPv6]\n");
    let ports = format!(
        "  - {{name: echo, port: 70, targetPort: 9000, nodePort: {NODE_PORT}}}\n  \
         - {{name: datagrams, port: 70, targetPort: 9001, protocol: UDP, nodePort: {NODE_PORT}}}\n"
    );
    let text = service("sticky", STICKY, &more, &ports);
    let wish = format!(
        "metadata: {{annotations: {{ferrolb.io/scheduler: rr, metallb.io/loadBalancerIPs: '{STICKY},{STICKY6}'}}, "
    );
    let text = text
        .replace("metadata: {", &wish)
        .replace(&format!("  loadBalancerIP: {STICKY}\n"), "");
    solo.manifests.write("sticky.yaml", &text);
    let pool = format!(
        "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: default, namespace: metallb-system}}\n\
         spec: {{addresses: [172.17.255.1-172.17.255.99, '{STICKY6}/128']}}\n"
    );
    solo.manifests.write("pool.yaml", &pool);
    solo.setup
        .extra
        .extend(["--service-cidr", "fd00:96::/112"].map(str::to_owned));
    solo.start();
    for to in addresses(&solo).concat() {
        wait::expect("the Service answers", LONG, || {
            ask(solo.node.netns(), None, to)
        });
    }
    solo
}

/// For each family: the load-balancer address, the node port and the ClusterIP.
pub(crate) fn addresses(solo: &Solo) -> [[SocketAddr; 3]; 2] {
    let inside: Vec<IpAddr> = wait::expect("two ClusterIPs", LONG, || {
        let service = solo.service("sticky")?;
        let both: Result<[IpAddr; 2], _> = serde_json::from_value(service["clusterIps"].clone());
        both.map(Vec::from).map_err(|_| service.to_string())
    });
    let node = &solo.node.host;
    let outside: [(IpAddr, IpAddr); 2] = [
        (STICKY.into(), node.v4.into()),
        (STICKY6.parse().unwrap(), node.v6.into()),
    ];
    [0, 1].map(|f| {
        [
            (outside[f].0, 70),
            (outside[f].1, NODE_PORT),
            (inside[f], 70),
        ]
        .map(SocketAddr::from)
    })
}

/// Changes whether a pod is ready, and waits until the kernel knows.
fn set_ready(solo: &Solo, pod: usize, ready: bool) {
    let meta = PodMeta {
        namespace: "default".to_owned(),
        labels: vec![("app", "web")],
        ports: vec![],
    };
    let pod = &solo.servers[pod];
    solo.manifests.pod(&solo.node, pod, &meta, ready);
    wait::expect("the kernel follows", LONG, || {
        let listed = Datapath::current().servers(solo.node.netns());
        let follows = |endpoint: String| {
            let chosen = |line: &str| line.contains(&endpoint) && !line.ends_with("-w 0");
            listed.lines().any(chosen) == ready
        };
        let status = solo.service("sticky")?;
        (follows(format!("{}:", pod.v4))
            && follows(format!("[{}]:", pod.v6))
            && status["state"] == "Serving")
            .then_some(())
            .ok_or(listed)
    });
}

/// A client, and the addresses of one family that it can reach.
struct Client<'a> {
    netns: &'a Netns,
    addresses: Vec<SocketAddr>,
}

impl Client<'_> {
    /// The pod that answers over TCP at all addresses, twice each, and the same for UDP.
    fn pods(&self) -> [String; 2] {
        let twice = || self.addresses.iter().flat_map(|to| [*to; 2]);
        let stream = twice().map(|to| ask(self.netns, None, to).unwrap().pod);
        let datagram = |to| {
            let ask = Ask {
                source_port: fresh_port(),
                ..Ask::default()
            };
            self.netns.run(move || udp(to, ask)).unwrap().pod
        };
        [stream.collect(), twice().map(datagram).collect()].map(|pods: Vec<String>| {
            assert!(
                pods.iter().all(|pod| *pod == pods[0]),
                "{:?} led to {pods:?}",
                self.addresses
            );
            pods[0].clone()
        })
    }
}

fn pods_of_all(solo: &Solo) -> Vec<[String; 2]> {
    let hosts = [
        (&solo.client.netns, 2),
        (&solo.asker.netns, 3),
        (solo.node.netns(), 3),
    ];
    let clients = addresses(solo).into_iter().flat_map(|all| {
        hosts.map(|(netns, count)| Client {
            netns,
            addresses: all[..count].to_vec(),
        })
    });
    clients.map(|client| client.pods()).collect()
}

fn keeps_its_endpoint(what: &str, more: &str) {
    let mut solo = start(what, 10_800, more);
    let outside = addresses(&solo).map(|all| all[0]);
    let announced = |solo: &Solo| {
        for to in outside {
            wait::expect("the VIP is announced", LONG, || {
                ask(&solo.client.netns, None, to)
            });
        }
    };
    announced(&solo);
    pods_of_all(&solo);
    for gone in [0, 1] {
        set_ready(&solo, gone, false);
        let moved = pods_of_all(&solo);
        let rest = &solo.servers[1 - gone].name;
        assert!(
            moved.as_flattened().iter().all(|pod| pod == rest),
            "{moved:?}"
        );
        set_ready(&solo, gone, true);
        assert_eq!(pods_of_all(&solo), moved, "when the other pod is back");
    }
    let (before, mut flow) = (
        pods_of_all(&solo),
        open(&solo.client.netns, None, outside[0]).unwrap(),
    );
    let servers = solo.kernel().servers;
    solo.end(Signal::SIGKILL);
    solo.start();
    // The client's neighbour entries may have expired while no agent answered ARP and NDP.
    solo.client.netns.ip("neigh flush all\n");
    announced(&solo);
    assert_eq!(
        (solo.kernel().servers, pods_of_all(&solo)),
        (servers, before),
        "after a restart"
    );
    flow.ping().unwrap();
}

#[test]
fn a_client_keeps_its_endpoint_at_every_address_while_others_come_and_go() {
    need!(
        "a_client_keeps_its_endpoint_at_every_address_while_others_come_and_go",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    keeps_its_endpoint("affinity", "");
}

#[test]
fn a_client_keeps_its_endpoint_under_a_local_policy_too() {
    need!(
        "a_client_keeps_its_endpoint_under_a_local_policy_too",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    keeps_its_endpoint("affinity-local", "  externalTrafficPolicy: Local\n");
}

#[test]
fn ipvs_only_clients_are_spread_stay_with_the_ordinary_server_and_are_forgotten_after_the_timeout()
{
    need!(
        "ipvs_only_clients_are_spread_stay_with_the_ordinary_server_and_are_forgotten_after_the_timeout",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    // Longer than IPVS remembers a connection that was reset (10 s): its template outlives that.
    const SECONDS: u64 = 15;
    let solo = start(
        "affinity-timeout",
        SECONDS,
        "  externalTrafficPolicy: Local\n",
    );
    let (client, node) = (&solo.client.netns, solo.node.netns());
    let [balancer, node_port, _] = addresses(&solo)[0];
    wait::expect("it is announced", LONG, || ask(client, None, balancer));
    let sources = [110, 111, 112].map(|n| IpAddr::from([172, 17, 0, n]));
    for source in sources {
        client.sh(
            "ip",
            &["addr", "add", &format!("{source}/16"), "dev", "eth0"],
        );
    }
    let pod = |source: IpAddr, to| {
        let answer = ask(client, Some(source), to).unwrap();
        assert_eq!(answer.from.ip(), source);
        answer.pod
    };
    let firsts = sources.map(|source| pod(source, balancer));
    assert_eq!(BTreeSet::from(firsts.clone()).len(), 2);
    let flows = sources.map(|source| open(client, Some(source), balancer).unwrap());
    assert_eq!(flows.each_ref().map(|flow| flow.answer.pod.clone()), firsts);
    let listed = node.sh("ipvsadm", &["-Ln", "-t", &balancer.to_string()]);
    let active = |line: &str| line.split_whitespace().nth(4)?.parse::<usize>().ok();
    let active: usize = listed
        .lines()
        .filter(|line| line.contains("Masq"))
        .filter_map(active)
        .sum();
    assert_eq!(active, flows.len(), "{listed}");
    flows.into_iter().for_each(|flow| flow.reset().unwrap());
    // A firewall may save the rules with what they have learned, and load them again.
    // For a protocol in a key with ranges, nft 1.0.6 asks for a conversion that newer kernels refuse (`nft_byteorder_init`).
    let saved = node.sh("nft", &["list", "ruleset"]);
    let saved = saved.lines().filter(|line| !line.contains("@lballow"));
    Netns::new("affinity-copy").nft(&saved.collect::<Vec<_>>().join("\n"));

    // Round robin would give the last client the other pod now.
    let (last, began) = (sources[2], Instant::now());
    assert_eq!(pod(last, node_port), firsts[2]);
    wait::expect("the client is forgotten", Duration::from_secs(120), || {
        let rules = node.sh("nft", &["list", "map", "inet", "ferrolb", "clients4"]);
        if !rules.contains(&format!(". {last} ")) {
            assert!(
                began.elapsed() >= Duration::from_secs(SECONDS - 1),
                "too early"
            );
        }
        let known = rules + &node.sh("ipvsadm", &["-Lnc"]);
        (!known.contains(&last.to_string()))
            .then_some(())
            .ok_or(known)
    });
    let next = pod(last, balancer);
    assert_ne!(next, firsts[2]);
    assert_eq!(pod(last, node_port), next);
}

#[test]
fn ipvs_only_a_steered_connection_outlives_the_return_to_kube_proxy() {
    need!(
        "ipvs_only_a_steered_connection_outlives_the_return_to_kube_proxy",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    let mut solo = start("affinity-back", 10_800, "  externalTrafficPolicy: Local\n");
    let [balancer, node_port, _] = addresses(&solo)[0];
    let client = solo.client.netns.clone();
    wait::expect("it is announced", LONG, || ask(&client, None, balancer));
    let mut flow = open(&client, None, node_port).unwrap();
    solo.end(Signal::SIGTERM);
    let state = solo.folder().join("node-1/state").display().to_string();
    let leave = || {
        let said = solo.ferrolb(&["cleanup", "--state", &state, "--keep-ipvs"]);
        assert!(said.status.success(), "{said:?}");
        let marked = solo
            .node
            .netns()
            .sh("ipvsadm", &["-Ln"])
            .matches("FWM")
            .count();
        (
            marked,
            String::from_utf8_lossy(&said.stdout).contains("run this again"),
        )
    };
    assert_eq!(leave(), (1, true));
    flow.ping().unwrap();
    flow.reset().unwrap();
    wait::expect("nothing is left", LONG, || {
        Some(leave())
            .filter(|left| *left == (0, false))
            .ok_or("something")
    });
}

#[test]
fn nftables_only_clients_are_spread_kept_despite_marks_and_forgotten_after_the_timeout() {
    need!(
        "nftables_only_clients_are_spread_kept_despite_marks_and_forgotten_after_the_timeout",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    const SECONDS: u64 = 15;
    let solo = start("affinity-random", SECONDS, "");
    let (client, node) = (&solo.client.netns, solo.node.netns());
    let [balancer, node_port, _] = addresses(&solo)[0];
    wait::expect("it is announced", LONG, || ask(client, None, balancer));
    node.nft("table inet theirs { chain in { type filter hook prerouting priority mangle; ct mark set 7; }; }");
    // Chance gives so many clients one pod, or each its earlier pod, once in 10^9 times.
    let sources = (1..=32).map(|n| IpAddr::from([172, 17, 7, n]));
    client.ip("route add local 172.17.7.0/24 dev lo\n");
    let pod = |source| {
        let pods = [balancer, node_port].map(|to| ask(client, Some(source), to).unwrap().pod);
        let [first, second] = pods;
        assert_eq!(first, second, "{source}");
        first
    };
    let began = Instant::now();
    let firsts: Vec<String> = sources.clone().map(pod).collect();
    assert_eq!(BTreeSet::from_iter(&firsts).len(), 2);
    wait::expect("the clients are forgotten", LONG, || {
        let known = node.sh("nft", &["list", "map", "inet", "ferrolb_nft", "clients4"]);
        (!known.contains("172.17.7.")).then_some(()).ok_or(known)
    });
    assert!(began.elapsed().as_secs() >= SECONDS - 1, "too early");
    assert_ne!(Vec::from_iter(sources.map(pod)), firsts);
}

/// Waits until the node names a problem, while `traffic` goes on.
fn named(solo: &Solo, words: &str, mut traffic: impl FnMut()) {
    wait::expect(words, Duration::from_secs(240), || {
        traffic();
        let problems = solo.node.status(&solo.setup)?["problems"].to_string();
        problems.contains(words).then_some(()).ok_or(problems)
    });
}

#[test]
fn a_node_that_cannot_remember_more_clients_says_so_and_makes_room() {
    need!(
        "a_node_that_cannot_remember_more_clients_says_so_and_makes_room",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = start("affinity-full", 86_400, "");
    let (client, node) = (&solo.client.netns, solo.node.netns());
    let [balancer, node_port, _] = addresses(&solo)[0];
    let table = Datapath::current().table();
    node.nft(&format!("flush map inet {table} clients4"));
    for part in 0..64 {
        let forged = (0..4096).map(|n| {
            format!(
                "fe:ffff . {} timeout 1d : 1",
                Ipv4Addr::from_bits(0x0b00_0000 + part * 4096 + n)
            )
        });
        let forged: Vec<String> = forged.collect();
        node.nft(&format!(
            "add element inet {table} clients4 {{ {} }}",
            forged.join(", ")
        ));
    }
    named(&solo, "than this node can track", || {
        drop(ask(client, None, balancer))
    });
    wait::expect("the client is remembered", LONG, || {
        ask(client, None, balancer)?;
        let known = node.sh("nft", &["list", "map", "inet", table, "clients4"]);
        (known.matches("expires").count() == 1)
            .then_some(())
            .ok_or(known)
    });
    let pods = [balancer, node_port, node_port].map(|to| ask(client, None, to).unwrap().pod);
    assert_eq!(BTreeSet::from(pods).len(), 1);
}

#[test]
fn ipvs_only_connections_that_others_mark_are_served_and_named_only_if_they_have_affinity() {
    need!(
        "ipvs_only_connections_that_others_mark_are_served_and_named_only_if_they_have_affinity",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    const WORDS: &str = "a third-party rule marks connections";
    let solo = start("affinity-marked", 600, "");
    let (client, node) = (&solo.client.netns, solo.node.netns());
    let [balancer, node_port, _] = addresses(&solo)[0];
    node.nft(
        "table inet theirs { chain in { type filter hook prerouting priority mangle; tcp dport 71 ct mark set 7; }; }",
    );
    ask(client, None, SocketAddr::new(node_port.ip(), 71)).unwrap_err();
    wait::expect("it is announced", LONG, || ask(client, None, balancer));
    ask(client, None, node_port).unwrap();
    // The inspection that finds this setting also looks at what came before.
    node.sysctl("net/ipv4/vs/expire_nodest_conn", "0").unwrap();
    named(&solo, "expire_nodest_conn", || {});
    let problems = solo.node.status(&solo.setup).unwrap()["problems"].to_string();
    assert!(!problems.contains(WORDS), "{problems}");
    node.nft("add rule inet theirs in tcp dport 70 ct mark set 7");
    let mut pods = BTreeSet::new();
    named(&solo, WORDS, || {
        pods.extend([(); 3].map(|()| ask(client, None, balancer).unwrap().pod));
    });
    assert_eq!(pods.len(), 1, "{pods:?}");
}

#[test]
fn a_firewall_that_drops_what_is_for_a_steered_client_is_named() {
    need!(
        "a_firewall_that_drops_what_is_for_a_steered_client_is_named",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = start("affinity-filtered", 10_800, "");
    let client = &solo.client.netns;
    let [balancer, node_port, _] = addresses(&solo)[0];
    wait::expect("it is announced", LONG, || ask(client, None, balancer));
    ask(client, None, node_port).unwrap();
    solo.node.netns().nft(
        "table inet wall { chain forward { type filter hook forward priority 0; policy drop; }; }",
    );
    named(&solo, "wall", || {
        let ask = Ask {
            timeout: Duration::from_millis(300),
            ..Ask::default()
        };
        assert!(client.run(move || Flow::open(balancer, ask)).is_err());
    });
}

#[test]
fn port_21_keeps_its_clients_and_takes_no_other_port_of_its_addresses() {
    need!(
        "port_21_keeps_its_clients_and_takes_no_other_port_of_its_addresses",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("ftp");
    let own = solo.node.host.v4;
    let more = format!("  sessionAffinity: ClientIP\n  externalIPs: [{own}]\n");
    let port = "  - {name: ftp, port: 21, targetPort: 9000}\n";
    solo.manifests
        .write("ftp.yaml", &service("ftp", STICKY, &more, port));
    solo.start();
    let client = &solo.client.netns;
    let pods = [STICKY, STICKY, own, own].map(|host| {
        let to = SocketAddr::from((host, 21));
        wait::expect("port 21 answers", LONG, || ask(client, None, to)).pod
    });
    assert_eq!(BTreeSet::from(pods).len(), 1);
    // The pods listen there.
    for host in [STICKY, own] {
        let refused = ask(client, None, SocketAddr::from((host, 9000))).unwrap_err();
        assert!(refused.contains("refused"), "{refused}");
    }
}

#[test]
fn an_unusual_timeout_is_kept_to_the_second_also_after_a_restart_and_a_flush() {
    need!(
        "an_unusual_timeout_is_kept_to_the_second_also_after_a_restart_and_a_flush",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[2]);
    site.spec = serde_json::json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 125}}});
    site.start();
    let table = match Datapath::current() {
        Datapath::Ipvs => "ferrolb",
        Datapath::Nftables => "ferrolb_nft",
    };
    let expect_timeout = |site: &Site| {
        wait::expect("the client is remembered for 125 s", direct::SOON, || {
            let _ = site
                .client
                .netns
                .run(|| Flow::open(direct::V4, Ask::default()));
            let list = move || {
                std::process::Command::new("nft")
                    .args(["list", "map", "inet", table, "clients4"])
                    .output()
            };
            let listed =
                String::from_utf8(site.nodes[0].netns().run(list).unwrap().stdout).unwrap();
            listed.contains("timeout 2m5s").then_some(()).ok_or(listed)
        });
    };
    expect_timeout(&site);
    site.nodes[0].drop_agent();
    site.nodes[0].start_agent(&site.setup);
    site.expect_targets(&[2]);
    for flush in [&format!("flush map inet {table} clients4"), "flush ruleset"] {
        site.nodes[0].netns().nft(flush);
        expect_timeout(&site);
    }
}

#[test]
fn ipvs_only_the_affinity_hooks_exist_only_while_a_service_needs_them() {
    need!(
        "ipvs_only_the_affinity_hooks_exist_only_while_a_service_needs_them",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    const HOOKS: [&str; 3] = ["learn_output", "recall_input", "recall_output"];
    let expect = |solo: &Solo, wanted: &[&str]| {
        wait::expect(&format!("the hooks are {wanted:?}"), LONG, || {
            let chains = solo.node.netns().sh("nft", &["list", "chains", "inet"]);
            let found = Vec::from_iter(HOOKS.into_iter().filter(|hook| chains.contains(hook)));
            (found == wanted).then_some(()).ok_or(found)
        });
    };
    let set_spec = |solo: &Solo, more| {
        let ports = "  - {name: echo, port: 9000}\n";
        solo.manifests
            .write("kept.yaml", &service("kept", KEPT, more, ports));
    };
    let mut solo = Solo::new("hooks");
    solo.setup.extra.extend(["--audit", "2"].map(str::to_owned));
    set_spec(&solo, "");
    solo.start();
    expect(&solo, &[]);
    set_spec(&solo, "  sessionAffinity: ClientIP\n");
    expect(&solo, &HOOKS);

    solo.end(Signal::SIGTERM);
    solo.node
        .netns()
        .nft("flush chain inet ferrolb recall_input; delete chain inet ferrolb recall_input");
    solo.start();
    expect(&solo, &HOOKS);

    set_spec(&solo, "  externalTrafficPolicy: Local\n");
    expect(&solo, &HOOKS[..1]);
    set_spec(&solo, "");
    expect(&solo, &[]);
}
