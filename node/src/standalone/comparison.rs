//! Compares this member's manifests with those of the other members. ferrolb does not replicate manifests, so a node's directory may be
//! empty or out of date. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::internal::abridged;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};

use super::inventory::{self, Bucket, POOLS};
use crate::agreement::machine::View;
use crate::agreement::manifests::{BUCKETS, ManifestMessage};
use crate::agreement::table::Name;

#[cfg(test)]
mod tests;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How often the manifest digests are resent, which also retries a lost request.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How long manifests must differ before that is reported, because updates reach the nodes one after the other.
pub(super) const REPORT_DELAY: Duration = Duration::from_secs(10);
/// The size limit of the object list in one manifest comparison message.
const MAX_LIST_BYTES: usize = 950;
/// The maximum number of manifest objects stored for one hash bucket of another member.
const MAX_OBJECTS_PER_BUCKET: usize = 16_384;
/// How many manifest objects a problem names for each kind of difference.
const MAX_OBJECTS_NAMED: usize = 3;

#[derive(Debug)]
pub(super) struct Comparison {
    me: Name,
    view: View,
    /// The hash buckets of this node's manifest objects. Empty until the manifests have been read and there is a member to compare with.
    own: Vec<Bucket>,
    /// The manifest changes not yet applied to the hash buckets in `own`. `None` until the manifests have been read.
    backlog: Option<BTreeMap<(Kind, ObjectKey), Option<Object>>>,
    peers: BTreeMap<Name, Peer>,
    /// When the manifest digests are next sent. `None`: now.
    next: Option<Instant>,
}

#[derive(Debug, Default)]
struct Peer {
    has_same_version: bool,
    sums: Vec<u32>,
    /// The manifest objects that the member has listed so far, for the hash buckets that differ from ours.
    listed: BTreeMap<usize, Bucket>,
    differs_since: Option<Instant>,
    is_reported: bool,
}

impl Peer {
    /// The member's manifest objects in hash bucket `index`, if they are fully known.
    fn bucket<'a>(&'a self, index: usize, own: &'a [Bucket]) -> Option<&'a Bucket> {
        let mut known = own.get(index).into_iter().chain(self.listed.get(&index));
        known.find(|bucket| Some(&bucket.sum()) == self.sums.get(index))
    }

    /// The request for the member's next unknown manifest objects, if any.
    fn request(&self, own: &[Bucket]) -> Option<ManifestMessage> {
        let bucket = (0..own.len()).find(|index| self.bucket(*index, own).is_none())?;
        let skip = self.listed.get(&bucket).map_or(0, |b| b.objects().len());
        Some(ManifestMessage::List { bucket, skip })
    }

    /// The manifest objects that the member is missing, those that only it has, and those whose content differs.
    fn differences<'a>(&'a self, own: &'a [Bucket]) -> [Vec<&'a str>; 3] {
        let [mut lacking, mut extra, mut other] = [const { Vec::new() }; 3];
        for (index, mine) in own.iter().enumerate() {
            let Some(theirs) = self.bucket(index, own).filter(|b| b.sum() != mine.sum()) else {
                continue;
            };
            let (mine, theirs) = (mine.objects(), theirs.objects());
            for (name, digest) in mine {
                match theirs.get(name) {
                    None => lacking.push(name.as_str()),
                    Some(theirs) if theirs != digest && self.has_same_version => {
                        other.push(&**name)
                    }
                    Some(_) => {}
                }
            }
            let only_theirs = theirs.keys().filter(|name| !mine.contains_key(*name));
            extra.extend(only_theirs.map(String::as_str));
        }
        [lacking, extra, other]
    }

    fn problem(&self, name: &Name, own: &[Bucket]) -> Option<Problem> {
        let kinds = [
            "that node is missing",
            "only that node has",
            "that node has a different version of",
        ];
        let kinds = kinds.into_iter().zip(self.differences(own));
        let parts = kinds.filter(|(_, all)| !all.is_empty());
        let parts =
            Vec::from_iter(parts.map(|(kind, all)| format!("{kind} {}", abridged_list(all))));
        let text = format!(
            "its manifests differ from those of this node: {}. Put the same manifests on every node",
            parts.join("; ")
        );
        let subject = Subject::object_of(Kind::Node, ObjectKey::new("", name));
        (!parts.is_empty())
            .then(|| Problem::new(subject, Cause::reported(kinds::MANIFESTS_DIFFER, text)))
    }
}

/// Lists a few differing manifest objects for a message. Services come first, because they explain the most.
fn abridged_list(mut names: Vec<&str>) -> String {
    names.sort_unstable_by_key(|name| (!name.starts_with("Service "), *name));
    abridged(names.iter(), MAX_OBJECTS_NAMED)
}

impl Comparison {
    pub(super) fn new(me: Name) -> Self {
        Self {
            me,
            view: View::default(),
            own: Vec::new(),
            backlog: None,
            peers: BTreeMap::new(),
            next: None,
        }
    }

    /// Records changes to this node's manifests.
    pub(super) fn source(&mut self, changes: &[Change]) {
        let changes = changes.iter().map(|change| match change {
            Change::Upsert(object) => ((object.kind(), object.key()), Some(object.clone())),
            Change::Remove(kind, key) => ((*kind, key.clone()), None),
        });
        // A KubeProxyConfiguration may legitimately differ between nodes.
        let shared = changes.filter(|((kind, _), _)| *kind != Kind::ProxyConfig);
        let backlog = self.backlog.get_or_insert_default();
        for (id, object) in shared {
            match object {
                None if self.own.is_empty() => _ = backlog.remove(&id),
                object => _ = backlog.insert(id, object),
            }
        }
    }

