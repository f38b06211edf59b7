//! The reuse delay of a pool.

use std::time::Duration;

use ferrolb_api::change::Change;

use super::harness::Harness;
use crate::testing::*;

const DELAY: Duration = Duration::from_secs(600);

fn lan(delay: Duration) -> Change {
    let mut lan = pool("lan", "10.0.0.1-10.0.0.2");
    lan.reuse_delay = delay;
    put_pool(lan)
}

/// `a/1` and `a/2` have the two addresses.
async fn full() -> Harness {
    let services = vec![service("a/1"), service("a/2")];
    let harness = Harness::new(vec![lan(DELAY)], services).start().await;
    harness.pass(Duration::from_secs(5)).await;
    harness.reported();
    harness
}

#[tokio::test(start_paused = true)]
async fn an_address_goes_to_another_service_when_the_delay_ends_and_no_sooner() {
    for next in [service("b/next"), service("b/next").asks("10.0.0.1")] {
        let harness = full().await;
        // Both changes come in one batch.
        harness.server().delete(&key("a/1"));
        harness.apply(next).await;
        harness.pass(DELAY - Duration::from_secs(2)).await;
        assert_eq!(harness.server().shows("b/next"), "");
        let said = harness.reported().join("\n");
        assert!(said.contains("ferrolb.io/reuse-delay"), "{said}");
        let (_, status) = harness.server().pools.pop().unwrap();
        assert_eq!((status.assigned_v4, status.available_v4), (1, 0));
        harness.pass(Duration::from_secs(2)).await;
        assert_eq!(harness.server().shows("b/next"), "10.0.0.1");
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_service_gets_its_address_back_at_once() {
    let harness = full().await;
    harness.apply(service("b/waits")).await;
    harness.delete("a/1").await;
    harness.apply(service("a/1")).await;
    harness.pass(2 * DELAY).await;
    assert_eq!(harness.server().shows("a/1"), "10.0.0.1");
    // The delay begins anew each time.
    harness.apply(service("a/1").cluster_only()).await;
    harness.pass(DELAY / 2).await;
    assert_eq!(harness.server().shows("b/waits"), "");
}

#[tokio::test(start_paused = true)]
async fn a_new_controller_knows_what_was_deleted_before_it_and_while_none_ran() {
    let mut harness = full().await;
    harness.delete("a/1").await;
    harness.pass(Duration::from_secs(5)).await;
    harness.stop().await;
    harness.delete("a/2").await;
    harness.apply(service("b/next")).await;
    harness.restart(vec![]).await;
    harness.pass(DELAY - Duration::from_secs(2)).await;
    assert_eq!(harness.server().shows("b/next"), "");
    harness.pass(Duration::from_secs(5)).await;
    assert_eq!(harness.server().shows("b/next"), "10.0.0.1");
    let (_, status) = harness.server().pools.pop().unwrap();
    assert_eq!(
        (status.available_v4, status.recently_used.unwrap().len()),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn services_still_exchange_and_share_addresses() {
    let harness = full().await;
    let one = service("a/1").asks("10.0.0.2").shares("k");
    harness.server().apply(one.build());
    harness.apply(service("a/2").asks("10.0.0.1")).await;
    let dns = service("a/dns").shares("k");
    harness
        .apply(dns.port(ferrolb_api::view::Protocol::Udp, 53))
        .await;
    let shown = ["a/1", "a/2", "a/dns"].map(|name| harness.server().shows(name));
    assert_eq!(shown, ["10.0.0.2", "10.0.0.1", "10.0.0.2"]);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_delay_counts_for_what_rests_already() {
    for delay in [Duration::ZERO, Duration::from_secs(5)] {
        let harness = full().await;
        harness.delete("a/1").await;
        harness.apply(service("b/next")).await;
        harness.other(lan(delay)).await;
        harness.pass(delay).await;
        assert_eq!(harness.server().shows("b/next"), "10.0.0.1");
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_rests_although_it_was_given_up_outside_of_its_pool() {
    let harness = full().await;
    harness.other(drop_pool("lan")).await;
    harness.delete("a/1").await;
    harness.other(lan(DELAY)).await;
    harness.apply(service("b/next")).await;
    assert_eq!(harness.server().shows("b/next"), "");
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_stops_records_what_came_and_went_in_its_last_second() {
    let mut harness = Harness::new(vec![lan(DELAY)], vec![]).start().await;
    harness.server().apply(service("a/1").build());
    harness.pass(Duration::from_millis(10)).await;
    harness.stop().await;
    harness.delete("a/1").await;
    harness.apply(service("b/next")).await;
    harness.restart(vec![]).await;
    assert_eq!(harness.server().shows("b/next"), "10.0.0.2");
}

#[tokio::test(start_paused = true)]
async fn a_shared_address_goes_back_to_each_service_that_had_it() {
    let tcp = || service("a/tcp").shares("k");
    let udp = service("a/udp")
        .shares("k")
        .port(ferrolb_api::view::Protocol::Udp, 53);
    let harness = Harness::new(vec![lan(DELAY)], vec![tcp(), udp])
        .start()
        .await;
    harness.delete("a/tcp").await;
    harness.delete("a/udp").await;
    harness.apply(tcp()).await;
    assert_eq!(harness.server().shows("a/tcp"), "10.0.0.1");
}

#[tokio::test(start_paused = true)]
async fn a_namespace_with_a_quota_cannot_empty_the_pool_by_moving() {
    let mut lan = pool("lan", "10.0.0.1-10.0.0.4");
    (lan.reuse_delay, lan.quota) = (DELAY, vec![("*".into(), 1)]);
    let harness = Harness::new(vec![put_pool(lan)], vec![]).start().await;
    for last in 1..=4 {
        harness
            .apply(service("a/1").asks(&format!("10.0.0.{last}")))
            .await;
    }
    for name in ["b/1", "c/1", "d/1"] {
        harness.apply(service(name)).await;
    }
    let shown = ["b/1", "c/1", "d/1"].map(|name| harness.server().shows(name));
    assert_eq!(shown, ["10.0.0.1", "10.0.0.2", ""]);
}
