//! Changes of pools, which pool serves which Service, and address families.

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::selector::{Operator, Requirement};
use ferrolb_api::crd::{IpAddressPool, L2Advertisement, LabelSelector, ServiceAllocation};
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::Object;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject};

use super::*;
use crate::state::Settings;

fn unreadable(pool: &str, consequence: Consequence) -> Problem {
    let subject = Subject::object_of(Kind::IpAddressPool, ObjectKey::new("metallb-system", pool));
    let text = "is no range".to_owned();
    let problem = Problem::new(subject, Cause::Invalid { text });
    problem.field("spec.addresses[0]").so(consequence)
}

#[test]
fn a_pool_that_is_broken_is_not_called_absent() {
    let asks = || [put(service("a/any")), put(service("a/asks").pool("lan"))];
    let says = |s: &State, any: &str, asks: &str| {
        let d = first(s);
        assert!(said(&d, "a/any").contains(any), "{}", said(&d, "a/any"));
        assert!(said(&d, "a/asks").contains(asks), "{}", said(&d, "a/asks"));
    };
    let none = "there is no address pool: add an IPAddressPool";
    says(&state("", asks()), none, none);
    let mut s = state("", asks());
    s.set_unreadable(&[unreadable("lan", Consequence::Kept)]);
    let broken = "IPAddressPool metallb-system/lan is not applied as written (spec.addresses[0]): correct it";
    says(&s, broken, broken);
    s.apply(&put_pool(pool("other", "10.0.0.1-10.0.0.1")));
    assert_eq!(why(&first(&s), "a/any"), Reason::Allocated);
    assert!(
        said(&first(&s), "a/asks")
            .contains(&format!("the Service requests pool lan, but {broken}"))
    );
    let config = LegacyConfig::new(key("metallb-system/config"), Vec::new(), vec!["lan".into()]);
    let broken = "pool lan of ConfigMap metallb-system/config is not active: correct it";
    let mut s = state("", asks());
    s.apply(&Change::Upsert(Object::LegacyConfig(config.into())));
    says(&s, broken, broken);
    let refused = IpAddressPool {
        ranges: Vec::new(),
        ..pool("lan", "10.0.0.1-10.0.0.1")
    };
    let mut s = state("", asks());
    s.apply(&put_pool(refused));
    let broken = "IPAddressPool metallb-system/lan is refused: correct it";
    says(&s, broken, broken);
}

#[test]
fn who_finds_no_address_is_told_of_a_pool_that_is_not_in_force() {
    let full = put_pool(pool("full", "10.0.0.1-10.0.0.1"));
    let services = ["a/1", "a/2"].map(|name| put(service(name)));
    let asks = put(service("a/asks").asks("10.0.0.212"));
    let mut s = state("", [full].into_iter().chain(services).chain([asks]));
    let absent = "which is in no pool: add it to one, or request another IP";
    let full = "no IP is left for the Service in full: extend a pool";
    for broken in [
        "",
        ". IPAddressPool metallb-system/more is not active (spec.addresses[0]): correct it",
    ] {
        let d = first(&s);
        for (service, text) in [("a/2", full), ("a/asks", absent)] {
            let said = said(&d, service);
            assert!(said.ends_with(&format!("{text}{broken}")), "{said}");
        }
        s.set_unreadable(&[unreadable("more", Consequence::Unused)]);
    }
}

#[test]
fn who_keeps_an_address_outside_all_pools_is_told_what_a_restart_means() {
    let mut s = state(
        "",
        [
            put_pool(pool("p", "10.0.0.1-10.0.0.2")),
            put(service("a/1")),
        ],
    );
    s.apply(&put(service("a/2")));
    let d = first(&s);
    let d = then(&mut s, &d, &[put_pool(pool("p", "10.0.0.9-10.0.0.9"))]);
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2")),
        ("10.0.0.9".into(), "10.0.0.2".into())
    );
    assert!(said(&d, "a/2").ends_with("until then it keeps 10.0.0.2"));
    let gone = Change::Remove(Kind::IpAddressPool, pool("p", "10.0.0.9/32").key);
    let d = then(&mut s, &d, &[gone]);
    let text = "until then it keeps 10.0.0.2, but a newly started node does not announce the IP, because it is in no pool";
    assert!(said(&d, "a/2").ends_with(text), "{}", said(&d, "a/2"));
    assert_eq!(said(&d, "a/2").matches("does not announce").count(), 1);
}

