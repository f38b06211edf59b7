//! What only a folder of manifests has: dumps of a cluster, objects that are there twice, and a range of ClusterIPs that is assumed.

use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::ownership::Owner;
use ferrolb_api::problem::{Cause, Problem, Subject};

use super::*;
use crate::state::Settings;

fn folder(changes: impl IntoIterator<Item = Change>) -> State {
    let mut state = State::new(Settings {
        service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
        service_cidrs_are_assumed: true,
        ..Settings::default()
    });
    state.apply_all(&changes.into_iter().collect::<Vec<_>>());
    state
}

fn cluster_ip(d: &Desired, name: &str) -> String {
    d.assignments[&key(name)].cluster_ips[0].to_string()
}

#[test]
fn a_pool_in_the_assumed_range_is_whole_and_cluster_ips_avoid_it() {
    let lan = put_pool(pool("lan", "10.96.0.2-10.96.0.9"));
    let asks = put(service("a/2").asks("10.96.0.2"));
    let d = first(&folder([lan, put(service("a/1")), asks]));
    assert_eq!([has(&d, "a/1"), has(&d, "a/2")], ["10.96.0.3", "10.96.0.2"]);
    assert_eq!(cluster_ip(&d, "a/1"), "10.96.0.10");
    assert_eq!(d.problems, []);
}

#[test]
fn cluster_ips_of_the_assumed_range_avoid_subnets_and_pods_where_they_can() {
    for (subnet, expected) in [("10.96.0.0/24", "10.96.2.0"), ("10.0.0.0/8", "10.96.0.2")] {
        let node = put_node("n", "192.0.2.1", "10.96.1.0/24");
        let mut s = folder([node, put(service("a/1").cluster_only())]);
        let subnet: ipnet::IpNet = subnet.parse().unwrap();
        s.set_found(subnet.network(), Some(Owner::Network(subnet)));
        assert_eq!(cluster_ip(&first(&s), "a/1"), expected);
    }
}

#[test]
fn a_pool_that_covers_the_assumed_range_leads_to_the_option() {
    let d = first(&folder([
        put_pool(pool("lan", "10.96.0.0/11")),
        put(service("a/1")),
    ]));
    assert!(said(&d, "a/1").contains("set --service-cidr to a range outside of the pools"));
}

#[test]
fn services_of_a_dump_get_the_addresses_that_they_show_before_others_take_any() {
    let manual = IpAddressPool {
        auto_assign: false,
        ..pool("manual", "10.0.1.1-10.0.1.9")
    };
    let sharing = |name, port| service(name).shares("k").port(Protocol::Tcp, port);
    let d = first(&folder([
        put_pool(pool("p", "10.0.0.1-10.0.0.9")),
        put_pool(manual),
        put(service("a/0").shown("192.0.2.1")),
        put(service("a/1").pool("p")),
        put(service("a/2").shown("10.0.0.1")),
        put(service("a/3").shown("10.0.0.1")),
        put(service("a/4").shown("10.0.1.7")),
        put(sharing("a/5", 80).shown("10.0.0.8")),
        put(sharing("a/6", 81).shown("10.0.0.8")),
        put(service("a/7").shown("10.0.0.9")),
        put(service("a/8").shown("10.0.0.7").asks("10.0.0.9")),
    ]));
    let got: Vec<String> = (0..9).map(|i| has(&d, &format!("a/{i}"))).collect();
    let expected = [
        "0.3", "0.2", "0.1", "0.4", "1.7", "0.8", "0.8", "0.5", "0.9",
    ];
    assert_eq!(got, expected.map(|end| format!("10.0.{end}")));
}

#[test]
fn a_dump_keeps_the_addresses_of_both_families() {
    let dual = |name, n| {
        let cluster_ips = format!("10.96.0.{n},fd00:96::{n}");
        service(name)
            .dual(DualStack::Prefer)
            .cluster_ip(&cluster_ips)
    };
    let s = folder([
        put_pool(pool("p", "10.0.0.1-10.0.0.9,1::1-1::9")),
        put(dual("a/1", 5).shown("10.0.0.5")),
        put(dual("a/2", 6).shown("10.0.0.6,1::1")),
    ]);
    let d = first(&s);
    assert_eq!(has(&d, "a/1"), "10.0.0.5,1::2");
    assert_eq!(has(&d, "a/2"), "10.0.0.6,1::1");
    assert_eq!(desired(&s, &d.assignments), d);
}

#[test]
fn a_status_moves_no_service_and_counts_for_nothing_in_a_cluster() {
    let dumped = || put(service("a/1").shown("10.0.0.3"));
    let mut s = folder([small(), put(service("a/1"))]);
    let d = first(&s);
    assert_eq!(has(&then(&mut s, &d, &[dumped()]), "a/1"), "10.0.0.1");
    let cluster = state("", [small(), dumped()]);
    assert_eq!(has(&first(&cluster), "a/1"), "10.0.0.1");
}

#[test]
fn a_pool_that_is_there_twice_is_in_force() {
    let mut s = folder([small(), put(service("a/1").asks("10.0.0.50"))]);
    let subject = Subject::object_of(Kind::IpAddressPool, key("metallb-system/p"));
    let cause = Cause::Duplicate {
        first: "a.yaml:1".to_owned(),
    };
    s.set_unreadable(&[Problem::new(subject, cause)]);
    assert!(said(&first(&s), "a/1").ends_with("or request another IP"));
    assert!(!s.is_stale());
}
