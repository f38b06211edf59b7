//! Processes what the others send: their state, requests for tables, and parts of tables.

use std::sync::Arc;
use std::time::Instant;

use super::{Action, Machine, Role, Suspicion};
use crate::agreement::fetch::{Fetch, Progress};
use crate::agreement::message::{Malformed, Message, PART_BYTES, Status, WINDOW, parts};
use crate::agreement::table::{Ballot, Name, Table, Version};

impl Machine {
    pub(super) fn receive(&mut self, from: &Name, bytes: &[u8], now: Instant) {
        if *from == self.me || !self.view.live.contains(from) {
            return;
        }
        match Message::decode(bytes) {
            Ok(Message::Status(status)) => self.hear(from, status, now),
            Ok(Message::Fetch {
                version,
                have,
                transfer,
                first,
                count,
            }) => self.serve(from, (version, have), transfer, (first, count)),
            Ok(Message::Part {
                version,
                transfer,
                difference,
                total,
                index,
                bytes,
            }) => {
                let wanted =
                    |f: &Fetch| f.from == *from && f.version == version && f.transfer == transfer;
                if self.fetch.as_ref().is_some_and(wanted) {
                    self.part(from, (difference, total, index), bytes, now);
                }
            }
            Ok(Message::Found(text)) => self.out.push(Action::Found {
                from: from.clone(),
                text,
            }),
            Err(Malformed::TooHigh(round)) => self.jumped(from, round, now),
            Err(why @ (Malformed::Content | Malformed::Format(_))) => {
                self.out.push(Action::Refused {
                    from: from.clone(),
                    why: why.to_string(),
                })
            }
        }
    }

    fn hear(&mut self, from: &Name, status: Status, now: Instant) {
        let own = self.saved.promised.round;
        if !self.round_limit.permits(own, status.round(), now) {
            return self.jumped(from, status.round(), now);
        }
        self.suspicions.clear(Suspicion::RoundTooHigh, from);
        if status.yields {
            self.suspicions.raise(Suspicion::CannotWrite, from, now);
        } else {
            self.suspicions.clear(Suspicion::CannotWrite, from);
        }
        // This may have changed the leader.
        self.elect(false, now);
        let promise = &status.promised;
        if self.leads(from) && promise.proposer == *from {
            self.promise(promise, now);
        }
        let behind = status.agreed < self.saved.agreed.version || status.held != self.durable.held;
        let news = self.peers.insert(from.clone(), status.clone()) != Some(status);
        // A member that reports something new and lacks what is known here is updated at once.
        if news && behind {
            self.tell(&from.clone());
        }
        self.learn(now);
    }

    /// Ignores a member's message that jumps too far, and bars the member from leading.
    fn jumped(&mut self, from: &Name, round: u64, now: Instant) {
        self.suspicions.raise(Suspicion::RoundTooHigh, from, now);
        self.peers.remove(from);
        if self.fetch.as_ref().is_some_and(|f| f.from == *from) {
            self.fetch = None;
        }
        self.out.push(Action::Leapt {
            from: from.clone(),
            round,
        });
    }

    /// Promises a ballot, unless a higher one has been promised.
    fn promise(&mut self, ballot: &Ballot, now: Instant) {
        if *ballot > self.saved.promised {
            let promised = self.saved.promised.round;
            self.round_limit.spend(promised, ballot.round, now);
            self.saved.promised = ballot.clone();
        }
    }

    /// Learns from the peers' states that the table held here is agreed, or that a newer one can be fetched: first what the
    /// leader offers, then what the leader knows to be agreed, then what others know.
    pub(super) fn learn(&mut self, now: Instant) {
        let (held, agreed) = (&self.saved.held, &self.saved.agreed);
        let known = |s: &Status| s.agreed == held.version;
        if held.version > agreed.version && self.peers.values().any(known) {
            self.agree(held.clone());
        }
        let leader = self.leader.clone().filter(|leader| *leader != self.me);
        if let Some((leader, of_leader)) = leader.and_then(|l| self.peers.get_key_value(&l))
            && self.acceptable(leader, &of_leader.held)
        {
            return self.get(leader.clone(), of_leader.held.clone(), now);
        }
        if self.base().is_some() {
            return;
        }
        let newer = self.peers.iter().filter(|(name, s)| {
            s.agreed > self.saved.agreed.version
                && !self.suspicions.has(Suspicion::Undelivered, name)
        });
        let source = newer.max_by_key(|(name, s)| (self.leads(name), &s.agreed));
        if let Some((from, s)) = source {
            self.get(from.clone(), s.agreed.clone(), now);
        }
    }

