//! Maps clients to DSR hash buckets, and buckets to nodes. Agents of all ferrolb versions must agree on both mappings.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hash::fnv1a;
use smol_str::SmolStr;

use super::rules::BUCKETS;
use crate::datapath::hash::{bytes, lookup3};
use crate::linux::nft::rule::HASH_SEED;
use crate::plan::FrontKey;

/// The hash bucket that the DSR rules compute for a client. `port` is `None` with session affinity.
pub fn bucket(client: IpAddr, port: Option<u16>) -> usize {
    let mut bytes = bytes((client, port.unwrap_or(0)).into());
    if port.is_none() {
        bytes.truncate(bytes.len() - size_of::<u32>());
    }
    ((u64::from(lookup3(&bytes, HASH_SEED)) * u64::from(BUCKETS)) >> u32::BITS) as usize
}

/// Returns the target node of each hash bucket, or an empty list without targets.
///
/// This is rendezvous hashing with bounded loads: the best pairs of node and bucket come first, and a node takes no more than its share.
/// Without that bound, a node with a sixth of the weight would often be 10% off.
pub fn owners(targets: &BTreeMap<SmolStr, u32>) -> Vec<&SmolStr> {
    let total: u64 = targets.values().map(|weight| u64::from(*weight)).sum();
    let (mut pairs, mut room, mut sum) = (Vec::new(), Vec::new(), 0);
    for (node, weight) in targets.iter().filter(|(_, weight)| **weight > 0) {
        let (seed, weight) = (fnv1a(node.bytes()).to_le_bytes(), u64::from(*weight));
        let score = |bucket| (u64::from(lookup3(&seed, bucket)) << u32::BITS) / weight;
        pairs.extend((0..BUCKETS).map(|bucket| (score(bucket), room.len(), bucket as usize)));
        let [before, after] = [sum, sum + weight].map(|sum| sum * u64::from(BUCKETS) / total);
        room.push((node, after - before));
        sum += weight;
    }
    pairs.sort_unstable();
    let mut owners = vec![None; BUCKETS as usize];
    for (_, index, bucket) in pairs {
        if let (Some(owner @ None), Some((node, left @ 1..))) =
            (owners.get_mut(bucket), room.get_mut(index))
        {
            (*owner, *left) = (Some(*node), *left - 1);
        }
    }
    owners.into_iter().flatten().collect()
}

/// Hashes a virtual server to its bit in [`ferrolb_api::forwarding::KeptFlows::servers`], the bitmask in which a node reports the virtual
/// servers where it still has DSR flows.
pub(super) fn server_bit((addr, port, protocol): FrontKey) -> u64 {
    1 << (lookup3(&bytes((addr, port).into()), protocol.number().into()) % u64::BITS)
}

/// Caches each node's hash buckets per set of target nodes during one sync, because most Services have the same targets.
#[derive(Debug, Default)]
pub(super) struct Assignments(BTreeMap<BTreeMap<SmolStr, u32>, BTreeMap<SmolStr, Buckets>>);

impl Assignments {
    pub(super) fn of(&mut self, targets: &BTreeMap<SmolStr, u32>) -> &BTreeMap<SmolStr, Buckets> {
        self.0.entry(targets.clone()).or_insert_with(|| {
            let mut all = BTreeMap::<_, Buckets>::new();
            for (bucket, node) in owners(targets).into_iter().enumerate() {
                all.entry(node.clone()).or_default().insert(bucket);
            }
            all
        })
    }
}
