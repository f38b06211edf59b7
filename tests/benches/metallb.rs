//! MetalLB's speakers and ferrolb's nodes on the same Services of a real API server: how long addresses are gone when the machine with
//! the most of them dies, and what an idle speaker costs. A host on the LAN records the frames. Run it with `make bench-metallb`.
//!
//! `FERROLB_ADDRESSES` is the number of addresses on three nodes, and `FERROLB_ROUNDS` the number of deaths. ferrolb's controller gives
//! the addresses for both.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_tests::arp::{Listener, parse};
use ferrolb_tests::client::mac;
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::process::Process;
use ferrolb_tests::usage::{cpu, resident, setting};
use ferrolb_tests::{metallb, wait};
use serde_json::{Value, json};

/// Both announce an address again and again for five seconds.
const CALM: Duration = Duration::from_secs(6);
const IDLE: Duration = Duration::from_secs(30);
const LONG: Duration = Duration::from_secs(300);

/// The nodes, and who announces on them.
struct Bench {
    /// MetalLB's speakers; `None`: ferrolb's agents run.
    speakers: Option<Vec<Process>>,
    listener: Listener,
    /// Who announced each address last.
    owners: BTreeMap<Ipv4Addr, [u8; 6]>,
    cluster: Cluster,
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    let addresses = setting("FERROLB_ADDRESSES", 500);
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    metallb::prepare(&cluster);
    cluster
        .manifests
        .write("all.yaml", &metallb::objects(&cluster, addresses));
    let all = cluster.manifests.path().join("all.yaml");
    plane.kubectl(&["create", "-f", &all.display().to_string()]);
    cluster.start_controller();
    let mut bench = Bench {
        speakers: None,
        listener: Listener::start(&cluster.client),
        owners: BTreeMap::new(),
        cluster,
    };
    bench.cluster.start_nodes();
    println!("{}", bench.measure("ferrolb", addresses));
    for node in &mut bench.cluster.nodes {
        node.agent().unwrap().kill();
    }
    bench.owners.clear();
    bench.listener.take();
    bench.speakers = Some(
        (0..3)
            .map(|node| metallb::speaker(&bench.cluster, node))
            .collect(),
    );
    println!("{}", bench.measure("metallb", addresses));
}

impl Bench {
    fn process(&mut self, node: usize) -> &mut Process {
        match &mut self.speakers {
            Some(speakers) => &mut speakers[node],
            None => self.cluster.nodes[node].agent().unwrap(),
        }
    }

    /// Waits until all addresses have an owner and keep it. Returns how often one moved.
    fn calm(&mut self, addresses: usize) -> usize {
        let (mut since, mut moves) = (Instant::now(), 0);
        wait::expect("every address has its owner", LONG, || {
            for one in self.listener.take() {
                if self.owners.insert(one.address, one.mac) != Some(one.mac) {
                    (since, moves) = (Instant::now(), moves + 1);
                }
            }
            let is_calm = self.owners.len() == addresses && since.elapsed() > CALM;
            is_calm.then_some(()).ok_or(self.owners.len())
        });
        moves
    }

    /// The machine with the most addresses dies and comes back. Returns when others announced its first and its last address, in
    /// milliseconds.
    fn dies(&mut self) -> [u128; 2] {
        let macs = self
            .cluster
            .nodes
            .iter()
            .map(|node| parse(&mac(node.netns(), "eth0")).unwrap());
        let load = |own: &[u8; 6]| self.owners.values().filter(|mac| *mac == own).count();
        let (victim, own) = macs.enumerate().max_by_key(|(_, own)| load(own)).unwrap();
        let (lost, host) = (load(&own), self.cluster.nodes[victim].host.clone());
        let (died, mut times) = (Instant::now(), Vec::new());
        self.cluster.lan.unplug(&host);
        self.process(victim).kill();
        wait::expect("others announce its addresses", LONG, || {
            for one in self.listener.take() {
                if self.owners.insert(one.address, one.mac) == Some(own) && one.mac != own {
                    times.push((one.at - died).as_millis());
                }
            }
            (times.len() >= lost).then_some(()).ok_or(times.len())
        });
        self.cluster.lan.replug(&host);
        // A machine that boots has no failing ARP entries. MetalLB's speaker exits if it meets one for the API server.
        host.netns.ip("neigh flush all");
        if self.speakers.is_some() {
            *self.process(victim) = metallb::speaker(&self.cluster, victim)
        } else {
            self.cluster.nodes[victim].start_agent(&self.cluster.setup)
        }
        [times[0], times[times.len() - 1]]
    }

    fn measure(&mut self, name: &str, addresses: usize) -> Value {
        self.calm(addresses);
        // The first time may still see a backlog of events and statuses.
        let pid = self.process(0).pid();
        let idle = (0..2).map(|_| {
            let before = cpu(pid);
            std::thread::sleep(IDLE);
            (cpu(pid) - before) / IDLE.as_secs_f64()
        });
        let (idle, memory) = (idle.fold(f64::MAX, f64::min), resident(pid));
        let (mut times, mut moves) = (Vec::new(), 0);
        for _ in 0..setting("FERROLB_ROUNDS", 3) {
            times.push(self.dies());
            moves += self.calm(addresses);
            for node in 0..self.cluster.nodes.len() {
                let runs = self.process(node).running();
                assert!(runs, "{name} has exited on node {}", node + 1);
            }
        }
        json!({
            "speaker": name,
            "addresses": addresses,
            "first_and_last_ms": times,
            "moves_after_returns": moves,
            "idle_percent": (idle * 1e4).round() / 100.0,
            "resident_mib": (memory * 10.0).round() / 10.0,
        })
    }
}
