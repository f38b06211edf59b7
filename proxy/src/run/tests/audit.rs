//! Tests that audits detect and repair changes by other programs.

use prometheus_client::registry::Registry;

use super::*;
use crate::datapath::ipvs::lower::ipvs::ordinary;
use crate::datapath::kernel::Observed;

#[tokio::test(start_paused = true)]
async fn an_address_that_is_no_longer_excluded_is_removed_though_the_kernel_is_unchanged() {
    let (kernel, left) = (MemoryKernel::new([ip("A")]), ip("203.0.113.1"));
    kernel.lock().held.addresses.insert(left);
    let running = start_with(&kernel, |config| {
        config.proxy.exclude_cidrs = vec![left.into()]
    });
    let plain = Change::Upsert(Object::ProxyConfig(config("A").proxy.into()));
    for (batch, stays) in [(first(), true), (batch(vec![plain]), false)] {
        running.changes.send(batch).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(kernel.lock().held.addresses.contains(&left), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leftover_server_is_removed_once_its_address_belongs_to_a_service() {
    let kernel = MemoryKernel::new([ip("A")]);
    let left = ordinary(
        (ip("198.51.100.9"), 81, Protocol::Tcp),
        config("A").proxy.scheduler,
        None,
    );
    let id = left.id;
    kernel
        .lock()
        .held
        .servers
        .insert(id, (left, Arc::default()));
    let running = start(&kernel);
    let later = batch(served(&balanced(service("later"), "198.51.100.9"), &["a1"]));
    for (batch, stays) in [(first(), true), (later, false)] {
        running.changes.send(batch).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(kernel.lock().held.servers.contains_key(&id), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_real_server_is_repaired_and_counted_once() {
    let (kernel, mut metrics) = (MemoryKernel::new([ip("A")]), Registry::default());
    let running = start_with(&kernel, |config| config.meter.register(&mut metrics));
    running.changes.send(first()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let held = kernel.lock().held.clone();
    kernel.lock().held.servers.values_mut().next().unwrap().1 = Arc::default();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(kernel.lock().held, held);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &metrics).unwrap();
    assert!(text.contains("ferrolb_proxy_repairs_total 1\n"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_change_does_not_wait_for_the_end_of_an_audit_and_the_audit_still_reaches_the_last_server()
 {
    let kernel = MemoryKernel::new([ip("A")]);
    let mut running = start(&kernel);
    let mut wide = balanced(service("wide"), "198.51.100.7");
    wide.ports = (1..=200).map(|n| port(n, Protocol::Tcp)).collect();
    let mut all = first();
    all.changes.push(upsert_service(&wide));
    running.changes.send(all).await.unwrap();
    wait(&mut running, &["198.51.100.7", "198.51.100.8"]).await;
    let last = || kernel.lock().held.servers.values().last().unwrap().1.len();
    assert_eq!(last(), 1);
    kernel.lock().held.servers.values_mut().last().unwrap().1 = Arc::default();
    while kernel.lock().reals_read == 0 {
        tokio::time::advance(Duration::from_millis(10)).await;
    }
    let new = served(&balanced(service("new"), "198.51.100.6"), &["a1"]);
    running.changes.send(batch(new)).await.unwrap();
    wait(
        &mut running,
        &["198.51.100.6", "198.51.100.7", "198.51.100.8"],
    )
    .await;
    assert!(kernel.lock().reals_read < 100 && last() == 0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(last(), 1);
}

#[tokio::test(start_paused = true)]
async fn flushes_in_a_row_are_each_repaired_within_a_second_until_they_look_like_a_fight() {
    let (kernel, _running) = watched().await;
    let held = kernel.lock().held.clone();
    let mut waits = Vec::new();
    for _ in 0..14 {
        kernel.lock().flush_servers();
        let start = Instant::now();
        while kernel.lock().held != held {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        waits.push(start.elapsed());
    }
    let (first, second) = (&waits[..10], Duration::from_secs(1));
    assert!(first.iter().all(|wait| *wait < second), "{waits:?}");
    assert!(waits[13] > 2 * second, "{waits:?}");
}

/// A Service with 200 virtual servers.
fn wide(n: u8) -> Change {
    let mut wide = balanced(service(&format!("wide-{n}")), &format!("198.51.100.{n}"));
    wide.ports = (1..=200).map(|n| port(n, Protocol::Tcp)).collect();
    upsert_service(&wide)
}

/// A proxy with about `servers` virtual servers and the default audit and retry intervals.
async fn large(kernel: &MemoryKernel, servers: usize, set: impl FnOnce(&mut Config)) -> Running {
    let mut running = start_with(kernel, |config| {
        (config.audit, config.watch) = (Duration::from_secs(30), Duration::from_secs(3600));
        config.retry = Duration::from_millis(100)..Duration::from_secs(30);
        set(config);
    });
    let mut all = first();
    all.changes
        .extend((10..=u8::MAX).take(servers / 200).map(wide));
    running.changes.send(all).await.unwrap();
    running.status.wait_for(|s| s.passed).await.unwrap();
    running
}

fn changed_setting(kernel: &MemoryKernel) {
    let [what, was, is] = ["sysctl x", "0", "1"].map(str::to_owned);
    kernel
        .lock()
        .meddled
        .push(CorrectedSetting { what, was, is });
}

const MINUTE: Duration = Duration::from_secs(60);

fn remove_last_real_servers(held: &mut Observed) {
    let mut reals = held.servers.values_mut().map(|(_, reals)| reals);
    *reals.rfind(|reals| !reals.is_empty()).unwrap() = Arc::default();
}

#[tokio::test(start_paused = true)]
async fn a_foreign_change_is_repaired_within_a_minute_at_any_size() {
    let changes: [fn(&mut Observed); 5] = [
        |held| drop(held.servers.pop_first()),
        remove_last_real_servers,
        |held| held.servers.values_mut().next().unwrap().0.persistence = Some(7),
        |held| _ = held.addresses.pop_last(),
        |held| _ = held.addresses.insert(ip("203.0.113.1")),
    ];
    for servers in [0, 2_000, 14_000] {
        let kernel = MemoryKernel::new([ip("A")]);
        let running = large(&kernel, servers, |_| {}).await;
        let held = kernel.lock().held.clone();
        for (index, change) in changes.iter().enumerate() {
            // The worst moment: an audit has just ended.
            let mends = kernel.lock().mends;
            while kernel.lock().mends == mends {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            change(&mut kernel.lock().held);
            changed_setting(&kernel);
            assert!(kernel.lock().held != held, "{servers} {index}");
            tokio::time::sleep(MINUTE - Duration::from_secs(1)).await;
            assert!(kernel.lock().held == held, "{servers} {index}");
            assert_eq!(running.status.borrow().problems.len(), 1, "the setting");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn changes_that_never_end_do_not_keep_a_foreign_change_from_being_repaired() {
    let kernel = MemoryKernel::new([ip("A")]);
    let running = large(&kernel, 10_000, |_| {}).await;
    let (held, began) = (kernel.lock().held.clone(), Instant::now());
    kernel.lock().held.servers.pop_last();
    while began.elapsed() < MINUTE {
        running.changes.send(batch(Vec::new())).await.unwrap();
        tokio::time::advance(Duration::from_millis(100)).await;
    }
    assert!(kernel.lock().held == held);
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_with_10_000_servers_compares_them_every_50_s_and_does_nothing_else() {
    let kernel = MemoryKernel::new([ip("A")]);
    let foreign = ordinary(
        (ip("203.0.113.9"), 81, Protocol::Tcp),
        config("A").proxy.scheduler,
        None,
    );
    let foreign = [(foreign.id, (foreign, Arc::default()))];
    kernel.lock().held.servers.extend(foreign);
    let _running = large(&kernel, 10_000, |_| {}).await;
    kernel.lock().log.clear();
    tokio::time::sleep(5 * MINUTE + Duration::from_secs(1)).await;
    let memory = kernel.lock();
    assert_eq!(memory.reals_read, 6 * memory.held.servers.len());
    assert_eq!((memory.full_reads, memory.log.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_lasting_refusal_is_retried_without_a_resync_and_hides_no_foreign_change() {
    let refusals: [fn(&Op) -> bool; 3] = [
        |op| *op == Op::AddAddress(ip("198.51.100.9")),
        |op| matches!(op, Op::SetVirtualServer(server) if server.persistence.is_some()),
        |op| *op == Op::DelAddress(ip("198.51.100.10")),
    ];
    for (index, refuse) in refusals.into_iter().enumerate() {
        let (kernel, mut metrics) = (MemoryKernel::new([ip("A")]), Registry::default());
        let mut running = large(&kernel, 200, |c| c.meter.register(&mut metrics)).await;
        kernel.lock().refuse = Some(refuse);
        let mut more = balanced(service("more"), "198.51.100.9");
        more.affinity_seconds = Some(60);
        let mut changes = served(&more, &["a1"]);
        changes.push(Change::Remove(
            Kind::Service,
            service("wide-10").key.clone(),
        ));
        running.changes.send(batch(changes)).await.unwrap();
        tokio::time::sleep(2 * MINUTE).await;
        let full_reads = kernel.lock().full_reads;
        kernel.lock().log.clear();
        tokio::time::sleep(5 * MINUTE).await;
        assert_eq!(kernel.lock().full_reads, full_reads, "{index}");
        assert!(kernel.lock().log.iter().any(refuse), "{index}");
        assert!(!running.status.borrow().problems.is_empty(), "{index}");

        let held = kernel.lock().held.clone();
        remove_last_real_servers(&mut kernel.lock().held);
        tokio::time::sleep(MINUTE).await;
        assert!(kernel.lock().held == held, "{index}");
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &metrics).unwrap();
        assert!(text.contains("ferrolb_proxy_repairs_total 1\n"), "{text}");

        kernel.lock().refuse = None;
        tokio::time::sleep(MINUTE).await;
        assert_eq!(running.status.borrow().problems, [], "{index}");
        assert!(!kernel.lock().held.addresses.contains(&ip("198.51.100.10")));
        wait(&mut running, &["198.51.100.8", "198.51.100.9"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_change_that_makes_the_kernel_refuse_a_change_is_repaired_at_once() {
    let kernel = MemoryKernel::new([ip("A")]);
    let running = large(&kernel, 0, |_| {}).await;
    kernel.lock().flush_servers();
    let web = served(&balanced(service("web"), "198.51.100.8"), &["a1", "a2"]);
    running.changes.send(batch(web)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let memory = kernel.lock();
    let reals = memory.held.servers.values().map(|(_, reals)| reals.len());
    assert_eq!(reals.sum::<usize>(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_question_has_the_kernel_inspected_at_once_but_not_again_and_again() {
    let (kernel, mut inspections) = (MemoryKernel::new([ip("A")]), None);
    let keep = |config: &mut Config| inspections = Some(config.meter.inspections().clone());
    let running = large(&kernel, 2_000, keep).await;
    let (inspections, began) = (inspections.unwrap(), Instant::now());
    changed_setting(&kernel);
    inspections.fresh().await;
    assert_eq!(running.status.borrow().problems.len(), 1);
    for _ in 0..4 {
        changed_setting(&kernel);
        inspections.fresh().await;
        assert!(kernel.lock().meddled.is_empty());
    }
    changed_setting(&kernel);
    inspections.fresh().await;
    assert_eq!((kernel.lock().meddled.len(), began), (1, Instant::now()));
    tokio::time::sleep(Duration::from_secs(3)).await;
    inspections.fresh().await;
    assert!(kernel.lock().meddled.is_empty());
    inspections.fresh().await;
    assert_eq!(running.status.borrow().problems.len(), 1, "it stays named");
}

#[tokio::test(start_paused = true)]
async fn counters_are_read_less_often_the_more_virtual_servers_there_are() {
    let (kernel, mut inspections) = (MemoryKernel::new([ip("A")]), None);
    let keep = |config: &mut Config| inspections = Some(config.meter.inspections().clone());
    let running = large(&kernel, 2_000, keep).await;
    let inspections = inspections.unwrap();
    let readings = async || {
        let before = kernel.lock().countings;
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            inspections.fresh().await;
        }
        kernel.lock().countings - before
    };
    assert_eq!(readings().await, 10);
    running
        .changes
        .send(batch((20..30).map(wide).collect()))
        .await
        .unwrap();
    while kernel.lock().held.servers.len() < 4000 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(readings().await, 3);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_ipvsadm_save_is_repaired_within_a_second_among_many_servers() {
    let web = balanced(service("web"), "198.51.100.8");
    let mut moved = web.clone();
    moved.ports = vec![port(81, Protocol::Tcp)];
    for change in [served(&web, &["a2"]), served(&moved, &["a1"])] {
        let (kernel, running) = watched().await;
        running.changes.send(batch(vec![wide(7)])).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let saved = kernel.lock().held.servers.clone();
        running.changes.send(batch(change)).await.unwrap();
        tokio::time::sleep(MINUTE).await;
        let right = std::mem::replace(&mut kernel.lock().held.servers, saved.clone());
        assert!(right != saved);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(kernel.lock().held.servers == right);
    }
}
