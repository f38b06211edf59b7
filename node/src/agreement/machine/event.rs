//! The inputs and outputs of the agreement state machine, which connect it to the network, the disk and the allocator.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_controller::assignment::Assignments;

use crate::agreement::manifests::ManifestMessage;
use crate::agreement::table::{Ballot, Name, Saved, Table};

/// This node's view of the membership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct View {
    /// The member elected to assign IPs: the first by name that is alive and has learnt each VIP's owner. `None` until this node has learnt
    /// the owners too.
    pub placer: Option<Name>,
    /// The number of known nodes (Node objects or the static list), including this one and dead ones.
    pub known: usize,
    /// The known nodes that are alive. Including this node is optional.
    pub live: BTreeSet<Name>,
}

/// An input to the agreement state machine.
#[derive(Debug, Clone)]
pub enum Event {
    /// The membership view changed.
    View(View),
    /// A message arrived from an authenticated member.
    Received {
        /// The sending member.
        from: Name,
        /// The encoded message.
        bytes: Vec<u8>,
    },
    /// The IP assignments that this node's allocator computed from the base table in [`Action::Lead`], to be proposed to the other members.
    Wanted {
        /// The Paxos ballot from `Action::Lead`. Results for an older ballot are ignored.
        ballot: Ballot,
        /// The IP assignments to propose.
        assignments: Assignments,
    },
    /// The last [`Action::Persist`] is on disk.
    Persisted,
    /// The last [`Action::Persist`] failed. It is retried, and this member does not lead until it can write.
    PersistFailed,
    /// A timer tick, sent every 50 to 100 ms.
    Tick,
}

/// An output of the agreement state machine. The caller must perform the actions in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send a message to a member. Delivery need not be reliable.
    Send {
        /// The destination member.
        to: Name,
        /// The encoded message, of at most [`crate::agreement::message::MAX_MESSAGE_BYTES`] bytes.
        bytes: Vec<u8>,
    },
    /// Write the state to disk, then report [`Event::Persisted`] or [`Event::PersistFailed`]. Only one write at a time; other events may
    /// come first.
    Persist(Arc<Saved>),
    /// Apply a newly agreed assignment table.
    Agreed(Arc<Table>),
    /// This node is now the Paxos leader. The caller must restart the IP allocator from the assignment table `base`, and send each new
    /// result as [`Event::Wanted`], until another [`Action::Lead`] or [`Action::Follow`].
    Lead {
        /// The Paxos ballot to pass back in [`Event::Wanted`].
        ballot: Ballot,
        /// The assignment table to continue from.
        base: Arc<Table>,
    },
    /// This node is no longer the leader, and must stop assigning IPs.
    Follow,
    /// The disk write for the last [`Action::Persist`] has timed out. The disk counts as failed until the write finishes.
    Stalled,
    /// A member named a Paxos round that no honest member can have reached. Its message is ignored.
    Leapt {
        /// The member that sent the Paxos round.
        from: Name,
        /// The implausibly high Paxos round.
        round: u64,
    },
    /// A member reported IPs that are in use on the network.
    Found {
        /// The reporting member.
        from: Name,
        /// The IPs in use, encoded as in [`crate::agreement::message::Message::Found`].
        text: String,
    },
    /// A member sent a manifest comparison message.
    Manifests {
        /// The sending member.
        from: Name,
        /// The manifest comparison message: digests, a request for an object list, or the list itself.
        message: ManifestMessage,
    },
    /// A message or an assignment table was invalid; for the log.
    Refused {
        /// The member that the invalid data came from.
        from: Name,
        /// The reason for the rejection.
        why: String,
    },
}
