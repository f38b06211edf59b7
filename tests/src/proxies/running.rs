//! A contender on a new node. Each in its turn takes the place of the cluster's last node, so all start alike, on an empty kernel.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::contender::Contender;
use super::objects::PORT;
use super::record;
use crate::client::{Ask, connect, fresh_port};
use crate::cluster::{Cluster, NODES};
use crate::netns::Netns;
use crate::node::{Node, PodLinks};
use crate::process::Process;
use crate::wait;

/// Services that are asked to see whether all are served.
const SAMPLE: usize = 50;
const LAST: usize = NODES as usize - 1;

/// Replaces the last node of the cluster by a new one, and returns the old one, which is off the LAN.
pub fn replace_node(cluster: &mut Cluster) -> Node {
    cluster.lan.unplug(&cluster.nodes[LAST].host);
    let node = Node::new(&mut cluster.lan, NODES, PodLinks::Routed);
    node.routes_to(&cluster.nodes.iter().collect::<Vec<_>>());
    // A new link may take a second, which must not count as part of a start.
    let server = cluster.api().relay.address();
    wait::expect("a new node is on the LAN", Duration::from_secs(10), || {
        node.netns().run(move || connect(server, Ask::default()))
    });
    std::mem::replace(&mut cluster.nodes[LAST], node)
}

/// The node on which the next contender starts.
pub fn node(cluster: &mut Cluster) -> &mut Node {
    &mut cluster.nodes[LAST]
}

/// A contender that has been started.
pub struct Running {
    contender: Contender,
    pid: u32,
    began: Instant,
    /// ferrolb's process belongs to its node.
    kube_proxy: Option<Process>,
}

impl Running {
    /// Starts the contender on the last node, and does not wait until it serves.
    pub fn start(cluster: &mut Cluster, contender: Contender) -> Self {
        let (pid, kube_proxy) = match contender {
            Contender::KubeProxy(mode) => {
                let process = cluster.start_kube_proxy(LAST, mode.name());
                (process.pid(), Some(process))
            }
            Contender::Ferrolb(datapath) => {
                let mut setup = cluster.setup.clone();
                let node = node(cluster);
                setup.proxy = datapath.name().to_owned();
                // Not the state and the socket of an earlier node of this name.
                setup.folder.push(&node.host.port);
                node.start_agent(&setup);
                (node.agent().unwrap().pid(), None)
            }
        };
        Self {
            contender,
            pid,
            began: Instant::now(),
            kube_proxy,
        }
    }

    /// The ID of its process.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// The time from the start until a client reaches a sample of these addresses. If kube-proxy takes longer than `limit`, that is
    /// printed as its result; if ferrolb does, it is a fault.
    pub fn served(
        &self,
        client: &Netns,
        addresses: &[Ipv4Addr],
        limit: Duration,
    ) -> Option<Duration> {
        let (name, services) = (self.contender.name(), addresses.len());
        for &address in addresses.iter().step_by(services.div_ceil(SAMPLE)) {
            // Asking all the time would take the processor from the contender.
            let pause = || (self.began.elapsed() / 100).max(Duration::from_millis(10));
            while !accepts(client, (address, PORT).into(), pause()) {
                assert!(stat(self.pid)[0] != "Z", "{name} has ended");
                if self.began.elapsed() > limit {
                    let text = format!("did not serve {services} Services within {limit:?}");
                    assert!(self.kube_proxy.is_some(), "{name} {text}");
                    println!("{name:>22} {text}");
                    record(name, services, json!({ "given_up_s": limit.as_secs() }));
                    return None;
                }
                std::thread::sleep(pause());
            }
        }
        Some(self.began.elapsed())
    }

    /// Stops the program and ends those that it runs. Its rules and sockets stay.
    pub fn suspend(&self) {
        let signal = |pid: u32, signal| kill(Pid::from_raw(pid.cast_signed()), signal);
        signal(self.pid(), Signal::SIGSTOP).unwrap();
        let all = std::fs::read_dir("/proc").unwrap().flatten();
        let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        for child in all.filter(|&pid| stat(pid).get(1) == Some(&self.pid.to_string())) {
            _ = signal(child, Signal::SIGKILL);
        }
    }
}

fn accepts(client: &Netns, to: SocketAddr, timeout: Duration) -> bool {
    let ask = Ask {
        source_port: fresh_port(),
        timeout,
        ..Ask::default()
    };
    client.run(move || connect(to, ask).is_ok())
}

/// The fields of a process from its state on (proc(5), stat), or none if it is gone.
pub fn stat(pid: u32) -> Vec<String> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let (_, fields) = text.rsplit_once(')').unwrap_or_default();
    fields.split_whitespace().map(str::to_owned).collect()
}
