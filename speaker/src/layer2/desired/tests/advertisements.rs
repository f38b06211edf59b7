//! Which Services, pools, nodes and interfaces the advertisements select.

use super::*;

#[test]
fn only_services_of_the_class_have_addresses_to_announce() {
    let mut theirs = service("theirs", 2, TrafficPolicy::Cluster);
    theirs.load_balancer_class = Some("other/lb".into());
    let announced = |class: Option<&str>| {
        let mut state = State::new("a", class.map(str::to_owned));
        for object in [web(), Object::Service(Arc::new(theirs.clone()))] {
            state.apply(Change::Upsert(object), &mut Dirty::default());
        }
        state.addresses().collect::<Vec<_>>()
    };
    assert_eq!(announced(None), [ip(1)]);
    assert_eq!(announced(Some("other/lb")), [ip(2)]);
}

#[test]
fn an_advertised_pool_is_announced_on_the_subnet() {
    let objects = vec![
        web(),
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(advertisement("a").into()),
    ];
    assert_eq!(one(objects, None), ok(2));
}

#[test]
fn a_pool_without_advertisement_says_so() {
    assert_eq!(
        one(vec![web(), Object::IpAddressPool(pool("p").into())], None),
        Err(Reason::NoAdvertisement)
    );
    let other = L2Advertisement {
        pools: vec!["q".to_owned()],
        ..advertisement("a")
    };
    let objects = vec![
        web(),
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(other.into()),
    ];
    assert_eq!(one(objects, None), Err(Reason::NoAdvertisement));
}

#[test]
fn an_advertisement_that_selects_other_services_is_named() {
    let mut state = State::new("a", None);
    let selecting = L2Advertisement {
        service_selectors: vec![selector(&[("public", "yes")])],
        ..advertisement("a")
    };
    let other = L2Advertisement {
        pools: vec!["q".to_owned()],
        ..advertisement("b")
    };
    for object in [
        web(),
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(selecting.into()),
        Object::L2Advertisement(other.into()),
    ] {
        state.apply(Change::Upsert(object), &mut Dirty::default());
    }
    let found = advertised(&state, ip(1), Reason::NoAdvertisement);
    assert_eq!(found.by, ["metallb-system/a"]);
}

#[test]
fn the_legacy_configuration_announces_all_its_pools() {
    let legacy = LegacyConfig {
        key: ObjectKey::new("metallb-system", "config"),
        pools: vec![pool("default")],
        advertisement: advertisement("config"),
        ..Default::default()
    };
    assert_eq!(
        one(vec![web(), Object::LegacyConfig(legacy.into())], None),
        ok(2)
    );
}

/// The name of a case, the change to the advertisement, the expected answer.
type Case = (&'static str, fn(&mut L2Advertisement), Eligibility);

#[test]
fn selectors_choose_pools_nodes_services_and_interfaces() {
    let table: [Case; 8] = [
        (
            "pool by label",
            |a| a.pool_selectors = vec![selector(&[("pool", "p")])],
            ok(2),
        ),
        (
            "another pool",
            |a| a.pool_selectors = vec![selector(&[("pool", "q")])],
            Err(Reason::NoAdvertisement),
        ),
        (
            "this node",
            |a| a.node_selectors = vec![selector(&[("kubernetes.io/hostname", "n1")])],
            ok(2),
        ),
        (
            "other node",
            |a| a.node_selectors = vec![selector(&[("a", "b")])],
            Err(Reason::NodeNotSelected),
        ),
        (
            "service",
            |a| a.service_selectors = vec![selector(&[("app", "web")])],
            ok(2),
        ),
        (
            "other service",
            |a| a.service_selectors = vec![selector(&[("app", "x")])],
            Err(Reason::NoAdvertisement),
        ),
        (
            "interface",
            |a| a.interfaces = vec!["eth1".to_owned()],
            ok(3),
        ),
        (
            "no such interface",
            |a| a.interfaces = vec!["eth9".to_owned()],
            Err(Reason::NoInterface),
        ),
    ];
    for (what, change, expected) in table {
        let mut a = advertisement("a");
        change(&mut a);
        for nodes in [vec![], vec![Object::Node(node("n1").into())]] {
            let objects = [
                vec![
                    web(),
                    Object::IpAddressPool(pool("p").into()),
                    Object::L2Advertisement(a.clone().into()),
                ],
                nodes,
            ]
            .concat();
            assert_eq!(one(objects, None), expected, "{what}");
        }
    }
}
