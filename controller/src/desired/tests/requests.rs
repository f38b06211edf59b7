//! Requests by annotation and field that cannot be met.

use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::Object;

use super::*;

#[test]
fn each_request_that_cannot_be_met_says_why_and_names_the_field() {
    let spec = "spec.loadBalancerIP";
    let note = "metadata.annotations[metallb.io/loadBalancerIPs]";
    let by_pool = "metadata.annotations[metallb.io/address-pool]";
    let mut buggy = pool("buggy", "10.9.0.0/24");
    buggy.avoid_buggy_ips = true;
    let cases = [
        (
            service("a/s").asks("10.1.0.1"),
            Reason::OutsidePools,
            spec,
            "10.1.0.1, which is in no pool",
        ),
        (
            service("a/s").annotated("10.0.0.1"),
            Reason::AddressInUse,
            note,
            "Service a/0 has",
        ),
        (
            service("a/s").asks("10.0.0.1").shares("k"),
            Reason::AddressInUse,
            spec,
            "allow-shared-ip",
        ),
        (
            service("a/s")
                .asks("10.0.0.5")
                .shares("k")
                .port(Protocol::Udp, 53),
            Reason::AddressInUse,
            spec,
            "which another load balancer assigned to Service a/3: request another IP",
        ),
        (
            service("a/s").asks("10.0.0.2").shares("k"),
            Reason::PortClash,
            spec,
            "Service a/1",
        ),
        (
            service("a/s").asks("1::1"),
            Reason::FamilyMismatch,
            spec,
            "IPv4",
        ),
        (
            service("a/s").annotated("10.0.0.3,1::1"),
            Reason::FamilyMismatch,
            note,
            "10.0.0.3 and 1::1",
        ),
        (
            service("a/s").annotated("10.0.0.3,10.0.0.4"),
            Reason::InvalidRequest,
            note,
            "one IP per family",
        ),
        (
            service("a/s").asks("10.0.0.3").annotated("10.0.0.3"),
            Reason::InvalidRequest,
            spec,
            "keep one of them",
        ),
        (
            service("a/s").pool("none"),
            Reason::UnknownPool,
            by_pool,
            "pool none",
        ),
        (
            service("a/s").pool("pinned"),
            Reason::OutsidePools,
            by_pool,
            "serviceAllocation",
        ),
        (
            service("a/s").asks("10.8.0.1"),
            Reason::OutsidePools,
            spec,
            "serviceAllocation of pool pinned",
        ),
        (
            service("a/s").asks("10.9.0.255"),
            Reason::OutsidePools,
            spec,
            "avoidBuggyIPs",
        ),
        (
            service("a/s").asks("10.0.0.3").pool("buggy"),
            Reason::OutsidePools,
            spec,
            "one pool",
        ),
        (
            service("a/s").pool("tiny"),
            Reason::PoolExhausted,
            by_pool,
            "extend the pool",
        ),
    ];
    for (asker, reason, field, words) in cases {
        let d = first(&state(
            "10.96.0.0/16",
            [
                put_pool(pool("p", "10.0.0.1-10.0.0.9,1::/120")),
                put_pool(pool("tiny", "10.7.0.1-10.7.0.1")),
                put_pool(buggy.clone()),
                put_pool(pinned(pool("pinned", "10.8.0.0/24"), 1, "shop", "")),
                put(service("a/0").asks("10.0.0.1")),
                put(service("a/1").asks("10.0.0.2").shares("k")),
                put(service("a/2").asks("10.7.0.1")),
                put(service("a/3").class("x").shown("10.0.0.5").shares("k")),
                put(asker),
            ],
        ));
        let text = said(&d, "a/s");
        assert_eq!(why(&d, "a/s"), reason, "{text}");
        assert!(
            text.starts_with(&format!("Service a/s: {field}: ")) && text.contains(words),
            "{text}"
        );
        assert_eq!(has(&d, "a/s"), "");
        assert_eq!(d.problems.len(), 2, "one is about the address of a/3");
    }
}

#[test]
fn a_request_that_cannot_be_met_leaves_the_service_with_what_it_has() {
    let mut s = state("", [small(), put(service("a/s")), put(service("b/other"))]);
    let mut d = first(&s);
    for bad in ["10.9.9.9", "10.0.0.2", "1::1"] {
        d = then(&mut s, &d, &[put(service("a/s").asks(bad))]);
        assert_eq!(has(&d, "a/s"), "10.0.0.1");
        assert!(
            said(&d, "a/s").ends_with("until then it keeps 10.0.0.1"),
            "{}",
            said(&d, "a/s")
        );
    }
    d = then(&mut s, &d, &[put(service("a/s").asks("10.0.0.2"))]);
    d = then(&mut s, &d, &[drop_service("b/other")]);
    assert_eq!(
        (has(&d, "a/s"), why(&d, "a/s")),
        ("10.0.0.2".into(), Reason::Allocated)
    );
}

