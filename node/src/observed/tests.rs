#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use std::collections::BTreeMap;

use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_speaker::snapshot::Unusual;

use super::*;

const POOL: &str = "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: default, namespace: metallb-system}
spec: {addresses: [172.17.255.1-172.17.255.1]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: default, namespace: metallb-system}
";

fn service(name: &str, more: &str, status: &str) -> String {
    let inside = format!("10.96.0.{}", name.len());
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: default}}\nspec:\n  type: LoadBalancer\n  \
         clusterIP: {inside}\n{more}  ports: [{{port: 80}}]\nstatus:\n  loadBalancer: {status}\n"
    )
}

const GIVEN: &str = "{ingress: [{ip: 172.17.255.1, ipMode: VIP}]}";

fn see(documents: &[&str]) -> (Effects, BTreeMap<ObjectKey, Allocation>) {
    let text = documents.join("---\n");
    let read = ferrolb_source::files::document::read("test.yaml", "default", &text);
    assert!(read.problems.is_empty(), "{:?}", read.problems);
    let objects = read.objects.into_iter();
    let batch = Batch {
        changes: objects.map(|o| Change::Upsert(o.object)).collect(),
        ..Batch::default()
    };
    let mut observed = Observed::new(Settings::default());
    let effects = observed.source(batch, Instant::now());
    (effects, standings(&mut observed))
}

/// Every Service whose allocation may have changed.
fn standings(observed: &mut Observed) -> BTreeMap<ObjectKey, Allocation> {
    let touched = observed.touched().into_iter();
    touched
        .filter_map(|key| Some((key.clone(), observed.allocation(&key)?)))
        .collect()
}

fn of<'a>(standings: &'a BTreeMap<ObjectKey, Allocation>, name: &str) -> &'a Allocation {
    &standings[&ObjectKey::new("default", name)]
}

#[test]
fn the_first_batch_goes_to_both_daemons_as_it_is_even_without_any_object() {
    let (effects, _) = see(&[POOL, &service("web", "", GIVEN)]);
    assert_eq!(effects.speaker.len(), 3);
    assert_eq!(effects.proxy, Some(effects.speaker));
    assert_eq!(see(&[]).0.proxy, Some(Vec::new()));
}

#[test]
fn an_address_is_shown_with_the_pool_that_has_it() {
    let (_, standings) = see(&[POOL, &service("web", "", GIVEN)]);
    let web = of(&standings, "web");
    assert_eq!(
        (web.reason, web.pool.as_deref()),
        (Reason::Allocated, Some("default"))
    );
}

#[test]
fn a_service_without_address_says_why_or_that_nobody_gives_it_one() {
    let (_, standings) = see(&[POOL, &service("web", "", "{}")]);
    let web = of(&standings, "web");
    assert_eq!(web.reason, Reason::NotSettled);
    assert!(web.message.contains("ferrolb controller"));
    let (_, standings) = see(&[POOL, &service("web", "", GIVEN), &service("late", "", "{}")]);
    assert_eq!(of(&standings, "late").reason, Reason::PoolExhausted);
    assert!(!of(&standings, "late").message.is_empty());
}

/// Returns the load-balancer addresses that the daemons get.
fn source(observed: &mut Observed, documents: &[String]) -> Vec<String> {
    let text = documents.join("---\n");
    let read = ferrolb_source::files::document::read("test.yaml", "default", &text);
    let changes = read.objects.into_iter();
    let batch = Batch {
        changes: changes.map(|o| Change::Upsert(o.object)).collect(),
        ..Batch::default()
    };
    let effects = observed.source(batch, Instant::now());
    assert_eq!(effects.proxy.as_ref(), Some(&effects.speaker));
    let services = effects.speaker.iter().filter_map(|change| match change {
        Change::Upsert(Object::Service(service)) => Some(service),
        _ => None,
    });
    let addresses = services.flat_map(|s| s.vips());
    addresses.map(|ip| ip.to_string()).collect()
}

fn reason(observed: &Observed, name: &str) -> Reason {
    let allocation = observed.allocation(&ObjectKey::new("default", name));
    allocation.unwrap().reason
}