#[test]
fn a_pool_that_is_written_elsewhere_or_otherwise_is_not_called_absent() {
    let asks = || [put(service("a/any")), put(service("a/asks").pool("lan"))];
    let problem = |subject: Subject, field: &str, text: &str| {
        let text = text.to_owned();
        Problem::new(subject, Cause::Invalid { text }).field(field)
    };
    let other = |title: &str| Subject::Other {
        title: title.to_owned(),
    };
    let config = Subject::object_of(Kind::LegacyConfig, key("metallb-system/metallb-config"));
    let broken = Problem::new(
        Subject::Input,
        Cause::NotYaml {
            error: "no key".to_owned(),
        },
    );
    for (problem, expected) in [
        (
            problem(
                other("AddressPool metallb-system/lan"),
                "kind",
                "is not read",
            ),
            "AddressPool metallb-system/lan is not supported: write an IPAddressPool instead",
        ),
        (
            problem(
                other("IPAddresspool metallb-system/lan"),
                "kind",
                "is no kind",
            )
            .so(Consequence::Kept),
            "IPAddresspool metallb-system/lan is not applied as written (kind): correct it",
        ),
        (
            problem(
                config,
                "data.config",
                "holds address-pools, but is not read: move it",
            ),
            "ConfigMap metallb-system/metallb-config holds address-pools, but is not read: move it",
        ),
        (
            broken.at("pools.yaml:3"),
            "there is no address pool, but pools.yaml:3 cannot be read: correct it",
        ),
        (
            problem(other("BGPPeer metallb-system/lan"), "kind", "is not used"),
            "there is no address pool: add an IPAddressPool",
        ),
    ] {
        let mut s = state("", asks());
        s.set_unreadable(&[problem]);
        let d = first(&s);
        assert_eq!(said(&d, "a/any"), format!("Service a/any: {expected}"));
        assert_eq!(said(&d, "a/asks"), format!("Service a/asks: {expected}"));
    }
}

#[test]
fn where_a_cluster_has_no_pool_the_message_says_where_one_is_looked_for() {
    let mut s = State::new(Settings {
        pool_namespace: Some("lb".to_owned()),
        ..Settings::default()
    });
    s.apply(&put(service("a/1")));
    assert_eq!(
        said(&first(&s), "a/1"),
        "Service a/1: there is no IPAddressPool in namespace lb, and no pool in the ConfigMap lb/config: add an IPAddressPool to that namespace, or, if another ConfigMap holds MetalLB's configuration, copy it there"
    );
}

#[test]
fn where_a_cluster_lacks_the_pool_that_a_service_asks_for_the_message_names_the_namespace() {
    let mut s = State::new(Settings {
        pool_namespace: Some("lb".to_owned()),
        ..Settings::default()
    });
    s.apply_all([&small(), &put(service("a/1").pool("other"))]);
    let said = said(&first(&s), "a/1");
    let expected = "the Service requests pool other, which does not exist in namespace lb: request an existing pool, or create this one there";
    assert!(said.ends_with(expected), "{said}");
}

#[test]
fn a_pool_of_a_kind_that_is_not_supported_keeps_no_service_where_it_is() {
    let mut s = state("", [small(), put(service("a/1"))]);
    let d = first(&s);
    let title = "AddressPool metallb-system/old".to_owned();
    let text = "is not read".to_owned();
    s.set_unreadable(&[Problem::new(
        Subject::Other { title },
        Cause::Invalid { text },
    )]);
    let d = then(&mut s, &d, &[put_pool(pool("p", "10.6.0.1-10.6.0.9"))]);
    assert_eq!(has(&d, "a/1"), "10.6.0.1");
}

