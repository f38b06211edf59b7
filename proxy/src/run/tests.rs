#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::{Protocol, ServicePort, ServiceType, TrafficPolicy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{ProxyError, STOP_WITHIN, run};
use crate::config::{Config, Nodes};
use crate::datapath::Datapath;
use crate::datapath::ipvs::Ipvs;
use crate::datapath::kernel::memory::{Memory, MemoryKernel};
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::Family;
use crate::linux::{CorrectedSetting, Op};
use crate::planner::MAX_REAL_SERVERS_PER_PASS;
use crate::snapshot::{ServiceStatus, Snapshot};
use crate::testing::{balanced, config, ip, node, port, served, service, upsert_service};

mod audit;
mod ipv6;
mod peers;
mod schedulers;
mod watchdog;

/// The programmed addresses. `None` before the first pass.
type Programmed = Option<BTreeSet<IpAddr>>;

struct Running {
    kernel: MemoryKernel,
    changes: mpsc::Sender<Batch>,
    programmed: watch::Receiver<Programmed>,
    status: watch::Receiver<Snapshot>,
    reported: delta::Receiver<ObjectKey, Arc<ServiceStatus>>,
    services: BTreeMap<String, Arc<ServiceStatus>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), ProxyError>>,
}

impl Running {
    /// The latest reported status of every Service.
    fn services(&mut self) -> &BTreeMap<String, Arc<ServiceStatus>> {
        for (key, status) in self.reported.take() {
            match status {
                Some(status) => self.services.insert(key.to_string(), status),
                None => self.services.remove(&key.to_string()),
            };
        }
        &self.services
    }

    /// Waits until no Service has a problem.
    async fn without_problems(&mut self) {
        let end = Instant::now() + Duration::from_secs(20);
        while self.services().values().any(|s| !s.problems.is_empty()) {
            let changed = tokio::time::timeout_at(end, self.reported.changed());
            changed.await.expect("in time");
        }
    }
}

fn start(kernel: &MemoryKernel) -> Running {
    start_with(kernel, |_| {})
}

fn start_with(kernel: &MemoryKernel, set: impl FnOnce(&mut Config)) -> Running {
    let (changes, receiver) = mpsc::channel(8);
    let (programmed_sender, told) = delta::channel();
    let (all, programmed) = watch::channel(None);
    tokio::spawn(collect(told, all));
    let (status_sender, status) = watch::channel(Snapshot::default());
    let (services_sender, reported) = delta::channel();
    let (stop, stopped) = oneshot::channel();
    let mut config = config("A");
    config.audit = Duration::from_millis(50);
    config.retry = Duration::from_millis(1)..Duration::from_millis(10);
    set(&mut config);
    let shutdown = async {
        let _ = stopped.await;
    };
    let running = run(
        kernel.clone(),
        config,
        receiver,
        programmed_sender,
        status_sender,
        services_sender,
        shutdown,
    );
    Running {
        kernel: kernel.clone(),
        changes,
        programmed,
        status,
        reported,
        services: BTreeMap::new(),
        stop,
        task: tokio::spawn(running),
    }
}

/// Accumulates the deltas of programmed IPs into a set.
async fn collect(told: delta::Receiver<IpAddr, ()>, all: watch::Sender<Programmed>) {
    let mut set = BTreeSet::new();
    loop {
        told.changed().await;
        let (changes, complete) = told.take_all();
        for (address, is) in changes {
            match is {
                Some(()) => set.insert(address),
                None => set.remove(&address),
            };
        }
        all.send_replace(complete.then(|| set.clone()));
    }
}

fn batch(changes: Vec<Change>) -> Batch {
    Batch {
        changes,
        problems: None,
        ..Batch::default()
    }
}

fn first() -> Batch {
    let mut changes = served(&balanced(service("web"), "198.51.100.8"), &["a1"]);
    changes.push(Change::Upsert(Object::Node(node("A", 0).into())));
    batch(changes)
}

