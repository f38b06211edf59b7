//! How long new connections fail when one of three nodes dies, which has one of the Services' three endpoints. A client outside and a pod
//! each open 200 connections of TCP and 200 flows of UDP a second. `make bench-outage` runs it. With reused source ports the UDP flows go
//! to port 53, because on any other port they would continue established streams, which stay until the node is Down.
//!
//! `FERROLB_DEATHS` is the number of deaths, in all ways in turn. In every second round the node announces the address.
//! `FERROLB_SERVICES` more Services have the same endpoints. Afterwards agents fail while their nodes go on, and the processors are
//! overloaded for `FERROLB_OVERLOAD` seconds. Neither may cost a connection or an endpoint. At last, `FERROLB_PEER_DEATHS` nodes die
//! under MetalLB and kube-proxy. `FERROLB_FORWARDING` is `nat` or `direct`, and `FERROLB_PORTS` is `reused` or `fresh`.
//! `FERROLB_FAULTS=0` leaves out the failing agents and the overload. `FERROLB_BUSY=1` overloads the CPUs during each node failure.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_tests::attempts::{Attempts, Ports, Transport};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::{PORT, Site, V4, V6, documents, service, slice};
use ferrolb_tests::pod::Pod;
use ferrolb_tests::usage::setting;
use ferrolb_tests::wait;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

mod clients;
mod peers;

use clients::{CALM, PACE, SOON, ports};

/// What an agent logs when it leaves out a node, and when it takes it back.
const LEFT_OUT: &str = "its endpoints are excluded";
const TAKEN_BACK: &str = "no longer excluded";
const VICTIM: usize = 2;
const DNS: SocketAddr = SocketAddr::new(V4.ip(), 53);

const DEATHS: [&str; 4] = ["link down", "cable cut", "machine gone", "machine freezes"];

struct Bench {
    /// Of the client and of the pod, TCP and then UDP.
    attempts: [Attempts; 4],
    _asker: Pod,
    site: Site,
}

impl Bench {
    fn start(services: usize) -> Self {
        let mut site = Site::new(&[1, 1, 1]);
        site.forwarding = match std::env::var("FERROLB_FORWARDING").as_deref() {
            Ok("nat") | Err(_) => "nat",
            Ok("direct") => "direct",
            Ok(other) => panic!("FERROLB_FORWARDING must be nat or direct, not {other}"),
        };
        let more = (0..services).flat_map(|n| {
            let name = format!("more-{n}");
            let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"ports": [{"port": PORT}]}});
            [service, slice(&name, "TCP", false, &site.endpoints)]
        });
        for (n, part) in Vec::from_iter(more).chunks(1000).enumerate() {
            site.manifests
                .write(&format!("more-{n}.yaml"), &documents(part));
        }
        let mut dns = service("udp-dns", "UDP", &[V4.ip(), V6.ip()], site.forwarding);
        dns["spec"]["ports"][0]["port"] = json!(DNS.port());
        let [v4, v6] = [false, true].map(|is_v6| slice("udp-dns", "UDP", is_v6, &site.endpoints));
        site.manifests.write("dns.yaml", &documents(&[dns, v4, v6]));
        site.start();
        // An earlier attempt would leave an untranslated entry in conntrack, and its port would fail again during some death.
        wait::until("the pod's node has the Service", SOON, || {
            let addresses = Datapath::current().shown_addresses(site.nodes[0].netns());
            addresses.contains(&V4.ip().to_string())
        });
        let asker = site.nodes[0].pod("asker");
        let udp = if ports() == Ports::Reused { DNS } else { V4 };
        let attempts = [
            (&site.client.netns, V4, Transport::Tcp),
            (&asker.netns, V4, Transport::Tcp),
            (&site.client.netns, udp, Transport::Udp),
            (&asker.netns, udp, Transport::Udp),
        ];
        let attempts = attempts
            .map(|(from, to, transport)| Attempts::start_from(from, ports(), to, transport, PACE));
        let bench = Self {
            attempts,
            _asker: asker,
            site,
        };
        bench.calm();
        bench
    }

    /// Waits until no attempt fails any more.
    fn calm(&self) {
        wait::until("no attempt fails", SOON, || {
            let began = Instant::now();
            std::thread::sleep(CALM);
            self.failed_since(began).iter().all(Vec::is_empty)
        });
    }

    fn failed_since(&self, moment: Instant) -> [Vec<Instant>; 4] {
        std::thread::scope(|scope| {
            let all = self.attempts.each_ref();
            let all = all.map(|one| scope.spawn(move || one.failed_since(moment)));
            all.map(|one| one.join().unwrap())
        })
    }

    /// How often the agents that run have logged this.
    fn logged(&self, text: &str) -> usize {
        let logs = self.site.nodes.iter().map(|node| node.agent_log());
        logs.map(|log| log.matches(text).count()).sum()
    }

    fn announce_from(&self, node: usize) {
        self.site.move_to(node);
        for node in &self.site.nodes {
            node.set_drained(&self.site.setup, false).unwrap();
        }
        self.calm();
    }

    fn restart(&mut self, node: usize) {
        self.site.nodes[node].drop_agent();
        self.site.nodes[node].start_agent(&self.site.setup);
    }

    /// Returns the milliseconds from the death until the last attempt of TCP, and of UDP, that failed.
    fn dies(&mut self, death: &str) -> [u128; 2] {
        let taken_back = self.logged(TAKEN_BACK);
        let (switch, node) = (self.site.lan.netns().clone(), &mut self.site.nodes[VICTIM]);
        let port = node.host.port.clone();
        let died = Instant::now();
        match death {
            "cable cut" => switch.ip(&format!("link set {port} nomaster\n")),
            "machine freezes" => node.silence(true),
            _ => self.site.lan.unplug(&node.host),
        }
        if death.starts_with("machine") {
            node.agent().unwrap().kill();
        }
        self.calm();
        let last = self.failed_since(died).map(|all| all.into_iter().max());
        let last = last.map(|at| at.map_or(0, |at| (at - died).as_millis()));
        switch.ip(&format!("link set {port} master br0 up\n"));
        if death == "machine freezes" {
            self.site.nodes[VICTIM].silence(false);
        }
        if death.starts_with("machine") {
            self.restart(VICTIM);
        }
        wait::until("it is back", SOON, || {
            self.logged(TAKEN_BACK) >= taken_back + 2
        });
        [last[0].max(last[1]), last[2].max(last[3])]
    }

    /// Prints what a fault costs that leaves all nodes serving. The first node announces.
    fn survives(&mut self, what: &str, fault: impl FnOnce(&mut Self)) {
        self.announce_from(0);
        let (began, left_out) = (Instant::now(), self.logged(LEFT_OUT));
        fault(self);
        self.calm();
        let failed = self.failed_since(began).concat().len();
        let left_out = self.logged(LEFT_OUT).saturating_sub(left_out);
        println!("{what}: {failed} connections failed, and {left_out} times a node was left out");
        record(
            json!({ "fault": what, "forwarding": self.site.forwarding, "failed": failed, "left_out": left_out }),
        );
    }
}

