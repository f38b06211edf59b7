//! One member's side of the agreement: events in, actions out. The parent module explains the rules.
//!
//! The state has three independent parts: the `acceptor` (promises, tables and the disk), the `proposer` (the leader's role) and the
//! `peers` (the other members' reported states). This file connects them, and sends the messages.

mod acceptor;
mod disk;
mod event;
mod peers;
mod proposer;
mod suspicion;

use std::sync::Arc;
use std::time::Instant;

pub use event::{Action, Event, View};

use self::acceptor::Acceptor;
use self::peers::Peers;
use self::proposer::Proposer;
use super::fetch::{Fetch, Progress};
use super::message::{Malformed, Message, Status};
use super::serve::TableServer;
use super::table::{Name, Saved, Table, Version};
use super::timers::Timers;

/// One member's Paxos state machine for the assignment table.
#[derive(Debug)]
pub struct Machine {
    acceptor: Acceptor,
    proposer: Proposer,
    peers: Peers,
    server: TableServer,
    fetch: Option<Fetch>,
    /// The transfer ID of the latest assignment table fetch.
    transfer: u16,
    timers: Timers,
    /// When this member first sent its current Paxos status, and when it last retransmitted that status.
    status_sent_at: Option<(Instant, Instant)>,
    out: Vec<Action>,
}

impl Machine {
    /// Starts a member with the state from its disk. `boot` must differ at every start: a random number, or the time. The assignment table
    /// that was agreed before, [`Machine::agreed`], is in effect from the start.
    pub fn new(me: Name, boot: u64, saved: Saved) -> Self {
        Self {
            acceptor: Acceptor::new(saved),
            proposer: Proposer::new(boot),
            peers: Peers::new(me),
            server: TableServer::default(),
            fetch: None,
            transfer: 0,
            timers: Timers::scaled(1.0),
            status_sent_at: None,
            out: Vec::new(),
        }
    }

    /// Scales the retransmission timers by `factor`, for slow machines.
    pub fn scale(&mut self, factor: f64) {
        self.timers = Timers::scaled(factor);
    }

    /// The latest agreed assignment table, which is the one in effect.
    pub fn agreed(&self) -> &Arc<Table> {
        &self.acceptor.state().agreed
    }

    fn held(&self) -> &Arc<Table> {
        &self.acceptor.state().held
    }

    /// Whether this node is the leader, and therefore runs the allocator.
    pub fn is_leading(&self) -> bool {
        self.proposer.leading().is_some()
    }

    /// Whether this node is waiting for a majority to promise its Paxos ballot or accept its proposal.
    fn awaits_majority(&self) -> bool {
        let is_open = self.held().version != self.agreed().version;
        self.proposer.preparing().is_some() || self.is_leading() && is_open
    }

    /// Whether this node has an unanswered request that it will soon retransmit.
    pub fn is_waiting(&self) -> bool {
        self.fetch.is_some() || self.awaits_majority()
    }

    /// The live members other than this one.
    pub fn others(&self) -> impl Iterator<Item = &Name> {
        self.peers.others()
    }

    /// Whether more than half of the known nodes are alive. Otherwise no new IP assignments are agreed on
    /// ([`ferrolb_api::reason::Reason::NoMajority`]).
    pub fn has_majority(&self) -> bool {
        self.peers.is_majority(1 + self.others().count())
    }

    /// Whether a majority of the known nodes is alive and can write to disk, which agreeing on a new assignment table requires.
    pub fn can_store(&self) -> bool {
        self.peers.can_store(self.acceptor.yields())
    }

    /// The other members that recently reported that they cannot write to disk.
    pub fn yielding(&self) -> impl Iterator<Item = &Name> {
        self.peers.yielding()
    }

    /// Processes one Paxos event, and returns the actions to perform. Never fails: invalid input is reported and ignored.
    pub fn step(&mut self, event: Event, now: Instant) -> Vec<Action> {
        match event {
            Event::View(view) => {
                let changed = self.peers.set_view(view);
                self.fetch.take_if(|f| !self.peers.contains(f.source()));
                self.elect(changed, now);
            }
            Event::Received { from, bytes } => self.receive(from, &bytes, now),
            Event::Wanted {
                ballot,
                assignments,
            } => {
                if self.proposer.queue_proposal(&ballot, assignments) {
                    self.propose(now);
                }
            }
            Event::Persisted => {
                if self.acceptor.persisted(now) {
                    self.broadcast_status(now);
                }
            }
            Event::PersistFailed => {
                let is_new = !self.acceptor.yields();
                self.acceptor.persist_failed(now);
                self.elect(is_new, now);
            }
            Event::Tick => self.tick(now),
        }
        self.elect(false, now);
        self.advance(now);
        self.out
            .extend(self.acceptor.write(now).map(Action::Persist));
        std::mem::take(&mut self.out)
    }

