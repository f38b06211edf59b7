//! This node's interfaces and their sockets. Outgoing frames are queued until [`Lan::send`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use ferrolb_api::Family;
use ferrolb_host::{HostSnapshot, Link, LinkChange};

use super::apply::outgoing::{Outgoing, Urgency};
use super::apply::queue::{Due, Outcome, Permit, Queue, Turn};
use super::apply::schedule::Round;
use super::apply::sockets::Sockets;
use super::frame::Frame;
use super::link::Patterns;
use super::link::choose::{has_node_addresses, leads_to_lan};
use crate::clock;
use crate::log::RateLimit;
use crate::problem::Problem;

/// Which parts of the speaker's state a network interface change affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impact {
    /// The interface change can be ignored: it changed nothing, or only the proxy's dummy interface, which has an IP for every Service.
    None,
    /// The interface change affects only the node's own IPs and no VIP announcement, as for a pod's interface.
    LocalAddresses,
    /// The interface change affects the node's own IPs, and where VIPs can be announced.
    Announcements,
}

/// The interfaces and their sockets.
#[derive(Debug)]
pub(super) struct Lan {
    links: HostSnapshot,
    exclude: Patterns,
    sockets: Sockets,
    /// The maximum number of ARP frames in a second on each device.
    arp_limit: Option<NonZeroU32>,
    /// With an ARP rate limit: the parent device of each open interface. Switches limit per port, so a device's VLANs share a queue.
    devices: BTreeMap<u32, u32>,
    queues: BTreeMap<(u32, Family), Queue>,
    failed: u64,
    /// Rate-limits the warning about late frames, for each interface.
    warned: RateLimit<u32>,
}

impl Lan {
    pub(super) fn new(
        links: HostSnapshot,
        exclude: Patterns,
        sockets: Sockets,
        arp_limit: Option<NonZeroU32>,
    ) -> Self {
        Self {
            links,
            exclude,
            sockets,
            arp_limit,
            devices: BTreeMap::new(),
            queues: BTreeMap::new(),
            failed: 0,
            warned: RateLimit::default(),
        }
    }

    pub(super) fn links(&self) -> &HostSnapshot {
        &self.links
    }

    /// Name prefixes of the interfaces on which VIPs are never announced.
    pub(super) fn exclude(&self) -> &Patterns {
        &self.exclude
    }

    /// The interfaces on which frames can be sent.
    pub(super) fn open_interfaces(&self) -> BTreeSet<u32> {
        self.sockets.interfaces()
    }

    pub(super) fn has_address(&self, interface: u32, address: IpAddr) -> bool {
        let mut all = self.links.addresses(interface);
        all.any(|a| a.net.addr() == address)
    }

    /// Applies a change of an interface.
    pub(super) fn apply(&mut self, change: LinkChange) -> Impact {
        let index = match &change {
            LinkChange::Link(link) => Some(link.index),
            LinkChange::LinkGone(index)
            | LinkChange::Address(index, _)
            | LinkChange::AddressGone(index, _) => Some(*index),
            LinkChange::Gateway(_) | LinkChange::All(_) => None,
        };
        let is = |links: &HostSnapshot, what: &dyn Fn(&Link) -> bool| {
            index.is_none_or(|index| links.get(index).is_some_and(what))
        };
        let leads = |links: &HostSnapshot| is(links, &|link| leads_to_lan(link, &self.exclude));
        let led = leads(&self.links);
        if !self.links.apply(change) {
            Impact::None
        } else if led || leads(&self.links) {
            Impact::Announcements
        } else if is(&self.links, &|link| has_node_addresses(&link.name)) {
            Impact::LocalAddresses
        } else {
            Impact::None
        }
    }

    /// Opens and closes sockets until they match the interfaces. Returns the interfaces that are newly open or have another MAC
    /// address, and why others could not be opened.
    pub(super) fn open_sockets(&mut self) -> (BTreeSet<u32>, Vec<Problem>) {
        let before = self.sockets.macs();
        let problems = self.sockets.sync(&self.links, &self.exclude);
        if self.arp_limit.is_some() {
            let open = self.sockets.interfaces().into_iter();
            self.devices = open.map(|on| (on, self.links.device(on))).collect();
        }
        let now = clock::now();
        self.queues.retain(|_, queue| !queue.is_idle(now));
        let after = self.sockets.macs().into_iter();
        let new = after.filter(|(interface, mac)| before.get(interface) != Some(mac));
        (new.map(|(interface, _)| interface).collect(), problems)
    }

