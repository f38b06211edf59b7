//! Detects other stations that claim one of our addresses. Pure.
//!
//! A conflict never makes this node withdraw: the members decide who announces an address. A foreign frame is answered with one
//! announcement (RFC 5227 section 2.4, at most one in 10 s) and reported at most once a minute. The defence waits a moment
//! first: in a planned move, the successor's first frame may arrive before its claim, and that frame must be the last one on the
//! LAN.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::schedule::Place;
use crate::layer2::frame::arp::Mac;

/// Longer than the handover tail of the ownership protocol, so a node that still announces after it is the owner.
const DEFEND_DELAY: Duration = Duration::from_millis(500);
/// The least time between two defences (RFC 5227).
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// The same against a member that is not heard: it yields as soon as it sees a defence.
const MEMBER_DEFEND_INTERVAL: Duration = Duration::from_secs(1);
/// A conflict that paused for this long begins anew.
const CONFLICT_RESET_TIME: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// A conflict with a member that is heard is over after this time without a claim.
const MEMBER_CONFLICT_TIMEOUT: Duration = Duration::from_secs(5);
/// Conflicts are forgotten this long after the last foreign frame.
const CONFLICT_LIFETIME: Duration = Duration::from_secs(300);

/// A foreign claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Conflict {
    /// The other station that claims the address.
    mac: Mac,
    /// Since when it claims it.
    first: Duration,
    /// When it last claimed it.
    last: Duration,
    due: Option<Duration>,
    defended: Option<Duration>,
    reported: Option<Duration>,
    /// It was over before the wait was.
    brief: bool,
    over: bool,
}

/// What to do about a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Defence {
    /// Address and interface to announce once.
    pub place: Place,
    /// The other station.
    pub mac: Mac,
    /// Whether to log it.
    pub report: bool,
}

/// All conflicts. There is at most one for each address and interface that we announce, so a flood of foreign frames cannot fill the
/// table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conflicts(BTreeMap<Place, Conflict>);

impl Conflicts {
    /// A frame from `mac` claims an address that we announce on this interface.
    pub(crate) fn foreign(&mut self, place: Place, mac: Mac, now: Duration) {
        let c = self.0.entry(place).or_insert(Conflict {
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

    /// The same, about a member that this node does not hear. It is answered at once. Returns for how long the conflict has lasted.
    pub(crate) fn unheard(&mut self, place: Place, mac: Mac, now: Duration) -> Duration {
        self.foreign(place, mac, now);
        let Some(c) = self.0.get_mut(&place) else {
            return Duration::ZERO;
        };
        let earliest = c.defended.map_or(now, |at| at + MEMBER_DEFEND_INTERVAL);
        c.due = Some(earliest.max(now));
        now.saturating_sub(c.first)
    }

    /// When the next action is due.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.0.values().filter_map(|c| c.due).min()
    }

    /// What is due now, for the places that are still ours. A member that is heard may claim an address for a moment after it has handed
    /// it over. That is answered, but it is no news.
    pub(crate) fn due(
        &mut self,
        now: Duration,
        ours: impl Fn(Place) -> bool,
        heard: impl Fn(Mac) -> bool,
    ) -> Vec<Defence> {
        self.0
            .retain(|place, c| ours(*place) && now.saturating_sub(c.last) < CONFLICT_LIFETIME);
        let mut due = Vec::new();
        for (place, c) in self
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
                place: *place,
                mac: c.mac,
                report,
            });
        }
        due
    }

    /// Ends the conflicts with members that are heard and have claimed nothing for a while: a member that is heard again settles
    /// them with this node.
    pub(crate) fn end(&mut self, now: Duration, heard: impl Fn(Mac) -> bool) {
        for c in self.0.values_mut().filter(|c| !c.over) {
            c.over = now > c.last + MEMBER_CONFLICT_TIMEOUT && heard(c.mac);
        }
    }

    /// The addresses of conflicts that outlived the wait.
    pub(crate) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.iter().map(|((a, _), _)| a).collect()
    }

    /// Conflicts that outlived the wait and are not over: address and interface, and the other station.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Place, Mac)> {
        self.0
            .iter()
            .filter(|(_, c)| c.defended.is_some() && !c.brief && !c.over)
            .map(|(p, c)| (*p, c.mac))
    }
}
