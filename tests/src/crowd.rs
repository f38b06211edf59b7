//! Three nodes that announce hundreds of addresses, and a host that records who announces which.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use crate::arp::{Listener, parse};
use crate::client::mac;
use crate::lan::{Host, Lan};
use crate::manifests::Manifests;
use crate::node::{AgentSetup, Node, PodLinks};
use crate::paths::TempDir;
use crate::settle::settled;
use crate::wait;

/// Nobody announces a new owner for this long: all addresses have one.
const CALM: Duration = Duration::from_secs(1);

/// A pool with 32,768 addresses on the LAN, and its advertisement.
pub const CONFIGURATION: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: default, namespace: metallb-system}
spec: {addresses: [172.17.128.0/17]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: default, namespace: metallb-system}
";

/// The nodes and their LAN. Fields are dropped in order: processes end before their namespaces.
#[derive(Debug)]
pub struct Crowd {
    /// The nodes.
    pub nodes: Vec<Node>,
    /// What the host hears.
    pub listener: Listener,
    /// Who announced each address last.
    pub owners: BTreeMap<Ipv4Addr, [u8; 6]>,
    /// The settings of the agents.
    pub setup: AgentSetup,
    /// The host.
    pub client: Host,
    /// The segment.
    pub lan: Lan,
    _folder: TempDir,
}

impl Crowd {
    /// Starts the nodes with these further arguments, and waits until every address is announced.
    pub fn new(addresses: usize, extra: &[String]) -> Self {
        Self::prepared(addresses, |_, _, setup| {
            setup.extra.extend_from_slice(extra)
        })
    }

    /// The same, after `prepare` has changed the network or the settings.
    pub fn prepared(
        addresses: usize,
        prepare: impl FnOnce(&Lan, &[Node], &mut AgentSetup),
    ) -> Self {
        let folder = TempDir::new("crowd");
        let mut lan = Lan::new();
        let mut nodes: Vec<Node> = (1..=3)
            .map(|number| Node::new(&mut lan, number, PodLinks::Routed))
            .collect();
        let client = lan.plug("client", 100);
        let listener = Listener::start(&client);
        let manifests = Manifests::empty(&folder.path().join("manifests"));
        manifests.write("configuration.yaml", CONFIGURATION);
        let service = |n| {
            format!(
                "---\napiVersion: v1\nkind: Service\nmetadata: {{name: s{n}, namespace: default}}\n\
                 spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}\n"
            )
        };
        let services: String = (0..addresses).map(service).collect();
        manifests.write("services.yaml", &services);
        for node in &nodes {
            manifests.node(node);
        }
        let mut setup = AgentSetup::new(folder.path(), manifests.path(), &nodes, "none");
        prepare(&lan, &nodes, &mut setup);
        for node in &mut nodes {
            node.start_agent(&setup);
        }
        settled(&nodes, &setup, &[]).unwrap();
        let mut crowd = Self {
            nodes,
            listener,
            owners: BTreeMap::new(),
            setup,
            lan,
            client,
            _folder: folder,
        };
        wait::expect(
            "every address is announced",
            Duration::from_secs(60),
            || {
                crowd.calm();
                match crowd.owners.len() {
                    all if all == addresses => Ok(()),
                    some => Err(format!("{some}")),
                }
            },
        );
        crowd
    }

    /// Waits until no address changes its owner any more. Returns how often one did since the last call.
    pub fn calm(&mut self) -> usize {
        let mut moves = 0;
        let mut since = Instant::now();
        while since.elapsed() < CALM * self.setup.timer_scale {
            std::thread::sleep(Duration::from_millis(50));
            for one in self.listener.take() {
                if self.owners.insert(one.address, one.mac) != Some(one.mac) {
                    (since, moves) = (Instant::now(), moves + 1);
                }
            }
        }
        moves
    }

    /// Makes the switch answer ARP from its cache, and fills that with the announced addresses.
    pub fn answer_arp(&self) {
        let hosts = self.nodes.iter().map(|node| &node.host);
        self.lan.answer_arp(hosts.chain([&self.client]));
        let entry = |(address, mac): (&Ipv4Addr, &[u8; 6])| {
            let mac = crate::arp::mac_text(mac);
            format!("neigh replace {address} lladdr {mac} dev br0 nud stale\n")
        };
        self.lan
            .netns()
            .ip(&self.owners.iter().map(entry).collect::<String>());
    }

    /// The node with the most addresses: its index, its Ethernet address, and those addresses.
    pub fn fullest(&self) -> (usize, [u8; 6], Vec<Ipv4Addr>) {
        let all = self.nodes.iter().enumerate().map(|(index, node)| {
            let own = parse(&mac(node.netns(), "eth0")).expect("an Ethernet address");
            let its = self.owners.iter().filter(|(_, mac)| **mac == own);
            (index, own, Vec::from_iter(its.map(|(address, _)| *address)))
        });
        all.max_by_key(|(_, _, its)| its.len())
            .expect("there are nodes")
    }
}
