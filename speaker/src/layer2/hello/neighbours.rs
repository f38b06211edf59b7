//! The other members' interfaces from which one local interface has received frames. Pure.
//!
//! Silence alone removes no neighbour: either side may be cut off, and then only this table records which LAN was lost.

use std::collections::BTreeMap;

use ferrolb_host::Mac;

use super::database::RemoteLink;
use super::frame::{Hello, Kind};
use crate::ownership::message::NodeName;

/// After this many missed hello (LAN discovery) frames, a running node is assumed to send none on this LAN. A failed node is declared dead
/// sooner, so the two cases are not confused.
const MAX_MISSED_HELLOS: u32 = 10;

/// A member, and the index of its interface.
pub(super) type NeighbourId = (NodeName, u32);

#[derive(Debug, Default)]
struct Neighbour {
    mac: Mac,
    /// The discovery interval in which the neighbour's last hello frame arrived. `None`: the neighbour is known only by ARP, or its hello
    /// frames stopped while it was alive.
    heard: Option<u64>,
    /// The discovery interval of the neighbour's last reply, which shows that frames pass in both directions.
    replied: Option<u64>,
    missed: u32,
    /// The neighbour has sent a hello (LAN discovery) frame at some time, so it is not known by ARP alone.
    has_sent_hello: bool,
    /// Whether the neighbour last reported that its interface for node-to-node UDP traffic has no carrier.
    is_isolated: bool,
}

#[derive(Debug, Default)]
pub(super) struct Neighbours {
    table: BTreeMap<NeighbourId, Neighbour>,
    /// Remote interfaces that report having seen this interface, possibly before this process started. This interface may have changed
    /// LAN since.
    former: BTreeMap<NeighbourId, Mac>,
}

impl Neighbours {
    /// Records a hello (LAN discovery) frame. Returns whether its sender is a new neighbour.
    pub(super) fn hello(&mut self, from: &NodeName, hello: &Hello, round: u64) -> bool {
        let id = (from.clone(), hello.interface);
        let (mac, is_reply) = (hello.mac, hello.kind == Kind::Reply);
        if self.table.get(&id).is_none_or(|n| n.heard.is_none()) {
            self.table
                .retain(|(member, _), n| *member != id.0 || n.heard.is_some());
        }
        let n = self.table.entry(id).or_default();
        let is_new = n.heard.is_none() || n.mac != mac;
        n.mac = mac;
        n.heard = Some(round);
        n.missed = 0;
        n.has_sent_hello = true;
        n.is_isolated = hello.is_isolated;
        n.replied = is_reply.then_some(round).or(n.replied);
        is_new
    }

    /// Records an ARP or NDP reply from `remote`. Returns true for a new neighbour. Hellos take precedence, because the reply may come from
    /// any VLAN with that MAC address.
    pub(super) fn resolved(&mut self, remote: RemoteLink<'_>) -> bool {
        if self.member_sends_hellos(remote.member) {
            return false;
        }
        let is_new = !self.contains(remote);
        self.table.entry(id(remote)).or_default().mac = remote.link.mac;
        is_new
    }

    /// Ages all neighbours by one hello period. A neighbour that has missed too many hello (LAN discovery) frames is removed if it
    /// `has_moved`.
    pub(super) fn age(
        &mut self,
        is_alive: impl Fn(&NodeName) -> bool,
        has_moved: impl Fn(&NeighbourId) -> bool,
    ) {
        self.former.retain(|id, _| !has_moved(id));
        self.table.retain(|id, n| {
            n.missed += u32::from(n.heard.is_some() && is_alive(&id.0));
            if n.missed <= MAX_MISSED_HELLOS {
                return true;
            }
            n.heard = None;
            n.missed = 0;
            !has_moved(id)
        });
    }

    pub(super) fn retain_members(&mut self, keep: impl Fn(&NodeName) -> bool) {
        self.table.retain(|(member, _), _| keep(member));
        self.former.retain(|(member, _), _| keep(member));
    }