#[test]
fn what_the_api_shows_wins_over_a_guess() {
    let mut observed = Observed::new(Settings::default());
    source(&mut observed, &[POOL.into(), service("first", "", "{}")]);
    // The controller is expected to give it the only address.
    assert_eq!(reason(&observed, "first"), Reason::NotSettled);
    source(&mut observed, &[service("another", "", GIVEN)]);
    let touched = observed.touched();
    assert!(touched.contains(&ObjectKey::new("default", "first")));
    assert_eq!(reason(&observed, "another"), Reason::Allocated);
    assert_eq!(reason(&observed, "first"), Reason::PoolExhausted);
}

#[test]
fn the_controller_learns_what_the_speaker_found_and_the_guess_agrees() {
    let tell = watch::Sender::default();
    let told = tell.subscribe();
    let mut observed = Observed::new(Settings::default()).on("a").telling(tell);
    source(&mut observed, &[POOL.into(), service("web", "", GIVEN)]);
    observed.touched();
    let addr = IpAddr::from([172, 17, 255, 1]);
    let host = Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 9]));
    let now = Instant::now();
    let view = |live: &[&str]| View {
        placer: Some("a".into()),
        known: 3,
        live: live.iter().map(|name| Name::from(*name)).collect(),
    };
    let later = now + std::time::Duration::from_secs(5);
    observed.addresses(&Delta::from([(addr, Some(address(addr, &host)))]), now);
    observed.tick(now);
    observed.view(view(&["a"]), now);
    observed.tick(later);
    assert!(told.borrow().is_empty(), "it hears nobody");
    observed.view(view(&["a", "b"]), now);
    observed.tick(later);
    assert_eq!(*told.borrow(), lease::ReportedOwners::from([(addr, host)]));
    assert!(observed.problems()[0].to_string().contains("the host 02:"));
    source(&mut observed, &[service("late", "", "{}")]);
    assert_eq!(reason(&observed, "late"), Reason::PoolExhausted);
    // Nobody asks for the address any more, and after a while it may be given again.
    observed.addresses(&Delta::from([(addr, None)]), now);
    observed.tick(now + std::time::Duration::from_secs(3600));
    assert_eq!(*told.borrow(), lease::ReportedOwners::new());
    assert_eq!(observed.problems(), []);
}

fn address(addr: IpAddr, owner: &Owner) -> Arc<Address> {
    Arc::new(Address {
        barred: None,
        address: addr,
        owner: None,
        interfaces: Arc::default(),
        reason: Reason::AddressOwned,
        unusual: Some(Box::new(Unusual {
            owned: Some(owner.clone()),
            ..Unusual::default()
        })),
    })
}

#[test]
fn an_address_that_is_free_again_is_expected_for_one_that_waits() {
    let mut observed = Observed::new(Settings::default());
    let both = [
        POOL.into(),
        service("web", "", GIVEN),
        service("late", "", "{}"),
    ];
    source(&mut observed, &both);
    observed.touched();
    assert_eq!(reason(&observed, "late"), Reason::PoolExhausted);
    // It is now a Service without a load balancer.
    let plain = service("web", "", "{}").replace("LoadBalancer", "ClusterIP");
    source(&mut observed, &[plain]);
    let late = ObjectKey::new("default", "late");
    assert!(observed.touched().contains(&late));
    assert_eq!(reason(&observed, "late"), Reason::NotSettled);
    source(&mut observed, &[service("web", "", GIVEN)]);
    assert_eq!(reason(&observed, "late"), Reason::PoolExhausted);
    let gone = Change::Remove(Kind::Service, ObjectKey::new("default", "web"));
    let batch = Batch {
        changes: vec![gone],
        ..Batch::default()
    };
    observed.source(batch, Instant::now());
    assert_eq!(reason(&observed, "late"), Reason::NotSettled);
}