    fn tick(&mut self, now: Instant) {
        self.peers.expire(self.timers, now);
        let yielded = self.acceptor.yields();
        if self.acceptor.tick(now) {
            self.out.push(Action::Stalled);
        }
        if self.acceptor.yields() != yielded {
            self.elect(true, now);
        }
        if let Some(stuck) = self.fetch.take_if(|f| f.is_stuck(self.timers, now)) {
            // A table download also stalls if its source has moved on to a newer assignment table. So distrust the source only if it still
            // advertises the version that it failed to deliver.
            if self.peers.claims(stuck.source(), stuck.version()) {
                self.peers.undelivered(stuck.source(), now);
            }
            self.learn(now);
        } else if let Some(fetch) = &mut self.fetch
            && let Some(ask) = fetch.tick(self.timers, now)
        {
            let to = fetch.source().clone();
            self.send(to, &ask);
        }
        if self.is_elected()
            && self
                .proposer
                .ballot()
                .is_some_and(|b| self.peers.is_outbid(b))
        {
            self.prepare(now);
        }
        let Some((first, last)) = self.status_sent_at else {
            return self.broadcast_status(now);
        };
        let again = if self.awaits_majority() {
            self.timers.retransmit_at(first, last)
        } else {
            last + self.timers.digest()
        };
        if now >= again {
            self.broadcast_status(now);
            self.status_sent_at = Some((first, now));
        }
    }

    fn is_elected(&self) -> bool {
        self.peers.leads(self.peers.me())
    }

    /// Determines the Paxos leader, and starts or stops leading. Sends this member's Paxos status if the leader changed or `has_news` is
    /// set.
    fn elect(&mut self, has_news: bool, now: Instant) {
        let changed = self.peers.elect(self.acceptor.yields());
        match (self.is_elected(), self.proposer.ballot().is_some()) {
            (true, false) => self.prepare(now),
            (false, true) => {
                self.proposer.step_down();
                self.out.push(Action::Follow);
            }
            _ => {}
        }
        if has_news || changed {
            self.broadcast_status(now);
        }
        if changed {
            self.learn(now);
        }
    }

    /// Starts the Paxos prepare phase, under a ballot that a majority can promise.
    fn prepare(&mut self, now: Instant) {
        if self.is_leading() {
            self.out.push(Action::Follow);
        }
        let outbid = self
            .peers
            .round_to_outbid(self.acceptor.state().promised.round);
        if let Some(ballot) = self.proposer.prepare(self.peers.me(), outbid) {
            // There is no separate Paxos prepare message: a status in which the leader promises its own ballot asks the others to promise
            // it too.
            self.acceptor.promise_own(ballot, now);
        }
    }

    /// The newest assignment table version among the members that promised this node's Paxos ballot. `None` until they are a majority.
    fn base(&self) -> Option<Version> {
        let durable = &self.acceptor.durable().promised;
        let ballot = self
            .proposer
            .preparing()
            .filter(|ballot| *ballot == durable)?;
        self.peers
            .newest_promised(ballot, &self.held().version)
            .cloned()
    }

    fn lead(&mut self, base: Arc<Table>) {
        if let Some(ballot) = self
            .proposer
            .lead(&base.version, &self.acceptor.state().held)
        {
            self.out.push(Action::Lead { ballot, base });
        }
    }

    fn propose(&mut self, now: Instant) {
        match self.proposer.propose(self.acceptor.state()) {
            Some(Ok(table)) => self.acceptor.accept(Arc::new(table), now),
            Some(Err(why)) => self.refuse(self.peers.me().clone(), why),
            None => {}
        }
    }

    /// Takes the leader's next Paxos step if the members' reported statuses allow it.
    fn advance(&mut self, now: Instant) {
        if let Some(version) = self.base() {
            if let Some(table) = self.acceptor.state().table(&version).cloned() {
                self.lead(table);
            } else if let Some(from) = self.peers.holder(&version).cloned() {
                self.start_fetch(from, version, now);
            }
        }
        let held = &self.held().version;
        let is_proposed =
            self.proposer.leading() == Some(&held.ballot) && *held > self.agreed().version;
        if is_proposed && self.acceptor.durable().held == *held && self.peers.majority_holds(held) {
            self.agree(self.held().clone());
            self.propose(now);
            self.broadcast_status(now);
        }
    }

    fn agree(&mut self, table: Arc<Table>) {
        self.acceptor.agree(table.clone());
        self.out.push(Action::Agreed(table));
    }

    fn receive(&mut self, from: Name, bytes: &[u8], now: Instant) {
        if !self.peers.contains(&from) {
            return;
        }
        match Message::decode(bytes) {
            Ok(Message::Status(status)) => self.receive_status(from, status, now),
            Ok(Message::Fetch {
                version,
                have,
                transfer,
                first,
                count,
            }) => {
                let saved = self.acceptor.state();
                for part in self
                    .server
                    .parts(saved, (version, have), transfer, (first, count))
                {
                    self.send(from.clone(), &part);
                }
            }
            Ok(Message::Part {
                version,
                transfer,
                difference,
                total,
                index,
                bytes,
            }) => {
                if let Some(fetch) = &mut self.fetch
                    && fetch.expects(&from, &version, transfer)
                {
                    let progress = fetch.part((difference, total, index), bytes, now);
                    self.fetched(from, progress, now);
                }
            }
            Ok(Message::Found(text)) => self.out.push(Action::Found { from, text }),
            Ok(Message::Manifests(message)) => self.out.push(Action::Manifests { from, message }),
            Err(Malformed::TooHigh(round)) => self.refuse_round(from, round, now),
            Err(why @ (Malformed::Content | Malformed::Format(_))) => self.refuse(from, why),
        }
    }

