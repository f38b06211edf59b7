//! Fetches an assignment table from another member, part by part.

use std::sync::Arc;
use std::time::Instant;

use super::message::{Message, WINDOW, parts};
use super::table::{Name, Table, Version};
use super::timers::Timers;

/// An in-progress download of an assignment table from another member.
#[derive(Debug)]
pub(super) struct Fetch {
    from: Name,
    version: Version,
    transfer: u16,
    /// The local assignment table, to which a received delta is applied.
    base: Arc<Table>,
    /// Whether the sender transfers a delta against `base` rather than the whole assignment table.
    difference: bool,
    parts: Vec<Option<Vec<u8>>>,
    received: usize,
    total: Option<u32>,
    started_at: Instant,
    last_request: Instant,
    /// The indices of the table chunks in the last request.
    requested: std::ops::Range<usize>,
    /// When the last new table chunk arrived.
    last_part: Instant,
}

impl Fetch {
    /// Starts fetching an assignment table. Returns the fetch, and the first request to send.
    pub(super) fn new(
        from: Name,
        version: Version,
        (transfer, base): (u16, Arc<Table>),
        now: Instant,
    ) -> (Self, Message) {
        let mut fetch = Self {
            from,
            version,
            transfer,
            base,
            difference: false,
            parts: Vec::new(),
            received: 0,
            total: None,
            started_at: now,
            last_request: now,
            requested: 0..0,
            last_part: now,
        };
        let ask = fetch.request_parts(now);
        (fetch, ask)
    }

    /// The member that the assignment table is fetched from.
    pub(super) fn source(&self) -> &Name {
        &self.from
    }

    /// The version of the assignment table being fetched.
    pub(super) fn version(&self) -> &Version {
        &self.version
    }

    /// Whether a received chunk of an assignment table belongs to this transfer.
    pub(super) fn expects(&self, from: &Name, version: &Version, transfer: u16) -> bool {
        self.from == *from && self.version == *version && self.transfer == transfer
    }

    fn request_parts(&mut self, now: Instant) -> Message {
        // Search for the first missing assignment table chunk from the last requested range on, because all earlier chunks have arrived.
        let before = self.requested.start;
        let missing = self.parts.iter().skip(before).position(Option::is_none);
        let start = before + missing.unwrap_or(0);
        let first = u32::try_from(start).unwrap_or(u32::MAX);
        self.last_request = now;
        self.requested = start..start + usize::try_from(WINDOW).unwrap_or(0);
        Message::Fetch {
            version: self.version.clone(),
            have: self.base.version.clone(),
            transfer: self.transfer,
            first,
            count: WINDOW,
        }
    }

    /// Returns the fetch request to retransmit, if no table chunk has arrived for a while.
    pub(super) fn tick(&mut self, timers: Timers, now: Instant) -> Option<Message> {
        let again = timers.retransmit_at(self.last_part, self.last_request);
        (now >= again).then(|| self.request_parts(now))
    }

    /// Whether the sending member has delivered no table chunk for so long that another member should be asked.
    pub(super) fn is_stuck(&self, timers: Timers, now: Instant) -> bool {
        let quiet = now.saturating_duration_since(self.last_part);
        // An assignment table download counts as stuck below ten chunks per second (with unscaled timers). Otherwise a slow sender could
        // keep this node from fetching the table from another member.
        let received = u32::try_from(self.received).unwrap_or(u32::MAX);
        let slowest = timers.resend().saturating_mul(received.saturating_add(20));
        quiet >= 20 * timers.resend() || now.saturating_duration_since(self.started_at) >= slowest
    }

    /// Stores one chunk of the assignment table. Returns the decoded table or an error after the last chunk, and otherwise any next
    /// request.
    pub(super) fn part(
        &mut self,
        (difference, total, index): (bool, u32, u32),
        bytes: Vec<u8>,
        now: Instant,
    ) -> Progress {
        let size = usize::try_from(total).unwrap_or(usize::MAX);
        let same = |known| known == total && self.difference == difference;
        if self.total.is_some_and(|known| !same(known)) {
            // The assignment table's size or encoding changed mid-transfer: the sender now runs a different binary, or is forging the
            // chunks.
            return Progress::Done(Err(
                "the assignment table changed size during the transfer".to_owned()
            ));
        }
        if self.total.is_none() {
            self.total = Some(total);
            self.difference = difference;
            self.parts = vec![None; usize::try_from(parts(size)).unwrap_or(0)];
        }
        let Some(slot) = self
            .parts
            .get_mut(usize::try_from(index).unwrap_or(usize::MAX))
        else {
            return Progress::Going(None);
        };
        if slot.is_none() {
            *slot = Some(bytes);
            self.last_part = now;
            self.received += 1;
        }
        if self.received == self.parts.len() {
            let whole: Vec<u8> = self.parts.iter().flatten().flatten().copied().collect();
            let version = self.version.clone();
            return Progress::Done(if difference {
                self.base.changed(version, &whole)
            } else {
                Table::decode(version, &whole)
            });
        }
        let window = self.requested.start..self.requested.end.min(self.parts.len());
        let window_done = self
            .parts
            .get(window)
            .is_some_and(|w| w.iter().all(Option::is_some));
        Progress::Going(window_done.then(|| self.request_parts(now)))
    }
}

/// The progress of an assignment table transfer after one chunk.
pub(super) enum Progress {
    /// The assignment table is incomplete. Holds the request for more chunks, if all chunks requested so far have arrived.
    Going(Option<Message>),
    /// The complete assignment table, or the decoding error.
    Done(Result<Table, String>),
}
