//! Solicited-node multicast groups for IPv6 VIPs (RFC 4291 section 2.7.1). Joining a group makes the interface receive its frames, and
//! makes MLD-snooping switches forward them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, UdpSocket};

use super::schedule::Binding;
use crate::layer2::frame::ndp::solicited_node;

/// A multicast group and an interface index.
type Group = (Ipv6Addr, u32);

/// The joined solicited-node multicast groups. IPv6 VIPs with the same last 24 bits share a group.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    joined: BTreeMap<Group, Joined>,
    /// The kernel limits how many multicast groups one socket may join. None of these sockets ever receives anything.
    sockets: Vec<UdpSocket>,
}

#[derive(Debug)]
struct Joined {
    addresses: usize,
    /// The index in `sockets` of the socket that joined the multicast group.
    by: usize,
}

impl Groups {
    /// Joins an IPv6 VIP's solicited-node group on the interface. Does nothing for IPv4.
    pub(crate) fn join(&mut self, (address, interface): Binding) -> io::Result<()> {
        let IpAddr::V6(v6) = address else {
            return Ok(());
        };
        let group = (solicited_node(v6), interface);
        if let Some(joined) = self.joined.get_mut(&group) {
            joined.addresses += 1;
            return Ok(());
        }
        let join = |socket: &UdpSocket| socket.join_multicast_v6(&group.0, interface);
        if self.sockets.last().is_none_or(|last| join(last).is_err()) {
            let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
            join(&socket)?;
            self.sockets.push(socket);
        }
        let by = self.sockets.len() - 1;
        self.joined.insert(group, Joined { addresses: 1, by });
        Ok(())
    }

    /// Leaves and rejoins the solicited-node multicast groups on `interface`. Returns the error and group IP of each failed join.
    pub(crate) fn renew(&self, interface: u32) -> Vec<(io::Error, IpAddr)> {
        let its = self.joined.iter().filter(|((_, on), _)| *on == interface);
        let failed = its.filter_map(|((group, _), joined)| {
            let socket = self.sockets.get(joined.by)?;
            let _ = socket.leave_multicast_v6(group, interface);
            let error = socket.join_multicast_v6(group, interface).err()?;
            Some((error, IpAddr::V6(*group)))
        });
        failed.collect()
    }

    /// Leaves a VIP's solicited-node group, unless another VIP on the interface shares it.
    pub(crate) fn leave(&mut self, (address, interface): Binding) {
        let IpAddr::V6(v6) = address else { return };
        let group = (solicited_node(v6), interface);
        let Some(joined) = self.joined.get_mut(&group) else {
            return;
        };
        joined.addresses -= 1;
        if joined.addresses == 0 {
            if let Some(socket) = self.sockets.get(joined.by) {
                // If the interface is gone, so is its multicast membership.
                let _ = socket.leave_multicast_v6(&group.0, interface);
            }
            self.joined.remove(&group);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    /// The groups of the loopback interface (proc(5), `/proc/net/igmp6`).
    fn is_joined(group: &str) -> bool {
        let all = std::fs::read_to_string("/proc/net/igmp6").unwrap();
        all.lines().any(|l| l.contains(" lo ") && l.contains(group))
    }

    #[test]
    fn a_group_is_left_with_the_last_address_that_needs_it() {
        let binding = |text: &str| (text.parse::<IpAddr>().unwrap(), 1);
        let (a, b) = (
            binding("2001:db8::a1b2:c3d4"),
            binding("2001:db8::1:a1b2:c3d4"),
        );
        let group = "ff0200000000000000000001ffb2c3d4";
        let mut groups = Groups::default();
        groups.join(a).unwrap();
        groups.join(b).unwrap();
        groups.leave(a);
        assert!(is_joined(group));
        groups.leave(b);
        assert!(!is_joined(group));
        groups.join(binding("192.0.2.1")).unwrap();
        assert!(groups.joined.is_empty());
    }
}
