//! Decides when changes in the manifest directory take effect. Pure; the clock is an argument.
//!
//! | state | action |
//! |---|---|
//! | a new or changed object | takes effect at once |
//! | an object is broken, or in a file whose name is nearly that of a manifest | keeps its last good state |
//! | an object is missing, and its file has something unreadable | stays, because the unreadable part may be this object |
//! | an object is missing | is removed once it has been missing, and nothing else in the directory has changed, for a while |
//! | the directory is missing | nothing is removed, for any length of time |
//! | an object is in two files | the first by path wins |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change, Place};
use ferrolb_api::object::Object;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, Unreadable, list};
use ferrolb_api::small_set::SmallSet;

use super::document::Manifest;
use super::index::{Identity, Index, held};
use super::scan::Scan;

/// An object missing from the manifests is removed once the directory has been unchanged for `Settings::settle`. Continuous edits extend
/// that wait by at most this factor.
const MAX_SETTLE_FACTOR: u32 = 5;

/// The tracked state of one object in the manifest directory.
#[derive(Debug, Default)]
struct Entry {
    /// The files that define the object, validly or not, sorted by path.
    files: SmallSet<Arc<str>>,
    delivered: Option<Delivered>,
}

#[derive(Debug)]
struct Delivered {
    object: Object,
    origin: Place,
    /// Whether an error invalidated a part of the object.
    partial: bool,
}

/// Tracks the objects delivered from a manifest directory, and their pending removals. Each scan examines only missing objects and those in
/// changed files.
#[derive(Debug)]
pub struct Settle {
    settle: Duration,
    entries: BTreeMap<Identity, Entry>,
    /// The loaded objects that have vanished from the manifests, each with the time when it vanished. The time is `None` if the object may
    /// still be in an unreadable file.
    missing: BTreeMap<Identity, Option<Instant>>,
    /// The problems for objects that are defined in more than one file.
    duplicates: BTreeMap<Identity, Vec<Problem>>,
    problems: Vec<Problem>,
    /// Objects whose file or line has changed, to report with the next batch.
    moved: Vec<(Identity, Place)>,
    /// The last scan in which the manifest directory was readable.
    last: Scan,
    /// Whether the manifest directory has gone missing since the last successful scan.
    directory_missing: bool,
    /// When the content of the directory last changed.
    changed: Option<Instant>,
    /// The earliest time at which an object that awaits removal went missing.
    waiting: Option<Instant>,
}

impl Settle {
    /// Starts with no objects. `settle` is how long an object must be missing from the manifests before it is removed.
    pub fn new(settle: Duration) -> Self {
        Self {
            settle,
            entries: BTreeMap::new(),
            missing: BTreeMap::new(),
            duplicates: BTreeMap::new(),
            problems: Vec::new(),
            moved: Vec::new(),
            last: Scan::default(),
            directory_missing: false,
            changed: None,
            waiting: None,
        }
    }

    /// Returns the object changes from a directory scan, if any. The first successful scan always returns a batch, even an empty one.
    pub fn step(&mut self, scan: Scan, now: Instant) -> Option<Batch> {
        let first = self.changed.is_none();
        if let Some(error) = &scan.missing {
            return if first {
                None
            } else {
                self.on_directory_missing(error, now)
            };
        }
        let directory_missing = std::mem::take(&mut self.directory_missing);
        if !first && !directory_missing && self.last == scan {
            // The directory is unchanged, so only a pending removal can produce a batch.
            self.waiting?;
        } else {
            self.changed = Some(now);
        }
        let last = std::mem::replace(&mut self.last, scan);
        let mut changes = Vec::new();
        self.take_changed(&last, &mut changes);
        self.take_missing(now, &mut changes);
        let mut problems = self.last.problems.clone();
        let read = self.last.files.values();
        problems.extend(read.flat_map(|read| read.problems.iter().cloned()));
        let hiding = self.files_hiding_objects();
        problems.iter_mut().for_each(|p| self.qualify(p, &hiding));
        problems.extend(self.duplicates.values().flatten().cloned());
        self.batch(first, changes, problems)
    }

    /// The manifest files whose previously loaded objects are kept because the file is now misnamed or at least partly unreadable.
    fn files_hiding_objects(&self) -> BTreeSet<&str> {
        let hidden = self.missing.iter().filter(|(_, since)| since.is_none());
        let misnamed = self.last.files.values().filter(|read| read.misnamed);
        let held = misnamed.flat_map(|read| &read.broken);
        let all = hidden.map(|(identity, _)| identity).chain(held);
        let delivered = all.filter_map(|id| self.entries.get(id)?.delivered.as_ref());
        delivered.map(|d| &*d.origin.file).collect()
    }

