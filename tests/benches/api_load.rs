//! What an idle cluster costs its API server, at 10, 100 and 500 nodes. Run it with `make bench-api-load`; `FERROLB_SECONDS` is the time
//! for each size, and `FERROLB_NODES` chooses a single size.
//!
//! The control plane, the controller and one agent are real. The other nodes are Node objects whose status is rewritten every five
//! minutes, as kubelets do it. All agents make the same requests, so the cluster's figures are the agent's times the number of nodes,
//! plus the controller's. Each daemon's traffic is counted on its way through `kubectl proxy`, where it has no TLS.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ferrolb_tests::cluster::NAMESPACE;
use ferrolb_tests::lan::Lan;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Forward, Plane};
use ferrolb_tests::process::Process;
use ferrolb_tests::usage::setting;
use ferrolb_tests::wait;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::Patch;
use serde_json::json;

/// The default of the kubelet's `nodeStatusReportFrequency`.
const REPORT: Duration = Duration::from_secs(300);
/// The time that a daemon gets after its first lists, before it is measured.
const SETTLE: Duration = Duration::from_secs(25);
const SOON: Duration = Duration::from_secs(120);

/// A way to the API server as one service account, on which requests and watch events are counted.
struct Meter {
    kubeconfig: String,
    counts: [Arc<AtomicUsize>; 2],
    _parts: (Process, Forward),
}

impl Meter {
    fn start(plane: &Plane, account: &str, netns: &Netns) -> Self {
        let file = |ending: &str| plane.folder().join(format!("meter-{account}.{ending}"));
        let real = plane.service_account_kubeconfig(NAMESPACE, account, plane.server());
        let real = format!("--kubeconfig={}", real.display());
        let words = ["proxy", "--port=0", &real].map(str::to_owned);
        let kubectl = program("kubectl");
        let proxy = Process::start(&Netns::host(), "proxy", &kubectl, &words, &file("log"));
        let plain: SocketAddr = wait::expect("kubectl proxy serves", SOON, || {
            let log = proxy.log();
            log.split_whitespace()
                .find_map(|word| word.parse().ok())
                .ok_or(log)
        });
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let counts: [Arc<AtomicUsize>; 2] = Default::default();
        let [requests, events] = counts.clone();
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let far = TcpStream::connect(plain).unwrap();
                count(&near, &far, b" HTTP/1.1\r\n", &requests);
                count(&far, &near, b"\",\"object\":{", &events);
            }
        });
        let kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": format!("http://{address}")}}],
            "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "current-context": "c",
        });
        std::fs::write(file("kubeconfig"), kubeconfig.to_string()).unwrap();
        Self {
            kubeconfig: format!("--kubeconfig={}", file("kubeconfig").display()),
            counts,
            _parts: (proxy, Forward::start(netns, address, address)),
        }
    }

    /// Requests and events since the last call.
    fn take(&self) -> [usize; 2] {
        self.counts.each_ref().map(|n| n.swap(0, Ordering::Relaxed))
    }
}

/// Moves bytes one way, and counts a mark in them.
fn count(from: &TcpStream, to: &TcpStream, mark: &'static [u8], sum: &Arc<AtomicUsize>) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    let sum = Arc::clone(sum);
    std::thread::spawn(move || {
        let (mut buffer, mut seen) = ([0; 16384], Vec::<u8>::new());
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && to.write_all(&buffer[..length]).is_ok()
        {
            seen.extend(&buffer[..length]);
            let marks = seen.windows(mark.len()).filter(|w| *w == mark).count();
            sum.fetch_add(marks, Ordering::Relaxed);
            seen.drain(..seen.len().saturating_sub(mark.len() - 1));
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Starts a daemon, and waits until it has read the cluster.
fn daemon(netns: &Netns, log: &Path, arguments: &[&str]) -> Process {
    let mut words = vec![format!("POD_NAMESPACE={NAMESPACE}")];
    words.push(ferrolb().display().to_string());
    words.extend(arguments.iter().map(|word| (*word).to_owned()));
    let daemon = Process::start(netns, arguments[0], Path::new("/usr/bin/env"), &words, log);
    wait::until("it has its lists", SOON, || {
        daemon.log().contains("lists are complete")
    });
    daemon
}

/// Rewrites the status of these many Nodes in turn, for some time.
async fn kubelets(nodes: &Api<Node>, size: u32, time: Duration) {
    let mut tick = tokio::time::interval(REPORT / size);
    for number in (0..size)
        .cycle()
        .take(time.div_duration_f64(tick.period()).round() as usize)
    {
        tick.tick().await;
        let now = Timestamp::now().to_string();
        let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now});
        let patch = Patch::Merge(json!({"status": {"conditions": [ready]}}));
        let name = format!("n{number}");
        nodes
            .patch_status(&name, &Default::default(), &patch)
            .await
            .unwrap();
    }
    tick.tick().await;
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    let time = Duration::from_secs(setting("FERROLB_SECONDS", 120) as u64);
    let plane = Plane::start();
    plane.install();
    plane.kubectl(&["delete", "-n", NAMESPACE, "daemonsets,deployments", "--all"]);
    let mut lan = Lan::new();
    let netns = lan.plug("n0", 10).netns;
    let meters = ["node", "controller"].map(|account| Meter::start(&plane, account, &netns));
    let file = |name: &str| plane.folder().join(name);
    let arguments = ["controller", &meters[1].kubeconfig];
    let _controller = daemon(&netns, &file("controller.log"), &arguments);
    let (runtime, admin) = plane.administrator();
    let (nodes, mut made) = (Api::<Node>::all(admin), 0);
    let sizes = match setting("FERROLB_NODES", 0) {
        0 => vec![10, 100, 500],
        only => vec![u32::try_from(only).unwrap()],
    };
    for size in sizes {
        for number in std::mem::replace(&mut made, size)..size {
            let node = json!({"metadata": {"name": format!("n{number}")}});
            let node = serde_json::from_value(node).unwrap();
            runtime
                .block_on(nodes.create(&Default::default(), &node))
                .unwrap();
        }
        let places = ["state", "socket"].map(|name| format!("--{name}={}", file(name).display()));
        let mut arguments = vec![
            "node",
            "--proxy=none",
            "--node-name=n0",
            "--member=n0=172.17.0.10",
        ];
        arguments.extend([&meters[0].kubeconfig, &places[0], &places[1]].map(String::as_str));
        let mut agent = daemon(&netns, &file(&format!("node-{size}.log")), &arguments);
        std::thread::sleep(SETTLE);
        for meter in &meters {
            meter.take();
        }
        runtime.block_on(kubelets(&nodes, size, time));
        let a_minute = |count: usize| count as f64 * 60.0 / time.as_secs_f64();
        let [one, controller] = meters.each_ref().map(|meter| meter.take().map(a_minute));
        assert!(agent.running(), "{}", agent.log());
        agent.stop(SOON);
        let [requests, events] = [0, 1].map(|i| {
            let cluster = one[i] * f64::from(size) + controller[i];
            json!({"agent": one[i], "controller": controller[i], "cluster": cluster})
        });
        let figures =
            json!({"nodes": size, "requests_a_minute": requests, "events_a_minute": events});
        println!("{figures}");
    }
}
