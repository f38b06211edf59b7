//! Changes under load: a rolling update, an API server that cannot be reached, and an agent that restarts.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::arp::Listener;
use ferrolb_tests::cluster::{Cluster, NAMESPACE};
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::rows::{WEB, endpoints};
use ferrolb_tests::streams::{Kind, Load, Stream};
use ferrolb_tests::wait;

use crate::rows::cluster;

/// How long a rolling update may take. It replaces three pods one after the other, each with its grace period.
const ROLLED: Duration = Duration::from_secs(120);
const SOON: Duration = Duration::from_secs(40);

fn load(cluster: &Cluster, inside: Ipv4Addr) -> Load {
    let stream = |name, netns: &ferrolb_tests::netns::Netns, address: Ipv4Addr| Stream {
        name,
        netns: netns.clone(),
        kind: Kind::Requests,
        to: SocketAddr::from((address, 80)),
    };
    Load::start(vec![
        stream("client to VIP", &cluster.client.netns, WEB),
        stream("node to ClusterIP", cluster.nodes[0].netns(), inside),
    ])
}

fn web_pods(cluster: &Cluster) -> BTreeSet<Ipv4Addr> {
    cluster.web.iter().copied().collect()
}

#[test]
fn a_rolling_update_under_load_fails_no_request() {
    need!(
        "a_rolling_update_under_load_fails_no_request",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("ipvsadm")
    );
    let mut cluster = cluster();
    let _logs = cluster.keep_logs();
    let inside = cluster
        .cluster_ip(&cluster.nodes[0], "default", "web-svc-cip")
        .unwrap();
    let before = web_pods(&cluster);
    let load = load(&cluster, inside);
    cluster
        .api()
        .plane
        .kubectl(&["rollout", "restart", "deployment/web"]);
    wait::expect("all three pods are new ones", ROLLED, || {
        let pods = cluster.api().ready_pods("default", "app=web")?;
        let ips = pods
            .iter()
            .filter_map(|p| p["status"]["podIP"].as_str()?.parse().ok());
        let ips: BTreeSet<Ipv4Addr> = ips.collect();
        if ips.len() == 3 && ips.is_disjoint(&before) {
            Ok(())
        } else {
            Err(format!("{ips:?}"))
        }
    });
    cluster.find_pods();
    let wanted: BTreeSet<String> = cluster.web.iter().map(|ip| format!("{ip}:8000")).collect();
    for node in &cluster.nodes {
        wait::expect(
            &format!("{} has the new servers alone", node.name),
            SOON,
            || {
                let listed = endpoints(node);
                let real = listed
                    .get(&format!("TCP {inside}:80"))
                    .ok_or("no virtual server")?;
                if *real == wanted {
                    Ok(())
                } else {
                    Err(format!("{real:?}"))
                }
            },
        );
    }
    load.pass(10);
    println!("rolling update: {}", load.finish());
}

#[test]
fn an_api_server_out_of_reach_changes_nothing_and_what_happened_meanwhile_is_caught_up() {
    need!(
        "an_api_server_out_of_reach_changes_nothing_and_what_happened_meanwhile_is_caught_up",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("ipvsadm")
    );
    let mut cluster = cluster();
    let _logs = cluster.keep_logs();
    let inside = cluster
        .cluster_ip(&cluster.nodes[0], "default", "web-svc-cip")
        .unwrap();
    let load = load(&cluster, inside);
    let lists = |cluster: &Cluster| -> Vec<_> { cluster.nodes.iter().map(endpoints).collect() };
    let before = lists(&cluster);
    cluster.api.as_mut().unwrap().relay.cut();
    let plane = &cluster.api().plane;
    plane.kubectl(&["scale", "deployment/web", "--replicas=4"]);
    wait::expect("a fourth pod", SOON, || {
        let pods = cluster.api().ready_pods("default", "app=web")?;
        if pods.len() == 4 {
            Ok(())
        } else {
            Err(format!("{}", pods.len()))
        }
    });
    load.pass(50);
    assert_eq!(lists(&cluster), before);
    cluster.api.as_mut().unwrap().relay.mend();
    let servers = |node| {
        let listed = endpoints(node);
        listed
            .get(&format!("TCP {inside}:80"))
            .map_or(0, BTreeSet::len)
    };
    for node in &cluster.nodes {
        wait::expect(
            &format!("{} has four servers", node.name),
            SOON,
            || match servers(node) {
                4 => Ok(()),
                other => Err(other),
            },
        );
    }
    cluster
        .api()
        .plane
        .kubectl(&["scale", "deployment/web", "--replicas=3"]);
    for node in &cluster.nodes {
        wait::expect(
            &format!("{} has three servers again", node.name),
            ROLLED,
            || match servers(node) {
                3 => Ok(()),
                other => Err(other),
            },
        );
    }
    cluster.find_pods();
    load.pass(10);
    println!("API server out of reach: {}", load.finish());
    // The next test may look at the problems, and each watch comes back in its own time.
    for node in &cluster.nodes {
        wait::expect("all watches are back", SOON, || {
            let problems = node.status(&cluster.setup)?["problems"].to_string();
            (!problems.contains("Unanswered"))
                .then_some(())
                .ok_or(problems)
        });
    }
}

#[test]
fn an_agent_that_restarts_sends_one_burst_and_at_most_one_write_for_each_service() {
    need!(
        "an_agent_that_restarts_sends_one_burst_and_at_most_one_write_for_each_service",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = cluster();
    let _logs = cluster.keep_logs();
    let plane = Arc::clone(&cluster.api().plane);
    cluster.settled(&ferrolb_tests::rows::ADDRESSES).unwrap();
    let owner = wait::expect("an announcer", SOON, || cluster.announcer(WEB.into()));
    let writes = || plane.writes(&format!("system:serviceaccount:{NAMESPACE}:node"));
    let before = writes().len();
    cluster.node_mut(&owner).agent().unwrap().stop(SOON);
    cluster.node_mut(&owner).drop_agent();
    let listener = Listener::start(&cluster.client);
    // Two rounds, and no refresh that could be taken for a third.
    let mut setup = cluster.setup.clone();
    setup
        .extra
        .extend(["--garp-repeat=2", "--garp-refresh=0"].map(str::to_owned));
    cluster.node_mut(&owner).start_agent(&setup);
    let mut frames = 0;
    let mut count = || {
        frames += listener
            .take()
            .iter()
            .filter(|one| one.address == WEB)
            .count();
        frames
    };
    wait::until("the burst begins", SOON, || count() > 0);
    wait::holds(
        "two rounds of a request and a reply",
        Duration::from_secs(6),
        || count() <= 4,
    )
    .unwrap();
    assert_eq!(cluster.announcer(WEB.into()), Ok(owner));
    let mut written = writes().split_off(before);
    written.retain(|write| write.resource() != "leases");
    let of_web = written
        .iter()
        .filter(|write| write.request_object.to_string().contains("web-svc-lb"));
    println!("{} frames, {} writes", count(), written.len());
    // Four Services have an external address.
    assert!(of_web.count() <= 1 && written.len() <= 4, "{written:?}");
}