async fn wait(running: &mut Running, wanted: &[&str]) {
    let wanted: BTreeSet<_> = wanted.iter().map(|a| ip(a)).collect();
    let seen = running.programmed.wait_for(|p| p.as_ref() == Some(&wanted));
    tokio::time::timeout(Duration::from_secs(20), seen)
        .await
        .expect("in time")
        .unwrap();
}

#[tokio::test]
async fn addresses_are_reported_once_they_are_programmed_and_withdrawn_when_gone() {
    let mut running = start(&MemoryKernel::new([ip("A")]));
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    let empty = balanced(service("empty"), "198.51.100.9");
    running
        .changes
        .send(batch(served(&empty, &[])))
        .await
        .unwrap();
    wait(&mut running, &["198.51.100.8", "198.51.100.9"]).await;
    let gone = Change::Remove(Kind::Service, empty.key.clone());
    running.changes.send(batch(vec![gone])).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    let services = running.services();
    assert!(services["default/web"].programmed);
    assert_eq!(services.len(), 1);
}

#[tokio::test]
async fn a_cleanup_of_the_datapath_removes_what_was_programmed() {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start(&kernel);
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    running.stop.send(()).unwrap();
    running.task.await.unwrap().unwrap();
    let errors = Ipvs::new(kernel.clone(), &config("A")).cleanup().await;
    assert!(errors.is_empty() && kernel.lock().held.is_empty());
}

#[tokio::test]
async fn nothing_is_removed_before_the_first_batch() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().held.addresses.insert(ip("198.51.100.1"));
    let running = start(&kernel);
    running.stop.send(()).unwrap();
    running.task.await.unwrap().unwrap();
    assert_eq!(kernel.lock().log, []);
}

#[tokio::test]
async fn a_stop_leaves_everything_and_the_next_start_changes_nothing() {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start(&kernel);
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    running.stop.send(()).unwrap();
    running.task.await.unwrap().unwrap();
    let held = kernel.lock().held.clone();
    kernel.lock().log.clear();
    let mut running = start(&kernel);
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    assert_eq!(kernel.lock().log, []);
    assert_eq!(kernel.lock().held, held);
}

