//! What a controller makes of the statuses that it finds at its start, and of late writes of its predecessor.

use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::refusal::Refusal;
use ferrolb_api::view::{IngressAddress, Protocol};

use super::harness::Harness;
use super::pools;
use crate::testing::*;

#[tokio::test(start_paused = true)]
async fn a_restart_writes_nothing_moves_nobody_and_says_again_who_waits() {
    let mut harness = Harness::new(pools(), ["a/1", "a/2", "a/3", "a/4"].map(service).into())
        .start()
        .await;
    harness.delete("a/1").await;
    let before = harness.server().services.clone();
    assert_eq!(harness.server().shows("a/4"), "172.17.255.1");
    harness.apply(service("a/5")).await;
    harness.writes();
    harness.reported();
    for _ in 0..3 {
        harness.restart(vec![]).await;
        harness.pass(Duration::from_secs(120)).await;
        let reported = harness.reported();
        assert_eq!(reported.len(), 1, "{reported:?}");
        assert!(reported[0].starts_with("a/5 AllocationFailed: PoolExhausted"));
    }
    assert_eq!(harness.writes(), vec![]);
    let after = harness.server().services.clone();
    for (key, service) in before {
        assert_eq!(after[&key].ingress, service.ingress);
    }
}

#[tokio::test(start_paused = true)]
async fn addresses_of_a_pool_that_is_missing_or_unreadable_at_the_start_are_left_alone() {
    let mut harness = Harness::new(pools(), vec![service("a/1")]).start().await;
    harness.writes();
    harness.reported();
    harness.stop().await;
    harness.server().others.clear();
    harness.restart(vec![]).await;
    harness.stop().await;
    harness.server().others = vec![put_pool(pool("other", "10.9.0.1-10.9.0.9"))];
    let pool = Subject::object_of(Kind::IpAddressPool, key("metallb-system/default"));
    let cause = Cause::Invalid {
        text: "this is no range".into(),
    };
    let unreadable = Problem::new(pool, cause).field("spec.addresses[0]");
    harness.restart(vec![unreadable]).await;
    assert_eq!(harness.writes(), vec![]);
    let reported = harness.reported();
    let kept = |t: &String| t.starts_with("a/1 AllocationFailed") && t.contains("it keeps");
    let of_pool = reported
        .iter()
        .filter(|t| t.starts_with("metallb-system/default InvalidPool: "));
    assert_eq!(of_pool.count(), 1, "{reported:?}");
    assert_eq!(
        reported.iter().filter(|t| kept(t)).count(),
        2,
        "{reported:?}"
    );
    assert_eq!(reported.len(), 3, "{reported:?}");
    assert_eq!(harness.server().shows("a/1"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn where_the_kind_of_pools_is_not_known_a_configmap_alone_moves_services() {
    let legacy = |range: &str| {
        let key = key("metallb-system/config");
        let config = LegacyConfig::new(key, vec![pool("default", range)], vec![]);
        Change::Upsert(Object::LegacyConfig(config.into()))
    };
    let pools = vec![legacy("172.17.255.1-172.17.255.3")];
    let mut harness = Harness::new(pools, vec![service("a/1")]).start().await;
    let pools = Subject::Kind {
        kind: Kind::IpAddressPool,
    };
    let refusal = Refusal::UnknownKind {
        kind: "ipaddresspools.metallb.io".into(),
    };
    let unknown = Problem::new(pools, Cause::Api { refusal });
    harness.restart(vec![unknown]).await;
    harness.other(legacy("10.9.0.1-10.9.0.9")).await;
    assert_eq!(harness.server().shows("a/1"), "10.9.0.1");
}

#[tokio::test(start_paused = true)]
async fn a_restart_while_two_pools_overlap_moves_nobody_from_one_to_the_other() {
    let pools = vec![put_pool(pool("b", "10.0.0.4-10.0.0.5"))];
    let mut harness = Harness::new(pools, vec![service("x/web")]).start().await;
    // Before the restart the older pool is in force; after it, the pool whose name comes first.
    harness
        .other(put_pool(pool("a", "10.0.0.1-10.0.0.4")))
        .await;
    harness.writes();
    harness.restart(vec![]).await;
    harness.pass(Duration::from_secs(120)).await;
    assert_eq!(harness.writes(), vec![]);
    assert_eq!(harness.server().shows("x/web"), "10.0.0.4");
    assert_eq!(harness.server().noted("x/web").as_deref(), Some("b"));
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_the_older_of_two_overlapping_pools_still_has_what_it_reserves() {
    let mut pools = [
        pool("old", "10.0.0.1-10.0.0.5"),
        pool("new", "10.0.0.5-10.0.0.9"),
    ];
    (pools[0].created, pools[1].created) = (Some(1), Some(2));
    pools[0].reserved = vec![(ip("10.0.0.5"), key("a/db"))];
    let asks = service("b/2").pool("new").asks("10.0.0.5");
    let services = vec![service("b/1").pool("new"), asks];
    let mut harness = Harness::new(pools.map(put_pool).into(), services)
        .start()
        .await;
    harness.restart(vec![]).await;
    let shown = ["b/1", "b/2"].map(|name| harness.server().shows(name));
    assert_eq!(shown, ["10.0.0.6", ""]);
}

#[tokio::test(start_paused = true)]
async fn of_two_that_clash_at_the_start_neither_loses_its_address_until_one_changes() {
    let tcp = || service("x/tcp").shares("k").asks("172.17.255.1");
    let udp = || service("x/udp").shares("k").asks("172.17.255.1");
    let port = |s: crate::testing::Builder, protocol| s.port(protocol, 53);
    let both = vec![port(tcp(), Protocol::Tcp), port(udp(), Protocol::Udp)];
    let mut harness = Harness::new(pools(), both).start().await;
    harness.stop().await;
    harness.apply(port(tcp(), Protocol::Udp)).await;
    harness.writes();
    harness.restart(vec![]).await;
    let errors = |harness: &Harness| {
        let ports = |name| harness.server().services[&key(name)].ingress_ports.clone();
        ["x/tcp", "x/udp"].map(|name| ports(name).iter().filter(|p| p.clashes).count())
    };
    assert_eq!(errors(&harness), [1, 1]);
    let reported = harness.reported().join("; ");
    assert!(
        reported.contains("x/udp AllocationFailed: PortClash"),
        "{reported}"
    );
    for name in ["x/tcp", "x/udp"] {
        assert_eq!(harness.server().shows(name), "172.17.255.1");
    }
    // A repaired problem is dropped from the reports, and a Service that changes into a clash has to move.
    harness.apply(port(tcp(), Protocol::Tcp)).await;
    assert_eq!(errors(&harness), [0, 0]);
    harness.apply(port(tcp(), Protocol::Udp)).await;
    assert_eq!(harness.server().shows("x/udp"), "172.17.255.1");
    assert_eq!(harness.server().shows("x/tcp"), "");
}

#[tokio::test(start_paused = true)]
async fn of_two_that_show_one_address_without_sharing_it_the_older_keeps_it() {
    for (older, younger) in [("x/a", "x/b"), ("x/b", "x/a")] {
        let mut harness = Harness::new(pools(), vec![]);
        for (name, created) in [(younger, 2), (older, 1)] {
            let mut doubled = service(name).shown("172.17.255.2").build();
            doubled.created = Some(created);
            harness.server().apply(doubled);
        }
        harness.restart(vec![]).await;
        assert_eq!(harness.server().shows(older), "172.17.255.2");
        assert_eq!(harness.server().shows(younger), "172.17.255.1");
        let said = format!(
            "{younger} AddressInUse: the Service loses 172.17.255.2, because the older Service {older} has"
        );
        let reported = harness.reported();
        assert!(reported[0].starts_with(&said), "{reported:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_write_that_doubles_an_address_is_undone_at_once_with_an_event() {
    let pools = vec![put_pool(pool("default", "172.17.255.1-172.17.255.1"))];
    let harness = Harness::new(pools, vec![service("x/a"), service("x/b")])
        .start()
        .await;
    harness.reported();
    let mut late = harness.server().services[&key("x/b")].clone();
    late.ingress = service("x/b").shown("172.17.255.1").build().ingress;
    for _ in 0..3 {
        harness.server().store_as_it_is(late.clone());
        harness.wait_until_idle().await;
        let shown = ["x/a", "x/b"].map(|name| harness.server().shows(name));
        assert_eq!(shown, ["172.17.255.1", ""]);
    }
    let (said, reported) = (
        "x/b AddressInUse: the Service loses 172.17.255.1, because Service x/a",
        harness.reported(),
    );
    assert!(reported[0].starts_with(said), "{reported:?}");
}

#[tokio::test(start_paused = true)]
async fn the_older_service_wins_only_against_what_a_new_controller_has_just_given() {
    const ONE: &str = "172.17.255.1";
    for (is_older, was_adopted, after, names_pool, wins) in [
        (true, false, 1, true, true),
        (false, false, 1, true, false),
        (true, true, 1, true, false),
        (true, false, 61, true, false),
        (true, false, 1, false, false),
    ] {
        let what = format!("{is_older} {was_adopted} {after} {names_pool}");
        let pools = vec![put_pool(pool("default", "172.17.255.1-172.17.255.1"))];
        let mut harness = Harness::new(pools, vec![]);
        for (name, created) in [("x/a", 2), ("x/b", if is_older { 1 } else { 3 })] {
            let mut service = service(name).build();
            service.created = Some(created);
            harness.server().apply(service);
        }
        for _ in 0..=u8::from(was_adopted) {
            harness.restart(vec![]).await;
        }
        harness.pass(Duration::from_secs(after)).await;
        let mut late = harness.server().services[&key("x/b")].clone();
        late.ingress = service("x/b").shown(ONE).build().ingress;
        late.allocated_from = names_pool.then(|| "default".into());
        harness.server().store_as_it_is(late);
        harness.pass(Duration::from_secs(1)).await;
        let shown = ["x/a", "x/b"].map(|name| harness.server().shows(name));
        assert_eq!(shown, if wins { ["", ONE] } else { [ONE, ""] }, "{what}");
        let said =
            "x/a AddressInUse: the Service loses 172.17.255.1, because the older Service x/b";
        assert_eq!(harness.reported().join("; ").contains(said), wins, "{what}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_a_pool_keeps_what_an_older_one_took_in_by_mistake() {
    let aged = |name, range, created| {
        let created = Some(created);
        put_pool(ferrolb_api::crd::IpAddressPool {
            created,
            ..pool(name, range)
        })
    };
    let pools = vec![
        aged("open", "10.0.0.1-10.0.0.1", 1),
        aged("own", "10.0.0.5-10.0.0.8", 2),
    ];
    let services = vec![service("t/1").pool("open"), service("v/1").pool("own")];
    let mut harness = Harness::new(pools, services).start().await;
    harness.server().other(aged("open", "10.0.0.1-10.0.0.8", 1));
    harness
        .apply(service("t/2").pool("open").asks("10.0.0.6"))
        .await;
    for _ in 0..2 {
        harness.restart(vec![]).await;
        assert_eq!(harness.server().shows("t/2"), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_believes_an_address_whose_pool_has_shrunk_and_none_that_no_pool_had() {
    let small = || put_pool(pool("default", "10.0.0.1-10.0.0.1"));
    let large = put_pool(pool("default", "10.0.0.1-10.0.0.2"));
    let services = ["a/1", "a/2", "a/3"].map(service);
    let mut harness = Harness::new(vec![large], services.into()).start().await;
    harness.stop().await;
    harness.server().other(small());
    let mut forged = harness.server().services[&key("a/3")].clone();
    forged.ingress = service("a/3").shown("8.8.8.8").build().ingress;
    forged.allocated_from = Some("default".into());
    harness.server().store_as_it_is(forged);
    for _ in 0..2 {
        harness.restart(vec![]).await;
        let shown = ["a/1", "a/2", "a/3"].map(|name| harness.server().shows(name));
        assert_eq!(shown, ["10.0.0.1", "10.0.0.2", ""]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sharer_that_changes_its_key_while_no_controller_runs_evicts_nobody() {
    for changed in ["", "other"] {
        let sharer = |name, port, key: &str, created| {
            let mut sharer = service(name).shares(key).port(Protocol::Tcp, port).build();
            sharer.created = Some(created);
            sharer
        };
        let mut harness = Harness::new(pools(), vec![]);
        harness.server().apply(sharer("t/old", 1, "k", 1));
        harness.server().apply(sharer("v/new", 2, "k", 2));
        harness.restart(vec![]).await;
        harness.stop().await;
        harness.server().apply(sharer("t/old", 1, changed, 1));
        harness.restart(vec![]).await;
        assert_eq!(harness.server().shows("v/new"), "172.17.255.1");
        assert_eq!(harness.server().shows("t/old"), "172.17.255.1");
        assert!(harness.reported().join("; ").contains("AddressInUse"));
    }
}

#[tokio::test(start_paused = true)]
async fn what_metallb_left_is_taken_over_and_the_missing_annotation_added() {
    let mut harness = Harness::new(pools(), vec![]);
    let mut old = service("a/1").build();
    old.ingress = vec![IngressAddress {
        ip: ip("172.17.255.3"),
        vip: true,
    }];
    harness.server().apply(old);
    harness.restart(vec![]).await;
    assert_eq!(harness.server().shows("a/1"), "172.17.255.3");
    assert_eq!(harness.server().noted("a/1").as_deref(), Some("default"));
    assert_eq!((harness.writes().len(), harness.reported()), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_tenants_annotation_does_not_decide_at_a_start_which_of_two_pools_has_an_address() {
    let mut pools = [
        pool("first", "10.0.0.0-10.0.0.3"),
        pool("second", "10.0.0.0-10.0.0.7"),
    ];
    for (pool, (created, quota)) in pools.iter_mut().zip([(1, 1), (2, 0)]) {
        (pool.created, pool.quota) = (Some(created), vec![("c".to_owned(), quota)]);
    }
    let mut harness = Harness::new(
        pools.map(put_pool).into(),
        vec![service("c/1"), service("c/2")],
    )
    .start()
    .await;
    harness.stop().await;
    let mut forged = harness.server().services[&key("c/1")].clone();
    forged.allocated_from = Some("second".into());
    harness.server().store_as_it_is(forged);
    harness.restart(vec![]).await;
    assert_eq!(
        ["c/1", "c/2"].map(|name| harness.server().shows(name)),
        ["10.0.0.0", ""]
    );
    assert_eq!(harness.server().noted("c/1").as_deref(), Some("first"));
}
