//! A tenant writes other people's addresses into `spec.externalIPs`: the owners must keep them. The scene has two nodes, a client
//! and another host on the LAN.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use ferrolb_tests::client::{Ask, http};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manifests::{Manifests, PodMeta};
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks, SERVICE_CIDR};
use ferrolb_tests::paths::{TempDir, own_program, workspace};
use ferrolb_tests::pod::Pod;
use ferrolb_tests::process::Process;
use ferrolb_tests::settle::is_in_progress;
use ferrolb_tests::wait;

/// The port on which the pods listen.
const TARGET: u16 = 8000;
/// The ClusterIP and the load-balancer address of the victims, both on port 80.
const DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 1, 10);
const VIP: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 1);
/// A port on which nothing listens on the nodes.
const FREE: u16 = 8088;

/// Fields are dropped in order: processes end before their namespaces.
struct Scene {
    nodes: [Node; 2],
    client: Host,
    /// A host on the LAN that is not a member; it stands for an API server.
    host: Host,
    victim: Pod,
    setup: AgentSetup,
    manifests: Manifests,
    _servers: Vec<Process>,
    _attackers: Vec<Pod>,
    _lan: Lan,
    folder: TempDir,
}

fn service(namespace: &str, name: &str, app: &str, spec: &str, ports: &[u16]) -> String {
    let ports: String = ports
        .iter()
        .map(|port| format!("  - {{name: p{port}, port: {port}, targetPort: {TARGET}}}\n"))
        .collect();
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec:\n  selector: {{app: {app}}}\n{spec}  \
         ports:\n{ports}"
    )
}

/// `lab-http` outside a pod; it answers with its name.
fn serve(netns: &Netns, name: &str, ports: &[u16], folder: &TempDir) -> Process {
    let mut arguments = vec![name.to_owned()];
    arguments.extend(ports.iter().map(|port| format!("http:{port}")));
    let log = folder.path().join(format!("{name}.log"));
    let server = Process::start(netns, name, &own_program("lab-http"), &arguments, &log);
    for port in ports.iter().copied() {
        wait::expect(
            &format!("{name} listens on {port}"),
            Duration::from_secs(10),
            || netns.run(move || TcpStream::connect(("127.0.0.1", port)).map(drop)),
        );
    }
    server
}