#[test]
fn a_change_of_one_service_touches_no_other_however_many_wait() {
    let mut observed = Observed::new(Settings::default());
    let mut all = vec![POOL.into(), service("web", "", GIVEN)];
    all.extend((0..50).map(|n| service(&format!("waits-{n}"), "", "{}")));
    source(&mut observed, &all);
    observed.touched();
    let more = service("web", "  externalTrafficPolicy: Local\n", GIVEN);
    source(&mut observed, &[more]);
    let web = ObjectKey::new("default", "web");
    assert_eq!(observed.touched(), BTreeSet::from([web]));
    assert!(observed.touched().is_empty());
}

#[test]
fn a_service_of_another_class_is_another_load_balancers() {
    let other = service("web", "  loadBalancerClass: other/lb\n", "{}");
    let (_, standings) = see(&[POOL, &other]);
    assert_eq!(of(&standings, "web").reason, Reason::OtherClass);
}

#[test]
fn the_uid_of_a_node_follows_its_node_object_and_no_other() {
    let mut observed = Observed::new(Settings::default()).on("a");
    let mut see = |change: Change| {
        let changes = vec![change];
        let batch = Batch {
            changes,
            ..Batch::default()
        };
        observed.source(batch, Instant::now());
        observed.node_uid().map(str::to_owned)
    };
    let node = |name: &str, uid: &str| {
        Change::Upsert(Object::Node(
            ferrolb_api::view::Node {
                name: name.into(),
                uid: uid.into(),
                ..Default::default()
            }
            .into(),
        ))
    };
    assert_eq!(see(node("b", "9")), None);
    assert_eq!(see(node("a", "1")).as_deref(), Some("1"));
    let gone = Change::Remove(Kind::Node, ObjectKey::new("", "a"));
    assert_eq!(see(gone).as_deref(), Some("1"));
    assert_eq!(see(node("a", "2")).as_deref(), Some("2"));
}

/// A Service whose status shows this address, and whose annotation names the pool `default`.
fn showing(name: &str, address: &str) -> String {
    let noted = "default, annotations: {metallb.io/ip-allocated-from-pool: default}}";
    service(name, "", &format!("{{ingress: [{{ip: {address}}}]}}")).replace("default}", noted)
}

#[test]
fn an_address_in_no_pool_reaches_no_daemon_until_a_pool_has_it() {
    let mut observed = Observed::new(Settings::default());
    let by_hand = service("old", "", "{ingress: [{ip: 8.8.4.4}]}");
    let first = [POOL.into(), showing("web", "172.17.255.1"), by_hand];
    assert_eq!(source(&mut observed, &first), ["172.17.255.1"]);
    for _ in 0..2 {
        assert_eq!(source(&mut observed, &[showing("web", "8.8.8.8")]), [""; 0]);
        assert_eq!(reason(&observed, "web"), Reason::OutsidePools);
    }
    observed.touched();
    let wider = POOL.replace("255.1]", "255.1, 8.8.8.8/32]");
    assert_eq!(source(&mut observed, &[wider]), ["8.8.8.8"]);
    assert_eq!(
        of(&standings(&mut observed), "web").reason,
        Reason::Allocated
    );
    assert_eq!(reason(&observed, "old"), Reason::OutsidePools);
}

#[test]
fn an_address_that_its_pool_lost_stays_also_across_a_restart() {
    let mut observed = Observed::new(Settings::default());
    let web = showing("web", "172.17.255.1");
    let moved = POOL.replace("255.1", "255.2");
    source(&mut observed, &[POOL.into(), web.clone()]);
    for mut observed in [observed, Observed::new(Settings::default())] {
        let passed = source(&mut observed, &[moved.clone(), web.clone()]);
        assert_eq!(passed, ["172.17.255.1"]);
    }
}

#[test]
fn the_addresses_of_another_load_balancer_are_served() {
    let mut observed = Observed::new(Settings::default());
    source(&mut observed, &[]);
    assert_eq!(
        source(&mut observed, &[showing("web", "8.8.8.8")]),
        ["8.8.8.8"]
    );
    let other = service(
        "of",
        "  loadBalancerClass: a/b\n",
        "{ingress: [{ip: 8.8.4.4}]}",
    );
    assert_eq!(source(&mut observed, &[POOL.into(), other]), ["8.8.4.4"]);
}

