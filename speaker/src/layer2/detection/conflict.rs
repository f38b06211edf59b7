//! Detects other hosts that claim one of our VIPs. Pure.
//!
//! A conflict never makes this node withdraw: the members decide who announces a VIP. A foreign frame is answered with one
//! announcement (RFC 5227 section 2.4, at most one in 10 s) and reported at most once a minute. The defence waits a moment first: in a
//! planned move, the successor's first frame may arrive before its claim, and that frame must be the last one on the LAN.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::layer2::apply::schedule::Binding;
use crate::layer2::frame::arp::Mac;

/// The delay before answering another host's ARP or NDP claim to a VIP. Longer than the time for which two nodes both announce a VIP during
/// a planned move, so that the old owner does not draw traffic back.
const DEFEND_DELAY: Duration = Duration::from_millis(500);
/// The minimum time between two announcements that defend a VIP (RFC 5227).
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between defensive announcements against an unreachable member, which yields the VIP as soon as it sees one.
const MEMBER_DEFEND_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without a conflicting frame, the next such frame starts a new IP conflict.
const CONFLICT_RESET_TIME: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// An IP conflict with a reachable member ends after this long without a conflicting frame.
const MEMBER_CONFLICT_TIMEOUT: Duration = Duration::from_secs(5);
/// Conflicts are forgotten this long after the last foreign frame.
const CONFLICT_LIFETIME: Duration = Duration::from_secs(300);

/// Another host's ARP or NDP claim to a VIP that this node announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Conflict {
    /// The other host that claims the VIP.
    mac: Mac,
    /// When the other host began to claim the VIP.
    first: Duration,
    /// When the other host last claimed the VIP.
    last: Duration,
    due: Option<Duration>,
    defended: Option<Duration>,
    reported: Option<Duration>,
    /// The conflicting ARP or NDP frames came from a reachable cluster node and stopped within `DEFEND_DELAY`, as in a planned VIP move.
    brief: bool,
    over: bool,
}

/// An announcement that defends a VIP against a conflicting claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Defence {
    /// VIP and interface to announce once.
    pub binding: Binding,
    /// The MAC address of the conflicting host.
    pub mac: Mac,
    /// Whether to log the conflict.
    pub report: bool,
}

/// The IP conflicts, at most one per announced VIP and interface, so that a flood of ARP or NDP frames cannot exhaust memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conflicts(BTreeMap<Binding, Conflict>);

impl Conflicts {
    /// Records that `mac` claims a VIP that this node announces on the interface, and schedules a defence.
    pub(crate) fn foreign(&mut self, binding: Binding, mac: Mac, now: Duration) {
        let c = self.0.entry(binding).or_insert(Conflict {
            mac,
            first: now,
            last: now,
            due: None,
            defended: None,
            reported: None,
            brief: false,
            over: false,
        });
        if c.mac != mac || now > c.last + CONFLICT_RESET_TIME {
            c.first = now;
        }
        c.mac = mac;
        c.last = now;
        c.over = false;
        if c.due.is_none() {
            let earliest = c.defended.map_or(Duration::ZERO, |d| d + DEFEND_INTERVAL);
            c.due = Some((now + DEFEND_DELAY).max(earliest));
        }
    }

    /// Records that an unreachable node also announces the VIP, and schedules a corrective announcement without `DEFEND_DELAY`. Returns how
    /// long the conflict has lasted.
    pub(crate) fn unheard(&mut self, binding: Binding, mac: Mac, now: Duration) -> Duration {
        self.foreign(binding, mac, now);
        let Some(c) = self.0.get_mut(&binding) else {
            return Duration::ZERO;
        };
        let earliest = c.defended.map_or(now, |at| at + MEMBER_DEFEND_INTERVAL);
        c.due = Some(earliest.max(now));
        now.saturating_sub(c.first)
    }

