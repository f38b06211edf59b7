//! Tests on which of a node's IPs NodePorts are served.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::proxy_config::{NodePortAddresses, ProxyConfig};
use ferrolb_api::view::{Service, ServiceType};

use crate::linux::ipvs::VirtualServerId;
use crate::testing::{Harness, balanced, ip, proxy_config, served, service, six};

const NUMBER: u16 = 30080;
/// Another address of the node, on another network.
const SECOND: &str = "203.0.113.11";

fn exposed() -> Service {
    let mut s = service("exposed");
    s.service_type = ServiceType::NodePort;
    s.ports[0].node_port = Some(NUMBER);
    s
}

fn harness(addresses: &[&str]) -> Harness {
    let mut harness = Harness::on("A");
    let interfaces = addresses.iter().map(|a| a.parse().unwrap());
    harness.kernel.around.as_mut().unwrap().interfaces = interfaces.collect();
    harness
}

/// The IPs on which the NodePort is served.
fn at(harness: &Harness) -> BTreeSet<IpAddr> {
    let servers = harness.kernel.held.servers.keys();
    let on_port = servers.filter_map(|id| match id {
        VirtualServerId::Address { addr, port, .. } if *port == NUMBER => Some(*addr),
        _ => None,
    });
    on_port.collect()
}

fn set(harness: &mut Harness, addresses: NodePortAddresses) {
    let config = ProxyConfig {
        node_port_addresses: addresses,
        ..proxy_config()
    };
    harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(config)))]);
}

fn own() -> BTreeSet<IpAddr> {
    [ip("A"), six(ip("A"))].into()
}

#[test]
fn they_are_served_on_every_address_of_the_node_that_is_no_services() {
    let mut harness = harness(&[SECOND, "2001:db8:9::11", "fe80::11", "198.51.100.8"]);
    harness.change(served(&balanced(service("web"), "198.51.100.8"), &["a1"]));
    harness.change(served(&exposed(), &["a1"]));
    let more = [SECOND, "2001:db8:9::11"].map(|a| a.parse().unwrap());
    assert_eq!(at(&harness), own().into_iter().chain(more).collect());
    assert!(
        !harness
            .kernel
            .held
            .addresses
            .contains(&SECOND.parse().unwrap())
    );
}

#[test]
fn the_setting_limits_them_and_a_change_of_it_takes_effect() {
    let mut harness = harness(&[SECOND]);
    harness.change(served(&exposed(), &["a1"]));
    let all: BTreeSet<IpAddr> = own().into_iter().chain([SECOND.parse().unwrap()]).collect();
    assert_eq!(at(&harness), all);
    set(&mut harness, NodePortAddresses::Primary);
    assert_eq!(at(&harness), own());
    set(
        &mut harness,
        NodePortAddresses::Ranges(vec!["203.0.113.0/24".parse().unwrap()]),
    );
    assert_eq!(at(&harness), [SECOND.parse().unwrap()].into());
    let second = vec!["203.0.113.0/24".parse().unwrap()];
    for addresses in [
        NodePortAddresses::PrimaryAnd(second),
        NodePortAddresses::All,
    ] {
        set(&mut harness, addresses);
        assert_eq!(at(&harness), all);
    }
}

#[test]
fn an_address_that_comes_or_goes_is_followed_at_the_next_audit() {
    let mut harness = harness(&[]);
    harness.change(served(&exposed(), &["a1"]));
    assert_eq!(at(&harness), own());
    for (interfaces, expected) in [(vec![SECOND.parse().unwrap()], 3), (Vec::new(), 2)] {
        harness.kernel.around.as_mut().unwrap().interfaces = interfaces.into_iter().collect();
        harness.audit();
        assert_eq!(at(&harness).len(), expected);
    }
}

#[test]
fn a_restart_changes_nothing_and_nothing_is_left_of_a_service_that_goes() {
    let mut harness = harness(&[SECOND]);
    harness.change(served(&exposed(), &["a1"]));
    assert_eq!(harness.restart(), []);
    let key = exposed().key.clone();
    harness.change(vec![Change::Remove(
        ferrolb_api::object::Kind::Service,
        key,
    )]);
    assert_eq!(at(&harness), BTreeSet::new());
}

/// Regression test for kubernetes#129147.
#[test]
fn interfaces_that_cannot_be_read_cost_no_node_port() {
    let mut harness = harness(&[SECOND]);
    harness.change(served(&exposed(), &["a1"]));
    harness.kernel.around = None;
    harness.change(served(&exposed(), &["a1", "a2"]));
    assert_eq!(harness.audit(), []);
    assert_eq!(at(&harness).len(), 3);
}
