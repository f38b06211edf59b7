//! Counts and reports the datagrams that were dropped.
//!
//! Any host can send datagrams, so log lines are rate-limited for each reason, and no state is kept per non-member sender.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::log::RateLimit;
use crate::ownership::directory::Directory;
use crate::ownership::message::NodeName;
use crate::problem::{Problem, Rejected};

/// How long a report of dropped datagrams stays in the status. It is made at most once a minute.
const REPORT_LIFETIME: Duration = Duration::from_secs(120);

/// Counts the datagrams rejected on the node-to-node UDP port, and stores the resulting status problems.
#[derive(Debug, Default)]
pub(super) struct Drops {
    count: u64,
    limit: RateLimit<(Rejected, Option<NodeName>)>,
    /// The last dropped-datagram report about each member, and about one non-member host, with its time.
    reports: BTreeMap<Option<NodeName>, (Problem, Duration)>,
}

impl Drops {
    /// Counts a dropped datagram. Returns whether the drop was also reported.
    pub(super) fn record(
        &mut self,
        from: IpAddr,
        why: Rejected,
        members: &Directory,
        now: Duration,
    ) -> bool {
        self.count += 1;
        if !is_misconfiguration(why) {
            return false;
        }
        let sender = members.member_at(from).cloned();
        if !self.limit.allows((why, sender.clone()), now) {
            return false;
        }
        let member = sender.as_ref().map(ToString::to_string);
        let problem = Problem::Dropped { from, member, why };
        tracing::warn!("{}: {problem}", problem.object());
        self.reports.insert(sender, (problem, now));
        true
    }

    /// Clears the drop report for a member whose datagrams are now accepted. Returns whether there was one.
    pub(super) fn forget(&mut self, member: &NodeName) -> bool {
        !self.reports.is_empty() && self.reports.remove(&Some(member.clone())).is_some()
    }

    /// Clears the report about an unknown sender that is now a member: a new node's datagrams may arrive before the member list does.
    /// Returns whether there was such a report.
    pub(super) fn forget_joined(&mut self, members: &Directory) -> bool {
        let joined = matches!(
            self.reports.get(&None),
            Some((Problem::Dropped { from, .. }, _)) if members.member_at(*from).is_some()
        );
        joined && self.reports.remove(&None).is_some()
    }

    /// How many datagrams were dropped since startup.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The recent problems about dropped datagrams.
    pub(super) fn problems(&self, now: Duration) -> impl Iterator<Item = &Problem> {
        self.recent(now).map(|(_, problem)| problem)
    }

    /// The members whose datagrams were recently reported as dropped.
    pub(super) fn members(&self, now: Duration) -> impl Iterator<Item = &NodeName> {
        self.recent(now).filter_map(|(member, _)| member)
    }

    fn recent(&self, now: Duration) -> impl Iterator<Item = (Option<&NodeName>, &Problem)> {
        let all = self.reports.iter();
        let recent = all.filter(move |(_, (_, at))| now.saturating_sub(*at) < REPORT_LIFETIME);
        recent.map(|(member, (problem, _))| (member.as_ref(), problem))
    }
}

/// Whether this reason for dropping a datagram indicates a misconfiguration. The other reasons occur at every restart.
fn is_misconfiguration(why: Rejected) -> bool {
    match why {
        Rejected::Malformed | Rejected::Stranger | Rejected::Own | Rejected::Forged => true,
        Rejected::Replayed | Rejected::Unproven => false,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const SENDER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

    fn with_peer(at: [u8; 4]) -> Directory {
        Directory::new("a".into(), &[("b".to_owned(), Some(at.into()))].into())
    }

    #[test]
    fn a_flood_is_reported_once_a_minute_for_each_reason_unless_every_restart_brings_it_about() {
        use Rejected::{Forged, Replayed, Stranger, Unproven};
        let (mut drops, members) = (Drops::default(), with_peer([192, 0, 2, 8]));
        let mut reported = Vec::new();
        for second in 0..120 {
            for why in [Forged, Unproven, Stranger, Replayed, Forged] {
                if drops.record(SENDER, why, &members, Duration::from_secs(second)) {
                    reported.push((second, why));
                }
            }
        }
        assert_eq!(
            reported,
            [(0, Forged), (0, Stranger), (60, Forged), (60, Stranger)]
        );
        assert_eq!(drops.count(), 600);
    }

    #[test]
    fn a_node_that_speaks_before_it_is_known_is_no_stranger_once_it_is() {
        let (mut drops, now) = (Drops::default(), Duration::ZERO);
        drops.record(SENDER, Rejected::Stranger, &with_peer([192, 0, 2, 9]), now);
        for (joins, reports) in [(8, 1), (7, 0)] {
            drops.forget_joined(&with_peer([192, 0, 2, joins]));
            assert_eq!(drops.problems(now).count(), reports, "{joins}");
        }
    }
}
