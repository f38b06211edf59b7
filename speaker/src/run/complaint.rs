//! What the log says about dropped datagrams and about members that do not hear each other. Pure.
//!
//! Anybody can send anything, and a bad cable comes and goes. So log lines are limited in time per reason, and nothing is kept per sender.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ownership::wire::session::Rejected;
use crate::problem::Problem;

/// How long after a report the same reason is reported again.
const AGAIN: Duration = Duration::from_secs(60);

/// When each reason was last reported.
#[derive(Debug)]
pub(super) struct Complaints<Why>(BTreeMap<Why, Duration>);

impl<Why> Default for Complaints<Why> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Why: Ord> Complaints<Why> {
    /// Whether to report this now: it was not reported recently.
    pub(super) fn due(&mut self, why: Why, now: Duration) -> bool {
        let told = self.0.get(&why);
        let due = told.is_none_or(|at| now.saturating_sub(*at) >= AGAIN);
        if due {
            self.0.insert(why, now);
        }
        due
    }
}

/// Whether this reason points to a mistake in the configuration. The others follow from every restart.
pub(super) fn is_mistake(why: Rejected) -> bool {
    match why {
        Rejected::Malformed | Rejected::Stranger | Rejected::Own | Rejected::Forged => true,
        Rejected::Replayed | Rejected::Unproven => false,
    }
}

/// Which kinds of problems between members are there now, and when each was last logged.
#[derive(Debug, Default)]
pub(super) struct Connections {
    now: BTreeSet<&'static str>,
    complaints: Complaints<&'static str>,
}

impl Connections {
    /// Those of these problems that are to be logged: members do not hear each other, and that is new.
    pub(super) fn news<'p>(&mut self, problems: &'p [Problem], now: Duration) -> Vec<&'p Problem> {
        let of_connections = problems.iter().filter(|problem| {
            matches!(
                problem,
                Problem::Alone { .. }
                    | Problem::Apart { .. }
                    | Problem::Missed { .. }
                    | Problem::OldKey { .. }
                    | Problem::Mute { .. }
                    | Problem::Deaf { .. }
                    | Problem::Unserved { .. }
            )
        });
        let all: Vec<&Problem> = of_connections.collect();
        let names = all.iter().map(|problem| problem.name()).collect();
        let before = std::mem::replace(&mut self.now, names);
        let news = all.into_iter().filter(|problem| {
            let name = problem.name();
            !before.contains(name) && self.complaints.due(name, now)
        });
        news.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_bad_datagrams_is_reported_once_a_minute_for_each_reason() {
        let mut complaints = Complaints::default();
        let mut told = Vec::new();
        for second in 0..120 {
            for why in [Rejected::Forged, Rejected::Stranger, Rejected::Forged] {
                if complaints.due(why, Duration::from_secs(second)) {
                    told.push((second, why));
                }
            }
        }
        let (forged, stranger) = (Rejected::Forged, Rejected::Stranger);
        assert_eq!(
            told,
            [(0, forged), (0, stranger), (60, forged), (60, stranger)]
        );
    }

    #[test]
    fn what_every_restart_brings_about_is_no_mistake() {
        for (why, mistake) in [
            (Rejected::Unproven, false),
            (Rejected::Replayed, false),
            (Rejected::Forged, true),
        ] {
            assert_eq!(is_mistake(why), mistake, "{why}");
        }
    }

    #[test]
    fn members_that_do_not_hear_each_other_are_logged_when_it_begins_and_at_most_once_a_minute() {
        let deaf = || vec![Problem::Deaf { node: "a".into() }];
        let mut connections = Connections::default();
        let mut said = Vec::new();
        for (second, problems) in [
            (0, vec![]),
            (1, deaf()),
            (2, deaf()),
            (3, vec![]),
            (4, deaf()),
            (70, deaf()),
            (71, vec![]),
            (72, deaf()),
        ] {
            let news = connections.news(&problems, Duration::from_secs(second));
            said.extend(news.iter().map(|_| second));
        }
        assert_eq!(said, [1, 72]);
        let unserved = Problem::Unserved { node: "a".into() };
        assert_eq!(
            connections.news(&[unserved], Duration::from_secs(73)).len(),
            1
        );
        let other = Problem::NoMemberAddress { node: "a".into() };
        let logged_elsewhere =
            connections.news(std::slice::from_ref(&other), Duration::from_secs(74));
        assert!(logged_elsewhere.is_empty());
    }
}
