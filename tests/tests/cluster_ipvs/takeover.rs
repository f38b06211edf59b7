//! From the real kube-proxy in ipvs mode to ferrolb and back, on a node that carries traffic all the time. And from its other
//! modes to ferrolb.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_host::LINGER_METRIC;
use ferrolb_tests::client::{Ask, Flow, http};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSource, SERVICE_CIDR, problems};
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::process::Process;
use ferrolb_tests::streams::{Kind, Load, Stream};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

use crate::rows::cluster;

const SOON: Duration = Duration::from_secs(60);
/// Requests that each stream makes at each step.
const STEP: u64 = 30;

/// Waits until kube-proxy has done a whole pass: the last things that it writes are the chains of iptables.
pub(crate) fn synced(node: &Netns, proxy: &Process) {
    wait::expect("kube-proxy has programmed the node", SOON, || {
        let rules = node.output("iptables-save", &["-t", "nat"]);
        let rules = String::from_utf8_lossy(&rules.stdout).into_owned();
        if rules.contains("-A KUBE-SERVICES") && rules.contains("-j KUBE-SERVICES") {
            Ok(())
        } else {
            // Looking takes as much of an emulated machine as the commands that kube-proxy runs meanwhile.
            std::thread::sleep(Duration::from_secs(1) * wait::slowness());
            Err(format!("{rules}\n{}", proxy.log()))
        }
    });
}

pub(crate) fn end(mut process: Process) {
    process.signal(Signal::SIGTERM);
    let ended = process.wait(Duration::from_secs(10));
    assert!(ended.is_some(), "{}", process.log());
}

/// Runs a command of ferrolb on a node, and returns what it prints.
pub(crate) fn ferrolb_on(node: &Netns, arguments: &[&str]) -> String {
    node.sh(&ferrolb().display().to_string(), arguments)
}

/// Stops the agent of the first node.
pub(crate) fn stop(cluster: &mut Cluster) {
    let agent = cluster.nodes[0].agent().expect("an agent runs");
    agent.signal(Signal::SIGTERM);
    assert!(agent.wait(Duration::from_secs(10)).is_some());
}

fn nothing_lingers(node: &Netns) -> Result<(), String> {
    let shown = node.sh("ip", &["addr", "show", "dev", "eth0"]);
    (!shown.contains(&format!("metric {LINGER_METRIC}")))
        .then_some(())
        .ok_or(shown)
}

/// Starts the agent again without `--coexist`, and returns what it says about the leftovers of kube-proxy.
pub(crate) fn take_over(cluster: &mut Cluster) -> String {
    let mut setup = cluster.setup.clone();
    if let AgentSource::Api(given) = &mut setup.source {
        given
            .variables
            .retain(|(name, _)| name != "FERROLB_COEXIST");
    }
    cluster.nodes[0].start_agent(&setup);
    wait::expect("the node says what kube-proxy left", SOON, || {
        let status = cluster.nodes[0].status(&setup)?;
        let all = problems(&status);
        let texts = all.iter().filter_map(|p| p["message"].as_str());
        let mut texts = texts.filter(|text| text.contains("ferrolb migrate clean"));
        texts.next().map(str::to_owned).ok_or(format!("{all:?}"))
    })
}

/// Where the Service echo is served.
struct Echo {
    inside: Ipv4Addr,
    outside: Ipv4Addr,
    node_port: u16,
}

/// Creates the Service echo, which the client reaches through the first node.
fn expose(cluster: &Cluster) -> Echo {
    let plane = &cluster.api().plane;
    plane.kubectl(&[
        "expose",
        "deployment/web",
        "--name=echo",
        "--port=9000",
        "--type=LoadBalancer",
    ]);
    let field =
        |path: &str| plane.kubectl(&["get", "service/echo", &format!("-o=jsonpath={{{path}}}")]);
    let echo = Echo {
        inside: field(".spec.clusterIP").parse().unwrap(),
        outside: wait::expect("the Service echo has an address", SOON, || {
            field(".status.loadBalancer.ingress[0].ip").parse()
        }),
        node_port: field(".spec.ports[0].nodePort").parse().unwrap(),
    };
    let (outside, via) = (echo.outside, cluster.nodes[0].host.v4);
    cluster.client.netns.ip(&format!(
        "route replace {SERVICE_CIDR} via {via}\nroute add {outside} via {via}\n"
    ));
    echo
}

