//! Statuses that other controllers wrote, before and after a takeover.

use ferrolb_api::change::Change;
use ferrolb_api::internal::STATUS_MANAGER;

use super::harness::Harness;
use super::pools;
use crate::testing::*;

fn written(name: &str, manager: &str, ip: &str) -> Builder {
    service(name)
        .shown(ip)
        .labelled(&format!("{STATUS_MANAGER}={manager}"))
}

async fn before_takeover(pools: Vec<Change>, services: Vec<Builder>) -> Harness {
    let mut harness = Harness::new(pools, services);
    harness.keeps_foreign = true;
    harness.start().await
}

#[tokio::test(start_paused = true)]
async fn a_foreign_status_stays_until_the_takeover_and_nobody_else_gets_its_ip() {
    let services = vec![
        written("a/inside", "kube-vip", "172.17.255.1"),
        written("a/outside", "k3s", "192.0.2.1"),
        service("a/new"),
    ];
    let mut harness = before_takeover(pools(), services).await;
    assert_eq!(harness.writes().len(), 1);
    assert_eq!(harness.server().shows("a/new"), "172.17.255.2");
    assert!(
        !harness.reported().concat().contains("172.17.255.1"),
        "the pool has no conflict"
    );
    harness.keeps_foreign = false;
    harness.restart(vec![]).await;
    assert_eq!(harness.server().shows("a/inside"), "172.17.255.1");
    assert_eq!(harness.server().shows("a/outside"), "172.17.255.3");
}

#[tokio::test(start_paused = true)]
async fn an_old_metallb_status_is_adopted_once_a_pool_has_its_ip() {
    let harness = before_takeover(pools(), vec![written("a/1", "controller", "192.0.2.7")]).await;
    assert_eq!(harness.writes(), []);
    harness
        .other(put_pool(pool("old", "192.0.2.1-192.0.2.9")))
        .await;
    assert_eq!(harness.server().shows("a/1"), "192.0.2.7");
    assert_eq!(harness.server().noted("a/1").as_deref(), Some("old"));
}

#[tokio::test(start_paused = true)]
async fn an_ip_that_another_controller_withdraws_is_not_written_back() {
    let harness = before_takeover(vec![], vec![written("a/1", "k3s", "192.0.2.1")]).await;
    harness.server().store_as_it_is(service("a/1").build());
    harness.wait_until_idle().await;
    assert_eq!(harness.writes(), []);
}
