//! ferrolb and kube-proxy on the same objects of one API server, in one run: how long until a new node serves, how long one changed
//! endpoint takes, memory, and an idle node. Run it with `make bench-kube-proxy`.
//!
//! The contenders run one after the other, each on a node of its own. If this kernel has no IPVS, the nodes are in a VM, which makes
//! all of them slower. Then three also run outside: kube-proxy's nftables mode and ferrolb without its proxy, which need no IPVS, and
//! ferrolb with a stand-in for IPVS ([`ferrolb_tests::simulated_ipvs`]).
//!
//! Each line is followed by its figures as JSON; `make` adds those to `target/bench/kube-proxy.jsonl`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ferrolb_tests::client::{Ask, fresh_port, http};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{AgentSetup, Node};
use ferrolb_tests::plane::Plane;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::simulated_ipvs::SimulatedIpvs;
use ferrolb_tests::usage::{cpu, cpu_of, resident, setting};
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::PostParams;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// Services that are asked to see whether all are served.
const SAMPLE: usize = 50;
/// Changes of an endpoint: so many, or as many as fit into this time.
const CHANGES: (usize, Duration) = (100, Duration::from_secs(30));
/// How long a node gets to finish what it was doing.
const REST: Duration = Duration::from_secs(10);
/// How long an idle node is watched at least.
const IDLE: Duration = Duration::from_secs(60);
/// The same for each Service, so that one of ferrolb's comparisons with the kernel is included.
const IDLE_EACH: Duration = Duration::from_millis(50);
/// How long a start may go on for each Service after all are served: ferrolb then adds their addresses to `kube-ipvs0`.
const START_EACH: Duration = Duration::from_millis(10);
/// How long a contender may take to serve all.
const PATIENCE: Duration = Duration::from_secs(900);
/// How often a start without traffic is timed.
const STARTS: usize = 7;

fn main() {
    let services = setting("FERROLB_SERVICES", 1_000);
    let only = std::env::var("FERROLB_ONLY").unwrap_or_default();
    let has_ipvs = Path::new("/proc/net/ip_vs").exists();
    let can_run = |contender: &str| contender.ends_with("nftables") || has_ipvs;
    let is_chosen = |contender: &str| only.split(',').any(|word| contender.contains(word));
    let contenders = ["ferrolb", "kube-proxy nftables", "kube-proxy ipvs"];
    let contenders: Vec<&str> = contenders
        .into_iter()
        .filter(|c| can_run(c) && is_chosen(c))
        .collect();
    if contenders.is_empty() && !is_chosen("ferrolb") {
        return;
    }
    let plane = Arc::new(Plane::connect_or_start());
    let mut cluster = Cluster::on_api(plane, "ipvs");
    cluster.admit_kube_proxy();
    let pods = ["old", "new"].map(|name| {
        let mut pod = cluster.nodes[0].pod(name);
        pod.serve(cluster.folder(), &[8000], &[], &[]);
        pod
    });
    println!(
        "{}: creating {services} Services with 2 endpoints each",
        place()
    );
    let addresses = create(&cluster, &pods, services);
    if is_chosen("ferrolb") {
        let (listed, idle) = without_proxy(&mut cluster);
        println!(
            "ferrolb without its proxy: has all objects after {listed:.2} s (median of {STARTS}), and idles at {:.2} %",
            idle * 100.0
        );
        let figures = json!({
            "proxy": "none", "in": place(), "services": services, "listed_s": listed, "idle_cores": idle,
        });
        println!("{figures}");
        if !has_ipvs {
            simulated(&mut cluster, services);
        }
    }
    println!(
        "{:>22} {:>14} {:>22} {:>10} {:>14}",
        "", "50 served", "endpoint, median/max", "memory", "idle processor"
    );
    for (index, contender) in contenders.into_iter().enumerate() {
        let Some(figures) = measure(&mut cluster, index, contender, &addresses, &pods) else {
            println!("{contender:>22} did not serve all within {PATIENCE:?}");
            continue;
        };
        println!(
            "{contender:>22} {:>12.2} s {:>19} ms {:>6.1} MiB {:>12.2} %",
            figures.served,
            format!("{:.0}/{:.0}", figures.median, figures.slowest),
            figures.memory,
            figures.idle * 100.0
        );
        println!("{}", line(contender, services, &figures));
    }
}

