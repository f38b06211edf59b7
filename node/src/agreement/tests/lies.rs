//! How a member that has the right key can try to stop allocation.

use std::sync::Arc;

use super::rng::Rng;
use crate::agreement::message::{Message, PART_BYTES, Status, parts};
use crate::agreement::table::{Ballot, MAX_ROUND, Name, Version};

/// The kind of lies that a member tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lies {
    /// Only rounds that jump.
    Jumps,
    /// Also plausible rounds, tables and failures.
    Anything,
}

/// A Byzantine member.
pub(super) struct Liar {
    name: Name,
    lies: Lies,
    /// Its current claim, and until when it repeats it.
    claim: Option<(u64, Status)>,
}

impl Liar {
    pub(super) fn new(name: Name, lies: Lies) -> Self {
        Self {
            name,
            lies,
            claim: None,
        }
    }

    /// Makes a claim, and sometimes repeats it for seconds. `newest`: the highest ballot on any disk.
    pub(super) fn status(
        &mut self,
        rng: &mut Rng,
        now: u64,
        members: usize,
        newest: Ballot,
    ) -> Status {
        if let Some((until, status)) = &self.claim
            && *until > now
        {
            return status.clone();
        }
        let status = self.invent(rng, members, newest);
        let until = now + if rng.chance(80) { 0 } else { 6000 };
        self.claim = Some((until, status.clone()));
        status
    }

    fn invent(&self, rng: &mut Rng, members: usize, newest: Ballot) -> Status {
        let kinds = match (self.lies, members) {
            (Lies::Jumps, _) => 3,
            // With three members, a false promise cannot endanger what the two others hold.
            (Lies::Anything, 3) => 8,
            (Lies::Anything, _) => 7,
        };
        let made_up = Version {
            ballot: ballot(newest.round + rng.below(3), &self.name),
            number: 1 + rng.below(1 << 40),
        };
        let mut status = Status::default();
        match rng.below(kinds) {
            0 => status.promised = ballot((1 << 63) - 1, &self.name),
            1 => status.promised = ballot(u64::MAX, &self.name),
            2 => status.promised = ballot(MAX_ROUND - 1, &self.name),
            3 => status.promised = ballot(newest.round + 1 + rng.below(1 << 20), &self.name),
            4 => status.agreed = made_up,
            5 => status.held = made_up,
            6 => status.yields = true,
            _ => (status.promised, status.held) = (newest, made_up),
        }
        status
    }
}

/// The status of a member that claims to have promised this round.
pub(super) fn false_promise(round: u64, name: &Name) -> Status {
    Status {
        promised: ballot(round, name),
        ..Status::default()
    }
}

/// A lying member that is asked for a table sends nothing, or sends bytes that are not a table.
pub(super) fn false_part(rng: &mut Rng, request: &[u8]) -> Option<Message> {
    let Ok(Message::Fetch {
        version,
        transfer,
        first,
        ..
    }) = Message::decode(request)
    else {
        return None;
    };
    rng.chance(50).then(|| Message::Part {
        version,
        transfer,
        difference: rng.chance(50),
        total: u32::try_from(PART_BYTES * 3).unwrap(),
        index: first.min(parts(PART_BYTES * 3) - 1),
        bytes: vec![b'['; PART_BYTES],
    })
}

fn ballot(round: u64, name: &Name) -> Ballot {
    Ballot {
        round,
        proposer: Arc::clone(name),
        boot: 1,
    }
}
