//! Decides which absent members may be contacted under `--arp-rate-limit`. Pure.
//!
//! Any packet to a machine on the LAN that is switched off makes the kernel send an ARP request each second. So such members take turns.
//! One that comes back is heard by its own hellos and messages, and need not wait for its turn.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

/// How long the kernel tries to resolve a neighbour (`mcast_solicit` times `retrans_time_ms`).
const RESOLUTION_TIME: Duration = Duration::from_secs(3);
/// How long after a member's last packet the kernel is assumed to know its MAC address.
const PRESENCE_TIME: Duration = Duration::from_secs(5);
/// The share of `--arp-rate-limit`, in frames per second, needed per unresponsive node that is contacted at a time. Packets to such a node
/// make the kernel send ARP requests.
const FRAMES_PER_MEMBER: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct AbsentMembers {
    /// When each member on the LAN was last live or sent a packet, by member IP.
    present: BTreeMap<IpAddr, Option<Duration>>,
    waiting: BTreeSet<IpAddr>,
}

impl AbsentMembers {
    /// Chooses which unresponsive nodes may be contacted now, so that the resulting ARP requests stay within `limit` per second. `members`:
    /// the IP of each other node on the LAN, and whether that node is live.
    pub(super) fn renew(
        &mut self,
        members: impl Iterator<Item = (IpAddr, bool)>,
        limit: NonZeroU32,
        now: Duration,
    ) {
        let before = std::mem::take(&mut self.present);
        let mut absent = Vec::new();
        for (address, is_live) in members {
            let last = if is_live {
                Some(now)
            } else {
                before.get(&address).copied().flatten()
            };
            self.present.insert(address, last);
            if last.is_none_or(|at| now >= at + PRESENCE_TIME) {
                absent.push(address);
            }
        }
        let at_once = limit.get().div_ceil(FRAMES_PER_MEMBER) as usize;
        let turn = (now.as_secs() / RESOLUTION_TIME.as_secs()) as usize;
        let first = turn.wrapping_mul(at_once).checked_rem(absent.len());
        absent.rotate_left(first.unwrap_or(0));
        self.waiting = absent.into_iter().skip(at_once).collect();
    }

    pub(super) fn heard(&mut self, member: IpAddr, now: Duration) {
        if let Some(last) = self.present.get_mut(&member) {
            *last = Some(now);
            self.waiting.remove(&member);
        }
    }

    pub(super) fn may_probe(&self, member: IpAddr) -> bool {
        !self.waiting.contains(&member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_members_take_turns_and_one_that_is_heard_does_not_wait() {
        let members = || (0..20).map(|n| IpAddr::from([192, 0, 2, n]));
        let (live, heard) = ([192, 0, 2, 0].into(), [192, 0, 2, 1].into());
        let (mut absent, mut asked) = (AbsentMembers::default(), BTreeSet::new());
        for turn in 0..20 {
            let now = RESOLUTION_TIME * turn;
            absent.renew(members().map(|m| (m, m == live)), NonZeroU32::MIN, now);
            absent.heard(heard, now);
            let allowed = Vec::from_iter(members().filter(|m| absent.may_probe(*m)));
            assert!(
                allowed.starts_with(&[live, heard]) && allowed.len() <= 3,
                "{allowed:?}"
            );
            asked.extend(allowed);
        }
        assert_eq!(asked.len(), 20);
    }
}
