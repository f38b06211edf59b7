//! Detects when this node's direct forwarding (DSR) replies cannot reach clients. Lost connections alone are no proof, because a
//! NetworkPolicy or spoofed source IPs cause losses too. Nor is a return route that leaves the LAN, which may work. Both together are
//! proof, if no connection succeeds over that route. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::view::Protocol;

use super::is_total_loss;
use crate::datapath::direct::kernel::ReturnRoute;
use crate::datapath::direct::kernel::records::Connection;
use crate::linux::conntrack::{Entry, Phase};
use crate::plan::FrontKey;

/// To diagnose lost DSR replies, the return routes of at most this many clients are looked up per outcome (such as half-open or completed).
const MAX_SAMPLED_CLIENTS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Completed,
    HalfOpen,
    /// The connection is in direct forwarding's (DSR's) own flow table, but has no conntrack entry.
    Untracked,
}

/// A sample of the outcomes of directly forwarded connections since the last conntrack scan.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    /// The sorted conntrack IDs of the connections that were established at the last scan. Their return route may have changed since.
    completed_before: Vec<u32>,
    completed: Vec<u32>,
    untracked: BTreeSet<Connection>,
    samples: BTreeMap<Fate, BTreeMap<IpAddr, (FrontKey, u64)>>,
}

impl Replies {
    /// Starts a conntrack scan. `records` is a sample of the connections that direct forwarding has recorded.
    pub(crate) fn begin(&mut self, records: BTreeSet<Connection>) {
        self.completed.sort_unstable();
        *self = Self {
            completed_before: std::mem::take(&mut self.completed),
            untracked: records,
            ..Self::default()
        };
    }

    pub(crate) fn add(&mut self, entry: &Entry) {
        // Only a TCP handshake shows that a reply reached the client. Conntrack cannot tell that for a datagram.
        if entry.protocol != Protocol::Tcp {
            return;
        }
        let connection = (entry.front(), entry.flow.client);
        self.untracked.remove(&connection);
        match entry.phase {
            Phase::Unanswered | Phase::PickedUp => {}
            Phase::HalfOpen => self.sample(connection, Fate::HalfOpen),
            Phase::Open | Phase::HalfClosed | Phase::Ended => {
                self.completed.push(entry.id);
                if self.completed_before.binary_search(&entry.id).is_err() {
                    self.sample(connection, Fate::Completed);
                }
            }
        }
    }

    fn sample(&mut self, (front, client): Connection, fate: Fate) {
        let clients = self.samples.entry(fate).or_default();
        if clients.len() < MAX_SAMPLED_CLIENTS || clients.contains_key(&client.ip()) {
            clients.entry(client.ip()).or_insert((front, 0)).1 += 1;
        }
    }

    /// Ends a conntrack scan, and returns a client that DSR replies cannot reach. `return_route` returns `None` if a
    /// client's replies leave by the LAN.
    pub(crate) fn unanswerable(
        &mut self,
        return_route: impl Fn(FrontKey, IpAddr) -> Option<ReturnRoute>,
    ) -> Option<IpAddr> {
        self.completed_before = Vec::new();
        for connection in std::mem::take(&mut self.untracked) {
            self.sample(connection, Fate::Untracked);
        }
        self.samples.keys().find(|fate| **fate != Fate::Completed)?;
        // Counts (lost, completed) connections by the IP family and outgoing interface of their replies. The loop visits completed
        // connections first, so their count is final before any loss is judged.
        let mut counts = BTreeMap::<_, (u64, u64)>::new();
        for (fate, clients) in &self.samples {
            for (&client, &(front, count)) in clients {
                let Some(way) = return_route(front, client) else {
                    continue;
                };
                let (lost, completed) =
                    counts.entry((client.is_ipv4(), way.interface)).or_default();
                match fate {
                    Fate::Completed => *completed += count,
                    Fate::HalfOpen => *lost += count,
                    Fate::Untracked if way.fails_rp_filter && *completed == 0 => {
                        return Some(client);
                    }
                    Fate::Untracked => {}
                }
                if is_total_loss(*lost, *completed) {
                    return Some(client);
                }
            }
        }
        None
    }
}
