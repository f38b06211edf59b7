//! The surroundings of one stack: router, hypervisor, clients, and the packet filters that imitate policies and overload.

use std::net::IpAddr;

use ferrolb_tests::client::{self, Ask, Flow};
use ferrolb_tests::direct::{PORT, SOON, Site};
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::pod_cidr4;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::router::{self, Router};
use ferrolb_tests::wait;

use crate::history::{Environment, Hypervisor};
use crate::objects::{NODES, POOL, Service};
use crate::verdict::{Origin, Owners};

const OUTSIDE_CIDR: &str = "198.51.100.0/24";

/// A source IP and the namespace that has it.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) netns: Netns,
    pub(crate) ip: IpAddr,
}

pub(crate) struct Network {
    bird: Option<Router>,
    router: Netns,
    outside: Netns,
    /// One pod per node, which has the upper half of the node's pod CIDR as source IPs.
    client_pods: Vec<Pod>,
    node_macs: Vec<String>,
}

impl Network {
    pub(crate) fn new(site: &mut Site, environment: Environment) -> Self {
        let (router, outside) = (site.lan.netns().clone(), router::client(&site.lan));
        // The bridge would otherwise change its MAC address when a port joins.
        router.ip(&format!(
            "link set br0 address 02:00:00:00:00:01\nroute add {OUTSIDE_CIDR} via {}\n",
            router::CLIENT
        ));
        outside.ip(&format!("route add local {OUTSIDE_CIDR} dev lo\n"));
        let client_pods = Vec::from_iter(site.nodes.iter_mut().map(|node| {
            let (pod, sources) = (node.pod("client"), format!("10.244.{}.128/25", node.number));
            pod.netns.ip(&format!("route add local {sources} dev lo\n"));
            node.netns()
                .ip(&format!("route add {sources} via {}\n", pod.v4));
            pod
        }));
        let bird = environment.uses_bgp.then(|| Router::bird(&site.lan, &[]));
        // ECMP hashes only the IPs. With ports in the hash, neither stack would have affinity.
        router
            .sysctl("net/ipv4/fib_multipath_hash_policy", "0")
            .unwrap();
        add_hypervisor(site, environment.hypervisor);
        if environment.has_default_deny {
            set_default_deny(site, true);
        }
        let node_macs = Vec::from_iter(
            site.nodes
                .iter()
                .map(|node| client::mac(node.netns(), "eth0")),
        );
        Self {
            bird,
            router,
            outside,
            client_pods,
            node_macs,
        }
    }

    /// The client with a number from 0 to 125. Consecutive clients in pods are on different nodes.
    pub(crate) fn client(&self, origin: Origin, number: usize) -> Client {
        let (node, host) = (number % NODES, u8::try_from(129 + number).unwrap());
        let (netns, ip) = match origin {
            Origin::Outside => (&self.outside, [198, 51, 100, host]),
            Origin::Pods => (
                &self.client_pods[node].netns,
                [10, 244, node as u8 + 1, host],
            ),
        };
        Client {
            netns: netns.clone(),
            ip: ip.into(),
        }
    }

    /// Waits until all VIPs are served, and returns the node to which the router sends each. With BGP all nodes must be next hops, and
    /// the first node counts as the owner.
    pub(crate) fn owners(&self) -> Owners {
        let services = [
            Service::Plain,
            Service::TcpOnly,
            Service::Local,
            Service::SinglePod,
        ];
        Owners::from(services.map(|service| {
            let vip = service.vip();
            if let Some(bird) = &self.bird {
                bird.routed(vip.ip(), &[1, 2, 3]).unwrap();
                return (vip, 0);
            }
            let owner = wait::expect(&format!("the VIP {vip:?} is served"), SOON, || {
                self.outside
                    .run(move || Flow::open(service.external_address(), Ask::default()))?;
                client::neighbor_among(&self.router, vip.ip().into(), &self.node_macs)
                    .ok_or(std::io::Error::other("the router has no ARP entry"))
            });
            (vip, owner)
        }))
    }

    pub(crate) fn router_log(&self) -> Option<String> {
        self.bird.as_ref().map(Router::log)
    }
}

fn add_hypervisor(site: &Site, hypervisor: Hypervisor) {
    let switch = site.lan.netns();
    match hypervisor {
        Hypervisor::Transparent => {}
        Hypervisor::StateFilter => {
            switch
                .sysctl("net/bridge/bridge-nf-call-iptables", "1")
                .expect("the state filter needs a kernel module: run `modprobe br_netfilter`");
            set_table(
                switch,
                "ip hypervisor",
                &chain("forward", 0, "ct state invalid counter drop"),
                true,
            );
        }
        Hypervisor::SourceFilter => {
            let rules = Vec::from_iter(site.nodes.iter().map(|node| {
                let (port, ip, pods) = (&node.host.port, node.host.v4, pod_cidr4(node.number));
                format!("iifname {port} ip saddr != {{ {ip}, {pods}, {POOL} }} counter drop")
            }));
            set_table(
                switch,
                "bridge hypervisor",
                &chain("prerouting", 0, &rules.join("; ")),
                true,
            );
        }
    }
}

/// Imitates a NetworkPolicy that opens only the servers' port. As with every CNI plugin, a pod's own node is exempt.
pub(crate) fn set_default_deny(site: &Site, is_on: bool) {
    let rules = format!(
        "ct state established,related accept; meta l4proto {{ tcp, udp }} th dport {PORT} accept; oifname \"veth*\" drop"
    );
    for node in &site.nodes {
        set_table(
            node.netns(),
            "inet network_policy",
            &chain("forward", 0, &rules),
            is_on,
        );
    }
}

/// Drops each packet that needs a new conntrack entry. Lowering `nf_conntrack_max` would affect the whole machine.
pub(crate) fn set_conntrack_full(node: &Netns, is_on: bool) {
    let chains = ["prerouting", "output"]
        .map(|hook| chain(hook, -199, "ct state new ct status & confirmed == 0 drop"));
    set_table(node, "inet full_conntrack", &chains.concat(), is_on);
}

/// Drops SYNs, as the kernel does while a listener's accept queue is full.
pub(crate) fn set_overloaded(pod: &Pod, is_on: bool) {
    set_table(
        &pod.netns,
        "inet overload",
        &chain("input", 0, "tcp flags syn drop"),
        is_on,
    );
}

fn chain(hook: &str, priority: i32, rules: &str) -> String {
    format!("chain {hook} {{ type filter hook {hook} priority {priority}; {rules}; }}\n")
}

fn set_table(netns: &Netns, table: &str, chains: &str, exists: bool) {
    netns.nft(&if exists {
        format!("table {table} {{\n{chains}}}\n")
    } else {
        format!("delete table {table}\n")
    });
}
