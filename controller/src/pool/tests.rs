//! Which pools are in force, who may use them, and how free addresses are found.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::list;
use proptest::prelude::*;

use super::eligible::{Namespaces, automatic, may_use};
use super::range::{Runs, is_buggy};
use crate::assignment::{Assignment, Assignments};
use crate::state::{Settings, State};
use crate::testing::{drop_pool, ip, pinned, pool, put_pool, service, state};

/// The pools in force, with their addresses.
fn in_force(s: &State) -> Vec<String> {
    let ranges = |p: &IpAddressPool| p.ranges.iter().map(ToString::to_string).collect::<Vec<_>>();
    let pools = s.pools().iter();
    pools
        .map(|p| format!("{} {}", p.key.name(), ranges(p).join(",")))
        .collect()
}

#[test]
fn of_two_overlapping_pools_one_lacks_the_common_addresses_and_says_so() {
    let (a, b) = (
        pool("a", "10.0.0.0/24"),
        pool("b", "10.0.0.200-10.0.1.9,1::/120"),
    );
    let together = state("", [put_pool(b.clone()), put_pool(a.clone())]);
    let without = "b 10.0.1.0-10.0.1.9,1::-1::ff";
    assert_eq!(in_force(&together), ["a 10.0.0.0-10.0.0.255", without]);
    let mut s = state("", [put_pool(b.clone())]);
    s.apply(&put_pool(a.clone()));
    // b was in force before a came, so a is the one that lacks them. That does not depend on what changes later.
    let whole = "b 10.0.0.200-10.0.1.9,1::-1::ff";
    let expected = ["a 10.0.0.0-10.0.0.199", whole];
    assert_eq!(in_force(&s), expected);
    s.apply(&put_pool(pool("c", "10.0.0.100-10.0.0.101")));
    let manual = |pool| IpAddressPool {
        auto_assign: false,
        ..pool
    };
    for changed in [manual(a.clone()), manual(b)] {
        s.apply(&put_pool(changed));
        assert_eq!(in_force(&s), expected);
    }
    s.apply(&drop_pool("c"));
    let [problem] = s.problems() else {
        panic!("{:?}", s.problems())
    };
    assert!(problem.is_about(Kind::IpAddressPool, &ObjectKey::new("metallb-system", "a")));
    assert_eq!(problem.field, "spec.addresses");
    let text = "range 10.0.0.0-10.0.0.255 of pool a overlaps 10.0.0.200-10.0.1.9 of pool b, which keeps the overlapping IPs: remove them from one pool";
    assert_eq!(problem.message(), text);
    s.apply(&drop_pool("b"));
    assert_eq!(in_force(&s), ["a 10.0.0.0-10.0.0.255"]);
}

#[test]
fn of_two_overlapping_pools_the_one_in_use_or_the_older_one_works_after_a_restart() {
    let both = |b: IpAddressPool| {
        let a = IpAddressPool {
            created: Some(9),
            ..pool("a", "10.0.0.0/29")
        };
        [put_pool(a), put_pool(b)]
    };
    let expected = ["a 10.0.0.0-10.0.0.4", "b 10.0.0.5-10.0.0.9"];
    let mut s = State::new(Settings::default());
    let had = |all: &[(&str, &str, &str)]| -> Assignments {
        let all = all.iter().map(|(name, pool, ip)| {
            let assignment = Assignment {
                pool: Some((*pool).into()),
                addresses: vec![ip.parse().unwrap()],
                ..Assignment::default()
            };
            (ObjectKey::new("default", name), Arc::new(assignment))
        });
        all.collect()
    };
    s.used(&had(&[("web", "b", "10.0.0.9")]));
    s.apply_all(&both(IpAddressPool {
        created: Some(10),
        ..pool("b", "10.0.0.5-10.0.0.9")
    }));
    assert_eq!(in_force(&s), expected);
    // Both were in use: each keeps the address that a Service has from it.
    let mut s = State::new(Settings::default());
    s.used(&had(&[("api", "a", "10.0.0.1"), ("web", "b", "10.0.0.6")]));
    s.apply_all(&both(IpAddressPool {
        created: Some(10),
        ..pool("b", "10.0.0.5-10.0.0.9")
    }));
    assert_eq!(
        s.pools()
            .containing("10.0.0.6".parse().unwrap())
            .unwrap()
            .key
            .name(),
        "b"
    );
    assert_eq!(
        s.pools()
            .containing("10.0.0.5".parse().unwrap())
            .unwrap()
            .key
            .name(),
        "a"
    );
    let older = IpAddressPool {
        created: Some(8),
        ..pool("b", "10.0.0.5-10.0.0.9")
    };
    assert_eq!(in_force(&state("", both(older))), expected);
}

