//! Probes the LAN for a host that uses a VIP, before the VIP's first announcement (RFC 5227 section 2.1). Pure.
//!
//! The RFC waits for seconds, because a freshly booted host's link may not forward yet. A node has long been on its LAN and a user is
//! waiting for the VIP, so three probes within 150 ms must be enough. Only VIPs with no known announcer are probed, so failover does
//! not wait. A VIP that a host uses is probed again periodically.
//!
//! A probe may be queued. Its timeout starts only once it has been sent on all interfaces, so an unsent probe never makes a VIP look
//! free.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::layer2::apply::schedule::Binding;
use crate::layer2::diff::Interfaces;
use crate::layer2::frame::arp::Mac;

/// How many probes must go unanswered before a VIP counts as free.
const PROBE_COUNT: usize = 3;
/// How long to wait for a reply to an IP conflict probe before sending the next probe or declaring the VIP free.
const PROBE_WAIT: Duration = Duration::from_millis(50);
/// The delay before probing a VIP that a host uses again. With many such VIPs, it grows to [`MIN_REPROBE_SPACING`] per VIP.
const REPROBE_INTERVAL: Duration = Duration::from_secs(10);
const MIN_REPROBE_SPACING: Duration = Duration::from_millis(20);
/// The maximum number of probes in one step of the loop.
const MAX_PROBES_PER_STEP: usize = 256;

/// The result of probing a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No host uses the VIP.
    Free,
    /// Probing has not started or not finished.
    Unknown,
    /// The host with this MAC address uses the VIP.
    Taken(Mac),
    /// An unreachable member with this MAC address announces the VIP.
    Member(Mac),
}

/// The conflict probe state of each VIP.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probes {
    free: BTreeSet<IpAddr>,
    asked: BTreeMap<IpAddr, Probe>,
    /// The VIPs being checked for IP conflicts, ordered by when their next probe or result is due. Excludes VIPs with a probe still queued.
    order: BTreeSet<(Duration, IpAddr)>,
    /// The MAC addresses of unreachable members that claim a VIP.
    members: BTreeSet<Mac>,
}

#[derive(Clone, Debug)]
struct Probe {
    on: Interfaces,
    /// The interfaces on which the VIP's last IP conflict probe is still queued.
    unsent: BTreeSet<u32>,
    questions: usize,
    next: Duration,
    /// The host that answered for the VIP in the current series of IP conflict probes.
    heard: Option<Mac>,
    /// The host that answered for the VIP in the previous series of IP conflict probes.
    taken: Option<Mac>,
}

/// The IP conflict probes to send now, and the VIPs whose probe result changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DueProbes {
    /// The IP conflict probes to send, as pairs of VIP and interface index.
    pub ask: Vec<Binding>,
    /// The VIPs whose IP conflict probe result changed.
    pub decided: BTreeSet<IpAddr>,
}

impl Probes {
    /// The current probe result for a VIP.
    pub(crate) fn verdict(&self, address: IpAddr) -> Verdict {
        if self.free.contains(&address) {
            return Verdict::Free;
        }
        let taken = self.asked.get(&address).and_then(|a| a.taken);
        match taken {
            None => Verdict::Unknown,
            Some(mac) if self.members.contains(&mac) => Verdict::Member(mac),
            Some(mac) => Verdict::Taken(mac),
        }
    }

    /// Starts probing a VIP on these interfaces, unless it is already free or being probed.
    pub(crate) fn begin(&mut self, address: IpAddr, on: Interfaces, now: Duration) {
        if self.free.contains(&address) || self.asked.contains_key(&address) {
            return;
        }
        let asked = Probe {
            on,
            unsent: BTreeSet::new(),
            questions: 0,
            next: now,
            heard: None,
            taken: None,
        };
        self.put(address, asked);
    }

    /// Records that a non-member host claims the VIP.
    pub(crate) fn heard(&mut self, address: IpAddr, mac: Mac) {
        if let Some(asked) = self.asked.get_mut(&address) {
            asked.heard = Some(mac);
        }
    }

