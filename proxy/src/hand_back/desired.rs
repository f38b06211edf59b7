//! Computes the set elements of one IP family's hand-back table: which nodes get each VIP's unknown TCP segments. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::forwarding::{Buckets, Lans};
use ferrolb_api::hand_back::{Neighbour, Owner, Report, bucket};
use ferrolb_api::proxy_config::InterfaceName;

use super::neighbours::Neighbours;
use super::rules::{ADDRESS_SLOTS, ADDRESSES, BACK, BLOCKED, LAN_SLOTS, MEMBERS, OWN};
use super::slots::Slots;
use crate::datapath::elements::{Item, changes, item};
use crate::linux::Op;
use crate::linux::nft::Elements;
use crate::linux::nft::rule::{Key, Value};

#[derive(Debug, Default)]
struct Address {
    owner: Owner,
    slots: Slots,
    /// Whether the VIP is in the nftables set `ADDRESSES`, so that TCP segments unknown to conntrack go to the VIP's previous owners.
    is_listed: bool,
    /// Whether the VIP is in the nftables set `BLOCKED`, because a node that may have its older connections returns no path probes.
    is_blocked: bool,
}

#[derive(Debug, Default)]
pub(super) struct Desired {
    addresses: BTreeMap<IpAddr, Address>,
    lans: BTreeMap<InterfaceName, Slots>,
    /// The per-LAN and per-neighbour nftables set elements, which all VIPs share.
    shared: BTreeSet<Item>,
    stale: BTreeSet<IpAddr>,
    are_neighbours_stale: bool,
    /// The VIPs for which this node will soon stop forwarding TCP segments unknown to conntrack to one of the previous owner nodes.
    expiring: BTreeSet<IpAddr>,
}

fn next_hop(neighbour: IpAddr) -> Option<Value> {
    Some(Value::Endpoint(neighbour, 0))
}

fn slot_items(key: Key, slots: &Slots) -> impl Iterator<Item = Item> {
    slots
        .iter()
        .map(move |(map, neighbour)| item(map, [key], next_hop(neighbour)))
}

fn address_items(ip: IpAddr, address: &Address) -> BTreeSet<Item> {
    let mut items = BTreeSet::from_iter(slot_items(Key::Addr(ip), &address.slots));
    if address.is_listed {
        items.insert(item(ADDRESSES, [Key::Addr(ip)], None));
    }
    if address.is_blocked {
        items.insert(item(BLOCKED, [Key::Addr(ip)], None));
    }
    items
}

impl Desired {
    /// Recovers the hand-back targets (nodes that may have a VIP's older connections) and neighbour nodes from the nftables table that the
    /// previous agent left.
    pub(super) fn adopt(found: &Elements) -> (Self, Neighbours) {
        let (mut desired, mut neighbours) = (Self::default(), Neighbours::default());
        for (map, elements) in found {
            for element in elements {
                let Some(Value::Endpoint(to, _)) = element.value else {
                    continue;
                };
                match Vec::from_iter(element.key.parts())[..] {
                    [Key::Addr(ip)] => desired
                        .addresses
                        .entry(ip)
                        .or_default()
                        .slots
                        .insert(map, to),
                    [Key::Interface(name)] => desired.lans.entry(name).or_default().insert(map, to),
                    [Key::Interface(name), Key::Mac(mac)] => {
                        neighbours.adopt(to, name.as_str(), mac)
                    }
                    _ => {}
                }
            }
        }
        (desired, neighbours)
    }

    pub(super) fn set_owner(&mut self, ip: IpAddr, owner: Owner) {
        self.addresses.entry(ip).or_default().owner = owner;
        self.stale.insert(ip);
    }

    /// Marks all hand-back set elements as stale, after a change of the neighbour nodes or the LANs.
    pub(super) fn invalidate_all(&mut self) {
        self.stale.extend(self.addresses.keys());
        self.are_neighbours_stale = true;
    }

    /// Marks for recomputation the VIPs and LANs whose hand-back targets (nodes that are offered unknown TCP segments) may have expired.
    pub(super) fn invalidate_expiring(&mut self) {
        self.stale.append(&mut self.expiring);
        self.are_neighbours_stale |= self.lans.values().any(Slots::any_expires);
    }

    /// Recomputes the stale set elements, and returns the operations that update the hand-back table.
    pub(super) fn renew(&mut self, neighbours: &Neighbours, lans: &Lans, now: Instant) -> Vec<Op> {
        let mut ops = Vec::new();
        if self.are_neighbours_stale {
            let shared = self.renew_lans(neighbours, lans, now);
            ops.extend(changes(&self.shared, &shared));
            if shared != self.shared {
                self.invalidate_all();
            }
            self.shared = shared;
            self.are_neighbours_stale = false;
        }
        if !self.stale.is_empty() {
            self.renew_addresses(neighbours, lans, now, &mut ops);
        }
        ops
    }