#[test]
fn a_shrunk_pool_moves_those_outside_and_a_missing_or_wrong_one_moves_nobody() {
    let mut s = state("", [small(), put(service("a/1")), put(service("a/2"))]);
    let d = first(&s);
    let d = then(&mut s, &d, &[drop_pool("p")]);
    assert_eq!(
        (has(&d, "a/1"), why(&d, "a/1")),
        ("10.0.0.1".into(), Reason::NoPool)
    );
    let wrong = pool("q", "10.5.0.9-10.5.0.1");
    let d = then(
        &mut s,
        &d,
        &[put_pool(pool("p", "10.6.0.1-10.6.0.9")), put_pool(wrong)],
    );
    assert_eq!(
        (has(&d, "a/1"), why(&d, "a/1")),
        ("10.0.0.1".into(), Reason::OutsidePools)
    );
    let d = then(
        &mut s,
        &d,
        &[
            drop_pool("q"),
            put_pool(pool("p", "10.0.0.2-10.0.0.2,10.6.0.1-10.6.0.1")),
        ],
    );
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2")),
        ("10.6.0.1".into(), "10.0.0.2".into())
    );
    assert!(d.problems.is_empty(), "{:?}", d.problems);
}

#[test]
fn an_address_of_a_pool_that_could_not_be_read_is_left_alone() {
    let mut s = state("", [small(), put(service("a/1"))]);
    let d = first(&s);
    s.set_unreadable(&[unreadable("p", Consequence::Kept)]);
    let d = then(
        &mut s,
        &d,
        &[
            drop_pool("p"),
            put_pool(pool("q", "10.6.0.1-10.6.0.9")),
            put(service("a/2")),
        ],
    );
    assert_eq!(
        (has(&d, "a/1"), has(&d, "a/2"), why(&d, "a/1")),
        ("10.0.0.1".into(), "10.6.0.1".into(), Reason::OutsidePools)
    );
    s.take_dirty();
    s.set_unreadable(&[unreadable("p", Consequence::Partial)]);
    assert!(s.take_dirty().all);
    assert_eq!(has(&then(&mut s, &d, &[]), "a/1"), "10.6.0.2");
}

#[test]
fn pools_are_chosen_by_request_then_pinning_then_name() {
    let mut manual = pool("manual", "10.4.0.0/24");
    manual.auto_assign = false;
    let mut s = state(
        "",
        [
            put_pool(manual),
            put_pool(pool("b", "10.2.0.1-10.2.0.9")),
            put_pool(pool("a", "10.1.0.1-10.1.0.1")),
            put_pool(pinned(pool("shop", "10.3.0.1-10.3.0.1"), 5, "shop", "")),
            put(service("shop/1")),
            put(service("shop/2")),
            put(service("shop/3")),
            put(service("shop/4").pool("manual")),
        ],
    );
    let d = first(&s);
    let got: Vec<String> = (1..=4).map(|i| has(&d, &format!("shop/{i}"))).collect();
    assert_eq!(got, ["10.3.0.1", "10.1.0.1", "10.2.0.1", "10.4.0.0"]);
    let d = then(&mut s, &d, &[put(service("shop/4").pool("b"))]);
    assert_eq!(has(&d, "shop/4"), "10.2.0.2");
}

#[test]
fn addresses_that_confuse_firmware_are_left_out_where_the_pool_says_so() {
    let mut p = pool("p", "10.0.0.254-10.0.1.1");
    p.avoid_buggy_ips = true;
    let names = ["a/1", "a/2", "a/3"];
    let d = first(&state(
        "",
        names
            .map(|n| put(service(n)))
            .into_iter()
            .chain([put_pool(p)]),
    ));
    assert_eq!(names.map(|n| has(&d, n)), ["10.0.0.254", "10.0.1.1", ""]);
}

