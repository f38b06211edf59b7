//! The best known ownership claim for each existing VIP, with an index by claimant and a digest that every change updates.
//!
//! Claims for VIPs that do not exist here yet are kept outside the table and the digest. Nodes learn of a new VIP at different times,
//! and a claim that arrives first must not be lost. These claims are forgotten after a while.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use super::rules::Claim;
use crate::ownership::message::{ClaimEntry, NodeName};

/// The maximum number of ownership claims stored for VIPs that this node has not learnt of yet.
const MAX_EARLY_CLAIMS: usize = 16_384;

/// One VIP's winning ownership claim, and the highest epoch (generation number) of any claim to the VIP.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slot {
    pub(crate) claim: Option<Claim>,
    /// The highest epoch (generation number) seen in any ownership claim to the VIP.
    pub(crate) highest: u64,
}

/// The best known ownership claim for each existing VIP.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    slots: BTreeMap<IpAddr, Slot>,
    by_node: BTreeMap<NodeName, BTreeSet<IpAddr>>,
    digest: u64,
    early: BTreeMap<IpAddr, (ClaimEntry, Duration)>,
    /// VIPs that were added, were removed or may have changed announcer since the last `take_touched`.
    touched: BTreeSet<IpAddr>,
}

impl Claims {
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn get(&self, addr: &IpAddr) -> Option<&Slot> {
        self.slots.get(addr)
    }

    pub(crate) fn claim(&self, addr: &IpAddr) -> Option<&Claim> {
        self.slots.get(addr)?.claim.as_ref()
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.slots.keys()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&IpAddr, &Claim)> {
        self.slots
            .iter()
            .filter_map(|(a, s)| s.claim.as_ref().map(|c| (a, c)))
    }

    /// The VIPs that `node` claims.
    pub(crate) fn of(&self, node: &NodeName) -> impl Iterator<Item = &IpAddr> {
        self.by_node.get(node).into_iter().flatten()
    }

    /// The VIPs that `node` owns, for round-robin use: yields those greater than `last`, then wraps around and yields all of them.
    pub(crate) fn after(
        &self,
        node: &NodeName,
        last: Option<IpAddr>,
    ) -> impl Iterator<Item = &IpAddr> {
        let all = self.by_node.get(node).into_iter();
        let from = (last.map_or(Unbounded, Excluded), Unbounded);
        all.flat_map(move |all| all.range(from).chain(all))
    }

    /// How many VIPs `node` claims.
    pub(crate) fn load(&self, node: &NodeName) -> usize {
        self.by_node.get(node).map_or(0, BTreeSet::len)
    }

    /// Records an epoch seen in a claim to the VIP, so that later claims exceed it.
    pub(crate) fn record_epoch(&mut self, addr: &IpAddr, epoch: u64) {
        if let Some(slot) = self.slots.get_mut(addr) {
            slot.highest = slot.highest.max(epoch);
        }
    }

    /// Replaces or clears a VIP's ownership claim. Does nothing for an unknown VIP.
    pub(crate) fn set(&mut self, addr: IpAddr, claim: Option<Claim>) {
        let Some(slot) = self.slots.get_mut(&addr) else {
            return;
        };
        self.touched.insert(addr);
        if let Some(old) = slot.claim.take() {
            self.digest ^= old.digest(&addr);
            if let Some(set) = self.by_node.get_mut(&old.node) {
                set.remove(&addr);
                if set.is_empty() {
                    self.by_node.remove(&old.node);
                }
            }
        }
        if let Some(new) = &claim {
            self.digest ^= new.digest(&addr);
            slot.highest = slot.highest.max(new.epoch);
            self.by_node
                .entry(new.node.clone())
                .or_default()
                .insert(addr);
        }
        slot.claim = claim;
    }

    /// Removes and returns all VIP ownership claims, but keeps each VIP's highest epoch.
    pub(crate) fn drain(&mut self) -> Vec<ClaimEntry> {
        let old: Vec<ClaimEntry> = self.iter().map(|(a, c)| c.entry(*a)).collect();
        self.touched.extend(old.iter().map(|entry| entry.addr));
        for slot in self.slots.values_mut() {
            slot.claim = None;
        }
        self.by_node.clear();
        self.digest = 0;
        old
    }

    /// Notes that another node may announce these VIPs now.
    pub(crate) fn mark_touched(&mut self, addrs: impl IntoIterator<Item = IpAddr>) {
        self.touched.extend(addrs);
    }

    /// Records that the announcer of each VIP claimed by `node` may have changed.
    pub(crate) fn mark_node_claims_touched(&mut self, node: &NodeName) {
        let claimed = self.by_node.get(node).into_iter().flatten();
        self.touched.extend(claimed);
    }

    /// The VIPs whose claim or announcer may have changed since the last call.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.touched)
    }

    /// Stores a claim to a VIP that this node has not learnt of yet.
    pub(crate) fn keep_early(&mut self, entry: &ClaimEntry, now: Duration) {
        let known = self.early.get(&entry.addr);
        let newer = known.is_none_or(|(old, _)| old.epoch <= entry.epoch);
        if newer && (known.is_some() || self.early.len() < MAX_EARLY_CLAIMS) {
            self.early.insert(entry.addr, (entry.clone(), now));
        }
    }

    pub(crate) fn forget_early(&mut self, before: Duration) {
        self.early.retain(|_, (_, at)| *at >= before);
    }

    /// Adds a VIP. Returns any claim to the VIP that arrived earlier.
    pub(crate) fn add(&mut self, addr: IpAddr) -> Option<ClaimEntry> {
        self.slots.entry(addr).or_default();
        self.early.remove(&addr).map(|(e, _)| e)
    }

    /// Removes a VIP and everything known about it.
    pub(crate) fn remove(&mut self, addr: IpAddr) {
        self.set(addr, None);
        self.slots.remove(&addr);
    }
}
