//! The nodes of a virtual server, as one interface of this node reaches them, and the elements that say so. Pure.

use std::collections::BTreeMap;

use ferrolb_api::forwarding::Buckets;
use smol_str::SmolStr;

use super::buckets::owners;
use super::rules::{BUCKETS, name};
use crate::datapath::elements::{Item, item};
use crate::linux::nft::rule::{Key, Value, Verdict};
use crate::plan::FrontKey;

/// A front, and the index of the interface on which its packets arrive.
pub(super) type Server = (FrontKey, u32);

/// Another node that may have flows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Other {
    pub(super) mac: [u8; 6],
    /// The buckets in which the node may have flows without being their target.
    pub(super) kept: Buckets,
    /// It cannot be reached. It gets only the TCP segments and ICMP errors that no other node knows.
    pub(super) has_failed: bool,
    /// It is not asked about a new connection of a client with affinity. It should serve none, and without its agent it still would.
    pub(super) gets_no_syn: bool,
}

impl Other {
    /// The map that leads to it in a second chance.
    fn map(&self) -> &'static str {
        if self.has_failed || self.gets_no_syn {
            name::ASK_FAILED
        } else {
            name::ASK
        }
    }
}

/// All that the rules need to know. The empty group steers nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Group {
    /// The nodes that get new connections, with their weights. This node may be among them.
    pub(super) targets: BTreeMap<SmolStr, u32>,
    pub(super) others: BTreeMap<SmolStr, Other>,
    /// This node's MAC address.
    pub(super) mac: [u8; 6],
    /// This node has endpoints for new flows.
    pub(super) is_serving: bool,
    /// A second chance visits all others, as in steering 1.
    pub(super) visits_all: bool,
    /// The client's address alone selects the bucket, and this chain records a client.
    pub(super) affinity: Option<&'static str>,
}

/// The elements of a group that has this number.
pub(super) fn elements(group: &Group, number: u32, me: &str) -> Vec<Item> {
    let (key, owners, mut all) = (Key::Number(number), owners(&group.targets), Vec::new());
    let of = |has_failed| {
        group
            .others
            .iter()
            .filter(move |(_, other)| other.has_failed == has_failed)
    };
    let mut in_order = Vec::from_iter(group.others.values());
    in_order.sort_by_key(|other| (other.has_failed, other.gets_no_syn));
    for bucket in 0..BUCKETS {
        let owner = owners
            .get(bucket as usize)
            .and_then(|node| group.others.get(*node))
            .map(|other| other.mac);
        let key = [key, Key::Number(bucket)];
        all.extend(owner.map(|mac| item(name::BUCKETS, key, Some(Value::Mac(mac)))));
        let former = in_order
            .iter()
            .filter(|other| other.kept.contains(bucket as usize) && Some(other.mac) != owner)
            .map(|other| (other.map(), other.mac));
        let mut former = former.peekable();
        if group.visits_all || former.peek().is_none() {
            continue;
        }
        // The owner comes first: it has the latest connection from a port. No node is asked twice, even if two have one MAC address.
        let mut asked = vec![group.mac];
        for (map, mac) in owner.map(|mac| (name::ASK, mac)).into_iter().chain(former) {
            if let Some(last) = asked.last().filter(|_| !asked.contains(&mac)) {
                all.push(item(
                    map,
                    [key[0], key[1], Key::Mac(*last)],
                    Some(Value::Mac(mac)),
                ));
                asked.push(mac);
            }
        }
    }
    let visited = [
        (name::FIRST, of(false).next().filter(|_| group.visits_all)),
        (name::NEXT, of(false).find(|(node, _)| node.as_str() > me)),
        (name::SILENT, of(true).next().filter(|_| group.visits_all)),
    ];
    all.extend(
        visited
            .into_iter()
            .filter_map(|(map, node)| Some(item(map, [key], Some(Value::Mac(node?.1.mac))))),
    );
    if group.is_serving {
        all.push(item(name::SERVING, [key], None));
    }
    all.extend(group.affinity.map(|_| item(name::STICKY, [key], None)));
    let timeout = group
        .affinity
        .filter(|_| group.is_serving)
        .map(|chain| Value::Verdict(Verdict::Goto(chain)));
    all.extend(timeout.map(|chain| item(name::TIMEOUTS, [key], Some(chain))));
    all
}
