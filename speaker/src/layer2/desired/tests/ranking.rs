//! Which nodes are preferred for an address.

use super::*;

/// The cases of MetalLB's documentation: weights add up, over selectors and advertisements, and only for nodes that the advertisement
/// permits.
#[test]
fn the_weights_of_preferred_nodes_add_up_as_in_metallb() {
    let prefer = |weight, of: &[(&str, &str)]| PreferredNodes {
        weight,
        preference: selector(of),
    };
    let (edge, primary) = ([("node-role", "edge")], [("zone", "primary")]);
    let tiered = L2Advertisement {
        preferred_nodes: vec![prefer(100, &edge), prefer(60, &primary)],
        ..advertisement("tiered")
    };
    let boost = L2Advertisement {
        node_selectors: vec![selector(&edge)],
        preferred_nodes: vec![prefer(5, &[])],
        ..advertisement("boost")
    };
    let other_services = L2Advertisement {
        service_selectors: vec![selector(&[("app", "other")])],
        preferred_nodes: vec![prefer(90, &[])],
        ..advertisement("other")
    };
    let mut state = state(vec![
        Object::Service(service("web", 1, TrafficPolicy::Cluster).into()),
        Object::IpAddressPool(pool("lan").into()),
    ]);
    let mut upsert = |object| state.apply(Change::Upsert(object), &mut Dirty::All);
    for advertisement in [tiered, boost, other_services] {
        upsert(Object::L2Advertisement(advertisement.into()));
    }
    for (name, of) in [
        ("both", [edge[0], primary[0]].as_slice()),
        ("edge", &edge),
        ("primary", &primary),
        ("neither", &[]),
    ] {
        let labels = labels(of);
        upsert(Object::Node(
            Node {
                labels,
                ..node(name)
            }
            .into(),
        ));
    }
    let weights = Ranking::new(
        &state,
        &Topology::default(),
        &Unserved::default(),
        [].iter(),
    )
    .of(ip(1))
    .unwrap();
    let named = weights
        .iter()
        .map(|(name, weight)| (name.as_str(), *weight));
    let named: Vec<(&str, u32)> = named.collect();
    assert_eq!(named, [("both", 165), ("edge", 105), ("primary", 60)]);
}

#[test]
fn of_an_address_that_services_share_the_node_that_serves_most_of_them_is_preferred() {
    use TrafficPolicy::{Cluster, Local};
    let wish = L2Advertisement {
        preferred_nodes: vec![PreferredNodes {
            weight: 100,
            preference: selector(&[("kubernetes.io/hostname", "c")]),
        }],
        ..advertisement("wish")
    };
    let of = |services: &[(&str, TrafficPolicy, &[&str])]| {
        let mut objects = vec![
            Object::IpAddressPool(pool("lan").into()),
            Object::L2Advertisement(wish.clone().into()),
        ];
        for (name, policy, nodes) in services {
            objects.push(Object::Service(service(name, 1, *policy).into()));
            for node in *nodes {
                let mut slice = slice(name, node, true, true);
                slice.key = ObjectKey::new("default", format!("{name}-{node}"));
                objects.push(Object::EndpointSlice(slice.into()));
            }
        }
        let members = ["a", "b", "c"].map(Into::into);
        let weights = Ranking::new(
            &state(objects),
            &Topology::default(),
            &Unserved::default(),
            members.iter(),
        )
        .of(ip(1));
        let mut order: Vec<_> = weights.iter().flat_map(|all| all.iter()).collect();
        order.sort_by_key(|(_, weight)| std::cmp::Reverse(**weight));
        let names = order.iter().map(|(name, _)| name.as_str().to_owned());
        names.collect::<Vec<_>>().join(" ")
    };
    let alone = of(&[("web", Local, &["a", "b"])]);
    assert_eq!(
        alone, "c",
        "where it has no endpoint, a node may not announce it"
    );
    let mixed = of(&[("web", Cluster, &["a"]), ("dns", Local, &["b"])]);
    assert_eq!(mixed, "b c");
    let both = of(&[("web", Local, &["a", "b"]), ("dns", Local, &["b", "c"])]);
    assert_eq!(both, "b c a");
    let any = of(&[("web", Cluster, &["a"]), ("dns", Cluster, &["b"])]);
    assert_eq!(any, "c");
}

