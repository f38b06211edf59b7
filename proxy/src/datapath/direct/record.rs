//! The cached copy of the DSR steering table's elements, and the operations that change them. Pure.
//!
//! A method that returns operations has recorded them already. If the kernel refuses one, the copy must be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use ferrolb_api::Family;
use ferrolb_api::forwarding::{Buckets, Lan, Lans};
use ferrolb_api::hash::fnv1a;

use super::group::{self, Group, Server};
use super::paths::Paths;
use super::rules::{BUCKETS, NO_GROUP, SECOND_CHANCE_TTL, name, ttl};
use crate::datapath::apply::note;
use crate::datapath::elements::{Item, changes, item, server_key};
use crate::datapath::kernel::Observed;
use crate::linux::Op;
use crate::linux::nft::rule::{Element, ElementKey, Key, Value};

/// The nftables sets and maps that are keyed by the ID of a group of DSR target nodes.
const GROUP_SETS: [&str; 7] = [
    name::FIRST,
    name::NEXT,
    name::SILENT,
    name::SERVING,
    name::SETTLED,
    name::STICKY,
    name::TIMEOUTS,
];

/// The nftables maps whose keys begin with the ID of a group of DSR target nodes and a client hash bucket.
const BUCKET_MAPS: [&str; 3] = [name::BUCKETS, name::ASK, name::ASK_FAILED];

/// The DSR nftables table that the previous agent left in the kernel.
#[derive(Debug, Default)]
pub(super) struct Adopted {
    record: Record,
    /// For each node group and peer MAC address: whether the peer was a DSR target, and the hash buckets that led to the peer.
    nodes: BTreeMap<(Key, Value), (bool, Buckets)>,
}

impl Adopted {
    pub(super) fn new(held: Observed) -> Self {
        let mut nodes = BTreeMap::<_, (bool, Buckets)>::new();
        for map in BUCKET_MAPS {
            for element in held.elements.get(map).into_iter().flatten() {
                let mut parts = element.key.parts();
                if let (Some(group), Some(Key::Number(bucket)), Some(node)) =
                    (parts.next(), parts.next(), element.value)
                {
                    let (is_target, buckets) = nodes.entry((group, node)).or_default();
                    *is_target |= map == name::BUCKETS;
                    buckets.insert(bucket as usize);
                }
            }
        }
        Self {
            record: Record::from(held),
            nodes,
        }
    }

    /// The MAC address that the previous agent stored for `node`. Only peers with steering protocol version 2 have one.
    pub(super) fn mac(&self, interface: u32, node: &str) -> Option<[u8; 6]> {
        match self
            .record
            .held
            .element(name::PATHS, &path_key(interface, node).into())?
            .value?
        {
            Value::Mac(mac) => Some(mac),
            _ => None,
        }
    }

    pub(super) fn has_member(&self, mac: [u8; 6]) -> bool {
        self.record
            .get(name::MEMBERS, &[Key::Mac(mac)].into())
            .is_some()
    }

    /// Looks up the node with `mac` in the previous agent's DSR table. Returns whether the node was a target of `server`, and the client
    /// hash buckets in which the node may have had flows.
    pub(super) fn node(&self, server: Server, mac: [u8; 6]) -> (bool, Buckets) {
        let of = |number| {
            self.nodes
                .get(&(Key::Number(number), Value::Mac(mac)))
                .copied()
        };
        self.record.number(server).and_then(of).unwrap_or_default()
    }
}

fn path_key(interface: u32, node: &str) -> [Key; 2] {
    [
        Key::Number(interface),
        Key::Number(fnv1a(node.bytes()) as u32),
    ]
}

/// The reduced TTL that a client's packet gets when DSR sends it to another node. Avoids the TTL values that version 1 of the DSR protocol
/// uses as signals between nodes.
fn lowered(ttl: u8) -> u8 {
    if ttl.abs_diff(SECOND_CHANCE_TTL) <= 2 {
        SECOND_CHANCE_TTL - 3
    } else {
        ttl - 1
    }
}

#[derive(Debug, Default)]
pub(super) struct Record {
    held: Observed,
    /// The groups of DSR target nodes in nftables, by ID. `None`: the group was read from the kernel, and no virtual
    /// server has requested it yet.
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

impl From<Observed> for Record {
    fn from(held: Observed) -> Self {
        let sets = GROUP_SETS
            .iter()
            .chain(&BUCKET_MAPS)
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
}

impl AsMut<Observed> for Record {
    fn as_mut(&mut self) -> &mut Observed {
        &mut self.held
    }
}

impl Record {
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
        let ops = Vec::from_iter(changes(old, &BTreeSet::from_iter(new)));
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

