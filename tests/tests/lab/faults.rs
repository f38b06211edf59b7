//! `ferrolb explain` names each fault of a Service, and none where there is none.
//!
//! One Service is served by two nodes. Each fault is put into its manifests or into the network, and taken out again.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manifests::Manifests;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks, READY};
use ferrolb_tests::paths::{TempDir, ferrolb};
use ferrolb_tests::wait;

/// How long a fault may last before it is named.
const SOON: Duration = Duration::from_secs(5);
/// How often a healthy Service is explained.
const HEALTHY: usize = 100;

/// The client that is asked about: the host of the LAN.
const CLIENT: &str = "172.17.0.99";

const GOOD: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [172.17.255.10-172.17.255.20]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
spec: {ipAddressPools: [lan]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web-0, namespace: default, labels: {app: web}}
spec: {nodeName: node-1, containers: [{name: web, image: web, ports: [{name: http, containerPort: 8080}]}]}
status: {phase: Running, podIP: 10.244.1.7, conditions: [{type: Ready, status: \"True\"}]}
";

/// A Service that was there first.
const OTHER: &str = "---
apiVersion: v1
kind: Service
metadata: {name: a-first, namespace: default, annotations: {metallb.io/allow-shared-ip: key}}
spec: {type: LoadBalancer, loadBalancerIP: 172.17.255.15, ports: [{port: 80}]}
";

/// A change of the manifests: what is replaced, by what, and a part of what `explain` then says.
const IN_MANIFESTS: [(&str, &str, &str); 19] = [
    (
        "{name: web, namespace: default}\nspec: {",
        "{name: web, annotations: {metallb.io/allow-shared-ip: key}}\nspec: {loadBalancerIP: 172.17.255.15, ",
        "has the same port and protocol",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8],",
        "is in no range of spec.loadBalancerSourceRanges",
    ),
    (
        "kind: Pod\nmetadata: {name: web-0, namespace: default,",
        "kind: Pod\nmetadata: {name: web-0, namespace: other,",
        "no endpoint",
    ),
    (
        "172.17.255.10-172.17.255.20",
        "172.17.255.15/32",
        "no IP is left for the Service in lan",
    ),
    (
        "{ipAddressPools: [lan]}",
        "{ipAddressPoolSelectors: [{matchLabels: {tier: gold}}]}",
        "no L2Advertisement selects",
    ),
    (
        "ipAddressPools: [lan]",
        "ipAddressPools: [lab]",
        "did you mean lan?",
    ),
    (
        "{ipAddressPools: [lan]}",
        "{nodeSelectors: [{matchLabels: {rack: r9}}]}",
        "selects other nodes",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerClass: example.com/x,",
        "no load balancer of that class",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerClass: ferrolb.io/node-ips,",
        "list the node's IP in a pool",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerClass: ferrolb.io/node-ip,",
        "did you mean ferrolb.io/node-ips?",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerIP: 172.17.255.15,",
        "which Service default/a-first has",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerIP: 203.0.113.9,",
        "203.0.113.9, which is in no pool",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerIP: 172.17.0.11,",
        "belongs to Node node-1",
    ),
    (
        "type: LoadBalancer,",
        "type: LoadBalancer, loadBalancerIP: 172.17.255.19,",
        "belongs to the host",
    ),
    (
        "{name: web, namespace: default}",
        "{name: web, annotations: {metallb.io/address-pool: lab}}",
        "the Service requests pool lab",
    ),
    (
        "labels: {app: web}",
        "labels: {app: wob}",
        "Check that spec.selector matches",
    ),
    ("\"True\"", "\"False\"", "which is not ready"),
    (
        "targetPort: http",
        "targetPort: htp",
        "spec.ports[0].targetPort",
    ),
    (
        "nodeName: node-1",
        "nodeName: node-9",
        "its endpoints run only on node",
    ),
];

struct Topology {
    lan: Lan,
    nodes: Vec<Node>,
    manifests: Manifests,
    setup: AgentSetup,
    /// It has an address of the pool.
    _host: Host,
    _folder: TempDir,
}

impl Topology {
    fn new() -> Self {
        let folder = TempDir::new("faults");
        let mut lan = Lan::new();
        let mut nodes: Vec<Node> = [1, 2]
            .map(|number| Node::new(&mut lan, number, PodLinks::Routed))
            .into();
        let host = lan.plug("host", 99);
        host.netns.ip("addr add 172.17.255.19/16 dev eth0\n");
        let manifests = Manifests::empty(&folder.path().join("manifests"));
        nodes.iter().for_each(|node| manifests.node(node));
        manifests.write("all.yaml", &(GOOD.to_owned() + OTHER));
        let mut setup = AgentSetup::new(folder.path(), manifests.path(), &nodes, "none");
        setup.use_default_timers();
        for node in &mut nodes {
            node.start_agent(&setup);
        }
        Self {
            lan,
            nodes,
            manifests,
            setup,
            _host: host,
            _folder: folder,
        }
    }

    /// The exit code of `ferrolb explain web`, and what it prints.
    fn explain(&self) -> (Option<i32>, String) {
        let node = &self.nodes[0];
        let socket = node.socket(&self.setup).display().to_string();
        let program = ferrolb().display().to_string();
        let arguments = ["explain", "web", "--socket", &socket, "--client", CLIENT];
        let output = node.netns().output(&program, &arguments);
        let text = [output.stdout, output.stderr].concat();
        (
            output.status.code(),
            String::from_utf8_lossy(&text).into_owned(),
        )
    }

    /// Waits until `explain` finds no fault.
    fn is_well(&self, after: &str) {
        wait::expect(&format!("{after}: well again"), READY, || {
            match self.explain() {
                (Some(0), _) => Ok(()),
                other => Err(other),
            }
        });
    }

    /// Waits until `explain` ends with this exit code and says this. Code 3: the Service is not served, or not as it should be.
    fn names(&self, fault: &str, code: i32, says: &str) {
        let what = format!("{fault:?}: {says:?} is named");
        wait::timed(&what, SOON, || match self.explain() {
            (Some(found), text) if found == code && text.contains(says) => Ok(()),
            other => Err(other),
        });
    }
}

impl Topology {
    /// Faults outside of the manifests. Only node-1 has an endpoint, so no other node can help.
    fn in_the_network(&mut self) {
        let node = &self.nodes[0];
        let netns = node.netns();
        let no_interface = "no interface that is up has an address";
        netns.ip("link set eth0 down\n");
        self.names("an interface that is down", 3, no_interface);
        netns.ip("link set eth0 up\n");
        self.is_well("an interface that is down");
        self.lan.unplug(&node.host);
        self.names("a cable that is not plugged in", 3, no_interface);
        self.lan.replug(&node.host);
        self.is_well("a cable that is not plugged in");
        netns.sysctl("net/ipv4/conf/eth0/rp_filter", "1").unwrap();
        self.is_well("a strict rp_filter alone");
        netns.ip(&format!(
            "link add other type veth\nlink set other up\nroute add {CLIENT} dev other\n"
        ));
        self.names(
            "a strict rp_filter",
            3,
            "drops the client's packets on eth0",
        );
        netns.ip("link del other\n");
        self.is_well("a strict rp_filter");
        // The Service is still served, but the nodes cannot help each other.
        netns.nft("add table ip wall; add chain ip wall in { type filter hook input priority 0; }; add rule ip wall in udp dport 7947 drop");
        self.names("a blocked port", 0, "UDP port 7947");
        netns.nft("delete table ip wall");
        let other = self.setup.folder.join("other-key");
        std::fs::write(&other, "5a".repeat(32)).unwrap();
        std::fs::set_permissions(&other, PermissionsExt::from_mode(0o600)).unwrap();
        let wrong = AgentSetup {
            key_file: other,
            ..self.setup.clone()
        };
        self.nodes[1].drop_agent();
        self.nodes[1].start_agent(&wrong);
        self.names("another key", 0, "Give all nodes the same key file");
        let socket = format!("--socket={}", self.nodes[0].socket(&self.setup).display());
        let program = ferrolb().display().to_string();
        let checked = self.nodes[0].netns().output(&program, &["check", &socket]);
        let text = String::from_utf8_lossy(&checked.stdout);
        assert_eq!(checked.status.code(), Some(3), "{text}");
        assert!(text.contains("the same key file"), "{text}");
    }
}

#[test]
fn explain_names_each_fault_in_time_and_none_where_there_is_none() {
    need!(
        "explain_names_each_fault_in_time_and_none_where_there_is_none",
        Need::Root,
        Need::Ferrolb,
        Need::Tool("nft")
    );
    let mut world = Topology::new();
    world.is_well("the start");
    for _ in 0..HEALTHY {
        let (code, text) = world.explain();
        assert_eq!(code, Some(0), "{text}");
    }
    let (_, text) = world.explain();
    assert!(
        text.contains("the election: this node announces 172.17.255."),
        "{text}"
    );
    let other = &world.nodes[1];
    let socket = format!("--socket={}", other.socket(&world.setup).display());
    let text = other.netns().sh(
        &ferrolb().display().to_string(),
        &["explain", "web", &socket],
    );
    assert!(
        text.contains("no ready endpoint runs there (NoLocalEndpoint)"),
        "{text}"
    );
    for (good, bad, says) in IN_MANIFESTS {
        assert!(GOOD.contains(good), "{good}");
        let (_, before) = world.explain();
        assert!(says.is_empty() || !before.contains(says), "{before}");
        let text = GOOD.replacen(good, bad, 1) + OTHER;
        world.manifests.write("all.yaml", &text);
        world.names(bad, 3, says);
        world
            .manifests
            .write("all.yaml", &(GOOD.to_owned() + OTHER));
        world.is_well(bad);
    }
    let file = "lab-node-1.yaml";
    let node = std::fs::read_to_string(world.manifests.path().join(file)).unwrap();
    let label = "node.kubernetes.io/exclude-from-external-load-balancers";
    world
        .manifests
        .write(file, &node.replace("kubernetes.io/hostname", label));
    world.names("an excluded node", 3, label);
    // The other member runs without the option.
    let mut ignoring = world.setup.clone();
    ignoring.extra.push("--ignore-exclude-lb".to_owned());
    for (setup, code, says) in [
        (ignoring, 0, "this node announces"),
        (world.setup.clone(), 3, "--ignore-exclude-lb"),
    ] {
        world.nodes[0].drop_agent();
        world.nodes[0].start_agent(&setup);
        wait::expect(says, Duration::from_secs(30), || match world.explain() {
            (ended, text) if ended == Some(code) && text.contains(says) => Ok(()),
            other => Err(other),
        });
    }
    world.manifests.write(file, &node);
    world.is_well("an excluded node");
    world.in_the_network();
}