    /// Records that an unreachable member claims the VIP.
    pub(crate) fn record_member_claim(&mut self, address: IpAddr, mac: Mac) {
        self.members.insert(mac);
        self.heard(address, mac);
    }

    /// Yields a VIP to an unreachable member, and probes it again at `next`.
    pub(crate) fn yield_to(&mut self, mac: Mac, address: IpAddr, on: Interfaces, next: Duration) {
        self.forget(address);
        self.members.insert(mac);
        let asked = Probe {
            on,
            unsent: BTreeSet::new(),
            questions: 0,
            next,
            heard: None,
            taken: Some(mac),
        };
        self.put(address, asked);
    }

    /// Makes the next probe for a VIP due now, if `mac` was last found to have the VIP.
    pub(crate) fn hasten(&mut self, address: IpAddr, mac: Mac, now: Duration) {
        if let Some(asked) = self.asked.get_mut(&address)
            && asked.taken == Some(mac)
            && asked.questions == 0
        {
            self.order.remove(&(asked.next, address));
            self.order.insert((now, address));
            asked.next = now;
            asked.heard = None;
        }
    }

    /// The MAC addresses of unreachable members that claim a VIP.
    pub(crate) fn members(&self) -> impl Iterator<Item = Mac> + '_ {
        self.members.iter().copied()
    }

    /// Records that these MAC addresses belong to cluster nodes. Returns the VIPs whose IP conflict probes those nodes have answered.
    pub(crate) fn identified(&mut self, macs: &BTreeSet<Mac>) -> Vec<IpAddr> {
        let mut theirs = Vec::new();
        for (address, probe) in self.asked.iter().take_while(|_| !macs.is_empty()) {
            for mac in [probe.taken, probe.heard].into_iter().flatten() {
                if macs.contains(&mac) {
                    self.members.insert(mac);
                    theirs.push(*address);
                }
            }
        }
        theirs
    }

    /// Clears the conflicts with the reachable member at `mac`, and returns the affected VIPs.
    pub(crate) fn free_those_of(&mut self, mac: Mac) -> BTreeSet<IpAddr> {
        self.members.remove(&mac);
        let its = |a: &&Probe| a.taken == Some(mac) || a.heard == Some(mac);
        let its: BTreeSet<IpAddr> = self
            .asked
            .iter()
            .filter(|(_, a)| its(a))
            .map(|(address, _)| *address)
            .collect();
        its.iter().for_each(|address| self.mark_free(*address));
        its
    }

    /// Marks a VIP as free of conflicts, for example because a member already announces it.
    pub(crate) fn mark_free(&mut self, address: IpAddr) {
        self.forget(address);
        self.free.insert(address);
    }

    /// Whether any VIP still awaits its first probe result.
    pub(crate) fn is_pending(&self) -> bool {
        self.asked.values().any(|asked| asked.taken.is_none())
    }

    /// Whether the VIP is being probed.
    pub(crate) fn is_probing(&self, address: IpAddr) -> bool {
        self.asked.contains_key(&address)
    }

    /// Whether the VIP is being probed on this interface. On another interface, the same IP may belong to another network.
    pub(crate) fn is_probing_on(&self, (address, interface): Binding) -> bool {
        let asked = self.asked.get(&address);
        asked.is_some_and(|asked| asked.on.contains(&interface))
    }

    /// Whether the VIP's due IP conflict probe follows an earlier probe of the same series.
    pub(crate) fn is_repeat_probe(&self, address: IpAddr) -> bool {
        let asked = self.asked.get(&address);
        asked.is_some_and(|asked| asked.questions > 1)
    }

    /// Whether an ARP or NDP probe is still queued on this interface.
    pub(crate) fn is_unsent(&self, (address, interface): Binding) -> bool {
        let asked = self.asked.get(&address);
        asked.is_some_and(|asked| asked.unsent.contains(&interface))
    }

    /// Records that a VIP's conflict probe was sent on one interface. The reply timeout starts once it has been sent on all interfaces.
    pub(crate) fn sent(&mut self, (address, interface): Binding, now: Duration) {
        if let Some(asked) = self.asked.get_mut(&address)
            && asked.unsent.remove(&interface)
            && asked.unsent.is_empty()
        {
            asked.next = now + PROBE_WAIT;
            self.order.insert((asked.next, address));
        }
    }

    /// Stops waiting for an interface that has failed to send a VIP's conflict probe for seconds, if another interface has sent the probe.
    pub(crate) fn refused(&mut self, binding: Binding, now: Duration) {
        let asked = self.asked.get(&binding.0);
        if asked.is_some_and(|asked| asked.unsent.len() < asked.on.len()) {
            self.sent(binding, now);
        }
    }

    /// Forgets a VIP that no Service has any more.
    pub(crate) fn forget(&mut self, address: IpAddr) {
        self.free.remove(&address);
        if let Some(asked) = self.asked.remove(&address) {
            self.order.remove(&(asked.next, address));
        }
    }

    /// When the next conflict probe or probe result is due.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.order.first().map(|(at, _)| *at)
    }

    /// The IP conflict probes and probe results that are due. Any beyond `MAX_PROBES_PER_STEP` wait for the next call.
    pub(crate) fn due(&mut self, now: Duration) -> DueProbes {
        let mut due = DueProbes::default();
        while due.ask.len() < MAX_PROBES_PER_STEP && self.next().is_some_and(|at| at <= now) {
            let Some((_, address)) = self.order.pop_first() else {
                break;
            };
            let Some(mut asked) = self.asked.remove(&address) else {
                continue;
            };
            if asked.questions < PROBE_COUNT {
                due.ask.extend(asked.on.iter().map(|i| (address, *i)));
                asked.questions += 1;
                asked.unsent.clone_from(&asked.on);
                self.asked.insert(address, asked);
                continue;
            }
            if asked.heard != asked.taken || asked.heard.is_none() {
                due.decided.insert(address);
            }
            if asked.heard.is_none() {
                self.free.insert(address);
                continue;
            }
            asked.taken = asked.heard.take();
            asked.questions = 0;
            let many = u32::try_from(self.asked.len()).unwrap_or(u32::MAX);
            asked.next = now + REPROBE_INTERVAL.max(MIN_REPROBE_SPACING.saturating_mul(many));
            self.put(address, asked);
        }
        due
    }

    fn put(&mut self, address: IpAddr, asked: Probe) {
        self.order.insert((asked.next, address));
        self.asked.insert(address, asked);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use super::*;

    const A: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 200));
    const HOST: Mac = Mac([2, 0, 0, 0, 0, 9]);

    fn on(interfaces: &[u32]) -> Interfaces {
        Arc::new(interfaces.iter().copied().collect())
    }

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn asking() -> Probes {
        let mut probes = Probes::default();
        probes.begin(A, on(&[2, 3]), ms(1000));
        probes
    }

    /// Runs until this time, and returns when questions were sent and verdicts changed.
    fn run(probes: &mut Probes, until: Duration) -> Vec<(Duration, DueProbes)> {
        let mut steps = Vec::new();
        while let Some(at) = probes.next().filter(|at| *at <= until) {
            let due = probes.due(at);
            due.ask.iter().for_each(|binding| probes.sent(*binding, at));
            steps.push((at, due));
        }
        steps
    }

    #[test]
    fn an_address_that_nobody_answers_for_is_free_after_three_questions() {
        let mut probes = asking();
        assert_eq!(probes.verdict(A), Verdict::Unknown);
        assert!(probes.is_pending());
        let steps = run(&mut probes, ms(60_000));
        let bindings = vec![(A, 2), (A, 3)];
        let ask = |at| {
            (
                ms(at),
                DueProbes {
                    ask: bindings.clone(),
                    ..DueProbes::default()
                },
            )
        };
        let decided = DueProbes {
            decided: [A].into(),
            ..DueProbes::default()
        };
        assert_eq!(
            steps,
            [ask(1000), ask(1050), ask(1100), (ms(1150), decided)]
        );
        assert_eq!(probes.verdict(A), Verdict::Free);
        assert!(!probes.is_pending());
        probes.begin(A, on(&[2]), ms(5000));
        assert_eq!(probes.next(), None, "it is not asked for again");
        probes.forget(A);
        assert_eq!(probes.verdict(A), Verdict::Unknown);
    }

    #[test]
    fn a_host_keeps_its_address_until_it_is_gone() {
        let mut probes = asking();
        run(&mut probes, ms(1100));
        probes.heard(A, HOST);
        run(&mut probes, ms(1200));
        assert_eq!(probes.verdict(A), Verdict::Taken(HOST));
        run(&mut probes, ms(11_200));
        assert_eq!(
            probes.verdict(A),
            Verdict::Taken(HOST),
            "while it is asked again"
        );
        probes.heard(A, HOST);
        let steps = run(&mut probes, ms(11_500));
        assert!(
            steps.iter().all(|(_, due)| due.decided.is_empty()),
            "{steps:?}"
        );
        assert_eq!(probes.verdict(A), Verdict::Taken(HOST));
        let steps = run(&mut probes, ms(60_000));
        assert_eq!(steps.last().unwrap().1.decided, [A].into());
        assert_eq!(probes.verdict(A), Verdict::Free);
    }

    #[test]
    fn a_member_is_no_host_and_who_announces_an_address_frees_it() {
        let mut probes = asking();
        run(&mut probes, ms(1000));
        probes.heard(A, HOST);
        assert_eq!(probes.free_those_of(HOST), [A].into());
        assert_eq!(probes.verdict(A), Verdict::Free);
        let mut probes = asking();
        probes.heard(A, HOST);
        run(&mut probes, ms(1200));
        probes.mark_free(A);
        assert_eq!((probes.verdict(A), probes.next()), (Verdict::Free, None));
    }

    #[test]
    fn the_time_for_an_answer_begins_when_the_question_has_left_on_every_interface() {
        let mut probes = asking();
        for second in [9, 19, 29] {
            assert_eq!(probes.due(ms(1000 * second)).ask, [(A, 2), (A, 3)]);
            assert_eq!(probes.is_repeat_probe(A), second > 9);
            probes.sent((A, 2), ms(1000 * second));
            assert!(probes.is_unsent((A, 3)) && !probes.is_unsent((A, 2)));
            assert_eq!(probes.next(), None);
            probes.sent((A, 3), ms(1000 * second + 5000));
            assert_eq!(probes.next(), Some(ms(1000 * second + 5050)));
        }
        assert_eq!(probes.verdict(A), Verdict::Unknown);
        probes.heard(A, HOST);
        run(&mut probes, ms(34_050));
        assert_eq!(probes.verdict(A), Verdict::Taken(HOST));
    }

    #[test]
    fn an_interface_that_sends_nothing_is_passed_over_only_if_another_one_has_asked() {
        let mut probes = asking();
        probes.due(ms(1000));
        probes.refused((A, 2), ms(4000));
        probes.refused((A, 3), ms(4000));
        assert_eq!(probes.next(), None);
        probes.sent((A, 2), ms(5000));
        probes.refused((A, 3), ms(5010));
        assert_eq!(probes.next(), Some(ms(5060)));
    }

    #[test]
    fn many_addresses_are_asked_for_in_several_steps() {
        let mut probes = Probes::default();
        for n in 0..1000_u32 {
            probes.begin(Ipv4Addr::from(n).into(), on(&[2]), ms(0));
        }
        let steps = run(&mut probes, ms(300));
        assert_eq!(steps[0].1.ask.len(), MAX_PROBES_PER_STEP);
        assert!((0..1000_u32).all(|n| probes.verdict(Ipv4Addr::from(n).into()) == Verdict::Free));
    }
}
