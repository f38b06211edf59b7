//! Computes the operations that bring a kernel object to its desired state. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ferrolb_api::view::TrafficPolicy;

use super::desired::{Desired, Object};
use super::lower::VirtualServer;
use super::rules::name::{self, View};
use super::rules::{chain_for, range_sets};
use crate::datapath::elements::{Item, changes, hairpin, item, server_key, source_ranges, vip};
use crate::datapath::hash::remembered;
use crate::datapath::ipvs::rules::affinity::remember;
use crate::datapath::kernel::Observed;
use crate::datapath::rules::set;
use crate::linux::Op;
use crate::linux::nft::rule::{Element, ElementKey, Family, Key, Value, Verdict};
use crate::plan::{Clients, FrontKey, Masquerade};

/// The lowest possible field of an nftables key, used as the start of range scans.
const LOWEST: Key = Key::Addr(IpAddr::V4(Ipv4Addr::UNSPECIFIED));

/// Appends the operations that bring `object` to its desired state.
pub(super) fn diff(object: Object, desired: &Desired, held: &Observed, ops: &mut Vec<Op>) {
    let wanted = match object {
        Object::Ranges => desired.ranges().clone(),
        Object::Hairpin(pod) => BTreeSet::from_iter(desired.has_hairpin(pod).then(|| hairpin(pod))),
        Object::Server(front) => {
            let server = desired.server(&front).into_iter();
            server
                .flat_map(|server| elements(front, server, held))
                .collect()
        }
        Object::Address(addr) => {
            let (is_wanted, has_route) =
                (desired.has_address(addr), held.addresses.contains(&addr));
            if is_wanted && (!has_route || held.astray.contains(&addr)) {
                ops.push(Op::AddAddress(addr));
            } else if !is_wanted && has_route {
                ops.push(Op::DelAddress(addr));
            }
            let external = || item(name::external(Family::of(addr)), [Key::Addr(addr)], None);
            let external = desired.is_external(addr).then(external);
            is_wanted
                .then(|| vip(addr))
                .into_iter()
                .chain(external)
                .collect()
        }
    };
    ops.extend(changes(&present(object, held), &wanted));
}

/// Sorts operations so that a Service IP is never local without its `vip` element, and all element changes form one transaction.
pub(super) fn sort(ops: &mut [Op]) {
    ops.sort_by_key(|op| match op {
        Op::DelAddress(_) => (0, ""),
        Op::DelElement(set, _) => (1, *set),
        Op::AddElement(set, _) => (2, *set),
        _ => (3, ""),
    });
}

/// The objects that have any element or route in the kernel, possibly with duplicates.
pub(super) fn held_objects(held: &Observed) -> impl Iterator<Item = Object> {
    let elements = held
        .elements
        .iter()
        .flat_map(|(set, all)| all.iter().map(|e| object_of_element(set, e)));
    elements.chain(held.addresses.iter().copied().map(Object::Address))
}

pub(super) fn object_of(op: &Op) -> Option<Object> {
    match op {
        Op::AddAddress(addr) | Op::DelAddress(addr) => Some(Object::Address(*addr)),
        Op::AddElement(set, e) | Op::DelElement(set, e) => Some(object_of_element(set, e)),
        _ => None,
    }
}

fn address_sets(addr: IpAddr) -> [&'static str; 2] {
    [set::vip, name::external].map(|name| name(Family::of(addr)))
}

fn object_of_element(name: &str, element: &Element) -> Object {
    let mut parts = element.key.parts();
    match (parts.next(), parts.next(), parts.next()) {
        (Some(Key::Addr(addr)), Some(Key::Proto(protocol)), Some(Key::Port(port))) => {
            Object::Server((addr, port, protocol))
        }
        (Some(Key::Addr(addr)), ..) if address_sets(addr).contains(&name) => Object::Address(addr),
        (Some(Key::Addr(pod)), ..) if name == set::hairpin(Family::of(pod)) => Object::Hairpin(pod),
        _ => Object::Ranges,
    }
}

/// The nftables key of a virtual server (IP, protocol and port), followed by `last`.
pub(super) fn key_with(front: FrontKey, last: Key) -> ElementKey {
    let [addr, protocol, port] = server_key(front);
    [addr, protocol, port, last].into()
}

