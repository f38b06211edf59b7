//! `make bench-dns`: the queries that a CoreDNS rollout loses. docs/design/benchmarks.md has the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, UdpSocket};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ferrolb_tests::client::Ask;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::manifests::PodMeta;
use ferrolb_tests::pod::Pod;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::usage::setting;
use ferrolb_tests::{dns, servers, wait};
use serde_json::json;

const SERVER: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 96, 0, 10), 53);
const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: dns}, \
                       spec: {clusterIP: 10.96.0.10, selector: {app: dns}, ports: [{port: 53, protocol: UDP}]}}";
/// When a pod starts terminating, when it exits after kubeadm's `lameduck 5s`, and when the kubelet reports the exit.
const STEPS: [Duration; 3] = [
    Duration::from_secs(10),
    Duration::from_secs(15),
    Duration::from_secs(17),
];
const TIMEOUT: Duration = Duration::from_secs(1);
/// The limit on unanswered queries, so that the burst after a stall of this machine fits into CoreDNS's receive buffer.
const MAX_PENDING: usize = 150;

/// Sends each query from a new socket. Returns the number of queries, and how many of those sent before each step were lost.
fn query(
    rate: u32,
    start: Instant,
    mut source: impl FnMut() -> (Ipv4Addr, u16),
) -> (u32, [u32; 3]) {
    let question = dns::question("whoami.lab");
    let (mut pending, mut sent, mut lost) = (VecDeque::new(), 0, [0; 3]);
    loop {
        let now = start.elapsed();
        let phase = STEPS.iter().position(|step| now < *step);
        while let Some(phase) = phase
            && Duration::from_secs(1) * sent / rate <= now
            && pending.len() < MAX_PENDING
        {
            let socket = UdpSocket::bind(source()).unwrap();
            socket.set_nonblocking(true).unwrap();
            socket.connect(SERVER).unwrap();
            socket.send(&question).unwrap();
            pending.push_back((socket, now, phase));
            sent += 1;
        }
        sleep(Duration::from_micros(200));
        pending.retain(|(socket, at, phase)| match socket.recv(&mut [0; 512]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock && now < *at + TIMEOUT => true,
            answer => {
                lost[*phase] += u32::from(answer.is_err());
                false
            }
        });
        if phase.is_none() && pending.is_empty() {
            return (sent, lost);
        }
    }
}

fn meta() -> PodMeta {
    PodMeta {
        namespace: "default".to_owned(),
        labels: vec![("app", "dns")],
        ports: vec![],
    }
}

fn start_coredns(solo: &mut Solo, name: &str) -> Pod {
    let mut pod = solo.node.pod(name);
    servers::coredns(&mut pod, solo.folder(), SERVER.0);
    solo.manifests.pod(&solo.node, &pod, &meta(), true);
    pod
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    let rate = u32::try_from(setting("FERROLB_RATE", 3000)).unwrap();
    let mut solo = Solo::new("dns");
    solo.manifests.write("dns.yaml", SERVICE);
    let mut old = start_coredns(&mut solo, "dns");
    solo.start();
    let client = solo.asker.netns.clone();
    client.ip("route add local 10.244.128.0/17 dev lo");
    solo.node
        .netns()
        .ip(&format!("route add 10.244.128.0/17 via {}", solo.asker.v4));
    wait::expect("the Service answers", Duration::from_secs(20), || {
        client.run(|| dns::over_udp(SERVER.into(), servers::DNS_NAME, Ask::default()))
    });
    for pods in [1, 100] {
        for round in 0..setting("FERROLB_ROUNDS", 3) {
            let new = start_coredns(&mut solo, &format!("dns-{pods}-{round}"));
            let (start, mut hosts) = (Instant::now(), (1..=pods).cycle());
            let source = move || (Ipv4Addr::new(10, 244, 128, hosts.next().unwrap()), 0);
            let queries = client.thread(move || query(rate, start, source));
            sleep(STEPS[0]);
            solo.manifests.terminating_pod(&solo.node, &old, &meta());
            sleep(STEPS[1].saturating_sub(start.elapsed()));
            old.kill_servers();
            let (sent, [before, terminating, exited]) = queries.join().unwrap();
            solo.manifests.remove_pod(&old.name);
            old = new;
            let lost = json!({"before": before, "terminating": terminating, "exited": exited});
            println!(
                "{}",
                json!({"datapath": Datapath::current().name(), "pods": pods, "round": round, "rate": rate, "sent": sent, "lost": lost})
            );
        }
    }
}