#[test]
fn a_node_that_has_lost_a_lan_comes_last_only_for_addresses_that_may_be_there() {
    let preferred = |subnet: &str, interfaces: &[&str]| {
        let lan = L2Advertisement {
            interfaces: interfaces.iter().map(ToString::to_string).collect(),
            ..advertisement("lan")
        };
        let state = state(vec![
            Object::IpAddressPool(pool("lan").into()),
            Object::L2Advertisement(lan.into()),
            Object::Service(service("web", 1, TrafficPolicy::Cluster).into()),
        ]);
        let topology = Topology {
            subnets: [(subnet.parse().unwrap(), ["eth0".to_owned()].into())].into(),
            lost: [("b".into(), "eth1".to_owned())].into(),
            ..Topology::default()
        };
        let members = ["a", "b", "c"].map(Into::into);
        let weights =
            Ranking::new(&state, &topology, &Unserved::default(), members.iter()).of(ip(1));
        let names = weights.iter().flat_map(|all| all.keys());
        names.map(ToString::to_string).collect::<String>()
    };
    assert_eq!(preferred("10.0.0.0/24", &[]), "ac");
    assert_eq!(preferred("10.0.0.0/24", &["eth0"]), "");
    assert_eq!(preferred("172.17.0.0/16", &[]), "");
}

#[test]
fn a_terminating_endpoint_does_not_make_up_for_a_ready_one_that_is_out_of_reach() {
    for is_other_ready in [false, true] {
        let mut other = slice("web", "c", is_other_ready, true);
        other.key = ObjectKey::new("default", "web-c");
        let state = state(vec![
            Object::Service(service("web", 1, TrafficPolicy::Cluster).into()),
            Object::EndpointSlice(slice("web", "b", true, true).into()),
            Object::EndpointSlice(other.into()),
        ]);
        let reach = |node: &str| (node == "b").then_some(crate::peers::Reach::LeftOut);
        let reaches = crate::serving::reaches_endpoints(&state, ip(1), reach);
        assert_eq!(reaches, is_other_ready);
    }
}

#[test]
fn a_cordon_pins_the_vips_whose_sessions_a_move_would_break() {
    use ferrolb_api::view::{Protocol, ServicePort, TargetPort};

    use crate::member_report::Cordon;
    use crate::ownership::machine::{CORDONED_BIT, PINNED_BIT};

    for (protocol, port, affinity, can_hand_back, pin) in [
        (Protocol::Tcp, 80, None, true, 0),
        (Protocol::Udp, 53, None, true, 0),
        (Protocol::Udp, 5060, None, true, PINNED_BIT),
        (Protocol::Sctp, 80, None, true, PINNED_BIT),
        (Protocol::Tcp, 80, Some(60), true, PINNED_BIT),
        (Protocol::Tcp, 80, None, false, PINNED_BIT),
    ] {
        let mut web = service("web", 1, TrafficPolicy::Cluster);
        let definition = std::sync::Arc::make_mut(&mut web.definition);
        definition.affinity_seconds = affinity;
        definition.ports = vec![ServicePort {
            name: "".into(),
            protocol,
            port,
            target_port: TargetPort::Number(port),
            node_port: None,
        }];
        let state = state(vec![Object::Service(web.into())]);
        let weights = Ranking::new(
            &state,
            &Topology::default(),
            &Unserved::default(),
            [].iter(),
        )
        .with_cordons([("a".into(), Cordon { can_hand_back })].into())
        .of(ip(1));
        assert_eq!(
            *weights.unwrap(),
            [("a".into(), CORDONED_BIT | pin)].into(),
            "{protocol:?} {port}"
        );
    }
}
