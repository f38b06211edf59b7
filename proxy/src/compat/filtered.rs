//! Detects firewalls that drop Service traffic, from running totals. The agent itself uses its model of lost connections instead.

use std::collections::BTreeMap;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use ipnet::IpNet;

use crate::config::Kind;
use crate::datapath::kernel::{Arrivals, Attempts};
use crate::linux::ipvs::VirtualServerId;
use crate::linux::{StrictChain, Traffic};
use crate::losses::firewall::{Firewall, Packets};
pub use crate::losses::firewall::{in_the_way_of, suspicion};

/// What a packet filter seems to drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dropped {
    /// Requests of clients.
    Requests(Family),
    /// Requests of clients to node ports (kubernetes#97225).
    NodePorts(Family),
    /// Packets to endpoints, or their answers.
    Answers(Family),
}

/// What was tried without success so far, with addresses of one family.
#[derive(Debug, Clone)]
pub struct Filtered {
    family: Family,
    datapath: Kind,
    /// What [`Filtered::count`] was given last.
    last: Option<(Arrivals, Attempts)>,
    /// How many requests to addresses have passed.
    passed: u64,
    /// New connections that reached this node since the last one that passed the filters.
    requests: u64,
    /// The same for node ports.
    node_ports: u64,
    /// TCP connections whose answer was lost, since the last one that was completed.
    answers: u64,
    /// The chains with a policy of DROP that requests pass, and how many connections had passed when they were first seen.
    request_filters: (Vec<StrictChain>, u64),
}

impl Filtered {
    /// Nothing was tried yet.
    pub fn new(family: Family) -> Self {
        Self::of(Kind::Ipvs, family)
    }

    /// The same for any datapath.
    pub fn of(datapath: Kind, family: Family) -> Self {
        Self {
            family,
            datapath,
            last: None,
            passed: 0,
            requests: 0,
            node_ports: 0,
            answers: 0,
            request_filters: (Vec::new(), 0),
        }
    }

    /// The family of the addresses.
    pub fn family(&self) -> Family {
        self.family
    }

    /// Adds the attempts since the last reading. In `answers`, `reached` counts the handshakes that stayed half open, and `passed` the
    /// completed ones.
    fn add(&mut self, arrivals: Arrivals, answers: Attempts) {
        self.passed = self.passed.saturating_add(arrivals.addresses.passed);
        for (lost, new) in [
            (&mut self.requests, arrivals.addresses),
            (&mut self.node_ports, arrivals.node_ports),
            (&mut self.answers, answers),
        ] {
            *lost = match new.passed {
                0 => lost.saturating_add(new.reached),
                _ => 0,
            };
        }
    }

    /// Adds what these running totals have gained since the last call. A counter that went backwards was reset, and is ignored.
    pub fn count(&mut self, arrivals: Arrivals, traffic: &BTreeMap<VirtualServerId, Traffic>) {
        let mut answers = Attempts::default();
        for (id, one) in traffic.iter().filter(|(id, _)| id.family() == self.family) {
            if matches!(
                id,
                VirtualServerId::Address {
                    protocol: Protocol::Tcp,
                    ..
                }
            ) {
                answers += Attempts {
                    reached: one.connections,
                    passed: one.packets_out,
                };
            }
        }
        let since = |now: Attempts, last: Attempts| {
            let new = now
                .reached
                .checked_sub(last.reached)
                .zip(now.passed.checked_sub(last.passed));
            new.map(|(reached, passed)| Attempts { reached, passed })
                .unwrap_or_default()
        };
        if let Some((last, last_answers)) = self.last.replace((arrivals, answers)) {
            let arrivals = Arrivals {
                addresses: since(arrivals.addresses, last.addresses),
                node_ports: since(arrivals.node_ports, last.node_ports),
            };
            self.add(arrivals, since(answers, last_answers));
        }
    }

    /// Whether something seems to be dropped, so that it is worth looking for the filters.
    pub fn is_suspicious(&self) -> bool {
        Packets::Requests.are_blocked(self.requests.max(self.node_ports))
            || Packets::Replies.are_blocked(self.answers)
    }

    /// Takes in the chains that there are now. Returns those that no client is known to pass: none has since they appeared, or the last
    /// ones did not. That is no problem yet, because nobody may have tried.
    pub fn untried(&mut self, chains: &[StrictChain]) -> &[StrictChain] {
        let request_filters = self.firewall(chains).request_chains();
        let passed = self.passed;
        if request_filters != self.request_filters.0 {
            self.request_filters = (request_filters, passed);
        }
        match passed == self.request_filters.1 || self.requests > 0 {
            true => &self.request_filters.0,
            false => &[],
        }
    }

    fn firewall<'a>(&self, chains: &'a [StrictChain]) -> Firewall<'a> {
        Firewall {
            datapath: self.datapath,
            family: self.family,
            chains,
        }
    }

    /// The problems, with a rule to add for each filter. `services` has the addresses of Services, `pods` those of endpoints.
    pub fn problems(
        &self,
        chains: &[StrictChain],
        services: &[IpNet],
        pods: &[IpNet],
    ) -> Vec<(Dropped, String)> {
        let family = self.family;
        let all = [
            (Dropped::Requests(family), Packets::Requests, self.requests),
            (
                Dropped::NodePorts(family),
                Packets::NodePorts,
                self.node_ports,
            ),
            (Dropped::Answers(family), Packets::Replies, self.answers),
        ];
        all.into_iter()
            .filter(|(_, packets, lost)| packets.are_blocked(*lost))
            .filter_map(|(dropped, packets, _)| {
                Some((
                    dropped,
                    self.firewall(chains).problem(packets, services, pods)?,
                ))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
