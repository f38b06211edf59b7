//! Merges the events of all watches into batches. Pure.
//!
//! | event | action |
//! |---|---|
//! | a watch has not delivered its first list | deliver nothing yet (the barrier) |
//! | an agent is refused a kind in the pool namespace | deliver the other kinds, and report a problem |
//! | a list begins again (410 Gone, a lost connection) | keep what is known until the list is complete, then apply the difference at once |
//! | an object cannot be read | keep its last good state and report a problem |
//! | a watch fails, or its kind no longer exists | remove nothing, for any length of time, and report a problem |

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, list};
use ferrolb_api::refusal::Refusal;

use crate::decode::{Decoded, FieldError};

/// After this many list errors for a MetalLB kind, an agent starts without that kind. A CRD whose conversion webhook is gone fails forever.
const MAX_POOL_FAILURES: usize = 5;

/// One event of a watch.
#[derive(Debug)]
pub(super) enum WatchEvent {
    /// A full list or relist of the watched kind begins.
    ListBegins,
    /// An object in the list that is in progress.
    Listed(ObjectKey, Box<Decoded>),
    /// The list is complete.
    ListEnds,
    /// An object is new or changed.
    Applied(ObjectKey, Box<Decoded>),
    /// An object was deleted.
    Deleted(ObjectKey),
    /// The watch failed; it is being retried.
    Failed(Refusal),
    /// A watch that failed earlier has run without errors for `RECOVERY_PERIOD`.
    Recovered,
    /// The API server does not serve this optional kind. Treated as an empty list if nothing was ever listed.
    Unknown(Refusal),
}

#[derive(Debug)]
struct Watch {
    kind: Kind,
    known: BTreeMap<ObjectKey, Object>,
    /// The keys of the cached objects that could be only partly decoded.
    partial: BTreeSet<ObjectKey>,
    /// The objects received so far in the current list or relist.
    list: Option<BTreeMap<ObjectKey, Box<Decoded>>>,
    ready: bool,
    /// The number of API errors for this MetalLB kind. At `MAX_POOL_FAILURES`, an agent stops waiting for the kind's initial list.
    failures: usize,
    /// The watch's current error, if it is failing.
    fault: Option<Refusal>,
    problems: BTreeMap<ObjectKey, Vec<Problem>>,
}

/// The state of every watch, and the changes not yet delivered.
#[derive(Debug)]
pub(super) struct Merge {
    watches: Vec<Watch>,
    /// Undelivered object changes, where `None` is a deletion. The last change to an object wins.
    pending: BTreeMap<(Kind, ObjectKey), Option<Object>>,
    problems_changed: bool,
    began: bool,
    requires_pools: bool,
}

impl Merge {
    /// Creates the tracking state for one API watch per kind. A watch is identified by its kind's index in `kinds`.
    pub(super) fn new(kinds: impl IntoIterator<Item = Kind>) -> Self {
        let watch = |kind| Watch {
            kind,
            known: BTreeMap::new(),
            partial: BTreeSet::new(),
            list: None,
            ready: false,
            failures: 0,
            fault: None,
            problems: BTreeMap::new(),
        };
        Self {
            watches: kinds.into_iter().map(watch).collect(),
            pending: BTreeMap::new(),
            problems_changed: false,
            began: false,
            requires_pools: false,
        }
    }

    /// Makes the initial sync wait until IP pools can be listed, because the allocator would treat unlisted pools as deleted.
    pub(super) fn require_pools(&mut self) {
        self.requires_pools = true;
    }

