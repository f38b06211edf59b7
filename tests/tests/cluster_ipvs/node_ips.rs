//! Node IPs as load-balancer IPs, with real traffic in both IP families.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

use ferrolb_tests::client::{Answer, Ask, Flow, arp, connect, fresh_port, http, udp};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::direct::documents;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{Node, problems};
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::User;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::{need, wait};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(30);
const WEB: u16 = 8100;
const ECHO: u16 = 8101;
/// A port on which the first node itself listens.
const HOST: u16 = 8122;
/// The ExternalIPs of the first node, which are on no interface.
const PUBLIC: [&str; 2] = ["203.0.113.1", "2001:db8:e::1"];

fn fresh() -> Ask {
    Ask {
        source_port: fresh_port(),
        ..Ask::default()
    }
}

fn ips(nodes: &[Node]) -> Vec<IpAddr> {
    let v4 = nodes.iter().map(|node| node.host.v4.into());
    v4.chain(nodes.iter().map(|node| node.host.v6.into()))
        .collect()
}

/// Applies a dual-stack Service whose only endpoint is `pod`, on the first node.
fn apply(cluster: &Cluster, name: &str, policy: &str, pod: &Pod, ports: &[(u16, &str)]) {
    let port = |(port, protocol): &(u16, &str)| json!({"name": format!("{protocol}{port}").to_lowercase(), "port": port, "protocol": protocol});
    let ports = Value::from_iter(ports.iter().map(port));
    let labels = json!({"kubernetes.io/service-name": name, "test": "node-ips"});
    let slice = |family: u8, ip: IpAddr| {
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": format!("{name}-{family}"), "labels": labels},
            "addressType": format!("IPv{family}"), "ports": ports, "endpoints": [{"addresses": [ip], "nodeName": "node-1"}],
        })
    };
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": labels},
        "spec": {
            "type": "LoadBalancer", "loadBalancerClass": "ferrolb.io/node-ips", "ipFamilyPolicy": "RequireDualStack",
            "externalTrafficPolicy": policy, "ports": ports,
        },
    });
    let file = cluster.folder().join("node-ips.yaml");
    let objects = [slice(4, pod.v4.into()), slice(6, pod.v6.into()), service];
    std::fs::write(&file, documents(&objects)).unwrap();
    cluster.api().plane.apply(&file);
}

fn expect_listed(cluster: &Cluster, expected: &[IpAddr]) {
    wait::expect(&format!("the status lists {expected:?}"), SOON, || {
        let service = cluster
            .api()
            .plane
            .get("/api/v1/namespaces/default/services/edge")?;
        let entries = service["status"]["loadBalancer"]["ingress"].as_array();
        let listed = Value::from_iter(entries.into_iter().flatten().map(|e| e["ip"].clone()));
        (listed == json!(expected))
            .then_some(())
            .ok_or(listed.to_string())
    });
}

/// Waits until TCP and UDP requests to each IP get an answer that `is_right` accepts.
fn expect_served(from: &Netns, ips: &[IpAddr], is_right: impl Fn(&Answer) -> bool) {
    for to in ips.iter().map(|ip| SocketAddr::new(*ip, WEB)) {
        for request in [http, udp] {
            wait::expect(&format!("{to} serves {}", from.name()), SOON, || match from
                .run(move || request(to, fresh()))
            {
                Ok(answer) if is_right(&answer) => Ok(()),
                other => Err(other),
            });
        }
    }
}

/// Waits until `ferrolb status` shows the state and the message, on the first node and for the cluster.
fn expect_status(cluster: &Cluster, name: &str, state: &str, message: &str) {
    wait::expect(&format!("{name} is {state}: {message}"), SOON, || {
        let check = |service: &Value| {
            let text = service["message"].as_str().unwrap_or_default();
            let is_right = service["state"] == state && text.contains(message);
            is_right.then_some(()).ok_or(service.to_string())
        };
        check(&cluster.service(&cluster.nodes[0], "default", name)?)?;
        let mut command = Command::new(ferrolb());
        command.args(["status", "-o", "json", "--kubeconfig"]);
        let output = command
            .arg(cluster.api().plane.kubeconfig(User::Admin))
            .output()
            .unwrap();
        let status: Value =
            serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let mut services = status["services"].as_array().unwrap().iter();
        check(services.find(|s| s["name"] == name).unwrap())
    });
}