    /// Changes a manifest error's consequence to `Kept` if an earlier version of the object stays in use, which the file parser cannot
    /// know. `hiding` lists the unreadable files whose earlier objects stay in use.
    fn qualify(&self, problem: &mut Problem, hiding: &BTreeSet<&str>) {
        let identity = match &problem.subject {
            Subject::Object { kind, key } => Some((*kind, key.clone())),
            Subject::Kind { kind } => Some((*kind, ObjectKey::new("", "kube-proxy"))),
            _ => None,
        };
        let entry = identity.as_ref().map(|identity| self.entries.get(identity));
        let delivered = entry.map(|entry| entry.and_then(|e| e.delivered.as_ref()));
        let kept = match (problem.consequence, delivered) {
            (Consequence::Rest, Some(before)) => before.is_some_and(|d| !d.partial),
            (Consequence::Unused | Consequence::Defaults, Some(before)) => before.is_some(),
            (Consequence::Unused, None) => hiding.iter().any(|file| is_in(file, &problem.origin)),
            _ => false,
        };
        if kept {
            problem.consequence = Consequence::Kept;
        }
    }

    /// Handles a missing manifest directory: cancels pending removals and reports the problem.
    fn on_directory_missing(&mut self, error: &str, now: Instant) -> Option<Batch> {
        self.missing.values_mut().for_each(|since| *since = None);
        self.waiting = None;
        self.changed = Some(now);
        self.directory_missing = true;
        let mut problems = self.problems.clone();
        problems.retain(|p| !is_missing(p));
        problems.insert(0, missing(error));
        self.batch(false, Vec::new(), problems)
    }

    /// When the next missing object is due for removal. The caller must rescan then.
    pub fn due(&self) -> Option<Instant> {
        self.waiting.map(|since| self.removal_time(since))
    }

    /// The removal time for an object that went missing at `since`.
    fn removal_time(&self, since: Instant) -> Instant {
        let quiet = self.changed.map_or(since, |c| c.max(since)) + self.settle;
        quiet.min(since + self.settle * MAX_SETTLE_FACTOR)
    }

    /// Processes the objects of the files that differ from the last scan.
    fn take_changed(&mut self, last: &Scan, changes: &mut Vec<Change>) {
        let scan = std::mem::take(&mut self.last);
        let mut touched = BTreeSet::new();
        for path in differing(last, &scan) {
            let file: Arc<str> = path.as_str().into();
            for (identity, _) in last.files.get(path).into_iter().flat_map(|r| held(r)) {
                if let Some(entry) = self.entries.get_mut(&identity) {
                    entry.files.remove(&file);
                }
                touched.insert(identity);
            }
            for (identity, _) in scan.files.get(path).into_iter().flat_map(|r| held(r)) {
                let entry = self.entries.entry(identity.clone()).or_default();
                entry.files.insert(Arc::clone(&file));
                touched.insert(identity);
            }
        }
        let mut index = Index::default();
        for identity in touched {
            self.take(identity, &scan, &mut index, changes);
        }
        self.last = scan;
    }

    /// Picks the winning definition of one object, queues any change, and records whether the object is duplicated or missing.
    fn take<'s>(
        &mut self,
        identity: Identity,
        scan: &'s Scan,
        index: &mut Index<'s>,
        changes: &mut Vec<Change>,
    ) {
        let Some(mut entry) = self.entries.remove(&identity) else {
            return;
        };
        let mut origin: Option<Place> = None;
        let mut duplicates = Vec::new();
        for file in &entry.files {
            let Some(held) = index.get(&scan.files, file, &identity) else {
                continue;
            };
            // The object is invalid in its original file, so keep its last version rather than use a duplicate from another file.
            if held.broken && origin.is_none() {
                let here = entry.delivered.as_ref().map(|d| &d.origin);
                origin = here.filter(|place| place.file == *file).cloned();
            }
            let Some(found) = held.found else {
                continue;
            };
            if let Some(first) = &origin {
                duplicates.push(duplicate_problem(&identity, &found.origin, first));
                continue;
            }
            origin = Some(found.origin.clone());
            if entry.delivered.as_ref().map(|d| &d.origin) != Some(&found.origin) {
                self.moved.push((identity.clone(), found.origin.clone()));
            }
            changes.extend(upsert(&mut entry.delivered, found));
        }
        // The object has left its original file and has only an invalid definition elsewhere. Assume a rename, and keep its last version.
        if origin.is_none()
            && let (Some(delivered), Some(file)) =
                (&mut entry.delivered, (&entry.files).into_iter().next())
        {
            delivered.origin = Place {
                file: Arc::clone(file),
                line: 1,
            };
            origin = Some(delivered.origin.clone());
            self.moved
                .push((identity.clone(), delivered.origin.clone()));
        }
        if origin.is_some() || entry.delivered.is_none() {
            self.missing.remove(&identity);
        } else {
            self.missing.entry(identity.clone()).or_default();
        }
        if duplicates.is_empty() {
            self.duplicates.remove(&identity);
        } else {
            self.duplicates.insert(identity.clone(), duplicates);
        }
        if entry.delivered.is_some() || !entry.files.is_empty() {
            self.entries.insert(identity, entry);
        }
    }

    /// Removes the objects that have been missing from the manifests for long enough to rule out an edit in progress.
    fn take_missing(&mut self, now: Instant, changes: &mut Vec<Change>) {
        let mut gone = Vec::new();
        for (identity, missing) in &mut self.missing {
            let delivered = self
                .entries
                .get(identity)
                .and_then(|e| e.delivered.as_ref());
            let unsure = delivered.is_some_and(|d| may_hide(&self.last, &d.origin.file));
            *missing = (!unsure).then(|| missing.unwrap_or(now));
            gone.extend(missing.map(|since| (identity.clone(), since)));
        }
        self.waiting = None;
        for (identity, since) in gone {
            if self.removal_time(since) <= now {
                self.missing.remove(&identity);
                if let Some(entry) = self.entries.get_mut(&identity) {
                    entry.delivered = None;
                    if entry.files.is_empty() {
                        self.entries.remove(&identity);
                    }
                }
                changes.push(Change::Remove(identity.0, identity.1));
            } else {
                let oldest = self.waiting.map_or(since, |oldest| oldest.min(since));
                self.waiting = Some(oldest);
            }
        }
    }

    fn batch(
        &mut self,
        first: bool,
        mut changes: Vec<Change>,
        problems: Vec<Problem>,
    ) -> Option<Batch> {
        changes.sort_by_key(Change::rank);
        let problems = list::limited(problems);
        let problems = (problems != self.problems).then_some(problems);
        if let Some(problems) = &problems {
            self.problems.clone_from(problems);
        }
        let origins = std::mem::take(&mut self.moved);
        let news = !changes.is_empty() || problems.is_some() || !origins.is_empty();
        (first || news).then_some(Batch {
            changes,
            problems,
            origins,
        })
    }
}