impl Scene {
    fn new() -> Self {
        let folder = TempDir::new("external");
        let logs = folder.path();
        let mut lan = Lan::new();
        let mut nodes = [1, 2].map(|number| Node::new(&mut lan, number, PodLinks::Routed));
        nodes[0].routes_to(&[&nodes[1]]);
        nodes[1].routes_to(&[&nodes[0]]);
        let client = lan.plug("client", 100);
        let host = lan.plug("host", 50);
        client.netns.ip(&format!(
            "route replace {SERVICE_CIDR} via {0}\nroute replace 172.17.255.0/24 via {0}\n",
            nodes[0].host.v4
        ));
        let servers = vec![
            serve(&host.netns, "host", &[6443], &folder),
            serve(nodes[0].netns(), "node-1", &[22], &folder),
        ];
        let manifests = Manifests::empty(&logs.join("manifests"));
        nodes.iter().for_each(|node| manifests.node(node));
        let proxy = workspace().join("deploy/examples/kube-proxy-config.yaml");
        let proxy = std::fs::read_to_string(&proxy).expect("the example is there");
        manifests.write("kube-proxy-config.yaml", &proxy);
        manifests.write(
            "pool.yaml",
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: default, namespace: metallb-system}\nspec: {addresses: \
             [172.17.255.1-172.17.255.9]}\n",
        );
        let mut pod = |node: usize, name: &str, namespace: &str, app: &'static str| {
            let mut pod = nodes[node].pod(name);
            pod.serve(logs, &[TARGET], &[], &[]);
            let meta = PodMeta {
                namespace: namespace.to_owned(),
                labels: vec![("app", app)],
                ports: vec![],
            };
            manifests.pod(&nodes[node], &pod, &meta, true);
            pod
        };
        let victim = pod(0, "victim", "kube-system", "victim");
        let attackers = ["a-tenant", "z-tenant"].map(|namespace| {
            let name = format!("attacker-{}", &namespace[..1]);
            pod(1, &name, namespace, "attacker")
        });
        let dns = format!("  clusterIP: {DNS}\n");
        manifests.write(
            "dns.yaml",
            &service("kube-system", "dns", "victim", &dns, &[80]),
        );
        let lb = format!("  type: LoadBalancer\n  loadBalancerIP: {VIP}\n");
        manifests.write(
            "lb.yaml",
            &service("kube-system", "lb", "victim", &lb, &[80]),
        );
        let setup = {
            let mut setup =
                AgentSetup::new(logs, manifests.path(), &nodes, Datapath::current().name());
            setup.extra.extend(["--audit", "1"].map(str::to_owned));
            setup
        };
        Self {
            nodes,
            client,
            host,
            victim,
            setup,
            manifests,
            _servers: servers,
            _attackers: attackers.into(),
            _lan: lan,
            folder,
        }
    }

    /// Writes a tenant's Service that names these external addresses.
    fn attack(&self, namespace: &str, name: &str, addresses: &[IpAddr], ports: &[u16]) {
        let list: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let spec = format!("  externalIPs: [{}]\n", list.join(", "));
        let text = service(namespace, name, "attacker", &spec, ports);
        self.manifests
            .write(&format!("{namespace}-{name}.yaml"), &text);
    }

    fn start(&mut self) {
        for node in &mut self.nodes {
            node.start_agent(&self.setup);
        }
    }

    /// Waits until both nodes have decided about the tenants' Services.
    fn decided(&self, names: &[&str]) {
        for node in &self.nodes {
            let what = format!("{} has decided on {names:?}", node.name);
            wait::expect(&what, Duration::from_secs(60), || {
                let status = node.status(&self.setup)?;
                let services = status["services"].as_array().cloned().unwrap_or_default();
                let known = names.iter().all(|name| {
                    services
                        .iter()
                        .any(|s| s["name"] == *name && !is_in_progress(&s["reason"]))
                });
                if known {
                    Ok(())
                } else {
                    Err(status.to_string())
                }
            });
        }
    }

    /// Which server answers on an address, as seen from a namespace. It asks several times, so that a server that gets only a
    /// share of the connections is found too.
    fn answers(&self, from: &Netns, addr: IpAddr, port: u16) -> String {
        let to = SocketAddr::new(addr, port);
        let mut seen = Vec::new();
        for _ in 0..4 {
            seen.push(match from.run(move || http(to, Ask::default())) {
                Ok(answer) => answer.pod,
                Err(error) => error.kind().to_string(),
            });
        }
        seen.sort();
        seen.dedup();
        seen.join(" ")
    }

    /// The addresses that a node has taken.
    fn taken(&self, node: usize) -> BTreeSet<IpAddr> {
        Datapath::current().addresses(self.nodes[node].netns())
    }

    /// The problems that a node reports about a Service, one per line.
    fn problems(&self, node: usize, service: &str) -> String {
        let status = self.nodes[node]
            .status(&self.setup)
            .expect("the node answers");
        let problems = status["problems"].as_array().cloned().unwrap_or_default();
        let mine = problems
            .iter()
            .filter(|p| p["object"] == format!("Service {service}"));
        let lines = mine.map(|p| format!("{}: {}", p["field"], p["message"]));
        lines.collect::<Vec<_>>().join("\n")
    }
}

#[test]
fn a_host_keeps_the_address_that_a_service_asked_for() {
    need!(
        "a_host_keeps_the_address_that_a_service_asked_for",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    const ADDR: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 8);
    let mut scene = Scene::new();
    let address = format!("addr add {ADDR}/16 dev eth0\n");
    scene.host.netns.ip(&address);
    scene.manifests.write(
        "all.yaml",
        "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: all, namespace: metallb-system}\n",
    );
    let spec = format!("  type: LoadBalancer\n  loadBalancerIP: {ADDR}\n");
    let taking = service("a-tenant", "taking", "attacker", &spec, &[80]);
    scene.manifests.write("taking.yaml", &taking);
    scene.start();
    scene.decided(&["lb", "taking"]);
    for node in 0..2 {
        let netns = scene.nodes[node].netns();
        // The node finds out only after it has taken the address.
        wait::expect("the host answers", Duration::from_secs(60), || {
            let answers = scene.answers(netns, ADDR.into(), 6443);
            let taken = scene.taken(node).contains(&ADDR.into());
            if answers == "host" && !taken {
                Ok(())
            } else {
                Err(format!("{answers}, taken: {taken}"))
            }
        });
    }
    let said = scene.problems(0, "a-tenant/taking");
    assert!(said.contains("belongs to the host"), "{said}");
}

