//! When this node sends its whole table of members and VIP claims to one member. See rule 23 in docs/design/protocol.md.

use std::time::Duration;

use ferrolb_api::Backoff;

#[derive(Clone, Debug, Default)]
pub(crate) struct AntiEntropy {
    /// How many consecutive heartbeats from the node had membership or VIP ownership digests that differ from this node's.
    mismatches: u8,
    /// How many full ownership tables were sent since the member's digests last matched this node's.
    transfers: u32,
    next_transfer: Duration,
}

impl AntiEntropy {
    /// Records whether a heartbeat had this node's digests. Returns true if both nodes must exchange ownership tables now. Exchanges back
    /// off, because nodes with different lists never agree.
    pub(crate) fn compare(&mut self, same: bool, now: Duration, gap: Duration) -> bool {
        if same {
            self.mismatches = 0;
            self.transfers = 0;
            return false;
        }
        self.mismatches = self.mismatches.saturating_add(1);
        let is_due = self.mismatches >= 2 && self.next_transfer <= now;
        if is_due {
            self.transfers = self.transfers.saturating_add(1);
            self.next_transfer = now + Backoff::new(gap, gap * 16).after(self.transfers, 0);
        }
        is_due
    }

    /// Whether to answer the member's request for the ownership table now. The member gets at most one table per `gap`.
    pub(crate) fn grant_request(&mut self, now: Duration, gap: Duration) -> bool {
        let is_due = self.next_transfer <= now;
        if is_due {
            // Allow the next ownership table transfer after half of `gap`: requests come `gap` apart, and jitter makes some of them early.
            self.next_transfer = now + gap / 2;
        }
        is_due
    }

    pub(crate) fn forget_mismatches(&mut self) {
        self.mismatches = 0;
    }
}
