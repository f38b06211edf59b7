//! The ordered neighbour nodes to which unknown TCP segments are offered, for one VIP or one LAN. Pure.
//!
//! A slot is a position in that order. A node keeps its slot: a segment may wait for seconds at a paused node, and must not then skip a
//! node that has changed places.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::hand_back::{Neighbour, Report};

/// How long TCP segments are still forwarded to a VIP's previous owner that reports no connections to the VIP. The
/// node's report may be out of date.
pub(super) const MAX_REPORT_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Slot {
    map: &'static str,
    neighbour: IpAddr,
    expires: Option<Instant>,
}

/// The nodes that may have older connections to one VIP, or to any VIP on one LAN, in the order in which the nodes were added.
#[derive(Debug, Default)]
pub(super) struct Slots(Vec<Slot>);

impl Slots {
    pub(super) fn insert(&mut self, map: &'static str, neighbour: IpAddr) {
        self.0.reserve_exact(1);
        self.0.push(Slot {
            map,
            neighbour,
            expires: None,
        });
    }

    /// Each node to which TCP segments unknown to conntrack are forwarded, as the name of its nftables map and the node's IP.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, IpAddr)> {
        self.0.iter().map(|slot| (slot.map, slot.neighbour))
    }

    pub(super) fn any_expires(&self) -> bool {
        self.0.iter().any(|slot| slot.expires.is_some())
    }

    /// Assigns one of the nftables next-hop `maps` to each `wanted` neighbour node. If all maps are taken, a node gets none, unless it is
    /// the VIP's `owner`, which replaces another node.
    pub(super) fn renew(
        &mut self,
        maps: &[&'static str],
        wanted: &[IpAddr],
        owner: Option<&str>,
        usable: &BTreeMap<IpAddr, &Neighbour>,
        now: Instant,
    ) {
        self.0.retain_mut(|slot| {
            let Some(neighbour) = usable.get(&slot.neighbour) else {
                return false;
            };
            let can_report = neighbour.is_alive && neighbour.report != Report::Starting;
            if wanted.contains(&slot.neighbour) || !can_report {
                slot.expires = None;
                return true;
            }
            now < *slot.expires.get_or_insert(now + MAX_REPORT_DELAY)
        });
        for neighbour in wanted {
            if self.iter().any(|(_, known)| known == *neighbour) {
                continue;
            }
            let is_owner = usable
                .get(neighbour)
                .is_some_and(|n| Some(&*n.member) == owner);
            if is_owner && self.0.len() >= maps.len() {
                let unwanted = self.0.iter().position(|slot| slot.expires.is_some());
                self.0.remove(unwanted.unwrap_or(0));
            }
            // The rules try the nftables maps in order. Fill them from the end, so that the VIP's latest owner, which has the most
            // connections, is usually tried first.
            let is_free = |map: &&&str| self.iter().all(|(taken, _)| taken != **map);
            if let Some(map) = maps.iter().rfind(is_free) {
                self.insert(map, *neighbour);
            }
        }
    }
}
