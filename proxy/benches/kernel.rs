//! The proxy alone on a real kernel: a start, one changed endpoint, idle time, an audit and a restart. Run it as root with `make
//! bench-proxy`; `FERROLB_SIZES=5000x50,70000x1` chooses other numbers of Services and endpoints.
//!
//! Times count from when the proxy gets the objects until it reports that the kernel has them. "Idle" is a sum: a time
//! without an audit, and "audit" divided by its period. That is one audit while no ruleset changes. A change that comes meanwhile may
//! wait for its longest part, "at once". `make bench-kube-proxy`
//! measures a whole node, with listing and decoding.
//!
//! Each line is followed by its figures as JSON.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::{ObjectKey, delta};
use ferrolb_proxy::config::Config;
use ferrolb_proxy::kernel::Kernel;
use ferrolb_proxy::kernel::leftovers::KubeProxy;
use ferrolb_proxy::kernel::real::{LinuxConfig, LinuxKernel};
use ferrolb_proxy::kernel::table::table;
use ferrolb_proxy::run::{ProxyError, run};
use ferrolb_proxy::snapshot::{ServiceStatus, Snapshot};
use ferrolb_proxy::sync_loop::audit_period;
use nix::sched::{CloneFlags, unshare};
use nix::time::ClockId;
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

mod objects;

use objects::{proxy_config, service, slice};

/// Changes of one endpoint.
const CHANGES: u32 = 300;
/// How long an idle proxy is watched.
const IDLE: Duration = Duration::from_secs(20);

fn main() {
    let began = Instant::now();
    (0..10_000).for_each(|_| _ = nix::unistd::getppid());
    let (call, request) = (began.elapsed() / 10_000, runtime().block_on(search()));
    println!(
        "here a system call takes {call:.1?}, and a search of an empty ruleset over netlink {request:.1?}"
    );
    if !Path::new("/proc/net/ip_vs").exists() {
        return println!(
            "this kernel has no IPVS, so the rest is measured in a VM. Its line above shows how much slower that is"
        );
    }
    println!(
        "{:>10} {:>9} {:>22} {:>19} {:>8} {:>9}",
        "services", "start", "endpoint, median/p99", "audit, all/at once", "idle", "restart"
    );
    let sizes = std::env::var("FERROLB_SIZES").unwrap_or_else(|_| "1000x2,10000x2,40000x2".into());
    // The kernel takes a namespace apart in the background, which must not disturb the next measurement.
    let mut namespaces = Vec::new();
    for size in sizes.split(',') {
        let (services, endpoints) = size.split_once('x').expect("FERROLB_SIZES is like 1000x2");
        unshare(CloneFlags::CLONE_NEWNET).expect("run as root");
        namespaces.push(std::fs::File::open("/proc/thread-self/ns/net").unwrap());
        runtime().block_on(measure(
            services.parse().unwrap(),
            endpoints.parse().unwrap(),
        ));
    }
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

/// The time of a few requests that any kernel answers. Audits and idle checks consist of such requests.
async fn search() -> Duration {
    const ROUNDS: u32 = 1000;
    unshare(CloneFlags::CLONE_NEWNET).expect("run as root");
    let (mut kube_proxy, began) = (KubeProxy::open().unwrap(), Instant::now());
    for _ in 0..ROUNDS {
        kube_proxy.find().await.unwrap();
    }
    began.elapsed() / ROUNDS
}

async fn kernel(state: &Path) -> LinuxKernel {
    let marks = Config::new("a", proxy_config()).marks;
    let config = LinuxConfig::new(state.into(), marks.start..=marks.end - 1, table());
    LinuxKernel::new(config).await.unwrap()
}

/// A proxy that has programmed its first objects.
struct Running {
    took: f64,
    changes: mpsc::Sender<Batch>,
    reported: delta::Receiver<ObjectKey, Arc<ServiceStatus>>,
    metrics: Registry,
    task: JoinHandle<Result<(), ProxyError>>,
}

impl Running {
    async fn start(state: &Path, objects: Vec<Change>) -> Self {
        let mut config = Config::new("a", proxy_config());
        (config.audit, config.drain) = (Duration::from_secs(3600), Duration::ZERO);
        let mut metrics = Registry::default();
        config.meter.register(&mut metrics);
        let (changes, batches) = mpsc::channel(1);
        let (tell, mut status) = watch::channel(Snapshot::default());
        let (services, reported) = delta::channel();
        let began = Instant::now();
        let never = std::future::pending();
        let task = tokio::spawn(run(
            kernel(state).await,
            config,
            batches,
            delta::channel().0,
            tell,
            services,
            never,
        ));
        changes.send(batch(objects)).await.unwrap();
        status.wait_for(|status| status.passed).await.unwrap();
        let took = began.elapsed().as_secs_f64();
        let running = Self {
            took,
            changes,
            reported,
            metrics,
            task,
        };
        running.programmed().await;
        running
    }

    /// Waits for the next report, in which all must be programmed.
    async fn programmed(&self) {
        self.reported.changed().await;
        let report = self.reported.take();
        assert!(!report.is_empty() && report.values().flatten().all(|status| status.programmed));
    }

    /// Ends it. Returns how many operations it sent to the kernel.
    async fn stop(self) -> u32 {
        drop(self.changes);
        self.task.await.unwrap().unwrap();
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.metrics).unwrap();
        let count = text
            .lines()
            .find_map(|line| line.strip_prefix("ferrolb_proxy_kernel_operations_total "));
        count.unwrap().parse().unwrap()
    }
}