    /// Applies an event from the watch at index `number`.
    pub(super) fn apply_event(&mut self, number: usize, news: WatchEvent) {
        // The initial sync may skip pools that cannot be listed, but only once Services have been listed. Before that, a 403 may only mean
        // that the API server is starting and has not loaded its RBAC roles.
        let has_services = |w: &Watch| w.kind == Kind::Service && w.ready;
        let may_skip_pools = !self.requires_pools && self.watches.iter().any(has_services);
        let Some(watch) = self.watches.get_mut(number) else {
            return;
        };
        let before = (watch.fault.clone(), watch.problems.len());
        let (mut told, had_objects) = (false, !watch.known.is_empty());
        match news {
            WatchEvent::ListBegins => watch.list = Some(BTreeMap::new()),
            WatchEvent::Listed(key, decoded) => {
                watch.list.get_or_insert_default().insert(key, decoded);
            }
            WatchEvent::ListEnds => {
                let list = watch.list.take().unwrap_or_default();
                watch.fault = None;
                watch.ready = true;
                let gone = watch.known.keys().chain(watch.problems.keys());
                let gone: Vec<ObjectKey> =
                    gone.filter(|k| !list.contains_key(k)).cloned().collect();
                for key in gone {
                    told |= watch.remove(key, &mut self.pending);
                }
                for (key, decoded) in list {
                    told |= watch.take(key, *decoded, &mut self.pending);
                }
            }
            WatchEvent::Applied(key, decoded) => {
                watch.fault = None;
                told = watch.take(key, *decoded, &mut self.pending);
            }
            WatchEvent::Deleted(key) => {
                watch.fault = None;
                told = watch.remove(key, &mut self.pending);
            }
            WatchEvent::Failed(why) => {
                watch.list = None;
                // An unreachable server may fail differently at each attempt, so the first message is kept.
                let away = |r: &Refusal| matches!(r, Refusal::Unanswered { .. });
                // Pods only supply weights and grace periods, so a missing RBAC permission or a bad selector must not block traffic.
                watch.ready |= watch.kind == Kind::Pod && !away(&why);
                // A forbidden BGP kind must not block the initial sync, because the RBAC roles of older ferrolb
                // versions omit the BGP kinds.
                watch.ready |= watch.kind.is_bgp() && why.lacks_right();
                if may_skip_pools && is_in_pool_namespace(watch.kind) && !away(&why) {
                    watch.failures += 1;
                    watch.ready |= why.lacks_right() || watch.failures >= MAX_POOL_FAILURES;
                }
                if !(away(&why) && watch.fault.as_ref().is_some_and(away)) {
                    watch.fault = Some(why);
                }
            }
            WatchEvent::Recovered => watch.fault = None,
            WatchEvent::Unknown(why) => {
                watch.list = None;
                watch.ready = true;
                watch.fault = Some(why);
            }
        }
        self.problems_changed |= told || before != (watch.fault.clone(), watch.problems.len());
        self.problems_changed |=
            watch.kind == Kind::BgpPeer && had_objects == watch.known.is_empty();
    }

    /// Takes the pending object changes, if any. The first batch holds all objects, and is delivered even if it is empty.
    pub(super) fn take(&mut self) -> Option<Batch> {
        if !self.watches.iter().all(|w| w.ready) {
            return None;
        }
        let first = !mem::replace(&mut self.began, true);
        let pending = mem::take(&mut self.pending);
        let change = |((kind, key), object): ((Kind, ObjectKey), Option<Object>)| match object {
            Some(object) => Change::Upsert(object),
            None => Change::Remove(kind, key),
        };
        let mut changes: Vec<Change> = pending.into_iter().map(change).collect();
        changes.sort_by_key(Change::rank);
        let problems = mem::take(&mut self.problems_changed).then(|| self.problems());
        (first || !changes.is_empty() || problems.is_some()).then_some(Batch {
            changes,
            problems,
            origins: Vec::new(),
        })
    }

    /// Why the initial sync is incomplete: one message per cause, with the affected kinds.
    pub(super) fn waits_for(&self) -> Vec<String> {
        let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for watch in self.watches.iter().filter(|w| !w.ready) {
            let why = match &watch.fault {
                Some(why) => why.to_string(),
                None => "the API server has not sent the complete list yet".to_owned(),
            };
            kinds.entry(why).or_default().push(watch.kind.to_string());
        }
        let sentences = kinds.into_iter();
        sentences
            .map(|(why, kinds)| format!("{}: {why}", kinds.join(", ")))
            .collect()
    }

    /// A message for each watch that blocks the initial sync because of credentials or RBAC.
    pub(super) fn refusals(&self) -> Vec<String> {
        let waiting = self.watches.iter().filter(|w| !w.ready);
        let refused = waiting.filter_map(|w| match &w.fault {
            Some(why) if why.lacks_right() => Some(format!("{}: {why}", w.kind)),
            _ => None,
        });
        refused.collect()
    }

    /// Whether only credential or RBAC errors block the initial sync.
    pub(super) fn is_refused(&self) -> bool {
        let waiting = self.watches.iter().filter(|w| !w.ready).count();
        waiting > 0 && waiting == self.refusals().len()
    }

