//! A restart of an announcer in a cluster: the other nodes wait for it, it stays the announcer, and nothing is lost.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_tests::client::{arp, ask_again, mac};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::late::Lateness;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::solo::{ENDS, service};
use ferrolb_tests::streams::{Kind, Load, Stream};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

const ECHO: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 77);
const PHASE: u64 = 5;

/// A cluster whose nodes wait for an agent long enough. On a busy machine, a restart under load takes longer than they usually wait.
fn with_long_timers() -> Cluster {
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    cluster.setup.timer_scale = wait::BUSY * wait::slowness();
    cluster
}

#[test]
fn a_restarted_announcer_stays_the_announcer_and_loses_nothing() {
    need!(
        "a_restarted_announcer_stays_the_announcer_and_loses_nothing",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = with_long_timers();
    let ports = "  - {name: http, port: 80, targetPort: 8000}\n  - {name: echo, port: 9000}\n  \
                 - {name: datagrams, port: 9001, protocol: UDP}\n";
    cluster
        .manifests
        .write("echo.yaml", &service("echo", ECHO, "", ports));
    cluster.start();
    cluster.settled(&[ECHO]).unwrap();
    let announcer = cluster.announcer(IpAddr::V4(ECHO)).unwrap();
    let inside = wait::expect("a ClusterIP", Duration::from_secs(20), || {
        cluster.cluster_ip(cluster.node(&announcer), "default", "echo")
    });
    let macs = [mac(cluster.node(&announcer).netns(), "eth0")];
    let load = Load::start(traffic(&cluster, &announcer, inside));
    let setup = cluster.setup.clone();
    let agent = cluster.node_mut(&announcer).agent().expect("it runs");
    let ended = agent.stop(ENDS);
    assert!(ended.success(), "{ended}");
    cluster.node_mut(&announcer).drop_agent();
    // Only the announcer's kernel answers, and the other nodes still report it as the announcer.
    ask_again(&cluster.client.netns, "eth0", &[(ECHO, &*macs[0])]);
    load.pass(PHASE);
    assert_eq!(arp(&cluster.client.netns, ECHO), macs);
    assert_eq!(cluster.announcer(ECHO.into()), Ok(announcer.clone()));
    cluster.node_mut(&announcer).start_agent(&setup);
    wait::expect("it announces again", Duration::from_secs(20), || {
        let service = cluster.service(cluster.node(&announcer), "default", "echo")?;
        if service["state"] == "Serving" && service["addresses"][0]["node"] == announcer {
            Ok(())
        } else {
            Err(service.to_string())
        }
    });
    ask_again(&cluster.client.netns, "eth0", &[(ECHO, &*macs[0])]);
    load.pass(PHASE);
    assert_eq!(arp(&cluster.client.netns, ECHO), macs);
    wait::expect("all agree", Duration::from_secs(20), || {
        match cluster.announcer(ECHO.into()) {
            Ok(name) if name == announcer => Ok(()),
            other => Err(other),
        }
    });
    println!("restart of the announcer: {}", load.finish());
}

/// A reboot ends the agent first, which says goodbye, and then the machine. The others wait 10 s for an agent, but not for a machine.
#[test]
fn a_machine_that_reboots_without_a_drain_is_replaced_before_an_agent_would_be() {
    need!(
        "a_machine_that_reboots_without_a_drain_is_replaced_before_an_agent_would_be",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    cluster.setup.use_default_timers();
    let port = "  - {name: http, port: 80, targetPort: 8000}\n";
    cluster
        .manifests
        .write("echo.yaml", &service("echo", ECHO, "", port));
    cluster.start();
    cluster.settled(&[ECHO]).unwrap();
    let owner = cluster.announcer(IpAddr::V4(ECHO)).unwrap();
    let its = [mac(cluster.node(&owner).netns(), "eth0")];
    let ended = cluster
        .node_mut(&owner)
        .agent()
        .expect("it runs")
        .stop(ENDS);
    assert!(ended.success(), "{ended}");
    cluster.node_mut(&owner).drop_agent();
    assert_eq!(arp(&cluster.client.netns, ECHO), its, "its kernel answers");
    cluster.lan.unplug(&cluster.node(&owner).host);
    let (lateness, gone) = (Lateness::start(), Instant::now());
    wait::expect(
        "another announcer",
        Duration::from_secs(20),
        || match cluster.announcer(ECHO.into()) {
            Ok(name) if name != owner => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    let (took, limit) = (
        gone.elapsed(),
        Duration::from_secs(5) * wait::slowness() + lateness.so_far(),
    );
    assert!(took < limit, "{took:?} and not {limit:?}");
    let macs = arp(&cluster.client.netns, ECHO);
    assert!(macs.len() == 1 && macs != its, "{macs:?}");
}

#[test]
fn a_machine_that_shuts_down_hands_its_addresses_over_before_its_agent_ends() {
    need!(
        "a_machine_that_shuts_down_hands_its_addresses_over_before_its_agent_ends",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    let echo = |address| service("echo", address, "", "  - {port: 80, targetPort: 8000}\n");
    cluster.manifests.write("echo.yaml", &echo(ECHO));
    cluster.start();
    cluster.settled(&[ECHO]).unwrap();
    // As systemd does it, and as a kubelet does.
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let owner = cluster.announcer(ECHO.into()).unwrap();
        if signal == Signal::SIGTERM {
            let file = format!("lab-{owner}.yaml");
            let node = std::fs::read_to_string(cluster.manifests.path().join(&file)).unwrap();
            // The Service shows when the file has been read.
            let mark = echo(Ipv4Addr::new(172, 17, 255, 78)).replace("echo", "mark");
            let text = format!("{}---\n{mark}", node.replace("True", "False"));
            cluster.manifests.write(&file, &text);
            cluster.settled(&[Ipv4Addr::new(172, 17, 255, 78)]).unwrap();
        }
        let agent = cluster.node_mut(&owner).agent().expect("it runs");
        agent.signal(signal);
        assert!(agent.wait(ENDS).is_some_and(|ended| ended.success()));
        cluster.node_mut(&owner).drop_agent();
        let macs = arp(&cluster.client.netns, ECHO);
        let its = [mac(cluster.node(&owner).netns(), "eth0")];
        assert!(macs.len() == 1 && macs != its, "{signal}: {macs:?}");
        let setup = cluster.setup.clone();
        cluster.node_mut(&owner).start_agent(&setup);
        cluster.settled(&[ECHO]).unwrap();
    }
}

#[test]
fn an_agent_that_leaves_soon_after_a_restart_takes_its_addresses_off_the_interface() {
    need!(
        "an_agent_that_leaves_soon_after_a_restart_takes_its_addresses_off_the_interface",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = with_long_timers();
    // So many that their removal takes longer than the end of the process.
    let addresses = Vec::from_iter((100..160).map(|n| Ipv4Addr::new(172, 17, 255, n)));
    let echo = |(n, address): (usize, &Ipv4Addr)| {
        service(
            &format!("echo-{n}"),
            *address,
            "",
            "  - {port: 80, targetPort: 8000}\n",
        )
    };
    let services = Vec::from_iter(addresses.iter().enumerate().map(echo));
    cluster
        .manifests
        .write("echo.yaml", &services.join("\n---\n"));
    cluster.start();
    cluster.settled(&addresses).unwrap();
    let (owner, setup) = (
        cluster.announcer(addresses[0].into()).unwrap(),
        cluster.setup.clone(),
    );
    let left = |cluster: &Cluster| {
        let listed = cluster
            .node(&owner)
            .netns()
            .sh("ip", &["address", "show", "dev", "eth0"]);
        // The ingress's address stays if only this node has its pod.
        let is_left = |address: &&Ipv4Addr| listed.contains(&format!(" {address}/32 metric 7947"));
        addresses.iter().filter(is_left).count()
    };
    assert!(
        cluster
            .node_mut(&owner)
            .agent()
            .unwrap()
            .stop(ENDS)
            .success()
    );
    cluster.node_mut(&owner).start_agent(&setup);
    cluster.settled(&addresses[..1]).unwrap();
    assert!(left(&cluster) > 0, "the restart has left nothing");
    let agent = cluster.node_mut(&owner).agent().unwrap();
    agent.signal(Signal::SIGINT);
    assert!(agent.wait(ENDS).is_some_and(|ended| ended.success()));
    assert_eq!(left(&cluster), 0);
}

#[test]
fn a_rolling_restart_of_all_agents_fails_no_request_to_any_address() {
    need!(
        "a_rolling_restart_of_all_agents_fails_no_request_to_any_address",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = with_long_timers();
    let addresses = [80, 81, 82, 83, 84, 85].map(|n| Ipv4Addr::new(172, 17, 255, n));
    for (n, address) in addresses.into_iter().enumerate() {
        let text = service(
            &format!("s{n}"),
            address,
            "",
            "  - {port: 80, targetPort: 8000}\n",
        );
        cluster.manifests.write(&format!("s{n}.yaml"), &text);
    }
    cluster.start();
    cluster.settled(&addresses).unwrap();
    let owners = |cluster: &Cluster| addresses.map(|address| cluster.announcer(address.into()));
    let (before, client) = (owners(&cluster), cluster.client.netns.clone());
    let stream = |address| Stream {
        name: "client to VIP",
        netns: client.clone(),
        kind: Kind::Requests,
        to: SocketAddr::from((address, 80)),
    };
    let macs = before
        .clone()
        .map(|owner| mac(cluster.node(&owner.unwrap()).netns(), "eth0"));
    let answers: Vec<_> = addresses
        .into_iter()
        .zip(macs.iter().map(String::as_str))
        .collect();
    let load = Load::start(addresses.map(stream).into());
    let setup = cluster.setup.clone();
    for index in 0..cluster.nodes.len() {
        let node = &mut cluster.nodes[index];
        assert!(node.agent().expect("it runs").stop(ENDS).success());
        ask_again(&client, "eth0", &answers);
        load.pass(2);
        node.start_agent(&setup);
        cluster.settled(&addresses).unwrap();
        ask_again(&client, "eth0", &answers);
        load.pass(2);
    }
    assert_eq!(owners(&cluster), before);
    println!("rolling restart: {}", load.finish());
}

fn traffic(cluster: &Cluster, announcer: &str, inside: Ipv4Addr) -> Vec<Stream> {
    let client = &cluster.client.netns;
    let node = cluster.node(announcer).netns();
    let streams = [
        ("client to VIP", client, Kind::Requests, ECHO, 80),
        (
            "client to VIP, datagrams",
            client,
            Kind::Datagrams,
            ECHO,
            9001,
        ),
        ("node to ClusterIP", node, Kind::Requests, inside, 80),
        ("client to VIP, TCP", client, Kind::Flow, ECHO, 9000),
        ("client to VIP, UDP", client, Kind::DatagramFlow, ECHO, 9001),
        ("node to ClusterIP, TCP", node, Kind::Flow, inside, 9000),
        (
            "node to ClusterIP, UDP",
            node,
            Kind::DatagramFlow,
            inside,
            9001,
        ),
    ];
    let streams = streams.map(|(name, netns, kind, address, port)| Stream {
        name,
        netns: netns.clone(),
        kind,
        to: SocketAddr::from((address, port)),
    });
    streams.into()
}
