//! The settings and per-call context that the main loop passes to layer 2.

use std::num::NonZeroU32;
use std::time::Duration;

use ferrolb_host::HostSnapshot;

use super::apply::schedule::{Binding, Pace};
use super::link::Patterns;
use super::meter::Meter;
use crate::ownership::interface::View;
use crate::ownership::message::NodeName;
use crate::stale::Stale;
use crate::state::State;

/// The layer-2 announcer's settings.
#[derive(Debug)]
pub(crate) struct Settings {
    /// This node's name.
    pub me: NodeName,
    /// The time between two hello (LAN discovery) frames on an interface.
    pub hello_interval: Duration,
    /// The random seed for LAN discovery. Must differ on every start.
    pub seed: u64,
    /// Whether to probe the LAN for conflicts before a VIP's first announcement.
    pub probes: bool,
    /// How often a VIP's gratuitous ARP or unsolicited neighbour advertisement is repeated.
    pub pace: Pace,
    /// The maximum number of ARP frames in a second on an interface.
    pub arp_limit: Option<NonZeroU32>,
    /// The UDP port for node-to-node messages, shown in IP conflict reports.
    pub port: u16,
    /// Name prefixes of the interfaces on which VIPs are never announced.
    pub exclude: Patterns,
    /// For how long the kernel answers for the announced VIPs after the agent stops, if at all.
    pub linger: Option<Duration>,
    /// Whether the VIP is a control-plane VIP, which is assigned to the loopback interface instead of a LAN interface.
    pub on_loopback: bool,
    /// The per-VIP counters.
    pub meter: Meter,
}

impl Settings {
    /// The VIPs that this speaker, or the previous one, has put on the kernel's interfaces.
    pub(crate) fn lingering(&self, links: &HostSnapshot) -> impl Iterator<Item = Binding> + use<> {
        if self.on_loopback {
            Vec::from_iter(links.control_planes()).into_iter()
        } else {
            Vec::from_iter(links.leftovers()).into_iter()
        }
    }

    /// The VIPs left on local interfaces that another node now announces. Excludes the control-plane VIP, which `loopback_vip` removes
    /// after resetting its clients.
    pub(crate) fn moved_leftovers(
        &self,
        links: &HostSnapshot,
        ownership: View<'_>,
        state: &State,
    ) -> Vec<Binding> {
        if self.linger.is_none() || self.on_loopback || !ownership.is_settled() {
            return Vec::new();
        }
        let me = ownership.members().me();
        let moved = |a| state.has(a) && ownership.owner(a).is_some_and(|owner| owner != me);
        self.lingering(links)
            .filter(|(address, _)| moved(*address))
            .collect()
    }
}

/// The main loop's state that a layer-2 call borrows.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    /// Which node owns each VIP.
    pub ownership: View<'a>,
    /// The Kubernetes objects.
    pub state: &'a State,
    /// Marks the VIPs whose eligibility or status must be recomputed.
    pub stale: &'a mut Stale,
}