    fn problems(&self) -> Vec<Problem> {
        let has_peers = self
            .watches
            .iter()
            .any(|w| w.kind == Kind::BgpPeer && !w.known.is_empty());
        let faults = self.watches.iter().filter_map(|w| {
            let refusal = w.fault.clone()?;
            // Kubernetes before 1.33 has no ServiceCIDR, and nothing depends on it there.
            if w.kind == Kind::ServiceCidr && matches!(refusal, Refusal::UnknownKind { .. }) {
                return None;
            }
            // Without a BGPPeer, missing BGP CRDs or RBAC permissions are harmless.
            if w.kind.is_bgp()
                && !has_peers
                && (refusal.lacks_right() || matches!(refusal, Refusal::UnknownKind { .. }))
            {
                return None;
            }
            let consequence = match refusal {
                // A kind that the API server does not serve is optional, so do not warn that its objects are stale.
                Refusal::UnknownKind { .. } => Consequence::Nothing,
                _ => Consequence::Frozen,
            };
            let about = Subject::Kind { kind: w.kind };
            Some(Problem::new(about, Cause::Api { refusal }).so(consequence))
        });
        // Tenants can create any number of invalid objects, so sort their kinds last and clone errors only up to the reporting limit.
        let mut watches: Vec<&Watch> = self.watches.iter().collect();
        watches.sort_by_key(|w| list::is_tenants(Some(w.kind)));
        let of_objects = watches.iter().flat_map(|w| w.problems.values().flatten());
        list::limited(
            faults
                .chain(of_objects.take(list::MAX_PROBLEMS + 1).cloned())
                .collect(),
        )
    }
}

fn is_in_pool_namespace(kind: Kind) -> bool {
    use Kind::{IpAddressPool, L2Advertisement, LegacyConfig};
    kind.is_bgp() || matches!(kind, IpAddressPool | L2Advertisement | LegacyConfig)
}

type Pending = BTreeMap<(Kind, ObjectKey), Option<Object>>;

impl Watch {
    /// Stores a decoded object and queues its change. Returns whether the object's problems changed.
    fn take(&mut self, key: ObjectKey, decoded: Decoded, pending: &mut Pending) -> bool {
        let subject = Subject::object_of(self.kind, key.clone());
        let problem = |error: FieldError, consequence| error.problem(subject.clone(), consequence);
        let beside = |error: FieldError, main| {
            let consequence = error.secondary_consequence(main);
            problem(error, consequence)
        };
        let problems: Vec<Problem> = match decoded {
            Decoded::Good(object, notes) => {
                self.partial.remove(&key);
                self.upsert(key.clone(), *object, pending);
                let notes = notes.into_iter();
                notes
                    .map(|note| problem(note, Consequence::Partial))
                    .collect()
            }
            Decoded::Part(object, error, notes) => {
                let new = self.partial.contains(&key) || !self.known.contains_key(&key);
                let consequence = if new {
                    Consequence::Rest
                } else {
                    Consequence::Kept
                };
                if new {
                    self.partial.insert(key.clone());
                    self.upsert(key.clone(), *object, pending);
                }
                let notes = notes.into_iter();
                let notes = notes.map(|note| beside(note, consequence));
                let error = problem(error, consequence);
                std::iter::once(error).chain(notes).collect()
            }
            Decoded::Broken(_, error, notes) => {
                let kept = if self.known.contains_key(&key) {
                    Consequence::Kept
                } else {
                    Consequence::Unused
                };
                let notes = notes.into_iter();
                let notes = notes.map(|note| beside(note, kept));
                std::iter::once(problem(error, kept)).chain(notes).collect()
            }
            Decoded::Ignored(note) => {
                if self.known.remove(&key).is_some() {
                    pending.insert((self.kind, key.clone()), None);
                }
                let note = note.into_iter();
                note.map(|note| problem(note, Consequence::Nothing))
                    .collect()
            }
        };
        if problems.is_empty() {
            return self.problems.remove(&key).is_some();
        }
        let before = self.problems.insert(key.clone(), problems);
        before.as_ref() != self.problems.get(&key)
    }

    fn upsert(&mut self, key: ObjectKey, mut object: Object, pending: &mut Pending) {
        let known = self.known.get(&key);
        if known == Some(&object) {
            return;
        }
        if let Object::LegacyConfig(config) = &mut object
            && let Some(Object::LegacyConfig(earlier)) = known
        {
            Arc::make_mut(config).inherit(earlier);
            if known == Some(&object) {
                return;
            }
        }
        self.known.insert(key.clone(), object.clone());
        pending.insert((self.kind, key), Some(object));
    }

    fn remove(&mut self, key: ObjectKey, pending: &mut Pending) -> bool {
        let told = self.problems.remove(&key).is_some();
        self.partial.remove(&key);
        if self.known.remove(&key).is_some() {
            pending.insert((self.kind, key), None);
        }
        told
    }
}
