//! Addresses of pools that belong to somebody else.

use super::*;

fn problem_of_pool(d: &Desired) -> String {
    let of_pool = |p: &&ferrolb_api::problem::Problem| {
        let object = p.subject.object();
        object.is_some_and(|(kind, _)| kind == Kind::IpAddressPool)
    };
    let found: Vec<String> = d
        .problems
        .iter()
        .filter(of_pool)
        .map(ToString::to_string)
        .collect();
    found.join("\n")
}

/// A pool that can give only 10.0.0.1, but does not name it alone.
fn range_with_one_address() -> Change {
    let mut pool = pool("p", "10.0.0.0-10.0.0.1");
    pool.avoid_buggy_ips = true;
    put_pool(pool)
}

#[test]
fn an_address_of_a_node_of_a_pod_of_a_cluster_ip_or_of_external_ips_is_not_given() {
    let owners = [
        put_node("n1", "10.0.0.1", ""),
        put_node("n2", "", "10.0.0.1/32"),
        put_pod("z/db-0", "10.0.0.1"),
        put_endpoint("z/db", "10.0.0.1"),
        put(service("z/inside").cluster_only().cluster_ip("10.0.0.1")),
        put(service("z/lists").cluster_only().external("10.0.0.1")),
    ];
    for owner in &owners {
        let d = first(&state("", [small(), put(service("a/1")), owner.clone()]));
        assert_eq!(has(&d, "a/1"), "10.0.0.2", "{owner:?}");
    }
    for owner in &owners[..5] {
        let asks = put(service("a/1").asks("10.0.0.1"));
        let d = first(&state("", [small(), asks, owner.clone()]));
        assert_eq!(why(&d, "a/1"), Reason::AddressOwned, "{owner:?}");
        assert!(said(&d, "a/1").contains("10.0.0.1, which belongs to "));
    }
}

#[test]
fn a_range_of_cluster_ips_or_pods_is_not_given_and_its_end_is_found_at_once() {
    let wide = put_pool(pool("p", "10.0.0.1-10.200.0.0"));
    let d = first(&state("10.0.0.0/9", [wide.clone(), put(service("a/1"))]));
    assert_eq!(has(&d, "a/1"), "10.128.0.0");
    assert!(
        problem_of_pool(&d).contains(
            "spec.addresses: 10.0.0.1-10.127.255.255 belongs to the Service CIDR 10.0.0.0/9. From now on no Service gets these IPs"
        ),
        "{d:?}"
    );
    let pods = put_node("n", "", "10.0.0.0/10");
    let d = first(&state("", [wide, put(service("a/1")), pods]));
    assert_eq!(has(&d, "a/1"), "10.64.0.0");
}

#[test]
fn the_pool_is_warned_about_with_the_names_of_the_owners() {
    let nodes = [1, 2, 3, 4, 5].map(|n| put_node(&format!("n{n}"), &format!("10.0.0.{n}"), ""));
    let mut s = state("", nodes);
    s.apply(&put_pool(pool("p", "10.0.0.2-10.0.0.9")));
    let d = first(&s);
    assert!(
        problem_of_pool(&d).contains("10.0.0.2 belongs to Node n2, 10.0.0.3 belongs to Node n3"),
        "{d:?}"
    );
    s.apply(&put_pool(pool("p", "10.0.0.1-10.0.0.9")));
    let d = first(&s);
    let text = "10.0.0.4 belongs to Node n4 and 1 more (`ferrolb status -o json` names them). From now on no Service gets these IPs";
    assert!(problem_of_pool(&d).contains(text), "{d:?}");
    let json = serde_json::to_value(&d.problems).expect("it has a form in JSON");
    let last = &json[0]["cause"]["owned"][4];
    assert_eq!(
        (&last["addresses"], &last["owner"]),
        (&"10.0.0.5".into(), &"Node n5".into())
    );
    // Only what is new is news, even if the text does not name it.
    s.apply(&put_node("n5", "10.0.0.6", ""));
    let later = first(&s).problems;
    let news = |new, old| ferrolb_api::problem::list::news(new, old);
    let [new] = &news(&later, &d.problems)[..] else {
        panic!("{later:?}")
    };
    assert!(
        new.to_string()
            .contains("spec.addresses: 10.0.0.6 belongs to Node n5. From now on no Service"),
        "{new}"
    );
    assert_eq!(news(&later, &later), []);
    s.apply(&put_pool(pool("p", "10.0.0.7-10.0.0.9")));
    assert_eq!(problem_of_pool(&first(&s)), "");
}