    fn receive_status(&mut self, from: Name, status: Status, now: Instant) {
        if !self.acceptor.is_plausible_round(status.round(), now) {
            return self.refuse_round(from, status.round(), now);
        }
        self.peers.set_yields(&from, status.yields, now);
        // The leader may have changed, because a member that cannot write to disk (`yields`) must not lead.
        self.elect(false, now);
        if self.peers.leads(&from) && status.promised.proposer == from {
            self.acceptor.promise(&status.promised, now);
        }
        let is_behind =
            status.agreed < self.agreed().version || status.held != self.acceptor.durable().held;
        // If the sender's Paxos status changed and its assignment tables are out of step with ours, send our status now so that it can
        // catch up.
        if self.peers.record(&from, status) && is_behind {
            self.send_status(from);
        }
        self.learn(now);
    }

    fn refuse_round(&mut self, from: Name, round: u64, now: Instant) {
        self.peers.round_too_high(&from, now);
        self.fetch.take_if(|fetch| *fetch.source() == from);
        self.out.push(Action::Leapt { from, round });
    }

    fn refuse(&mut self, from: Name, why: impl ToString) {
        let why = why.to_string();
        self.out.push(Action::Refused { from, why });
    }

    /// Catches up with the peers: marks the accepted assignment table as agreed if a peer reports so, and fetches any newer table. Prefers
    /// the leader's proposal, then the leader's agreed table, then another member's.
    fn learn(&mut self, now: Instant) {
        let held = self.held();
        if held.version > self.agreed().version && self.peers.is_agreed(&held.version) {
            self.agree(held.clone());
        }
        let source = match self.peers.offer() {
            Some((leader, offer)) if self.is_acceptable(leader, offer) => Some((leader, offer)),
            _ if self.base().is_some() => None,
            _ => self.peers.agreed_after(&self.agreed().version),
        };
        if let Some((from, version)) = source {
            self.start_fetch(from.clone(), version.clone(), now);
        }
    }

    fn is_acceptable(&self, from: &Name, offer: &Version) -> bool {
        self.peers.leads(from) && offer.ballot.proposer == *from && self.acceptor.may_accept(offer)
    }

    fn start_fetch(&mut self, from: Name, version: Version, now: Instant) {
        if self.fetch.as_ref().is_some_and(|f| *f.version() == version) {
            return;
        }
        self.transfer = self.transfer.wrapping_add(1);
        let base = (self.transfer, self.held().clone());
        let (fetch, ask) = Fetch::new(from.clone(), version, base, now);
        self.fetch = Some(fetch);
        self.send(from, &ask);
    }

    fn fetched(&mut self, from: Name, progress: Progress, now: Instant) {
        match progress {
            Progress::Going(Some(ask)) => self.send(from, &ask),
            Progress::Going(None) => {}
            Progress::Done(Err(why)) => {
                self.fetch = None;
                self.peers.undelivered(&from, now);
                self.refuse(from, why);
            }
            Progress::Done(Ok(table)) => {
                self.fetch = None;
                self.receive_table(&from, Arc::new(table), now);
            }
        }
    }

    /// Handles a fetched assignment table, which may be an agreed table, the leader's proposal, or the base for this node's next proposal.
    fn receive_table(&mut self, from: &Name, table: Arc<Table>, now: Instant) {
        if self.peers.is_agreed(&table.version) && table.version > self.agreed().version {
            if table.version > self.held().version {
                self.acceptor.accept(table.clone(), now);
            }
            self.agree(table.clone());
        } else if self.is_acceptable(from, &table.version) {
            self.acceptor.accept(table.clone(), now);
        }
        if self.base().as_ref() == Some(&table.version) {
            self.lead(table);
        }
        self.learn(now);
    }

    /// Sends this member's Paxos status: to all members if it leads or cannot write to disk, otherwise only to the leader.
    fn broadcast_status(&mut self, now: Instant) {
        self.status_sent_at = Some((now, now));
        let to: Vec<Name> = match self.peers.other_leader() {
            Some(leader) if !self.acceptor.yields() => vec![leader.clone()],
            _ => self.others().cloned().collect(),
        };
        for name in to {
            self.send_status(name);
        }
    }

    fn send_status(&mut self, to: Name) {
        self.send(to, &Message::Status(self.acceptor.status()));
    }

    fn send(&mut self, to: Name, message: &Message) {
        let bytes = message.encode();
        self.out.push(Action::Send { to, bytes });
    }
}
