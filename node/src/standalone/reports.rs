//! Exchanges the IPs found in use on the LAN between standalone members. In a cluster, the agents' Leases carry these reports. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ownership::Owner;
use ferrolb_controller::cluster::lease::{self, MAX_REPORTED_ADDRESSES, ReportedOwners};

use crate::agreement::table::Name;

/// How often a member repeats its report of IPs in use on the LAN: a message may be lost, and a member may have started since.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a reported IP counts as in use on the LAN unless the report is repeated.
const REPORT_TTL: Duration = Duration::from_secs(35);
/// The longest list of in-use IPs in one message, in bytes.
const MAX_TEXT_BYTES: usize = 1000;

/// A LAN IP with the host or device now reported to use it, or `None` if no member reports the IP as in use any more.
pub(super) type OwnerChange = (IpAddr, Option<Owner>);

/// The IPs that each member reports as in use on the LAN.
#[derive(Debug, Default)]
pub(super) struct Reports {
    own: ReportedOwners,
    /// When this node's report of in-use IPs is next sent.
    next: Option<Instant>,
    others: BTreeMap<Name, BTreeMap<IpAddr, (Owner, Instant)>>,
    /// The LAN IPs that at least one member reports as in use, as of the last call of [`Reports::take_changes`].
    known: ReportedOwners,
}

impl Reports {
    /// Replaces this node's report of IPs in use on the LAN, and makes it due immediately.
    pub(super) fn own(&mut self, found: &ReportedOwners, now: Instant) {
        self.own.clone_from(found);
        self.next = Some(now);
    }

    /// Records another member's report of IPs in use on the LAN, or one part of it.
    pub(super) fn record(&mut self, from: Name, text: &str, now: Instant) {
        let known = self.others.entry(from).or_default();
        for (ip, owner) in lease::parse(text) {
            known.insert(ip, (owner, now));
            // A member reports at most `MAX_REPORTED_ADDRESSES` in-use IPs at a time. If more are stored, the oldest is stale, so evict it.
            if known.len() > MAX_REPORTED_ADDRESSES
                && let Some((&oldest, _)) = known.iter().min_by_key(|(_, (_, at))| *at)
            {
                known.remove(&oldest);
            }
        }
    }

    /// Returns the LAN IPs whose reported owner changed since the last call.
    pub(super) fn take_changes(&mut self, now: Instant) -> Vec<OwnerChange> {
        let fresh = |at: Instant| now.saturating_duration_since(at) < REPORT_TTL;
        self.others.retain(|_, of| {
            of.retain(|_, (_, at)| fresh(*at));
            !of.is_empty()
        });
        let others = self.others.values().flatten();
        let others = others.map(|(ip, (owner, _))| (ip, owner));
        let all: BTreeMap<&IpAddr, &Owner> = others.chain(&self.own).collect();
        let came = all
            .iter()
            .filter(|(ip, o)| self.known.get(**ip) != Some(**o));
        let came = came.map(|(ip, owner)| (**ip, Some((*owner).clone())));
        let went = self.known.keys().filter(|ip| !all.contains_key(ip));
        let news: Vec<OwnerChange> = came.chain(went.map(|ip| (*ip, None))).collect();
        for (ip, owner) in &news {
            match owner {
                Some(owner) => self.known.insert(*ip, owner.clone()),
                None => self.known.remove(ip),
            };
        }
        news
    }

    /// This node's report of in-use IPs, split into message-sized parts. Empty unless the report is due.
    pub(super) fn due(&mut self, now: Instant) -> Vec<String> {
        if self.own.is_empty() || self.next.is_some_and(|at| now < at) {
            return Vec::new();
        }
        self.next = Some(now + REPEAT_INTERVAL);
        let mut texts: Vec<String> = Vec::new();
        for entry in self.own.iter().filter_map(|(ip, o)| lease::one(*ip, o)) {
            match texts.last_mut() {
                Some(last) if last.len() + 1 + entry.len() <= MAX_TEXT_BYTES => {
                    last.push(',');
                    last.push_str(&entry);
                }
                _ => texts.push(entry),
            }
        }
        texts
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::agreement::message::{MAX_MESSAGE_BYTES, Message};

    fn found(addresses: impl IntoIterator<Item = u8>, node: &str) -> ReportedOwners {
        let all = addresses.into_iter();
        let one = |last| (IpAddr::from([192, 0, 2, last]), Owner::Node(node.into()));
        all.map(one).collect()
    }

    #[test]
    fn a_long_report_arrives_in_several_messages() {
        let (mut a, mut b, now) = (Reports::default(), Reports::default(), Instant::now());
        let name = "n".repeat(253);
        let all = found(0..u8::try_from(MAX_REPORTED_ADDRESSES).unwrap(), &name);
        a.own(&all, now);
        for text in a.due(now) {
            let bytes = Message::Found(text).encode();
            assert!(bytes.len() <= MAX_MESSAGE_BYTES);
            let Ok(Message::Found(text)) = Message::decode(&bytes) else {
                panic!("it must be readable")
            };
            b.record("a".into(), &text, now);
        }
        let news = b.take_changes(now).into_iter();
        let came: ReportedOwners = news.map(|(ip, owner)| (ip, owner.unwrap())).collect();
        assert_eq!(came, all);
        assert_eq!(b.take_changes(now), []);
    }

    #[test]
    fn a_report_is_repeated_and_what_nobody_repeats_is_forgotten() {
        let (mut a, mut b, now) = (Reports::default(), Reports::default(), Instant::now());
        assert!(a.due(now).is_empty(), "there is nothing to say");
        a.own(&found([1, 2], "a"), now);
        assert_eq!(a.due(now).len(), 1);
        assert!(a.due(now + REPEAT_INTERVAL / 2).is_empty());
        a.own(&found([1], "a"), now + REPEAT_INTERVAL / 2);
        let text = a.due(now + REPEAT_INTERVAL / 2);
        assert_eq!(a.due(now + 2 * REPEAT_INTERVAL), text);
        b.record("a".into(), "192.0.2.1=node a,192.0.2.2=node a", now);
        assert_eq!(b.take_changes(now).len(), 2);
        b.record("a".into(), &text[0], now + REPEAT_INTERVAL);
        let gone = (IpAddr::from([192, 0, 2, 2]), None);
        assert_eq!(b.take_changes(now + REPORT_TTL), [gone]);
        assert_eq!(b.take_changes(now + REPEAT_INTERVAL + REPORT_TTL).len(), 1);
    }

    #[test]
    fn a_member_cannot_fill_the_memory() {
        let (mut reports, now) = (Reports::default(), Instant::now());
        for n in 0..10_000 {
            reports.record("b".into(), &format!("fd00::{n:x}=gateway"), now);
        }
        assert_eq!(reports.take_changes(now).len(), MAX_REPORTED_ADDRESSES);
    }

    #[test]
    fn what_a_member_reported_before_makes_room_for_what_it_reports_now() {
        let (mut reports, now) = (Reports::default(), Instant::now());
        for n in 0..MAX_REPORTED_ADDRESSES {
            reports.record("b".into(), &format!("fd00::{n:x}=gateway"), now);
        }
        reports.record("b".into(), "192.0.2.1=gateway", now + REPEAT_INTERVAL);
        let new = (IpAddr::from([192, 0, 2, 1]), Some(Owner::Gateway));
        assert!(reports.take_changes(now + REPEAT_INTERVAL).contains(&new));
    }
}
