//! The pure part of the comparison: which sessions are comparable, what became of them, and whether ferrolb did harm.

use std::collections::BTreeMap;
use std::fmt;

use ferrolb_tests::client::Answer;

use crate::history::Role;
use crate::objects::{NODES, Service, Vip};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Outside,
    Pods,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
    Affinity,
}

/// A kind of session. Each kind is judged separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind(pub(crate) Origin, pub(crate) Service, pub(crate) Protocol);

pub(crate) const KINDS: [Kind; 10] = [
    Kind(Origin::Outside, Service::Plain, Protocol::Tcp),
    Kind(Origin::Outside, Service::Plain, Protocol::Udp),
    Kind(Origin::Outside, Service::Sticky, Protocol::Affinity),
    Kind(Origin::Outside, Service::TcpOnly, Protocol::Tcp),
    Kind(Origin::Outside, Service::Local, Protocol::Tcp),
    Kind(Origin::Outside, Service::Local, Protocol::Udp),
    Kind(Origin::Outside, Service::SinglePod, Protocol::Tcp),
    Kind(Origin::Pods, Service::Plain, Protocol::Tcp),
    Kind(Origin::Pods, Service::Plain, Protocol::Udp),
    Kind(Origin::Pods, Service::Sticky, Protocol::Affinity),
];

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(origin, service, protocol) = self;
        write!(f, "{protocol:?} from {origin:?} to {:?}", service.vip())
    }
}

/// The index of the node that owns each VIP in one stack.
pub(crate) type Owners = BTreeMap<Vip, usize>;

/// The index of the node that has the role.
pub(crate) fn target(role: Role, owners: &Owners) -> usize {
    match role {
        Role::Owner(vip) => owners[&vip],
        Role::Worker => (0..NODES)
            .rfind(|node| *node != owners[&Vip::Shared])
            .unwrap(),
    }
}

/// Whether an event affects this kind equally in both stacks. Its target may own additional VIPs in only one of them.
pub(crate) fn is_comparable(kind: Kind, role: Option<Role>, owners: &[Owners; 2]) -> bool {
    let (Kind(Origin::Outside, service, _), Some(role)) = (kind, role) else {
        return true;
    };
    let [ferrolb, reference] = owners.each_ref().map(|owners| {
        let node = target(role, owners);
        let has_endpoint = service != Service::SinglePod || node == NODES - 1;
        (owners[&service.vip()] == node, has_endpoint)
    });
    ferrolb == reference
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fate {
    Kept,
    Reset,
    Hung,
    OtherPod,
    /// The same pod sees another source IP or port.
    OtherSource,
}

impl Fate {
    /// Compares the answer before an event with the answer after recovery.
    pub(crate) fn of(protocol: Protocol, before: &Answer, after: &Answer) -> Self {
        if before.pod != after.pod {
            Self::OtherPod
        } else if protocol != Protocol::Affinity && before.from != after.from {
            Self::OtherSource
        } else {
            Self::Kept
        }
    }
}

/// The number of sessions with each fate.
pub(crate) type Fates = BTreeMap<Fate, usize>;
/// The result of one event in one stack.
pub(crate) type Outcome = BTreeMap<Kind, Fates>;

pub(crate) fn are_all_kept(fates: &Fates) -> bool {
    fates.keys().eq([&Fate::Kept])
}

/// The kinds of which ferrolb lost a session and the reference lost none.
pub(crate) fn harmed(ferrolb: &Outcome, reference: &Outcome) -> Vec<Kind> {
    let kinds = reference.keys().copied();
    kinds
        .filter(|kind| are_all_kept(&reference[kind]) && !are_all_kept(&ferrolb[kind]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_lost_session_is_harm_unless_the_reference_loses_the_same_kind() {
        let losing = |lossy: &[Kind]| {
            Outcome::from(KINDS.map(|kind| {
                let mut fates = Fates::from([(Fate::Kept, 11)]);
                fates.extend(lossy.contains(&kind).then_some((Fate::Hung, 1)));
                (kind, fates)
            }))
        };
        let [tcp, udp, ..] = KINDS;
        assert_eq!(harmed(&losing(&[]), &losing(&[])), []);
        assert_eq!(harmed(&losing(&[]), &losing(&[tcp])), []);
        assert_eq!(harmed(&losing(&[tcp, udp]), &losing(&[tcp])), [udp]);
        assert_eq!(harmed(&losing(&KINDS), &losing(&[])), KINDS);
        assert!(!are_all_kept(&Fates::new()));
    }

    #[test]
    fn a_stream_needs_its_pod_and_source_and_affinity_only_its_pod() {
        let answer = |pod: &str, port: u16| Answer {
            pod: pod.to_owned(),
            from: ([192, 0, 2, 1], port).into(),
            local: ([192, 0, 2, 2], 1).into(),
            text: String::new(),
        };
        for (after, udp, affinity) in [
            (answer("a", 1), Fate::Kept, Fate::Kept),
            (answer("a", 2), Fate::OtherSource, Fate::Kept),
            (answer("b", 1), Fate::OtherPod, Fate::OtherPod),
        ] {
            assert_eq!(Fate::of(Protocol::Udp, &answer("a", 1), &after), udp);
            assert_eq!(
                Fate::of(Protocol::Affinity, &answer("a", 1), &after),
                affinity
            );
        }
    }

    #[test]
    fn a_vip_is_excluded_if_the_target_owns_it_or_runs_its_pod_in_only_one_stack() {
        let owners = [[0, 0, 1, 1], [2, 1, 0, 1]]
            .map(|nodes| Owners::from_iter(Vip::ALL.into_iter().zip(nodes)));
        let excluded = |role| {
            let kinds = KINDS
                .into_iter()
                .filter(|kind| !is_comparable(*kind, role, &owners));
            Vec::from_iter(kinds.map(|kind| kind.1))
        };
        assert_eq!(excluded(None), []);
        assert_eq!(
            excluded(Some(Role::Owner(Vip::Shared))),
            [Service::TcpOnly, Service::SinglePod]
        );
        assert_eq!(
            owners.each_ref().map(|owners| target(Role::Worker, owners)),
            [2, 1]
        );
    }
}
