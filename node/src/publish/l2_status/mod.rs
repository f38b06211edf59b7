//! Decides which objects of kind ServiceL2Status should exist, as seen by this node. Pure: `write` sends the requests.
//!
//! There is one object for each Service and family, written by the node that announces it. Its name is derived from the Service,
//! so the next announcer replaces it. The node that wrote an object may be dead. So the elected member removes the object once
//! nobody has announced the addresses for a while.

mod objects;
pub(super) mod routed;
#[cfg(test)]
mod tests;
pub(crate) mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::l2_status::name;
use ferrolb_api::delta::Delta;
use ferrolb_api::family::Family;

use crate::publish::changes::StatusChanges;
use crate::report::cache::Entry;
use crate::report::model::{AddressStatus, ServiceStatus};

/// How long a VIP must have no announcer before its ServiceL2Status is deleted. Much longer than a failover.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a ServiceL2Status or ServiceBGPStatus: a Service, and where this node announces it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) service: ObjectKey,
    /// The announcing interfaces (layer 2) or the peer names (BGP).
    pub(super) via: Vec<String>,
}

/// The ServiceL2Status or ServiceBGPStatus objects that should exist, and those that should not, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DesiredObjects {
    /// The uid of this node's Node object, which owns the ServiceL2Status and ServiceBGPStatus objects: they are deleted together with the
    /// Node.
    pub(super) owner: Option<String>,
    /// The ServiceL2Status or ServiceBGPStatus objects that this node should write, by name.
    pub(super) own: BTreeMap<String, Announcement>,
    /// The names of the ServiceL2Status objects to delete, because no node announces their VIPs.
    pub(super) orphaned: BTreeSet<String>,
}

/// Changes to the desired ServiceL2Status or ServiceBGPStatus objects, by name. `None` means that this node no longer owns the object, and
/// does not consider it orphaned.
pub(super) type Changes = Delta<String, DesiredObject>;

/// The desired state of one ServiceL2Status or ServiceBGPStatus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DesiredObject {
    /// This node should write the ServiceL2Status or ServiceBGPStatus.
    Own(Announcement),
    /// No node announces the VIPs, so the ServiceL2Status should be deleted, whichever node wrote it.
    Orphaned,
}

/// The announcer of the VIPs that one ServiceL2Status describes, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Announcer {
    /// This node announces the VIPs.
    Me(Announcement),
    /// No node has announced the VIPs since the given time. Only the elected leader tracks this.
    Nobody(Instant),
}

/// Tracks each Service's announcer, to derive the desired ServiceL2Status objects.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    services: BTreeMap<ObjectKey, BTreeMap<String, Announcer>>,
    /// The ServiceL2Status objects whose VIPs have had no announcer for less than `ORPHAN_TIMEOUT`, oldest first.
    waiting: BTreeSet<(Instant, String)>,
    elected: bool,
    /// ServiceL2Status changes, held back until this agent has learnt each VIP's owner.
    changes: Changes,
}

impl Announcements {
    /// Returns the changes to the desired ServiceL2Status objects. Call this after every status change, and at [`Announcements::due`].
    /// Returns nothing until this node has learnt each VIP's owner, and then all changes at once.
    pub(super) fn wanted(&mut self, news: StatusChanges<'_>, now: Instant) -> Changes {
        let elected = news.elected;
        if self.elected != elected {
            self.elected = elected;
            for (key, entry) in news.entries {
                self.service(key, Some(entry), news.me, now);
            }
        }
        for key in news.changed.keys() {
            self.service(key, news.entries.get(key), news.me, now);
        }
        if !news.settled {
            return Changes::new();
        }
        while let Some((since, name)) = self.waiting.pop_first() {
            if now.saturating_duration_since(since) < ORPHAN_TIMEOUT {
                self.waiting.insert((since, name));
                break;
            }
            self.changes.insert(name, Some(DesiredObject::Orphaned));
        }
        std::mem::take(&mut self.changes)
    }

    /// When the next ServiceL2Status will have been without an announcer for `ORPHAN_TIMEOUT`.
    pub(super) fn due(&self) -> Option<Instant> {
        self.waiting
            .first()
            .map(|(since, _)| *since + ORPHAN_TIMEOUT)
    }

    /// Updates the announcer of each of a Service's IP families.
    fn service(&mut self, key: &ObjectKey, entry: Option<&Entry>, me: &str, now: Instant) {
        let mut before = self.services.remove(key).unwrap_or_default();
        let mut after = BTreeMap::new();
        let named = entry.filter(|e| !e.service.uid.is_empty());
        for (entry, (family, addresses)) in named
            .into_iter()
            .flat_map(|e| families(&e.status).map(move |f| (e, f)))
        {
            let name = name(&entry.service.uid, family);
            let is_own = |a: &&&AddressStatus| a.node.as_deref() == Some(me);
            let announcer = if let Some(own) = addresses.iter().find(is_own) {
                Announcer::Me(Announcement {
                    service: key.clone(),
                    via: own.interfaces.to_vec(),
                })
            } else if self.elected && addresses.iter().all(|a| a.node.is_none()) {
                match before.get(&name) {
                    Some(Announcer::Nobody(since)) => Announcer::Nobody(*since),
                    _ => Announcer::Nobody(now),
                }
            } else {
                continue;
            };
            let old = before.remove(&name);
            if old.as_ref() != Some(&announcer) {
                self.release_announcer(&name, old);
                match &announcer {
                    Announcer::Me(own) => {
                        self.changes
                            .insert(name.clone(), Some(DesiredObject::Own(own.clone())));
                    }
                    Announcer::Nobody(since) => {
                        self.waiting.insert((*since, name.clone()));
                    }
                }
            }
            after.insert(name, announcer);
        }
        for (name, old) in before {
            self.release_announcer(&name, Some(old));
        }
        if !after.is_empty() {
            self.services.insert(key.clone(), after);
        }
    }

    fn release_announcer(&mut self, name: &str, old: Option<Announcer>) {
        match old {
            None => return,
            Some(Announcer::Nobody(since)) => {
                self.waiting.remove(&(since, name.to_owned()));
            }
            Some(Announcer::Me(_)) => {}
        }
        self.changes.insert(name.to_owned(), None);
    }
}

pub(super) fn apply(wanted: &mut DesiredObjects, changes: Changes) {
    for (name, want) in changes {
        wanted.own.remove(&name);
        wanted.orphaned.remove(&name);
        match want {
            Some(DesiredObject::Own(announcement)) => {
                wanted.own.insert(name, announcement);
            }
            Some(DesiredObject::Orphaned) => {
                wanted.orphaned.insert(name);
            }
            None => {}
        }
    }
}

fn families(service: &ServiceStatus) -> impl Iterator<Item = (Family, Vec<&AddressStatus>)> {
    Family::ALL.into_iter().filter_map(|family| {
        let of = |a: &&AddressStatus| Family::of(a.ip) == family;
        let addresses: Vec<_> = service.addresses.iter().filter(of).collect();
        (!addresses.is_empty()).then_some((family, addresses))
    })
}
