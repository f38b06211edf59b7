//! One proxy on a node of its own, as its clients see it.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use ferrolb_tests::client::{Ask, fresh_port, http};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::proxies::NAMESPACE;
use ferrolb_tests::proxies::contender::Contender;
use ferrolb_tests::proxies::objects::{self, PORT};
use ferrolb_tests::proxies::running::{Running, node};
use ferrolb_tests::usage::{cpu_with_children, resident};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::PostParams;

use crate::times::{REST, START_EACH, idle_time, start_limit};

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

/// The slice of a Service with both pods. Of the first Service, whose endpoint changes, only the pod `ready` takes connections.
pub(crate) fn slice(index: usize, pods: &[Pod; 2], ready: usize) -> EndpointSlice {
    let ready = [0, 1].map(|n| index > 0 || n == ready);
    objects::slice(index, pods.each_ref().map(|pod| pod.v4), ready)
}

/// The pod that answers, if one does.
fn asked(netns: &Netns, address: Ipv4Addr) -> Option<String> {
    let ask = Ask {
        source_port: fresh_port(),
        timeout: Duration::from_millis(500),
        ..Ask::default()
    };
    let answer = netns.run(move || http((address, PORT).into(), ask));
    answer.ok().map(|answer| answer.pod)
}

/// The share of a processor that a process uses within this time, once it has come to rest.
pub(crate) fn idle(pid: u32, within: Duration) -> f64 {
    std::thread::sleep(REST);
    let (before, start) = (cpu_with_children(pid), Instant::now());
    std::thread::sleep(within);
    (cpu_with_children(pid) - before) / start.elapsed().as_secs_f64()
}

pub(crate) fn measure(
    cluster: &mut Cluster,
    contender: Contender,
    addresses: &[Ipv4Addr],
    pods: &[Pod; 2],
) -> Option<Figures> {
    let netns = node(cluster).netns().clone();
    let (running, began) = (Running::start(cluster, contender), Instant::now());
    let served = running.served(&netns, addresses, start_limit());
    let figures = served.map(|served| {
        let times = changes(cluster, contender, pods, || asked(&netns, addresses[0]));
        if contender == Contender::Ferrolb(Datapath::Ipvs) {
            let starting = START_EACH * addresses.len() as u32;
            std::thread::sleep(starting.saturating_sub(began.elapsed()));
        }
        Figures {
            served: served.as_secs_f64(),
            median: times[times.len() / 2],
            slowest: times[times.len() - 1],
            idle: idle(running.pid(), idle_time(addresses.len())),
            memory: resident(running.pid()),
        }
    });
    running.suspend();
    node(cluster).drop_agent();
    figures
}

/// Moves the first Service from pod to pod. Returns the milliseconds that each change took, sorted.
fn changes(
    cluster: &Cluster,
    contender: Contender,
    pods: &[Pod; 2],
    asked: impl Fn() -> Option<String>,
) -> Vec<f64> {
    let pause = Duration::from_millis(match contender {
        Contender::Ferrolb(_) => 200,
        // Its minSyncPeriod is not what is measured.
        Contender::KubeProxy(_) => 1000,
    });
    let (runtime, admin) = cluster.api().plane.administrator();
    let slices: Api<EndpointSlice> = Api::namespaced(admin, NAMESPACE);
    let (mut times, changing) = (Vec::new(), Instant::now());
    for change in 0..CHANGES.0 {
        // After an even number of changes, the next contender finds the slice as this one did.
        if change % 2 == 0 && changing.elapsed() > CHANGES.1 {
            break;
        }
        std::thread::sleep(pause);
        let ready = (change + 1) % 2;
        let (body, slices) = (slice(0, pods, ready), slices.clone());
        let sent = Instant::now();
        let put = runtime.spawn(async move {
            let how = PostParams::default();
            slices.replace("svc-0-x", &how, &body).await.map(drop)
        });
        while asked().as_ref() != Some(&pods[ready].name) {
            assert!(
                sent.elapsed() < Duration::from_secs(120),
                "{} does not follow a change",
                contender.name()
            );
            std::thread::sleep(sent.elapsed() / 20);
        }
        times.push(sent.elapsed().as_secs_f64() * 1e3);
        runtime.block_on(put).unwrap().unwrap();
    }
    times.sort_by(f64::total_cmp);
    times
}