    /// The ID of a virtual server's group of DSR target nodes, or `None` if the virtual server is not programmed.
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

    /// The group of target nodes that this agent has programmed for a virtual server.
    pub(super) fn group(&self, server: Server) -> Option<&Group> {
        self.groups.get(&self.number(server)?)?.as_deref()
    }

    /// Whether this node is programmed as having endpoints for a virtual server's new flows.
    pub(super) fn is_serving(&self, server: Server) -> bool {
        let serving = |number| {
            self.held
                .element(name::SERVING, &[Key::Number(number)].into())
        };
        self.number(server).and_then(serving).is_some()
    }

    /// Returns the operations that update the node-wide nftables elements: interfaces, peer MAC addresses and the TTL map.
    pub(super) fn set_lans(&mut self, lans: &Lans, paths: &Paths) -> Vec<Op> {
        let all = lans.interfaces.iter();
        let own = all.clone().flat_map(device_elements);
        let members = all.flat_map(|lan| lan.members.values().flatten());
        let members = members
            .copied()
            .chain(paths.iter().map(|(.., path)| path.mac()));
        let members = members.map(|mac| item(name::MEMBERS, [Key::Mac(mac)], None));
        let known = paths.iter().filter(|(.., path)| path.returns_packets());
        let known = known.map(|(interface, node, path)| {
            item(
                name::PATHS,
                path_key(interface, node),
                Some(Value::Mac(path.mac())),
            )
        });
        let lower = |ttl| {
            item(
                name::LOWER_TTL,
                [Key::Ttl(ttl)],
                Some(Value::Ttl(lowered(ttl))),
            )
        };
        let old = self.all(&[
            name::OWN,
            name::OUTPUT,
            name::BRIDGED,
            name::MEMBERS,
            name::PATHS,
            name::LOWER_TTL,
        ]);
        self.replace(
            &old,
            own.chain(members)
                .chain(known)
                .chain((ttl::LAST_HOP as u8 + 1..=u8::MAX).map(lower)),
        )
    }

    /// Returns the ID of a group of DSR target nodes, and the operations that add its nftables elements. The ID is a
    /// hash, so it survives a restart.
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
            self.replace(&self.of_group(number), group::elements(group, number, me)),
        )
    }

    fn of_group(&self, number: u32) -> BTreeSet<Item> {
        let key = Key::Number(number);
        let buckets = BUCKET_MAPS.into_iter().flat_map(|map| {
            let rest = (map != name::BUCKETS).then_some(Key::Mac([0; 6]));
            let [first, end] = [0, BUCKETS].map(|bucket| Element {
                key: [key, Key::Number(bucket)].into_iter().chain(rest).collect(),
                value: None,
            });
            let all = self.held.elements.get(map).map(|all| all.range(first..end));
            all.into_iter()
                .flatten()
                .map(move |element| (map, element.clone()))
        });
        buckets
            .chain(
                GROUP_SETS
                    .into_iter()
                    .filter_map(|set| self.get(set, &[key].into())),
            )
            .collect()
    }

    /// Returns the operations that point a virtual server at node group `number`, or remove the virtual server if `number` is `None`. With
    /// `is_retired`, only existing connections are steered.
    pub(super) fn set_server(
        &mut self,
        server: Server,
        number: Option<u32>,
        is_retired: bool,
    ) -> Vec<Op> {
        let (f, key, (set, address)) = (family_of(server), key_of(server), address_of(server));
        let mut old = BTreeSet::from_iter(
            [name::servers(f), name::retired(f)]
                .into_iter()
                .filter_map(|set| self.get(set, &key)),
        );
        let mut new = Vec::new();
        if let Some(number) = number {
            old.extend(self.get(set, &address.key));
            if is_retired {
                new.push(item(name::retired(f), key.clone(), None));
            }
            new.extend([
                (set, address),
                item(name::servers(f), key, Some(Value::Mark(number))),
            ]);
        }
        self.replace(&old, new)
    }

    /// The IDs of the groups of DSR target nodes that no virtual server uses.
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