fn load(cluster: &Cluster, inside: Ipv4Addr, echo: &Echo) -> Load {
    let stream = |name, netns: &Netns, kind, address: Ipv4Addr, port| Stream {
        name,
        netns: netns.clone(),
        kind,
        to: SocketAddr::from((address, port)),
    };
    let (node, client) = (cluster.nodes[0].netns(), &cluster.client.netns);
    Load::start(vec![
        stream("node to ClusterIP", node, Kind::Requests, inside, 80),
        stream(
            "node to ClusterIP, TCP",
            node,
            Kind::Flow,
            echo.inside,
            9000,
        ),
        stream(
            "client to ClusterIP, TCP",
            client,
            Kind::Flow,
            echo.inside,
            9000,
        ),
        stream(
            "client to load balancer, TCP",
            client,
            Kind::Flow,
            echo.outside,
            9000,
        ),
        stream(
            "client to node port, TCP",
            client,
            Kind::Flow,
            cluster.nodes[0].host.v4,
            echo.node_port,
        ),
    ])
}

/// A connection of its own for each request, by every way into the first node.
fn new_connections(cluster: &Cluster, inside: Ipv4Addr, echo: &Echo) -> Load {
    let (node, client) = (cluster.nodes[0].netns(), &cluster.client.netns);
    let node_port = (cluster.nodes[0].host.v4, echo.node_port);
    let streams = [
        ("requests of the node", node, Kind::Requests, (inside, 80)),
        (
            "requests of the client",
            client,
            Kind::Requests,
            (inside, 80),
        ),
        (
            "node to load balancer",
            node,
            Kind::Handshakes,
            (echo.outside, 9000),
        ),
        ("client to node port", client, Kind::Handshakes, node_port),
    ];
    let streams = streams.map(|(name, netns, kind, to)| Stream {
        name,
        netns: netns.clone(),
        kind,
        to: to.into(),
    });
    Load::start(streams.into())
}

