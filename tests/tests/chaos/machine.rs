//! A node from its boot to its power cut. Only its MAC address and its state folder outlast that.

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_tests::direct::SOON;
use ferrolb_tests::lan::Lan;
use ferrolb_tests::need::find_tool;
use ferrolb_tests::node::{AgentSetup, Node, PodLinks, READY, pod_cidr4};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

use crate::server::{Server, veth};
use crate::world::{Fault, Pod, World};

/// The host's firewall. Like Debian's, it uses neither conntrack nor NAT.
const FIREWALL: &str = "flush ruleset
table inet filter {
    chain input { type filter hook input priority 0; }
}
";

pub(crate) fn mac(station: u8) -> String {
    format!("02:00:00:00:01:{station:02x}")
}

pub(crate) struct Machine {
    node: Node,
    servers: BTreeMap<Pod, Server>,
    boot_id: String,
    has_carrier: bool,
    has_pod_routes: bool,
    is_frozen: bool,
}

impl Machine {
    pub(crate) fn boot(lan: &mut Lan, number: u8) -> Self {
        let node = Node::new(lan, number, PodLinks::Routed);
        node.netns()
            .ip(&format!("link set eth0 address {}\n", mac(number)));
        node.netns().nft(FIREWALL);
        Self {
            node,
            servers: BTreeMap::new(),
            boot_id: std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap(),
            has_carrier: true,
            has_pod_routes: false,
            is_frozen: false,
        }
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) fn reload_firewall(&self) {
        self.node.netns().nft(FIREWALL);
    }

    pub(crate) fn follow_network(&mut self, world: &World, lan: &Lan) {
        let number = self.node.number;
        let has_carrier = !world.has(Fault::NoCarrier(number));
        match (self.has_carrier, has_carrier) {
            (true, false) => lan.unplug(&self.node.host),
            (false, true) => lan.replug(&self.node.host),
            _ => {}
        }
        self.has_carrier = has_carrier;
        let has_pod_routes = !world.has(Fault::NoPodRoutes(number));
        if has_pod_routes != self.has_pod_routes {
            let verb = if has_pod_routes { "add" } else { "del" };
            let route = |other| {
                format!(
                    "route {verb} {} via 172.17.0.{}\n",
                    pod_cidr4(other),
                    10 + other
                )
            };
            let others = world.nodes().filter(|other| *other != number);
            self.node.netns().ip(&String::from_iter(others.map(route)));
        }
        self.has_pod_routes = has_pod_routes;
    }

    pub(crate) fn follow_pods(&mut self, world: &World) {
        let netns = self.node.netns();
        for pod in self.servers.keys().filter(|pod| !world.pod_runs(**pod)) {
            netns.ip(&format!("link del {}\n", veth(*pod)));
        }
        self.servers.retain(|pod, _| world.pod_runs(*pod));
        for &pod in world.pods().keys() {
            if pod.node == self.node.number && world.pod_runs(pod) {
                self.servers
                    .entry(pod)
                    .or_insert_with(|| Server::start(netns, pod));
            }
        }
    }

    pub(crate) fn follow_agent(&mut self, world: &World, agents: &AgentSetup) {
        let number = self.node.number;
        let Some(agent) = self.node.agent() else {
            if world.agent_exists(number) {
                self.start_agent(agents);
            }
            return;
        };
        if let Some(status) = agent.wait(Duration::ZERO) {
            panic!("the agent of node-{number} has ended unasked, with {status}");
        }
        if self.is_frozen != world.agent_is_frozen(number) {
            self.is_frozen = !self.is_frozen;
            agent.signal(if self.is_frozen {
                Signal::SIGSTOP
            } else {
                Signal::SIGCONT
            });
        }
        if world.has(Fault::AgentStopped(number)) {
            let status = agent.stop(SOON);
            assert!(
                status.success(),
                "the agent of node-{number} stopped with {status}"
            );
        }
        if !world.agent_exists(number) {
            self.node.drop_agent();
        }
    }

    /// The agent sees the ID of this machine's boot, in a mount namespace of its own.
    fn start_agent(&mut self, agents: &AgentSetup) {
        let file = agents.folder.join(format!("{}.boot", self.node.name));
        std::fs::write(&file, &self.boot_id).unwrap();
        let script = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;
        let [unshare, file] =
            [find_tool("unshare").unwrap(), file].map(|path| path.display().to_string());
        let mut agents = agents.clone();
        agents.confined = [&unshare, "--mount", "sh", "-c", script, &file]
            .map(str::to_owned)
            .into();
        self.node.start_agent(&agents);
        wait::expect("a new agent answers", READY, || self.node.status(&agents));
    }
}
