//! When the silence of one member becomes suspicion, and suspicion becomes death. See rule 7 in docs/design/protocol.md.
//!
//! Rendezvous hashing in `table` decides who watches whom; the state machine sends the pings. One lost path must not kill a member: it is
//! declared dead only if other nodes that pinged it agree.

use std::net::IpAddr;
use std::time::Duration;

use crate::ownership::message::NodeName;
use crate::ownership::timers::Timers;

/// The failure detector's next action for a silent member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Take no action on the monitored node until this time.
    Wait(Duration),
    /// Ping the member, and ask other members to ping it too.
    Suspect,
    /// Let the silent node keep its VIPs: only its agent is late, and its kernel still answers pings.
    Hold,
    /// Declare the member dead.
    Declare,
}

/// The failure detector's state for one member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watch {
    /// The member sends heartbeats to this node, or should.
    active: bool,
    /// The nodes that monitor the member, as named in its last heartbeat.
    watchers: Vec<NodeName>,
    /// When the member last showed that it is alive, or when this node began to watch it.
    silent_from: Duration,
    suspicion: Option<Suspicion>,
    /// The member is not declared dead before this time.
    spared_until: Duration,
    /// The VIP that is probed on the LAN while the member is suspected.
    lan_target: Option<IpAddr>,
    next_lan_probe: Duration,
    /// When to next ping the member's kernel, while its agent is away or its heartbeat is overdue.
    next_kernel_ping: Duration,
}

/// The other members that were asked to ping a silent member.
#[derive(Clone, Debug)]
struct Suspicion {
    /// The members that were asked to ping the silent member and have not reported yet.
    pending: Vec<NodeName>,
    asked: usize,
    /// How many other members pinged the silent member and got no reply.
    confirmations: usize,
    has_kernel_answered: bool,
}

impl Watch {
    pub(crate) fn is_active(&self) -> bool {
        self.active
    }

    /// Starts monitoring the member, counting silence from `from`. Returns false, and changes nothing, if it is already monitored.
    pub(crate) fn start(&mut self, from: Duration) -> bool {
        let is_new = !std::mem::replace(&mut self.active, true);
        if is_new {
            self.reset(from);
        }
        is_new
    }

    pub(crate) fn stop(&mut self) {
        self.active = false;
        self.suspicion = None;
    }

    /// Records the nodes that monitor the member, as named in its heartbeat.
    pub(crate) fn set_watchers(&mut self, watchers: Vec<NodeName>, includes_me: bool) {
        self.watchers = watchers;
        self.active = includes_me;
    }

    pub(crate) fn has_watcher(&self, node: &NodeName) -> bool {
        self.watchers.contains(node)
    }

    /// Stops suspecting the member, and counts its silence from `from`.
    pub(crate) fn reset(&mut self, from: Duration) {
        self.silent_from = from;
        self.suspicion = None;
    }

    /// Restarts the member's silence timer without ending a suspicion.
    pub(crate) fn count_silence_from(&mut self, from: Duration) {
        self.silent_from = from;
    }

    /// Prevents the member from being declared dead before `until`.
    pub(crate) fn defer_death(&mut self, until: Duration) {
        self.spared_until = until;
    }

    /// The next action for the member, given how long it has been silent. Timeouts scale by `multiplier`. `None` if it is not monitored.
    pub(crate) fn judge(&self, timers: &Timers, multiplier: u32, now: Duration) -> Option<Verdict> {
        if !self.active {
            return None;
        }
        let after = |silence: Duration| self.silent_from + silence * multiplier;
        let (at, verdict) = match &self.suspicion {
            None => (after(timers.suspect), Verdict::Suspect),
            Some(s) => {
                let silence = if s.confirmations >= s.asked.min(2) {
                    timers.declare
                } else {
                    timers.declare_unanswered
                };
                let verdict = if s.has_kernel_answered {
                    Verdict::Hold
                } else {
                    Verdict::Declare
                };
                (after(silence).max(self.spared_until), verdict)
            }
        };
        Some(if now >= at {
            verdict
        } else {
            Verdict::Wait(at)
        })
    }

    pub(crate) fn suspect(&mut self, helpers: Vec<NodeName>) {
        self.suspicion = Some(Suspicion {
            asked: helpers.len(),
            pending: helpers,
            confirmations: 0,
            has_kernel_answered: false,
        });
    }

    pub(crate) fn kernel_answered(&mut self) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.has_kernel_answered = true;
        }
    }

    pub(crate) fn is_suspected(&self) -> bool {
        self.suspicion.is_some()
    }

    /// Records whether `helper` reached the suspected member. Returns false if no report from `helper` was pending.
    pub(crate) fn count_answer(&mut self, helper: &NodeName, heard: bool) -> bool {
        let Some(s) = &mut self.suspicion else {
            return false;
        };
        let Some(at) = s.pending.iter().position(|p| p == helper) else {
            return false;
        };
        s.pending.swap_remove(at);
        s.confirmations += usize::from(!heard);
        true
    }

    pub(crate) fn has_silent_helper(&self) -> bool {
        self.suspicion
            .as_ref()
            .is_some_and(|s| !s.pending.is_empty())
    }

    pub(crate) fn lan_target(&self) -> Option<IpAddr> {
        self.lan_target
    }

    pub(crate) fn set_lan_target(&mut self, addr: Option<IpAddr>) {
        self.lan_target = addr;
    }

    pub(crate) fn is_lan_probe_due(&self, now: Duration) -> bool {
        self.is_suspected() && self.next_lan_probe <= now
    }

    /// Returns the VIP to probe now, and schedules the next LAN probe for `next`.
    pub(crate) fn probe_on_lan(&mut self, next: Duration) -> Option<IpAddr> {
        self.next_lan_probe = next;
        self.lan_target
    }

    /// Starts pinging the member's kernel, because its agent is away.
    pub(crate) fn begin_hold(&mut self, now: Duration) {
        self.reset(now);
        self.next_kernel_ping = now;
    }

    pub(crate) fn kernel_ping_due(&self) -> Option<Duration> {
        self.active.then_some(self.next_kernel_ping)
    }

    /// Whether to ping the member's kernel now. If so, the next ping is due after `every`.
    pub(crate) fn ping_kernel(&mut self, now: Duration, every: Duration) -> bool {
        let is_due = self.kernel_ping_due().is_some_and(|at| at <= now);
        if is_due {
            self.next_kernel_ping = now + every;
        }
        is_due
    }
}
