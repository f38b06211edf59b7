//! The record of the table's elements, and the operations that change them. Pure.
//!
//! A method that returns operations has recorded them already. If the kernel refuses one, the record must be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use ferrolb_api::Family;
use ferrolb_api::forwarding::{Lan, Lans};

use super::desired::{Phase, Server};
use super::group::Group;
use crate::datapath::apply::note;
use crate::datapath::elements::{Item, item, server_key};
use crate::kernel::rule::{Key, Value};
use crate::kernel::table::direct::{BUCKETS, SECOND_CHANCE_TTL, name};
use crate::kernel::{Element, ElementKey, Observed, Op};

/// The number of a group without elements. With it, this node takes and records every flow.
pub(super) const NO_GROUP: u32 = 0;

/// The sets and maps whose key is the number of a group.
const GROUP_SETS: [&str; 6] = [
    name::FIRST,
    name::NEXT,
    name::SILENT,
    name::SERVING,
    name::STICKY,
    name::TIMEOUTS,
];

#[derive(Debug, Default)]
pub(super) struct Record {
    held: Observed,
    /// The groups by their numbers. `None`: it was read from the kernel, and no server has asked for it yet.
    groups: BTreeMap<u32, Option<Arc<Group>>>,
}

fn key_of((front, interface): Server) -> ElementKey {
    server_key(front)
        .into_iter()
        .chain([Key::Number(interface)])
        .collect()
}

fn family_of(((addr, ..), _): Server) -> Family {
    Family::of(addr)
}

impl Record {
    pub(super) fn new(held: Observed) -> Self {
        let sets = GROUP_SETS
            .iter()
            .chain(&[name::BUCKETS])
            .filter_map(|set| held.elements.get(set));
        let groups = sets
            .flatten()
            .filter_map(|element| match element.key.parts().next()? {
                Key::Number(number) => Some((number, None)),
                _ => None,
            });
        Self {
            groups: groups.collect(),
            held,
        }
    }

    pub(super) fn held(&self) -> &Observed {
        &self.held
    }

    pub(super) fn has_table(&self) -> bool {
        !self.held.elements.is_empty()
    }

    fn all(&self, sets: &[&'static str]) -> BTreeSet<Item> {
        let of = |set: &&'static str| {
            std::iter::repeat(*set).zip(self.held.elements.get(set).into_iter().flatten().cloned())
        };
        sets.iter().flat_map(of).collect()
    }

    fn get(&self, set: &'static str, key: &ElementKey) -> Option<Item> {
        Some((set, self.held.element(set, key)?.clone()))
    }

    fn replace(&mut self, old: &BTreeSet<Item>, new: impl IntoIterator<Item = Item>) -> Vec<Op> {
        let new = BTreeSet::from_iter(new);
        let deleted = old
            .difference(&new)
            .map(|(set, e)| Op::DelElement(set, e.clone()));
        let added = new
            .difference(old)
            .map(|(set, e)| Op::AddElement(set, e.clone()));
        let ops = Vec::from_iter(deleted.chain(added));
        ops.iter().for_each(|op| note(&mut self.held, op));
        ops
    }

    pub(super) fn servers(&self) -> BTreeSet<Server> {
        let server = |(_, element): Item| match Vec::from_iter(element.key.parts())[..] {
            [
                Key::Addr(addr),
                Key::Proto(protocol),
                Key::Port(port),
                Key::Number(interface),
            ] => Some(((addr, port, protocol), interface)),
            _ => None,
        };
        self.all(&Family::ALL.map(name::servers))
            .into_iter()
            .filter_map(server)
            .collect()
    }

    /// The number of a server's group.
    pub(super) fn number(&self, server: Server) -> Option<u32> {
        match self
            .held
            .element(name::servers(family_of(server)), &key_of(server))?
            .value?
        {
            Value::Mark(number) => Some(number),
            _ => None,
        }
    }

    /// Whether this node is a target of a server.
    pub(super) fn is_serving(&self, server: Server) -> bool {
        let serving = |number| {
            self.held
                .element(name::SERVING, &[Key::Number(number)].into())
        };
        self.number(server).and_then(serving).is_some()
    }

