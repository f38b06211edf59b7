//! Tests the detection of non-cluster LAN hosts that use an external IP, and that the decision does not flap.

use ferrolb_api::change::Change;
use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;

use super::{problems, refusals};
use crate::config::Nodes;
use crate::testing::{Harness, ip, served, service, upsert_service};

const ADDR: &str = "192.0.2.77";

fn tenant() -> Service {
    let mut s = service("tenant");
    s.external_ips = vec![ip(ADDR)];
    s
}

/// Sets the neighbour table: names with the last byte of their link-layer address.
fn table(harness: &mut Harness, entries: &[(&str, u8)]) {
    let around = harness.kernel.around.as_mut().unwrap();
    let entry = |(addr, last): &(&str, u8)| (ip(addr), LinkAddress(vec![2, 0, 0, 0, 0, *last]));
    around.neighbours = entries.iter().map(entry).collect();
}

fn taken(harness: &Harness) -> bool {
    harness.kernel.held.addresses.contains(&ip(ADDR))
}

#[test]
fn the_address_of_a_host_that_is_seen_is_not_taken_and_stays_free_for_it() {
    let mut harness = Harness::on("A");
    table(&mut harness, &[("B", 1), (ADDR, 9)]);
    harness.change(served(&tenant(), &["a1"]));
    assert!(!taken(&harness));
    assert_eq!(
        refusals(&harness, "tenant"),
        [(format!("{ADDR}:80"), Reason::AddressOwned)]
    );
    let [problem] = problems(&harness, "tenant").try_into().unwrap();
    assert_eq!(problem.field, "spec.externalIPs[0]");
    assert!(problem.message().contains("02:00:00:00:00:09"), "{problem}");
    // The host restarts and finds its address free.
    table(&mut harness, &[("B", 1)]);
    harness.audit();
    harness.change(served(&tenant(), &["a1", "a2"]));
    assert!(!taken(&harness));
    // No Service names the address any more, then one does again.
    let mut without = tenant();
    without.external_ips.clear();
    harness.change(vec![upsert_service(&without)]);
    harness.change(vec![upsert_service(&tenant())]);
    assert!(taken(&harness));
}

#[test]
fn an_entry_from_before_the_start_takes_no_address_from_a_service() {
    let mut harness = Harness::on("A");
    harness.kernel.held.addresses.insert(ip(ADDR));
    harness.held = harness.kernel.held.clone();
    table(&mut harness, &[("B", 1), (ADDR, 9)]);
    harness.change(served(&tenant(), &["a1"]));
    assert_eq!(harness.audit(), []);
    assert!(taken(&harness));
    // The next Service that requests the IP detects the host.
    harness.change(vec![Change::Remove(Kind::Service, tenant().key.clone())]);
    harness.change(vec![upsert_service(&tenant())]);
    assert!(!taken(&harness));
}

#[test]
fn a_host_that_appears_later_gets_its_address_for_good() {
    let mut harness = Harness::on("A");
    harness.change(served(&tenant(), &["a1"]));
    assert!(taken(&harness));
    for entries in [&[("B", 1), (ADDR, 9)][..], &[("B", 1)]] {
        table(&mut harness, entries);
        harness.audit();
        assert!(!taken(&harness), "{entries:?}");
    }
}

#[test]
fn a_further_address_of_another_member_is_left_to_that_member() {
    let mut harness = Harness::on("A");
    // The owner of a link-layer address may become known later, and it may restart.
    table(&mut harness, &[(ADDR, 1)]);
    harness.change(served(&tenant(), &["a1"]));
    for entries in [&[("B", 1), (ADDR, 1)][..], &[]] {
        table(&mut harness, entries);
        harness.audit();
        assert!(!taken(&harness), "{entries:?}");
        assert_eq!(refusals(&harness, "tenant"), []);
    }
}

#[test]
fn an_address_of_a_pool_that_another_member_answers_for_is_no_strangers() {
    let pool = IpAddressPool {
        ranges: vec![AddressRange {
            first: ip(ADDR),
            last: ip(ADDR),
        }],
        ..IpAddressPool::default()
    };
    let mut harness = Harness::on("A");
    harness.change(vec![Change::Upsert(Object::IpAddressPool(pool.into()))]);
    // The owner of a link-layer address may become known later.
    table(&mut harness, &[(ADDR, 1)]);
    harness.change(served(&tenant(), &["a1"]));
    assert!(!taken(&harness));
    table(&mut harness, &[("B", 1), (ADDR, 1)]);
    harness.audit();
    assert!(taken(&harness));
    // This node's own announcement.
    table(&mut harness, &[("B", 1), (ADDR, 2)]);
    assert_eq!(harness.audit(), []);
}

#[test]
fn an_address_that_a_member_announces_is_served_on_every_node_until_a_host_is_found() {
    let nodes = |announced: bool, host: bool| Nodes {
        announced: announced.then(|| ip(ADDR)).into_iter().collect(),
        hosts: host.then(|| ip(ADDR)).into_iter().collect(),
        ..Nodes::default()
    };
    // On a second LAN, the table does not show that the announcer is a member.
    for announcer in [1, 9] {
        let mut harness = Harness::on("A");
        table(&mut harness, &[("B", 1), (ADDR, announcer)]);
        harness.change(served(&tenant(), &["a1"]));
        assert!(!taken(&harness));
        for (announced, host, next) in [(true, false, 1), (false, false, 2), (true, true, 3)] {
            harness.state.set_nodes(nodes(announced, host));
            table(&mut harness, &[("B", next), (ADDR, next)]);
            harness.audit();
            assert_eq!(taken(&harness), !host, "{announcer} {next}");
        }
    }
}

#[test]
fn an_address_waits_if_there_were_too_many_to_ask_for() {
    let mut harness = Harness::on("A");
    harness
        .kernel
        .around
        .as_mut()
        .unwrap()
        .unasked
        .insert(ip(ADDR));
    harness.change(served(&tenant(), &["a1"]));
    assert!(!taken(&harness));
    harness.kernel.around.as_mut().unwrap().unasked.clear();
    harness.audit();
    assert!(taken(&harness));
}

#[test]
fn nothing_is_taken_before_the_neighbours_could_be_asked() {
    let mut harness = Harness::on("A");
    let around = harness.kernel.around.take();
    harness.change(served(&tenant(), &["a1"]));
    assert!(!taken(&harness));
    assert_eq!(
        refusals(&harness, "tenant"),
        [(format!("{ADDR}:80"), Reason::AddressUnchecked)]
    );
    harness.kernel.around = around;
    harness.audit();
    assert!(taken(&harness));
}
