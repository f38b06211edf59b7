//! When announcements are due. Pure.
//!
//! Announcing a VIP starts with a burst. The first rounds come close together, because every lost frame prolongs an outage; the rest
//! follow MetalLB (every 1.1 s for 5 s). After that it is one round a minute, because switches and neighbour tables forget.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::internal::ip_bits;

/// The times of a VIP's first announcements, in milliseconds after its burst starts.
const FIRST_ROUNDS_MS: [u64; 3] = [0, 100, 500];
/// The maximum number of announcement rounds in one step of the loop: a heartbeat must not wait for the frames of ten thousand VIPs.
const MAX_ROUNDS_PER_STEP: usize = 256;

/// One in this many periodic announcements is a [`Round::Check`], so that a conflict is seen again before its five-minute expiry.
const ROUNDS_PER_CHECK: u32 = 4;

/// Periodic announcements are due at multiples of this interval, so a node with thousands of VIPs handles many in one wakeup.
const REFRESH_SLOT: Duration = Duration::from_secs(1);

/// How often a VIP's gratuitous ARP or unsolicited neighbour advertisement is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The number of announcements in the burst that follows a VIP takeover, at least 1.
    pub repeat: u32,
    /// The time between announcements in the initial burst. The first three follow each other faster.
    pub interval: Duration,
    /// The time between periodic announcements after the initial burst. Zero disables them.
    pub refresh: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            repeat: 7,
            interval: Duration::from_millis(1100),
            refresh: Duration::from_secs(60),
        }
    }
}

impl Pace {
    /// The delay from the start of an announcement burst to `round`. `None` if the burst has no such round.
    fn at(&self, round: u32) -> Option<Duration> {
        let first = FIRST_ROUNDS_MS.map(Duration::from_millis);
        let [.., last] = first;
        let later =
            || last + self.interval * (round + 1).saturating_sub(FIRST_ROUNDS_MS.len() as u32);
        let at = first.get(round as usize).copied().unwrap_or_else(later);
        (round < self.repeat).then_some(at)
    }

    /// The delay from a VIP's initial burst of gratuitous ARP or NDP to its first periodic repeat. Varies by VIP, to spread the repeats.
    fn first_refresh(&self, (address, _): Binding) -> Duration {
        // Multiplying by about the golden ratio (0.617) spreads the announcement times of consecutive VIPs evenly over the interval.
        let permille = ip_bits(address) % 1000 * 617 % 1000;
        self.refresh / 2 + self.refresh / 1000 * permille as u32
    }
}

/// Why a VIP's announcement is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// The first announcement, which tells neighbours the VIP's new location.
    First,
    /// A repeat, in case neighbours missed the first announcement.
    Burst,
    /// A periodic repeat that keeps neighbour caches from expiring.
    Refresh,
    /// A periodic announcement that also probes whether another host has silently taken the VIP.
    Check,
}

/// An IP and an interface index.
pub(crate) type Binding = (IpAddr, u32);

/// The announcement schedule of every VIP, indexed by due time because the main loop polls it at each step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedule {
    pace: Pace,
    plans: BTreeMap<Binding, Plan>,
    /// Each pair of VIP and interface, ordered by the time of its next announcement.
    order: BTreeSet<(Duration, Binding)>,
}

#[derive(Clone, Copy, Debug)]
struct Plan {
    begun: Duration,
    /// How many announcements of the initial burst are done.
    done: u32,
    /// How many periodic announcements have followed the initial burst.
    refreshed: u32,
    next: Duration,
}

impl Plan {
    /// Schedules a VIP's next announcement after the one sent at `now`. Missed announcements are skipped.
    fn after(mut self, now: Duration, pace: &Pace, binding: Binding) -> Self {
        let at = |round| pace.at(round).map(|after| self.begun + after);
        let was_burst = at(self.done).is_some();
        while at(self.done).is_some_and(|at| at <= now) {
            self.done += 1;
        }
        self.next = match at(self.done) {
            Some(next) => next,
            None if pace.refresh.is_zero() => Duration::MAX,
            None if was_burst => slot(now + pace.first_refresh(binding)),
            // Round to the nearest `REFRESH_SLOT`: an announcement is always a little late, and rounding up would add a whole slot.
            None => slot(now + pace.refresh - REFRESH_SLOT.min(pace.refresh) / 2),
        };
        self.refreshed = self.refreshed.wrapping_add(u32::from(!was_burst));
        self
    }
}

/// Rounds `at` up to a multiple of `REFRESH_SLOT`.
fn slot(at: Duration) -> Duration {
    let slots = at.as_millis().div_ceil(REFRESH_SLOT.as_millis());
    REFRESH_SLOT * u32::try_from(slots).unwrap_or(u32::MAX)
}

impl Schedule {
    pub(crate) fn new(pace: Pace) -> Self {
        Self {
            pace,
            ..Self::default()
        }
    }

    /// Starts or restarts a VIP's announcement burst on an interface. The first announcement is due at once.
    pub(crate) fn start(&mut self, binding: Binding, now: Duration) {
        self.stop(binding);
        let plan = Plan {
            begun: now,
            done: 0,
            refreshed: 0,
            next: now,
        };
        self.plans.insert(binding, plan);
        self.order.insert((now, binding));
    }

    pub(crate) fn stop(&mut self, binding: Binding) {
        if let Some(plan) = self.plans.remove(&binding) {
            self.order.remove(&(plan.next, binding));
        }
    }

    /// When the next announcement is due.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.order.first().map(|(at, _)| *at)
    }

    /// The announcement rounds that are due, oldest first. Any beyond `MAX_ROUNDS_PER_STEP` wait for the next call.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<(Binding, Round)> {
        let mut due = Vec::new();
        while due.len() < MAX_ROUNDS_PER_STEP && self.next().is_some_and(|at| at <= now) {
            let Some((_, binding)) = self.order.pop_first() else {
                break;
            };
            if let Some(plan) = self.plans.get_mut(&binding) {
                let round = match self.pace.at(plan.done) {
                    Some(_) if plan.done == 0 => Round::First,
                    Some(_) => Round::Burst,
                    None if plan.refreshed.is_multiple_of(ROUNDS_PER_CHECK) => Round::Check,
                    None => Round::Refresh,
                };
                due.push((binding, round));
                *plan = plan.after(now, &self.pace, binding);
                self.order.insert((plan.next, binding));
            }
        }
        due
    }
}