#[tokio::test]
async fn an_address_is_not_told_while_the_kernel_refuses_a_part_of_it() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().refuse = Some(|op| matches!(op, Op::SetRealServer(..)));
    let mut running = start(&kernel);
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &[]).await;
    assert!(!running.status.borrow().problems.is_empty());
    assert!(!running.services()["default/web"].programmed);
    kernel.lock().refuse = None;
    wait(&mut running, &["198.51.100.8"]).await;
    assert!(running.status.borrow().problems.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_that_succeeds_hides_no_refusal_and_hastens_no_retry() {
    let (kernel, running) = watched().await;
    kernel.lock().refuse = Some(|op| *op == Op::AddAddress(ip("198.51.100.9")));
    let refused = served(&balanced(service("refused"), "198.51.100.9"), &["a1"]);
    running.changes.send(batch(refused)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(120)).await;
    let before = kernel.lock().reads;
    for n in 10..70 {
        let other = balanced(service("other"), &format!("198.51.100.{n}"));
        running
            .changes
            .send(batch(served(&other, &["a1"])))
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(running.status.borrow().problems.len(), 1);
    }
    let retries = kernel.lock().reads - before;
    assert!((1..=4).contains(&retries), "{retries} in a minute");
}

#[tokio::test]
async fn a_node_is_not_well_before_all_portions_of_its_start_are_programmed() {
    static STATUS: OnceLock<watch::Receiver<Snapshot>> = OnceLock::new();
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().refuse = Some(|op| {
        let status = STATUS.get().unwrap().borrow();
        assert!(status.is_starting && !status.passed, "{op:?}: {status:?}");
        false
    });
    let mut running = start(&kernel);
    STATUS.set(running.status.clone()).unwrap();
    // Each Service has more than half of the real servers that one pass allows.
    let large = ["10.96.0.1", "10.96.0.2"].map(|addr| {
        let mut large = service(addr);
        large.cluster_ips.push(ip(addr));
        let ports = u16::try_from(MAX_REAL_SERVERS_PER_PASS / 6).unwrap();
        large.ports = (1..=ports).map(|n| port(n, Protocol::Tcp)).collect();
        served(&large, &["a1", "a2", "b1", "b2"])
    });
    running.changes.send(batch(large.concat())).await.unwrap();
    running
        .status
        .wait_for(|status| status.passed && !status.is_starting)
        .await
        .unwrap();
    wait(&mut running, &["10.96.0.1", "10.96.0.2"]).await;
}

#[tokio::test]
async fn an_audit_repairs_what_somebody_flushed() {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start(&kernel);
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    let held = kernel.lock().held.clone();
    running.kernel.lock().flush_servers();
    running.kernel.lock().flush_table();
    let repaired = async {
        while kernel.lock().held != held {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), repaired)
        .await
        .expect("repaired in time");
}

/// A proxy with audits an hour apart, on a paused clock.
async fn watched() -> (MemoryKernel, Running) {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start_with(&kernel, |config| {
        config.audit = Duration::from_secs(3600);
        config.retry = Duration::from_millis(100)..Duration::from_secs(30);
    });
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    (kernel, running)
}

#[tokio::test(start_paused = true)]
async fn a_foreign_flush_is_repaired_within_a_second() {
    let flushes: [fn(&mut Memory); 4] = [
        Memory::flush_servers,
        Memory::flush_table,
        Memory::delete_link,
        |memory| memory.held.addresses.clear(),
    ];
    for flush in flushes {
        let (kernel, _running) = watched().await;
        let held = kernel.lock().held.clone();
        flush(&mut kernel.lock());
        let start = Instant::now();
        while kernel.lock().held != held {
            tokio::time::sleep(Duration::from_millis(10)).await;
            assert!(start.elapsed() <= Duration::from_secs(1), "not repaired");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_just_before_a_stop_is_repaired() {
    let (kernel, running) = watched().await;
    let held = kernel.lock().held.clone();
    kernel.lock().flush_table();
    // The agent both signals the stop and closes the channel. The loop sees the closed channel first.
    running.stop.send(()).unwrap();
    drop(running.changes);
    running.task.await.unwrap().unwrap();
    assert_eq!(kernel.lock().held, held);
}

#[tokio::test(start_paused = true)]
async fn addresses_are_withdrawn_until_their_flushed_servers_are_back() {
    let (kernel, mut running) = watched().await;
    let start = Instant::now();
    kernel.lock().refuse = Some(|op| matches!(op, Op::SetVirtualServer(..)));
    kernel.lock().flush_servers();
    wait(&mut running, &[]).await;
    assert!(start.elapsed() <= Duration::from_secs(1));
    assert!(!running.status.borrow().problems.is_empty());
    kernel.lock().refuse = None;
    wait(&mut running, &["198.51.100.8"]).await;
    assert!(running.status.borrow().problems.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_that_meets_a_flush_withdraws_nothing() {
    for flush in [Memory::flush_servers, Memory::flush_table] {
        let (kernel, mut running) = watched().await;
        flush(&mut kernel.lock());
        let more = served(&balanced(service("web"), "198.51.100.8"), &["a1", "a2"]);
        running.changes.send(batch(more)).await.unwrap();
        let is_gone = |p: &Programmed| p.as_ref().is_none_or(BTreeSet::is_empty);
        let gone = running.programmed.wait_for(is_gone);
        assert!(
            tokio::time::timeout(Duration::from_secs(5), gone)
                .await
                .is_err()
        );
        assert!(running.services()["default/web"].programmed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_setting_that_somebody_changed_is_reported_until_an_audit_finds_it_right() {
    let (kernel, mut running) = watched().await;
    kernel.lock().meddled.push(CorrectedSetting {
        what: "sysctl net/ipv4/vs/conntrack".into(),
        was: "0".into(),
        is: "1".into(),
    });
    let told = running
        .status
        .wait_for(|s| !s.problems.is_empty())
        .await
        .unwrap()
        .clone();
    assert!(
        told.problems[0]
            .message()
            .starts_with("sysctl net/ipv4/vs/conntrack was 0 and is 1 again"),
        "{told:?}"
    );
    let mends = kernel.lock().mends;
    running
        .status
        .wait_for(|s| s.problems.is_empty())
        .await
        .unwrap();
    assert!(kernel.lock().mends > mends);
    assert_eq!(
        running.programmed.borrow().as_ref().map(BTreeSet::len),
        Some(1)
    );
}

#[tokio::test(start_paused = true)]
async fn timeouts_that_change_while_it_runs_are_followed_at_once() {
    let (kernel, running) = watched().await;
    let mends = kernel.lock().mends;
    let timeouts = [900, 120, 300].map(Duration::from_secs);
    let changed = ProxyConfig {
        ipvs_timeouts: timeouts,
        ..ProxyConfig::default()
    };
    let change = Change::Upsert(Object::ProxyConfig(Box::new(changed)));
    running.changes.send(batch(vec![change])).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let memory = kernel.lock();
    assert_eq!(
        memory.tuned.as_ref().map(|c| c.ipvs_timeouts),
        Some(timeouts)
    );
    assert_eq!(memory.mends, mends + 1);
}

/// The IPs of the virtual servers on a port.
fn at(kernel: &MemoryKernel, number: u16) -> Vec<IpAddr> {
    let kernel = kernel.lock();
    let servers = kernel.held.servers.keys();
    let on_port = servers.filter_map(|id| match id {
        VirtualServerId::Address { addr, port, .. } if *port == number => Some(*addr),
        _ => None,
    });
    on_port.collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_moves_gives_its_routes_another_source_at_once_and_withdraws_nothing() {
    let own = |addresses: &[&str]| Nodes {
        own: addresses.iter().map(|a| ip(a)).collect(),
        ..Nodes::default()
    };
    let nodes = watch::Sender::new(own(&["192.0.2.9"]));
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start_with(&kernel, |config| {
        config.audit = Duration::from_secs(3600);
        config.nodes = nodes.subscribe();
    });
    running.changes.send(first()).await.unwrap();
    let mut exposed = service("exposed");
    exposed.service_type = ServiceType::NodePort;
    exposed.ports[0].node_port = Some(30080);
    let exposed = batch(served(&exposed, &["a1"]));
    running.changes.send(exposed).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(at(&kernel, 30080).contains(&ip("192.0.2.9")));

    kernel.lock().log.clear();
    let withdrawn = tokio::spawn({
        let mut programmed = running.programmed.clone();
        async move {
            let gone = |p: &Programmed| p.as_ref().is_none_or(BTreeSet::is_empty);
            let _ = programmed.wait_for(gone).await;
        }
    });
    nodes.send_replace(own(&["192.0.2.10"]));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(kernel.lock().source, [ip("192.0.2.10")]);
    assert!(kernel.lock().held.astray.is_empty());
    let again = Op::AddAddress(ip("198.51.100.8"));
    assert!(kernel.lock().log.contains(&again));
    assert!(!withdrawn.is_finished());
    let served = at(&kernel, 30080);
    assert!(served.contains(&ip("192.0.2.10")) && !served.contains(&ip("192.0.2.9")));

    // An interface gets one more address.
    let more = [ip("203.0.113.11")];
    kernel.lock().around.as_mut().unwrap().interfaces = more.into();
    nodes.send_modify(|_| {});
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(at(&kernel, 30080).contains(&more[0]));
}

#[tokio::test(start_paused = true)]
async fn an_untouched_kernel_is_not_read_between_audits() {
    let (kernel, running) = watched().await;
    let reads = kernel.lock().reads;
    tokio::time::sleep(Duration::from_secs(1800)).await;
    assert_eq!(kernel.lock().reads, reads);
    drop(running);
}

#[tokio::test(start_paused = true)]
async fn damage_that_cannot_be_repaired_is_tried_ever_more_rarely() {
    let (kernel, mut running) = watched().await;
    kernel.lock().refuse = Some(|op| matches!(op, Op::AddAddress(..)));
    kernel.lock().delete_link();
    wait(&mut running, &[]).await;
    let reads = kernel.lock().reads;
    tokio::time::sleep(Duration::from_secs(1800)).await;
    let tried = kernel.lock().reads - reads;
    assert!((50..300).contains(&tried), "{tried} times in half an hour");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_the_kernel_refuses_is_no_damage() {
    let (kernel, running) = watched().await;
    let refused = |op: &Op| matches!(op, Op::AddAddress(addr) if *addr == ip("198.51.100.9"));
    kernel.lock().refuse = Some(refused);
    let more = served(&balanced(service("more"), "198.51.100.9"), &["a1"]);
    running.changes.send(batch(more)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let reads = kernel.lock().reads;
    tokio::time::sleep(Duration::from_secs(1800)).await;
    let read = kernel.lock().reads - reads;
    // The refused operation is tried again every half minute.
    assert!((50..70).contains(&read), "{read} times in half an hour");
}

#[tokio::test]
async fn a_local_service_without_a_mark_is_reported_and_gets_the_next_free_one() {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start_with(&kernel, |config| config.marks = 7..8);
    let local = |name: &str, vip: &str| {
        let mut service = balanced(service(name), vip);
        service.external_policy = TrafficPolicy::Local;
        service
    };
    let (one, two) = (local("one", "198.51.100.8"), local("two", "198.51.100.9"));
    let mut changes = served(&one, &["a1", "b1"]);
    changes.extend(served(&two, &["a1", "b1"]));
    changes.push(Change::Upsert(Object::Node(node("A", 0).into())));
    running.changes.send(batch(changes)).await.unwrap();
    wait(&mut running, &["198.51.100.8", "198.51.100.9"]).await;
    let services = running.services();
    let [problem] = services["default/two"].problems.as_slice() else {
        panic!("{services:?}");
    };
    let text = problem.to_string();
    assert!(text.contains("Service default/two"), "{text}");
    assert!(text.contains("port 80/TCP"), "{text}");
    assert!(services["default/one"].problems.is_empty());
    let gone = Change::Remove(Kind::Service, one.key.clone());
    running.changes.send(batch(vec![gone])).await.unwrap();
    running.without_problems().await;
    let mark = VirtualServerId::Fwmark {
        mark: 7,
        family: Family::V4,
    };
    assert!(kernel.lock().held.servers.contains_key(&mark));
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_the_proxy_in_time_though_the_kernel_does_not_answer() {
    let (kernel, mut running) = watched().await;
    kernel.lock().hangs = true;
    let more = served(&balanced(service("more"), "198.51.100.9"), &["a1"]);
    running.changes.send(batch(more)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let start = Instant::now();
    running.stop.send(()).unwrap();
    (&mut running.task).await.unwrap().unwrap();
    assert!(start.elapsed() <= STOP_WITHIN, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_operation_without_an_answer_counts_for_nothing_until_the_kernel_is_read() {
    let swallows: [fn(&Op) -> bool; 3] = [
        |op| matches!(op, Op::SetRealServer(..)),
        |op| matches!(op, Op::AddElement(..)),
        |op| matches!(op, Op::AddAddress(..)),
    ];
    for swallow in swallows {
        let (kernel, mut running) = watched().await;
        kernel.lock().swallow = Some(swallow);
        let more = served(&balanced(service("more"), "198.51.100.9"), &["a1"]);
        running.changes.send(batch(more)).await.unwrap();
        let reads = kernel.lock().reads;
        let told = running.status.wait_for(|s| !s.problems.is_empty());
        told.await.unwrap();
        wait(&mut running, &["198.51.100.8"]).await;
        kernel.lock().swallow = None;
        let start = Instant::now();
        wait(&mut running, &["198.51.100.8", "198.51.100.9"]).await;
        assert!(
            start.elapsed() < Duration::from_secs(60),
            "{:?}",
            start.elapsed()
        );
        assert!(kernel.lock().reads > reads);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_goes_on_while_the_kernel_does_not_answer() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().answered_reads = 1;
    kernel.lock().swallow = Some(|op| matches!(op, Op::AddAddress(..)));
    let mut running = start(&kernel);
    // The large Service is programmed last, in a pass of its own.
    let mut large = balanced(service("large"), "198.51.100.9");
    let port = large.ports[0].clone();
    let ports =
        (1..=u16::try_from(MAX_REAL_SERVERS_PER_PASS / 2).unwrap()).map(|number| ServicePort {
            port: number,
            ..port.clone()
        });
    large.ports = ports.collect();
    let mut all = first();
    all.changes.extend(served(&large, &["a1", "a2"]));
    running.changes.send(all).await.unwrap();
    while kernel.lock().reads < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    kernel.lock().answered_reads = usize::MAX;
    kernel.lock().swallow = None;
    wait(&mut running, &["198.51.100.8", "198.51.100.9"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_that_meets_an_uncertain_record_is_compared_with_a_fresh_one() {
    let (kernel, mut running) = watched().await;
    let web = balanced(service("web"), "198.51.100.8");
    // An endpoint is removed, which is done but not answered. Then the removal is reverted before an audit is due.
    kernel.lock().swallow = Some(|op| matches!(op, Op::DelRealServer(..)));
    running
        .changes
        .send(batch(served(&web, &["a1", "a2"])))
        .await
        .unwrap();
    let held = |kernel: &MemoryKernel, count: usize| {
        let memory = kernel.lock();
        memory
            .held
            .servers
            .values()
            .any(|(_, reals)| reals.len() == count)
    };
    while !held(&kernel, 2) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    running
        .changes
        .send(batch(served(&web, &["a1"])))
        .await
        .unwrap();
    while held(&kernel, 2) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    running
        .changes
        .send(batch(served(&web, &["a1", "a2"])))
        .await
        .unwrap();
    let start = Instant::now();
    while !held(&kernel, 2) {
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(
            start.elapsed() < Duration::from_millis(60),
            "the endpoint is missing"
        );
    }
    wait(&mut running, &["198.51.100.8"]).await;
}

fn external(name: &str, addr: &str) -> Batch {
    let mut service = service(name);
    service.external_ips = vec![ip(addr)];
    batch(served(&service, &["a1"]))
}

#[tokio::test(start_paused = true)]
async fn the_surroundings_are_read_at_the_start_for_audits_and_for_a_new_external_address() {
    let (kernel, mut running) = watched().await;
    // Between the second audit and the third.
    tokio::time::sleep(Duration::from_secs(9000)).await;
    assert_eq!(kernel.lock().looks, 3);
    running
        .changes
        .send(external("outside", "203.0.113.5"))
        .await
        .unwrap();
    wait(&mut running, &["198.51.100.8", "203.0.113.5"]).await;
    assert_eq!(kernel.lock().looks, 4);
    // The surroundings are read once per audit, and not for unrelated changes.
    tokio::time::sleep(Duration::from_secs(3 * 3600)).await;
    assert_eq!(kernel.lock().looks, 7);
    running.changes.send(first()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(kernel.lock().looks, 7);
}

#[tokio::test]
async fn an_external_address_waits_until_the_surroundings_could_be_read() {
    let kernel = MemoryKernel::new([ip("A")]);
    let around = kernel.lock().around.take();
    let mut running = start(&kernel);
    let mut changes = first().changes;
    changes.extend(external("outside", "203.0.113.5").changes);
    running.changes.send(batch(changes)).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    let services = running.services();
    let [problem] = services["default/outside"].problems.as_slice() else {
        panic!("{services:?}");
    };
    assert_eq!(problem.field, "spec.externalIPs[0]");
    kernel.lock().around = around;
    wait(&mut running, &["198.51.100.8", "203.0.113.5"]).await;
    running.without_problems().await;
}

#[tokio::test]
async fn what_a_pass_went_over_and_how_long_a_change_took_is_counted() {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut meter = crate::meter::Meter::default();
    let mut running = start_with(&kernel, |config| meter = config.meter.clone());
    running.changes.send(first()).await.unwrap();
    wait(&mut running, &["198.51.100.8"]).await;
    let web = balanced(service("web"), "198.51.100.8");
    let mut changes = served(&web, &["a1", "a2"]);
    let Change::Upsert(Object::EndpointSlice(slice)) = &mut changes[1] else {
        panic!("{changes:?}");
    };
    Arc::make_mut(slice).triggered = Some(i64::MAX);
    running.changes.send(batch(changes)).await.unwrap();
    let text = || {
        let mut registry = prometheus_client::registry::Registry::default();
        meter.register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    };
    // The start is one pass over some Services, and then one over everything.
    let lines = [
        "kubeproxy_network_programming_duration_seconds_count 1",
        "kubeproxy_sync_partial_proxy_rules_duration_seconds_count 2",
        "kubeproxy_sync_proxy_rules_endpoint_changes_total 2",
        "kubeproxy_sync_proxy_rules_service_changes_total 2",
        "ferrolb_proxy_unprogrammed_services 0",
    ];
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        let seen = text();
        if lines.iter().all(|line| seen.lines().any(|l| l == *line)) {
            break;
        }
        assert!(Instant::now() < end, "{seen}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_leaves_keeps_its_time_if_the_kernel_does_not_answer() {
    let (kernel, running) = watched().await;
    let web = balanced(service("web"), "198.51.100.8");
    let weight = || {
        let held = &kernel.lock().held;
        let mut reals = held.servers.values().flat_map(|(_, reals)| reals.values());
        let real = reals.find(|real| real.addr.ip() == ip("a1"));
        real.map(|real| real.weight)
    };
    let none = |op: &Op| matches!(op, Op::SetRealServer(_, real) if real.weight == 0);
    kernel.lock().swallow = Some(none);
    let changes = &running.changes;
    changes.send(batch(served(&web, &["a2"]))).await.unwrap();
    while weight() != Some(0) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    kernel.lock().swallow = None;
    // Change the endpoints before the kernel is read again.
    let more = served(&web, &["a2", "b1"]);
    changes.send(batch(more)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(weight(), Some(0));
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(weight(), None);
}

#[tokio::test(start_paused = true)]
async fn the_kernel_fails_while_it_refuses_everything_and_not_when_it_refuses_one_address() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().refuse = Some(|_| true);
    let mut running = start(&kernel);
    running.changes.send(first()).await.unwrap();
    let told = running.status.wait_for(|s| s.failing_since.is_some());
    let told = told.await.unwrap().clone();
    assert!(!told.passed && !told.is_starting);
    kernel.lock().refuse = None;
    let told = running.status.wait_for(|s| s.passed);
    assert_eq!(told.await.unwrap().failing_since, None);

    kernel.lock().refuse = Some(|op| *op == Op::AddAddress(ip("198.51.100.9")));
    let more = served(&balanced(service("more"), "198.51.100.9"), &["a1"]);
    running.changes.send(batch(more)).await.unwrap();
    let told = running.status.wait_for(|s| !s.problems.is_empty());
    told.await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(running.status.borrow().failing_since, None);

    kernel.lock().refuse = Some(|_| true);
    kernel.lock().flush_servers();
    let told = running.status.wait_for(|s| s.failing_since.is_some());
    let since = told.await.unwrap().failing_since;
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert_eq!(running.status.borrow().failing_since, since);
}
