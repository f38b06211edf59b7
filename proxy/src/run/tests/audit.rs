//! What audits find.

use prometheus_client::registry::Registry;

use super::*;
use crate::kernel::Observed;
use crate::lower::ipvs::ordinary;
use crate::run::audits_for;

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

/// A proxy with 2,000 virtual servers and the usual pause between audits.
async fn large(kernel: &MemoryKernel, set: impl FnOnce(&mut Config)) -> Running {
    let mut running = start_with(kernel, |config| {
        (config.audit, config.watch) = (Duration::from_secs(30), Duration::from_secs(3600));
        set(config);
    });
    let mut all = first();
    all.changes.extend((10..20).map(wide));
    running.changes.send(all).await.unwrap();
    running.status.wait_for(|s| s.passed).await.unwrap();
    running
}

fn changed_setting(kernel: &MemoryKernel) {
    let [what, was, is] = ["sysctl x", "0", "1"].map(str::to_owned);
    kernel.lock().meddled.push(Mended { what, was, is });
}

#[tokio::test(start_paused = true)]
async fn each_audit_checks_all_settings_and_a_share_of_many_servers() {
    let kernel = MemoryKernel::new([ip("A")]);
    let running = large(&kernel, |_| {}).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut shares = Vec::new();
    for _ in 0..10 {
        changed_setting(&kernel);
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(running.status.borrow().problems.len(), 1);
        assert!(kernel.lock().meddled.is_empty());
        shares.push(std::mem::take(&mut kernel.lock().reals_read));
    }
    assert!(shares.iter().all(|share| *share <= 400), "{shares:?}");
    assert!(shares.iter().sum::<usize>() > 3000, "{shares:?}");
}

#[tokio::test(start_paused = true)]
async fn a_single_change_among_many_servers_is_repaired_within_one_comparison_whenever_it_is_made()
{
    let changes: [fn(&mut Observed); 5] = [
        |held| drop(held.servers.pop_first()),
        |held| {
            let mut reals = held.servers.values_mut().map(|(_, reals)| reals);
            *reals.rfind(|reals| !reals.is_empty()).unwrap() = Arc::default();
        },
        |held| held.servers.values_mut().next().unwrap().0.persistence = Some(7),
        |held| _ = held.addresses.pop_last(),
        |held| _ = held.addresses.insert(ip("203.0.113.1")),
    ];
    let kernel = MemoryKernel::new([ip("A")]);
    let _running = large(&kernel, |_| {}).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let held = kernel.lock().held.clone();
    let audits = |count: usize| tokio::time::sleep(Duration::from_secs(30 * count as u64));
    for (index, change) in changes.iter().enumerate() {
        for after in 0..=audits_for(&held) {
            audits(after).await;
            change(&mut kernel.lock().held);
            assert!(kernel.lock().held != held, "{index}");
            audits(audits_for(&held)).await;
            assert!(kernel.lock().held == held, "{index} after {after}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_has_the_kernel_inspected_at_once_but_not_again_and_again() {
    let (kernel, mut inspections) = (MemoryKernel::new([ip("A")]), None);
    let keep = |config: &mut Config| inspections = Some(config.meter.inspections().clone());
    let running = large(&kernel, keep).await;
    let (inspections, began) = (inspections.unwrap(), Instant::now());
    changed_setting(&kernel);
    inspections.fresh().await;
    assert_eq!(running.status.borrow().problems.len(), 1);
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
    let running = large(&kernel, keep).await;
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