#[test]
fn no_more_refused_pools_are_kept_than_are_shown() {
    let mut s = state("", []);
    s.apply(&legacy(vec![
        pool("a", "10.0.0.0/25");
        3 * list::MAX_PROBLEMS
    ]));
    assert_eq!(s.problems().len(), list::MAX_PROBLEMS + 1);
}

#[test]
fn pools_of_one_object_that_overlap_are_decided_by_name() {
    let mut s = state("", []);
    s.apply(&legacy(vec![
        pool("z", "10.0.0.0/25"),
        pool("a", "10.0.0.100-10.0.0.101"),
    ]));
    let expected = [
        "a 10.0.0.100-10.0.0.101",
        "z 10.0.0.0-10.0.0.99,10.0.0.102-10.0.0.127",
    ];
    assert_eq!(in_force(&s), expected);
    assert_eq!(
        s.problems()[0].field,
        "data.config.address-pools[0].addresses"
    );
}

#[test]
fn a_pool_without_an_address_of_its_own_stays_as_it_was() {
    let mut s = state(
        "",
        [
            put_pool(pool("a", "10.0.0.0/28")),
            put_pool(pool("b", "10.1.0.0/28")),
        ],
    );
    s.apply(&put_pool(pool("b", "10.0.0.8-10.0.0.9")));
    assert_eq!(
        s.pools().containing(ip("10.1.0.15")).unwrap().key.name(),
        "b"
    );
    assert!(
        s.problems()[0]
            .message()
            .ends_with("its previous version stays in force")
    );
    s.apply(&put_pool(pool("b", "10.2.0.0/28")));
    assert!(s.problems().is_empty());
    assert!(s.pools().containing(ip("10.1.0.15")).is_none());
    s.apply(&drop_pool("a"));
    assert!(s.pools().containing(ip("10.0.0.1")).is_none());
}

#[test]
fn a_backwards_range_and_a_second_pool_of_one_name_are_refused() {
    let mut s = state("", [put_pool(pool("a", "10.0.0.9-10.0.0.1"))]);
    assert!(s.problems()[0].message().contains("10.0.0.9-10.0.0.1"));
    s.apply(&put_pool(aged(pool("a", "10.0.0.1-10.0.0.9"), 5)));
    s.apply(&legacy(vec![aged(pool("a", "10.9.0.0/24"), 6)]));
    assert!(
        s.problems()[0]
            .message()
            .contains("IPAddressPool metallb-system/a")
    );
    assert!(s.pools().containing(ip("10.0.0.3")).is_some());
}

fn aged(
    mut pool: ferrolb_api::crd::IpAddressPool,
    created: i64,
) -> ferrolb_api::crd::IpAddressPool {
    pool.created = Some(created);
    pool
}

#[test]
fn of_a_configmap_and_pool_objects_one_kind_is_in_force_and_the_message_names_both() {
    let (object, map) = ("10.0.0.3", "10.9.0.3");
    // Their ages, and the pool in force if the object came first and if the ConfigMap did.
    for (ages, in_force) in [
        ([Some(5), Some(6)], [object, object]),
        ([Some(6), Some(5)], [map, map]),
        ([Some(5), Some(5)], [map, map]),
        ([None, None], [object, map]),
    ] {
        for name in ["a", "b"] {
            let mut pools = [pool("a", "10.0.0.1-10.0.0.9"), pool(name, "10.9.0.0/24")];
            (pools[0].created, pools[1].created) = (ages[0], ages[1]);
            let [new, old] = pools;
            let changes = [put_pool(new), legacy(vec![old])];
            for (order, in_force) in [[0, 1], [1, 0]].into_iter().zip(in_force) {
                let mut s = state("", []);
                order.iter().for_each(|i| s.apply(&changes[*i]));
                let has = |address| s.pools().containing(ip(address)).is_some();
                let found: Vec<&str> = [object, map].into_iter().filter(|a| has(a)).collect();
                assert_eq!(found, [in_force], "{ages:?} {order:?}");
                let [problem] = s.problems() else {
                    panic!("{:?}", s.problems())
                };
                for named in [
                    "IPAddressPool metallb-system/a",
                    "ConfigMap metallb-system/config",
                ] {
                    assert!(problem.to_string().contains(named), "{problem}");
                }
            }
        }
    }
}

