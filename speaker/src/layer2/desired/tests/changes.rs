//! A change marks all addresses that it concerns, and few others.

use super::*;

/// A change to one of a few objects, so that changes often concern the same object.
fn change() -> impl Strategy<Value = Change> {
    let name = || prop_oneof![Just("a"), Just("b"), Just("c")];
    let policy = prop_oneof![Just(TrafficPolicy::Cluster), Just(TrafficPolicy::Local)];
    let kind = prop_oneof![
        Just(Kind::Service),
        Just(Kind::EndpointSlice),
        Just(Kind::Node),
        Just(Kind::IpAddressPool),
        Just(Kind::L2Advertisement)
    ];
    prop_oneof![
        4 => (name(), 1u8..4, policy, any::<bool>()).prop_map(|(n, last, policy, lb)| {
            let mut s = service(n, last, policy);
            if !lb {
                s.service_type = ServiceType::ClusterIP;
            }
            Change::Upsert(Object::Service(Arc::new(s)))
        }),
        4 => (name(), prop_oneof![Just("n1"), Just("n2")], any::<bool>())
            .prop_map(|(s, n, ready)| Change::Upsert(Object::EndpointSlice(Arc::new(slice(s, n, ready, ready))))),
        1 => any::<bool>().prop_map(|excluded| Change::Upsert(Object::Node(Node { excluded, ..node("n1") }.into()))),
        1 => name().prop_map(|n| Change::Upsert(Object::IpAddressPool(pool(n).into()))),
        1 => name().prop_map(|n| Change::Upsert(Object::L2Advertisement(advertisement(n).into()))),
        3 => (kind, name(), any::<bool>()).prop_map(|(kind, n, suffix)| Change::Remove(kind, match kind {
            Kind::Node => ObjectKey::new("", "n1"),
            Kind::IpAddressPool | Kind::L2Advertisement => ObjectKey::new("metallb-system", n),
            _ if suffix => ObjectKey::new("default", format!("{n}-x")),
            _ => ObjectKey::new("default", n),
        })),
    ]
}

/// An object changes, or the proxy adds or removes a programmed address.
#[derive(Clone, Debug)]
enum Operation {
    Object(Box<Change>),
    Programmed(u8),
}

fn step() -> impl Strategy<Value = Operation> {
    prop_oneof![
        4 => change().prop_map(|c| Operation::Object(Box::new(c))),
        1 => (1u8..4).prop_map(Operation::Programmed),
    ]
}

proptest! {
    #[test]
    fn what_is_marked_is_all_that_changes(steps in prop::collection::vec(step(), 1..40)) {
        let (links, patterns, open) = (links(), Patterns::default(), BTreeSet::from([2]));
        let free = free();
        let mut programmed = BTreeSet::from([ip(1), ip(2)]);
        let mut state = State::new("n1", None);
        let mut kept = BTreeMap::new();
        let (mut before, mut may) = (BTreeSet::new(), BTreeSet::new());
        for step in steps {
            let mut dirty = Dirty::default();
            match step {
                Operation::Object(change) => state.apply(*change, &mut dirty),
                Operation::Programmed(last) => {
                    if !programmed.remove(&ip(last)) {
                        programmed.insert(ip(last));
                    }
                    dirty.add([ip(last)]);
                }
            }
            let moved = state.complete();
            let programmed = Some(&programmed);
            let inputs = Inputs { node: LocalNode { name: "n1", listed: false, ignore_exclusion: false, programmed }, links: &links, patterns: &patterns, topology: &Topology::default(), probes: &free, open: &open };
            let then = kept.clone();
            let changed = in_parts(&mut kept, &state, inputs, dirty);
            prop_assert_eq!(&kept, &desired(&state, inputs));
            let differs = |a: &&IpAddr| then.get(*a) != kept.get(*a);
            let differing = then.keys().chain(kept.keys()).filter(differs).copied().collect();
            prop_assert_eq!(changed.answers, differing);
            let permitted = kept.iter().filter(|(_, a)| a.is_ok()).map(|(a, _)| *a).collect();
            prop_assert_eq!(changed.permitted, Moved::between(&may, &permitted));
            let now: BTreeSet<IpAddr> = state.addresses().collect();
            prop_assert_eq!(moved, Moved::between(&before, &now));
            (before, may) = (now, permitted);
        }
    }
}

#[test]
fn a_change_of_another_node_concerns_no_address_unless_labels_or_addresses_change() {
    let node = |name: &str, change: fn(&mut Node)| {
        let mut node = Node {
            name: name.into(),
            ..Node::default()
        };
        change(&mut node);
        Change::Upsert(Object::Node(node.into()))
    };
    let mut state = State::new("a", None);
    for name in ["a", "b"] {
        state.apply(node(name, |_| ()), &mut Dirty::default());
    }
    for (name, change, all) in [
        ("b", (|n| n.unready = true) as fn(&mut Node), false),
        ("b", |n| n.draining = true, false),
        ("b", |n| n.labels = [("a", "b")].into(), true),
        ("b", |n| n.internal_ips = vec![ip(9)], true),
        ("a", |n| n.excluded = true, true),
        ("c", |_| (), true),
    ] {
        let mut dirty = Dirty::default();
        if name != "c" {
            state.apply(node(name, |_| ()), &mut Dirty::default());
        }
        state.apply(node(name, change), &mut dirty);
        assert_eq!(dirty == Dirty::All, all, "{name}");
    }
}
