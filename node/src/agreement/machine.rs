//! One member's side of the agreement: events in, actions out. The parent module explains the rules.
//!
//! This file has what every member does: it keeps a view of the others, writes to disk before it speaks, and reports its state.
//! `hear` processes messages from the others; `lead` is what an elected member does in addition.

mod disk;
mod elect;
mod event;
mod hear;
mod lead;
mod suspicion;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use event::{Action, Event, View};

use self::disk::Disk;
use self::suspicion::{Suspicion, Suspicions};
use super::fetch::Fetch;
use super::message::{Message, Status};
use super::round_limit::RoundLimit;
use super::table::{Ballot, Name, Saved, Table, Version};
use super::timers::Timers;
use ferrolb_controller::assignment::Assignments;

/// The pause before a failed write is retried.
const DISK_RETRY: Duration = Duration::from_secs(1);

/// The state of the elected member.
#[derive(Debug)]
enum Role {
    Follower,
    /// Collects promises. Once it has those of a majority, it fetches the base.
    Preparing(Ballot),
    /// Proposes. `wanted` waits until the current proposal is agreed.
    Leading {
        ballot: Ballot,
        /// The table that the allocator continued from.
        base: Version,
        /// Number of the last proposal, 0 before the first.
        number: u64,
        /// The most bytes of the encoded table that is held.
        size: usize,
        wanted: Option<Assignments>,
    },
}

/// One member.
#[derive(Debug)]
pub struct Machine {
    me: Name,
    boot: u64,
    view: View,
    /// The member that is to lead: the elected one, or the next one that can.
    leader: Option<Name>,
    saved: Saved,
    /// What is on disk: only this is reported to others about promises and tables.
    durable: Status,
    /// What is being written, and since when.
    writing: Option<(Status, Instant)>,
    disk: Disk,
    write_after: Option<Instant>,
    role: Role,
    fetch: Option<Fetch>,
    peers: BTreeMap<Name, Status>,
    suspicions: Suspicions,
    round_limit: RoundLimit,
    timers: Timers,
    /// When this member last told all others something new, and when it last repeated that.
    told: Option<(Instant, Instant)>,
    /// Encoded tables that other members are fetching, and their differences to a second one.
    encoded: BTreeMap<(Version, Option<Version>), Arc<[u8]>>,
    /// The number of the last fetch.
    transfer: u16,
    out: Vec<Action>,
}

impl Machine {
    /// Starts a member with the state from its disk. `boot` must differ at every start: a random number, or the time. The table
    /// that was agreed before, [`Machine::agreed`], is in force from the start.
    pub fn new(me: Name, boot: u64, saved: Saved) -> Self {
        let durable = status_of(&saved);
        Self {
            me,
            boot,
            view: View::default(),
            leader: None,
            round_limit: RoundLimit::default(),
            saved,
            durable,
            writing: None,
            disk: Disk::default(),
            write_after: None,
            role: Role::Follower,
            fetch: None,
            peers: BTreeMap::new(),
            suspicions: Suspicions::default(),
            timers: Timers::scaled(1.0),
            told: None,
            encoded: BTreeMap::new(),
            transfer: 0,
            out: Vec::new(),
        }
    }

    /// Stretches the timers by a factor, for slow machines.
    pub fn scale(&mut self, factor: f64) {
        self.timers = Timers::scaled(factor);
    }

    /// The table in force.
    pub fn agreed(&self) -> &Arc<Table> {
        &self.saved.agreed
    }

    /// Whether this node allocates.
    pub fn is_leading(&self) -> bool {
        matches!(self.role, Role::Leading { .. })
    }

    /// Whether this node proposes something, and too few members have accepted it.
    fn is_asking(&self) -> bool {
        let open = !self.is_leading() || self.saved.held.version != self.saved.agreed.version;
        open && !matches!(self.role, Role::Follower)
    }

    /// Whether this node has asked for something and asks again soon.
    pub fn is_waiting(&self) -> bool {
        self.fetch.is_some() || self.is_asking()
    }

    /// Processes one event. It never fails: invalid input is reported and ignored.
    pub fn step(&mut self, event: Event, now: Instant) -> Vec<Action> {
        match event {
            Event::View(view) => {
                let news = self.see(view);
                self.elect(news, now);
            }
            Event::Received { from, bytes } => self.receive(&from, &bytes, now),
            Event::Wanted {
                ballot: wanted_under,
                assignments,
            } => {
                if let Role::Leading { ballot, wanted, .. } = &mut self.role
                    && *ballot == wanted_under
                {
                    *wanted = Some(assignments);
                    self.propose();
                }
            }
            Event::Persisted => {
                if let Some((written, _)) = self.writing.take() {
                    self.durable = written;
                    self.disk.wrote(now);
                    self.tell_all(now);
                }
            }
            Event::PersistFailed => {
                self.writing = None;
                self.write_after = Some(now + DISK_RETRY);
                let news = !self.disk.yields();
                self.disk.failed();
                self.elect(news, now);
            }
            Event::Tick => self.tick(now),
        }
        self.elect(false, now);
        self.advance(now);
        self.write(now);
        std::mem::take(&mut self.out)
    }

