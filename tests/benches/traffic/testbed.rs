//! A node that one contender has programmed, with a server and two clients of its own. All testbeds have the same addresses.
//!
//! ```text
//! client outside --- load-balancer address ---+
//!                                             node --- server pod, with two addresses
//! client pod ------- ClusterIP ---------------+
//! ```

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use ferrolb_tests::client::{Ask, http_text};
use ferrolb_tests::cluster::{Cluster, NODES};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{PREFIX4, ROUTER4};
use ferrolb_tests::load::{Load, Round, listen};
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::Node;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::proxies::contender::Contender;
use ferrolb_tests::proxies::objects::{PORT, TARGET_PORT};
use ferrolb_tests::proxies::running::{Running, node, replace_node};
use ferrolb_tests::proxies::{is_in_vm, seconds};
use ferrolb_tests::wait;
use nix::sched::{CloneFlags, setns};

/// The ways to the server, one for each client.
pub(crate) const PATHS: [&str; 2] = ["ClusterIP", "load-balancer address"];
/// The endpoints of every Service. Both are the server pod, so that one socket accepts all connections.
pub(crate) const ENDPOINTS: [Ipv4Addr; 2] = [among_pods(201), among_pods(202)];
/// The node as its pods see it.
const GATEWAY: Ipv4Addr = among_pods(1);
/// So many Services get traffic, the same ones at every size.
const USED: usize = 10;

const fn among_pods(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, NODES, host)
}

/// The load-balancer address of the Services that get traffic and of every tenth other, from the range for benchmarks (RFC 2544).
pub(crate) fn ingress(index: usize) -> Option<Ipv4Addr> {
    let first = Ipv4Addr::new(198, 18, 0, 1).to_bits();
    (index < USED || index.is_multiple_of(10)).then(|| (first + index as u32).into())
}

pub(crate) struct Testbed {
    /// For each of [`PATHS`], with the client's namespace.
    loads: [(File, Load); 2],
    _running: Option<Running>,
    /// Where ferrolb shows its metrics.
    scraped: Option<Netns>,
    _node: Node,
}

impl Testbed {
    /// Without a contender, the node only routes and the clients ask the endpoints. `None` if the contender takes too long.
    pub(crate) fn new(
        cluster: &mut Cluster,
        contender: Option<Contender>,
        cluster_ips: &[Ipv4Addr],
    ) -> Option<Self> {
        replace_node(cluster);
        let server = server(node(cluster));
        let pod = node(cluster).pod("client");
        let running = match contender {
            Some(contender) => {
                let _accepts = listen(&server.netns, TARGET_PORT);
                Some(program(cluster, contender, &pod, cluster_ips)?)
            }
            None => None,
        };
        let node = replace_node(cluster);
        let outside = outside(cluster, &node);

        let listener = listen(&server.netns, TARGET_PORT);
        let load = |client: &Netns, addresses: &[Ipv4Addr], port, seen_as: Ipv4Addr| {
            client.sysctl("net/ipv4/tcp_syn_retries", "2").unwrap();
            let netns = File::open(format!("/proc/self/task/{}/ns/net", client.tid())).unwrap();
            let targets = addresses.iter().map(|&ip| SocketAddrV4::new(ip, port));
            let listener = listener.try_clone().unwrap();
            (
                netns,
                Load::new(listener, targets.collect(), seen_as.into()),
            )
        };
        let used = USED.min(cluster_ips.len());
        let external: Vec<Ipv4Addr> = (0..used).filter_map(ingress).collect();
        let loads = match contender {
            Some(_) => [
                load(&pod.netns, &cluster_ips[..used], PORT, pod.v4),
                load(&outside, &external, PORT, GATEWAY),
            ],
            None => [
                load(&pod.netns, &ENDPOINTS, TARGET_PORT, pod.v4),
                load(&outside, &ENDPOINTS, TARGET_PORT, ROUTER4),
            ],
        };
        Some(Self {
            loads,
            _running: running,
            scraped: matches!(contender, Some(Contender::Ferrolb(_))).then(|| node.netns().clone()),
            _node: node,
        })
    }

