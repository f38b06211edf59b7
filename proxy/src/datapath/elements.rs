//! Constructors for the nftables elements that all datapaths share.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::rules::set;
use crate::linux::Op;
use crate::linux::nft::rule::{Element, ElementKey, Family, Key, Value};
use crate::plan::FrontKey;
use crate::plan::ranges::{FamilyRanges, Interfaces};

/// An nftables element and the name of its set or map.
pub type Item = (&'static str, Element);

/// The nftables key of a virtual server: IP, protocol and port.
pub(super) fn server_key((addr, port, protocol): FrontKey) -> [Key; 3] {
    [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)]
}

pub(crate) fn item(set: &'static str, key: impl Into<ElementKey>, value: Option<Value>) -> Item {
    let key = key.into();
    (set, Element { key, value })
}

/// The operations that turn the elements `old` into `new`, deletions first.
pub(crate) fn changes<'a>(
    old: &'a BTreeSet<Item>,
    new: &'a BTreeSet<Item>,
) -> impl Iterator<Item = Op> {
    let (deleted, added) = (old.difference(new), new.difference(old));
    let deleted = deleted.map(|(set, element)| Op::DelElement(set, element.clone()));
    deleted.chain(added.map(|(set, element)| Op::AddElement(set, element.clone())))
}

/// The element that marks `addr` as a Service IP.
pub fn vip(addr: IpAddr) -> Item {
    item(set::vip(Family::of(addr)), [Key::Addr(addr)], None)
}

/// The element that lets a local endpoint reach itself through a Service (hairpin).
pub fn hairpin(addr: IpAddr) -> Item {
    let set = set::hairpin(Family::of(addr));
    item(set, [Key::Addr(addr), Key::Addr(addr)], None)
}

/// The elements that limit a virtual server to source ranges of its family. An interval set refuses overlapping `ranges`.
pub fn source_ranges(key: FrontKey, ranges: &[IpNet]) -> Vec<Item> {
    let family = Family::of(key.0);
    let limited = item(set::lbsrc(family), server_key(key), None);
    let allowed = ranges.iter().map(|net| {
        let [addr, protocol, port] = server_key(key);
        item(
            set::lballow(family),
            [addr, protocol, port, Key::net(net)],
            None,
        )
    });
    std::iter::once(limited).chain(allowed).collect()
}

/// The nftables elements that belong to no Service: ClusterIP ranges, pod CIDRs, interfaces and bridges.
pub fn globals(ranges: &FamilyRanges) -> Vec<Item> {
    let list = |set: fn(Family) -> &'static str, nets: &[IpNet]| {
        let one = |net: &IpNet| item(set(Family::of(net.addr())), [Key::net(net)], None);
        nets.iter().map(one).collect::<Vec<Item>>()
    };
    let single = [
        list(set::svccidr, &ranges.services),
        list(set::localsrc, &ranges.pods),
        list(set::nodesrc, &ranges.node),
        list(set::clusrc, &ranges.cluster),
    ];
    let bridged = ranges.bridged.iter().map(|net| {
        let both = [Key::net(net), Key::net(net)];
        item(set::l2pod(Family::of(net.addr())), both, None)
    });
    let interfaces = ranges.interfaces.map(|interfaces| {
        let key = match interfaces {
            Interfaces::Named(name) => Key::Interface(name),
            Interfaces::Beginning(name) => Key::Interfaces(name),
        };
        item(set::PODIF, [key], None)
    });
    let far = ranges.far.iter();
    let far = far.map(|name| item(set::FARIF, vec![Key::Interface(*name)], None));
    let single = single.into_iter().flatten();
    let bridges = ranges.bridges.iter().flat_map(|(name, macs)| {
        let macs = macs
            .iter()
            .map(|mac| item(set::BRIDGE_MACS, [Key::Mac(*mac)], None));
        macs.chain([item(set::BRIDGES, [Key::Interface(*name)], None)])
    });
    single
        .chain(bridged)
        .chain(interfaces)
        .chain(far)
        .chain(bridges)
        .collect()
}
