//! A LAN with nodes, a router and clients, which is kept as a [`World`] describes it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::SOON;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manifests::Manifests;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{self, AgentSetup, Node};
use ferrolb_tests::router::{self, CLIENT, Router};
use ferrolb_tests::wait;

use crate::history::Setup;
use crate::machine::{Machine, mac};
use crate::problem::{self, Problem};
use crate::world::{Event, Fault, ROUTER, World};
use crate::{clients, kernel, objects, switch};

/// The manual's router knows three nodes.
const MORE_NEIGHBOURS: (&str, &str) = (
    "protocol bgp node3",
    "protocol bgp node5 from nodes { neighbor 172.17.0.15 as 64501; }
     protocol bgp node4 from nodes { neighbor 172.17.0.14 as 64501; }
     protocol bgp node3",
);

pub(crate) struct Site {
    setup: Setup,
    world: World,
    machines: BTreeMap<u8, Machine>,
    agents: AgentSetup,
    manifests: Manifests,
    router: Option<Router>,
    clients: Netns,
    witness: Host,
    lan: Lan,
    /// What the switch has been given.
    rules: String,
}

impl Site {
    /// Returns when all agents serve. Their logs are in `folder`.
    pub(crate) fn start(setup: &Setup, world: &World, folder: &Path) -> Self {
        let mut lan = Lan::new();
        // A switch tracks no connection. The setting exists with br_netfilter only.
        let _ = lan
            .netns()
            .sysctl("net/bridge/bridge-nf-call-iptables", "0");
        let clients = router::client(&lan);
        clients.ip(&format!("route add local {} dev lo\n", clients::PREFIX));
        // A bridge without an address of its own would change it when a port goes.
        lan.netns().ip(&format!(
            "link set br0 address {}\nroute add {} via {CLIENT}\n",
            mac(ROUTER),
            clients::PREFIX
        ));
        let manifests = Manifests::empty(&folder.join("manifests"));
        let mut agents = AgentSetup::new(folder, manifests.path(), &[], Datapath::current().name());
        agents.use_default_timers();
        let machines = BTreeMap::from_iter(
            world
                .nodes()
                .map(|number| (number, Machine::boot(&mut lan, number))),
        );
        for node in machines.values().map(Machine::node) {
            manifests.node(node);
            agents
                .members
                .push((node.name.clone(), node.host.v4.into()));
        }
        let mut site = Self {
            setup: setup.clone(),
            world: world.clone(),
            machines,
            agents,
            manifests,
            router: setup.is_bgp.then(|| Router::bird(&lan, &[MORE_NEIGHBOURS])),
            clients,
            witness: lan.plug("witness", 100),
            lan,
            rules: String::new(),
        };
        site.write_manifests();
        site.follow();
        wait::expect("all agents of a new site serve", SOON, || {
            // A status costs the agents too much to ask for it all the time.
            std::thread::sleep(Duration::from_millis(500));
            site.world
                .nodes()
                .try_for_each(|number| site.serves(number))
        });
        site
    }

    fn serves(&self, number: u8) -> Result<(), String> {
        let status = self.node(number).status(&self.agents)?;
        let has_pod = self.world.pods().keys().any(|pod| pod.node == number);
        let services = status["services"].as_array().into_iter().flatten();
        let serving = services
            .filter(|service| service["state"] == "Serving")
            .count();
        let due = self
            .setup
            .services
            .iter()
            .filter(|service| has_pod || !service.is_local);

        let has_session = !self.setup.is_bgp || status["peers"].to_string().contains("Established");
        if serving >= due.count() && has_session && node::problems(&status).is_empty() {
            return Ok(());
        }
        Err(status.to_string())
    }

    pub(crate) fn apply(&mut self, event: &Event) {
        self.world.apply(event);
        match event {
            Event::ReloadFirewall(number) => self.machines[number].reload_firewall(),
            Event::Begin(Fault::PowerCut(number)) => {
                // The cable goes first, so that no peer learns of sockets that close.
                self.lan
                    .netns()
                    .ip(&format!("link del {}\n", self.node(*number).host.port));
                self.machines.remove(number);
            }
            Event::End(Fault::PowerCut(number)) => {
                self.machines
                    .insert(*number, Machine::boot(&mut self.lan, *number));
                self.follow();
            }
            Event::Begin(_) | Event::End(_) => self.follow(),
            Event::AddPod(_) | Event::TerminatePod(_) | Event::RemovePod(_) => {
                self.follow();
                self.write_manifests();
            }
        }
    }

    fn follow(&mut self) {
        let mut ports = vec![(ROUTER, self.witness.port.as_str())];
        ports.extend(
            self.machines
                .iter()
                .map(|(number, machine)| (*number, machine.node().host.port.as_str())),
        );
        let rules = switch::rules(&self.world, &ports);
        if rules != self.rules {
            self.lan.netns().nft(&rules);
            self.rules = rules;
        }
        for machine in self.machines.values_mut() {
            machine.follow_network(&self.world, &self.lan);
            machine.follow_pods(&self.world);
        }
        for machine in self.machines.values_mut() {
            machine.follow_agent(&self.world, &self.agents);
        }
    }

    fn write_manifests(&self) {
        self.manifests
            .write("all.yaml", &objects::manifests(&self.setup, &self.world));
    }

    /// The problems of all agents that run, if any does.
    pub(crate) fn problems(&self) -> Option<Vec<Problem>> {
        let of_node = |number| {
            let status = self
                .node(number)
                .status(&self.agents)
                .expect("an agent that runs has a status");
            problem::in_status(number, &status)
        };
        let running = self
            .world
            .nodes()
            .filter(|number| self.world.agent_runs(*number));
        let all = Vec::from_iter(running.map(of_node));
        (!all.is_empty()).then(|| all.concat())
    }

    pub(crate) fn kernel(&self, number: u8) -> BTreeSet<String> {
        kernel::list(self.node(number).netns(), self.setup.forwarding == "direct")
    }

    fn node(&self, number: u8) -> &Node {
        self.machines[&number].node()
    }

    pub(crate) fn clients(&self) -> &Netns {
        &self.clients
    }

    /// A host on the router's side of every fault. It can ask by ARP without correcting the router's cache.
    pub(crate) fn witness(&self) -> &Host {
        &self.witness
    }

    pub(crate) fn router(&self) -> Option<&Router> {
        self.router.as_ref()
    }
}
