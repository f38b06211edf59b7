//! This node's interfaces with the sockets on them. It sends what it is told to, and counts what could not be sent.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ferrolb_host::{HostSnapshot, Link, LinkChange};

use super::apply::schedule::Round;
use super::apply::sockets::Sockets;
use super::apply::{announce, answer, probe, resolve};
use super::frame::Frame;
use super::link::Patterns;
use super::link::choose::{has_node_addresses, leads_to_lan};
use crate::problem::Problem;

/// What a change of an interface concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impact {
    /// Nothing: it is no news, or it is about the proxy's dummy, which has an address for every Service.
    None,
    /// Only which addresses this node has. An interface that leads to a pod changes no announcement.
    LocalAddresses,
    /// Also where addresses can be announced.
    Announcements,
}

/// The interfaces and their sockets.
#[derive(Debug)]
pub(super) struct Lan {
    links: HostSnapshot,
    exclude: Patterns,
    sockets: Sockets,
    failed: u64,
}

impl Lan {
    pub(super) fn new(links: HostSnapshot, exclude: Patterns, sockets: Sockets) -> Self {
        Self {
            links,
            exclude,
            sockets,
            failed: 0,
        }
    }

    pub(super) fn links(&self) -> &HostSnapshot {
        &self.links
    }

    /// The interfaces that never announce.
    pub(super) fn exclude(&self) -> &Patterns {
        &self.exclude
    }

    /// The interfaces on which frames can be sent.
    pub(super) fn open_interfaces(&self) -> BTreeSet<u32> {
        self.sockets.interfaces()
    }

    /// Whether an interface has this address.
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

    /// Opens and closes sockets until they match the interfaces. Returns the interfaces that are newly open or have another Ethernet
    /// address, and why others could not be opened.
    pub(super) fn open_sockets(&mut self) -> (BTreeSet<u32>, Vec<Problem>) {
        let before = self.sockets.macs();
        let problems = self.sockets.sync(&self.links, &self.exclude);
        let after = self.sockets.macs().into_iter();
        let new = after.filter(|(interface, mac)| before.get(interface) != Some(mac));
        (new.map(|(interface, _)| interface).collect(), problems)
    }

    /// Forgets the sockets of an interface, because one broke.
    pub(super) fn close(&mut self, interface: u32) {
        self.sockets.closed(interface);
    }

    /// Announces an address. Returns how many frames that took.
    pub(super) fn announce(&mut self, interface: u32, address: IpAddr, round: Round) -> u64 {
        let sent = announce(&mut self.sockets, interface, address, round);
        self.count_failure(interface, sent).unwrap_or(0)
    }

    /// Answers a frame if it is a question. Returns whether an answer was sent.
    pub(super) fn answer(&mut self, interface: u32, question: &Frame) -> bool {
        let sent = answer(&mut self.sockets, interface, question);
        self.count_failure(interface, sent).unwrap_or(false)
    }

    /// Asks who has an address.
    pub(super) fn probe(&mut self, interface: u32, address: IpAddr) {
        let sent = probe(&mut self.sockets, interface, address);
        self.count_failure(interface, sent);
    }

    /// Asks for the Ethernet address of a station. `own` is this node's address on the interface. Returns false if that failed.
    pub(super) fn resolve(&mut self, interface: u32, station: IpAddr, own: Option<IpAddr>) -> bool {
        let sent = resolve(&mut self.sockets, interface, station, own);
        self.count_failure(interface, sent).is_some()
    }

    /// How many frames could not be sent.
    pub(super) fn failed(&self) -> u64 {
        self.failed
    }

    fn count_failure<T>(&mut self, interface: u32, sent: io::Result<T>) -> Option<T> {
        if let Err(e) = &sent {
            self.failed += 1;
            tracing::debug!(interface, "a frame was not sent: {e}");
        }
        sent.ok()
    }
}
