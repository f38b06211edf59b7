//! `sessionAffinity: ClientIP`.

use std::collections::BTreeSet;

use ferrolb_api::view::{Protocol, TrafficPolicy};

use super::rules::{addr, id};
use crate::testing::{
    World, balanced, endpoint, ip, served, service, slice, upsert_service, upsert_slice,
};

#[test]
fn affinity_keeps_a_client_on_its_endpoint_on_both_servers_of_a_local_policy() {
    let mut world = World::on("A");
    let mut s = balanced(service("web"), "198.51.100.8");
    s.external_policy = TrafficPolicy::Local;
    s.affinity_seconds = Some(10800);
    world.change(served(&s, &["a1", "a2", "b1"]));
    let servers: Vec<_> = world.kernel.held.servers.values().map(|s| &s.0).collect();
    let [ordinary, marked] = servers.as_slice() else {
        panic!("{servers:?}");
    };
    assert_eq!(
        (ordinary.scheduler.as_ref(), ordinary.persistence),
        ("mh", Some(10800))
    );
    assert_eq!(
        (
            marked.scheduler.as_ref(),
            marked.sched_flags,
            marked.persistence
        ),
        ("mh", 8, None)
    );
    let to = addr("198.51.100.8", 80);
    let seen: BTreeSet<_> = (0..6)
        .map(|_| world.send(ip("client"), to, Protocol::Tcp))
        .collect();
    assert_eq!(seen.len(), 1);
}

#[test]
fn affinity_uses_maglev_hashing_only_among_as_many_endpoints_as_linux_takes() {
    let mut s = service("web");
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.affinity_seconds = Some(60);
    for (count, expected) in [(2_u32, "mh"), (1000, "mh"), (1001, "rr"), (5000, "rr")] {
        let mut world = World::on("A");
        let endpoints = (0..count).map(|n| {
            let address = std::net::Ipv4Addr::from_bits(0x0af5_0000 + n).into();
            ferrolb_api::view::Endpoint {
                address,
                ..endpoint("b1")
            }
        });
        let endpoints = slice(&s, endpoints.collect());
        world.change(vec![upsert_service(&s), upsert_slice(endpoints)]);
        let (server, reals) = &world.kernel.held.servers[&id("10.96.0.1", 80, Protocol::Tcp)];
        assert_eq!(
            (server.scheduler.as_ref(), reals.len()),
            (expected, count as usize)
        );
    }
}

#[test]
fn a_service_is_told_if_its_scheduler_keeps_affinity_from_holding_across_addresses() {
    for (scheduler, has_two_addresses, is_told) in [
        (None, true, false),
        (Some("sh"), true, false),
        (Some("wrr"), false, false),
        (Some("wrr"), true, true),
        (Some("mh,mh-port"), true, true),
    ] {
        let mut web = balanced(service("web"), "198.51.100.8");
        web.cluster_ips = Vec::from_iter(has_two_addresses.then(|| ip("10.96.0.1")));
        web.affinity_seconds = Some(60);
        web.annotations_mut().scheduler = scheduler.map(str::parse);
        let mut world = World::on("A");
        world.change(served(&web, &["a1", "a2"]));
        let status = world.status(&web.key).unwrap();
        let fields: Vec<_> = status.problems.iter().map(|p| &*p.field).collect();
        let expected = Vec::from_iter(is_told.then_some("spec.sessionAffinity"));
        assert_eq!(fields, expected, "{scheduler:?}");
        assert!(status.refusal().is_none());
    }
}