/// The nftables elements that the kernel has for `object`.
fn present(object: Object, held: &Observed) -> BTreeSet<Item> {
    let mut out = BTreeSet::new();
    // An object's elements are contiguous in each set, starting at `key`.
    let mut take = |sets: &[&'static str], key: ElementKey| {
        let first = Element { key, value: None };
        for set in sets {
            let from = held
                .elements
                .get(set)
                .into_iter()
                .flat_map(|all| all.range(&first..));
            let own = from.take_while(|e| object_of_element(set, e) == object);
            out.extend(own.map(|e| (*set, e.clone())));
        }
    };
    match object {
        Object::Ranges => {
            take(Family::ALL.map(range_sets).as_flattened(), [LOWEST].into());
            take(&Family::ALL.map(name::routed), [LOWEST].into());
            take(
                &[set::PODIF, set::FARIF, set::BRIDGES, set::BRIDGE_MACS],
                [LOWEST].into(),
            );
        }
        Object::Hairpin(pod) => take(
            &[set::hairpin(Family::of(pod))],
            [Key::Addr(pod), LOWEST].into(),
        ),
        Object::Address(addr) => take(&address_sets(addr), [Key::Addr(addr)].into()),
        Object::Server(front) => {
            let f = Family::of(front.0);
            let plain = [
                set::svc,
                set::masq,
                set::lbsrc,
                set::sticky,
                name::special,
                name::reject,
                name::drop,
                name::local,
                name::timeouts,
            ];
            take(&plain.map(|name| name(f)), server_key(front).into());
            take(&[set::lballow(f)], key_with(front, LOWEST));
            for view in View::ALL {
                take(&[view.pick(f)], server_key(front).into());
                take(
                    &[view.slots(f), view.usable(f)],
                    key_with(front, Key::Number(0)),
                );
            }
        }
    }
    out
}

/// The nftables elements that a virtual server should have.
fn elements(front: FrontKey, server: &VirtualServer, held: &Observed) -> Vec<Item> {
    let (f, served) = (Family::of(front.0), &server.served);
    let plain = |set, value| item(set, server_key(front), value);
    let jump = |set, chain| plain(set, Some(Value::Verdict(Verdict::Jump(chain))));
    let numbered = |set, (number, to): (u32, SocketAddr)| {
        item(
            set,
            key_with(front, Key::Number(number)),
            Some(Value::Endpoint(to.ip(), to.port())),
        )
    };
    let memberships = [
        (set::svc(f), true),
        (name::reject(f), served.clients == Clients::Rejected),
        (name::drop(f), served.clients == Clients::Dropped),
        (name::local(f), served.inside_reaches_all),
        (set::masq(f), served.masquerade == Masquerade::Everybody),
    ];
    let memberships = memberships.into_iter().filter(|(_, is)| *is);
    let mut out = Vec::from_iter(memberships.map(|(set, _)| plain(set, None)));
    if let Some(ranges) = &served.sources {
        out.extend(source_ranges(front, ranges));
    }
    if let Some(affinity) = server.affinity {
        out.push(plain(set::sticky(f), Some(Value::Mark(affinity.port))));
        out.push(jump(name::timeouts(f), remember(affinity.seconds)));
    }
    for (view, slots) in View::ALL.into_iter().zip(&server.slots) {
        let Some(slots) = slots else { continue };
        out.extend(chain_for(view, f, slots.pick()).map(|chain| jump(view.pick(f), chain)));
        let before =
            |slot| endpoint_of(held.element(view.slots(f), &key_with(front, Key::Number(slot)))?);
        out.extend(
            (0..)
                .zip(slots.assign(before))
                .map(|slot| numbered(view.slots(f), slot)),
        );
        if server.affinity.is_some() {
            let mut usable = slots.endpoints();
            if view == View::Inside || server.policy == TrafficPolicy::Cluster {
                let suspects = server.endpoints.iter().filter(|e| e.is_affinity_only);
                usable.extend(suspects.map(|e| e.addr));
            }
            // Session affinity remembers an endpoint by its hash. If two endpoints' hashes collide, one gets the returning clients of both.
            let usable = BTreeMap::from_iter(usable.into_iter().map(|e| (remembered(e), e)));
            out.extend(usable.into_iter().map(|one| numbered(view.usable(f), one)));
        }
    }
    let usual = [set::svc(f), set::masq(f), View::Policy.slots(f)];
    if out.iter().any(|(set, _)| !usual.contains(set)) {
        out.push(plain(name::special(f), None));
    }
    out
}

pub(super) fn endpoint_of(element: &Element) -> Option<SocketAddr> {
    match element.value? {
        Value::Endpoint(addr, port) => Some((addr, port).into()),
        _ => None,
    }
}
