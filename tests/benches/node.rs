//! What a whole node costs: memory, an idle minute, one change, one status, and how late its speaker ever is while a first list of
//! Services comes in on a busy machine.
//!
//! It runs the program that is shipped, with a folder of manifests, in a network namespace of its own. Run it as root with `make
//! bench-node`. The proxy runs too if the kernel has IPVS, as that of `lab run` has.
//!
//! Each line is followed by its figures as JSON; `make` adds those to `target/bench/node.jsonl`.
//!
//! The last column is the machine's own share of that lateness: what a thread sees that has the speaker's priority and only sleeps. A
//! virtual machine whose host gives it no processor for 100 ms delays both.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]
#![allow(unsafe_code)] // sched_setscheduler(2) has no safe wrapper.

use std::fmt::Write as _;
use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::{TempDir, ferrolb};
use ferrolb_tests::usage::{cpu, resident};
use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Deserialize;
use serde_json::{Value, json};

/// Services that ask for a pool that is not there, for ever.
const PENDING: usize = 10;
/// A newly elected member looks for deleted Services after 10 s.
const REST: Duration = Duration::from_secs(12);
/// Services in one file.
const TOGETHER: usize = 500;

/// What is read of a node's status.
#[derive(Deserialize)]
struct NodeStatus {
    settled: bool,
    speaker: Value,
    services: Vec<ServiceStatus>,
}

#[derive(Deserialize)]
struct ServiceStatus {
    state: String,
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    let sizes = match std::env::args().nth(1).and_then(|n| n.parse().ok()) {
        Some(one) => vec![one],
        None => vec![1_000, 10_000],
    };
    println!("proxy: {}", proxy());
    println!(
        "{:>8} {:>12} {:>8} {:>19} {:>19} {:>12} {:>18} {:>14}",
        "services",
        "resident",
        "idle",
        "one endpoint",
        "one Service",
        "one status",
        "latest heartbeat",
        "the machine's"
    );
    println!("{:>50} {:>19}", "whole/its loop", "whole/its loop");
    for services in sizes {
        measure(services);
    }
}

/// IPVS where the kernel has it.
fn proxy() -> &'static str {
    if Need::IpVs.met() { "ipvs" } else { "none" }
}

/// One node in a process of its own, so that its memory is its own.
fn measure(services: usize) {
    let folder = TempDir::new("bench");
    let at = folder.path();
    std::fs::create_dir_all(at.join("manifests")).unwrap();
    write(at, "pool.yaml", &pool());
    // The other end of the cable has a namespace of its own: the node must not hear itself.
    let (netns, lan) = (Netns::new("bench"), Netns::new("lan"));
    netns.ip(&format!(
        "link set lo up\nlink add eth0 type veth peer name lan0 netns {}\naddr add 172.16.0.1/12 dev eth0\nlink set eth0 up\n",
        lan.tid()
    ));
    lan.ip("link set lan0 up\n");
    let start = || {
        let mut node = node(at);
        Running(netns.run(move || node.spawn().unwrap()))
    };
    let mut running = start();
    let mut figures = report(at, &mut running.0, services);
    drop(running);
    let busy = Busy::start();
    let mut again = start();
    wait(&mut again.0, "every Service to serve again", || {
        status(at).is_some_and(|s| serving(&s) >= services)
    });
    let [latest, machine] = busy.end(at);
    std::thread::sleep(REST);
    let resident = resident(again.0.id());
    println!(
        "{services:>8} {resident:>8.1} MiB after a restart {latest:>61.1} ms {machine:>11.1} ms"
    );
    figures["restarted_latest_heartbeat_ms"] = json!(latest);
    figures["restarted_mib"] = json!(resident);
    println!("{figures}");
}

/// How many Services are served.
fn serving(status: &NodeStatus) -> usize {
    let all = status.services.iter();
    all.filter(|s| s.state == "Serving").count()
}

/// A node that ends with this, also where the measurement fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let pid = Pid::from_raw(self.0.id().try_into().unwrap());
        // One that ended by itself is waited for already.
        if matches!(self.0.try_wait(), Ok(None)) && kill(pid, Signal::SIGTERM).is_ok() {
            let _ = self.0.wait();
        }
    }
}