fn set_external_ips(cluster: &Cluster, external: &[&str]) {
    let mut addresses = vec![json!({"type": "Hostname", "address": "node-1"})];
    let internal = ips(&cluster.nodes[..1]).into_iter();
    addresses.extend(internal.map(|ip| json!({"type": "InternalIP", "address": ip})));
    addresses.extend(
        external
            .iter()
            .map(|ip| json!({"type": "ExternalIP", "address": ip})),
    );
    let patch = json!({"status": {"addresses": addresses}}).to_string();
    let arguments = [
        "patch",
        "node/node-1",
        "--subresource=status",
        "--type=merge",
        "-p",
        &patch,
    ];
    cluster.api().plane.kubectl(&arguments);
}

#[test]
fn nodes_serve_a_service_on_their_own_ips() {
    need!(
        "nodes_serve_a_service_on_their_own_ips",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Nft,
        Need::Tool("nginx")
    );
    let mut cluster = crate::rows::cluster();
    let (mut pod, neighbour) = (cluster.nodes[0].pod("edge"), cluster.nodes[1].pod("caller"));
    pod.serve(cluster.folder(), &[WEB], &[ECHO], &[WEB]);
    let (cluster, api) = (&*cluster, cluster.api());
    let (client, nodes) = (&cluster.client.netns, &cluster.nodes);
    let (all, first) = (ips(nodes), ips(&nodes[..1]));
    let _listener = nodes[0]
        .netns()
        .run(|| TcpListener::bind(("::", HOST)).unwrap());
    let ports = [(WEB, "TCP"), (WEB, "UDP"), (ECHO, "TCP")];

    apply(cluster, "edge", "Cluster", &pod, &ports);
    expect_listed(cluster, &all);
    for from in [client, &neighbour.netns] {
        expect_served(from, &all, |answer| answer.pod == pod.name);
    }
    expect_status(cluster, "edge", "Serving", "on their own IPs");
    assert_eq!(arp(client, nodes[0].host.v4).len(), 1);
    let bound = nodes[1].netns().sh("ip", &["address"]);
    assert!(
        first.iter().all(|ip| !bound.contains(&format!(" {ip}/"))),
        "{bound}"
    );

    apply(cluster, "rival", "Cluster", &pod, &[(WEB, "UDP")]);
    let conflict = "port 8100/UDP of the node IPs belongs to Service default/edge";
    expect_status(cluster, "rival", "Refused", conflict);
    apply(cluster, "ssh", "Cluster", &pod, &[(HOST, "TCP")]);
    expect_status(cluster, "ssh", "Refused", "listens on port 8122/TCP");
    for to in first.iter().map(|ip| SocketAddr::new(*ip, HOST)) {
        for from in [client, nodes[1].netns()] {
            from.run(move || connect(to, fresh()))
                .expect("the node keeps its port");
        }
    }

    apply(cluster, "edge", "Local", &pod, &ports);
    expect_listed(cluster, &first);
    let keeps_source = |answer: &Answer| answer.from == answer.local;
    expect_served(client, &first, keeps_source);

    let echo = SocketAddr::new(first[0], ECHO);
    let mut flow = client.run(move || Flow::open(echo, fresh())).unwrap();
    api.kubelet.set_node_ready("node-1", false);
    expect_listed(cluster, &[]);
    expect_status(cluster, "edge", "Pending", "has a ready endpoint");
    expect_served(client, &first, keeps_source);
    flow.ping().expect("the connection survives");
    api.kubelet.set_node_ready("node-1", true);

    // The client's own DNAT stands in for a provider's 1:1 NAT.
    let public = PUBLIC.map(|ip| ip.parse::<IpAddr>().unwrap());
    let [v4, v6] = public;
    client.ip(&format!(
        "route add {v4} dev eth0\nroute add {v6} dev eth0\n"
    ));
    client.nft(&format!(
        "table inet public {{ chain out {{ type nat hook output priority -100; ip daddr {v4} dnat ip to {}; ip6 daddr {v6} dnat ip6 to {}; }}; }}",
        first[0], first[1]
    ));
    set_external_ips(cluster, &PUBLIC);
    expect_listed(cluster, &public);
    expect_status(cluster, "edge", "Serving", "on their own IPs");
    expect_served(client, &public, keeps_source);
    for node in nodes {
        let bound = node.netns().sh("ip", &["address"]);
        assert!(PUBLIC.iter().all(|ip| !bound.contains(ip)), "{bound}");
    }

    // The other tests share this cluster.
    client.nft("delete table inet public");
    set_external_ips(cluster, &[]);
    api.plane
        .kubectl(&["delete", "services,endpointslices", "-l", "test=node-ips"]);
    wait::until("the port is released", SOON, || {
        let status = nodes[0].status(&cluster.setup);
        status.is_ok_and(|status| problems(&status).is_empty())
            && client.run(move || connect(echo, fresh())).is_err()
    });
    ferrolb_tests::rows::serving(cluster).unwrap();
}
