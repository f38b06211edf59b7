//! Logs each problem when it begins. Connectivity problems between members are logged at most once a minute, because a bad link may
//! flap.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::log::RateLimit;
use crate::problem::Problem;

/// The previously seen problems, so that only new ones are logged.
#[derive(Debug, Default)]
pub(super) struct ProblemLog {
    sockets: Vec<Problem>,
    /// The kinds of member connectivity problems seen in the last check.
    connections: BTreeSet<&'static str>,
    limit: RateLimit<&'static str>,
}

impl ProblemLog {
    /// Takes the problems from an attempt to open the sockets, and logs the new ones. Returns whether they changed.
    pub(super) fn set_sockets(&mut self, problems: Vec<Problem>) -> bool {
        for problem in problems.iter().filter(|p| !self.sockets.contains(p)) {
            tracing::error!("{}: {problem}", problem.object());
        }
        let has_changed = self.sockets != problems;
        self.sockets = problems;
        has_changed
    }

    /// The problems from the last attempt to open the sockets.
    pub(super) fn sockets(&self) -> &[Problem] {
        &self.sockets
    }

    /// Selects the new connectivity problems that should be logged now.
    pub(super) fn select_new<'p>(
        &mut self,
        problems: &'p [Problem],
        now: Duration,
    ) -> Vec<&'p Problem> {
        let of_connections = problems.iter().filter(|problem| {
            matches!(
                problem,
                Problem::Alone { .. }
                    | Problem::Apart { .. }
                    | Problem::Missed { .. }
                    | Problem::OldKey { .. }
                    | Problem::Mute { .. }
                    | Problem::Deaf { .. }
                    | Problem::NoCarrier { .. }
                    | Problem::CutOff { .. }
                    | Problem::SplitLan { .. }
                    | Problem::Unserved { .. }
            )
        });
        let all: Vec<&Problem> = of_connections.collect();
        let names = all.iter().map(|problem| problem.name()).collect();
        let before = std::mem::replace(&mut self.connections, names);
        let news = all.into_iter().filter(|problem| {
            let name = problem.name();
            !before.contains(name) && self.limit.allows(name, now)
        });
        news.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_do_not_hear_each_other_are_logged_when_it_begins_and_at_most_once_a_minute() {
        let cannot_receive = || vec![Problem::Deaf { node: "a".into() }];
        let mut connections = ProblemLog::default();
        let mut said = Vec::new();
        for (second, problems) in [
            (0, vec![]),
            (1, cannot_receive()),
            (2, cannot_receive()),
            (3, vec![]),
            (4, cannot_receive()),
            (70, cannot_receive()),
            (71, vec![]),
            (72, cannot_receive()),
        ] {
            let news = connections.select_new(&problems, Duration::from_secs(second));
            said.extend(news.iter().map(|_| second));
        }
        assert_eq!(said, [1, 72]);
        let unserved = Problem::Unserved { node: "a".into() };
        assert_eq!(
            connections
                .select_new(&[unserved], Duration::from_secs(73))
                .len(),
            1
        );
        let other = Problem::NoMemberAddress { node: "a".into() };
        let logged_elsewhere =
            connections.select_new(std::slice::from_ref(&other), Duration::from_secs(74));
        assert!(logged_elsewhere.is_empty());
    }
}