    /// Forgets the sockets of an interface, because one broke.
    pub(super) fn close(&mut self, interface: u32) {
        self.sockets.closed(interface);
    }

    /// Queues the gratuitous ARP frames or the unsolicited neighbour advertisement for one announcement of a VIP.
    pub(super) fn announce(&mut self, interface: u32, address: IpAddr, round: Round) {
        for outgoing in Outgoing::round(address, round) {
            self.push(interface, outgoing);
        }
    }

    /// Queues a reply if the frame is an ARP or NDP request.
    pub(super) fn answer(&mut self, interface: u32, question: &Frame) {
        if question.is_question() {
            self.push(interface, Outgoing::Answer(*question));
        }
    }

    /// Queues a probe for `address` at the highest priority.
    pub(super) fn probe(&mut self, interface: u32, address: IpAddr) {
        let (about, from) = (address, None);
        self.push(interface, Outgoing::Question { about, from });
    }

    /// Queues an ARP or NDP request for a host. `own` is this node's IP on the interface. Returns false if IPv6 needs it and it is missing.
    pub(super) fn resolve(&mut self, interface: u32, station: IpAddr, own: Option<IpAddr>) -> bool {
        let question = Outgoing::resolution(station, own);
        question.map(|it| self.push(interface, it)).is_some()
    }

    /// Sends a hello (LAN discovery) frame without queueing. A failed hello is not retried, because the next round sends another.
    pub(super) fn send_hello(&mut self, interface: u32, frame: &[u8]) {
        self.failed += u64::from(self.sockets.send_hello(interface, frame).is_err());
    }

    /// Queues a frame on an interface.
    pub(super) fn push(&mut self, interface: u32, outgoing: Outgoing) {
        let family = Family::of(outgoing.address());
        let limit = self.arp_limit.filter(|_| family == Family::V4);
        let device = limit.and(self.devices.get(&interface));
        let queue = self.queues.entry((*device.unwrap_or(&interface), family));
        let queue = queue.or_insert_with(|| Queue::new(limit));
        self.failed += u64::from(!queue.push((interface, outgoing), clock::now()));
    }

    /// Tries to send up to `max` frames from each queue, and returns the outcomes. `permit` gets each frame and its send time.
    pub(super) fn send(
        &mut self,
        max: usize,
        permit: impl Fn(Due, Duration) -> Permit,
    ) -> Vec<Turn> {
        let mut turns = Vec::new();
        for queue in self.queues.values_mut() {
            let next = || queue.send_next(&mut self.sockets, clock::now, &permit);
            turns.extend(std::iter::from_fn(next).take(max));
        }
        for turn in &turns {
            self.record(turn);
        }
        turns
    }

    /// When [`Lan::send`] has work to do.
    pub(super) fn next(&self) -> Option<Duration> {
        self.queues.values().filter_map(Queue::next).min()
    }

    /// How often a frame could not be sent.
    pub(super) fn failed(&self) -> u64 {
        self.failed
    }

    /// Counts a failed or expired frame, and warns if an urgent frame is late.
    fn record(&mut self, turn: &Turn) {
        let (interface, outgoing) = turn.due;
        self.failed += u64::from(matches!(
            turn.outcome,
            Outcome::Failed(_) | Outcome::Expired
        ));
        if !turn.is_late() || outgoing.urgency() == Urgency::Routine {
            return;
        }
        let limit = self.arp_limit.filter(|_| outgoing.address().is_ipv4());
        let cause = match (&turn.outcome, limit) {
            (Outcome::Failed(error), _) => format!(
                "the kernel rejects the frames: {error}. Look for a full queue or a filter on the interface, with `tc -s qdisc` and `nft list \
                 ruleset`"
            ),
            (Outcome::Sent | Outcome::Expired, Some(limit)) => {
                format!(
                    "--arp-rate-limit allows {limit} frames per second. Raise the limit if the switch allows more"
                )
            }
            _ => return,
        };
        if let Some(link) = self.links.get(interface)
            && self.warned.allows(interface, clock::now())
        {
            tracing::warn!(interface = %link.name, "ARP or NDP replies, announcements or probes are delayed by seconds, because {cause}");
        }
    }
}