#[test]
fn ipvs_only_kube_proxy_in_ipvs_mode_is_replaced_and_comes_back_without_a_lost_connection() {
    need!(
        "ipvs_only_kube_proxy_in_ipvs_mode_is_replaced_and_comes_back_without_a_lost_connection",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("iptables"),
        Need::Tool("ipset")
    );
    let mut cluster = cluster();
    let node = cluster.nodes[0].netns().clone();
    let plane = std::sync::Arc::clone(&cluster.api().plane);
    cluster.admit_kube_proxy();
    let echo = expose(&cluster);
    let inside = cluster
        .cluster_ip(&cluster.nodes[0], "default", "web-svc-cip")
        .unwrap();
    let outside = echo.outside;

    // The node as kube-proxy alone makes it.
    let state = cluster.folder().join("node-1/state").display().to_string();
    let run = |arguments: &[&str]| ferrolb_on(&node, arguments);
    stop(&mut cluster);
    // Whichever node announced it, this one now has an address as a stopped announcer leaves it.
    node.ip(&format!(
        "addr replace {outside}/32 dev eth0 metric {LINGER_METRIC} valid_lft 600 preferred_lft 0\n"
    ));
    assert!(nothing_lingers(&node).is_err());
    run(&["cleanup", "--state", &state]);
    nothing_lingers(&node).unwrap();
    let proxy = cluster.start_kube_proxy(0, "ipvs");
    synced(&node, &proxy);
    wait::expect("kube-proxy serves", SOON, || {
        let to = SocketAddr::from((inside, 80));
        node.run(move || http(to, Ask::default()))
    });
    let load = load(&cluster, inside, &echo);

    // From kube-proxy to ferrolb.
    load.pass(STEP);
    end(proxy);
    let told = take_over(&mut cluster);
    assert!(told.contains("IP sets"), "{told}");
    load.pass(STEP);
    let listed = run(&["migrate", "clean"]);
    assert!(listed.contains("IP set KUBE-CLUSTER-IP"), "{listed}");
    assert!(
        listed.contains("chain KUBE-SERVICES of table ip nat"),
        "{listed}"
    );
    run(&["migrate", "clean", "--yes"]);
    assert_eq!(
        run(&["migrate", "clean"]),
        "kube-proxy left nothing in this kernel.\n"
    );
    let rules = node.sh("iptables-save", &[]) + &node.sh("ipset", &["list", "-name"]);
    // The iptables mode of another test makes this chain, which stays because it is the kubelet's too.
    assert!(
        !rules.replace("KUBE-FIREWALL", "").contains("KUBE-"),
        "{rules}"
    );
    load.pass(STEP);

    // And back. A Service without endpoints is refused by rules that kube-proxy does not know.
    plane.kubectl(&["create", "service", "clusterip", "late", "--tcp=80:8000"]);
    let late = plane.kubectl(&["get", "service/late", "-o=jsonpath={.spec.clusterIP}"]);
    let late = SocketAddr::from((late.parse::<Ipv4Addr>().unwrap(), 80));
    let ask = || node.run(move || http(late, Ask::default()));
    wait::expect("a Service without endpoints is refused", SOON, || {
        let refused = |error: &String| error.contains("refused");
        let answer = ask().map_err(|error| error.to_string());
        answer
            .as_ref()
            .err()
            .is_some_and(refused)
            .then_some(())
            .ok_or(answer)
    });
    stop(&mut cluster);
    wait::expect("the pause that docs/install.md asks for", SOON, || {
        nothing_lingers(&node)
    });
    let proxy = cluster.start_kube_proxy(0, "ipvs");
    synced(&node, &proxy);
    load.pass(STEP);
    let selector = plane.kubectl(&["get", "service/echo", "-o=jsonpath={.spec.selector}"]);
    let patch = format!(r#"{{"spec":{{"selector":{selector}}}}}"#);
    plane.kubectl(&["patch", "service/late", "--type=merge", "-p", &patch]);
    run(&["cleanup", "--state", &state, "--keep-ipvs"]);
    wait::expect("kube-proxy alone decides", SOON, ask);
    load.pass(STEP);
    end(proxy);
    take_over(&mut cluster);
    wait::expect("ferrolb serves again", SOON, || {
        cluster.cluster_ip(&cluster.nodes[0], "default", "echo")
    });
    run(&["migrate", "clean", "--yes"]);
    load.pass(STEP);
    println!("from kube-proxy to ferrolb and back: {}", load.finish());
    plane.kubectl(&["delete", "service", "echo", "late"]);
    cluster.client.netns.ip(&format!("route del {outside}\n"));
}

#[test]
fn what_the_other_modes_of_kube_proxy_leave_is_named_and_removed() {
    need!(
        "what_the_other_modes_of_kube_proxy_leave_is_named_and_removed",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("iptables")
    );
    let mut cluster = cluster();
    cluster.admit_kube_proxy();
    let node = cluster.nodes[0].netns().clone();
    let state = cluster.folder().join("node-1/state").display().to_string();
    let inside = cluster.cluster_ip(&cluster.nodes[0], "default", "web-svc-cip");
    let to = SocketAddr::from((inside.unwrap(), 80));
    let ask = || node.run(move || http(to, Ask::default()));
    for (mode, counted, named) in [
        ("nftables", "nftables tables", "kube-proxy"),
        ("iptables", "iptables chains", "KUBE-SVC-"),
    ] {
        stop(&mut cluster);
        ferrolb_on(&node, &["cleanup", "--state", &state]);
        let proxy = cluster.start_kube_proxy(0, mode);
        wait::expect(&format!("mode {mode} serves"), SOON, || {
            ask().map_err(|error| format!("{error}\n{}", proxy.log()))
        });
        end(proxy);
        let told = take_over(&mut cluster);
        assert!(told.contains(counted), "{told}");
        let listed = ferrolb_on(&node, &["migrate", "clean"]);
        assert!(listed.contains(named), "{listed}");
        assert!(node.sh("nft", &["list", "chains"]).contains(named));
        ferrolb_on(&node, &["migrate", "clean", "--yes"]);
        // The kubelet makes this chain too.
        let chains = node
            .sh("nft", &["list", "chains"])
            .replace("KUBE-FIREWALL", "");
        assert!(
            !chains.contains("KUBE-") && !chains.contains("kube-proxy"),
            "{chains}"
        );
        wait::expect("ferrolb serves", SOON, ask);
    }
    ferrolb_tests::rows::serving(&cluster).unwrap();
}

#[test]
fn nftables_only_the_other_modes_of_kube_proxy_are_replaced_without_a_lost_connection() {
    need!(
        "nftables_only_the_other_modes_of_kube_proxy_are_replaced_without_a_lost_connection",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("iptables")
    );
    let mut cluster = cluster();
    let _logs = cluster.keep_logs();
    cluster.admit_kube_proxy();
    let (node, echo) = (cluster.nodes[0].netns().clone(), expose(&cluster));
    let state = cluster.folder().join("node-1/state").display().to_string();
    let inside = cluster
        .cluster_ip(&cluster.nodes[0], "default", "web-svc-cip")
        .unwrap();
    for mode in ["nftables", "iptables"] {
        stop(&mut cluster);
        ferrolb_on(&node, &["cleanup", "--state", &state]);
        let proxy = cluster.start_kube_proxy(0, mode);
        wait::expect(&format!("mode {mode} serves"), SOON, || {
            node.run(move || Flow::open((echo.inside, 9000).into(), Ask::default()))
        });
        let load = load(&cluster, inside, &echo);
        end(proxy);
        take_over(&mut cluster);
        ferrolb_tests::rows::serving(&cluster).unwrap();
        load.pass(STEP);
        ferrolb_on(&node, &["migrate", "clean", "--yes"]);
        let left = ferrolb_on(&node, &["migrate", "clean"]);
        assert_eq!(left, "kube-proxy left nothing in this kernel.\n");
        load.pass(STEP);
        println!("from mode {mode}: {}", load.finish());
    }
    cluster.api().plane.kubectl(&["delete", "service", "echo"]);
    cluster
        .client
        .netns
        .ip(&format!("route del {}\n", echo.outside));
}

/// The lab's kubelet cannot run its pods, so the test starts kube-proxy itself.
const DAEMON_SET: &str = "apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-proxy, namespace: kube-system}
spec:
  selector: {matchLabels: {app: kube-proxy}}
  template:
    metadata: {labels: {app: kube-proxy}}
    spec: {nodeSelector: {kube-proxy: here}, terminationGracePeriodSeconds: 0, containers: [{name: a, image: kube-proxy}]}
";

#[test]
fn an_agent_gives_its_node_to_kube_proxy_and_takes_it_back_as_the_daemon_set_says() {
    need!(
        "an_agent_gives_its_node_to_kube_proxy_and_takes_it_back_as_the_daemon_set_says",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("iptables"),
        Need::Tool("ipset")
    );
    let mut cluster = cluster();
    cluster.admit_kube_proxy();
    let (node, echo) = (cluster.nodes[0].netns().clone(), expose(&cluster));
    let inside = cluster
        .cluster_ip(&cluster.nodes[0], "default", "web-svc-cip")
        .unwrap();
    let (plane, setup) = (
        std::sync::Arc::clone(&cluster.api().plane),
        cluster.setup.clone(),
    );
    stop(&mut cluster);
    cluster.nodes[0].start_agent(&setup);
    let _logs = cluster.keep_logs();
    ferrolb_tests::rows::serving(&cluster).unwrap();
    let file = cluster.folder().join("kube-proxy.yaml");
    std::fs::write(&file, DAEMON_SET).unwrap();
    plane.apply(&file);
    let eventually = |what: &str, is_so: &dyn Fn() -> bool| {
        wait::until(what, SOON, || {
            std::thread::sleep(Duration::from_millis(300) * wait::slowness());
            is_so()
        });
    };
    let own_table = format!("inet {}\n", Datapath::current().table());
    let has_own_rules = || node.sh("nft", &["list", "tables"]).contains(&own_table);
    let modes = match Datapath::current() {
        Datapath::Ipvs => [("ipvs", true), ("iptables", false)],
        Datapath::Nftables => [("nftables", true), ("iptables", true)],
    };
    for (mode, takes_connections_over) in modes {
        let requests = (mode == "iptables").then(|| new_connections(&cluster, inside, &echo));
        let early = takes_connections_over.then(|| load(&cluster, inside, &echo));
        plane.kubectl(&["label", "node", "node-1", "kube-proxy=here"]);
        eventually("the agent waits for kube-proxy", &|| {
            let status = cluster.nodes[0].status(&setup).unwrap_or_default();
            status["settled"] == true
                && status["proxyReason"]
                    .to_string()
                    .contains("until kube-proxy serves")
        });
        assert!(has_own_rules());
        let proxy = cluster.start_kube_proxy(0, mode);
        eventually("ferrolb's rules are gone", &|| !has_own_rules());
        let load = early.unwrap_or_else(|| load(&cluster, inside, &echo));
        load.pass(STEP);

        plane.kubectl(&["label", "node", "node-1", "kube-proxy-"]);
        load.pass(STEP);
        assert!(!has_own_rules(), "kube-proxy still runs");
        end(proxy);
        eventually("kube-proxy's rules are gone", &|| {
            ferrolb_on(&node, &["migrate", "clean"]).contains("left nothing")
        });
        load.pass(STEP);
        println!("to mode {mode} and back: {}", load.finish());
        if let Some(requests) = requests {
            println!("new connections: {}", requests.finish());
        }
    }
    plane.kubectl(&["delete", "daemonset", "kube-proxy", "-n", "kube-system"]);
    plane.kubectl(&["delete", "service", "echo"]);
    cluster
        .client
        .netns
        .ip(&format!("route del {}\n", echo.outside));
    ferrolb_tests::rows::serving(&cluster).unwrap();
}

#[test]
fn nftables_only_the_record_hands_a_node_to_a_built_in_kube_proxy_whose_silence_is_no_consent() {
    need!(
        "nftables_only_the_record_hands_a_node_to_a_built_in_kube_proxy_whose_silence_is_no_consent",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("iptables")
    );
    let mut cluster = cluster();
    cluster.admit_kube_proxy();
    let _logs = cluster.keep_logs();
    let plane = std::sync::Arc::clone(&cluster.api().plane);
    let (node, setup) = (cluster.nodes[0].netns().clone(), cluster.setup.clone());
    let restart = |cluster: &mut Cluster| {
        stop(cluster);
        cluster.nodes[0].start_agent(&setup);
    };
    let record = |holder: Option<&str>| {
        let patch = serde_json::json!({"data": {"proxy.node-1": holder}}).to_string();
        plane.kubectl(&[
            "-nferrolb-system",
            "patch",
            "cm/ferrolb-roles",
            "-p",
            &patch,
        ]);
    };
    let annotate = |text: &str| plane.kubectl(&["annotate", "--overwrite", "node/node-1", text]);
    let shows = |cluster: &Cluster, field: &str, text: &str| {
        wait::expect(text, SOON, || {
            let status = cluster.nodes[0].status(&setup)?;
            let is_shown = status["settled"] == true && status[field].to_string().contains(text);
            is_shown.then_some(()).ok_or(status.to_string())
        });
    };
    restart(&mut cluster);
    record(Some("fallback"));
    shows(&cluster, "proxyReason", "until kube-proxy serves");
    let proxy = cluster.start_kube_proxy(0, "iptables");
    wait::until("ferrolb's rules are gone", SOON, || {
        !node
            .sh("nft", &["list", "tables"])
            .contains("inet ferrolb_nft\n")
    });
    record(None);

    // The agent starts while kube-proxy is down.
    end(proxy);
    restart(&mut cluster);
    shows(&cluster, "proxy", "none");
    annotate(r#"k3s.io/node-args=["server"]"#);
    restart(&mut cluster);
    shows(&cluster, "proxy", "none");

    // The manual of 0.2.0 replaces the kube-proxy of k3s without `ferrolb migrate`.
    annotate(r#"k3s.io/node-args=["server","--disable-kube-proxy","true"]"#);
    shows(&cluster, "proxy", "nftables");
    wait::until("kube-proxy's rules are gone", SOON, || {
        ferrolb_on(&node, &["migrate", "clean"]).contains("left nothing")
    });
    annotate("k3s.io/node-args-");
    ferrolb_tests::rows::serving(&cluster).unwrap();
}