fn node(at: &Path) -> Command {
    let mut node = Command::new(ferrolb());
    node.args(["node", "--node-name", "bench", "--node-ip", "172.16.0.1"])
        .args(["--manifests", "manifests", "--state", "state"])
        .args(["--socket", "sock", "--proxy", proxy()])
        .current_dir(at)
        .stderr(std::fs::File::create(at.join("log")).unwrap());
    node
}

/// Prints a line of the table, and returns its figures.
fn report(at: &Path, node: &mut Child, services: usize) -> Value {
    let child = node.id();
    wait(node, "the node to settle", || {
        status(at).is_some_and(|s| s.settled)
    });
    // The first list, on two busy processors.
    let busy = Busy::start();
    for first in (0..services).step_by(TOGETHER) {
        let mut text = String::new();
        for index in first..(first + TOGETHER).min(services) {
            text.push_str(&service(index, ""));
            text.push_str(&slice(index, 2));
        }
        write(at, &format!("services-{first:05}.yaml"), &text);
    }
    let mut text = String::new();
    for index in services..services + PENDING {
        text.push_str(&service(
            index,
            "  annotations: {metallb.io/address-pool: not-there}\n",
        ));
    }
    write(at, "pending.yaml", &text);
    wait(node, "every Service to serve", || {
        status(at).is_some_and(|s| serving(&s) >= services)
    });
    let [latest, machine] = busy.end(at);
    std::thread::sleep(REST);
    let idle_for = Duration::from_secs(60);
    let before = [cpu(child), main_thread(child)];
    std::thread::sleep(idle_for);
    let share = |after: f64, before| (after - before) / idle_for.as_secs_f64();
    let idle = share(cpu(child), before[0]);
    let idle_loop = share(main_thread(child), before[1]);
    // At rest: what the first list left unused is given back by now.
    let resident = resident(child);
    // One endpoint comes and goes; the file is one of its own.
    const CHANGES: u32 = 20;
    let extra = |endpoints| service(services + PENDING, "") + &slice(services + PENDING, endpoints);
    write(at, "one.yaml", &extra(2));
    std::thread::sleep(Duration::from_secs(2));
    let each = |text: &mut dyn FnMut(usize) -> String| -> [f64; 2] {
        let (before, own, began) = (cpu(child), main_thread(child), Instant::now());
        for n in 0..CHANGES {
            write(at, "one.yaml", &text(n as usize));
            std::thread::sleep(Duration::from_millis(500));
        }
        // Without what the same time costs when nothing happens. Less than nothing: the machine was too restless to measure it.
        let took = began.elapsed().as_secs_f64();
        let spent = cpu(child) - before - idle * took;
        let own = main_thread(child) - own - idle_loop * took;
        [spent, own].map(|s| s * 1e3 / f64::from(CHANGES))
    };
    let shown = |[spent, own]: [f64; 2]| format!("{spent:.1}/{own:.2} ms");
    let endpoint = each(&mut |n| extra(2 + n % 2));
    // One more Service each time: it gets its addresses, and they are announced.
    let mut all = extra(2);
    let new = each(&mut |n| {
        let index = services + PENDING + 1 + n;
        all.push_str(&(service(index, "") + &slice(index, 2)));
        all.clone()
    });
    const ASKED: u32 = 10;
    let before = cpu(child);
    for _ in 0..ASKED {
        status(at).unwrap();
    }
    let asked = (cpu(child) - before) / f64::from(ASKED);
    println!(
        "{services:>8} {:>8.1} MiB {:>6.2} % {:>19} {:>19} {:>9.1} ms {:>15.1} ms {:>11.1} ms",
        resident,
        idle * 100.0,
        shown(endpoint),
        shown(new),
        asked * 1e3,
        latest,
        machine,
    );
    json!({
        "services": services,
        "proxy": proxy(),
        "resident_mib": resident,
        "idle_percent": idle * 100.0,
        "one_endpoint_ms": endpoint,
        "one_service_ms": new,
        "one_status_ms": asked * 1e3,
        "latest_heartbeat_ms": latest,
        "latest_of_the_machine_ms": machine,
    })
}

