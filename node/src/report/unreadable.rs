//! The status of Services that are defined but invalid, about which only the problem is known. Pure.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Consequence, Problem};
use ferrolb_api::reason::Reason;

use super::model::{EndpointCount, ServiceState, ServiceStatus};

/// A `Refused` status for each unreadable Service, sorted by key. Skips those for which `is_known` reports an earlier valid version.
pub fn unread(
    problems: &[Problem],
    is_known: impl Fn(&ObjectKey) -> bool,
) -> impl Iterator<Item = ServiceStatus> {
    let mut unread: BTreeMap<&ObjectKey, &Problem> = BTreeMap::new();
    for problem in problems {
        if problem.consequence == Consequence::Unused
            && let Some((Kind::Service, key)) = problem.subject.object()
            && !is_known(key)
        {
            unread.entry(key).or_insert(problem);
        }
    }
    unread.into_iter().map(|(key, problem)| ServiceStatus {
        key: key.clone(),
        service_type: None,
        cluster_ips: Box::default(),
        source_ranges: Box::default(),
        direct: Box::default(),
        left_out: Default::default(),
        external_ips: Box::default(),
        addresses: Box::default(),
        ports: Box::default(),
        pool: None,
        endpoints: EndpointCount::default(),
        state: ServiceState::Refused,
        reason: Reason::Unreadable,
        message: format!("{}: {}", problem.field, problem.message()),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::problem::{Cause, Subject};

    use super::*;

    #[test]
    fn a_service_that_is_refused_for_a_mistake_is_listed_with_its_first_reason() {
        let about = |name: &str, text: &str, consequence| {
            let subject = Subject::object_of(Kind::Service, ObjectKey::new("default", name));
            let cause = Cause::Invalid { text: text.into() };
            let problem = Problem::new(subject, cause).field("spec.typ");
            problem.so(consequence)
        };
        let problems = [
            about("web", "there is no such field", Consequence::Unused),
            about("web", "is wrong too", Consequence::Unused),
            about("api", "is wrong", Consequence::Partial),
            about("old", "is wrong", Consequence::Unused),
        ];
        let unread: Vec<_> = unread(&problems, |key| key.name() == "old").collect();
        assert_eq!(unread.len(), 1);
        assert_eq!(unread[0].key.name(), "web");
        let expected =
            "spec.typ: there is no such field; this object is not used until that is corrected";
        assert_eq!(unread[0].message, expected);
    }
}