    /// Sets what belongs to no server.
    pub(super) fn set_lans(&mut self, lans: &Lans) -> Vec<Op> {
        let all = lans.interfaces.iter();
        let own = all.clone().flat_map(device_elements);
        let members = all.flat_map(|lan| lan.members.values().flatten());
        let members = members.map(|mac| item(name::MEMBERS, [Key::Mac(*mac)], None));
        let lower = |ttl| item(name::LOWER_TTL, [Key::Ttl(ttl + 1)], Some(Value::Ttl(ttl)));
        let old = self.all(&[
            name::OWN,
            name::OUTPUT,
            name::BRIDGED,
            name::MEMBERS,
            name::LOWER_TTL,
        ]);
        self.replace(
            &old,
            own.chain(members)
                .chain((SECOND_CHANCE_TTL..u8::MAX).map(lower)),
        )
    }

    /// Gives a group a number and its elements. The number is a hash, so after a restart they are there already.
    pub(super) fn add_group(&mut self, group: &Arc<Group>, me: &str) -> (u32, Vec<Op>) {
        let mut number = BuildHasherDefault::<DefaultHasher>::new().hash_one(group) as u32;
        loop {
            match self.groups.get(&number) {
                Some(Some(known)) if known == group => return (number, Vec::new()),
                None | Some(None) if number != NO_GROUP => break,
                _ => number = number.wrapping_add(1),
            }
        }
        self.groups.insert(number, Some(Arc::clone(group)));
        (
            number,
            self.replace(&self.of_group(number), group.elements(number, me)),
        )
    }

    fn of_group(&self, number: u32) -> BTreeSet<Item> {
        let key = Key::Number(number);
        let [first, end] = [0, BUCKETS].map(|bucket| Element {
            key: [key, Key::Number(bucket)].into(),
            value: None,
        });
        let buckets = self
            .held
            .elements
            .get(name::BUCKETS)
            .map(|all| all.range(first..end));
        let buckets = buckets
            .into_iter()
            .flatten()
            .map(|element| (name::BUCKETS, element.clone()));
        buckets
            .chain(
                GROUP_SETS
                    .into_iter()
                    .filter_map(|set| self.get(set, &[key].into())),
            )
            .collect()
    }

    /// Lets a server use a group, or removes it.
    pub(super) fn set_server(
        &mut self,
        server: Server,
        number: Option<u32>,
        phase: Phase,
    ) -> Vec<Op> {
        let (f, key, (set, address)) = (family_of(server), key_of(server), address_of(server));
        let mut old = BTreeSet::from_iter(
            [name::servers(f), name::changed(f), name::retired(f)]
                .into_iter()
                .filter_map(|set| self.get(set, &key)),
        );
        let mut new = Vec::new();
        if let Some(number) = number {
            old.extend(self.get(set, &address.key));
            match phase {
                Phase::Steady => {}
                Phase::Changed => new.push(item(name::changed(f), key.clone(), None)),
                Phase::Retired => new.push(item(name::retired(f), key.clone(), None)),
            }
            new.extend([
                (set, address),
                item(name::servers(f), key, Some(Value::Mark(number))),
            ]);
        }
        self.replace(&old, new)
    }

    /// The numbers of the groups that no server has.
    pub(super) fn unused_groups(&self) -> Vec<u32> {
        let used = BTreeSet::from_iter(
            self.servers()
                .into_iter()
                .filter_map(|server| self.number(server)),
        );
        self.groups
            .keys()
            .copied()
            .filter(|number| !used.contains(number))
            .collect()
    }

    pub(super) fn remove_group(&mut self, number: u32) -> Vec<Op> {
        self.groups.remove(&number);
        self.replace(&self.of_group(number), [])
    }

    pub(super) fn remove_unused_addresses(&mut self) -> Vec<Op> {
        let old = self.all(&Family::ALL.map(name::addresses));
        self.replace(&old, self.servers().into_iter().map(address_of))
    }
}

fn address_of(((addr, ..), _): Server) -> Item {
    item(name::addresses(Family::of(addr)), [Key::Addr(addr)], None)
}

fn device_elements(lan: &Lan) -> impl Iterator<Item = Item> {
    let maps = lan.devices().flat_map(|(index, _)| {
        [
            (name::OWN, Value::Mac(lan.mac)),
            (name::OUTPUT, Value::Mark(lan.index)),
        ]
        .map(|(map, value)| item(map, [Key::Number(index)], Some(value)))
    });
    let bridged = |(index, _): &(u32, _)| {
        item(
            name::BRIDGED,
            [Key::Number(*index), Key::Mac(lan.mac)],
            None,
        )
    };
    maps.chain(lan.ports.iter().map(bridged))
}
