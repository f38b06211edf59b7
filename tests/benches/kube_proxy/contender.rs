//! One proxy on a node of its own, as its clients see it.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ferrolb_tests::client::{Ask, fresh_port, http};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::usage::{cpu, resident};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::PostParams;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::objects::slice;
use crate::{IDLE, REST, START_EACH, START_TIMEOUT, place};

/// Services that are asked to see whether all are served.
const SAMPLE: usize = 50;
/// Changes of an endpoint: so many, or as many as fit into this time.
const CHANGES: (usize, Duration) = (100, Duration::from_secs(30));

pub(crate) struct Figures {
    /// Seconds from the start of the program until every sampled Service answers.
    pub(crate) served: f64,
    /// Milliseconds from the request that changes an endpoint until a client reaches the new one.
    pub(crate) median: f64,
    pub(crate) slowest: f64,
    /// Resident, in MiB.
    pub(crate) memory: f64,
    /// The share of one processor, with the programs that it runs.
    pub(crate) idle: f64,
}

/// The pod that answers, if one does.
fn asked(netns: &Netns, address: IpAddr) -> Option<String> {
    let ask = Ask {
        source_port: fresh_port(),
        timeout: Duration::from_millis(500),
        ..Ask::default()
    };
    let answer = netns.run(move || http(SocketAddr::new(address, 80), ask));
    answer.ok().map(|answer| answer.pod)
}

/// The share of a processor that a process uses within this time, once it has come to rest.
pub(crate) fn idle(pid: u32, within: Duration) -> f64 {
    std::thread::sleep(REST);
    let (before, start) = (spent(pid), Instant::now());
    std::thread::sleep(within);
    (spent(pid) - before) / start.elapsed().as_secs_f64()
}

pub(crate) fn measure(
    cluster: &mut Cluster,
    index: usize,
    contender: &str,
    addresses: &[IpAddr],
    pods: &[Pod; 2],
) -> Option<Figures> {
    let netns = cluster.nodes[index].netns().clone();
    let began = Instant::now();
    let mut kube_proxy = match contender.strip_prefix("kube-proxy ") {
        Some(mode) => Some(cluster.start_kube_proxy(index, mode)),
        None => {
            let setup = cluster.setup.clone();
            cluster.nodes[index].start_agent(&setup);
            None
        }
    };
    let step = (addresses.len() / SAMPLE).max(1);
    for address in addresses.iter().step_by(step) {
        while asked(&netns, *address).is_none() {
            if began.elapsed() > START_TIMEOUT {
                cluster.nodes[index].drop_agent();
                return None;
            }
            // Asking all the time would take the processor from the contender.
            std::thread::sleep(began.elapsed() / 50);
        }
    }
    let served = began.elapsed().as_secs_f64();
    let pid = match &kube_proxy {
        Some(process) => process.pid(),
        None => cluster.nodes[index].agent().unwrap().pid(),
    };
    let mut times = Vec::new();
    let address = addresses[0];
    let (runtime, admin) = cluster.api().plane.administrator();
    let slices: Api<EndpointSlice> = Api::namespaced(admin, "bench");
    let changing = Instant::now();
    for change in 0..CHANGES.0 {
        // After an even number of changes, the next contender finds the slice as this one did.
        if change % 2 == 0 && changing.elapsed() > CHANGES.1 {
            break;
        }
        let ready = (change + 1) % 2;
        let pod = &pods[ready];
        let body: EndpointSlice = serde_json::from_value(slice(0, pods, ready)).unwrap();
        let slices = slices.clone();
        let sent = Instant::now();
        let put = runtime.spawn(async move {
            let how = PostParams::default();
            slices.replace("svc-0-x", &how, &body).await.map(drop)
        });
        while asked(&netns, address).as_deref() != Some(pod.name.as_str()) {
            assert!(
                sent.elapsed() < Duration::from_secs(120),
                "{contender} does not follow a change"
            );
            std::thread::sleep(sent.elapsed() / 20);
        }
        times.push(sent.elapsed().as_secs_f64() * 1e3);
        runtime.block_on(put).unwrap().unwrap();
        // kube-proxy's minSyncPeriod is not what is measured.
        let pause = if kube_proxy.is_some() { 1000 } else { 200 };
        std::thread::sleep(Duration::from_millis(pause));
    }
    times.sort_by(f64::total_cmp);
    let starting = match kube_proxy {
        Some(_) => Duration::ZERO,
        None => START_EACH * addresses.len() as u32,
    };
    std::thread::sleep(starting.saturating_sub(began.elapsed()));
    let idle = idle(pid, IDLE);
    let memory = resident(pid);
    match &mut kube_proxy {
        Some(process) => process.stop(Duration::from_secs(20)),
        None => {
            let agent = cluster.nodes[index].agent().unwrap();
            agent.signal(Signal::SIGTERM);
            agent.wait(Duration::from_secs(20)).expect("it ends")
        }
    };
    Some(Figures {
        served,
        median: times[times.len() / 2],
        slowest: times[times.len() - 1],
        memory,
        idle,
    })
}

/// Processor time of a process and of the programs that it ran, in seconds (proc(5), stat; ticks of 10 ms).
fn spent(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(13);
    let ticks: f64 = fields.take(2).map(|n| n.parse::<f64>().unwrap()).sum();
    cpu(pid) + ticks / 100.0
}

/// The figures for the history.
pub(crate) fn line(contender: &str, services: usize, figures: &Figures) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    json!({
        "time": now.as_secs(), "proxy": contender, "in": place(), "services": services, "served_s": figures.served,
        "endpoint_ms": { "median": figures.median, "max": figures.slowest },
        "memory_mib": figures.memory, "idle_cores": figures.idle,
    })
}
