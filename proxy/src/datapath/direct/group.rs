//! Defines a DSR node group (the nodes that serve a virtual server, as reached from one interface) and builds its nftables elements. Pure.

use std::collections::BTreeMap;

use ferrolb_api::forwarding::Buckets;
use smol_str::SmolStr;

use super::buckets::owners;
use super::rules::{BUCKETS, name};
use crate::datapath::elements::{Item, item};
use crate::linux::nft::rule::{Key, Value, Verdict};
use crate::plan::FrontKey;

/// A virtual server, and the index of the interface on which its packets arrive.
pub(super) type Server = (FrontKey, u32);

/// A peer node that may have flows of a virtual server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Other {
    pub(super) mac: [u8; 6],
    /// The DSR client hash buckets in which this peer node may still have flows, although new flows go to another node.
    pub(super) kept: Buckets,
    /// Whether this peer node is unreachable. If so, DSR sends it only the TCP segments and ICMP errors that match no other node's flows.
    pub(super) has_failed: bool,
    /// Whether DSR withholds SYNs from this peer node, so that its clients with session affinity move elsewhere. Needed when the peer's
    /// agent is down, because its outdated rules would keep accepting those clients.
    pub(super) gets_no_syn: bool,
}

impl Other {
    /// The name of the nftables map that lists this peer among the nodes to try for a DSR packet of an unknown flow.
    fn map(&self) -> &'static str {
        if self.has_failed || self.gets_no_syn {
            name::ASK_FAILED
        } else {
            name::ASK
        }
    }
}

/// The nodes and settings with which the DSR rules steer a virtual server's packets. The empty group steers nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Group {
    /// The nodes that get new connections, with their weights. This node may be among them.
    pub(super) targets: BTreeMap<SmolStr, u32>,
    pub(super) others: BTreeMap<SmolStr, Other>,
    /// This node's MAC address.
    pub(super) mac: [u8; 6],
    /// This node has endpoints for new flows.
    pub(super) is_serving: bool,
    /// A packet of an unknown flow visits all other nodes, as in version 1 of the DSR steering protocol.
    pub(super) visits_all: bool,
    /// With session affinity, the chain that records a client. The client source IP alone then selects the bucket.
    pub(super) affinity: Option<&'static str>,
}

/// The nftables elements of a group of target nodes, keyed by the group's `number`.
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
        // When searching nodes for a flow, try the hash bucket's current target first: if a client reused its port, that node has the newer
        // connection. `asked` keeps a node from being searched twice.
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
    let has_former_targets = all.iter().any(|(map, _)| *map != name::BUCKETS);
    if !has_former_targets && !group.visits_all && group.affinity.is_none() {
        all.push(item(name::SETTLED, [key], None));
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
