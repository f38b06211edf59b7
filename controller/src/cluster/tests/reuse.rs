//! The reuse delay of a pool.

use std::time::Duration;

use ferrolb_api::change::Change;

use super::world::World;
use crate::testing::*;

const DELAY: Duration = Duration::from_secs(600);

fn lan(delay: Duration) -> Change {
    let mut lan = pool("lan", "10.0.0.1-10.0.0.2");
    lan.reuse_delay = delay;
    put_pool(lan)
}

/// `a/1` and `a/2` have the two addresses.
async fn full() -> World {
    let services = vec![service("a/1"), service("a/2")];
    let world = World::new(vec![lan(DELAY)], services).start().await;
    world.pass(Duration::from_secs(5)).await;
    world.reported();
    world
}

#[tokio::test(start_paused = true)]
async fn an_address_goes_to_another_service_when_the_delay_ends_and_no_sooner() {
    for next in [service("b/next"), service("b/next").asks("10.0.0.1")] {
        let world = full().await;
        // Both changes come in one batch.
        world.server().delete(&key("a/1"));
        world.apply(next).await;
        world.pass(DELAY - Duration::from_secs(2)).await;
        assert_eq!(world.server().shows("b/next"), "");
        let said = world.reported().join("\n");
        assert!(said.contains("ferrolb.io/reuse-delay"), "{said}");
        let (_, status) = world.server().pools.pop().unwrap();
        assert_eq!((status.assigned_v4, status.available_v4), (1, 0));
        world.pass(Duration::from_secs(2)).await;
        assert_eq!(world.server().shows("b/next"), "10.0.0.1");
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_service_gets_its_address_back_at_once() {
    let world = full().await;
    world.apply(service("b/waits")).await;
    world.delete("a/1").await;
    world.apply(service("a/1")).await;
    world.pass(2 * DELAY).await;
    assert_eq!(world.server().shows("a/1"), "10.0.0.1");
    // The delay begins anew each time.
    world.apply(service("a/1").cluster_only()).await;
    world.pass(DELAY / 2).await;
    assert_eq!(world.server().shows("b/waits"), "");
}

#[tokio::test(start_paused = true)]
async fn a_new_controller_knows_what_was_deleted_before_it_and_while_none_ran() {
    let mut world = full().await;
    world.delete("a/1").await;
    world.pass(Duration::from_secs(5)).await;
    world.stop().await;
    world.delete("a/2").await;
    world.apply(service("b/next")).await;
    world.restart(vec![]).await;
    world.pass(DELAY - Duration::from_secs(2)).await;
    assert_eq!(world.server().shows("b/next"), "");
    world.pass(Duration::from_secs(5)).await;
    assert_eq!(world.server().shows("b/next"), "10.0.0.1");
    let (_, status) = world.server().pools.pop().unwrap();
    assert_eq!(
        (status.available_v4, status.recently_used.unwrap().len()),
        (1, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn services_still_exchange_and_share_addresses() {
    let world = full().await;
    let one = service("a/1").asks("10.0.0.2").shares("k");
    world.server().apply(one.build());
    world.apply(service("a/2").asks("10.0.0.1")).await;
    let dns = service("a/dns").shares("k");
    world
        .apply(dns.port(ferrolb_api::view::Protocol::Udp, 53))
        .await;
    let shown = ["a/1", "a/2", "a/dns"].map(|name| world.server().shows(name));
    assert_eq!(shown, ["10.0.0.2", "10.0.0.1", "10.0.0.2"]);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_delay_counts_for_what_rests_already() {
    for delay in [Duration::ZERO, Duration::from_secs(5)] {
        let world = full().await;
        world.delete("a/1").await;
        world.apply(service("b/next")).await;
        world.other(lan(delay)).await;
        world.pass(delay).await;
        assert_eq!(world.server().shows("b/next"), "10.0.0.1");
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_rests_although_it_was_given_up_outside_of_its_pool() {
    let world = full().await;
    world.other(drop_pool("lan")).await;
    world.delete("a/1").await;
    world.other(lan(DELAY)).await;
    world.apply(service("b/next")).await;
    assert_eq!(world.server().shows("b/next"), "");
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_stops_records_what_came_and_went_in_its_last_second() {
    let mut world = World::new(vec![lan(DELAY)], vec![]).start().await;
    world.server().apply(service("a/1").build());
    world.pass(Duration::from_millis(10)).await;
    world.stop().await;
    world.delete("a/1").await;
    world.apply(service("b/next")).await;
    world.restart(vec![]).await;
    assert_eq!(world.server().shows("b/next"), "10.0.0.2");
}

#[tokio::test(start_paused = true)]
async fn a_shared_address_goes_back_to_each_service_that_had_it() {
    let tcp = || service("a/tcp").shares("k");
    let udp = service("a/udp")
        .shares("k")
        .port(ferrolb_api::view::Protocol::Udp, 53);
    let world = World::new(vec![lan(DELAY)], vec![tcp(), udp]).start().await;
    world.delete("a/tcp").await;
    world.delete("a/udp").await;
    world.apply(tcp()).await;
    assert_eq!(world.server().shows("a/tcp"), "10.0.0.1");
}

#[tokio::test(start_paused = true)]
async fn a_namespace_with_a_quota_cannot_empty_the_pool_by_moving() {
    let mut lan = pool("lan", "10.0.0.1-10.0.0.4");
    (lan.reuse_delay, lan.quota) = (DELAY, vec![("*".into(), 1)]);
    let world = World::new(vec![put_pool(lan)], vec![]).start().await;
    for last in 1..=4 {
        world
            .apply(service("a/1").asks(&format!("10.0.0.{last}")))
            .await;
    }
    for name in ["b/1", "c/1", "d/1"] {
        world.apply(service(name)).await;
    }
    let shown = ["b/1", "c/1", "d/1"].map(|name| world.server().shows(name));
    assert_eq!(shown, ["10.0.0.1", "10.0.0.2", ""]);
}