fn legacy(pools: Vec<ferrolb_api::crd::IpAddressPool>) -> Change {
    let key = ObjectKey::new("metallb-system", "config");
    Change::Upsert(Object::LegacyConfig(
        LegacyConfig {
            key,
            pools,
            ..LegacyConfig::default()
        }
        .into(),
    ))
}

#[test]
fn a_legacy_pool_that_cannot_be_read_stays_as_it_was() {
    let mut s = state(
        "",
        [legacy(vec![
            pool("a", "10.0.0.0/28"),
            pool("b", "10.1.0.0/28"),
        ])],
    );
    let Change::Upsert(Object::LegacyConfig(config)) = legacy(vec![pool("a", "10.2.0.0/28")])
    else {
        panic!()
    };
    let mut config = LegacyConfig::clone(&config);
    config.broken = vec!["b".into()];
    s.apply(&Change::Upsert(Object::LegacyConfig(config.clone().into())));
    assert!(
        s.pools().containing(ip("10.1.0.3")).is_some()
            && s.pools().containing(ip("10.0.0.3")).is_none()
    );
    // A source that keeps the earlier pool gives the same result.
    config.pools.push(pool("b", "10.1.0.0/28"));
    s.apply(&Change::Upsert(Object::LegacyConfig(config.into())));
    assert_eq!(s.problems(), []);
    s.apply(&legacy(vec![pool("a", "10.2.0.0/28")]));
    assert!(s.pools().containing(ip("10.1.0.3")).is_none());
}

#[test]
fn a_pinned_pool_needs_the_namespace_and_one_of_the_selectors() {
    let both = pinned(pool("p", "10.0.0.0/24"), 0, "shop,bank", "tier=web");
    assert!(may_use(
        &both,
        &service("shop/a").labelled("tier=web").build(),
        &Namespaces::default()
    ));
    assert!(!may_use(
        &both,
        &service("shop/a").build(),
        &Namespaces::default()
    ));
    assert!(!may_use(
        &both,
        &service("blog/a").labelled("tier=web").build(),
        &Namespaces::default()
    ));
    let mut by_label = pinned(pool("p", "10.0.0.0/24"), 0, "", "");
    by_label.allocation.as_mut().unwrap().namespace_selectors =
        vec![ferrolb_api::crd::LabelSelector {
            match_labels: crate::testing::labels("kubernetes.io/metadata.name=shop"),
            ..Default::default()
        }];
    assert!(may_use(
        &by_label,
        &service("shop/a").build(),
        &Namespaces::default()
    ));
    assert!(!may_use(
        &by_label,
        &service("bank/a").build(),
        &Namespaces::default()
    ));
}

#[test]
fn pinned_pools_come_by_priority_with_zero_last_then_the_open_ones_by_name() {
    let mut manual = pool("0-manual", "10.0.9.0/24");
    manual.auto_assign = false;
    let s = state(
        "",
        [
            put_pool(manual),
            put_pool(pool("b-open", "10.0.1.0/24")),
            put_pool(pool("a-open", "10.0.2.0/24")),
            put_pool(pinned(pool("none", "10.0.3.0/24"), 0, "shop", "")),
            put_pool(pinned(pool("second", "10.0.4.0/24"), 20, "shop", "")),
            put_pool(pinned(pool("first", "10.0.5.0/24"), 10, "shop", "")),
            put_pool(pinned(pool("other", "10.0.6.0/24"), 1, "bank", "")),
        ],
    );
    let names: Vec<_> = automatic(s.pools(), &service("shop/a").build(), s.namespaces())
        .iter()
        .map(|p| p.key.name().to_owned())
        .collect();
    assert_eq!(names, ["first", "second", "none", "a-open", "b-open"]);
}

#[test]
fn addresses_that_confuse_firmware_end_in_0_or_255() {
    assert!(is_buggy(ip("10.0.0.0")) && is_buggy(ip("10.0.0.255")));
    assert!(!is_buggy(ip("10.0.255.1")) && !is_buggy(ip("1::ff")) && !is_buggy(ip("1::")));
}

