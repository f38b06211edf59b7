//! Addresses that a pool keeps for Services by name, and how many a namespace gets.

use ferrolb_api::crd::IpAddressPool;

use super::*;

fn reserving(ranges: &str, reserved: &str) -> Change {
    let mut pool = pool("p", ranges);
    let entries = reserved
        .split(',')
        .filter_map(|entry| entry.split_once('='));
    pool.reserved = entries.map(|(ip_, name)| (ip(ip_), key(name))).collect();
    put_pool(pool)
}

#[test]
fn a_reserved_address_is_kept_before_its_service_exists_and_after_it_is_deleted() {
    let pool = reserving("10.0.0.1-10.0.0.3", "10.0.0.1=a/web");
    let mut s = state("", [pool, put(service("a/1"))]);
    let d = first(&s);
    assert_eq!(has(&d, "a/1"), "10.0.0.2");
    let d = then(&mut s, &d, &[put(service("a/web"))]);
    assert_eq!(has(&d, "a/web"), "10.0.0.1");
    let more = [
        drop_service("a/web"),
        put(service("a/2")),
        put(service("a/3")),
    ];
    let d = then(&mut s, &d, &more);
    assert_eq!(
        (has(&d, "a/2"), has(&d, "a/3")),
        ("10.0.0.3".into(), "".into())
    );
    assert_eq!(why(&d, "a/3"), Reason::PoolExhausted);
    let d = then(&mut s, &d, &[put(service("a/asks").asks("10.0.0.1"))]);
    let text = "10.0.0.1, which belongs to Service a/web, for which its pool reserves it";
    assert!(said(&d, "a/asks").contains(text), "{}", said(&d, "a/asks"));
    let d = then(&mut s, &d, &[put(service("a/web"))]);
    assert_eq!(has(&d, "a/web"), "10.0.0.1");
    assert!(said(&d, "a/web").is_empty());
}

#[test]
fn a_reserved_address_is_not_available_whether_or_not_its_service_exists() {
    let pool = reserving("10.0.0.1-10.0.0.3", "10.0.0.1=a/web,10.0.0.2=a/later");
    let mut s = state("", [pool, put(service("a/web"))]);
    let (mut allocator, dirty) = (crate::Allocator::new(Default::default()), s.take_dirty());
    allocator.decide(&s, &dirty);
    let usage = allocator.usage(&s)["p"].v4;
    assert_eq!((usage.in_use, usage.total - usage.in_use), (1, 1));
}

#[test]
fn a_reservation_moves_its_service_and_takes_nothing_from_another() {
    let mut s = state("", [small(), put(service("a/1")), put(service("a/web"))]);
    let d = first(&s);
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/web")),
        ("10.0.0.1".into(), "10.0.0.2".into())
    );
    let d = then(
        &mut s,
        &d,
        &[reserving("10.0.0.1-10.0.0.3", "10.0.0.1=a/web")],
    );
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/web")),
        ("10.0.0.1".into(), "10.0.0.2".into())
    );
    let text = "the Service's reserved IP is 10.0.0.1, which Service a/1 has";
    assert!(said(&d, "a/web").contains(text), "{}", said(&d, "a/web"));
    let d = then(&mut s, &d, &[drop_service("a/1")]);
    assert_eq!(has(&d, "a/web"), "10.0.0.1");
}

#[test]
fn a_service_that_needs_two_families_needs_two_reservations() {
    let ranges = "10.0.0.1-10.0.0.3,fd00::1-fd00::3";
    let both = || put(service("a/web").dual(DualStack::Require));
    let s = state("", [reserving(ranges, "10.0.0.2=a/web"), both()]);
    assert!(said(&first(&s), "a/web").contains("reserve both"));
    let s = state(
        "",
        [reserving(ranges, "10.0.0.2=a/web,fd00::3=a/web"), both()],
    );
    assert_eq!(has(&first(&s), "a/web"), "10.0.0.2,fd00::3");
    // What a Service asks for itself goes first.
    let asks = put(service("a/web").asks("10.0.0.3"));
    let s = state("", [reserving(ranges, "10.0.0.2=a/web"), asks]);
    assert_eq!(has(&first(&s), "a/web"), "10.0.0.3");
}

