//! What the controller says about pools, and about the addresses in them that belong to others.

use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::crd::L2Advertisement;
use ferrolb_api::object::Object;
use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::refusal::Refusal;
use ferrolb_api::view::Protocol;
use ferrolb_api::view::service::DualStack;

use super::super::Validity;
use super::super::lease::ReportedOwners;
use super::harness::Harness;
use super::pools;
use crate::testing::*;

#[tokio::test(start_paused = true)]
async fn pools_that_overlap_make_the_configuration_invalid_until_one_is_gone() {
    let harness = Harness::new(pools(), vec![]).start().await;
    let said = || {
        let verdicts = std::mem::take(&mut harness.server().verdicts).into_iter();
        let each = verdicts.map(|v| (v.result, v.error_summary.contains("IPAddressPool")));
        each.collect::<Vec<_>>()
    };
    assert_eq!(said(), [(Validity::Valid, false)]);
    harness.apply(service("default/web")).await;
    assert_eq!(said(), [], "nothing has changed");
    let other = put_pool(pool("other", "172.17.255.3-172.17.255.9"));
    harness.other(other).await;
    assert_eq!(said(), [(Validity::Invalid, true)]);
    harness.other(drop_pool("other")).await;
    assert_eq!(said(), [(Validity::Valid, false)]);
}