#[test]
fn of_two_overlapping_pools_a_new_node_lets_the_one_in_use_keep_its_address() {
    let mut observed = Observed::new(Settings::default());
    let rival = POOL.replace("name: default", "name: a");
    source(
        &mut observed,
        &[POOL.into(), rival, showing("web", "172.17.255.1")],
    );
    let standings = standings(&mut observed);
    assert_eq!(of(&standings, "web").pool.as_deref(), Some("default"));
}

#[test]
fn a_deleted_pool_is_reported_while_its_vip_still_works() {
    let mut observed = Observed::new(Settings::default());
    source(
        &mut observed,
        &[POOL.into(), showing("web", "172.17.255.1")],
    );
    let pool = ObjectKey::new("metallb-system", "default");
    let batch = Batch {
        changes: vec![Change::Remove(Kind::IpAddressPool, pool)],
        ..Batch::default()
    };
    observed.source(batch, Instant::now());
    let web = of(&standings(&mut observed), "web").clone();
    assert_eq!(
        (web.reason, web.service.vips().count()),
        (Reason::NoPool, 1)
    );
    assert!(web.message.contains("does not announce"), "{web:?}");
    source(&mut observed, &[POOL.into()]);
    assert_eq!(reason(&observed, "web"), Reason::Allocated);
}

#[test]
fn before_a_takeover_foreign_ips_are_served_and_announced_only_from_a_pool() {
    let label = ferrolb_api::internal::STATUS_MANAGER;
    let labelled = format!("default, labels: {{'{label}': k3s}}}}");
    let foreign = |name, status| service(name, "", status).replace("default}", &labelled);
    let (keep, keeps) = watch::channel(true);
    let mut observed = Observed::new(Settings::default()).keeping_foreign(keeps);
    let all = [
        POOL.into(),
        foreign("in", GIVEN),
        foreign("out", "{ingress: [{ip: 192.0.2.1}]}"),
    ];
    assert_eq!(source(&mut observed, &all), ["172.17.255.1", "192.0.2.1"]);
    let before = standings(&mut observed);
    for (name, reason) in [("in", Reason::Allocated), ("out", Reason::OtherClass)] {
        assert_eq!(of(&before, name).reason, reason);
        assert!(of(&before, name).message.contains("migrate apply"));
    }
    keep.send_replace(false);
    drop(keep);
    assert_eq!(observed.tick(Instant::now()).proxy.unwrap().len(), 2);
    assert_eq!(reason(&observed, "out"), Reason::OutsidePools);
    assert_eq!(observed.tick(Instant::now()).proxy, None);
}

#[test]
fn the_proxy_gets_only_its_own_node_ips_even_if_the_status_lists_an_unknown_node() {
    let node = |labels: &str| {
        format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: a, labels: {{{labels}}}}}, status: {{addresses: [{{type: InternalIP, address: 192.0.2.1}}]}}}}\n"
        )
    };
    let annotation = "default, annotations: {metallb.io/ip-allocated-from-pool: <node-ips>}";
    let web = service("web", "", "{ingress: [{ip: 192.0.2.2}]}").replace("default", annotation);
    let mut observed = Observed::new(Settings::default()).on("a");
    let mut delivered = |text: &str| {
        let objects = ferrolb_source::files::document::read("test.yaml", "default", text).objects;
        let batch = Batch {
            changes: objects
                .into_iter()
                .map(|o| Change::Upsert(o.object))
                .collect(),
            ..Batch::default()
        };
        let changes = observed.source(batch, Instant::now()).proxy.unwrap();
        Vec::from_iter(changes.iter().filter_map(|change| match change {
            Change::Upsert(Object::Service(s)) => Some(format!("{:?}", Vec::from_iter(s.vips()))),
            _ => None,
        }))
    };
    assert_eq!(delivered(&[node(""), web].join("---\n")), ["[192.0.2.1]"]);
    assert_eq!(
        delivered(&node("svccontroller.k3s.cattle.io/enablelb: 'false'")),
        ["[]"]
    );
}