    fn own(&self, version: &Version) -> Option<Arc<Table>> {
        let tables = [&self.saved.held, &self.saved.agreed];
        tables.into_iter().find(|t| t.version == *version).cloned()
    }

    /// The live members other than this one.
    pub fn others(&self) -> impl Iterator<Item = &Name> {
        self.view.live.iter().filter(|n| **n != self.me)
    }

    /// Applies a view; returns whether it differs.
    fn see(&mut self, view: View) -> bool {
        let news = self.view != view;
        self.view = view;
        self.peers.retain(|name, _| self.view.live.contains(name));
        if self
            .fetch
            .as_ref()
            .is_some_and(|f| !self.view.live.contains(&f.from))
        {
            self.fetch = None;
        }
        news
    }

    fn write(&mut self, now: Instant) {
        let status = status_of(&self.saved);
        if self.writing.is_some()
            || status == self.durable
            || self.write_after.is_some_and(|t| now < t)
        {
            return;
        }
        self.write_after = None;
        self.writing = Some((status, now));
        self.out.push(Action::Persist(Arc::new(self.saved.clone())));
    }

    fn tick(&mut self, now: Instant) {
        let live = &self.view.live;
        self.suspicions
            .expire(self.timers, now, |name| live.contains(name));
        let yielded = self.disk.yields();
        if self.disk.tick(self.writing.as_ref().map(|(_, t)| *t), now) {
            self.out.push(Action::Stalled);
        }
        if self.disk.yields() != yielded {
            self.elect(true, now);
        }
        if let Some(fetch) = &mut self.fetch {
            if fetch.is_stuck(self.timers, now) {
                // A member that moved on to another table no longer has this one. If it still claims to have it, other members
                // are asked.
                let (from, version) = (fetch.from.clone(), fetch.version.clone());
                let claims = |s: &Status| s.held == version || s.agreed == version;
                if self.peers.get(&from).is_some_and(claims) {
                    self.suspicions.raise(Suspicion::Undelivered, &from, now);
                }
                self.fetch = None;
                self.learn(now);
            } else if let Some(ask) = fetch.tick(self.timers, now) {
                let from = fetch.from.clone();
                self.send(from, &ask);
            }
        }
        if let Role::Preparing(ballot) | Role::Leading { ballot, .. } = &self.role {
            // Members that promised a higher ballot accept nothing from this one. If they are needed, start again above their
            // ballots; if not, they learn what the others agree on.
            let above = |name: &Name| self.peers.get(name).is_some_and(|s| s.promised > *ballot);
            let lost = self.others().any(above);
            let left = self.able().filter(|name| !above(name)).count();
            if lost && self.elected() && !self.majority(1 + left) {
                self.prepare(now);
            }
        }
        let Some((first, last)) = self.told else {
            return self.tell_all(now);
        };
        let again = match self.is_asking() {
            true => self.timers.again(first, last),
            false => last + self.timers.digest(),
        };
        if now >= again {
            self.tell_all(now);
            self.told = Some((first, now));
        }
    }

    /// The leader reports its state to all members, and so does a member that cannot write. The others report to the leader.
    fn tell_all(&mut self, now: Instant) {
        self.told = Some((now, now));
        let to: Vec<Name> = match &self.leader {
            Some(leader) if *leader != self.me && !self.disk.yields() => vec![leader.clone()],
            _ => self.others().cloned().collect(),
        };
        for name in to {
            self.tell(&name);
        }
    }

    fn tell(&mut self, to: &Name) {
        let status = Status {
            agreed: self.saved.agreed.version.clone(),
            yields: self.disk.yields(),
            ..self.durable.clone()
        };
        self.send(to.clone(), &Message::Status(status));
    }

    fn send(&mut self, to: Name, message: &Message) {
        self.out.push(Action::Send {
            to,
            bytes: message.encode(),
        });
    }
}

/// The state that a member with this on its disk reports.
fn status_of(saved: &Saved) -> Status {
    Status {
        promised: saved.promised.clone(),
        held: saved.held.version.clone(),
        agreed: saved.agreed.version.clone(),
        yields: false,
    }
}
