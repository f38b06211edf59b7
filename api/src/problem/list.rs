//! Truncates, compares and formats lists of problems.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cause, Consequence, Excess, Problem, Subject};
use crate::object::Kind;

/// The maximum number of input problems to report.
pub const MAX_PROBLEMS: usize = 1000;

/// Whether ordinary tenants can write objects of this kind, and so cause an unlimited number of problems.
pub fn is_tenants(kind: Option<Kind>) -> bool {
    matches!(kind, Some(Kind::Service | Kind::EndpointSlice | Kind::Pod))
}

/// The final entry of a problem list that was truncated at [`MAX_PROBLEMS`].
fn truncation_notice() -> Problem {
    let (what, most) = (Excess::Problems, MAX_PROBLEMS);
    Problem::new(Subject::Input, Cause::TooMany { what, most })
}

/// Sorts, deduplicates and truncates the problems to [`MAX_PROBLEMS`], appending a marker if any were dropped. Problems with tenants'
/// objects are dropped first. The input may include an already truncated list.
pub fn limited(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.sort_unstable();
    problems.dedup();
    let (all, more) = (problems.len(), truncation_notice());
    problems.retain(|problem| *problem != more);
    if problems.len() > MAX_PROBLEMS || problems.len() < all {
        problems.sort_by_key(|problem| is_tenants(problem.subject.kind()));
        problems.truncate(MAX_PROBLEMS);
        problems.sort_unstable();
        problems.push(more);
    }
    problems
}

/// The problems that are in `these` and not in `others`.
pub fn only_in<'a>(
    these: &'a [Problem],
    others: &'a [Problem],
) -> impl Iterator<Item = &'a Problem> {
    let others: BTreeSet<&Problem> = others.iter().collect();
    these
        .iter()
        .filter(move |problem| !others.contains(problem))
}

/// The problems in `these` that are not in `others`. A warning about pool IPs in use elsewhere keeps only the IPs that are new.
pub fn news(these: &[Problem], others: &[Problem]) -> Vec<Problem> {
    let new = only_in(these, others).cloned().filter_map(|mut problem| {
        let Cause::Owned { owned, number } = &mut problem.cause else {
            return Some(problem);
        };
        let mut others = others.iter();
        let earlier = others.find_map(|other| match &other.cause {
            Cause::Owned { owned, number }
                if (&other.subject, &other.field) == (&problem.subject, &problem.field) =>
            {
                Some((owned, *number))
            }
            _ => None,
        });
        if let Some((known, before)) = earlier {
            let known: BTreeSet<_> = known.iter().collect();
            owned.retain(|one| !known.contains(one));
            *number = number.saturating_sub(before).max(owned.len());
        }
        (!owned.is_empty()).then_some(problem)
    });
    new.collect()
}

/// The maximum number of problems with the same cause that get separate log lines. A larger group is logged as one line, which names the
/// first affected object and this many others.
const MAX_LINES_PER_CAUSE: usize = 3;

/// Formats problems as log lines, merging large groups with the same cause. Returns at most [`MAX_PROBLEMS`] lines,
/// plus a truncation marker.
pub fn lines<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<String> {
    type Group<'a> = (usize, Vec<&'a Problem>);
    let mut groups: BTreeMap<(&Cause, &str, Consequence), Group<'a>> = BTreeMap::new();
    for (place, problem) in problems.into_iter().enumerate() {
        let cause = (&problem.cause, problem.field.as_str(), problem.consequence);
        let group = groups.entry(cause).or_insert_with(|| (place, Vec::new()));
        group.1.push(problem);
    }
    let mut groups: Vec<Group<'a>> = groups.into_values().collect();
    groups.sort_by_key(|(place, _)| *place);
    let lines = groups.into_iter().flat_map(|(_, group)| {
        let [first, others @ ..] = group.as_slice() else {
            return Vec::new();
        };
        if others.len() < MAX_LINES_PER_CAUSE {
            return group.iter().map(ToString::to_string).collect();
        }
        let named = others
            .iter()
            .take(MAX_LINES_PER_CAUSE)
            .map(|p| p.subject.to_string());
        let named = named.collect::<Vec<_>>().join(", ");
        let more = match others.len() - MAX_LINES_PER_CAUSE {
            0 => String::new(),
            n => format!(" and {n} others"),
        };
        vec![format!("{first} (the same is true of {named}{more})")]
    });
    let mut lines: Vec<String> = lines.take(MAX_PROBLEMS + 1).collect();
    if lines.len() > MAX_PROBLEMS {
        lines.truncate(MAX_PROBLEMS);
        lines.push(truncation_notice().to_string());
    }
    lines
}

#[doc(hidden)]
pub use crate::compat::MOST;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::ObjectKey;

    fn invalid(kind: Kind, name: &str) -> Problem {
        let text = "wrong".to_owned();
        let subject = Subject::object_of(kind, ObjectKey::new("default", name));
        Problem::new(subject, Cause::Invalid { text })
    }

    #[test]
    fn any_number_of_wrong_services_hides_no_problem_with_a_pool() {
        let services = (0..2 * MAX_PROBLEMS).map(|n| invalid(Kind::Service, &format!("web-{n}")));
        let pool = invalid(Kind::IpAddressPool, "zone");
        let problems = limited(services.chain([pool.clone(), pool.clone()]).collect());
        assert_eq!(problems.len(), MAX_PROBLEMS + 1);
        assert_eq!(problems.iter().filter(|p| **p == pool).count(), 1);
        let last = problems.last().unwrap().to_string();
        assert!(last.contains("more than 1000 problems"), "{last}");
        assert_eq!(
            limited([problems.clone(), vec![invalid(Kind::Pod, "a")]].concat()).len(),
            MAX_PROBLEMS + 1
        );
        assert_eq!(limited(problems.clone()), problems);
        let few = vec![pool];
        assert_eq!(limited(few.clone()), few);
    }

    #[test]
    fn a_cause_that_many_have_is_one_line_that_names_the_first() {
        let all = |count| -> Vec<Problem> {
            let names = (0..count).map(|n| format!("web-{n}"));
            names.map(|name| invalid(Kind::Service, &name)).collect()
        };
        assert_eq!(lines(&all(3)).len(), 3);
        let expected = "Service default/web-0: wrong (the same is true of Service default/web-1, Service default/web-2, Service default/web-3";
        assert_eq!(lines(&all(4)), [format!("{expected})")]);
        assert_eq!(lines(&all(9)), [format!("{expected} and 5 others)")]);
    }

    #[test]
    fn a_log_gets_no_more_lines_than_there_are_problems_in_a_list() {
        let different = (0..2 * MAX_PROBLEMS).map(|n| Problem {
            field: n.to_string(),
            ..invalid(Kind::LegacyConfig, "config")
        });
        let lines = lines(&different.collect::<Vec<_>>());
        assert_eq!(lines.len(), MAX_PROBLEMS + 1);
        assert!(lines[MAX_PROBLEMS].contains("more than 1000 problems"));
    }

    #[test]
    fn what_is_new_is_only_in_the_second_list() {
        let [a, b, c] = ["a", "b", "c"].map(|name| invalid(Kind::Service, name));
        let (old, new) = ([a, b.clone()], [b, c.clone()]);
        assert_eq!(only_in(&new, &old).collect::<Vec<_>>(), [&c]);
        assert_eq!(only_in(&new, &new).count(), 0);
    }
}
