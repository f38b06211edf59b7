//! Services that request an IPVS scheduler that is missing from the kernel.

use ferrolb_api::problem::Problem;
use ferrolb_api::view::Service;

use super::*;

/// A Service that asks for `lc`.
fn wishing() -> Service {
    let mut web = balanced(service("web"), "198.51.100.8");
    web.cluster_ips = vec![ip("10.96.0.1")];
    web.annotations_mut().scheduler = Some("lc".parse());
    web
}

/// The first batch: `web` with one endpoint, and the Node.
fn first_of(web: &Service) -> Batch {
    let mut changes = served(web, &["a1"]);
    changes.push(Change::Upsert(Object::Node(node("A", 0).into())));
    batch(changes)
}

fn messages(snapshot: &Snapshot) -> Vec<String> {
    snapshot.problems.iter().map(Problem::message).collect()
}

/// The scheduler of every virtual server.
fn schedulers(kernel: &MemoryKernel) -> BTreeSet<String> {
    let held = &kernel.lock().held;
    let servers = held.servers.values();
    servers
        .map(|(server, _)| server.scheduler.to_string())
        .collect()
}

#[tokio::test]
async fn a_scheduler_that_the_kernel_lacks_leaves_the_service_the_usual_one_until_it_is_there() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().lacks.insert("lc".to_owned());
    let mut running = start(&kernel);
    let web = wishing();
    running.changes.send(first_of(&web)).await.unwrap();
    wait(&mut running, &["10.96.0.1", "198.51.100.8"]).await;
    let status = Arc::clone(&running.services()["default/web"]);
    assert!(status.programmed);
    let (reason, problem) = status.refusal().unwrap();
    assert_eq!(reason.to_string(), "NoScheduler");
    assert_eq!(
        status.scheduler_refused,
        Some(crate::snapshot::NoScheduler::Lacking)
    );
    assert_eq!(
        format!("{}: {}", problem.field, problem.message()),
        "metadata.annotations[ferrolb.io/scheduler]: this node's kernel has no IPVS scheduler lc, so rr is used: load it with \
         `modprobe ip_vs_lc`, or choose another scheduler"
    );
    assert_eq!(schedulers(&kernel), BTreeSet::from(["rr".to_owned()]));
    assert_eq!(running.status.borrow().problems, []);
    // An endpoint change does not retry the missing scheduler.
    let before = kernel.lock().log.len();
    running
        .changes
        .send(batch(served(&web, &["a1", "a2"])))
        .await
        .unwrap();
    while kernel
        .lock()
        .held
        .servers
        .values()
        .any(|(_, reals)| reals.len() < 2)
    {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // An audit retries the scheduler on the first virtual server only.
    let asked = |op: &Op| {
        matches!(op, Op::SetVirtualServer(s) if s.id == VirtualServerId::Address {
            addr: ip("198.51.100.8"), port: 80, protocol: Default::default()
        })
    };
    let log = kernel.lock().log[before..].to_vec();
    assert_eq!(log.iter().filter(|op| asked(op)).count(), 0, "{log:?}");
    // An audit detects that the scheduler's module has been loaded.
    kernel.lock().lacks.clear();
    running.without_problems().await;
    assert_eq!(schedulers(&kernel), BTreeSet::from(["lc".to_owned()]));
    assert!(running.services()["default/web"].programmed);
}

#[tokio::test]
async fn a_usual_scheduler_that_the_kernel_lacks_is_an_error_and_not_a_matter_of_the_service() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel
        .lock()
        .lacks
        .extend(["lc".to_owned(), "rr".to_owned()]);
    let mut running = start(&kernel);
    running.changes.send(first_of(&wishing())).await.unwrap();
    let seen = running.status.wait_for(|s| s.failing_since.is_some());
    let seen = seen.await.unwrap().clone();
    assert!(
        messages(&seen)
            .iter()
            .any(|e| e.starts_with("the kernel has no IPVS scheduler rr: load it with")),
        "{seen:?}"
    );
    assert!(!seen.passed);
    assert!(!running.services()["default/web"].programmed);
    kernel.lock().lacks.remove("rr");
    wait(&mut running, &["10.96.0.1", "198.51.100.8"]).await;
    assert_eq!(schedulers(&kernel), BTreeSet::from(["rr".to_owned()]));
}

