//! Maps MAC addresses to members, using hellos and link states. A member with an older version or another key is identified only by its
//! kernel's ARP and NDP frames. Pure.
//!
//! If the host that claims a VIP is a member, the conflict report names it: an unreachable member is a different fault from an unknown host
//! on the LAN. Nor must a VIP be left to a member, as it must to another host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::layer2::frame::arp::Mac;
use crate::ownership::message::NodeName;

/// The members' MAC addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Neighbours {
    members: BTreeMap<IpAddr, NodeName>,
    /// The MAC address of each member IP, learned from ARP and NDP.
    macs: BTreeMap<IpAddr, Mac>,
    sealed: BTreeMap<Mac, NodeName>,
}

impl Neighbours {
    /// Sets the members and their IPs.
    pub(crate) fn set_members(&mut self, members: &BTreeMap<NodeName, Option<IpAddr>>) {
        let at = |(name, ip): (&NodeName, &Option<IpAddr>)| Some(((*ip)?, name.clone()));
        self.members = members.iter().filter_map(at).collect();
        self.macs.retain(|ip, _| self.members.contains_key(ip));
    }

    /// Sets the other nodes' MAC addresses, as learned from their authenticated messages. Returns the new addresses.
    pub(crate) fn set_sealed(&mut self, macs: BTreeMap<Mac, NodeName>) -> BTreeSet<Mac> {
        let before = std::mem::replace(&mut self.sealed, macs);
        let all = self.sealed.keys().copied();
        all.filter(|mac| !before.contains_key(mac)).collect()
    }

    /// Records that `mac` claims `ip`. Returns whether a member's MAC address was learned or changed.
    pub(crate) fn heard(&mut self, ip: IpAddr, mac: Mac) -> bool {
        self.members.contains_key(&ip) && self.macs.insert(ip, mac) != Some(mac)
    }

    /// The addresses of members whose MAC address is not known.
    pub(crate) fn unheard(&self) -> impl Iterator<Item = IpAddr> {
        let sealed: BTreeSet<&NodeName> = self.sealed.values().collect();
        let all = self
            .members
            .iter()
            .filter(move |(_, name)| !sealed.contains(name));
        all.map(|(ip, _)| *ip)
            .filter(|ip| !self.macs.contains_key(ip))
    }

    /// The member with this MAC address, if known.
    pub(crate) fn member(&self, mac: Mac) -> Option<&NodeName> {
        self.sealed.get(&mac).or_else(|| {
            let (ip, _) = self.macs.iter().find(|(_, m)| **m == mac)?;
            self.members.get(ip)
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn a_member_is_known_by_the_ethernet_address_of_its_frames_as_long_as_it_is_one() {
        let (a, b): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let (one, two) = (Mac([2, 0, 0, 0, 0, 1]), Mac([2, 0, 0, 0, 0, 2]));
        let mut neighbours = Neighbours::default();
        let list = |ip: IpAddr| BTreeMap::from([("n1".into(), Some(ip)), ("n2".into(), None)]);
        neighbours.heard(a, one);
        assert_eq!(neighbours.member(one), None, "no member yet");
        neighbours.set_members(&list(a));
        neighbours.heard(a, one);
        neighbours.heard(b, two);
        assert_eq!(neighbours.member(one), Some(&"n1".into()));
        assert_eq!(neighbours.member(two), None, "a stranger");
        neighbours.heard(a, two);
        assert_eq!(neighbours.member(one), None, "its interface was replaced");
        assert_eq!(neighbours.member(two), Some(&"n1".into()));
        neighbours.set_members(&list(b));
        assert_eq!(neighbours.member(two), None, "it has another address");
    }
}