    /// When the next defensive announcement is due.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.0.values().filter_map(|c| c.due).min()
    }

    /// The defensive announcements that are due for VIPs that this node still announces. A reachable member may claim a VIP briefly after
    /// handing it over; such a claim is answered but not reported.
    pub(crate) fn due(
        &mut self,
        now: Duration,
        ours: impl Fn(Binding) -> bool,
        heard: impl Fn(Mac) -> bool,
    ) -> Vec<Defence> {
        self.0
            .retain(|binding, c| ours(*binding) && now.saturating_sub(c.last) < CONFLICT_LIFETIME);
        let mut due = Vec::new();
        for (binding, c) in self
            .0
            .iter_mut()
            .filter(|(_, c)| c.due.is_some_and(|d| d <= now))
        {
            c.due = None;
            c.defended = Some(now);
            c.brief = heard(c.mac) && c.last < c.first + DEFEND_DELAY;
            let report = !c.brief
                && c.reported
                    .is_none_or(|r| now.saturating_sub(r) >= REPORT_INTERVAL);
            if report {
                c.reported = Some(now);
            }
            due.push(Defence {
                binding: *binding,
                mac: c.mac,
                report,
            });
        }
        due
    }

    /// Ends each IP conflict with a cluster node that is reachable (`heard`) and has stopped sending ARP or NDP frames for the VIP.
    pub(crate) fn end(&mut self, now: Duration, heard: impl Fn(Mac) -> bool) {
        for c in self.0.values_mut().filter(|c| !c.over) {
            c.over = now > c.last + MEMBER_CONFLICT_TIMEOUT && heard(c.mac);
        }
    }

    /// The VIPs with an active conflict that lasted beyond `DEFEND_DELAY`.
    pub(crate) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.iter().map(|((a, _), _)| a).collect()
    }

    /// The VIP, interface and other host's MAC address for each active conflict that lasted beyond `DEFEND_DELAY`.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Binding, Mac)> {
        self.0
            .iter()
            .filter(|(_, c)| c.defended.is_some() && !c.brief && !c.over)
            .map(|(p, c)| (*p, c.mac))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 17, 255, 1));
    const FOREIGN: Mac = Mac([2, 0, 0, 0, 0, 0x66]);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_foreign_claim_is_met_by_one_late_defence_in_ten_seconds() {
        let mut conflicts = Conflicts::default();
        let mut defences = Vec::new();
        for t in (0..30_000).step_by(100) {
            conflicts.foreign((VIP, 2), FOREIGN, ms(t));
            defences.extend(
                conflicts
                    .due(ms(t), |_| true, |_| false)
                    .iter()
                    .map(|d| (t, d.report)),
            );
        }
        assert_eq!(defences, [(500, true), (10_500, false), (20_500, false)]);
    }

    #[test]
    fn a_lasting_conflict_is_reported_once_a_minute() {
        let mut conflicts = Conflicts::default();
        let mut reports = Vec::new();
        for t in (0..200_000).step_by(500) {
            conflicts.foreign((VIP, 2), FOREIGN, ms(t));
            reports.extend(
                conflicts
                    .due(ms(t), |_| true, |_| false)
                    .iter()
                    .filter(|d| d.report)
                    .map(|_| t),
            );
        }
        assert!(
            reports.len() == 4 && reports.windows(2).all(|w| w[1] - w[0] >= 60_000),
            "{reports:?}"
        );
    }

    #[test]
    fn a_successor_has_the_last_word() {
        let mut conflicts = Conflicts::default();
        conflicts.foreign((VIP, 2), FOREIGN, ms(0));
        assert_eq!(conflicts.iter().count(), 0, "not reported before it is met");
        assert!(conflicts.due(ms(600), |_| false, |_| false).is_empty());
        assert_eq!(conflicts.next(), None);
    }

    #[test]
    fn a_member_that_claims_an_address_for_a_moment_after_it_handed_it_over_is_no_news() {
        for (until, heard, reports) in [(300, true, 0), (900, true, 1), (300, false, 1)] {
            let mut conflicts = Conflicts::default();
            let (mut met, mut reported) = (0, 0);
            for t in (0..12_000).step_by(100) {
                if t <= until || (until > 300 && t == 11_000) {
                    conflicts.foreign((VIP, 2), FOREIGN, ms(t));
                }
                let due = conflicts.due(ms(t), |_| true, |_| heard);
                met += due.len();
                reported += due.iter().filter(|d| d.report).count();
            }
            assert!(met >= 1, "the announcer has the last word");
            assert_eq!(reported, reports, "until {until} ms, heard: {heard}");
            assert_eq!(conflicts.iter().count(), reports);
        }
    }

    #[test]
    fn a_member_that_is_not_heard_is_met_by_a_defence_at_once_and_its_insistence_is_measured() {
        let mut conflicts = Conflicts::default();
        let (mut defences, mut lasted) = (Vec::new(), Vec::new());
        for t in [0, 100, 500, 1600, 2700, 20_000] {
            lasted.push(conflicts.unheard((VIP, 2), FOREIGN, ms(t)));
            defences.extend(conflicts.due(ms(t), |_| true, |_| false).iter().map(|_| t));
        }
        assert_eq!(lasted, [0, 100, 500, 1600, 2700, 0].map(ms));
        assert_eq!(defences, [0, 1600, 2700, 20_000]);
    }
}
