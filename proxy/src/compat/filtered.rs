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

/// The kind of traffic that a firewall appears to drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dropped {
    /// Client requests to Service IPs.
    Requests(Family),
    /// Client requests to NodePorts (kubernetes#97225).
    NodePorts(Family),
    /// Packets to endpoints, or their replies.
    Answers(Family),
}

/// Counts the failed connection attempts of one IP family, to detect a firewall that drops them.
#[derive(Debug, Clone)]
pub struct Filtered {
    family: Family,
    datapath: Kind,
    /// The request and reply totals from the last call to [`Filtered::count`].
    last: Option<(Arrivals, Attempts)>,
    /// How many requests to Service IPs have passed the firewall.
    passed: u64,
    /// New connections that reached this node since the last one that passed the firewall.
    requests: u64,
    /// New NodePort connections that reached this node since the last one that passed the firewall.
    node_ports: u64,
    /// TCP connections whose reply was lost, since the last completed handshake.
    answers: u64,
    /// The DROP-policy firewall chains on the path of client requests, and the count of accepted connections when the
    /// chains were first seen.
    request_filters: (Vec<StrictChain>, u64),
}

impl Filtered {
    /// Creates a firewall drop detector for the IPVS datapath, with no attempts counted.
    pub fn new(family: Family) -> Self {
        Self::of(Kind::Ipvs, family)
    }

    /// Creates a firewall drop detector for `datapath`, with no attempts counted.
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

    /// The IP family that this firewall drop detector covers.
    pub fn family(&self) -> Family {
        self.family
    }

    /// Adds the connection attempts since the last reading. In `answers`, `reached` counts the handshakes that stayed half open, and
    /// `passed` the completed ones.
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

    /// Adds the increase of these running totals since the last call. A counter that went backwards was reset, and is ignored.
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

    /// Whether enough requests or replies were lost to justify reading the firewall's chains.
    pub fn is_suspicious(&self) -> bool {
        Packets::Requests.are_blocked(self.requests.max(self.node_ports))
            || Packets::Replies.are_blocked(self.answers)
    }

    /// Records the current DROP-policy firewall chains. Returns those on the path of client requests, if no request has passed since the
    /// chains changed or the latest requests were lost. The chains are only suspects, because there may have been no clients.
    pub fn untried(&mut self, chains: &[StrictChain]) -> &[StrictChain] {
        let request_filters = self.firewall(chains).request_chains();
        let passed = self.passed;
        if request_filters != self.request_filters.0 {
            self.request_filters = (request_filters, passed);
        }
        if passed == self.request_filters.1 || self.requests > 0 {
            &self.request_filters.0
        } else {
            &[]
        }
    }

    fn firewall<'a>(&self, chains: &'a [StrictChain]) -> Firewall<'a> {
        Firewall {
            datapath: self.datapath,
            family: self.family,
            chains,
        }
    }

    /// The detected drops, with a rule to add for each firewall chain. `services` covers the Service IPs, and `pods` the endpoint IPs.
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