#[tokio::test]
async fn a_scheduler_that_services_lacked_and_that_becomes_the_usual_one_is_named_and_replaced() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().lacks.insert("lc".to_owned());
    let mut running = start(&kernel);
    running.changes.send(first_of(&wishing())).await.unwrap();
    wait(&mut running, &["10.96.0.1", "198.51.100.8"]).await;
    let config = ProxyConfig {
        scheduler: "lc".parse().unwrap(),
        ..crate::testing::proxy_config()
    };
    let config = Change::Upsert(Object::ProxyConfig(Box::new(config)));
    running.changes.send(batch(vec![config])).await.unwrap();
    let seen = running.status.wait_for(|s| !s.problems.is_empty());
    let seen = tokio::time::timeout(Duration::from_secs(20), seen).await;
    let errors = messages(&seen.expect("in time").unwrap());
    assert!(
        errors.len() == 1
            && errors[0].starts_with("the kernel has no IPVS scheduler lc, so rr is used"),
        "{errors:?}"
    );
    kernel.lock().lacks.clear();
    running.without_problems().await;
    let gone = running.status.wait_for(|s| s.problems.is_empty());
    tokio::time::timeout(Duration::from_secs(20), gone)
        .await
        .expect("in time")
        .unwrap();
    assert_eq!(schedulers(&kernel), BTreeSet::from(["lc".to_owned()]));
}

#[tokio::test]
async fn a_scheduler_that_does_not_exist_leaves_the_service_the_usual_one_and_is_counted() {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut metrics = prometheus_client::registry::Registry::default();
    let mut running = start_with(&kernel, |config| config.meter.register(&mut metrics));
    let mut web = wishing();
    web.annotations_mut().scheduler = Some("fastest".parse());
    running.changes.send(first_of(&web)).await.unwrap();
    wait(&mut running, &["10.96.0.1", "198.51.100.8"]).await;
    assert_eq!(schedulers(&kernel), BTreeSet::from(["rr".to_owned()]));
    let status = Arc::clone(&running.services()["default/web"]);
    assert_eq!(status.refusal().unwrap().0.to_string(), "NoScheduler");
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &metrics).unwrap();
    assert!(
        text.contains("ferrolb_proxy_unknown_schedulers 1\n"),
        "{text}"
    );
}

#[tokio::test]
async fn a_node_whose_kernel_lacks_the_configured_scheduler_serves_with_round_robin_until_it_is_there()
 {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().lacks.insert("twos".to_owned());
    let mut running = start_with(&kernel, |config| {
        config.proxy.scheduler = "twos".parse().unwrap()
    });
    let mut web = wishing();
    web.annotations_mut().scheduler = None;
    running.changes.send(first_of(&web)).await.unwrap();
    wait(&mut running, &["10.96.0.1", "198.51.100.8"]).await;
    assert_eq!(schedulers(&kernel), BTreeSet::from(["rr".to_owned()]));
    assert_eq!(running.services()["default/web"].problems, []);
    let said = messages(&running.status.borrow()).concat();
    assert!(
        said.starts_with("the kernel has no IPVS scheduler twos, so rr is used"),
        "{said}"
    );
    kernel.lock().lacks.clear();
    let gone = running.status.wait_for(|s| s.problems.is_empty());
    tokio::time::timeout(Duration::from_secs(20), gone)
        .await
        .expect("in time")
        .unwrap();
    assert_eq!(schedulers(&kernel), BTreeSet::from(["twos".to_owned()]));
}

#[tokio::test]
async fn a_scheduler_that_turns_out_to_be_lacking_is_replaced_in_all_portions_of_a_start() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().lacks.insert("lc".to_owned());
    let mut running = start(&kernel);
    // Each Service has more than half of the real servers that one pass allows.
    let addresses = ["10.96.0.1", "10.96.0.2", "10.96.0.3"];
    let ports = u16::try_from(MAX_REAL_SERVERS_PER_PASS / 6).unwrap();
    let large = addresses.map(|addr| {
        let mut large = service(addr);
        large.cluster_ips.push(ip(addr));
        large.ports = (1..=ports).map(|n| port(n, Protocol::Tcp)).collect();
        large.annotations_mut().scheduler = Some("lc".parse());
        served(&large, &["a1", "a2", "b1", "b2"])
    });
    running.changes.send(batch(large.concat())).await.unwrap();
    let first = running
        .status
        .wait_for(|s| s.passed || s.failing_since.is_some())
        .await
        .unwrap()
        .clone();
    assert!(first.passed && first.problems.is_empty(), "{first:?}");
    assert_eq!(schedulers(&kernel), BTreeSet::from(["rr".to_owned()]));
    let reals: usize = kernel
        .lock()
        .held
        .servers
        .values()
        .map(|(_, reals)| reals.len())
        .sum();
    assert_eq!(reals, 3 * 4 * usize::from(ports));
    wait(&mut running, &addresses).await;
}
