//! The life cycle of a Service.

use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::crd::L2Advertisement;
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::refusal::Refusal;
use ferrolb_api::view::service::DualStack;
use ferrolb_api::view::{IngressAddress, Protocol};

use super::super::Validity;
use super::super::lease::Found;
use super::world::World;
use crate::testing::*;

fn pools() -> Vec<Change> {
    vec![put_pool(pool("default", "172.17.255.1-172.17.255.3"))]
}

#[tokio::test(start_paused = true)]
async fn an_assignment_is_one_write_and_one_event() {
    let world = World::new(pools(), vec![]).start().await;
    world.apply(service("default/web")).await;
    let writes = world.writes();
    assert_eq!(writes.len(), 1);
    assert_eq!(writes[0].addresses, ips("172.17.255.1"));
    assert_eq!(writes[0].pool.as_deref(), Some("default"));
    assert_eq!(
        world.reported(),
        [r#"default/web IPAllocated: Assigned IP ["172.17.255.1"]"#]
    );
}

#[tokio::test(start_paused = true)]
async fn pools_that_overlap_make_the_configuration_invalid_until_one_is_gone() {
    let world = World::new(pools(), vec![]).start().await;
    let said = || {
        let verdicts = std::mem::take(&mut world.server().verdicts).into_iter();
        let each = verdicts.map(|v| (v.result, v.error_summary.contains("IPAddressPool")));
        each.collect::<Vec<_>>()
    };
    assert_eq!(said(), [(Validity::Valid, false)]);
    world.apply(service("default/web")).await;
    assert_eq!(said(), [], "nothing has changed");
    let other = put_pool(pool("other", "172.17.255.3-172.17.255.9"));
    world.other(other).await;
    assert_eq!(said(), [(Validity::Invalid, true)]);
    world.other(drop_pool("other")).await;
    assert_eq!(said(), [(Validity::Valid, false)]);
}

#[tokio::test(start_paused = true)]
async fn the_verdict_warns_of_what_is_in_force_but_not_announced_or_not_given() {
    let world = World::new(pools(), vec![]).start().await;
    let warned = || {
        let verdict = world.server().verdicts.pop().unwrap();
        assert_eq!(verdict.result, Validity::Valid);
        verdict.warnings.join("\n")
    };
    let advertise = |pool: &str| {
        let advertisement = L2Advertisement {
            key: key("metallb-system/lan"),
            pools: vec![pool.to_owned()],
            ..L2Advertisement::default()
        };
        Change::Upsert(Object::L2Advertisement(advertisement.into()))
    };
    assert!(warned().contains("L2Advertisement"));
    world.other(advertise("defautl")).await;
    assert!(warned().contains("did you mean default?"));
    world.other(advertise("default")).await;
    assert_eq!(warned(), "");
    world
        .found
        .send_replace([(ip("172.17.255.1"), Owner::Gateway)].into());
    world.rest().await;
    assert!(warned().contains("172.17.255.1"));
}

#[tokio::test(start_paused = true)]
async fn a_pool_shows_how_full_it_is_with_one_write_for_many_services() {
    let world = World::new(pools(), vec![]).start().await;
    let numbers = || {
        let shown = std::mem::take(&mut world.server().pools);
        let shown = shown.into_iter();
        shown
            .map(|(pool, s)| {
                (
                    pool.to_string(),
                    s.assigned_v4,
                    s.available_v4,
                    s.available_v6,
                )
            })
            .collect::<Vec<_>>()
    };
    let lan = |assigned, available| ("metallb-system/default".to_owned(), assigned, available, 0);
    world.pass(Duration::from_secs(5)).await;
    assert_eq!(numbers(), [lan(0, 3)]);
    for name in ["a/1", "a/2", "a/3"] {
        world.server().apply(service(name).build());
    }
    world.pass(Duration::from_secs(5)).await;
    assert_eq!(numbers(), [lan(3, 0)]);
    // What changes nothing writes nothing.
    world.apply(service("a/3").local("x=y")).await;
    world.pass(Duration::from_secs(5)).await;
    assert_eq!(numbers(), []);
    // A write that fails is repeated.
    let busy = Refusal::Busy {
        said: "busy".into(),
    };
    world.mood().refuse_pools.push_back(busy);
    world.delete("a/1").await;
    assert_eq!(numbers(), []);
    world.pass(Duration::from_secs(30)).await;
    assert_eq!(numbers(), [lan(2, 1)]);
    // So is one that is refused, because that may be corrected.
    let rejected = Refusal::Rejected {
        said: "a webhook denies it".into(),
    };
    world.mood().refuse_pools.push_back(rejected);
    world.delete("a/2").await;
    world.pass(Duration::from_secs(30)).await;
    assert_eq!(numbers(), [lan(1, 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_pool_shows_how_much_of_their_quotas_the_namespaces_use() {
    let mut lan = pool("lan", "10.0.0.1-10.0.0.9,fd00::1-fd00::9");
    lan.quota = vec![("idle".into(), 5), ("*".into(), 2)];
    let mut services = Vec::from(["a/1", "a/2", "a/3"].map(service));
    services.push(service("b/1").dual(DualStack::Require));
    let world = World::new(vec![put_pool(lan)], services).start().await;
    let (_, status) = world.server().pools.pop().unwrap();
    let quotas = status.quotas.unwrap();
    let quotas = quotas
        .iter()
        .map(|q| (&*q.namespace, q.limit, q.assigned_v4, q.assigned_v6));
    let expected = [("a", 2, 2, 0), ("b", 2, 1, 1), ("idle", 5, 0, 0)];
    assert_eq!(quotas.collect::<Vec<_>>(), expected);
}

#[tokio::test(start_paused = true)]
async fn an_address_that_a_node_found_to_be_a_hosts_is_replaced_and_the_pool_says_so() {
    let services = [service("a/1"), service("a/2").asks("172.17.255.2")];
    let world = World::new(pools(), services.into()).start().await;
    world.writes();
    world.reported();
    let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
    let found = ips("172.17.255.1,172.17.255.2").into_iter();
    let found: Found = found.map(|addr| (addr, host.clone())).collect();
    world.found.send_replace(found);
    world.pass(Duration::from_secs(10)).await;
    assert_eq!(world.server().shows("a/1"), "172.17.255.3");
    assert_eq!(
        world.server().shows("a/2"),
        "172.17.255.2",
        "it asks for no other"
    );
    let reported = world.reported();
    let says = |what: &str| reported.iter().any(|event| event.contains(what));
    assert!(says("host 02:00:00:00:00:09"), "{reported:?}");
    assert!(says("a/2 AllocationFailed: AddressOwned"), "{reported:?}");
    assert_eq!(world.writes().len(), 1);
    world.found.send_replace(Found::new());
    world.pass(Duration::from_secs(10)).await;
    assert_eq!(
        world.server().shows("a/1"),
        "172.17.255.3",
        "nobody moves back"
    );
    assert_eq!(world.writes(), vec![]);
}

#[tokio::test(start_paused = true)]
async fn a_host_takes_no_address_from_a_service_that_has_had_it_for_long() {
    for restarts in [false, true] {
        let first = service("a/1").shares("k");
        let mut world = World::new(pools(), vec![first]).start().await;
        match restarts {
            true => world.restart(vec![]).await,
            false => world.pass(Duration::from_secs(301)).await,
        }
        world
            .apply(service("t/1").shares("k").port(Protocol::Udp, 9))
            .await;
        assert_eq!(world.server().shows("t/1"), "172.17.255.1");
        world.delete("t/1").await;
        let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
        world
            .found
            .send_replace([(ip("172.17.255.1"), host)].into());
        world.rest().await;
        assert_eq!(world.server().shows("a/1"), "172.17.255.1");
        world.delete("a/1").await;
        world.apply(service("a/2")).await;
        assert_eq!(world.server().shows("a/2"), "172.17.255.2");
    }
}

#[tokio::test(start_paused = true)]
async fn what_nodes_found_before_the_first_list_counts() {
    let mut world = World::new(pools(), vec![service("a/1")]);
    let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
    let found = ips("172.17.255.1")
        .into_iter()
        .map(|addr| (addr, host.clone()));
    world.found.send_replace(found.collect());
    world.restart(vec![]).await;
    world.pass(Duration::from_secs(10)).await;
    assert_eq!(world.server().shows("a/1"), "172.17.255.2");
}

#[tokio::test(start_paused = true)]
async fn an_update_that_changes_nothing_is_no_write() {
    let world = World::new(pools(), vec![service("default/web")])
        .start()
        .await;
    world.writes();
    world.reported();
    world.apply(service("default/web").labelled("a=b")).await;
    world
        .apply(service("default/web").port(Protocol::Tcp, 81))
        .await;
    world.pass(Duration::from_secs(600)).await;
    assert_eq!((world.writes(), world.reported()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_restart_writes_nothing_moves_nobody_and_says_again_who_waits() {
    let mut world = World::new(pools(), ["a/1", "a/2", "a/3", "a/4"].map(service).into())
        .start()
        .await;
    world.delete("a/1").await;
    let before = world.server().services.clone();
    assert_eq!(world.server().shows("a/4"), "172.17.255.1");
    world.apply(service("a/5")).await;
    world.writes();
    world.reported();
    for _ in 0..3 {
        world.restart(vec![]).await;
        world.pass(Duration::from_secs(120)).await;
        let reported = world.reported();
        assert_eq!(reported.len(), 1, "{reported:?}");
        assert!(reported[0].starts_with("a/5 AllocationFailed: PoolExhausted"));
    }
    assert_eq!(world.writes(), vec![]);
    let after = world.server().services.clone();
    for (key, service) in before {
        assert_eq!(after[&key].ingress, service.ingress);
    }
}

#[tokio::test(start_paused = true)]
async fn addresses_of_a_pool_that_is_missing_or_unreadable_at_the_start_are_left_alone() {
    let mut world = World::new(pools(), vec![service("a/1")]).start().await;
    world.writes();
    world.reported();
    world.stop().await;
    world.server().others.clear();
    world.restart(vec![]).await;
    world.stop().await;
    world.server().others = vec![put_pool(pool("other", "10.9.0.1-10.9.0.9"))];
    let pool = Subject::object_of(Kind::IpAddressPool, key("metallb-system/default"));
    let cause = Cause::Invalid {
        text: "this is no range".into(),
    };
    let unreadable = Problem::new(pool, cause).field("spec.addresses[0]");
    world.restart(vec![unreadable]).await;
    assert_eq!(world.writes(), vec![]);
    let reported = world.reported();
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
    assert_eq!(world.server().shows("a/1"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn where_the_kind_of_pools_is_not_known_a_configmap_alone_moves_services() {
    let legacy = |range: &str| {
        let key = key("metallb-system/config");
        let config = LegacyConfig::new(key, vec![pool("default", range)], vec![]);
        Change::Upsert(Object::LegacyConfig(config.into()))
    };
    let pools = vec![legacy("172.17.255.1-172.17.255.3")];
    let mut world = World::new(pools, vec![service("a/1")]).start().await;
    let pools = Subject::Kind {
        kind: Kind::IpAddressPool,
    };
    let refusal = Refusal::UnknownKind {
        kind: "ipaddresspools.metallb.io".into(),
    };
    let unknown = Problem::new(pools, Cause::Api { refusal });
    world.restart(vec![unknown]).await;
    world.other(legacy("10.9.0.1-10.9.0.9")).await;
    assert_eq!(world.server().shows("a/1"), "10.9.0.1");
}

#[tokio::test(start_paused = true)]
async fn pools_that_come_and_go_are_no_news_to_those_that_wait_all_the_same() {
    let many = ["a/1", "a/2", "a/3", "a/4", "a/5"].map(service).into();
    let world = World::new(pools(), many).start().await;
    assert_eq!(world.reported().len(), 5);
    let mut reserved = pool("reserved", "10.9.0.1-10.9.0.9");
    reserved.auto_assign = false;
    world.other(put_pool(reserved)).await;
    world
        .other(put_pool(pool("six", "2001:db8::1-2001:db8::9")))
        .await;
    assert_eq!(world.reported(), Vec::<String>::new());
    // A Service whose request changes to something else that is missing gets an event about that too.
    world.apply(service("a/5").pool("nowhere")).await;
    assert_eq!(world.reported().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_restart_while_two_pools_overlap_moves_nobody_from_one_to_the_other() {
    let pools = vec![put_pool(pool("b", "10.0.0.4-10.0.0.5"))];
    let mut world = World::new(pools, vec![service("x/web")]).start().await;
    // Before the restart the older pool is in force; after it, the pool whose name comes first.
    world.other(put_pool(pool("a", "10.0.0.1-10.0.0.4"))).await;
    world.writes();
    world.restart(vec![]).await;
    world.pass(Duration::from_secs(120)).await;
    assert_eq!(world.writes(), vec![]);
    assert_eq!(world.server().shows("x/web"), "10.0.0.4");
    assert_eq!(world.server().noted("x/web").as_deref(), Some("b"));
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
    let mut world = World::new(pools.map(put_pool).into(), services)
        .start()
        .await;
    world.restart(vec![]).await;
    let shown = ["b/1", "b/2"].map(|name| world.server().shows(name));
    assert_eq!(shown, ["10.0.0.6", ""]);
}

#[tokio::test(start_paused = true)]
async fn of_two_that_clash_at_the_start_neither_loses_its_address_until_one_changes() {
    let tcp = || service("x/tcp").shares("k").asks("172.17.255.1");
    let udp = || service("x/udp").shares("k").asks("172.17.255.1");
    let port = |s: crate::testing::Builder, protocol| s.port(protocol, 53);
    let both = vec![port(tcp(), Protocol::Tcp), port(udp(), Protocol::Udp)];
    let mut world = World::new(pools(), both).start().await;
    world.stop().await;
    world.apply(port(tcp(), Protocol::Udp)).await;
    world.writes();
    world.restart(vec![]).await;
    let errors = |world: &World| {
        let ports = |name| world.server().services[&key(name)].ingress_ports.clone();
        ["x/tcp", "x/udp"].map(|name| ports(name).iter().filter(|p| p.clashes).count())
    };
    assert_eq!(errors(&world), [1, 1]);
    let reported = world.reported().join("; ");
    assert!(
        reported.contains("x/udp AllocationFailed: PortClash"),
        "{reported}"
    );
    for name in ["x/tcp", "x/udp"] {
        assert_eq!(world.server().shows(name), "172.17.255.1");
    }
    // A repaired problem is dropped from the reports, and a Service that changes into a clash has to move.
    world.apply(port(tcp(), Protocol::Tcp)).await;
    assert_eq!(errors(&world), [0, 0]);
    world.apply(port(tcp(), Protocol::Udp)).await;
    assert_eq!(world.server().shows("x/udp"), "172.17.255.1");
    assert_eq!(world.server().shows("x/tcp"), "");
}

#[tokio::test(start_paused = true)]
async fn of_two_that_show_one_address_without_sharing_it_the_older_keeps_it() {
    for (older, younger) in [("x/a", "x/b"), ("x/b", "x/a")] {
        let mut world = World::new(pools(), vec![]);
        for (name, created) in [(younger, 2), (older, 1)] {
            let mut doubled = service(name).shown("172.17.255.2").build();
            doubled.created = Some(created);
            world.server().apply(doubled);
        }
        world.restart(vec![]).await;
        assert_eq!(world.server().shows(older), "172.17.255.2");
        assert_eq!(world.server().shows(younger), "172.17.255.1");
        let said = format!(
            "{younger} AddressInUse: it loses 172.17.255.2, because the older Service {older} has"
        );
        let reported = world.reported();
        assert!(reported[0].starts_with(&said), "{reported:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_write_that_doubles_an_address_is_undone_at_once_with_an_event() {
    let pools = vec![put_pool(pool("default", "172.17.255.1-172.17.255.1"))];
    let world = World::new(pools, vec![service("x/a"), service("x/b")])
        .start()
        .await;
    world.reported();
    let mut late = world.server().services[&key("x/b")].clone();
    late.ingress = service("x/b").shown("172.17.255.1").build().ingress;
    for _ in 0..3 {
        world.server().store_as_it_is(late.clone());
        world.rest().await;
        let shown = ["x/a", "x/b"].map(|name| world.server().shows(name));
        assert_eq!(shown, ["172.17.255.1", ""]);
    }
    let (said, reported) = (
        "x/b AddressInUse: it loses 172.17.255.1, because Service x/a",
        world.reported(),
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
        let mut world = World::new(pools, vec![]);
        for (name, created) in [("x/a", 2), ("x/b", if is_older { 1 } else { 3 })] {
            let mut service = service(name).build();
            service.created = Some(created);
            world.server().apply(service);
        }
        for _ in 0..=u8::from(was_adopted) {
            world.restart(vec![]).await;
        }
        world.pass(Duration::from_secs(after)).await;
        let mut late = world.server().services[&key("x/b")].clone();
        late.ingress = service("x/b").shown(ONE).build().ingress;
        late.allocated_from = names_pool.then(|| "default".into());
        world.server().store_as_it_is(late);
        world.pass(Duration::from_secs(1)).await;
        let shown = ["x/a", "x/b"].map(|name| world.server().shows(name));
        assert_eq!(shown, if wins { ["", ONE] } else { [ONE, ""] }, "{what}");
        let said = "x/a AddressInUse: it loses 172.17.255.1, because the older Service x/b";
        assert_eq!(world.reported().join("; ").contains(said), wins, "{what}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_moves_waits_too_while_another_still_shows_its_new_address() {
    let asks = |name, last: u8| service(name).asks(&format!("172.17.255.{last}"));
    let world = World::new(pools(), vec![asks("t/a", 1), asks("v/b", 2)])
        .start()
        .await;
    world.mood().never = Some(key("t/a"));
    world.apply(asks("t/a", 3)).await;
    world.apply(asks("v/b", 1)).await;
    let shown = || ["t/a", "v/b"].map(|name| world.server().shows(name));
    assert_eq!(shown(), ["172.17.255.1", "172.17.255.2"]);
    world.mood().never = None;
    world.pass(Duration::from_secs(120)).await;
    assert_eq!(shown(), ["172.17.255.3", "172.17.255.1"]);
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
    let mut world = World::new(pools, services).start().await;
    world.server().other(aged("open", "10.0.0.1-10.0.0.8", 1));
    world
        .apply(service("t/2").pool("open").asks("10.0.0.6"))
        .await;
    for _ in 0..2 {
        world.restart(vec![]).await;
        assert_eq!(world.server().shows("t/2"), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_believes_an_address_whose_pool_has_shrunk_and_none_that_no_pool_had() {
    let small = || put_pool(pool("default", "10.0.0.1-10.0.0.1"));
    let large = put_pool(pool("default", "10.0.0.1-10.0.0.2"));
    let services = ["a/1", "a/2", "a/3"].map(service);
    let mut world = World::new(vec![large], services.into()).start().await;
    world.stop().await;
    world.server().other(small());
    let mut forged = world.server().services[&key("a/3")].clone();
    forged.ingress = service("a/3").shown("8.8.8.8").build().ingress;
    forged.allocated_from = Some("default".into());
    world.server().store_as_it_is(forged);
    for _ in 0..2 {
        world.restart(vec![]).await;
        let shown = ["a/1", "a/2", "a/3"].map(|name| world.server().shows(name));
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
        let mut world = World::new(pools(), vec![]);
        world.server().apply(sharer("t/old", 1, "k", 1));
        world.server().apply(sharer("v/new", 2, "k", 2));
        world.restart(vec![]).await;
        world.stop().await;
        world.server().apply(sharer("t/old", 1, changed, 1));
        world.restart(vec![]).await;
        assert_eq!(world.server().shows("v/new"), "172.17.255.1");
        assert_eq!(world.server().shows("t/old"), "172.17.255.1");
        assert!(world.reported().join("; ").contains("AddressInUse"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_prefers_two_families_gets_the_second_when_an_address_is_freed() {
    let both = put_pool(pool("default", "172.17.255.1-172.17.255.3,1::1-1::1"));
    let prefers = |name| service(name).dual(DualStack::Prefer);
    let world = World::new(vec![both], vec![prefers("a/1"), prefers("a/2")]);
    let world = world.start().await;
    assert_eq!(world.server().shows("a/2"), "172.17.255.2");
    world.delete("a/1").await;
    assert_eq!(world.server().shows("a/2"), "172.17.255.2,1::1");
}

#[tokio::test(start_paused = true)]
async fn an_entry_of_the_status_that_is_no_address_of_ours_is_taken_out() {
    let world = World::new(pools(), vec![service("a/1")]).start().await;
    let mut named = world.server().services[&key("a/1")].clone();
    named.ingress_is_mixed = true;
    world.server().store_as_it_is(named);
    world.pass(Duration::from_secs(120)).await;
    assert!(!world.server().services[&key("a/1")].ingress_is_mixed);
    assert_eq!(world.server().shows("a/1"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_another_load_balancer_shows_is_not_given_to_anybody() {
    let mut theirs = service("x/theirs").class("other").build();
    theirs.ingress = vec![IngressAddress {
        ip: ips("172.17.255.1")[0],
        vip: true,
    }];
    let mut world = World::new(pools(), vec![]).start().await;
    world.server().store_as_it_is(theirs.clone());
    world.rest().await;
    world.apply(service("x/ours")).await;
    assert_eq!(world.server().shows("x/ours"), "172.17.255.2");
    world.restart(vec![]).await;
    world.apply(service("x/asks").asks("172.17.255.1")).await;
    assert_eq!(world.server().shows("x/asks"), "");
    // The address is free again when the other load balancer removes it.
    theirs.ingress.clear();
    world.server().store_as_it_is(theirs);
    world.rest().await;
    assert_eq!(world.server().shows("x/asks"), "172.17.255.1");
    assert!(world.writes().iter().all(|w| w.key.name() != "theirs"));
}

#[tokio::test(start_paused = true)]
async fn a_pool_that_vanishes_leaves_addresses_alone_and_gives_no_new_ones() {
    let world = World::new(pools(), vec![service("a/1")]).start().await;
    world.writes();
    world.other(drop_pool("default")).await;
    world.apply(service("a/2")).await;
    assert_eq!(world.writes(), vec![]);
    let reported = world.reported();
    assert!(
        reported
            .last()
            .unwrap()
            .starts_with("a/2 AllocationFailed: NoPool: "),
        "{reported:?}"
    );
    world.other(pools().remove(0)).await;
    assert_eq!(world.server().shows("a/1"), "172.17.255.1");
    assert_eq!(world.server().shows("a/2"), "172.17.255.2");
}

#[tokio::test(start_paused = true)]
async fn tcp_and_udp_share_the_address_that_both_ask_for() {
    let dns = |name, protocol| {
        service(name)
            .port(protocol, 53)
            .asks("172.17.255.2")
            .shares("coredns")
    };
    let world = World::new(pools(), vec![]).start().await;
    world.apply(dns("kube-system/udp", Protocol::Udp)).await;
    world.apply(dns("kube-system/tcp", Protocol::Tcp)).await;
    assert_eq!(world.server().shows("kube-system/udp"), "172.17.255.2");
    assert_eq!(world.server().shows("kube-system/tcp"), "172.17.255.2");
    assert_eq!(world.writes().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_becomes_plain_loses_address_and_annotation_and_another_may_have_it() {
    let world = World::new(pools(), vec![service("a/1")]).start().await;
    world.reported();
    world.apply(service("a/1").cluster_only()).await;
    assert_eq!(world.server().shows("a/1"), "");
    assert_eq!(world.server().noted("a/1"), None);
    assert!(world.reported()[0].starts_with("a/1 ClearAssignment: "));
    world.apply(service("a/2")).await;
    assert_eq!(world.server().shows("a/2"), "172.17.255.1");
    assert_eq!(world.writes().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn what_a_deleted_service_had_goes_to_who_waits_for_it() {
    let names = ["a/1", "a/2", "a/3"];
    let world = World::new(pools(), names.map(service).into()).start().await;
    world.reported();
    world.apply(service("a/4")).await;
    let reported = world.reported();
    assert_eq!(
        reported,
        [
            "a/4 AllocationFailed: PoolExhausted: no address is left for it in default: extend a pool"
        ]
    );
    world.writes();
    world.delete("a/2").await;
    assert_eq!(world.server().shows("a/4"), "172.17.255.2");
    assert_eq!(world.writes().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_made_anew_gets_its_status_again() {
    let world = World::new(pools(), vec![service("a/1")]).start().await;
    world.writes();
    world.server().delete(&key("a/1"));
    world.apply(service("a/1")).await;
    let writes = world.writes();
    assert_eq!((writes.len(), writes[0].uid.as_str()), (1, "u2"));
    assert_eq!(world.server().shows("a/1"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn a_service_of_another_class_is_never_touched() {
    let mut theirs = service("a/theirs").class("other").build();
    theirs.ingress = vec![IngressAddress {
        ip: ip("192.0.2.9"),
        vip: true,
    }];
    theirs.allocated_from = Some("elsewhere".into());
    let mut plain = service("a/plain").cluster_only().build();
    plain.ingress.clone_from(&theirs.ingress);
    let mut world = World::new(pools(), vec![service("a/new").class("other")]);
    for service in [theirs, plain] {
        world.server().services.insert(service.key.clone(), service);
    }
    world.restart(vec![]).await;
    world
        .apply(service("a/theirs").class("other").labelled("a=b"))
        .await;
    assert_eq!((world.writes(), world.reported()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn with_a_class_of_its_own_it_serves_that_one_alone() {
    let services = vec![service("a/1"), service("a/2").class("lan")];
    let world = World::new(pools(), services).class("lan").start().await;
    assert_eq!(world.server().shows("a/1"), "");
    assert_eq!(world.server().shows("a/2"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn a_service_of_two_families_gets_both_addresses_in_one_write() {
    let pools = vec![put_pool(pool(
        "dual",
        "10.0.0.1-10.0.0.9,fd00:1::1-fd00:1::9",
    ))];
    let world = World::new(pools, vec![]).start().await;
    let both = || {
        service("a/1")
            .cluster_ip("10.96.0.7,fd00::7")
            .dual(DualStack::Require)
    };
    world.apply(both()).await;
    assert_eq!(world.server().shows("a/1"), "10.0.0.1,fd00:1::1");
    assert_eq!(world.writes().len(), 1);
    world.apply(both().labelled("a=b")).await;
    assert_eq!(world.writes(), vec![]);
}

#[tokio::test(start_paused = true)]
async fn what_metallb_left_is_taken_over_and_the_missing_annotation_added() {
    let mut world = World::new(pools(), vec![]);
    let mut old = service("a/1").build();
    old.ingress = vec![IngressAddress {
        ip: ip("172.17.255.3"),
        vip: true,
    }];
    world.server().apply(old);
    world.restart(vec![]).await;
    assert_eq!(world.server().shows("a/1"), "172.17.255.3");
    assert_eq!(world.server().noted("a/1").as_deref(), Some("default"));
    assert_eq!((world.writes().len(), world.reported()), (1, vec![]));
}