/// Whether the error location `origin` is `file`, a line in `file`, or the directory of `file`.
fn is_in(file: &str, origin: &str) -> bool {
    let line = origin.strip_prefix(file);
    let below = file.strip_prefix(origin);
    line.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
        || below.is_some_and(|rest| rest.starts_with('/'))
}

/// The paths of files that are new, gone or changed.
fn differing<'s>(last: &'s Scan, scan: &'s Scan) -> impl Iterator<Item = &'s String> {
    let gone = last
        .files
        .keys()
        .filter(|path| !scan.files.contains_key(*path));
    let other = scan.files.iter();
    let other = other.filter(|(path, read)| last.files.get(*path) != Some(*read));
    gone.chain(other.map(|(path, _)| path))
}

/// Whether `file` or its directory was partly unreadable, so that an object missing from it may still exist.
fn may_hide(scan: &Scan, file: &str) -> bool {
    scan.files.get(file).is_some_and(|read| read.unknown)
        || scan
            .blind
            .iter()
            .any(|folder| file.starts_with(folder.as_str()))
}

/// Stores a manifest's object and returns the change, if any. A partly decoded object never replaces a fully valid version.
fn upsert(delivered: &mut Option<Delivered>, found: &Manifest) -> Option<Change> {
    if found.partial
        && let Some(delivered) = delivered.as_mut().filter(|d| !d.partial)
    {
        delivered.origin.clone_from(&found.origin);
        return None;
    }
    let mut object = std::borrow::Cow::Borrowed(&found.object);
    if let Object::LegacyConfig(config) = object.as_ref()
        && let Some(Object::LegacyConfig(earlier)) = delivered.as_ref().map(|d| &d.object)
    {
        let mut config = Arc::clone(config);
        Arc::make_mut(&mut config).inherit(earlier);
        object = std::borrow::Cow::Owned(Object::LegacyConfig(config));
    }
    if let Some(delivered) = delivered.as_mut().filter(|d| d.object == *object) {
        delivered.origin.clone_from(&found.origin);
        delivered.partial = found.partial;
        return None;
    }
    let object = object.into_owned();
    *delivered = Some(Delivered {
        object: object.clone(),
        origin: found.origin.clone(),
        partial: found.partial,
    });
    Some(Change::Upsert(object))
}

fn missing(error: &str) -> Problem {
    let cause = Cause::Unreadable {
        what: Unreadable::Manifests,
        error: error.to_owned(),
    };
    Problem::new(Subject::Input, cause).so(Consequence::Frozen)
}

fn is_missing(problem: &Problem) -> bool {
    let manifests = Unreadable::Manifests;
    matches!(&problem.cause, Cause::Unreadable { what, .. } if *what == manifests)
}

fn duplicate_problem((kind, key): &Identity, origin: &Place, first: &Place) -> Problem {
    let cause = Cause::Duplicate {
        first: first.to_string(),
    };
    Problem::new(Subject::object_of(*kind, key.clone()), cause).at(origin.to_string())
}
