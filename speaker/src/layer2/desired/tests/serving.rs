//! What a node, its endpoints and its proxy must fulfil to announce an address.

use super::*;

#[test]
fn the_condition_of_the_node_decides() {
    let table = [
        (node("n1"), ok(2)),
        (
            Node {
                excluded: true,
                ..node("n1")
            },
            Err(Reason::NodeExcluded),
        ),
        (
            Node {
                network_unavailable: true,
                ..node("n1")
            },
            Err(Reason::NetworkUnavailable),
        ),
        (
            Node {
                leaving: true,
                ..node("n1")
            },
            Err(Reason::NodeLeaving),
        ),
        (node("n2"), Err(Reason::NodeLeaving)),
    ];
    for (node, expected) in table {
        let objects = vec![
            web(),
            Object::IpAddressPool(pool("p").into()),
            Object::L2Advertisement(advertisement("a").into()),
            Object::Node(node.clone().into()),
        ];
        assert_eq!(one(objects, None), expected, "{node:?}");
    }
}

#[test]
fn a_member_that_is_listed_by_hand_needs_no_node_object() {
    let others = vec![
        web(),
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(advertisement("a").into()),
        Object::Node(node("n2").into()),
    ];
    assert_eq!(as_member(others, None, true), ok(2));
}

#[test]
fn local_needs_a_serving_endpoint_here_and_cluster_none_at_all() {
    let base = || {
        vec![
            Object::IpAddressPool(pool("p").into()),
            Object::L2Advertisement(advertisement("a").into()),
        ]
    };
    let local = || Object::Service(Arc::new(service("web", 1, TrafficPolicy::Local)));
    let table = [
        (vec![local()], Err(Reason::NoLocalEndpoint)),
        (
            vec![
                local(),
                Object::EndpointSlice(Arc::new(slice("web", "n1", true, true))),
            ],
            ok(2),
        ),
        (
            vec![
                local(),
                Object::EndpointSlice(Arc::new(slice("web", "n1", false, true))),
            ],
            ok(2),
        ),
        (
            vec![
                local(),
                Object::EndpointSlice(Arc::new(slice("web", "n1", false, false))),
            ],
            Err(Reason::NoLocalEndpoint),
        ),
        (
            vec![
                local(),
                Object::EndpointSlice(Arc::new(slice("web", "n2", true, true))),
            ],
            Err(Reason::NoLocalEndpoint),
        ),
        (vec![web()], ok(2)),
    ];
    for (objects, expected) in table {
        let what = format!("{objects:?}");
        assert_eq!(one([base(), objects].concat(), None), expected, "{what}");
    }
}

#[test]
fn a_shared_address_is_announced_where_one_of_its_services_is_served() {
    let far = vec![
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(advertisement("a").into()),
        Object::Service(Arc::new(service("far", 1, TrafficPolicy::Local))),
        Object::EndpointSlice(Arc::new(slice("far", "n2", true, true))),
    ];
    let here = vec![
        Object::Service(Arc::new(service("dns", 1, TrafficPolicy::Local))),
        Object::EndpointSlice(Arc::new(slice("dns", "n1", true, true))),
    ];
    assert_eq!(one(far.clone(), None), Err(Reason::NoLocalEndpoint));
    assert_eq!(one([far, here].concat(), None), ok(2));
}

#[test]
fn an_interface_without_a_socket_announces_nothing() {
    let (links, patterns) = (links(), Patterns::default());
    let state = state(vec![
        web(),
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(advertisement("a").into()),
    ]);
    for (open, expected) in [(vec![2, 3], ok(2)), (vec![3], Err(Reason::NoInterface))] {
        let inputs = Inputs {
            node: LocalNode {
                name: "n1",
                listed: false,
                ignore_exclusion: false,
                programmed: None,
            },
            links: &links,
            patterns: &patterns,
            topology: &Topology::default(),
            probes: &free(),
            open: &open.into_iter().collect(),
        };
        assert_eq!(eligible(&state, inputs, ip(1)), expected);
    }
}

#[test]
fn what_is_not_programmed_is_not_announced() {
    let objects = || {
        vec![
            web(),
            Object::IpAddressPool(pool("p").into()),
            Object::L2Advertisement(advertisement("a").into()),
        ]
    };
    assert_eq!(one(objects(), Some(&[])), Err(Reason::NotProgrammed));
    assert_eq!(one(objects(), Some(&[1, 2])), ok(2));
}

#[test]
fn a_kernel_without_an_agent_is_outdated_by_a_first_or_a_lost_endpoint() {
    let endpoints =
        |ready, serving| Object::EndpointSlice(slice("web", "n2", ready, serving).into());
    let web = Object::Service(service("web", 1, TrafficPolicy::Cluster).into());
    let mut state = state(vec![web, endpoints(false, false)]);
    for (ready, serving, outdates) in [
        (true, true, true),
        (false, true, false),
        (false, false, true),
    ] {
        state.apply(
            Change::Upsert(endpoints(ready, serving)),
            &mut Dirty::default(),
        );
        assert_eq!(
            state.take_outdated().contains(&ip(1)),
            outdates,
            "ready {ready}, serving {serving}"
        );
    }
}