#[test]
fn families_follow_the_cluster_ips_and_the_policy() {
    let pools = || {
        vec![
            put_pool(pool("a", "10.0.0.1-10.0.0.9")),
            put_pool(pool("b", "10.1.0.1-10.1.0.9,1::1-1::9")),
        ]
    };
    let cases = [
        ("10.96.0.0/16,fd00::/112", DualStack::Single, "10.0.0.1"),
        ("fd00::/112,10.96.0.0/16", DualStack::Single, "1::1"),
        (
            "10.96.0.0/16,fd00::/112",
            DualStack::Prefer,
            "10.1.0.1,1::1",
        ),
        ("10.96.0.0/16", DualStack::Prefer, "10.0.0.1"),
        (
            "10.96.0.0/16,fd00::/112",
            DualStack::Require,
            "10.1.0.1,1::1",
        ),
        ("", DualStack::Single, "10.0.0.1"),
    ];
    for (cidrs, policy, expected) in cases {
        let mut changes = pools();
        changes.push(put(service("a/s").dual(policy)));
        let d = first(&state(cidrs, changes));
        assert_eq!(has(&d, "a/s"), expected, "{cidrs} {policy:?}");
    }
    let only_v4 = put_pool(pool("a", "10.0.0.1-10.0.0.9"));
    let with = |p| {
        first(&state(
            "10.96.0.0/16,fd00::/112",
            [only_v4.clone(), put(service("a/s").dual(p))],
        ))
    };
    assert_eq!(has(&with(DualStack::Prefer), "a/s"), "10.0.0.1");
    assert_eq!(why(&with(DualStack::Require), "a/s"), Reason::PoolExhausted);
}

#[test]
fn a_second_family_is_added_without_moving_the_first() {
    for policy in [DualStack::Require, DualStack::Prefer] {
        let mut s = state(
            "10.96.0.0/16,fd00::/112",
            [
                put_pool(pool("p", "10.0.0.1-10.0.0.9,1::1-1::9")),
                put(service("a/0")),
                put(service("a/s")),
            ],
        );
        let d = first(&s);
        let d = then(
            &mut s,
            &d,
            &[drop_service("a/0"), put(service("a/s").dual(policy))],
        );
        assert_eq!(has(&d, "a/s"), "10.0.0.2,1::1", "{policy:?}");
    }
}

#[test]
fn an_advertisement_of_a_pool_that_is_not_there_is_warned_about_with_the_name_that_is_meant() {
    let advertise = |pools: &[&str]| {
        Change::Upsert(Object::L2Advertisement(
            L2Advertisement {
                key: ObjectKey::new("metallb-system", "lan"),
                pools: pools.iter().map(|p| (*p).to_owned()).collect(),
                ..L2Advertisement::default()
            }
            .into(),
        ))
    };
    let says =
        |s: &State| -> Vec<String> { first(s).problems.iter().map(ToString::to_string).collect() };
    let mut s = state("", [put_pool(pool("lan", "10.0.0.1-10.0.0.3"))]);
    s.apply(&advertise(&["lan", "Lan", "elsewhere"]));
    let place = "L2Advertisement metallb-system/lan: spec.ipAddressPools";
    assert_eq!(
        says(&s),
        [
            format!("{place}[1]: there is no pool \"Lan\": did you mean lan?"),
            format!("{place}[2]: there is no pool \"elsewhere\": add it, or name another one"),
        ]
    );
    s.apply(&put_pool(pool("elsewhere", "10.0.0.3-10.0.0.3")));
    assert!(says(&s).contains(&format!(
        "{place}[2]: pool \"elsewhere\" is refused, so it is not announced"
    )));
    s.apply(&advertise(&["lan"]));
    s.apply(&drop_pool("elsewhere"));
    assert_eq!(says(&s), Vec::<String>::new());
}

#[test]
fn a_load_balancer_gets_the_family_that_it_names_and_a_pool_without_it_says_so() {
    let both = || put_pool(pool("p", "10.0.0.1-10.0.0.3,1::/126"));
    let six = || service("a/s").family(ferrolb_api::Family::V6);
    let cidrs = "10.96.0.0/29,fd00:96::/125";
    for cidrs in ["", cidrs] {
        assert_eq!(
            has(&first(&state(cidrs, [both(), put(six())])), "a/s"),
            "1::"
        );
        let prefer = put(six().dual(DualStack::Prefer));
        assert_eq!(
            has(&first(&state(cidrs, [both(), prefer])), "a/s"),
            "1::,10.0.0.1"
        );
    }
    let d = first(&state(
        "",
        [put_pool(pool("p", "1::/126")), put(service("a/s"))],
    ));
    assert_eq!(why(&d, "a/s"), Reason::PoolExhausted);
    assert!(
        said(&d, "a/s").contains(
            "spec.ipFamilies: the Service needs an IPv4 address, and no range of p is IPv4"
        ),
        "{}",
        said(&d, "a/s")
    );
}

