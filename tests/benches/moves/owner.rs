//! Which node has the IPv4 address, by the announcements that the client hears. No program is asked, so all are judged alike.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ferrolb_tests::arp::{self, Listener};
use ferrolb_tests::client::{mac, neighbor_among};
use ferrolb_tests::direct::{SOON, V4};
use ferrolb_tests::lan::Host;
use ferrolb_tests::wait;

use crate::stack::Stack;

pub(crate) struct Owner {
    listener: Listener,
    macs: Vec<[u8; 6]>,
    /// Each owner in turn, with the time of its first announcement.
    turns: Vec<(usize, Instant)>,
}

impl Owner {
    pub(crate) fn watch(stack: &dyn Stack) -> Self {
        let macs = stack.nodes().iter().map(|node| mac(node.netns(), "eth0"));
        Self {
            listener: Listener::start(stack.client()),
            macs: macs.map(|text| arp::parse(&text).unwrap()).collect(),
            turns: Vec::new(),
        }
    }

    fn turns(&mut self) -> &[(usize, Instant)] {
        for heard in self.listener.take() {
            let node = self.macs.iter().position(|mac| *mac == heard.mac);
            if heard.address == V4.ip() && node != self.turns.last().map(|turn| turn.0) {
                self.turns
                    .push((node.expect("only nodes announce"), heard.at));
            }
        }
        &self.turns
    }

    pub(crate) fn current(&mut self) -> usize {
        wait::expect("an announcement", SOON, || {
            self.turns().last().map(|turn| turn.0).ok_or("none")
        })
    }

    /// The node to which a client sends. If two nodes have announced, that need not be the last one.
    pub(crate) fn in_use(&mut self, client: &Host) -> usize {
        let macs = Vec::from_iter(self.macs.iter().map(|mac| arp::mac_text(mac)));
        let node = neighbor_among(&client.netns, V4.ip(), &macs);
        node.unwrap_or_else(|| self.current())
    }

    pub(crate) fn expect(&mut self, node: usize) {
        wait::until("the address has moved", SOON, || self.current() == node);
    }

    /// How many of the events that began at these moments were followed by a move before the next one.
    pub(crate) fn events_with_move(&mut self, beginnings: &[Instant]) -> usize {
        let turns = self.turns().iter();
        let events = turns.filter_map(|(_, at)| beginnings.iter().rposition(|began| began <= at));
        BTreeSet::from_iter(events).len()
    }

    /// How long after this moment the address first moved, if it has.
    pub(crate) fn moved_after(&mut self, moment: Instant) -> Option<Duration> {
        self.turns()
            .iter()
            .find_map(|(_, at)| at.checked_duration_since(moment))
    }
}
