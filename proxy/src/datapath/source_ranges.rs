//! Orders the operations on `loadBalancerSourceRanges` so that a refused operation never admits other clients. Pure.
//!
//! The kernel commits the rest of a batch if it refuses one element. So the elements that limit a virtual server are written before its
//! others, and removed after them. A virtual server whose limit is refused serves nobody until it can be written.

use std::collections::{BTreeMap, BTreeSet};

use super::elements::server_key;
use super::kernel::Observed;
use super::nftables::rules::name;
use super::rules::set;
use crate::linux::Op;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::{Element, Family, Key};
use crate::plan::FrontKey;

fn front_of_element(element: &Element) -> Option<FrontKey> {
    let mut parts = element.key.parts();
    match (parts.next()?, parts.next()?, parts.next()?) {
        (Key::Addr(addr), Key::Proto(protocol), Key::Port(port)) => Some((addr, port, protocol)),
        _ => None,
    }
}

/// The virtual server that an operation is about.
pub(super) fn front_of(op: &Op) -> Option<FrontKey> {
    let id = match op {
        Op::AddElement(_, element) | Op::DelElement(_, element) => {
            return front_of_element(element);
        }
        Op::AddAddress(_) | Op::DelAddress(_) => return None,
        Op::SetVirtualServer(server) => server.id,
        Op::DelVirtualServer(id) | Op::SetRealServer(id, _) | Op::DelRealServer(id, _) => *id,
    };
    match id {
        VirtualServerId::Address {
            addr,
            port,
            protocol,
        } => Some((addr, port, protocol)),
        VirtualServerId::Fwmark { .. } => None,
    }
}

/// Whether the nftables set `set` takes part in enforcing `loadBalancerSourceRanges`.
fn limits(set: &str, front: FrontKey) -> bool {
    [set::lbsrc, set::lballow, name::special]
        .iter()
        .any(|name| name(Family::of(front.0)) == set)
}

/// Splits a batch into three phases: operations that set or change source ranges, unrelated ones, and those that remove source ranges.
/// `None` if no operation concerns source ranges.
pub(super) fn phases(ops: &[Op], held: &Observed) -> Option<[Vec<Op>; 3]> {
    let limit = |op: &Op| match op {
        Op::AddElement(set, _) | Op::DelElement(set, _) => front_of(op)
            .filter(|front| limits(set, *front))
            .map(|front| (front, *set)),
        _ => None,
    };
    // For each virtual server that has or gets source ranges, whether it has them after the batch.
    let mut is_limited = BTreeMap::new();
    for (op, (front, set)) in ops.iter().filter_map(|op| Some((op, limit(op)?))) {
        let lbsrc = set::lbsrc(Family::of(front.0));
        if set == lbsrc {
            is_limited.insert(front, matches!(op, Op::AddElement(..)));
        } else if held.element(lbsrc, &server_key(front).into()).is_some() {
            is_limited.entry(front).or_insert(true);
        }
    }
    (!is_limited.is_empty()).then(|| {
        [Some(&true), None, Some(&false)].map(|phase| {
            let is_in_phase =
                |op: &&Op| limit(op).and_then(|(front, _)| is_limited.get(&front)) == phase;
            ops.iter().filter(is_in_phase).cloned().collect()
        })
    })
}

/// The virtual servers that may admit clients outside `loadBalancerSourceRanges` because the operations in `failed` were not applied. A
/// failure to add an allowed range does not count, because it only admits fewer clients.
pub(super) fn left_open(failed: &[Op]) -> BTreeSet<FrontKey> {
    let allows = |set: &str| Family::ALL.map(set::lballow).contains(&set);
    let failed = failed
        .iter()
        .filter(|op| !matches!(op, Op::AddElement(set, _) if allows(set)));
    failed.filter_map(front_of).collect()
}

/// The operations that stop these virtual servers from serving any client.
pub(super) fn close(fronts: &BTreeSet<FrontKey>, held: &Observed) -> Vec<Op> {
    if fronts.is_empty() {
        return Vec::new();
    }
    let servers = held.servers.keys().map(|id| Op::DelVirtualServer(*id));
    let elements = held.elements.iter().flat_map(|(set, all)| {
        let serves = |e: &&Element| front_of_element(e).is_some_and(|front| !limits(set, front));
        all.iter()
            .filter(serves)
            .map(|e| Op::DelElement(set, e.clone()))
    });
    let is_closed = |op: &Op| front_of(op).is_some_and(|front| fronts.contains(&front));
    servers.chain(elements).filter(is_closed).collect()
}
