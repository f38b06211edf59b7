//! ClusterIPs in standalone mode.

use ferrolb_api::Family;
use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::service::DualStack;

use super::{first, said, then, why};
use crate::allocator::Allocator;
use crate::assignment::Assignments;
use crate::outcome::Desired;
use crate::testing::*;

fn cluster(d: &Desired, name: &str) -> String {
    let a = d.assignments.get(&key(name)).cloned().unwrap_or_default();
    a.cluster_ips
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

#[test]
fn the_lowest_free_one_is_given_and_the_first_of_the_range_is_left_to_kubernetes() {
    let plain = |n: &str| put(service(n).cluster_only());
    let mut s = state(
        "10.96.0.0/29",
        [
            plain("a/1"),
            plain("a/2"),
            put(service("a/3").cluster_only().cluster_ip("10.96.0.2")),
            put(service("default/kubernetes")
                .cluster_only()
                .cluster_ip("10.96.0.1")),
            put(service("a/far").cluster_only().cluster_ip("10.200.0.9")),
            put(service("a/none").cluster_only().headless()),
        ],
    );
    let d = first(&s);
    let got =
        ["a/1", "a/2", "a/3", "default/kubernetes", "a/far", "a/none"].map(|n| cluster(&d, n));
    assert_eq!(
        got,
        [
            "10.96.0.3",
            "10.96.0.4",
            "10.96.0.2",
            "10.96.0.1",
            "10.200.0.9",
            ""
        ]
    );
    let d = then(&mut s, &d, &[plain("a/4"), plain("a/5"), plain("a/6")]);
    assert_eq!(
        (cluster(&d, "a/5"), cluster(&d, "a/6")),
        ("10.96.0.6".into(), String::new())
    );
    assert_eq!(why(&d, "a/6"), Reason::NoClusterIp);
    assert!(said(&d, "a/6").contains("10.96.0.0/29: widen --service-cidr"));
    let d = then(&mut s, &d, &[drop_service("a/1")]);
    assert_eq!(
        (cluster(&d, "a/6"), cluster(&d, "a/2")),
        ("10.96.0.3".into(), "10.96.0.4".into())
    );
}

#[test]
fn a_named_one_that_another_has_is_refused_and_what_was_there_stays() {
    let mut s = state(
        "10.96.0.0/24",
        [
            put(service("a/1").cluster_only()),
            put(service("a/2").cluster_only()),
        ],
    );
    let d = first(&s);
    let d = then(
        &mut s,
        &d,
        &[
            put(service("a/2").cluster_only().cluster_ip("10.96.0.2")),
            put(service("a/0").cluster_only().cluster_ip("10.96.0.3")),
        ],
    );
    assert_eq!(
        (cluster(&d, "a/1"), cluster(&d, "a/2"), cluster(&d, "a/0")),
        ("10.96.0.2".into(), "10.96.0.3".into(), String::new())
    );
    assert_eq!(why(&d, "a/2"), Reason::AddressInUse);
    assert!(said(&d, "a/2").starts_with(
        "Service a/2: spec.clusterIP: the Service requests 10.96.0.2, which Service a/1 has"
    ));
    assert!(
        d.assignments.contains_key(&key("a/0")),
        "so that the overlay takes the refused address away"
    );
    let d = then(&mut s, &d, &[drop_service("a/1")]);
    assert_eq!(
        (cluster(&d, "a/2"), cluster(&d, "a/0")),
        ("10.96.0.2".into(), "10.96.0.3".into())
    );
}

#[test]
fn services_that_name_each_others_exchange_them() {
    for length in 2..=3 {
        let names = ["a/1", "a/2", "a/3"].into_iter().take(length);
        let names: Vec<&str> = names.collect();
        let put_all = names.iter().map(|n| put(service(n).cluster_only()));
        let mut s = state("10.96.0.0/24", put_all);
        let mut d = first(&s);
        let had: Vec<String> = names.iter().map(|n| cluster(&d, n)).collect();
        for (i, name) in names.iter().enumerate() {
            let next = &had[(i + 1) % length];
            d = then(
                &mut s,
                &d,
                &[put(service(name).cluster_only().cluster_ip(next))],
            );
        }
        for (i, name) in names.iter().enumerate() {
            assert_eq!(cluster(&d, name), had[(i + 1) % length], "{length}");
        }
    }
}

#[test]
fn families_follow_the_policy_and_the_ranges() {
    let dual = "10.96.0.0/24,fd00::/112";
    let given = |cidrs: &str, policy| {
        let d = first(&state(
            cidrs,
            [put(service("a/1").cluster_only().dual(policy))],
        ));
        (cluster(&d, "a/1"), why(&d, "a/1"))
    };
    let ok = Reason::NotLoadBalancer;
    assert_eq!(given(dual, DualStack::Single), ("10.96.0.2".into(), ok));
    assert_eq!(
        given(dual, DualStack::Prefer),
        ("10.96.0.2,fd00::2".into(), ok)
    );
    assert_eq!(
        given(dual, DualStack::Require),
        ("10.96.0.2,fd00::2".into(), ok)
    );
    assert_eq!(
        given("10.96.0.0/24", DualStack::Prefer),
        ("10.96.0.2".into(), ok)
    );
    assert_eq!(
        given("10.96.0.0/24", DualStack::Require).1,
        Reason::NoClusterIp
    );
    assert_eq!(
        given("", DualStack::Single),
        (String::new(), Reason::NoClusterIp)
    );
}

#[test]
fn the_families_that_a_service_names_are_given_in_that_order() {
    let both = "10.96.0.0/29,fd00:96::/125";
    let of = |cidrs: &str, b: Builder| first(&state(cidrs, [put(b.cluster_only())]));
    let six = || service("a/s").family(Family::V6);
    assert_eq!(cluster(&of(both, six()), "a/s"), "fd00:96::2");
    let prefer = six().dual(DualStack::Prefer);
    assert_eq!(cluster(&of(both, prefer), "a/s"), "fd00:96::2,10.96.0.2");
    let require = six().dual(DualStack::Require);
    assert_eq!(cluster(&of(both, require), "a/s"), "fd00:96::2,10.96.0.2");
    let four = service("a/s").family(Family::V4);
    let turned = "fd00:96::/125,10.96.0.0/29";
    assert_eq!(cluster(&of(turned, four), "a/s"), "10.96.0.2");
    let d = of("10.96.0.0/29", six());
    assert_eq!(
        (cluster(&d, "a/s"), why(&d, "a/s")),
        (String::new(), Reason::NoClusterIp)
    );
    assert!(said(&d, "a/s").contains(
        "spec.ipFamilies: the Service requests IPv6, but --service-cidr has no IPv6 range"
    ));
}

#[test]
fn a_load_balancer_needs_no_cluster_ip_of_a_family_without_a_range() {
    let lan = || put_pool(pool("lan", "192.168.1.0/28,fd00:1::/124"));
    let six = || put(service("a/six").family(Family::V6));
    let both = || put(service("a/two").dual(DualStack::Require));
    for cidrs in ["", "10.96.0.0/29"] {
        let d = first(&state(cidrs, [lan(), six(), both()]));
        assert_eq!(why(&d, "a/six"), Reason::Allocated);
        assert_eq!(d.assignments[&key("a/six")].addresses, ips("fd00:1::"));
        assert_eq!(why(&d, "a/two"), Reason::Allocated);
    }
}

#[test]
fn a_service_that_changes_its_family_gets_another_cluster_ip() {
    let mut s = state(
        "10.96.0.0/29,fd00:96::/125",
        [put(service("a/s").cluster_only())],
    );
    let d = first(&s);
    assert_eq!(cluster(&d, "a/s"), "10.96.0.2");
    let d = then(
        &mut s,
        &d,
        &[put(service("a/s").cluster_only().family(Family::V6))],
    );
    assert_eq!(cluster(&d, "a/s"), "fd00:96::2");
    let both = service("a/s")
        .cluster_only()
        .family(Family::V4)
        .dual(DualStack::Prefer);
    let d = then(&mut s, &d, &[put(both)]);
    assert_eq!(cluster(&d, "a/s"), "10.96.0.2,fd00:96::2");
}

#[test]
fn an_address_outside_of_the_ranges_is_given_only_if_it_is_private() {
    let named = |name: &str, ip: &str| put(service(name).cluster_only().cluster_ip(ip));
    let s = state(
        "10.96.0.0/29",
        [named("a/other", "10.43.0.9"), named("a/public", "8.8.8.8")],
    );
    let d = first(&s);
    let got = ["a/other", "a/public"].map(|n| cluster(&d, n));
    assert_eq!(got, ["10.43.0.9", ""]);
    assert!(said(&d, "a/public").contains("which is a public IP"));
}

#[test]
fn a_cluster_ip_is_never_the_load_balancer_address_of_another_service() {
    let lan = put_pool(pool("lan", "192.168.1.50/32"));
    let mut s = state("10.96.0.0/29", [lan, put(service("a/balanced"))]);
    let d = first(&s);
    // It keeps the address when the pool goes.
    let named = service("a/named").cluster_only().cluster_ip("192.168.1.50");
    let d = then(&mut s, &d, &[drop_pool("lan"), put(named)]);
    let kept = &d.assignments[&key("a/balanced")].addresses;
    assert_eq!(*kept, ips("192.168.1.50"));
    assert_eq!(cluster(&d, "a/named"), "");
}

#[test]
fn a_cluster_ip_is_never_the_address_of_a_node_or_of_a_host() {
    let named = |name: &str, ip: &str| put(service(name).cluster_only().cluster_ip(ip));
    let mut s = state(
        "10.96.0.0/29",
        [put_node("n1", "192.168.1.1", "10.244.0.0/24")],
    );
    s.set_members([(ip("192.168.1.2"), "n2".to_owned())].into());
    s.set_found(ip("192.168.1.3"), Some(Owner::Gateway));
    let names = ["a/1", "a/2", "a/3"];
    for (i, name) in names.iter().enumerate() {
        s.apply(&named(name, &format!("192.168.1.{}", i + 1)));
    }
    let d = first(&s);
    assert_eq!(names.map(|name| cluster(&d, name)), ["", "", ""]);
    assert!(said(&d, "a/1").contains("the Service requests 192.168.1.1, which belongs to Node n1"));
}

#[test]
fn a_cluster_ip_that_nobody_named_is_free_of_nodes_too() {
    let node = put_node("n1", "10.96.0.2", "");
    let d = first(&state(
        "10.96.0.0/29",
        [node, put(service("a/1").cluster_only())],
    ));
    assert_eq!(cluster(&d, "a/1"), "10.96.0.3");
}

#[test]
fn a_refused_cluster_ip_is_given_once_its_owner_is_gone() {
    let named = service("a/1").cluster_only().cluster_ip("10.43.0.2");
    let node = put_node("n1", "10.43.0.2", "");
    let mut s = state("10.96.0.0/29", [node, put(named)]);
    let mut allocator = Allocator::new(Assignments::new());
    for (change, expected) in [(None, 0), (Some(drop_node("n1")), 1)] {
        s.apply_all(&change);
        let dirty = s.take_dirty();
        allocator.decide(&s, &dirty);
        assert_eq!(
            allocator.assignments()[&key("a/1")].cluster_ips.len(),
            expected
        );
    }
}

#[test]
fn what_an_api_server_assigned_is_not_judged() {
    let service = service("a/1").cluster_ip("10.96.0.5");
    let pool = put_pool(pool("lan", "192.168.1.50/32"));
    let mut s = state("", [pool, put(service)]);
    s.set_found(ip("10.96.0.5"), Some(Owner::Gateway));
    let d = first(&s);
    assert_eq!(cluster(&d, "a/1"), "10.96.0.5");
    assert_eq!(why(&d, "a/1"), Reason::Allocated);
}

#[test]
fn an_address_outside_of_the_ranges_is_not_taken_from_the_subnet_of_a_node() {
    let named = service("a/named").cluster_only().cluster_ip("172.17.0.78");
    let mut s = state("10.96.0.0/29", [put(named)]);
    let lan = Owner::Network("172.17.0.0/16".parse().unwrap());
    s.set_found(ip("172.17.0.0"), Some(lan));
    let d = first(&s);
    assert_eq!(cluster(&d, "a/named"), "");
    assert!(said(&d, "a/named").contains("in the node subnet 172.17.0.0/16"));
}

#[test]
fn a_service_that_names_an_external_address_later_has_a_later_place_after_any_restart() {
    let naming = |name: &str| put(service(name).cluster_only().external("198.51.100.1"));
    let mut s = state("10.96.0.0/24", [naming("a/z"), put(service("a/plain"))]);
    let d = first(&s);
    let d = then(&mut s, &d, &[naming("a/m")]);
    let d = then(&mut s, &d, &[naming("a/a"), naming("a/z")]);
    let place = |name| d.assignments[&key(name)].arrival.map(u32::from);
    let places = ["a/z", "a/m", "a/a", "a/plain"].map(place);
    assert_eq!(places, [Some(1), Some(2), Some(3), None]);
}