    /// Asks ferrolb for its metrics, as Prometheus does. It reads the kernel for the next time while the rounds go on.
    pub(crate) fn scrape(&self) {
        if let Some(node) = &self.scraped {
            let ask = || {
                http_text(
                    (Ipv4Addr::LOCALHOST, 10249).into(),
                    "/metrics",
                    Ask::default(),
                )
            };
            assert!(node.run(ask).unwrap().contains("ferrolb_ipvs_connections"));
        }
    }

    /// One round on one of [`PATHS`]. It moves the calling thread to the client's namespace.
    pub(crate) fn round(&mut self, path: usize) -> std::io::Result<Round> {
        let (netns, load) = &mut self.loads[path];
        setns(netns, CloneFlags::CLONE_NEWNET)?;
        load.round()
    }
}

fn server(node: &mut Node) -> Pod {
    let pod = node.pod("server");
    for address in ENDPOINTS {
        pod.netns.ip(&format!("addr add {address}/32 dev eth0\n"));
        let route = format!("route add {address}/32 via {}\n", pod.v4);
        node.netns().ip(&route);
    }
    // Otherwise up to 64 KiB pass the rules as one packet, which hides what they cost.
    pod.netns.ip("link set eth0 gso_max_segs 1\n");
    // The machine's own choice may pace the packets.
    let algorithm = "net/ipv4/tcp_congestion_control";
    pod.netns.sysctl(algorithm, "reno").unwrap();
    pod
}

/// Lets a contender program its node. kube-proxy is then suspended, but ferrolb goes on, because it collects its metrics.
fn program(
    cluster: &mut Cluster,
    contender: Contender,
    client: &Pod,
    cluster_ips: &[Ipv4Addr],
) -> Option<Running> {
    // In the VM, 15 minutes would not be enough either for this one and 10,000 Services.
    let is_slow = contender == Contender::KubeProxy(Datapath::Ipvs) && is_in_vm();
    let limit = seconds("FERROLB_START_LIMIT", if is_slow { 45 } else { 300 });
    let running = Running::start(cluster, contender);
    let Some(took) = running.served(&client.netns, cluster_ips, limit) else {
        running.suspend();
        return None;
    };
    println!("{:>22} serves after {took:.1?}", contender.name());
    let node = &*node(cluster);
    let netns = node.netns();
    let addresses = cluster_ips.len() + (0..cluster_ips.len()).filter_map(ingress).count();
    wait::until("the start is complete", limit, || match contender {
        Contender::Ferrolb(Datapath::Ipvs) => {
            // Each look is a long list.
            std::thread::sleep(Duration::from_secs(3));
            let shown = netns.sh("ip", &["-4", "-o", "addr", "show", "dev", "kube-ipvs0"]);
            // The API server has a Service of its own.
            shown.lines().count() > addresses
        }
        Contender::Ferrolb(Datapath::Nftables) => {
            node.agent_log().contains("first pass is complete")
        }
        Contender::KubeProxy(_) => has_synced(netns),
    });
    if matches!(contender, Contender::KubeProxy(_)) {
        running.suspend();
    }
    Some(running)
}

/// Whether kube-proxy has completed a sync for IPv4.
fn has_synced(node: &Netns) -> bool {
    let url = "http://127.0.0.1:10249/metrics";
    let metrics = node.sh("curl", &["-sS", "--noproxy", "*", url]);
    metrics.lines().any(|line| {
        line.starts_with("kubeproxy_sync_proxy_rules_duration_seconds_count")
            && !line.contains("IPv6")
            && !line.ends_with(" 0")
    })
}

/// A client that takes the LAN's end of a node's cable, as its router.
fn outside(cluster: &Cluster, node: &Node) -> Netns {
    let (client, port) = (Netns::new("outside"), &node.host.port);
    let lan = cluster.lan.netns();
    lan.ip(&format!("link set {port} netns {}\n", client.tid()));
    client.ip(&format!(
        "link set {port} up\n\
         addr add {ROUTER4}/{PREFIX4} dev {port}\n\
         route add default via {}\n",
        node.host.v4
    ));
    node.netns().ip("neigh flush dev eth0\n");
    client
}