    /// For each changed VIP, recomputes the nodes to which TCP segments unknown to conntrack are forwarded. The VIP's current owner is
    /// included in advance, so a failover to this node needs no nftables update.
    fn renew_addresses(
        &mut self,
        neighbours: &Neighbours,
        lans: &Lans,
        now: Instant,
        ops: &mut Vec<Op>,
    ) {
        let usable = &neighbours.usable();
        let (mut by_member, mut keeping) = (BTreeMap::<&str, Vec<_>>::new(), Vec::new());
        for (at, neighbour) in usable {
            by_member
                .entry(&neighbour.member)
                .or_default()
                .push((*at, *neighbour));
            if neighbour.report != Report::Kept(Buckets::default()) {
                keeping.push((*at, *neighbour));
            }
        }
        for ip in std::mem::take(&mut self.stale) {
            let address = self.addresses.entry(ip).or_default();
            let before = address_items(ip, address);
            // Skip a VIP without a layer 2 owner, such as one that only BGP announces. Other nodes have no rules to return a forwarded TCP
            // segment for that VIP, so a node that does not have the connection would reset it.
            if address.owner.is_none() && before.is_empty() {
                self.addresses.remove(&ip);
                continue;
            }
            let owner = address
                .owner
                .as_deref()
                .and_then(|name| by_member.get(name));
            let keeps =
                |n: &Neighbour| matches!(n.report, Report::Kept(kept) if kept.contains(bucket(ip)));
            let all = owner
                .into_iter()
                .flatten()
                .chain(keeping.iter().filter(|(_, n)| keeps(n)));
            let near = all.filter(|(_, n)| lans.of(ip).any(|lan| n.interfaces.contains(&lan.name)));
            let wanted = Vec::from_iter(near.map(|(at, _)| *at));
            address.slots.renew(
                &ADDRESS_SLOTS,
                &wanted,
                address.owner.as_deref(),
                usable,
                now,
            );
            address.is_listed = address.owner.is_some() || address.slots.iter().next().is_some();
            let path = self
                .lans
                .values()
                .chain([&address.slots])
                .flat_map(Slots::iter);
            address.is_blocked = neighbours.is_blocked(path.map(|(_, at)| at)) && address.is_listed;
            ops.extend(changes(&before, &address_items(ip, address)));
            if address.slots.any_expires() {
                self.expiring.insert(ip);
            } else if !address.is_listed {
                self.addresses.remove(&ip);
            }
        }
    }

    /// Recomputes and returns each LAN's nftables set elements. A node that was out of contact may have announced any VIP, so TCP segments
    /// unknown to conntrack are forwarded to that node until it has had time to report its connections.
    fn renew_lans(&mut self, neighbours: &Neighbours, lans: &Lans, now: Instant) -> BTreeSet<Item> {
        let (mut before, mut items) = (std::mem::take(&mut self.lans), BTreeSet::new());
        let usable = neighbours.usable();
        for lan in &lans.interfaces {
            let Some(name) = InterfaceName::new(&lan.name) else {
                continue;
            };
            let interface = Key::Interface(name);
            let near = neighbours
                .all()
                .filter(|(_, n)| n.interfaces.contains(&lan.name));
            let mut slots = before.remove(&name).unwrap_or_default();
            let mut wanted = Vec::new();
            for (mac, at) in BTreeMap::from_iter(near.map(|(at, n)| (n.mac, at))) {
                items.insert(item(OWN, [interface, Key::Mac(lan.mac)], None));
                items.insert(item(MEMBERS, [Key::Mac(mac)], None));
                items.insert(item(BACK, [interface, Key::Mac(mac)], next_hop(at)));
                wanted.push(at);
            }
            wanted.retain(|at| neighbours.is_out_of_sync(*at));
            slots.renew(&LAN_SLOTS, &wanted, None, &usable, now);
            items.extend(slot_items(interface, &slots));
            self.lans.insert(name, slots);
        }
        items
    }

    /// Whether this node needs the nftables table that forwards TCP segments to previous VIP owners: it knows a VIP and a neighbour node.
    pub(super) fn needs_table(&self) -> bool {
        !self.addresses.is_empty() && !self.shared.is_empty()
    }

    /// The IPs of the neighbour nodes to which this node forwards TCP segments that are for a VIP in `about` and unknown to conntrack.
    pub(super) fn targets_for(&self, about: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let addresses = about.iter().filter_map(|ip| self.addresses.get(ip));
        let all = addresses
            .map(|address| &address.slots)
            .chain(self.lans.values());
        all.flat_map(Slots::iter).map(|(_, at)| at).collect()
    }

    pub(super) fn elements(&self) -> Elements {
        let sets = [ADDRESSES, OWN, MEMBERS, BACK, BLOCKED]
            .into_iter()
            .chain(ADDRESS_SLOTS)
            .chain(LAN_SLOTS);
        let mut all = Elements::from_iter(sets.map(|set| (set, BTreeSet::new())));
        let of_addresses = self
            .addresses
            .iter()
            .flat_map(|(ip, a)| address_items(*ip, a));
        for (set, element) in of_addresses.chain(self.shared.iter().cloned()) {
            all.entry(set).or_default().insert(element);
        }
        all
    }
}