#[test]
fn requests_that_can_be_met_together_are_met() {
    // A circle of any length: each asks for the address of the next.
    for length in 2..=3 {
        let names = ["a/1", "a/2", "a/3"].into_iter().take(length);
        let names: Vec<&str> = names.collect();
        let put_all = names.iter().map(|n| put(service(n)));
        let mut s = state("", put_all.chain([small()]));
        let mut d = first(&s);
        let had: Vec<String> = names.iter().map(|n| has(&d, n)).collect();
        for (i, name) in names.iter().enumerate() {
            let next = &had[(i + 1) % length];
            d = then(&mut s, &d, &[put(service(name).asks(next))]);
        }
        for (i, name) in names.iter().enumerate() {
            assert_eq!(has(&d, name), had[(i + 1) % length], "{length}");
            assert_eq!(why(&d, name), Reason::Allocated);
        }
    }
}

#[test]
fn services_that_ask_for_each_others_pools_exchange_their_addresses() {
    let pools = || (1..=3).map(|i| put_pool(pool(&format!("p{i}"), &format!("10.0.0.{i}/32"))));
    let names = ["a/1", "a/2", "a/3"];
    for length in 2..=3 {
        let mut s = state("", pools().chain(names.map(|n| put(service(n)))));
        let mut d = first(&s);
        assert_eq!(
            names.map(|n| has(&d, n)),
            ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
        );
        for (i, name) in names.iter().enumerate().take(length) {
            let next = (i + 1) % length + 1;
            // The last one asks for the address instead of the pool.
            let asks = if i + 1 == length {
                service(name).asks(&format!("10.0.0.{next}"))
            } else {
                service(name).pool(&format!("p{next}"))
            };
            assert_eq!(has(&d, name), format!("10.0.0.{}", i + 1));
            d = then(&mut s, &d, &[put(asks)]);
        }
        for (i, name) in names.iter().enumerate().take(length) {
            assert_eq!(has(&d, name), format!("10.0.0.{}", (i + 1) % length + 1));
            assert_eq!(why(&d, name), Reason::Allocated);
        }
    }
}

#[test]
fn a_service_that_also_waits_for_a_pool_does_not_stop_an_exchange() {
    let pools = || (1..=3).map(|i| put_pool(pool(&format!("p{i}"), &format!("10.0.0.{i}/32"))));
    for third in ["a/0", "a/3"] {
        let held = [("a/1", "p1"), ("a/2", "p2"), (third, "p3")];
        let mut s = state(
            "",
            pools().chain(held.map(|(name, pool)| put(service(name).pool(pool)))),
        );
        let d = first(&s);
        let wishes = [(third, "p2"), ("a/1", "p2"), ("a/2", "p1")];
        let changes = wishes.map(|(name, pool)| put(service(name).pool(pool)));
        let d = then(&mut s, &d, &changes);
        let got = ["a/1", "a/2", third].map(|name| has(&d, name));
        assert_eq!(got, ["10.0.0.2", "10.0.0.1", "10.0.0.3"], "{third}");
    }
}

#[test]
fn an_exchange_of_pools_takes_nothing_from_who_may_stay() {
    let mut s = state(
        "",
        [
            put_pool(pool("p", "10.0.0.1-10.0.0.1,1::1/128")),
            put_pool(pool("q", "10.0.0.2/32")),
            put(service("a/1").pool("p")),
            put(service("a/2").pool("q")),
            put(service("a/six").pool("p").family(ferrolb_api::Family::V6)),
        ],
    );
    let d = first(&s);
    // The first one lacks only an IPv6 address of its own pool.
    let both = service("a/1").pool("p").dual(DualStack::Require);
    let changes = [put(both), put(service("a/2").pool("p"))];
    let d = then(&mut s, &d, &changes);
    let got = ["a/1", "a/2", "a/six"].map(|n| has(&d, n));
    assert_eq!(got, ["10.0.0.1", "10.0.0.2", "1::1"]);
    assert_eq!(why(&d, "a/2"), Reason::PoolExhausted);
}

#[test]
fn an_exchange_leaves_out_who_would_lack_an_address() {
    let mut s = state(
        "",
        ["a/1", "a/2", "a/3"]
            .map(|n| put(service(n)))
            .into_iter()
            .chain([small()]),
    );
    let d = first(&s);
    let (one, two) = (has(&d, "a/1"), has(&d, "a/2"));
    let mut d = then(&mut s, &d, &[put(service("a/1").asks(&two))]);
    // Both want what the first one has; one of them gets it.
    d = then(&mut s, &d, &[put(service("a/3").asks(&one))]);
    d = then(&mut s, &d, &[put(service("a/2").asks(&one))]);
    assert_eq!((has(&d, "a/1"), has(&d, "a/2")), (two, one));
    assert_eq!(why(&d, "a/3"), Reason::AddressInUse);
}

#[test]
fn a_requested_address_in_a_pool_that_is_not_in_force_is_not_called_absent() {
    let of_the_same_name = vec![pool("b", "10.0.0.1-10.0.0.4")];
    let older = LegacyConfig::new(key("metallb-system/config"), of_the_same_name, Vec::new());
    let d = first(&state(
        "",
        [
            Change::Upsert(Object::LegacyConfig(older.into())),
            put_pool(pool("b", "10.0.0.5-10.0.0.9")),
            put(service("a/s").asks("10.0.0.8")),
        ],
    ));
    assert_eq!(why(&d, "a/s"), Reason::OutsidePools);
    let text = said(&d, "a/s");
    assert!(
        text.contains("in pool b, but that pool is not active"),
        "{text}"
    );
}