#[test]
fn a_service_leaves_an_address_that_a_node_gets() {
    let mut s = state(
        "",
        [
            small(),
            put(service("a/1")),
            put(service("a/2").asks("10.0.0.2")),
        ],
    );
    let d = first(&s);
    let nodes = [put_node("n", "10.0.0.1", ""), put_node("m", "10.0.0.2", "")];
    let d = then(&mut s, &d, &nodes);
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2")),
        ("10.0.0.3".into(), "10.0.0.2".into())
    );
    assert_eq!(why(&d, "a/2"), Reason::AddressOwned);
    assert!(
        said(&d, "a/2").ends_with(
            "10.0.0.2, which belongs to Node m: request another IP; until then it keeps 10.0.0.2, which is not announced"
        ),
        "{}",
        said(&d, "a/2")
    );
    let members = std::collections::BTreeMap::from([(ip("10.0.0.3"), "o".to_owned())]);
    s.set_members(members);
    let d = then(&mut s, &d, &[drop_node("n")]);
    assert_eq!(has(&d, "a/1"), "10.0.0.1");
}

#[test]
fn nobody_takes_an_address_away_by_listing_it() {
    let mut s = state("10.96.0.0/16", [small(), put(service("a/1"))]);
    let d = first(&s);
    let hostile = [
        put(service("evil/1").cluster_only().external("10.0.0.1")),
        put(service("evil/2").cluster_only().cluster_ip("10.0.0.1")),
    ];
    let d = then(&mut s, &d, &hostile);
    assert_eq!(
        (has(&d, "a/1"), why(&d, "a/1")),
        ("10.0.0.1".into(), Reason::Allocated)
    );
    assert_eq!(why(&d, "evil/2"), Reason::AddressOwned);
    assert!(
        said(&d, "evil/2")
            .contains("spec.clusterIP: the Service requests 10.0.0.1, which is in pool p")
    );
}

#[test]
fn nobody_keeps_an_address_from_those_who_ask_for_it_by_listing_it() {
    let all = [
        small(),
        put(service("a/evil").cluster_only().external("10.0.0.1")),
        put(service("b/1").asks("10.0.0.1")),
        put(service("z/evil").cluster_only().external("10.0.0.1")),
    ];
    let d = first(&state("", all));
    assert_eq!(has(&d, "b/1"), "10.0.0.1");
}

#[test]
fn nobody_empties_a_pool_by_listing_its_addresses() {
    let all = [
        put_pool(pool("p", "10.0.0.1-10.0.0.3")),
        put(service("a/evil")
            .cluster_only()
            .external("10.0.0.1,10.0.0.2")),
        put(service("b/1")),
        put(service("b/2")),
    ];
    let d = first(&state("", all));
    let got = ["b/1", "b/2"].map(|name| has(&d, name));
    assert_eq!(
        got,
        ["10.0.0.3", "10.0.0.1"],
        "those that nobody lists come first"
    );
}

#[test]
fn a_service_may_ask_for_what_it_and_those_it_shares_with_list_as_external_addresses() {
    let dns = |name: &str, protocol| {
        let b = service(name).port(protocol, 53).shares("dns");
        put(b.external("10.0.0.2").asks("10.0.0.2"))
    };
    let all = [
        small(),
        dns("a/tcp", Protocol::Tcp),
        dns("a/udp", Protocol::Udp),
    ];
    let d = first(&state("", all));
    assert_eq!(
        (has(&d, "a/tcp"), has(&d, "a/udp")),
        ("10.0.0.2".into(), "10.0.0.2".into())
    );
}

#[test]
fn a_service_that_waits_gets_an_address_when_its_owner_is_gone() {
    let mut s = state(
        "",
        [
            range_with_one_address(),
            put(service("a/1")),
            put_node("n", "10.0.0.1", ""),
        ],
    );
    let mut allocator = crate::allocator::Allocator::new(Assignments::new());
    let dirty = s.take_dirty();
    allocator.decide(&s, &dirty);
    assert_eq!(
        allocator.outcomes()[&key("a/1")].reason,
        Reason::PoolExhausted
    );
    s.apply(&drop_node("n"));
    let dirty = s.take_dirty();
    allocator.decide(&s, &dirty);
    assert_eq!(
        allocator.assignments()[&key("a/1")].addresses,
        ips("10.0.0.1")
    );
}