#[test]
fn the_last_address_there_is_ends_the_search() {
    let mut runs = Runs::default();
    runs.insert(ip("255.255.255.255"));
    assert_eq!(
        runs.first_free(ip("255.255.255.255"), ip("255.255.255.255"), |_| Ok(())),
        None
    );
    assert_eq!(
        runs.first_free(ip("1::"), ip("1:ffff::"), |_| Ok(())),
        Some(ip("1::"))
    );
}

proptest! {
    #[test]
    fn a_change_of_one_pool_takes_no_address_from_another_and_leaves_none_over(
        steps in prop::collection::vec((0u8..4, 0u8..20, 0u8..9), 1..20),
    ) {
        let mut s = state("", []);
        let mut written: std::collections::BTreeMap<u8, (u8, u8)> = Default::default();
        let at = |n: u8| ip(&format!("10.0.0.{n}"));
        let owner = |s: &State, n: u8| s.pools().containing(at(n)).map(|p| p.key.name().to_owned());
        for (name, first, length) in steps {
            let before: Vec<_> = (0..30).map(|n| owner(&s, n)).collect();
            let title = format!("p{name}");
            match length {
                0 => {
                    written.remove(&name);
                    s.apply(&drop_pool(&title));
                }
                _ => {
                    let last = first + length;
                    written.insert(name, (first, last));
                    s.apply(&put_pool(pool(&title, &format!("10.0.0.{first}-10.0.0.{last}"))));
                }
            }
            for (n, before) in (0..30).zip(before) {
                let now = owner(&s, n);
                let defines = |(of, (first, last)): (&u8, &(u8, u8))| {
                    (*first..=*last).contains(&n).then(|| format!("p{of}"))
                };
                let defined: Vec<_> = written.iter().filter_map(defines).collect();
                if before.as_ref().is_some_and(|before| defined.contains(before) && *before != title) {
                    prop_assert_eq!(&now, &before, "{}", n);
                }
                prop_assert!(defined.is_empty() || now.is_some(), "{}", n);
            }
        }
    }

    #[test]
    fn runs_are_a_set_of_addresses(ops in prop::collection::vec((any::<bool>(), 0u32..40), 0..120), from in 0u32..40, odd: bool) {
        let at = |n: u32| IpAddr::from(Ipv4Addr::from_bits(u32::MAX - 39 + n));
        let (mut runs, mut model) = (Runs::default(), BTreeSet::new());
        for (add, n) in ops {
            if add { runs.insert(at(n)); model.insert(n); } else { runs.remove(at(n)); model.remove(&n); }
        }
        for n in 0..40 { prop_assert_eq!(runs.contains(at(n)), model.contains(&n)); }
        let usable = |n: &u32| !odd || n % 2 == 1;
        let expected = (from..40).filter(|n| !model.contains(n)).find(usable).map(at);
        let found = runs.first_free(at(from), at(39), |ip| {
            let fits = (0..40).any(|n| at(n) == ip && usable(&n));
            if fits { Ok(()) } else { Err(ip) }
        });
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn addresses_are_counted_as_if_one_by_one() {
    use super::range::{Runs, buggy, is_buggy, next, size};
    let ip = |n: u32| IpAddr::from(n.to_be_bytes());
    let mut runs = Runs::default();
    let taken = [3_u32, 4, 5, 250, 255, 256, 257, 511, 600];
    taken.iter().for_each(|n| runs.insert(ip(*n)));
    for (first, last) in [
        (0, 1000),
        (4, 4),
        (4, 256),
        (5, 250),
        (6, 249),
        (255, 256),
        (1, 254),
        (0, 255),
        (256, 600),
    ] {
        let all: Vec<IpAddr> = std::iter::successors(Some(ip(first)), |ip| next(*ip))
            .take_while(|a| *a <= ip(last))
            .collect();
        let count = |f: &dyn Fn(IpAddr) -> bool| all.iter().filter(|a| f(**a)).count() as u128;
        assert_eq!(size(ip(first), ip(last)), all.len() as u128);
        assert_eq!(
            runs.count(ip(first), ip(last)),
            count(&|a| runs.contains(a)),
            "{first}-{last}"
        );
        assert_eq!(
            buggy(ip(first), ip(last)),
            count(&is_buggy),
            "{first}-{last}"
        );
    }
}
