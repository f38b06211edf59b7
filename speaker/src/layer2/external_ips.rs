//! Yields an externalIP to any other host that answers ARP or NDP for it. Pure.
//!
//! No pool reserves an externalIP, so it is never defended. The other host may be a member's kernel: keepalived has put the IP on an
//! interface there, or kube-proxy still runs. A single frame may also come from the previous or the next announcer. So the IP is probed
//! repeatedly, for as long as a host answers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use ferrolb_api::ownership::Owner;

use super::apply::schedule::Binding;

/// The delay from another host's claim to an externalIP to the first probe. A handover is over by then.
const DELAY_AFTER_CLAIM: Duration = Duration::from_millis(500);
/// The delay from taking over an externalIP to the first conflict probe. By then, the IP has expired from the interface on which a stopped
/// agent may have left it.
const DELAY_AFTER_TAKEOVER: Duration = Duration::from_secs(2);
/// How long after another host answers ARP or NDP for an externalIP that IP is probed again.
const REPROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a probe waits for a reply.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// After this many unanswered probes, the externalIP counts as free.
const MAX_UNANSWERED_PROBES: u8 = 3;
/// With an ARP rate limit, at most one in this many frames is a probe. Probes are sent before replies, which must not starve.
const MIN_FRAMES_PER_PROBE: u32 = 3;

/// The externalIPs that are being probed.
#[derive(Debug, Default)]
pub(super) struct ExternalIpChecks {
    checks: BTreeMap<IpAddr, Check>,
    findings: BTreeMap<IpAddr, Option<Owner>>,
    /// The minimum time between two probes.
    spacing: Duration,
    /// When the next probe may be sent.
    not_before: Duration,
}

#[derive(Debug)]
struct Check {
    interface: u32,
    next: Duration,
    unanswered: u8,
}

impl ExternalIpChecks {
    /// Creates the externalIP checks. `arp_limit` is the maximum number of ARP frames per second.
    pub(super) fn new(arp_limit: Option<NonZeroU32>) -> Self {
        let spacing =
            |limit: NonZeroU32| Duration::from_secs(1) * MIN_FRAMES_PER_PROBE / limit.get();
        Self {
            spacing: arp_limit.map_or(Duration::ZERO, spacing),
            ..Self::default()
        }
    }

    /// Records that `by`, which is not the elected announcer, sent ARP or NDP for an externalIP. If this node is the announcer (`is_ours`),
    /// only a reply to its own probe counts.
    pub(super) fn claimed(&mut self, binding: Binding, by: Owner, is_ours: bool, now: Duration) {
        let check = self.begin(binding, now + DELAY_AFTER_CLAIM);
        let is_answer = std::mem::take(&mut check.unanswered) > 0;
        if is_answer {
            check.next = now + REPROBE_INTERVAL;
        }
        if is_answer || !is_ours {
            self.findings.insert(binding.0, Some(by));
        }
    }

    /// Schedules a probe when this node starts announcing an externalIP, because the previous announcer may now have the IP on an
    /// interface.
    pub(super) fn taken_over(&mut self, binding: Binding, now: Duration) {
        self.begin(binding, now + DELAY_AFTER_TAKEOVER);
    }

    fn begin(&mut self, (address, interface): Binding, next: Duration) -> &mut Check {
        self.checks.entry(address).or_insert(Check {
            interface,
            next,
            unanswered: 0,
        })
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.checks.contains_key(&address)
    }

    /// The probes that are due. Stops checking IPs that are no longer externalIPs.
    pub(super) fn due(
        &mut self,
        now: Duration,
        is_external: impl Fn(IpAddr) -> bool,
    ) -> Vec<Binding> {
        let mut questions = Vec::new();
        self.checks.retain(|&address, check| {
            if check.next > now {
                return true;
            }
            if check.unanswered == MAX_UNANSWERED_PROBES || !is_external(address) {
                self.findings.insert(address, None);
                return false;
            }
            if now < self.not_before {
                check.next = self.not_before;
                return true;
            }
            self.not_before = now + self.spacing;
            check.unanswered += 1;
            check.next = now + PROBE_TIMEOUT;
            questions.push((address, check.interface));
            true
        });
        questions
    }

    /// When [`ExternalIpChecks::due`] has work to do.
    pub(super) fn next(&self) -> Option<Duration> {
        self.checks.values().map(|check| check.next).min()
    }

    /// Takes the findings since the last call: the other host that answers for each externalIP, or `None` if no host does.
    pub(super) fn take_findings(&mut self) -> BTreeMap<IpAddr, Option<Owner>> {
        std::mem::take(&mut self.findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 50));

    /// When the findings change after a frame at 0 s, if the station answers questions until this second.
    fn findings(is_ours: bool, answers_until: u64) -> Vec<(u128, bool)> {
        let (mut checks, by) = (ExternalIpChecks::default(), Owner::Node("b".to_owned()));
        checks.claimed((ADDRESS, 2), by.clone(), is_ours, Duration::ZERO);
        let (mut all, mut now) = (Vec::new(), Some(Duration::ZERO));
        while let Some(at) = now {
            for question in checks.due(at, |_| true) {
                if at.as_secs() < answers_until {
                    checks.claimed(question, by.clone(), is_ours, at);
                }
            }
            let found = checks.take_findings().into_values();
            all.extend(found.map(|owner| (at.as_millis(), owner.is_some())));
            now = checks.next();
        }
        all.dedup_by_key(|(_, is_taken)| *is_taken);
        all
    }

    #[test]
    fn a_late_frame_of_the_previous_announcer_costs_the_next_one_nothing() {
        assert_eq!(findings(true, 0), [(1250, false)]);
        assert_eq!(findings(false, 0), [(0, true), (1250, false)]);
    }

    #[test]
    fn questions_take_a_third_of_a_limit_for_arp() {
        let mut checks = ExternalIpChecks::new(NonZeroU32::new(15));
        for last in 1..=10 {
            checks.taken_over(([192, 0, 2, last].into(), 2), Duration::ZERO);
        }
        let mut times = Vec::new();
        while let Some(at) = checks.next() {
            times.extend(checks.due(at, |_| true).iter().map(|_| at.as_millis()));
        }
        assert_eq!(times.len(), 30);
        assert!(times.is_sorted_by(|a, b| a + 200 <= *b), "{times:?}");
    }

    #[test]
    fn an_address_is_left_to_a_station_for_as_long_as_that_answers() {
        assert_eq!(findings(true, 25), [(500, true), (31_250, false)]);
        assert_eq!(findings(false, 25), [(0, true), (31_250, false)]);
    }
}