fn batch(changes: Vec<Change>) -> Batch {
    Batch {
        changes,
        ..Batch::default()
    }
}

/// Processor time of this process, in seconds.
fn spent() -> f64 {
    Duration::from(ClockId::CLOCK_PROCESS_CPUTIME_ID.now().unwrap()).as_secs_f64()
}

async fn measure(services: u32, endpoints: u32) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let objects = || {
        (0..services)
            .flat_map(|i| [service(i), slice(i, endpoints)])
            .collect()
    };
    let first = Running::start(state, objects()).await;
    let start = first.took;
    let operations = first.stop().await;

    let mut other = kernel(state).await;
    let mut held = other.read().await.unwrap();
    let reals: usize = held.servers.values().map(|(_, reals)| reals.len()).sum();
    assert_eq!(
        [held.addresses.len(), reals],
        [services, services * endpoints].map(|n| n as usize)
    );
    // The rest is measured as after some minutes, when the addresses have their entries on the interface.
    for _ in 0..services {
        other.catch_up().await;
    }
    assert!(other.verify_servers(&mut held).await.unwrap());
    let before = spent();
    assert!(other.verify_servers(&mut held).await.unwrap());
    let servers = spent() - before;
    assert!(other.verify_addresses(&held).await.unwrap());
    let blocks = servers.max(spent() - before - servers);
    for id in held.servers.keys() {
        other.reals(*id).await.unwrap().unwrap();
    }
    let audit = spent() - before;

    let second = Running::start(state, objects()).await;
    let restart = second.took;
    let before = spent();
    tokio::time::sleep(IDLE).await;
    let pause = audit_period(Config::new("a", proxy_config()).audit, held.servers.len());
    let idle = 100.0 * ((spent() - before) / IDLE.as_secs_f64() + audit / pause.as_secs_f64());
    let mut times = Vec::new();
    for n in 0..CHANGES {
        // Changes that follow each other more closely are collected into one pass.
        tokio::time::sleep(Duration::from_millis(30)).await;
        let change = slice(n / 2 * 7919 % services, endpoints + 1 - n % 2);
        let began = Instant::now();
        second.changes.send(batch(vec![change])).await.unwrap();
        second.programmed().await;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    assert_eq!(
        second.stop().await,
        CHANGES,
        "one operation for each change, and none for the restart"
    );
    times.sort_by(f64::total_cmp);
    let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100 - 1]);
    println!(
        "{:>10} {start:>7.2} s {:>19} ms {:>16} ms {idle:>6.2} % {restart:>7.2} s",
        format!("{services}x{endpoints}"),
        format!("{median:.2}/{p99:.2}"),
        format!("{:.0}/{:.0}", audit * 1e3, blocks * 1e3)
    );
    let figures = json!({
        "services": services, "endpoints": endpoints, "start_s": start, "operations": operations,
        "endpoint_ms": { "median": median, "p99": p99 }, "audit_s": audit, "audit_at_once_s": blocks,
        "idle_percent": idle, "restart_s": restart,
    });
    println!("{figures}");
}
