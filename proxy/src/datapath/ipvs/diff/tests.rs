#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod history;
mod leaving;
mod order;

use std::net::SocketAddr;

use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::view::Protocol;

use crate::datapath::ipvs::lower::ipvs;
use crate::datapath::kernel::memory::Outcome;
use crate::linux::Op;
use crate::plan::Way;
use crate::testing::{Harness, balanced, ip, proxy_config, served, service, upsert_service};

fn harness() -> Harness {
    let mut harness = Harness::on("A");
    harness.change(served(
        &balanced(service("web"), "198.51.100.8"),
        &["a1", "b1"],
    ));
    harness
}

fn place(harness: &mut Harness, addr: &str, port: u16) {
    let server = ipvs::ordinary((ip(addr), port, Protocol::Tcp), "lc".parse().unwrap(), None);
    let real = ipvs::real(SocketAddr::new(ip("b2"), 9), 7, Way::Translate);
    let ops = [
        Op::SetVirtualServer(server.clone()),
        Op::SetRealServer(server.id, real),
    ];
    assert!(harness.kernel.apply(&ops).is_empty());
}

#[test]
fn nothing_changes_where_nothing_differs() {
    let mut harness = harness();
    assert_eq!(harness.audit(), []);
    assert_eq!(harness.restart(), []);
    let same = served(&balanced(service("web"), "198.51.100.8"), &["a1", "b1"]);
    assert_eq!(harness.change(same), []);
}

#[test]
fn one_endpoint_more_is_one_real_server_more() {
    let mut harness = harness();
    let more = served(
        &balanced(service("web"), "198.51.100.8"),
        &["a1", "b1", "b2"],
    );
    let ops = harness.change(more);
    assert!(matches!(ops.as_slice(), [Op::SetRealServer(..)]), "{ops:?}");
}

#[test]
fn servers_of_others_stay() {
    let mut harness = harness();
    place(&mut harness, "203.0.113.5", 80);
    place(&mut harness, "A", 8443);
    let mark = ipvs::marked(
        7,
        crate::linux::nft::rule::Family::V4,
        "rr".parse().unwrap(),
        false,
    );
    assert!(
        harness
            .kernel
            .apply(&[Op::SetVirtualServer(mark)])
            .is_empty()
    );
    assert_eq!(harness.audit(), []);
    assert_eq!(harness.restart(), []);
}

#[test]
fn what_another_proxy_left_on_service_addresses_and_node_ports_is_taken_over() {
    let mut harness = harness();
    place(&mut harness, "198.51.100.8", 81);
    place(&mut harness, "198.51.100.8", 80);
    place(&mut harness, "A", 30123);
    assert!(
        harness
            .kernel
            .apply(&[Op::AddAddress(ip("198.51.100.9"))])
            .is_empty()
    );
    let before = Harness::clone(&self::harness()).kernel.held;
    harness.restart();
    assert_eq!(harness.kernel.held, before);
}

#[test]
fn excluded_ranges_are_left_alone() {
    let mut harness = harness();
    let mut proxy = proxy_config();
    proxy.exclude_cidrs = vec!["203.0.113.0/24".parse().unwrap()];
    harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
    assert!(
        harness
            .kernel
            .apply(&[Op::AddAddress(ip("203.0.113.5"))])
            .is_empty()
    );
    place(&mut harness, "203.0.113.5", 80);
    assert_eq!(harness.restart(), []);
    // An IP that ferrolb itself programmed in an excluded CIDR is removed with its Service.
    let own = balanced(service("own"), "203.0.113.6");
    harness.change(served(&own, &["a1"]));
    harness
        .state
        .apply(Change::Remove(Kind::Service, own.key.clone()));
    let ops = harness.restart();
    assert!(ops.contains(&Op::DelAddress(ip("203.0.113.6"))), "{ops:?}");
    assert!(harness.kernel.held.addresses.contains(&ip("203.0.113.5")));
}

#[test]
fn an_audit_repairs_what_others_flushed() {
    let mut harness = harness();
    let good = harness.kernel.held.clone();
    harness.kernel.flush_servers();
    let to = SocketAddr::new(ip("198.51.100.8"), 80);
    assert_eq!(
        harness.send(ip("client"), to, Protocol::Tcp),
        Outcome::Reset
    );
    harness.audit();
    harness.kernel.flush_table();
    harness.audit();
    assert_eq!(harness.kernel.held, good);
}

#[test]
fn a_changed_scheduler_is_edited_in_place() {
    let mut harness = harness();
    let mut proxy = proxy_config();
    proxy.scheduler = "mh".parse().unwrap();
    let ops = harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
    let [Op::SetVirtualServer(server)] = ops.as_slice() else {
        panic!("{ops:?}");
    };
    assert_eq!((server.scheduler.as_ref(), server.sched_flags), ("mh", 8));
}

#[test]
fn a_service_that_loses_its_address_leaves_nothing() {
    let mut harness = harness();
    let empty = Harness::on("A").kernel.held;
    harness.change(vec![upsert_service(&service("web"))]);
    assert_eq!(harness.kernel.held, empty);
}