fn place() -> &'static str {
    std::env::var_os("FERROLB_VM").map_or("this kernel", |_| "the VM")
}

struct Figures {
    /// Seconds from the start of the program until every sampled Service answers.
    served: f64,
    /// Milliseconds from the request that changes an endpoint until a client reaches the new one.
    median: f64,
    slowest: f64,
    /// Resident, in MiB.
    memory: f64,
    /// The share of one processor, with the programs that it runs.
    idle: f64,
}

/// The slice of a Service with both pods. Of the first Service, whose endpoint changes, only the pod `ready` takes connections.
fn slice(index: usize, pods: &[Pod; 2], ready: usize) -> Value {
    let endpoint = |n: usize| json!({ "addresses": [pods[n].v4], "conditions": { "ready": index > 0 || n == ready } });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": format!("svc-{index}-x"), "namespace": "bench",
            "labels": { "kubernetes.io/service-name": format!("svc-{index}") },
        },
        "addressType": "IPv4",
        "ports": [{ "name": "http", "port": 8000, "protocol": "TCP" }],
        "endpoints": [endpoint(0), endpoint(1)],
    })
}

/// Creates the Services; returns their ClusterIPs.
fn create(cluster: &Cluster, pods: &[Pod; 2], services: usize) -> Vec<IpAddr> {
    let plane = &cluster.api().plane;
    plane.kubectl(&["create", "namespace", "bench"]);
    let service = |index: usize| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": format!("svc-{index}"), "namespace": "bench" },
            "spec": { "ports": [{ "name": "http", "port": 80, "targetPort": 8000 }] },
        })
    };
    let (runtime, admin) = plane.administrator();
    let all: Api<Service> = Api::namespaced(admin.clone(), "bench");
    let slices: Api<EndpointSlice> = Api::namespaced(admin, "bench");
    let create = async |index| {
        let how = PostParams::default();
        let slice = serde_json::from_value(slice(index, pods, 0)).unwrap();
        slices.create(&how, &slice).await.unwrap();
        let service = serde_json::from_value(service(index)).unwrap();
        let created = all.create(&how, &service).await.unwrap();
        created
            .spec
            .unwrap()
            .cluster_ip
            .unwrap()
            .parse::<IpAddr>()
            .unwrap()
    };
    let created = stream::iter(0..services).map(&create);
    runtime.block_on(created.buffered(8).collect())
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

/// A node without a proxy: seconds from its start until it has all lists, and its share of a processor while nothing changes.
fn without_proxy(cluster: &mut Cluster) -> (f64, f64) {
    let mut setup = cluster.setup.clone();
    setup.proxy = "none".to_owned();
    let node = &mut cluster.nodes[0];
    let mut times = [(); STARTS].map(|()| start(node, &setup, "lists are complete"));
    let idle = idle(node.agent().unwrap().pid(), IDLE);
    node.drop_agent();
    times.sort_by(f64::total_cmp);
    (times[STARTS / 2], idle)
}

/// Starts a node anew. Returns the seconds until its log has these words.
fn start(node: &mut Node, setup: &AgentSetup, words: &str) -> f64 {
    node.drop_agent();
    // The log would have the line of the previous start.
    _ = std::fs::remove_file(setup.folder.join(format!("{}.log", node.name)));
    let began = Instant::now();
    node.start_agent(setup);
    while !node.agent_log().contains(words) {
        let is_running = node.agent().unwrap().running();
        assert!(
            is_running && began.elapsed() < PATIENCE,
            "{}",
            node.agent_log()
        );
        std::thread::sleep(began.elapsed() / 100);
    }
    began.elapsed().as_secs_f64()
}

/// The shares of a processor in the next minute: of a node, of its speaker, and of its proxy. The last is what the node uses more than
/// another without a proxy. The speakers are left out of that, because their heartbeats vary more.
fn minute(pids: [u32; 2]) -> [f64; 3] {
    let now = || pids.map(|pid| [cpu(pid), cpu_of(pid, "speaker")]);
    let (before, began) = (now(), Instant::now());
    std::thread::sleep(IDLE);
    let (after, within) = (now(), began.elapsed().as_secs_f64());
    let share = |of: usize| [0, 1].map(|part| (after[of][part] - before[of][part]) / within);
    let ([whole, speaker], [other, its_speaker]) = (share(0), share(1));
    [whole, speaker, whole - speaker - (other - its_speaker)]
}

