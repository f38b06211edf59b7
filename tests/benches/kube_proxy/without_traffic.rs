//! ferrolb where it needs no IPVS: without its proxy, and with a stand-in. Its log says when a start is complete.

use std::time::Instant;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::node::{AgentSetup, Node};
use ferrolb_tests::proxies::record;
use ferrolb_tests::simulated_ipvs::SimulatedIpvs;
use ferrolb_tests::usage::{cpu, cpu_of, resident};
use serde_json::json;

use crate::times::{REST, START_EACH, idle_time, start_limit};
use crate::with_traffic::idle;

/// How often a start without traffic is timed.
const STARTS: usize = 7;

/// A node without a proxy: seconds from its start until it has all lists, and its share of a processor while nothing changes.
pub(crate) fn without_proxy(cluster: &mut Cluster, services: usize) {
    let mut setup = cluster.setup.clone();
    setup.proxy = "none".to_owned();
    let node = &mut cluster.nodes[0];
    let mut times = [(); STARTS].map(|()| start(node, &setup, "lists are complete"));
    let idle = idle(node.agent().unwrap().pid(), idle_time(services));
    node.drop_agent();
    // If all Leases said `--proxy none`, the next agent would wait for another proxy instead of taking the role.
    let lease = format!("lease/{}", node.name);
    let plane = &cluster.api().plane;
    plane.kubectl(&["-nferrolb-system", "delete", &lease]);
    times.sort_by(f64::total_cmp);
    let listed = times[STARTS / 2];
    println!(
        "ferrolb without its proxy: has all objects after {listed:.2} s (median of {STARTS}), and idles at {:.2} %",
        idle * 100.0
    );
    let figures = json!({ "listed_s": listed, "idle_cores": idle });
    record("none", services, figures);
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
            is_running && began.elapsed() < start_limit(),
            "{}",
            node.agent_log()
        );
        std::thread::sleep(began.elapsed() / 100);
    }
    began.elapsed().as_secs_f64()
}

/// The shares of a processor during the next [`idle_time`]: of a node, of its speaker, and of its proxy. The last is what the node uses more than
/// another without a proxy. The speakers are left out of that, because their heartbeats vary more.
fn idle_cores(pids: [u32; 2], services: usize) -> [f64; 3] {
    let now = || pids.map(|pid| [cpu(pid), cpu_of(pid, "speaker")]);
    let (before, began) = (now(), Instant::now());
    std::thread::sleep(idle_time(services));
    let (after, within) = (now(), began.elapsed().as_secs_f64());
    let share = |of: usize| [0, 1].map(|part| (after[of][part] - before[of][part]) / within);
    let ([whole, speaker], [other, its_speaker]) = (share(0), share(1));
    [whole, speaker, whole - speaker - (other - its_speaker)]
}

/// A whole node with a stand-in for IPVS: starts on an empty kernel, and then rest.
pub(crate) fn simulated(cluster: &mut Cluster, services: usize) {
    let (mut setup, mut plain) = (cluster.setup.clone(), cluster.setup.clone());
    plain.proxy = "none".to_owned();
    let [_, other, node] = &mut cluster.nodes[..] else {
        panic!("the cluster has three nodes");
    };
    // The stand-in needs a new folder for its sysctls.
    setup.folder.push(&node.host.port);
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
    std::thread::sleep(START_EACH * services as u32 + REST);
    let pids = [&mut *node, &mut *other].map(|node| node.agent().unwrap().pid());
    let written = ipvs.writes();
    let [whole, speaker, proxy] = idle_cores(pids, services);
    assert_eq!(ipvs.writes(), written, "an idle node changes nothing");
    let memory = resident(pids[0]);
    println!(
        "ferrolb with simulated IPVS: has {memory:.1} MiB, and idles at {:.3} %: {:.3} % the speaker with one other member, {:.3} % the \
         proxy",
        whole * 100.0,
        speaker * 100.0,
        proxy * 100.0,
    );
    let figures = json!({
        "programmed_s": times, "memory_mib": memory,
        "idle_cores": whole, "idle_proxy_cores": proxy, "idle_speaker_cores": speaker,
    });
    record("ferrolb, simulated IPVS", services, figures);
    node.drop_agent();
    other.drop_agent();
}
