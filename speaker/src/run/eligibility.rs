//! Keeps what this node may announce up to date, and gives it to the machine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::reason::Reason;

use super::config::{Check, Stop};
use super::node::Node;
use crate::desired::{Surroundings, health_ports, permitted, refresh};
use crate::layer2::apply::probe::Verdict;
use crate::ownership::machine::Event;

/// How long a starting node asks the LAN about addresses before it takes part with the answers that it has.
const ASKING: Duration = Duration::from_secs(2);
/// The most addresses that are decided in one step of the loop: a heartbeat must not wait for ten thousand.
const MOST: usize = 256;

impl Node {
    /// Gives up what this node announces, so that others take it over while this node still answers. Returns whether there is
    /// anything to wait for: not if the kernel answers in its place until it is back, and not if no other member lives.
    pub(super) fn hand_over(&mut self, why: Stop) -> bool {
        // A kubelet reports its node as not ready before it ends the pods for a shutdown.
        let node = self.state.nodes().get(self.me.as_str());
        let leaves = why == Stop::Leave || node.is_some_and(|node| node.unready);
        let others = self.machine.members().into_iter();
        let mut others = others.filter(|m| m.node != self.me);
        if (self.config.leave_addresses && !leaves)
            || self.announced.is_empty()
            || !others.any(|m| m.status == crate::ownership::message::Status::Alive)
        {
            return false;
        }
        self.hands_over = true;
        self.event(match self.config.leave_addresses {
            // What nobody takes stays, and is left to the kernel.
            true => Event::Drain(true),
            false => Event::Eligible(BTreeSet::new()),
        });
        true
    }

    /// If this node just got its first endpoint for an address, another proxy may need a second more to serve it. The address waits for
    /// that.
    fn check(&mut self, address: IpAddr) {
        let Some((checks, own)) = self.config.checks.as_ref().zip(self.bound) else {
            return;
        };
        if self.desired.get(&address) != Some(&Err(Reason::NoLocalEndpoint)) {
            return;
        }
        let ports = health_ports(&self.state, self.me.as_str(), address).into_iter();
        let ports: Vec<_> = ports.map(|port| (own.ip(), port).into()).collect();
        if !ports.is_empty() && checks.try_send(Check { address, ports }).is_ok() {
            self.state.unchecked.insert(address);
        }
    }

    /// That wait is over.
    pub(super) fn checked(&mut self, address: IpAddr) {
        self.state.unchecked.remove(&address);
        self.dirty.add([address]);
    }

    /// Recomputes the answers for what changed, a part in each step, and gives the machine what this node may announce.
    pub(super) fn renew_eligibility(&mut self) {
        if self.dirty.is_empty() || self.hands_over {
            return;
        }
        let (answers, state) = (&self.desired, &self.state);
        let all = || answers.keys().copied().chain(state.addresses()).collect();
        let dirty = self.dirty.take(MOST, all);
        for address in &dirty {
            // The member that announces an address has already asked the LAN about it.
            let asked = || !self.config.probes || self.machine.owner(address).is_some();
            if self.probes.verdict(*address) == Verdict::Unknown && asked() {
                self.probes.settle(*address);
            }
            self.check(*address);
        }
        self.touched.extend(&dirty);
        self.renew_preferences(&dirty);
        let (none, open) = (BTreeSet::new(), self.sockets.interfaces());
        let around = Surroundings {
            me: self.me.as_str(),
            listed: self.config.listed,
            ignore_exclusion: self.config.ignore_exclusion,
            programmed: self.programmed.as_ref().map(|p| match p.complete {
                true => &p.addresses,
                false => &none,
            }),
            links: &self.links,
            patterns: &self.config.exclude,
            probes: &self.probes,
            open: &open,
        };
        let changed = refresh(&mut self.desired, &self.state, around, &dirty);
        let unchecked = |a: &&IpAddr| self.desired.get(*a) == Some(&Err(Reason::AddressUnchecked));
        let unchecked = changed.answers.iter().filter(unchecked);
        let ask = unchecked.filter_map(|a| Some((*a, permitted(&self.state, around, *a).ok()?)));
        let ask = ask.collect();
        self.ask(ask);
        self.changed = true;
        self.announce(&changed.answers);
        // The machine gets no eligibility before the proxy's first pass is over and the LAN was asked about every address: a
        // restarted node would seem to have lost the right to announce what it announced.
        let unprogrammed = self.programmed.as_ref().is_some_and(|p| !p.complete);
        let now = super::clock().now;
        let patient = now < *self.give_by.get_or_insert(now + ASKING);
        let waits = patient && self.probes.is_pending() || !self.dirty.is_empty();
        if unprogrammed || !self.permitted_given && waits {
            self.permitted_given = false;
        } else if std::mem::replace(&mut self.permitted_given, true) {
            if !changed.permitted.is_empty() {
                self.event(Event::EligibleMoved(changed.permitted));
            }
        } else {
            let may = self.desired.iter().filter(|(_, e)| e.is_ok());
            let may = may.map(|(a, _)| *a).collect();
            self.event(Event::Eligible(may));
        }
    }
}
