#![allow(clippy::unwrap_used)]

use ferrolb_api::change::Change;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::{IngressAddress, ServiceDefinition, ServiceType};

use super::*;
use crate::stale::Dirty;
use crate::state::State;

const NEAR: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 50));

fn naming(address: IpAddr) -> Service {
    Service::from(ServiceDefinition {
        key: ObjectKey::new("tenant", "web"),
        external_ips: vec![address],
        ..ServiceDefinition::default()
    })
}

fn balanced(class: Option<&str>) -> Service {
    let mut service = Service::from(ServiceDefinition {
        key: ObjectKey::new("shop", "web"),
        service_type: ServiceType::LoadBalancer,
        load_balancer_class: class.map(str::to_owned),
        ..ServiceDefinition::default()
    });
    service.ingress = vec![IngressAddress {
        ip: NEAR,
        vip: true,
    }];
    service
}

fn upsert(service: &Service) -> Change {
    Change::Upsert(Object::Service(service.clone().into()))
}

fn state() -> State {
    let mut state = State::new("a", None).with_external_ips(true);
    let subnets = ["192.0.2.0/24", "2001:db8::/64"].map(|net| net.parse().unwrap());
    state.set_lan_subnets(subnets.into(), &mut Dirty::default());
    state
}

/// Applies a list, and returns how many addresses came and went.
fn apply(state: &mut State, changes: impl IntoIterator<Item = Change>) -> (usize, usize) {
    for change in changes {
        state.apply(change, &mut Dirty::default());
    }
    let moved = state.complete();
    (moved.added.len(), moved.removed.len())
}

#[test]
fn only_an_ipv4_address_on_a_subnet_is_advertised_without_a_pool() {
    for (address, expected) in [
        ("192.0.2.50", true),
        ("198.51.100.1", false),
        ("2001:db8::50", false),
    ] {
        let (mut state, address) = (state(), address.parse().unwrap());
        apply(&mut state, [upsert(&naming(address))]);
        let advertisement = state.implied_advertisement(address);
        assert_eq!(advertisement.is_some(), expected, "{address}");
    }
}

#[test]
fn none_takes_part_beside_another_proxy_or_under_strict_arp() {
    let mut beside = State::new("a", None);
    assert_eq!(apply(&mut beside, [upsert(&naming(NEAR))]), (0, 0));
    let config = |announces_external_ips| {
        Change::Upsert(Object::ProxyConfig(Box::new(ProxyConfig {
            announces_external_ips,
            ..ProxyConfig::default()
        })))
    };
    let mut state = state();
    let first = [upsert(&naming(NEAR)), config(false)];
    assert_eq!(apply(&mut state, first), (0, 0));
    assert_eq!(apply(&mut state, [config(true)]), (1, 0));
    assert_eq!(apply(&mut state, [config(false)]), (0, 1));
}

#[test]
fn naming_the_address_of_another_service_changes_nothing_about_it() {
    let mut inside = Service::from(ServiceDefinition {
        key: ObjectKey::new("shop", "web"),
        ..ServiceDefinition::default()
    });
    inside.cluster_ips = [NEAR].into_iter().collect();
    for (owner, is_ours) in [
        (balanced(None), true),
        (balanced(Some("other")), false),
        (inside, false),
    ] {
        let mut state = state();
        let first = [upsert(&naming(NEAR)), upsert(&owner)];
        assert_eq!(apply(&mut state, first), (usize::from(is_ours), 0));
        let users: Vec<_> = state.services(NEAR).map(|s| &s.key).collect();
        assert_eq!(users, Vec::from_iter(is_ours.then_some(&owner.key)));
        assert!(!state.is_external_ip(NEAR));

        let gone = Change::Remove(Kind::Service, owner.key.clone());
        assert_eq!(apply(&mut state, [gone]), (usize::from(!is_ours), 0));
        assert!(state.is_external_ip(NEAR));
        let again = apply(&mut state, [upsert(&owner)]);
        assert_eq!(again, (0, usize::from(!is_ours)));
    }
}

#[test]
fn an_address_of_a_pool_follows_its_advertisements_unless_the_pool_has_rules() {
    let open = IpAddressPool {
        ranges: vec![AddressRange {
            first: NEAR,
            last: NEAR,
        }],
        ..IpAddressPool::default()
    };
    let with_quota = IpAddressPool {
        quota: vec![("*".to_owned(), 1)],
        ..open.clone()
    };
    let reserving = IpAddressPool {
        reserved: vec![(NEAR, ObjectKey::new("shop", "web"))],
        ..open.clone()
    };
    for (pool, expected) in [(open, 1), (with_quota, 0), (reserving, 0)] {
        let mut state = state();
        let objects = [
            Object::Service(naming(NEAR).into()),
            Object::IpAddressPool(pool.into()),
            Object::L2Advertisement(Arc::default()),
        ];
        apply(&mut state, objects.map(Change::Upsert));
        assert_eq!(state.pool(NEAR).unwrap().advertisements.len(), expected);
    }
}