/// A whole node with a stand-in for IPVS: starts on an empty kernel, and then rest.
fn simulated(cluster: &mut Cluster, services: usize) {
    let (mut setup, mut plain) = (cluster.setup.clone(), cluster.setup.clone());
    plain.proxy = "none".to_owned();
    let [_, other, node] = &mut cluster.nodes[..] else {
        panic!("the cluster has three nodes");
    };
    let ipvs = SimulatedIpvs::start(node.netns(), &mut setup);
    let mut times = [(); STARTS].map(|()| {
        node.drop_agent();
        ipvs.clear();
        // The kernel frees in the background what was removed.
        std::thread::sleep(REST / 5);
        let took = start(node, &setup, "first pass is complete");
        // The API server has a Service of its own.
        assert_eq!(ipvs.servers(), (services + 1, 2 * services + 1));
        assert!(node.agent_log().contains(r#""incomplete_services":0,"#));
        took
    });
    times.sort_by(f64::total_cmp);
    let (fastest, median, slowest) = (times[0], times[STARTS / 2], times[STARTS - 1]);
    println!(
        "ferrolb with simulated IPVS: has programmed all after {median:.2} s (median of {STARTS}, {fastest:.2} to {slowest:.2} s)"
    );
    start(other, &plain, "lists are complete");
    let [period, starting] = [IDLE_EACH, START_EACH].map(|each| each * services as u32);
    std::thread::sleep(starting + REST);
    let pids = [&mut *node, &mut *other].map(|node| node.agent().unwrap().pid());
    let written = ipvs.writes();
    let count = period.div_duration_f64(IDLE).ceil() as usize;
    let minutes: Vec<[f64; 3]> = (0..count).map(|_| minute(pids)).collect();
    assert_eq!(ipvs.writes(), written, "an idle node changes nothing");
    let mean = |part: usize| minutes.iter().map(|shares| shares[part]).sum::<f64>() / count as f64;
    let ([whole, speaker, proxy], memory) = ([0, 1, 2].map(mean), resident(pids[0]));
    let each: Vec<f64> = minutes.iter().map(|[.., proxy]| proxy * 100.0).collect();
    println!(
        "ferrolb with simulated IPVS: has {memory:.1} MiB, and idles at {:.3} %: {:.3} % the speaker with one other member, {:.3} % the \
         proxy (by minute: {each:.3?})",
        whole * 100.0,
        speaker * 100.0,
        proxy * 100.0,
    );
    let figures = json!({
        "proxy": "ferrolb, simulated IPVS", "in": place(), "services": services, "programmed_s": times, "memory_mib": memory,
        "idle_cores": whole, "idle_proxy_cores": proxy, "idle_speaker_cores": speaker,
    });
    println!("{figures}");
    node.drop_agent();
    other.drop_agent();
}

/// The share of a processor that a process uses within this time, once it has come to rest.
fn idle(pid: u32, within: Duration) -> f64 {
    std::thread::sleep(REST);
    let (before, start) = (spent(pid), Instant::now());
    std::thread::sleep(within);
    (spent(pid) - before) / start.elapsed().as_secs_f64()
}

fn measure(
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
            if began.elapsed() > PATIENCE {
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
    let [period, starting] = match kube_proxy {
        Some(_) => [Duration::ZERO; 2],
        None => [IDLE_EACH, START_EACH].map(|each| each * addresses.len() as u32),
    };
    std::thread::sleep(starting.saturating_sub(began.elapsed()));
    let idle = idle(pid, IDLE.max(period));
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
fn line(contender: &str, services: usize, figures: &Figures) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    json!({
        "time": now.as_secs(), "proxy": contender, "in": place(), "services": services, "served_s": figures.served,
        "endpoint_ms": { "median": figures.median, "max": figures.slowest },
        "memory_mib": figures.memory, "idle_cores": figures.idle,
    })
}
