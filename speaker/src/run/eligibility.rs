//! Decides when this node's list of announceable VIPs is passed to the ownership protocol.
//!
//! Eligibility is withheld until the proxy's first sync is complete and every VIP has been probed. Otherwise a restarted node would appear
//! ineligible for the VIPs that it announced.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::delta;

use crate::layer2::hello::link_state::Steering;
use crate::ownership::Event;
use crate::ownership::machine::Moved;
use crate::stale::Dirty;

/// How long a starting node waits for conflict probes before it proceeds with the results so far.
const STARTUP_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The IPs that this node's proxy has programmed.
#[derive(Debug, Default)]
struct Programmed {
    addresses: BTreeSet<IpAddr>,
    /// The proxy has finished its first sync of the kernel's rules.
    complete: bool,
}

/// Withholds the list of VIPs that this node may announce until it is complete, and passes on only changes afterwards.
#[derive(Debug, Default)]
pub(super) struct EligibilityGate {
    /// The VIPs that ferrolb's proxy has programmed. `None` if that proxy does not run on this node.
    programmed: Option<Programmed>,
    /// When eligibility is reported even if IP conflict probes are still running.
    deadline: Option<Duration>,
    open: bool,
}

impl EligibilityGate {
    /// Applies changes to the proxy's programmed IPs, and marks the affected VIPs as dirty.
    pub(super) fn set_programmed(&mut self, told: &delta::Receiver<IpAddr, ()>, dirty: &mut Dirty) {
        let (changes, complete) = told.take_all();
        let programmed = self.programmed.get_or_insert_default();
        for (address, is) in changes {
            let changed = match is {
                Some(()) => programmed.addresses.insert(address),
                None => programmed.addresses.remove(&address),
            };
            dirty.add(changed.then_some(address));
        }
        if !std::mem::replace(&mut programmed.complete, complete) && complete {
            dirty.add_all();
        }
    }

    /// Whether ferrolb's proxy runs on this node and has not finished its first sync.
    pub(super) fn is_proxy_starting(&self) -> bool {
        self.programmed.as_ref().is_some_and(|p| !p.complete)
    }

    /// Whether this node accepts packets sent by direct forwarding.
    pub(super) fn steering(&self, can_steer: bool) -> Steering {
        if !can_steer {
            Steering::Unsupported
        } else if self.is_proxy_starting() {
            Steering::Starting
        } else {
            Steering::Ready
        }
    }

    /// The VIPs that the proxy has programmed; empty until its first sync ends. `None`: ferrolb's proxy does not run on this node.
    pub(super) fn programmed(&self) -> Option<&BTreeSet<IpAddr>> {
        static NONE: BTreeSet<IpAddr> = BTreeSet::new();
        self.programmed
            .as_ref()
            .map(|p| if p.complete { &p.addresses } else { &NONE })
    }

    /// The event, if any, that updates the VIP ownership protocol on which VIPs this node may announce. `all` gives the full list.
    pub(super) fn pass(
        &mut self,
        moved: Moved,
        all: impl FnOnce() -> BTreeSet<IpAddr>,
        is_probing: impl FnOnce() -> bool,
        undecided: &Dirty,
        now: Duration,
    ) -> Option<Event> {
        let unprogrammed = self.is_proxy_starting();
        let in_time = now < *self.deadline.get_or_insert(now + STARTUP_PROBE_TIMEOUT);
        let waits = in_time && is_probing() || !undecided.is_empty();
        if unprogrammed || !self.open && waits {
            self.open = false;
            None
        } else if std::mem::replace(&mut self.open, true) {
            (!moved.is_empty()).then_some(Event::EligibleMoved(moved))
        } else {
            Some(Event::Eligible(all()))
        }
    }
}