/// Prints figures as a line for the history, with the conditions of this run.
fn record(mut figures: Value) {
    let source_ports = match ports() {
        Ports::Reused => "reused",
        Ports::Fresh => "fresh",
    };
    figures["ports"] = json!(source_ports);
    figures["proxy"] = json!(Datapath::current().name());
    println!("{figures}");
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (deaths, services) = (
        setting("FERROLB_DEATHS", 30),
        setting("FERROLB_SERVICES", 0),
    );
    let is_overloaded = setting("FERROLB_BUSY", 0) > 0;
    let mut bench = Bench::start(services);
    let mut times = Vec::new();
    for (round, death) in DEATHS.into_iter().cycle().take(deaths).enumerate() {
        let announces = round / DEATHS.len() % 2 == 1;
        bench.announce_from(if announces { VICTIM } else { 0 });
        let [tcp, udp] = if is_overloaded {
            overloaded(|| bench.dies(death))
        } else {
            bench.dies(death)
        };
        let role = if announces {
            "the announcer"
        } else {
            "another node"
        };
        println!("{death:>16}, {role:>13}: TCP {tcp} ms, UDP {udp} ms");
        times.push(tcp.max(udp));
    }
    times.sort_unstable();
    if let Some(longest) = times.last() {
        let median = times[times.len() / 2];
        println!(
            "until the last failed connection, with {services} more Services: median {median} ms, longest of {deaths} {longest} ms"
        );
        record(
            json!({ "forwarding": bench.site.forwarding, "services": services, "overloaded": is_overloaded, "deaths_ms": times }),
        );
    }
    if setting("FERROLB_FAULTS", 1) > 0 {
        faults(&mut bench);
    }
    drop(bench);
    let rounds = 0..setting("FERROLB_PEER_DEATHS", 2);
    let times = Vec::from_iter(rounds.map(|round| peers::outage(round % 2 == 1)));
    if !times.is_empty() {
        record(json!({ "peers": "MetalLB and kube-proxy", "deaths_ms": times }));
    }
}

/// Faults that leave all nodes serving.
fn faults(bench: &mut Bench) {
    let lasts = Duration::from_secs(4);
    bench.survives("an agent is killed", |bench| {
        bench.site.nodes[VICTIM].agent().unwrap().kill();
        std::thread::sleep(lasts);
        bench.restart(VICTIM);
    });
    bench.survives("an agent hangs", |bench| {
        for signal in [Signal::SIGSTOP, Signal::SIGCONT] {
            bench.site.nodes[VICTIM].agent().unwrap().signal(signal);
            std::thread::sleep(lasts);
        }
    });
    bench.survives("an agent restarts", |bench| bench.restart(VICTIM));
    bench.survives("all agents restart", |bench| {
        (0..3).for_each(|node| bench.restart(node))
    });
    bench.survives("the members' port is blocked", |bench| {
        let node = bench.site.nodes[VICTIM].netns();
        let drop = "udp dport 7947 drop";
        node.nft(&format!("table ip port {{ chain in {{ type filter hook input priority 0; {drop}; }}; chain out {{ type filter hook output priority 0; {drop}; }}; }}"));
        std::thread::sleep(lasts);
        node.nft("delete table ip port");
    });
    let seconds = setting("FERROLB_OVERLOAD", 20);
    bench.survives(
        &format!("two busy threads for each processor for {seconds} s"),
        |_| overloaded(|| std::thread::sleep(Duration::from_secs(seconds as u64))),
    );
}

/// Runs `work` alongside two busy threads per CPU.
fn overloaded<T>(work: impl FnOnce() -> T) -> T {
    let running = Arc::new(());
    for _ in 0..2 * std::thread::available_parallelism().unwrap().get() {
        let running = Arc::downgrade(&running);
        std::thread::spawn(move || {
            while running.strong_count() > 0 {
                std::hint::spin_loop();
            }
        });
    }
    work()
}
