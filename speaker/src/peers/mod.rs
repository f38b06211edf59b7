//! The peer table: whether each other node is Up, Suspect or Down. The ranking for layer 2 and BGP, both datapaths, direct forwarding and
//! hand-back all read it. docs/design/liveness.md has the rules.
//!
//! ```text
//!          silent for 450 ms               silent for 5 s more, while
//!        ┌───────────────────> Suspect ──── this node reaches others ────┐
//!       Up <──── a reply ─────────┘                                      v
//!        ^ └───────────────────────────── rebooted ───────────────────> Down
//!        └─────────────── a reply; after a reboot, from a pod ───────────┘
//! ```
//!
//! `liveness` is this state machine. `peer` and `pods` collect the evidence about one node, `table` holds all nodes, and all four are
//! pure. [`Prober`] sends the pings and publishes the states.

mod liveness;
mod peer;
mod pods;
mod samples;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::internal::{Peers, send_if_changed};
use tokio::sync::watch;

pub(crate) use self::peer::Reach;
use self::peer::{Agent, Member};
pub(crate) use self::table::{Input, PeerTable};
use crate::ownership::driver::Ownership;
use crate::ownership::message::{NodeName, Status};
use crate::ownership::timers::Timers;
use crate::state::State;

/// The minimum time between selections of the pods to ping, unless a pod network failure is suspected. Selecting reads all endpoints.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The reachability results that persist across agent restarts. Each list maps node names to node IPs. Internal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdicts {
    /// The nodes that are known to answer pings, so that missing replies indicate a failure and not a firewall.
    pub kernels: BTreeMap<String, IpAddr>,
    /// The nodes whose pods are known to answer pings.
    pub pods: BTreeMap<String, IpAddr>,
    /// The nodes whose endpoints are Suspect or Down.
    pub unreachable: BTreeMap<String, IpAddr>,
}

/// Pings nodes and pods for the [`PeerTable`], and publishes their liveness states.
#[derive(Debug)]
pub(crate) struct Prober {
    table: PeerTable,
    peers: watch::Sender<Peers>,
    /// Publishes the reachability results to persist. `None`: endpoints are never excluded, so no pod is pinged.
    verdicts: Option<watch::Sender<Verdicts>>,
    samples: BTreeMap<String, Vec<IpAddr>>,
    /// When the pods to ping were chosen, and from which [`State::version`].
    sampled: Option<(Duration, u64)>,
    are_members_stale: bool,
}

impl Prober {
    /// Creates the prober. `peers` and `verdicts` initially hold the previous agent's liveness results.
    pub(crate) fn new(
        me: NodeName,
        timers: Timers,
        peers: watch::Sender<Peers>,
        verdicts: Option<watch::Sender<Verdicts>>,
    ) -> Self {
        let stored = verdicts.as_ref().map(|stored| stored.borrow().clone());
        let table = PeerTable::new(me, timers, stored, peers.borrow().clone());
        Self {
            table,
            peers,
            verdicts,
            samples: BTreeMap::new(),
            sampled: None,
            are_members_stale: true,
        }
    }

    pub(crate) fn table(&self) -> &PeerTable {
        &self.table
    }

    pub(crate) fn record(&mut self, input: Input<'_>, now: Duration) {
        self.table.record(input, now);
    }

    pub(crate) fn take_lan_probe(&mut self, now: Duration) -> bool {
        self.table.take_lan_probe(now)
    }

    pub(crate) fn members_changed(&mut self) {
        self.are_members_stale = true;
    }

    /// Reselects the pods to ping, if due. `state` must have all pending object changes applied.
    pub(crate) fn resample(&mut self, state: &State, now: Duration) {
        let is_due = |(at, version)| {
            // Choose the pods to ping again sooner if some have just stopped replying: they may have been deleted.
            let is_urgent = || now >= at + MIN_SAMPLE_INTERVAL / 10 && self.table.suspects_pods();
            version != state.version() && (now >= at + MIN_SAMPLE_INTERVAL || is_urgent())
        };
        if self.sampled.is_none_or(is_due) {
            self.sampled = Some((now, state.version()));
            if self.verdicts.is_some() {
                self.samples = samples::choose(state);
                self.are_members_stale = true;
            }
        }
    }

    /// Sends the pings that are due, and publishes the peers' liveness states. Returns whether the states may have changed.
    pub(crate) fn step(&mut self, ownership: &mut Ownership, now: Duration) -> bool {
        if self.sampled.is_none() {
            return false;
        }
        if std::mem::take(&mut self.are_members_stale) {
            self.table.set_members(self.members(ownership), now);
        }
        if self.table.take_new_flow() {
            ownership.renew_ping_identifier();
        }
        let has_stepped = self.table.step(now, |name, probe| {
            if !ownership.may_probe(probe.node_ip) {
                return false;
            }
            if probe.pings_agent {
                ownership.ping_agent(name);
            }
            probe.targets().filter(|to| ownership.ping(*to)).count() > 0
        });
        if has_stepped {
            send_if_changed(&self.peers, self.table.states());
            if let Some(verdicts) = &self.verdicts {
                send_if_changed(verdicts, self.table.verdicts());
            }
        }
        has_stepped
    }

    /// The members to probe. A single node has nobody to compare itself with, and probes nothing.
    fn members(&self, ownership: &Ownership) -> BTreeMap<NodeName, Member> {
        let (machine, directory) = (ownership.machine(), ownership.view().members());
        let all = machine.members().into_iter().filter_map(|m| {
            let samples = self.samples.get(m.node.as_str());
            let member = Member {
                agent: match m.status {
                    Status::Alive if m.settled => Agent::Settled,
                    Status::Alive => Agent::Starting,
                    Status::Held | Status::Unknown => Agent::Away,
                    Status::Dead => Agent::Dead,
                },
                incarnation: m.incarnation,
                address: directory.address(&m.node)?,
                samples: samples.cloned().unwrap_or_default(),
            };
            directory.has_peers().then_some((m.node, member))
        });
        all.collect()
    }

    /// When [`Prober::step`] has work that cannot wait for the next heartbeat.
    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        if self.are_members_stale && self.sampled.is_some() {
            return Some(Duration::ZERO);
        }
        self.table.next_urgent_step()
    }
}
