//! Decides which objects of kind ServiceBGPStatus this node should have: one for each Service that it announces over BGP. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::ObjectKey;
use ferrolb_api::hash::fnv1a;

use super::{Announcement, Changes, DesiredObject};
use crate::publish::changes::StatusChanges;

/// The names of this node's ServiceBGPStatus objects, by Service.
#[derive(Debug, Default)]
pub(in crate::publish) struct Routed(BTreeMap<ObjectKey, String>);

impl Routed {
    /// Returns the changes to the desired ServiceBGPStatus objects.
    pub(in crate::publish) fn wanted(&mut self, news: StatusChanges<'_>) -> Changes {
        let mut changes = Changes::new();
        for key in news.changed.keys() {
            changes.extend(self.0.remove(key).map(|name| (name, None)));
            let Some(entry) = news
                .entries
                .get(key)
                .filter(|entry| !entry.service.uid.is_empty())
            else {
                continue;
            };
            let routes = entry
                .status
                .addresses
                .iter()
                .filter_map(|address| address.bgp.as_ref());
            let peers = BTreeSet::from_iter(
                routes.flat_map(|route| route.peers.iter().map(ToString::to_string)),
            );
            if !peers.is_empty() {
                let name = format!("bgp-{}-{:016x}", entry.service.uid, fnv1a(news.me.bytes()));
                let announcement = Announcement {
                    service: key.clone(),
                    via: Vec::from_iter(peers),
                };
                changes.insert(name.clone(), Some(DesiredObject::Own(announcement)));
                self.0.insert(key.clone(), name);
            }
        }
        changes
    }
}