#[test]
fn an_address_of_a_pod_is_not_given_until_the_pod_is_gone_and_one_that_is_given_stays() {
    let one = range_with_one_address();
    let pod = put_endpoint("b/pods", "10.0.0.1");
    let mut s = state("", [one.clone(), put(service("a/1")), pod.clone()]);
    let mut allocator = crate::allocator::Allocator::new(Assignments::new());
    let mut has = |s: &mut State| {
        let dirty = s.take_dirty();
        allocator.decide(s, &dirty);
        let given = allocator.assignments().get(&key("a/1"));
        given.map(|a| a.addresses.clone()).unwrap_or_default()
    };
    assert_eq!(has(&mut s), ips(""));
    s.apply(&Change::Remove(Kind::EndpointSlice, key("b/pods")));
    assert_eq!(has(&mut s), ips("10.0.0.1"));
    // Any tenant can write an EndpointSlice.
    s.apply(&pod);
    assert_eq!(has(&mut s), ips("10.0.0.1"));
    s.apply(&one);
    assert_eq!(has(&mut s), ips("10.0.0.1"));
    // An API server that listens there needs it more.
    s.apply(&put_endpoint("default/kubernetes", "10.0.0.1"));
    has(&mut s);
    assert_eq!(
        allocator.outcomes()[&key("a/1")].reason,
        Reason::PoolExhausted
    );
}

#[test]
fn a_service_leaves_an_address_that_a_host_turns_out_to_have() {
    use ferrolb_api::ownership::Owner;
    use ferrolb_api::ownership::neighbour::LinkAddress;
    let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
    let mut s = state(
        "",
        [
            small(),
            put(service("a/1")),
            put(service("a/2").asks("10.0.0.3")),
        ],
    );
    let d = first(&s);
    assert_eq!(has(&d, "a/1"), "10.0.0.1");
    for address in ["10.0.0.1", "10.0.0.3"] {
        s.set_found(ip(address), Some(host.clone()));
    }
    assert!(s.take_dirty().all);
    let d = then(&mut s, &d, &[]);
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2")),
        ("10.0.0.2".into(), "10.0.0.3".into())
    );
    assert_eq!(why(&d, "a/2"), Reason::AddressOwned);
    let named = "10.0.0.1 belongs to the host 02:00:00:00:00:09 on the network";
    assert!(problem_of_pool(&d).contains(named), "{d:?}");
    s.set_found(ip("10.0.0.3"), None);
    let d = then(&mut s, &d, &[]);
    assert_eq!(why(&d, "a/2"), Reason::Allocated);
}

#[test]
fn a_range_of_the_api_server_is_not_given_from_while_it_exists() {
    let mut s = state(
        "",
        [
            put_range("kubernetes", "10.0.0.0/30,fd00::/112"),
            put_pool(pool("p", "10.0.0.1-10.0.0.9")),
            put(service("a/1")),
        ],
    );
    let d = first(&s);
    assert_eq!(has(&d, "a/1"), "10.0.0.4");
    assert!(
        problem_of_pool(&d).contains("belongs to the Service CIDR 10.0.0.0/30"),
        "{d:?}"
    );
    // A wider range keeps newcomers away only.
    let d = then(
        &mut s,
        &d,
        &[put_range("more", "10.0.0.4/31"), put(service("a/2"))],
    );
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2")),
        ("10.0.0.4".into(), "10.0.0.6".into())
    );
    let gone = Change::Remove(
        Kind::ServiceCidr,
        ferrolb_api::ObjectKey::new("", "kubernetes"),
    );
    let d = then(&mut s, &d, &[gone, put(service("a/3"))]);
    assert_eq!(has(&d, "a/3"), "10.0.0.1");
    assert!(problem_of_pool(&d).contains("10.0.0.4/31"), "{d:?}");
}

#[test]
fn an_end_of_a_subnet_is_given_to_nobody_and_worth_a_warning_only_alone() {
    use ferrolb_api::ownership::Owner;
    for (range, given, warned) in [
        ("10.0.0.0/24", "10.0.0.1", false),
        ("10.0.0.0/32", "", true),
    ] {
        let mut s = state("", [put_pool(pool("p", range)), put(service("a/1"))]);
        let net = "10.0.0.0/24".parse().unwrap();
        s.set_found(ip("10.0.0.0"), Some(Owner::Network(net)));
        let d = first(&s);
        assert_eq!(has(&d, "a/1"), given, "{range}");
        assert_eq!(!s.problems().is_empty(), warned, "{range}");
    }
}

