//! Addresses that belong to something else, or that are in no pool.

use super::*;

#[test]
fn an_address_of_a_node_of_a_member_or_of_a_subnet_is_announced_by_nobody() {
    let mut dirty = Dirty::default();
    let mut state = state(vec![
        Object::Service(Arc::new(service("web", 7, TrafficPolicy::Cluster))),
        Object::IpAddressPool(pool("p").into()),
        Object::L2Advertisement(advertisement("a").into()),
    ]);
    let answer = |state: &State, address| {
        let (links, patterns) = (links(), Patterns::default());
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
            open: &BTreeSet::from([2, 3]),
        };
        eligible(state, inputs, address)
    };
    let other = Node {
        name: "z".into(),
        internal_ips: vec![ip(7)],
        ..Node::default()
    };
    let good = answer(&state, ip(7));
    assert!(good.is_ok(), "{good:?}");
    state.apply(Change::Upsert(Object::Node(Arc::new(other))), &mut dirty);
    let refused = Err(Reason::AddressOwned);
    assert_eq!(answer(&state, ip(7)), refused);
    assert_eq!(dirty, Dirty::All);
    state.apply(
        Change::Remove(Kind::Node, ObjectKey::new("", "z")),
        &mut dirty,
    );
    assert!(answer(&state, ip(7)).is_ok());
    state.set_members([(ip(7), "z".to_owned())].into(), &mut dirty);
    assert_eq!(answer(&state, ip(7)), refused);
    state.set_members(BTreeMap::new(), &mut dirty);
    let mut api = slice("kubernetes", "z", true, true);
    api.ports.push(EndpointPort {
        name: "https".into(),
        protocol: Protocol::Tcp,
        port: 6443,
    });
    api.endpoints[0].address = ip(7);
    let key = api.key.clone();
    state.apply(
        Change::Upsert(Object::EndpointSlice(api.into())),
        &mut dirty,
    );
    assert_eq!(answer(&state, ip(7)), refused);
    state.apply(Change::Remove(Kind::EndpointSlice, key), &mut dirty);
    assert!(answer(&state, ip(7)).is_ok());
    for (subnet, free) in [
        ("172.17.255.7/32", true),
        ("172.17.255.6/31", true),
        ("172.17.255.4/30", false),
        ("172.17.255.0/24", true),
    ] {
        let mut connected = ferrolb_api::ownership::Connected::default();
        connected.add(subnet.parse().unwrap(), None, None);
        state.set_connected(connected, &mut dirty);
        assert_eq!(answer(&state, ip(7)).is_ok(), free, "{subnet}");
    }
    state.set_gateways(&[ip(7)].into(), &mut dirty);
    assert_eq!(answer(&state, ip(7)), refused);
}

/// Whether this node may announce the address after each of these lists of changes. Before them, the Service `web` has the address 1
/// from the only pool.
fn after(address: IpAddr, lists: &[&[Change]]) -> Vec<bool> {
    let (links, open, patterns) = (links(), BTreeSet::from([2]), Patterns::default());
    let inputs = Inputs {
        node: LocalNode {
            listed: false,
            ignore_exclusion: false,
            name: "a",
            programmed: None,
        },
        links: &links,
        patterns: &patterns,
        topology: &Topology::default(),
        probes: &free(),
        open: &open,
    };
    let objects = vec![
        web(),
        Object::IpAddressPool(pool_to("p", 9).into()),
        Object::L2Advertisement(advertisement("p").into()),
    ];
    let mut state = on("a", objects);
    state.complete();
    let mut answers = BTreeMap::new();
    in_parts(&mut answers, &state, inputs, Dirty::All);
    let mut may = |list: &&[Change]| {
        let mut dirty = Dirty::default();
        for change in *list {
            state.apply(change.clone(), &mut dirty);
        }
        state.complete();
        in_parts(&mut answers, &state, inputs, dirty);
        answers.get(&address).is_some_and(Eligibility::is_ok)
    };
    lists.iter().map(&mut may).collect()
}

