//! A Service that changes its type, its affinity, or which endpoints it prefers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, http};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::wait;

use crate::rows::cluster;

/// Waits until a Service answers at an address and port, or no longer does.
fn expect(what: &str, from: &Netns, to: SocketAddr, answers: bool) {
    wait::expect(what, Duration::from_secs(20), || {
        let ask = Ask {
            source_port: fresh_port(),
            timeout: Duration::from_millis(500) * wait::slowness(),
            ..Ask::default()
        };
        let asked = from.run(move || http(to, ask));
        let right = asked.is_ok() == answers;
        right.then_some(()).ok_or(format!("{to}: {asked:?}"))
    });
}

#[test]
fn a_service_is_served_where_its_type_says_through_all_types() {
    need!(
        "a_service_is_served_where_its_type_says_through_all_types",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let cluster = cluster();
    let plane = &cluster.api().plane;
    let expose = ["expose", "deployment/web", "--name=types", "--port=80"];
    plane.kubectl(&[&expose[..], &["--target-port=8000"]].concat());
    let field = |path: &str| {
        let path = format!("-o=jsonpath={{{path}}}");
        plane.kubectl(&["get", "service/types", &path])
    };
    let change = |spec: &str| {
        let patch = format!(r#"{{"spec":{{{spec}}}}}"#);
        plane.kubectl(&["patch", "service/types", "-p", &patch]);
    };
    let node = &cluster.nodes[0];
    let (inside, outside) = (node.netns(), &cluster.client.netns);
    let cluster_ip: Ipv4Addr = field(".spec.clusterIP").parse().unwrap();
    let cluster_ip = SocketAddr::from((cluster_ip, 80));
    expect("ClusterIP", inside, cluster_ip, true);

    change(r#""type":"NodePort""#);
    let port: u16 = field(".spec.ports[0].nodePort").parse().unwrap();
    let node_port = SocketAddr::from((node.host.v4, port));
    expect("NodePort: its port", outside, node_port, true);
    expect("NodePort: its ClusterIP", inside, cluster_ip, true);

    change(r#""type":"LoadBalancer""#);
    let given = wait::expect("an address", Duration::from_secs(20), || {
        field(".status.loadBalancer.ingress[0].ip").parse::<IpAddr>()
    });
    let external = SocketAddr::from((given, 80));
    expect("LoadBalancer: its address", outside, external, true);
    expect("LoadBalancer: its port", outside, node_port, true);

    change(r#""type":"ClusterIP""#);
    expect("ClusterIP again: no address", outside, external, false);
    expect("ClusterIP again: no port", outside, node_port, false);
    expect("ClusterIP again", inside, cluster_ip, true);

    change(r#""type":"ExternalName","externalName":"example.org""#);
    expect("ExternalName: nothing", inside, cluster_ip, false);

    change(r#""type":"NodePort","externalName":null"#);
    let port: u16 = field(".spec.ports[0].nodePort").parse().unwrap();
    let node_port = SocketAddr::from((node.host.v4, port));
    let cluster_ip = SocketAddr::new(field(".spec.clusterIP").parse().unwrap(), 80);
    expect("NodePort again: its port", outside, node_port, true);
    expect("NodePort again: its ClusterIP", inside, cluster_ip, true);

    change(r#""type":"ExternalName","externalName":"example.org""#);
    expect("ExternalName again: no port", outside, node_port, false);
    plane.kubectl(&["delete", "service/types"]);
}

/// The pods that answer one client's next connections, which are enough to reach each pod twice.
fn pods_of_one_client(from: &Netns, to: SocketAddr) -> Result<BTreeSet<String>, String> {
    Ok(answers(from, to, 2 * Datapath::current().tries(3))?
        .into_iter()
        .collect())
}

fn answers(from: &Netns, to: SocketAddr, count: usize) -> Result<Vec<String>, String> {
    let asked = (0..count).map(|_| {
        let ask = Ask {
            source_port: fresh_port(),
            ..Ask::default()
        };
        let answer = from.run(move || http(to, ask));
        answer.map(|a| a.pod).map_err(|error| error.to_string())
    });
    asked.collect()
}

#[test]
fn session_affinity_is_switched_on_and_off_while_a_service_is_served() {
    need!(
        "session_affinity_is_switched_on_and_off_while_a_service_is_served",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let cluster = cluster();
    let plane = &cluster.api().plane;
    let expose = ["expose", "deployment/web", "--name=sticky", "--port=80"];
    let as_load_balancer = ["--target-port=8000", "--type=LoadBalancer"];
    plane.kubectl(&[&expose[..], &as_load_balancer].concat());
    let given = wait::expect("an address", Duration::from_secs(20), || {
        let path = "-o=jsonpath={.status.loadBalancer.ingress[0].ip}";
        let given = plane.kubectl(&["get", "service/sticky", path]);
        given.parse::<IpAddr>()
    });
    let (client, to) = (&cluster.client.netns, SocketAddr::from((given, 80)));
    let field =
        |path: &str| plane.kubectl(&["get", "service/sticky", &format!("-o=jsonpath={{{path}}}")]);
    let node = &cluster.nodes[0];
    let cluster_ip = SocketAddr::new(field(".spec.clusterIP").parse().unwrap(), 80);
    let node_port = SocketAddr::new(
        node.host.v4.into(),
        field(".spec.ports[0].nodePort").parse().unwrap(),
    );
    let switch = |affinity: &str, pods: usize| {
        let patch = format!(r#"{{"spec":{{"sessionAffinity":"{affinity}"}}}}"#);
        plane.kubectl(&["patch", "service/sticky", "-p", &patch]);
        for (from, to) in [
            (client, to),
            (client, node_port),
            (node.netns(), cluster_ip),
        ] {
            let what = format!("affinity {affinity}: {pods} pods answer a client at {to}");
            wait::expect(&what, Duration::from_secs(30), || {
                let answered = pods_of_one_client(from, to)?;
                (answered.len() == pods)
                    .then_some(())
                    .ok_or(format!("{answered:?}"))
            });
        }
    };
    switch("None", 3);
    switch("ClientIP", 1);
    // A pod that happened to answer six times is no proof: it is the same one for as long as the setting stands.
    let kept = pods_of_one_client(client, to).unwrap();
    for _ in 0..5 {
        assert_eq!(pods_of_one_client(client, to).as_ref(), Ok(&kept));
    }
    switch("None", 3);
    plane.kubectl(&["delete", "service/sticky"]);
}

#[test]
fn traffic_stays_on_the_node_while_a_service_prefers_that() {
    need!(
        "traffic_stays_on_the_node_while_a_service_prefers_that",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let cluster = cluster();
    let plane = &cluster.api().plane;
    let expose = ["expose", "deployment/web", "--name=near", "--port=80"];
    plane.kubectl(&[&expose[..], &["--target-port=8000"]].concat());
    let address = plane.kubectl(&["get", "service/near", "-o=jsonpath={.spec.clusterIP}"]);
    let to = SocketAddr::from((address.parse::<Ipv4Addr>().unwrap(), 80));
    // Kubernetes writes the wish into the EndpointSlices, as hints.
    for (wish, count) in [("null", 3), (r#""PreferSameNode""#, 1), ("null", 3)] {
        let patch = format!(r#"{{"spec":{{"trafficDistribution":{wish}}}}}"#);
        plane.kubectl(&["patch", "service/near", "-p", &patch]);
        for node in &cluster.nodes {
            let what = format!("{wish}: {count} pods answer {}", node.name);
            wait::expect(&what, Duration::from_secs(30), || match pods_of_one_client(
                node.netns(),
                to,
            )? {
                pods if pods.len() == count => Ok(()),
                pods => Err(format!("{pods:?}")),
            });
        }
    }
    plane.kubectl(&["delete", "service/near"]);
}

#[test]
fn a_pod_gets_the_share_of_connections_that_its_annotation_asks_for() {
    need!(
        "a_pod_gets_the_share_of_connections_that_its_annotation_asks_for",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let cluster = cluster();
    let plane = &cluster.api().plane;
    let expose = ["expose", "deployment/web", "--name=canary", "--port=80"];
    plane.kubectl(&[&expose[..], &["--target-port=8000"]].concat());
    plane.kubectl(&["annotate", "service/canary", "ferrolb.io/scheduler=wrr"]);
    let address = plane.kubectl(&["get", "service/canary", "-o=jsonpath={.spec.clusterIP}"]);
    let to = SocketAddr::from((address.parse::<Ipv4Addr>().unwrap(), 80));
    let pods = cluster.api().ready_pods("default", "app=web").unwrap();
    let heavy = pods[0]["metadata"]["name"].as_str().unwrap();
    for (annotation, share) in [("ferrolb.io/weight=4", 4), ("ferrolb.io/weight-", 2)] {
        plane.kubectl(&["annotate", "pod", heavy, annotation]);
        for node in &cluster.nodes {
            let what = format!("{heavy} answers {share} of 6 from {}", node.name);
            wait::expect(&what, Duration::from_secs(30), || {
                let pods = answers(node.netns(), to, Datapath::current().sample(6))?;
                let count = pods.iter().filter(|pod| *pod == heavy).count();
                let is_right = Datapath::current().is_share(count, share, 6);
                is_right
                    .then_some(())
                    .ok_or(format!("{count} of {}", pods.len()))
            });
        }
    }
    plane.kubectl(&["delete", "service/canary"]);
}