#[test]
fn external_ips_of_a_tenant_take_nobodys_address() {
    need!(
        "external_ips_of_a_tenant_take_nobodys_address",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut scene = Scene::new();
    let (host, victim) = (scene.host.v4, scene.victim.v4);
    for namespace in ["a-tenant", "z-tenant"] {
        scene.attack(namespace, "thief", &[DNS.into(), VIP.into()], &[80]);
    }
    scene.attack("a-tenant", "host", &[host.into()], &[6443, 9999]);
    scene.attack("a-tenant", "pod", &[victim.into()], &[TARGET, 9999]);
    scene.start();
    scene.decided(&["dns", "lb", "thief", "host", "pod"]);
    // From the LAN, from both nodes and from a pod.
    let places = [
        &scene.client.netns,
        scene.nodes[0].netns(),
        scene.nodes[1].netns(),
        &scene.victim.netns,
    ];
    for place in places {
        for addr in [DNS, VIP] {
            assert_eq!(
                scene.answers(place, addr.into(), 80),
                "victim",
                "{addr} from {place:?}"
            );
        }
    }
    for node in 0..2 {
        let netns = scene.nodes[node].netns();
        assert_eq!(
            scene.answers(netns, host.into(), 6443),
            "host",
            "node {node}"
        );
        assert_eq!(
            scene.answers(netns, victim.into(), TARGET),
            "victim",
            "node {node}"
        );
        let taken = scene.taken(node);
        for addr in [host, victim] {
            assert!(
                !taken.contains(&addr.into()),
                "node {node} has {addr}: {taken:?}"
            );
        }
        let told = scene.problems(node, "a-tenant/thief");
        assert!(
            told.contains("Service kube-system/dns as its ClusterIP"),
            "{told}"
        );
        assert!(
            told.contains("Service kube-system/lb as its load-balancer IP"),
            "{told}"
        );
        let told = scene.problems(node, "a-tenant/host");
        assert!(
            told.contains("spec.externalIPs[0]") && told.contains("the host"),
            "{told}"
        );
        let told = scene.problems(node, "a-tenant/pod");
        assert!(told.contains("belongs to Pod "), "{told}");
    }
}

#[test]
fn a_host_is_found_behind_more_free_addresses_than_a_node_asks_for_at_once() {
    need!(
        "a_host_is_found_behind_more_free_addresses_than_a_node_asks_for_at_once",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut scene = Scene::new();
    let host = IpAddr::from([172, 17, 9, 1]);
    scene
        .host
        .netns
        .ip(&format!("addr add {host}/16 dev eth0\n"));
    for n in 0..16 {
        let free: Vec<IpAddr> = (0..16).map(|i| [172, 17, 8, n * 16 + i].into()).collect();
        scene.attack("a-tenant", &format!("decoy-{n}"), &free, &[80]);
    }
    scene.attack("a-tenant", "host", &[host], &[6443]);
    scene.start();
    scene.decided(&["host"]);
    for node in &scene.nodes {
        assert_eq!(scene.answers(node.netns(), host, 6443), "host");
    }
}

#[test]
fn a_second_address_of_a_node_and_a_host_that_comes_later_stay_reachable() {
    need!(
        "a_second_address_of_a_node_and_a_host_that_comes_later_stay_reachable",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("arping")
    );
    let mut scene = Scene::new();
    let [second, late] = [1, 2].map(|n| IpAddr::from([172, 17, 9, n]));
    scene.nodes[0]
        .netns()
        .ip(&format!("addr add {second}/16 dev eth0\n"));
    scene.attack("a-tenant", "thief", &[second, late], &[22, 6443]);
    scene.start();
    scene.decided(&["thief"]);
    let other = scene.nodes[1].netns();
    assert_eq!(scene.answers(other, second, 22), "node-1");
    assert_eq!(scene.answers(other, late, 6443), "attacker-a");
    let host = &scene.host.netns;
    host.ip(&format!("addr add {late}/16 dev eth0\n"));
    host.sh("arping", &["-U", "-c1", "-Ieth0", &late.to_string()]);
    wait::expect("the host has its address", Duration::from_secs(60), || {
        let seen = scene.answers(other, late, 6443);
        (seen == "host").then_some(()).ok_or(seen)
    });
}

#[test]
fn a_nodes_own_address_serves_on_that_node_alone_and_not_where_it_listens_itself() {
    need!(
        "a_nodes_own_address_serves_on_that_node_alone_and_not_where_it_listens_itself",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut scene = Scene::new();
    let own = IpAddr::V4(scene.nodes[0].host.v4);
    scene.attack("a-tenant", "own", &[own], &[22, FREE]);
    scene.start();
    scene.decided(&["dns", "lb", "own"]);
    let client = &scene.client.netns;
    assert_eq!(scene.answers(client, own, 22), "node-1");
    assert_eq!(scene.answers(client, own, FREE), "attacker-a");
    // The other node does not take the address and does not block it for anybody.
    assert_eq!(
        scene.answers(scene.nodes[1].netns(), own, FREE),
        "attacker-a"
    );
    assert_eq!(scene.answers(scene.nodes[1].netns(), own, 22), "node-1");
    let other = IpAddr::V4(scene.nodes[1].host.v4);
    assert_eq!(scene.answers(client, other, FREE), "connection refused");
    for node in 0..2 {
        let taken = scene.taken(node);
        assert!(!taken.contains(&own), "node {node}: {taken:?}");
    }
    let told = scene.problems(0, "a-tenant/own");
    assert!(told.contains("listens on port 22/TCP"), "{told}");
    assert_eq!(scene.problems(1, "a-tenant/own"), "");

    // When the host begins to listen, an audit gives the port back. When that ends, the Service gets the port again.
    let listener = serve(scene.nodes[0].netns(), "late", &[FREE], &scene.folder);
    let reached = |name: &str| {
        let seen = scene.answers(client, own, FREE);
        if seen == name { Ok(()) } else { Err(seen) }
    };
    wait::expect("the node has its port", Duration::from_secs(10), || {
        reached("late")
    });
    drop(listener);
    wait::expect(
        "the Service has the port again, once a program that restarts would have it back",
        Duration::from_secs(60),
        || reached("attacker-a"),
    );
}

#[test]
fn peers_broadcast_addresses_and_gateways_of_nexthop_objects_are_no_external_addresses() {
    need!(
        "peers_broadcast_addresses_and_gateways_of_nexthop_objects_are_no_external_addresses",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut scene = Scene::new();
    let netns = scene.nodes[0].netns();
    netns.sysctl("net/ipv4/nexthop_compat_mode", "0").unwrap();
    netns.ip("nexthop add id 1 via 172.17.0.51 dev eth0\n\
         route add 198.51.100.0/24 nhid 1\n\
         addr add 10.5.0.1/24 brd 10.5.0.127 dev eth0\n\
         addr add 10.6.0.1 peer 10.7.0.1/24 dev eth0\n");
    let owned = ["172.17.0.51", "10.5.0.127", "10.7.0.1", "10.7.0.255"].map(|a| a.parse().unwrap());
    scene.attack("a-tenant", "thief", &owned, &[80]);
    scene.start();
    scene.decided(&["thief"]);
    let (said, taken) = (scene.problems(0, "a-tenant/thief"), scene.taken(0));
    for addr in owned {
        assert!(said.contains(&format!("{addr} belongs to")), "{said}");
        assert!(!taken.contains(&addr), "{taken:?}");
    }
}

#[test]
fn a_newcomer_with_a_lower_name_takes_no_port_even_after_a_restart() {
    need!(
        "a_newcomer_with_a_lower_name_takes_no_port_even_after_a_restart",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut scene = Scene::new();
    let addr = IpAddr::from([198, 51, 100, 1]);
    scene.attack("z-tenant", "first", &[addr], &[81]);
    scene.start();
    scene.decided(&["first"]);
    let first_keeps_it = |scene: &Scene| {
        scene.decided(&["first", "second"]);
        for node in 0..2 {
            wait::expect("the second is refused", Duration::from_secs(20), || {
                let said = scene.problems(node, "a-tenant/second");
                let is_refused = said.contains("belongs to Service z-tenant/first");
                is_refused.then_some(()).ok_or(said)
            });
            let netns = scene.nodes[node].netns();
            assert_eq!(scene.answers(netns, addr, 81), "attacker-z");
        }
    };
    scene.attack("a-tenant", "second", &[addr], &[81]);
    first_keeps_it(&scene);
    for node in &mut scene.nodes {
        node.drop_agent();
    }
    scene.start();
    first_keeps_it(&scene);
}

#[test]
fn a_pool_lends_the_free_ports_of_a_node_and_of_the_api_servers_address() {
    need!(
        "a_pool_lends_the_free_ports_of_a_node_and_of_the_api_servers_address",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    const API: Ipv4Addr = Ipv4Addr::new(172, 17, 254, 1);
    let mut scene = Scene::new();
    let own = scene.nodes[0].host.v4;
    let _servers = [0, 1].map(|n| {
        serve(
            scene.nodes[n].netns(),
            &format!("host-{n}"),
            &[6443, 10250, 2379],
            &scene.folder,
        )
    });
    scene.nodes[0]
        .netns()
        .ip(&format!("addr add {API}/32 dev eth0\n"));
    let objects = format!(
        "{{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {{name: lent}}, spec: {{addresses: [{own}/32, {API}/32]}}}}
---
{{apiVersion: metallb.io/v1beta1, kind: L2Advertisement, metadata: {{name: all}}}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: kubernetes, labels: {{kubernetes.io/service-name: kubernetes}}}}
addressType: IPv4
ports: [{{port: 6443}}]
endpoints: [{{addresses: [{API}]}}]
"
    );
    scene.manifests.write("lent.yaml", &objects);
    for (name, address) in [("own", own), ("api", API)] {
        let spec = format!("  type: LoadBalancer\n  loadBalancerIP: {address}\n");
        let text = service("kube-system", name, "victim", &spec, &[FREE, 6443, 10250]);
        scene.manifests.write(&format!("{name}.yaml"), &text);
    }
    let far = scene.nodes[1].pod("far");
    scene.start();
    scene.decided(&["own", "api"]);
    let [one, two] = [0, 1].map(|n| scene.nodes[n].netns());
    let clients = [
        &scene.client.netns,
        one,
        two,
        &scene.victim.netns,
        &far.netns,
    ];
    let expect = |name: &str, address: Ipv4Addr, holder: usize| {
        for from in clients {
            wait::until(
                &format!("{from:?} is served at {address}"),
                Duration::from_secs(60),
                || scene.answers(from, address.into(), FREE) == "victim",
            );
            for port in [6443, 10250, 2379] {
                let answers = scene.answers(from, address.into(), port);
                assert_eq!(
                    answers,
                    format!("host-{holder}"),
                    "{from:?} to {address}:{port}"
                );
            }
        }
        assert!((0..2).all(|n| !scene.taken(n).contains(&address.into())));
        wait::until(
            "the holder names its ports",
            Duration::from_secs(60),
            || {
                let said = scene.problems(holder, &format!("kube-system/{name}"));
                said.contains("listens on port 6443") && said.contains("listens on port 10250")
            },
        );
        wait::expect(
            "the other node finds no fault",
            Duration::from_secs(60),
            || scene.nodes[1 - holder].command(&scene.setup, &["explain", &address.to_string()]),
        );
    };
    expect("own", own, 0);
    expect("api", API, 0);

    one.ip(&format!("addr del {API}/32 dev eth0\n"));
    two.ip(&format!("addr add {API}/32 dev eth0\n"));
    scene.client.netns.ip("neigh flush all\n");
    expect("api", API, 1);
}
