//! The nodes of a virtual server, as one interface of this node reaches them. Pure.

use std::collections::BTreeMap;

use ferrolb_api::forwarding::{Exclusion, Lan, Lans};
use smol_str::SmolStr;

use super::buckets::owners;
use crate::datapath::elements::{Item, item};
use crate::kernel::rule::{Key, Value, Verdict};
use crate::kernel::table::affinity::remember;
use crate::kernel::table::direct::name;
use crate::plan::direct::Direct;

/// All that the rules need to know. The empty group steers nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Group {
    /// The nodes that get new connections, with their weights. This node may be among them.
    targets: BTreeMap<SmolStr, u32>,
    /// The other nodes that may have connections.
    others: BTreeMap<SmolStr, [u8; 6]>,
    /// One that would be a target if it were heard.
    silent: Option<[u8; 6]>,
    /// The chain that records a client.
    affinity: Option<&'static str>,
}

impl Group {
    /// `leaving` are the nodes that had endpoints a short time ago. Also returns the nodes that are kept from being targets.
    pub(super) fn new<'a>(
        direct: &'a Direct,
        leaving: impl Iterator<Item = &'a SmolStr>,
        me: &str,
        (lans, lan): (&Lans, &Lan),
    ) -> (Self, BTreeMap<SmolStr, Exclusion>) {
        let mut group = Self {
            affinity: direct.affinity.map(remember),
            ..Self::default()
        };
        let mut excluded = BTreeMap::new();
        for (node, &weight) in direct.nodes.iter().chain(leaving.map(|node| (node, &0))) {
            let mac = lan.members.get(node).and_then(|macs| macs.first().copied());
            let exclusion = match lans.members.get(node) {
                _ if node == me => None,
                None => Some(Exclusion::NoMember),
                Some(why) => why.or(mac.is_none().then_some(Exclusion::OtherLan)),
            };
            match exclusion {
                None => {
                    group.others.extend(mac.map(|mac| (node.clone(), mac)));
                    group
                        .targets
                        .extend((weight > 0).then(|| (node.clone(), weight)));
                }
                Some(_) if weight == 0 => {}
                Some(why) => {
                    group.silent = group.silent.or(mac.filter(|_| why == Exclusion::Silent));
                    excluded.insert(node.clone(), why);
                }
            }
        }
        (group, excluded)
    }

    /// Leaves the other nodes out of the second chance, for flows that only targets keep.
    pub(super) fn retain_targets(&mut self) {
        self.others
            .retain(|node, _| self.targets.contains_key(node));
    }

    pub(super) fn targets(&self) -> &BTreeMap<SmolStr, u32> {
        &self.targets
    }

    /// Its elements, if it has this number.
    pub(super) fn elements(&self, number: u32, me: &str) -> Vec<Item> {
        let key = Key::Number(number);
        let buckets = (0..)
            .zip(owners(&self.targets))
            .filter_map(|(bucket, node)| {
                let mac = Value::Mac(*self.others.get(node)?);
                Some(item(name::BUCKETS, [key, Key::Number(bucket)], Some(mac)))
            });
        let next = self.others.iter().find(|(node, _)| node.as_str() > me);
        let nodes = [
            (name::FIRST, self.others.values().next()),
            (name::NEXT, next.map(|(_, mac)| mac)),
            (name::SILENT, self.silent.as_ref()),
        ];
        let nodes = nodes
            .into_iter()
            .filter_map(|(map, mac)| Some(item(map, [key], Some(Value::Mac(*mac?)))));
        let is_target = self.targets.contains_key(me);
        let timeout = self
            .affinity
            .filter(|_| is_target)
            .map(|chain| Value::Verdict(Verdict::Goto(chain)));
        buckets
            .chain(nodes)
            .chain(is_target.then(|| item(name::SERVING, [key], None)))
            .chain(self.affinity.map(|_| item(name::STICKY, [key], None)))
            .chain(timeout.map(|chain| item(name::TIMEOUTS, [key], Some(chain))))
            .collect()
    }
}