/// A pool for the namespaces with a label that has, or does not have, a value.
fn selecting(name: &str, ranges: &str, key: &str, operator: Operator, value: &str) -> Change {
    let requirement = Requirement {
        key: key.into(),
        operator,
        values: vec![value.into()],
    };
    let selector = LabelSelector {
        match_expressions: vec![requirement],
        ..LabelSelector::default()
    };
    put_pool(IpAddressPool {
        allocation: Some(ServiceAllocation {
            priority: 1,
            namespace_selectors: vec![selector],
            ..ServiceAllocation::default()
        }),
        ..pool(name, ranges)
    })
}

#[test]
fn a_pool_is_for_the_namespaces_whose_labels_it_selects() {
    let mut s = state(
        "",
        [
            selecting("team", "10.0.1.1-10.0.1.9", "team", Operator::In, "shop"),
            selecting("dev", "10.0.2.1-10.0.2.9", "env", Operator::NotIn, "prod"),
            put_pool(pool("open", "10.0.3.1-10.0.3.9")),
            put_namespace("shop", "team=shop,env=prod"),
            put_namespace("bank", "env=prod"),
            put_namespace("lab", ""),
            put(service("shop/cart")),
            put(service("shop/asks").pool("team")),
            put(service("bank/ledger")),
            put(service("lab/test")),
            put(service("unknown/who")),
            put(service("unknown/asks").pool("dev")),
        ],
    );
    let d = first(&s);
    assert_eq!(has(&d, "shop/cart"), "10.0.1.2");
    assert_eq!(has(&d, "shop/asks"), "10.0.1.1");
    assert_eq!(has(&d, "bank/ledger"), "10.0.3.1");
    assert_eq!(has(&d, "lab/test"), "10.0.2.1");
    assert_eq!(
        has(&d, "unknown/who"),
        "10.0.3.2",
        "its labels are not known"
    );
    assert!(
        said(&d, "unknown/asks").contains("there is no Namespace unknown: add it with its labels")
    );
    let changes = [
        put_namespace("shop", "env=dev"),
        put_namespace("unknown", ""),
    ];
    let d = then(&mut s, &d, &changes);
    assert_eq!(has(&d, "shop/cart"), "10.0.2.3");
    assert_eq!(has(&d, "unknown/asks"), "10.0.2.2");
    assert_eq!(why(&d, "shop/asks"), Reason::OutsidePools);
}

#[test]
fn a_pool_that_selects_labels_is_warned_about_while_no_namespace_is_known() {
    let says =
        |s: &State| -> Vec<String> { first(s).problems.iter().map(ToString::to_string).collect() };
    let team = || selecting("team", "10.0.1.1-10.0.1.9", "team", Operator::In, "shop");
    let name = "kubernetes.io/metadata.name";
    let by_name = selecting("name", "10.0.2.1-10.0.2.9", name, Operator::In, "shop");
    let mut s = state("", [team(), by_name]);
    let warning = "IPAddressPool metallb-system/team: spec.serviceAllocation.namespaceSelectors[0]: matches nothing, because no Namespace object defines namespace labels: add the Namespaces with their labels, or list their names in spec.serviceAllocation.namespaces";
    assert_eq!(says(&s), [warning]);
    s.apply(&put_namespace("shop", "team=shop"));
    assert_eq!(says(&s), Vec::<String>::new());
    s.apply(&Change::Remove(Kind::Namespace, ObjectKey::new("", "shop")));
    assert_eq!(says(&s), [warning]);
    // The labels of a cluster's namespaces are always known, if not to `ferrolb validate`.
    let mut s = State::new(Settings {
        pool_namespace: Some("metallb-system".to_owned()),
        ..Settings::default()
    });
    s.apply(&team());
    assert_eq!(says(&s), Vec::<String>::new());
}