#[test]
fn a_pool_that_is_full_of_addresses_of_others_says_whose_they_are() {
    for (owner, named) in [
        (put_node("n1", "10.0.0.1", ""), "Node n1"),
        (put_pod("z/db-0", "10.0.0.1"), "Pod z/db-0"),
        (
            put_endpoint("z/db", "10.0.0.1"),
            "a pod in EndpointSlice z/db",
        ),
        (
            put(service("z/cloud").class("other").shown("10.0.0.1")),
            "Service z/cloud as its load-balancer IP",
        ),
    ] {
        let one = range_with_one_address();
        let mut s = state("", [one, put(service("a/1"))]);
        let mut allocator = crate::allocator::Allocator::new(Assignments::new());
        // The owner comes after the pool, as in a cluster.
        s.apply(&owner);
        allocator.decide(&s, &s.clone().take_dirty());
        let d = allocator.desired(&s);
        let belongs = format!("10.0.0.1 belongs to {named}");
        let text = format!("no IP is left for the Service in p ({belongs}): extend a pool");
        assert_eq!(said(&d, "a/1"), format!("Service a/1: {text}"));
        assert!(problem_of_pool(&d).contains(&belongs), "{d:?}");
        let usage = allocator.usage(&s)["p"].v4;
        assert_eq!(usage.total, usage.in_use, "{named}: nothing is available");
    }
}

#[test]
fn what_belongs_to_others_is_not_available_and_counts_once() {
    let pods = [
        put_node("n1", "10.0.0.1", "10.0.1.0/24"),
        put_node("n2", "10.0.1.9", "10.0.1.128/25"),
        put_pod("z/db-0", "10.0.1.5"),
        put_pod("z/db-1", "10.0.0.7"),
    ];
    for (avoids, total) in [(false, 256 - 2), (true, 254 - 2)] {
        let mut wide = pool("p", "10.0.0.0-10.0.1.255");
        wide.avoid_buggy_ips = avoids;
        let s = state("", pods.iter().cloned().chain([put_pool(wide)]));
        let allocator = crate::allocator::Allocator::new(Assignments::new());
        let usage = allocator.usage(&s)["p"].v4;
        assert_eq!((usage.total, usage.in_use), (total, 0));
        let named = s.problems()[0].to_string();
        assert!(named.contains("10.0.0.7 belongs to Pod z/db-1"), "{named}");
        assert!(!named.contains("db-0"), "its range is named: {named}");
    }
}

#[test]
fn a_service_that_asks_for_an_address_of_somebody_else_hears_whose_it_is_even_outside_of_all_pools()
{
    let all = [
        small(),
        put_node("n1", "192.0.2.1", ""),
        put(service("z/cloud").class("other").shown("192.0.2.2")),
        put(service("a/1").asks("192.0.2.1")),
        put(service("a/2").asks("192.0.2.2")),
        put(service("a/3").asks("192.0.2.3")),
    ];
    let d = first(&state("", all));
    for (name, reason, words) in [
        (
            "a/1",
            Reason::AddressOwned,
            "belongs to Node n1: request another IP",
        ),
        (
            "a/2",
            Reason::AddressOwned,
            "belongs to Service z/cloud as its load-balancer IP",
        ),
        ("a/3", Reason::OutsidePools, "is in no pool: add it to one"),
    ] {
        assert_eq!(why(&d, name), reason);
        assert!(said(&d, name).contains(words), "{}", said(&d, name));
    }
}

#[test]
fn a_pool_lends_the_address_of_a_node_that_it_names_alone() {
    let alone = || {
        [
            put_pool(pool("p", "10.0.0.1-10.0.0.1")),
            put(service("a/1")),
        ]
    };
    let mut s = state("", alone());
    s.apply_all(&[
        put_node("n", "10.0.0.1", ""),
        put_endpoint("z/host-network", "10.0.0.1"),
    ]);
    let d = first(&s);
    assert_eq!(has(&d, "a/1"), "10.0.0.1");
    assert_eq!(problem_of_pool(&d), "");
    assert_eq!(s.unadvertised().count(), 0);
    let d = then(&mut s, &d, &[put_pool(pool("p", "10.0.0.1-10.0.0.2"))]);
    assert_eq!(has(&d, "a/1"), "10.0.0.2");

    // The other nodes do not know of this one, and would make it local.
    let mut s = state("", alone());
    s.set_found(
        ip("10.0.0.1"),
        Some(ferrolb_api::ownership::Owner::ApiServer),
    );
    assert_eq!(has(&first(&s), "a/1"), "");
}