    pub(super) fn set_view(&mut self, mut view: View) {
        view.live.remove(&self.me);
        self.peers.retain(|name, _| view.live.contains(name));
        if view.live != self.view.live {
            self.next = None;
        }
        self.view = view;
    }

    /// Handles a manifest comparison message, and returns the reply, if any.
    pub(super) fn receive(
        &mut self,
        from: &Name,
        message: ManifestMessage,
    ) -> Option<ManifestMessage> {
        match message {
            ManifestMessage::Digests { version, sums } => {
                let peer = self.peers.entry(from.clone()).or_default();
                let is_same = |index: &usize| sums.get(*index) == peer.sums.get(*index);
                peer.listed.retain(|index, _| is_same(index));
                peer.has_same_version = version == VERSION;
                peer.sums = sums;
                peer.request(&self.own)
            }
            ManifestMessage::List { bucket, skip } => {
                let (asked, mut bytes) = (self.own.get(bucket)?, 0);
                let objects = asked.objects().iter().skip(skip);
                let objects = objects.map(|(name, digest)| (name.clone(), *digest));
                let objects = objects.take_while(|object| {
                    bytes += 1 + serde_json::to_vec(object).map_or(0, |text| text.len());
                    bytes <= MAX_LIST_BYTES
                });
                Some(ManifestMessage::Objects {
                    bucket,
                    sum: asked.sum(),
                    skip,
                    objects: objects.collect(),
                })
            }
            ManifestMessage::Objects {
                bucket,
                sum,
                skip,
                objects,
            } => {
                let peer = self.peers.get_mut(from);
                let peer = peer.filter(|peer| peer.sums.get(bucket) == Some(&sum))?;
                let listed = peer.listed.entry(bucket).or_default();
                if skip != listed.objects().len() || skip >= MAX_OBJECTS_PER_BUCKET {
                    return None;
                }
                for (name, digest) in objects {
                    listed.set(name, Some(digest));
                }
                let has_advanced = listed.objects().len() > skip || listed.sum() == sum;
                peer.request(&self.own).filter(|_| has_advanced)
            }
        }
    }

    /// Updates this node's manifest digests, and logs lasting differences from other members. Returns the digest message if one is due.
    pub(super) fn tick(&mut self, now: Instant) -> Option<ManifestMessage> {
        if self.view.live.is_empty() {
            return None;
        }
        let backlog = std::mem::take(self.backlog.as_mut()?);
        self.own.resize_with(BUCKETS, Bucket::default);
        let is_due = !backlog.is_empty() || self.next.is_none_or(|at| now >= at);
        for ((kind, key), object) in backlog {
            let (index, name) = inventory::place(kind, &key);
            if let Some(bucket) = self.own.get_mut(index) {
                bucket.set(name, object.as_ref().map(inventory::digest));
            }
        }
        let sums = || self.own.iter().map(Bucket::sum);
        for (name, peer) in &mut self.peers {
            let differs = sums().ne(peer.sums.iter().copied());
            peer.differs_since = differs.then(|| peer.differs_since.unwrap_or(now));
            let has_lasted = peer
                .differs_since
                .is_some_and(|at| now >= at + REPORT_DELAY);
            let is_new = has_lasted && !peer.is_reported;
            peer.is_reported = has_lasted;
            if is_new && let Some(problem) = peer.problem(name, &self.own) {
                tracing::warn!("{problem}");
            }
        }
        if !is_due {
            return None;
        }
        self.next = Some(now + REPEAT_INTERVAL);
        Some(ManifestMessage::Digests {
            version: VERSION.to_owned(),
            sums: sums().collect(),
        })
    }

    /// Whether this node and the peers that satisfy `agrees` are a majority of the known members. Dead or silent members count against.
    fn is_majority(&self, agrees: impl Fn(&Peer) -> bool) -> bool {
        let others = self.peers.values().filter(|peer| agrees(peer)).count();
        self.backlog.is_some() && 2 * (1 + others) > self.view.known
    }

    /// Whether a Service that is missing from this node's manifests is also missing on a majority of members.
    pub(super) fn is_deleted(&self, service: &ObjectKey) -> bool {
        let (index, name) = inventory::place(Kind::Service, service);
        let lacks = |bucket: &Bucket| !bucket.objects().contains_key(&name);
        self.is_majority(|peer| peer.bucket(index, &self.own).is_some_and(lacks))
    }

    /// Whether a majority of members has the same pools as this node.
    pub(super) fn are_pools_shared(&self) -> bool {
        let changed = || self.backlog.iter().flatten();
        let has_changed = || changed().any(|((kind, _), _)| inventory::defines_pools(*kind));
        let own = self.own.get(POOLS).map(Bucket::sum);
        self.is_majority(|peer| {
            own.is_some() && peer.sums.get(POOLS).copied() == own && !has_changed()
        })
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let reported = self.peers.iter().filter(|(_, peer)| peer.is_reported);
        reported.filter_map(|(name, peer)| peer.problem(name, &self.own))
    }
}