#[test]
fn a_label_of_a_namespace_concerns_nobody_if_no_pool_asks_for_it() {
    let mut s = state("", [small(), put(service("a/1"))]);
    s.take_dirty();
    s.apply(&put_namespace("a", "team=a"));
    assert!(s.take_dirty().is_empty());
    s.apply(&selecting(
        "team",
        "10.0.1.1-10.0.1.9",
        "team",
        Operator::In,
        "a",
    ));
    s.take_dirty();
    s.apply(&put_namespace("a", "team=a"));
    assert!(s.take_dirty().is_empty());
    s.apply(&put_namespace("a", "team=b"));
    assert!(s.take_dirty().all);
}

#[test]
fn a_pool_of_the_old_configuration_may_be_asked_for_by_any_name() {
    let pools = ["Main_LAN", "guest net"].iter().enumerate();
    let pools = pools.map(|(i, name)| IpAddressPool {
        key: ObjectKey::new("metallb-system", *name),
        ..pool("p", &format!("10.0.{i}.1-10.0.{i}.9"))
    });
    let config = LegacyConfig::new(key("metallb-system/config"), pools.collect(), Vec::new());
    let asks =
        ["Main_LAN", "guest net"].map(|name| put(service(&format!("a/{}", name.len())).pool(name)));
    let mut s = state("", asks);
    s.apply(&Change::Upsert(Object::LegacyConfig(config.into())));
    let d = first(&s);
    assert_eq!(["a/8", "a/9"].map(|n| has(&d, n)), ["10.0.0.1", "10.0.1.1"]);
}

#[test]
fn an_advertisement_that_selects_labels_is_warned_about_while_no_node_is_known() {
    let selecting = |label: &str| L2Advertisement {
        key: ObjectKey::new("metallb-system", "a"),
        node_selectors: vec![LabelSelector {
            match_labels: labels(&format!("{label}=x")),
            ..LabelSelector::default()
        }],
        ..L2Advertisement::default()
    };
    let warned = |s: &State| {
        s.problems()
            .iter()
            .any(|p| p.field == "spec.nodeSelectors[0]")
    };
    for (label, expected) in [("rack", true), ("kubernetes.io/hostname", false)] {
        let advertisement = selecting(label);
        let mut s = state(
            "",
            [Change::Upsert(Object::L2Advertisement(
                advertisement.into(),
            ))],
        );
        assert_eq!(warned(&s), expected, "{label}");
        s.apply(&put_node("n", "192.0.2.1", "10.244.0.0/24"));
        assert!(!warned(&s));
        s.apply(&drop_node("n"));
        assert_eq!(warned(&s), expected, "{label}");
    }
}

#[test]
fn a_pool_that_no_advertisement_selects_is_warned_about() {
    let selecting = |name: &str, pools: &[&str]| {
        let advertisement = L2Advertisement {
            key: ObjectKey::new("metallb-system", name),
            pools: pools.iter().map(|&pool| pool.to_owned()).collect(),
            ..L2Advertisement::default()
        };
        Change::Upsert(Object::L2Advertisement(advertisement.into()))
    };
    let unadvertised = |s: &State| -> Vec<String> {
        let subjects = s.unadvertised().map(|p| p.subject.to_string());
        subjects.collect()
    };
    let mut s = state("", [put_pool(pool("lan", "10.0.3.1-10.0.3.9"))]);
    assert_eq!(unadvertised(&s), ["IPAddressPool metallb-system/lan"]);
    s.apply(&selecting("a", &["lam"]));
    assert_eq!(
        unadvertised(&s),
        Vec::<String>::new(),
        "the misspelt name is reported"
    );
    s.apply(&put_pool(pool("dmz", "10.0.9.1-10.0.9.9")));
    s.apply(&selecting("a", &["dmz"]));
    assert_eq!(unadvertised(&s), ["IPAddressPool metallb-system/lan"]);
    s.apply(&selecting("a", &[]));
    assert_eq!(unadvertised(&s), Vec::<String>::new());
}