#[tokio::test(start_paused = true)]
async fn the_verdict_warns_of_what_is_in_force_but_not_announced_or_not_given() {
    let harness = Harness::new(pools(), vec![]).start().await;
    let warned = || {
        let verdict = harness.server().verdicts.pop().unwrap();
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
    harness.other(advertise("defautl")).await;
    assert!(warned().contains("did you mean default?"));
    harness.other(advertise("default")).await;
    assert_eq!(warned(), "");
    harness
        .found
        .send_replace([(ip("172.17.255.1"), Owner::Gateway)].into());
    harness.wait_until_idle().await;
    assert!(warned().contains("172.17.255.1"));
}

#[tokio::test(start_paused = true)]
async fn a_pool_shows_how_full_it_is_with_one_write_for_many_services() {
    let harness = Harness::new(pools(), vec![]).start().await;
    let numbers = || {
        let shown = std::mem::take(&mut harness.server().pools);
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
    harness.pass(Duration::from_secs(5)).await;
    assert_eq!(numbers(), [lan(0, 3)]);
    for name in ["a/1", "a/2", "a/3"] {
        harness.server().apply(service(name).build());
    }
    harness.pass(Duration::from_secs(5)).await;
    assert_eq!(numbers(), [lan(3, 0)]);
    // What changes nothing writes nothing.
    harness.apply(service("a/3").local("x=y")).await;
    harness.pass(Duration::from_secs(5)).await;
    assert_eq!(numbers(), []);
    // A write that fails is repeated.
    let busy = Refusal::Busy {
        said: "busy".into(),
    };
    harness.faults().refuse_pools.push_back(busy);
    harness.delete("a/1").await;
    assert_eq!(numbers(), []);
    harness.pass(Duration::from_secs(30)).await;
    assert_eq!(numbers(), [lan(2, 1)]);
    // So is one that is refused, because that may be corrected.
    let rejected = Refusal::Rejected {
        said: "a webhook denies it".into(),
    };
    harness.faults().refuse_pools.push_back(rejected);
    harness.delete("a/2").await;
    harness.pass(Duration::from_secs(30)).await;
    assert_eq!(numbers(), [lan(1, 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_pool_shows_how_much_of_their_quotas_the_namespaces_use() {
    let mut lan = pool("lan", "10.0.0.1-10.0.0.9,fd00::1-fd00::9");
    lan.quota = vec![("idle".into(), 5), ("*".into(), 2)];
    let mut services = Vec::from(["a/1", "a/2", "a/3"].map(service));
    services.push(service("b/1").dual(DualStack::Require));
    let harness = Harness::new(vec![put_pool(lan)], services).start().await;
    let (_, status) = harness.server().pools.pop().unwrap();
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
    let harness = Harness::new(pools(), services.into()).start().await;
    harness.writes();
    harness.reported();
    let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
    let found = ips("172.17.255.1,172.17.255.2").into_iter();
    let found: ReportedOwners = found.map(|addr| (addr, host.clone())).collect();
    harness.found.send_replace(found);
    harness.pass(Duration::from_secs(10)).await;
    assert_eq!(harness.server().shows("a/1"), "172.17.255.3");
    assert_eq!(
        harness.server().shows("a/2"),
        "172.17.255.2",
        "it asks for no other"
    );
    let reported = harness.reported();
    let says = |what: &str| reported.iter().any(|event| event.contains(what));
    assert!(says("host 02:00:00:00:00:09"), "{reported:?}");
    assert!(says("a/2 AllocationFailed: AddressOwned"), "{reported:?}");
    assert_eq!(harness.writes().len(), 1);
    harness.found.send_replace(ReportedOwners::new());
    harness.pass(Duration::from_secs(10)).await;
    assert_eq!(
        harness.server().shows("a/1"),
        "172.17.255.3",
        "nobody moves back"
    );
    assert_eq!(harness.writes(), vec![]);
}

#[tokio::test(start_paused = true)]
async fn a_host_takes_no_address_from_a_service_that_has_had_it_for_long() {
    for restarts in [false, true] {
        let first = service("a/1").shares("k");
        let mut harness = Harness::new(pools(), vec![first]).start().await;
        if restarts {
            harness.restart(vec![]).await
        } else {
            harness.pass(Duration::from_secs(301)).await
        }
        harness
            .apply(service("t/1").shares("k").port(Protocol::Udp, 9))
            .await;
        assert_eq!(harness.server().shows("t/1"), "172.17.255.1");
        harness.delete("t/1").await;
        let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
        harness
            .found
            .send_replace([(ip("172.17.255.1"), host)].into());
        harness.wait_until_idle().await;
        assert_eq!(harness.server().shows("a/1"), "172.17.255.1");
        harness.delete("a/1").await;
        harness.apply(service("a/2")).await;
        assert_eq!(harness.server().shows("a/2"), "172.17.255.2");
    }
}

#[tokio::test(start_paused = true)]
async fn what_nodes_found_before_the_first_list_counts() {
    let mut harness = Harness::new(pools(), vec![service("a/1")]);
    let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
    let found = ips("172.17.255.1")
        .into_iter()
        .map(|addr| (addr, host.clone()));
    harness.found.send_replace(found.collect());
    harness.restart(vec![]).await;
    harness.pass(Duration::from_secs(10)).await;
    assert_eq!(harness.server().shows("a/1"), "172.17.255.2");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_verdict_and_an_overwritten_pool_status_are_written_again_once() {
    let harness = Harness::new(pools(), vec![service("a/1")]).start().await;
    let writes = async || {
        harness.pass(Duration::from_secs(120)).await;
        let server = harness.server();
        (server.verdicts.len(), server.pools.len())
    };
    let (verdicts, statuses) = writes().await;
    assert_eq!(writes().await, (verdicts, statuses));
    harness.server().verdict = None;
    harness
        .server()
        .counts
        .values_mut()
        .for_each(|counts| counts[0] = 77);
    assert_eq!(writes().await, (verdicts + 1, statuses + 1));
}

#[tokio::test(start_paused = true)]
async fn a_controller_with_a_class_leaves_the_counts_of_another_one_alone() {
    let harness = Harness::new(pools(), vec![]).class("lan").start().await;
    harness
        .server()
        .counts
        .values_mut()
        .for_each(|counts| counts[0] = 77);
    harness.pass(Duration::from_secs(120)).await;
    assert_eq!(harness.server().pools.len(), 1);
}