fn limited(ranges: &str, quota: &[(&str, u32)]) -> Change {
    let mut pool = pool("p", ranges);
    let quota = quota.iter().map(|(name, most)| ((*name).to_owned(), *most));
    pool.quota = quota.collect();
    put_pool(pool)
}

#[test]
fn a_namespace_gets_no_more_addresses_than_its_quota_and_loses_none() {
    let all = ["a/1", "a/2", "a/3", "b/1"].map(|name| put(service(name)));
    let mut s = state("", [small()]);
    s.apply_all(&all[..2]);
    let d = first(&s);
    let quota = limited("10.0.0.1-10.0.0.9", &[("a", 1), ("*", 3)]);
    let d = then(&mut s, &d, &[quota, all[2].clone(), all[3].clone()]);
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2")),
        ("10.0.0.1".into(), "10.0.0.2".into())
    );
    assert_eq!(
        (why(&d, "a/3"), has(&d, "b/1")),
        (Reason::QuotaReached, "10.0.0.3".into())
    );
    let text = "namespace a has reached its quota of 1 IP in pool p";
    assert!(said(&d, "a/3").contains(text), "{}", said(&d, "a/3"));
    let d = then(&mut s, &d, &[drop_service("a/1")]);
    assert_eq!(why(&d, "a/3"), Reason::QuotaReached);
    let d = then(&mut s, &d, &[drop_service("a/2")]);
    assert_eq!(has(&d, "a/3"), "10.0.0.1");
    // It may exchange the address that it has, but not ask for one more.
    let moves = put(service("a/3").asks("10.0.0.9"));
    let d = then(&mut s, &d, &[moves, put(service("a/4").asks("10.0.0.8"))]);
    assert_eq!(
        (has(&d, "a/3"), why(&d, "a/4")),
        ("10.0.0.9".into(), Reason::QuotaReached)
    );
}

#[test]
fn services_that_share_an_address_use_the_quota_once_and_families_are_counted_apart() {
    let dns = |name: &str, protocol| put(service(name).port(protocol, 53).shares("dns"));
    let pool = limited("10.0.0.1-10.0.0.9,fd00::1-fd00::9", &[("*", 1)]);
    let all = [
        pool,
        dns("a/tcp", Protocol::Tcp),
        dns("a/udp", Protocol::Udp),
        put(service("b/both").dual(DualStack::Require)),
        put(service("b/one-more")),
    ];
    let d = first(&state("", all));
    assert_eq!(
        (has(&d, "a/tcp"), has(&d, "a/udp")),
        ("10.0.0.1".into(), "10.0.0.1".into())
    );
    assert_eq!(has(&d, "b/both"), "10.0.0.2,fd00::1");
    assert_eq!(why(&d, "b/one-more"), Reason::QuotaReached);
}

#[test]
fn a_fenced_pool_lets_only_services_of_one_namespace_share() {
    let web = |name: &str, port| {
        let web = service(name).asks("10.0.0.1").shares("guessed");
        put(web.port(Protocol::Tcp, port))
    };
    let services = || [web("a/one", 80), web("a/two", 81), web("b/other", 82)];
    let open = pool("lan", "10.0.0.1-10.0.0.9");
    let of = |pool: &IpAddressPool| {
        let changes = services().into_iter().chain([put_pool(pool.clone())]);
        state("", changes.collect::<Vec<_>>())
    };
    let shared = first(&of(&open));
    assert_eq!(why(&shared, "b/other"), Reason::Allocated);
    let closed = of(&fenced(open));
    let d = first(&closed);
    assert_eq!(why(&d, "a/two"), Reason::Allocated);
    assert_eq!(why(&d, "b/other"), Reason::NamespaceFenced);
    assert!(said(&d, "b/other").contains("ferrolb.io/share-across-namespaces"));
    // Nobody loses an address that it has.
    assert_eq!(
        desired(&closed, &shared.assignments).assignments,
        shared.assignments
    );
}
