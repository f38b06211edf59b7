//! The timers of the ownership protocol, all scaled by one factor.
//!
//! The values are those of the simulated protocol. They depend on each other: an indirect probe must finish, and a node must notice its own
//! pause, before that node is declared dead. So slow machines get one factor instead of one setting per timer.

use std::time::Duration;

/// The ownership protocol's timers. [`Timers::default`] has the values tested in simulation; [`Timers::scaled`] stretches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// Silence after which a member is pinged and other members are asked to ping it too.
    pub suspect: Duration,
    /// Silence after which a member is declared dead, if others confirm.
    pub declare: Duration,
    /// Silence after which a member is declared dead, if too few other members confirm the failure.
    pub declare_unanswered: Duration,
    /// How long a node that pings a silent member on another's behalf waits before it reports no reply.
    pub verdict: Duration,
    /// Interval between retransmissions of an unacknowledged VIP assignment.
    pub grant_resend: Duration,
    /// How much longer each member, in name order, waits than the previous one before choosing a VIP's owner.
    pub rank_delay: Duration,
    /// Interval between transfers of the full ownership table to the same peer.
    pub transfer_gap: Duration,
    /// If the main loop does not run for this long, the process counts as paused, and answers no ARP or NDP until it has read its queued
    /// messages. After a pause longer than this times its liveness timeout multiplier, the node rejoins the cluster.
    pub late: Duration,
    /// How long an ineligible owner keeps answering for a VIP after another node has named its successor.
    pub tail: Duration,
    /// How long an ineligible owner keeps answering for a VIP while it has no successor.
    pub grace: Duration,
    /// How long a node keeps its VIPs after its agent stops cleanly.
    pub hold: Duration,
    /// How long a node keeps its VIPs after its agent's port closes without a clean stop.
    pub crash_hold: Duration,
    /// For this long after a node that was declared dead returns, its reports that other nodes are dead are ignored.
    pub rumour: Duration,
    /// A node that gets no packet for this long concludes that it cannot receive. Shorter than `declare`, so that it declares nobody dead.
    pub receive_failure: Duration,
    /// A node that is still being declared dead this long after reporting that it is alive concludes that it cannot send.
    pub send_failure: Duration,
    /// If no message has declared this node dead for this long, it assumes that no other node considers it dead.
    pub silence: Duration,
    /// How long a starting node waits to learn the VIP owners if all known nodes respond and are starting too.
    pub settle_all: Duration,
    /// How long a starting node waits to learn the VIP owners if a majority of the known nodes respond and are starting too.
    pub settle_majority: Duration,
    /// How long a starting node waits to learn the VIP owners if no majority of the known nodes responds.
    pub settle_alone: Duration,
    /// Extra time that a node waits to learn the VIP owners after a process pause, so that nodes that were not paused go first.
    pub settle_paused: Duration,
    /// A VIP that was never claimed, or that nobody could take, gets no owner for this long while a live member is still joining.
    pub boot_wait: Duration,
    /// How long a new or previously unplaceable VIP waits for all members to become eligible before it gets an owner.
    pub gather: Duration,
    /// If all nodes were draining, VIPs move this long after the first node stops draining. The delay lets the other nodes recover too:
    /// each health-checks an external proxy, such as kube-proxy, only once a second.
    pub rally: Duration,
    /// How long a node that a VIP's advertisements prefer must be available before the VIP moves to that node.
    pub prefer: Duration,
    /// The minimum time between two rebalancing moves.
    pub balance: Duration,
    /// Ownership claims for VIPs that this node does not know are forgotten after this time.
    pub forget: Duration,
    /// Two main loop stalls within this time lengthen this node's timers. The timers return to normal after this time without stalls.
    pub calm: Duration,
}

impl Default for Timers {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            heartbeat: ms(100),
            suspect: ms(250),
            declare: ms(500),
            declare_unanswered: ms(700),
            verdict: ms(200),
            grant_resend: ms(40),
            rank_delay: ms(150),
            transfer_gap: ms(150),
            late: ms(350),
            tail: ms(300),
            grace: ms(1000),
            hold: ms(10_000),
            crash_hold: ms(2000),
            rumour: ms(1000),
            receive_failure: ms(450),
            send_failure: ms(300),
            silence: ms(3000),
            settle_all: ms(300),
            settle_majority: ms(1000),
            settle_alone: ms(2000),
            settle_paused: ms(300),
            boot_wait: ms(500),
            gather: ms(300),
            rally: ms(1500),
            prefer: ms(10_000),
            balance: ms(100),
            forget: ms(60_000),
            calm: ms(60_000),
        }
    }
}

impl Timers {
    /// How long a peer is Suspect before it is Down: 5 s by default. A method, because a new field would break the public API.
    pub(crate) fn down(&self) -> Duration {
        self.grace * 5
    }

    /// All timers times `factor` (1.0: as simulated). All nodes of a cluster need the same factor. A factor that is not a
    /// positive number counts as 1.
    ///
    /// A factor below 1 shortens only failure detection. Restarts, handovers and starts take as long as ever, and so do the timers that
    /// wait for them.
    #[must_use]
    pub fn scaled(&self, factor: f64) -> Self {
        let factor = if factor.is_finite() && factor > 0.0 {
            factor.clamp(0.01, 1000.0)
        } else {
            1.0
        };
        let by = |d: Duration| d.mul_f64(factor);
        let no_less = |d: Duration| d.mul_f64(factor.max(1.0));
        Self {
            heartbeat: by(self.heartbeat),
            suspect: by(self.suspect),
            declare: by(self.declare),
            declare_unanswered: by(self.declare_unanswered),
            verdict: by(self.verdict),
            grant_resend: by(self.grant_resend),
            rank_delay: by(self.rank_delay),
            transfer_gap: by(self.transfer_gap),
            late: by(self.late),
            receive_failure: by(self.receive_failure),
            tail: no_less(self.tail),
            grace: no_less(self.grace),
            hold: no_less(self.hold),
            crash_hold: no_less(self.crash_hold),
            rumour: no_less(self.rumour),
            send_failure: no_less(self.send_failure),
            silence: no_less(self.silence),
            settle_all: no_less(self.settle_all),
            settle_majority: no_less(self.settle_majority),
            settle_alone: no_less(self.settle_alone),
            settle_paused: no_less(self.settle_paused),
            boot_wait: no_less(self.boot_wait),
            gather: no_less(self.gather),
            rally: no_less(self.rally),
            prefer: no_less(self.prefer),
            balance: no_less(self.balance),
            forget: no_less(self.forget),
            calm: no_less(self.calm),
        }
    }
}