    /// Records a member's interface that reports having seen this interface.
    pub(super) fn add_former(&mut self, id: NeighbourId, mac: Mac) {
        self.former.insert(id, mac);
    }

    pub(super) fn has_former(&self) -> bool {
        !self.former.is_empty()
    }

    /// Whether this interface has received a frame from `remote`, or `remote` reports the reverse.
    pub(super) fn has_met(&self, remote: RemoteLink<'_>) -> bool {
        self.contains(remote) || self.former.contains_key(&id(remote))
    }

    /// Whether another node's interface, `remote`, is expected on this LAN: its frames have arrived here or, if no neighbour is known yet,
    /// it reports having seen this interface.
    pub(super) fn expects(&self, remote: RemoteLink<'_>) -> bool {
        self.contains(remote) || self.is_empty() && self.former.contains_key(&id(remote))
    }

    /// The interfaces of `member` that have exchanged hello (LAN discovery) frames with this interface. Includes those known only from the
    /// member's reports, so that the list survives a rolling restart.
    pub(super) fn adjacent(&self, member: &NodeName) -> BTreeMap<u32, Mac> {
        let its = (member.clone(), 0)..=(member.clone(), u32::MAX);
        let former = self.former.range(its.clone()).map(|(id, mac)| (id.1, *mac));
        let heard = self.table.range(its).filter(|(_, n)| n.has_sent_hello);
        former.chain(heard.map(|(id, n)| (id.1, n.mac))).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(super) fn contains(&self, remote: RemoteLink<'_>) -> bool {
        self.table.contains_key(&id(remote))
    }

    /// Whether hello (LAN discovery) frames from `remote` arrive, or did until its member fell silent.
    pub(super) fn sends_hellos(&self, remote: RemoteLink<'_>) -> bool {
        self.table
            .get(&id(remote))
            .is_some_and(|n| n.heard.is_some())
    }

    /// Whether hello (LAN discovery) frames arrive from any of the member's interfaces, or did until the member fell silent.
    pub(super) fn member_sends_hellos(&self, member: &NodeName) -> bool {
        let mut its = self
            .table
            .range((member.clone(), 0)..=(member.clone(), u32::MAX));
        its.any(|(_, n)| n.heard.is_some())
    }

    /// Whether hello (LAN discovery) frames from `remote` have arrived, but none since `oldest_round`.
    pub(super) fn has_stopped(&self, remote: RemoteLink<'_>, oldest_round: u64) -> bool {
        let neighbour = self.table.get(&id(remote));
        neighbour.is_some_and(|n| n.has_sent_hello && n.heard.is_none_or(|at| at < oldest_round))
    }

    /// The LAN discovery interval of the last reply from `remote`.
    pub(super) fn replied(&self, remote: RemoteLink<'_>) -> Option<u64> {
        self.table.get(&id(remote))?.replied
    }

    /// The discovery interval in which the last hello frame from this MAC address arrived.
    pub(super) fn last_hello(&self, mac: Mac) -> Option<u64> {
        self.table
            .values()
            .filter(|n| n.mac == mac)
            .map(|n| n.heard)
            .max()?
    }

    /// Whether the node at `mac` last reported no carrier on its node-to-node interface. `None` if its hello frames do not arrive.
    pub(super) fn is_isolated(&self, mac: Mac) -> Option<bool> {
        let its = self.table.values().filter(|n| n.mac == mac);
        let last = its.max_by_key(|n| n.heard)?;
        last.heard.map(|_| last.is_isolated)
    }

    pub(super) fn any_sends_hellos(&self) -> bool {
        self.table.values().any(|n| n.heard.is_some())
    }

    pub(super) fn macs(&self) -> impl Iterator<Item = (Mac, &NodeName)> {
        self.table.iter().map(|((member, _), n)| (n.mac, member))
    }
}

fn id(remote: RemoteLink<'_>) -> NeighbourId {
    (remote.member.clone(), remote.link.index)
}
