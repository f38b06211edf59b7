//! The life cycle of a Service.

use std::time::Duration;

use ferrolb_api::view::service::DualStack;
use ferrolb_api::view::{IngressAddress, Protocol};

use super::harness::Harness;
use super::pools;
use crate::testing::*;

#[tokio::test(start_paused = true)]
async fn an_assignment_is_one_write_and_one_event() {
    let harness = Harness::new(pools(), vec![]).start().await;
    harness.apply(service("default/web")).await;
    let writes = harness.writes();
    assert_eq!(writes.len(), 1);
    assert_eq!(writes[0].addresses, ips("172.17.255.1"));
    assert_eq!(writes[0].pool.as_deref(), Some("default"));
    assert_eq!(
        harness.reported(),
        [r#"default/web IPAllocated: Assigned IP ["172.17.255.1"]"#]
    );
}

#[tokio::test(start_paused = true)]
async fn an_update_that_changes_nothing_is_no_write() {
    let harness = Harness::new(pools(), vec![service("default/web")])
        .start()
        .await;
    harness.writes();
    harness.reported();
    harness.apply(service("default/web").labelled("a=b")).await;
    harness
        .apply(service("default/web").port(Protocol::Tcp, 81))
        .await;
    harness.pass(Duration::from_secs(600)).await;
    assert_eq!((harness.writes(), harness.reported()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn pools_that_come_and_go_are_no_news_to_those_that_wait_all_the_same() {
    let many = ["a/1", "a/2", "a/3", "a/4", "a/5"].map(service).into();
    let harness = Harness::new(pools(), many).start().await;
    assert_eq!(harness.reported().len(), 5);
    let mut reserved = pool("reserved", "10.9.0.1-10.9.0.9");
    reserved.auto_assign = false;
    harness.other(put_pool(reserved)).await;
    harness
        .other(put_pool(pool("six", "2001:db8::1-2001:db8::9")))
        .await;
    assert_eq!(harness.reported(), Vec::<String>::new());
    // A Service whose request changes to something else that is missing gets an event about that too.
    harness.apply(service("a/5").pool("nowhere")).await;
    assert_eq!(harness.reported().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_moves_waits_too_while_another_still_shows_its_new_address() {
    let asks = |name, last: u8| service(name).asks(&format!("172.17.255.{last}"));
    let harness = Harness::new(pools(), vec![asks("t/a", 1), asks("v/b", 2)])
        .start()
        .await;
    harness.faults().never = Some(key("t/a"));
    harness.apply(asks("t/a", 3)).await;
    harness.apply(asks("v/b", 1)).await;
    let shown = || ["t/a", "v/b"].map(|name| harness.server().shows(name));
    assert_eq!(shown(), ["172.17.255.1", "172.17.255.2"]);
    harness.faults().never = None;
    harness.pass(Duration::from_secs(120)).await;
    assert_eq!(shown(), ["172.17.255.3", "172.17.255.1"]);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_prefers_two_families_gets_the_second_when_an_address_is_freed() {
    let both = put_pool(pool("default", "172.17.255.1-172.17.255.3,1::1-1::1"));
    let prefers = |name| service(name).dual(DualStack::Prefer);
    let harness = Harness::new(vec![both], vec![prefers("a/1"), prefers("a/2")]);
    let harness = harness.start().await;
    assert_eq!(harness.server().shows("a/2"), "172.17.255.2");
    harness.delete("a/1").await;
    assert_eq!(harness.server().shows("a/2"), "172.17.255.2,1::1");
}

#[tokio::test(start_paused = true)]
async fn an_entry_of_the_status_that_is_no_address_of_ours_is_taken_out() {
    let harness = Harness::new(pools(), vec![service("a/1")]).start().await;
    let mut named = harness.server().services[&key("a/1")].clone();
    named.ingress_is_mixed = true;
    harness.server().store_as_it_is(named);
    harness.pass(Duration::from_secs(120)).await;
    assert!(!harness.server().services[&key("a/1")].ingress_is_mixed);
    assert_eq!(harness.server().shows("a/1"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_another_load_balancer_shows_is_not_given_to_anybody() {
    let mut theirs = service("x/theirs").class("other").build();
    theirs.ingress = vec![IngressAddress {
        ip: ips("172.17.255.1")[0],
        vip: true,
    }];
    let mut harness = Harness::new(pools(), vec![]).start().await;
    harness.server().store_as_it_is(theirs.clone());
    harness.wait_until_idle().await;
    harness.apply(service("x/ours")).await;
    assert_eq!(harness.server().shows("x/ours"), "172.17.255.2");
    harness.restart(vec![]).await;
    harness.apply(service("x/asks").asks("172.17.255.1")).await;
    assert_eq!(harness.server().shows("x/asks"), "");
    // The address is free again when the other load balancer removes it.
    theirs.ingress.clear();
    harness.server().store_as_it_is(theirs);
    harness.wait_until_idle().await;
    assert_eq!(harness.server().shows("x/asks"), "172.17.255.1");
    assert!(harness.writes().iter().all(|w| w.key.name() != "theirs"));
}

#[tokio::test(start_paused = true)]
async fn a_pool_that_vanishes_leaves_addresses_alone_and_gives_no_new_ones() {
    let harness = Harness::new(pools(), vec![service("a/1")]).start().await;
    harness.writes();
    harness.other(drop_pool("default")).await;
    harness.apply(service("a/2")).await;
    assert_eq!(harness.writes(), vec![]);
    let reported = harness.reported();
    assert!(
        reported
            .last()
            .unwrap()
            .starts_with("a/2 AllocationFailed: NoPool: "),
        "{reported:?}"
    );
    harness.other(pools().remove(0)).await;
    assert_eq!(harness.server().shows("a/1"), "172.17.255.1");
    assert_eq!(harness.server().shows("a/2"), "172.17.255.2");
}

#[tokio::test(start_paused = true)]
async fn tcp_and_udp_share_the_address_that_both_ask_for() {
    let dns = |name, protocol| {
        service(name)
            .port(protocol, 53)
            .asks("172.17.255.2")
            .shares("coredns")
    };
    let harness = Harness::new(pools(), vec![]).start().await;
    harness.apply(dns("kube-system/udp", Protocol::Udp)).await;
    harness.apply(dns("kube-system/tcp", Protocol::Tcp)).await;
    assert_eq!(harness.server().shows("kube-system/udp"), "172.17.255.2");
    assert_eq!(harness.server().shows("kube-system/tcp"), "172.17.255.2");
    assert_eq!(harness.writes().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_becomes_plain_loses_address_and_annotation_and_another_may_have_it() {
    let harness = Harness::new(pools(), vec![service("a/1")]).start().await;
    harness.reported();
    let plain = service("a/1").cluster_only().cluster_ip("10.96.0.9");
    harness.apply(plain).await;
    assert_eq!(harness.server().shows("a/1"), "");
    assert_eq!(harness.server().noted("a/1"), None);
    assert_eq!(
        harness.reported()[0],
        "a/1 ClearAssignment: the Service no longer needs a load-balancer IP"
    );
    harness.apply(service("a/2")).await;
    assert_eq!(harness.server().shows("a/2"), "172.17.255.1");
    assert_eq!(harness.writes().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn what_a_deleted_service_had_goes_to_who_waits_for_it() {
    let names = ["a/1", "a/2", "a/3"];
    let harness = Harness::new(pools(), names.map(service).into())
        .start()
        .await;
    harness.reported();
    harness.apply(service("a/4")).await;
    let reported = harness.reported();
    assert_eq!(
        reported,
        [
            "a/4 AllocationFailed: PoolExhausted: no IP is left for the Service in default: extend a pool"
        ]
    );
    harness.writes();
    harness.delete("a/2").await;
    assert_eq!(harness.server().shows("a/4"), "172.17.255.2");
    assert_eq!(harness.writes().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_made_anew_gets_its_status_again() {
    let harness = Harness::new(pools(), vec![service("a/1")]).start().await;
    harness.writes();
    harness.server().delete(&key("a/1"));
    harness.apply(service("a/1")).await;
    let writes = harness.writes();
    assert_eq!((writes.len(), writes[0].uid.as_str()), (1, "u2"));
    assert_eq!(harness.server().shows("a/1"), "172.17.255.1");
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
    let mut harness = Harness::new(pools(), vec![service("a/new").class("other")]);
    for service in [theirs, plain] {
        harness
            .server()
            .services
            .insert(service.key.clone(), service);
    }
    harness.restart(vec![]).await;
    harness
        .apply(service("a/theirs").class("other").labelled("a=b"))
        .await;
    assert_eq!((harness.writes(), harness.reported()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn with_a_class_of_its_own_it_serves_that_one_alone() {
    let services = vec![service("a/1"), service("a/2").class("lan")];
    let harness = Harness::new(pools(), services).class("lan").start().await;
    assert_eq!(harness.server().shows("a/1"), "");
    assert_eq!(harness.server().shows("a/2"), "172.17.255.1");
}

#[tokio::test(start_paused = true)]
async fn a_service_of_two_families_gets_both_addresses_in_one_write() {
    let pools = vec![put_pool(pool(
        "dual",
        "10.0.0.1-10.0.0.9,fd00:1::1-fd00:1::9",
    ))];
    let harness = Harness::new(pools, vec![]).start().await;
    let both = || {
        service("a/1")
            .cluster_ip("10.96.0.7,fd00::7")
            .dual(DualStack::Require)
    };
    harness.apply(both()).await;
    assert_eq!(harness.server().shows("a/1"), "10.0.0.1,fd00:1::1");
    assert_eq!(harness.writes().len(), 1);
    harness.apply(both().labelled("a=b")).await;
    assert_eq!(harness.writes(), vec![]);
}