/// Two processors that are kept busy.
struct Busy {
    on: Arc<AtomicBool>,
    sleeper: JoinHandle<Duration>,
}

impl Busy {
    fn start() -> Self {
        let on = Arc::new(AtomicBool::new(true));
        let [first, second, third] = [(); 3].map(|()| Arc::clone(&on));
        for on in [first, second] {
            std::thread::spawn(move || while on.load(Ordering::Relaxed) {});
        }
        let sleeper = std::thread::spawn(move || oversleeps(&third));
        Self { on, sleeper }
    }

    /// Returns how late the speaker ever was, and the machine itself; milliseconds.
    fn end(self, at: &Path) -> [f64; 2] {
        self.on.store(false, Ordering::Relaxed);
        let latest = status(at).unwrap().speaker["latest"].as_f64().unwrap();
        [
            latest / 1e3,
            self.sleeper.join().unwrap().as_secs_f64() * 1e3,
        ]
    }
}

/// How late a thread with the speaker's priority ever wakes up, as long as the machine is busy.
fn oversleeps(busy: &AtomicBool) -> Duration {
    const NAP: Duration = Duration::from_millis(5);
    let param = libc::sched_param { sched_priority: 1 };
    // SAFETY: the kernel reads `param` during the call and keeps no reference. Thread 0 is the calling thread.
    let set = unsafe { libc::sched_setscheduler(0, libc::SCHED_RR, &param) };
    assert_eq!(set, 0, "real-time priority: run as root");
    let mut latest = Duration::ZERO;
    while busy.load(Ordering::Relaxed) {
        let began = Instant::now();
        std::thread::sleep(NAP);
        latest = latest.max(began.elapsed().saturating_sub(NAP));
    }
    latest
}

fn status(at: &Path) -> Option<NodeStatus> {
    let mut text = String::new();
    let mut stream = UnixStream::connect(at.join("sock")).ok()?;
    stream.read_to_string(&mut text).ok()?;
    serde_json::from_str(&text).ok()
}

fn wait(node: &mut Child, what: &str, mut done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !done() {
        let ended = node.try_wait().unwrap();
        assert_eq!(ended, None, "waiting for {what}");
        assert!(
            began.elapsed() < Duration::from_secs(900),
            "waiting for {what}"
        );
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Processor time of the thread on which the node's loop runs (proc(5), schedstat); seconds. Not a number if the kernel does not count
/// it, as that of User Mode Linux does not.
fn main_thread(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/task/{process}/schedstat"));
    let nanoseconds = stat
        .ok()
        .and_then(|stat| stat.split(' ').next()?.parse::<f64>().ok());
    nanoseconds.map_or(f64::NAN, |time| time / 1e9)
}

/// As a whole or not at all, as an editor does it.
fn write(at: &Path, name: &str, text: &str) {
    let draft = at.join("draft");
    std::fs::write(&draft, text).unwrap();
    std::fs::rename(draft, at.join("manifests").join(name)).unwrap();
}

fn pool() -> String {
    "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: lan, namespace: metallb-system}\n\
     spec: {addresses: [172.17.0.0-172.17.255.255]}\n---\n\
     apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: lan, namespace: metallb-system}\n"
        .to_owned()
}

fn service(index: usize, annotations: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Service\nmetadata:\n  name: svc-{index}\n  namespace: bench\n{annotations}spec:\n  type: LoadBalancer\n  \
         selector: {{app: app-{index}}}\n  ports: [{{name: http, port: 80, targetPort: 8080}}]\n"
    )
}

fn slice(index: usize, endpoints: usize) -> String {
    let mut text = format!(
        "---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata:\n  name: svc-{index}-x\n  namespace: bench\n  \
         labels: {{kubernetes.io/service-name: svc-{index}}}\naddressType: IPv4\nports: [{{name: http, port: 8080, protocol: TCP}}]\nendpoints:\n"
    );
    for n in 0..endpoints {
        let ip = std::net::Ipv4Addr::from_bits(0x0af4_0000 + u32::try_from(index * 4 + n).unwrap());
        writeln!(
            text,
            "- {{addresses: [{ip}], nodeName: bench, conditions: {{ready: true}}}}"
        )
        .unwrap();
    }
    text
}