/// A pool from the address 1 to this one.
fn pool_to(name: &str, last: u8) -> IpAddressPool {
    let ranges = vec![AddressRange {
        first: ip(1),
        last: ip(last),
    }];
    IpAddressPool {
        ranges,
        ..pool(name)
    }
}

#[test]
fn an_address_that_a_change_took_out_of_all_pools_stays_until_its_service_has_another_one() {
    let has = |name, last, policy| {
        let service = service(name, last, policy);
        Change::Upsert(Object::Service(service.into()))
    };
    let (cluster, local) = (TrafficPolicy::Cluster, TrafficPolicy::Local);
    let pool = |last| Change::Upsert(Object::IpAddressPool(pool_to("p", last).into()));
    let key = ObjectKey::new("metallb-system", "p");
    let without = Change::Remove(Kind::IpAddressPool, key.clone());
    let silent = Change::Remove(Kind::L2Advertisement, key);
    let is = |node: Node| Change::Upsert(Object::Node(node.into()));
    let other = has("web", 9, cluster);
    let and = |a: &Change, b: &Change| [a.clone(), b.clone()];

    let none = std::slice::from_ref(&without);
    let later = [is(node("a"))];
    let moved = [other.clone()];
    assert_eq!(
        after(ip(1), &[none, &later, &moved]),
        [true, true, false],
        "until it has another one"
    );
    let together = and(&silent, &without);
    assert_eq!(after(ip(1), &[&together, &later]), [true, true]);
    let back = [pool(9)];
    assert_eq!(after(ip(1), &[none, &back, none]), [true; 3]);
    let unannounced = [silent];
    assert_eq!(after(ip(1), &[&unannounced, none]), [false, false]);

    // Whoever uses it ends that at once, and so does all else that forbids an announcement.
    let taken = [is(Node {
        internal_ips: vec![ip(1)],
        ..node("a")
    })];
    assert_eq!(after(ip(1), &[none, &taken]), [true, false]);
    let excluded = [is(Node {
        excluded: true,
        ..node("a")
    })];
    assert_eq!(
        after(ip(1), &[none, &excluded, &later]),
        [true, false, true]
    );
    let elsewhere = [has("web", 1, local)];
    assert_eq!(after(ip(1), &[none, &elsewhere]), [true, false]);

    // Somebody writes it into the status of another Service.
    let by_hand = has("hand", 1, cluster);
    let hand = std::slice::from_ref(&by_hand);
    assert_eq!(after(ip(1), &[none, hand, &moved]), [true, true, false]);
}

#[test]
fn a_node_that_starts_after_the_change_asks_the_service_for_the_pool() {
    let from = |pool: &str| {
        let mut service = service("hand", 20, TrafficPolicy::Cluster);
        service.allocated_from = Some(pool.into());
        Change::Upsert(Object::Service(service.into()))
    };
    let silent = Change::Remove(Kind::L2Advertisement, ObjectKey::new("metallb-system", "p"));
    // The pool `p` has the addresses 1 to 9.
    assert_eq!(
        after(
            ip(20),
            &[&[from("p")], &[from("q")], &[from("p")], &[silent]]
        ),
        [true, false, true, false]
    );
}

#[test]
fn an_address_that_was_never_in_a_pool_is_never_announced() {
    let by_hand = |last| {
        let service = service("hand", last, TrafficPolicy::Cluster);
        Change::Upsert(Object::Service(service.into()))
    };
    let key = ObjectKey::new("metallb-system", "p");
    let without = Change::Remove(Kind::IpAddressPool, key);
    let none = std::slice::from_ref(&without);
    assert_eq!(after(ip(200), &[&[by_hand(200)], none]), [false, false]);
    // It was in the pool, but no Service had it then.
    assert_eq!(after(ip(5), &[none, &[by_hand(5)]]), [false, false]);
    assert_eq!(after(ip(5), &[&[by_hand(5), without.clone()]]), [false]);
}