    fn acceptable(&self, from: &Name, offer: &Version) -> bool {
        self.leads(from)
            && offer.ballot.proposer == *from
            && offer.ballot >= self.saved.promised
            && *offer > self.saved.held.version
    }

    pub(super) fn get(&mut self, from: Name, version: Version, now: Instant) {
        if self.fetch.as_ref().is_some_and(|f| f.version == version) {
            return;
        }
        self.transfer = self.transfer.wrapping_add(1);
        let base = (self.transfer, self.saved.held.clone());
        let (fetch, ask) = Fetch::new(from.clone(), version, base, now);
        self.fetch = Some(fetch);
        self.send(from, &ask);
    }

    fn serve(
        &mut self,
        to: &Name,
        (version, have): (Version, Version),
        transfer: u16,
        (first, count): (u32, u32),
    ) {
        let Some(table) = self.own(&version) else {
            return;
        };
        // Keep only tables that can still be requested: otherwise tables that were proposed but never agreed on would accumulate.
        let (held, agreed) = (&self.saved.held.version, &self.saved.agreed.version);
        self.encoded.retain(|(v, _), _| v == held || v == agreed);
        // A transfer that began as a difference stays one.
        let known = (version.clone(), Some(have.clone()));
        let bytes = match (self.encoded.get(&known), self.own(&have)) {
            (Some(bytes), _) => Some(Arc::clone(bytes)),
            (None, Some(base)) => {
                let bytes: Arc<[u8]> = table.difference(&base).into();
                self.encoded.insert(known, Arc::clone(&bytes));
                Some(bytes)
            }
            (None, None) => None,
        };
        let difference = bytes.is_some();
        let bytes = bytes.unwrap_or_else(|| {
            let whole = self.encoded.entry((version.clone(), None));
            Arc::clone(whole.or_insert_with(|| table.encode().into()))
        });
        let Ok(total) = u32::try_from(bytes.len()) else {
            return;
        };
        let end = parts(bytes.len()).min(first.saturating_add(count.min(WINDOW)));
        for index in first..end {
            let at = usize::try_from(index)
                .unwrap_or(usize::MAX)
                .saturating_mul(PART_BYTES);
            let piece = bytes.get(at..bytes.len().min(at.saturating_add(PART_BYTES)));
            let part = Message::Part {
                version: version.clone(),
                transfer,
                difference,
                total,
                index,
                bytes: piece.unwrap_or_default().to_vec(),
            };
            self.send(to.clone(), &part);
        }
    }

    fn part(&mut self, from: &Name, which: (bool, u32, u32), bytes: Vec<u8>, now: Instant) {
        let Some(fetch) = &mut self.fetch else {
            return;
        };
        match fetch.part(which, bytes, now) {
            Progress::Going(Some(ask)) => self.send(from.clone(), &ask),
            Progress::Going(None) => {}
            Progress::Done(Err(why)) => {
                self.fetch = None;
                self.suspicions.raise(Suspicion::Undelivered, from, now);
                self.out.push(Action::Refused {
                    from: from.clone(),
                    why,
                });
            }
            Progress::Done(Ok(table)) => {
                self.fetch = None;
                self.got(from, Arc::new(table), now);
            }
        }
    }

    /// A table arrived: because it is agreed, because it is proposed here, or as the base of the next proposal.
    fn got(&mut self, from: &Name, table: Arc<Table>, now: Instant) {
        let known_agreed = self.peers.values().any(|s| s.agreed == table.version);
        if known_agreed && table.version > self.saved.agreed.version {
            if table.version > self.saved.held.version {
                // A member that holds a table has promised its ballot.
                self.promise(&table.version.ballot, now);
                self.saved.held = table.clone();
            }
            self.agree(table.clone());
        } else if self.acceptable(from, &table.version) {
            self.promise(&table.version.ballot, now);
            self.saved.held = table.clone();
        }
        if matches!(self.role, Role::Preparing(_)) && self.base() == Some(table.version.clone()) {
            self.lead(table);
        }
        self.learn(now);
    }

    pub(super) fn agree(&mut self, table: Arc<Table>) {
        self.saved.agreed = table.clone();
        self.out.push(Action::Agreed(table));
    }
}
