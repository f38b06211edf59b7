//! One row of the peer table: when to probe a node, and which states its replies imply. Pure.
//!
//! Silence is counted in probes and not in time, so a stall of this node does not count against a peer.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::internal::{Peer, PeerState};

use super::liveness::Liveness;
use super::pods::{Pods, SecondOpinion};
use crate::ownership::member::table::is_same_agent;
use crate::ownership::timers::Timers;

/// A node is silent after this many lost probes, which are half a heartbeat apart.
const MAX_LOST_PROBES: u8 = 9;
/// The interval of pings to a healthy node's IP. They show whether a firewall has begun to drop ICMP.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// The liveness of a node's ferrolb agent, according to the heartbeats of the VIP ownership protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Agent {
    Settled,
    Starting,
    /// The agent is stalled, restarting or unknown.
    Away,
    Dead,
}

/// A member of the cluster, which may be this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) agent: Agent,
    pub(super) incarnation: u64,
    pub(super) address: IpAddr,
    pub(super) samples: Vec<IpAddr>,
}

/// How new connections are handled for a node whose pods do not reply to pings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// New connections avoid the node's unresponsive pods, if the Service has other endpoints.
    LeftOut,
    /// New connections still go to the node's unresponsive pods, and are probably lost.
    Silent,
}

/// The pings that one node gets at a time. A reply to any of them shows that the node is up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Probe {
    pub(super) node_ip: IpAddr,
    pub(super) pings_node: bool,
    pub(super) pod: Option<IpAddr>,
    /// The agent is pinged over UDP too, in case a firewall drops ICMP.
    pub(super) pings_agent: bool,
}

impl Probe {
    /// The destinations of the ICMP echo requests.
    pub(super) fn targets(self) -> impl Iterator<Item = IpAddr> {
        let node = self.pings_node.then_some(self.node_ip);
        node.into_iter().chain(self.pod)
    }
}

/// Why a node's endpoints stay excluded although the node may be replying.
#[derive(Debug, Clone, Copy)]
enum Probation {
    /// The previous agent had excluded the node's endpoints, and this agent collects its own evidence until this time.
    Restored { until: Duration },
    /// The node was Down until `since`. If it has rebooted, Kubernetes still lists pods that no longer run.
    AfterDown { since: Duration, incarnation: u64 },
}

#[derive(Debug)]
pub(super) struct Row {
    member: Member,
    /// Whether this liveness entry is for the local node, so only its pods are probed, and they are never excluded.
    is_local: bool,
    agent_since: Duration,
    boot: Option<u64>,
    /// Whether the node IP answered pings when the node's agent was last running. If neither it nor a pod ever answered, ICMP may be
    /// filtered, so lost pings do not exclude the node's endpoints.
    is_pingable: bool,
    /// The pings to the node IP since its last reply.
    lost_pings: u8,
    /// How many liveness probes were sent since the last reply from the node, its agent or its pods.
    lost_probes: u8,
    is_silent: bool,
    last_reply: Duration,
    /// When the node was last probed. `None`: the next probe is due at once.
    last_probe: Option<Duration>,
    next_node_ping: Duration,
    pods: Pods,
    /// Since when the node has replied but its pods have not, with no other member confirming a failure.
    unconfirmed_since: Duration,
    probation: Option<Probation>,
    node: Liveness,
    endpoints: Liveness,
}

impl Row {
    pub(super) fn new(member: Member, is_local: bool, is_pingable: bool, mut pods: Pods) -> Self {
        pods.set_samples(&member.samples);
        Self {
            member,
            is_local,
            agent_since: Duration::ZERO,
            boot: None,
            is_pingable,
            lost_pings: 0,
            lost_probes: 0,
            is_silent: false,
            last_reply: Duration::ZERO,
            last_probe: None,
            next_node_ping: Duration::ZERO,
            pods,
            unconfirmed_since: Duration::ZERO,
            probation: None,
            node: Liveness::default(),
            endpoints: Liveness::default(),
        }
    }

    /// Restores the liveness state that the previous agent stored for the node's endpoints.
    pub(super) fn restore(&mut self, state: PeerState, timers: &Timers, now: Duration) {
        self.endpoints = Liveness::new(state, now);
        let until = now + timers.silence;
        self.probation = Some(Probation::Restored { until });
    }

    pub(super) fn set_member(&mut self, member: Member, timers: &Timers, now: Duration) {
        if member.samples != self.member.samples {
            self.pods.set_samples(&member.samples);
        }
        if member.agent != self.member.agent {
            self.agent_since = now;
            // A node whose agent was declared dead has already failed other nodes' pings, so one more lost probe marks it as unresponsive.
            if member.agent == Agent::Dead && now >= self.last_reply + timers.suspect {
                self.lost_probes = self.lost_probes.max(MAX_LOST_PROBES - 1);
            }
        }
        if member != self.member {
            self.probe_now();
            self.member = member;
        }
    }

    /// Records the hash of the node's boot ID. A reboot makes the endpoints Down, however short the silence was, unless the pods are
    /// already back.
    pub(super) fn set_boot(&mut self, boot: u64, now: Duration) {
        if self.boot.replace(boot).is_some_and(|old| old != boot) && !self.pods.is_reached() {
            self.endpoints = Liveness::new(PeerState::Down, now);
            self.probation = Some(Probation::AfterDown {
                since: now,
                incarnation: 0,
            });
            self.probe_now();
        }
    }

    pub(super) fn set_opinion(&mut self, opinion: SecondOpinion, timers: &Timers, now: Duration) {
        // While a node's pods are failing, ignore new ping reports if its agent is away or starting: that agent reports no failures, which
        // would look like a recovery.
        if self.is_steady(timers, now) || !self.pods.is_failing() {
            self.pods.set_opinion(opinion);
        }
        if self.is_silent || !self.pods.is_missed() || opinion != SecondOpinion::None {
            self.unconfirmed_since = now;
        } else if now >= self.unconfirmed_since + timers.calm {
            self.pods.assume_filtered();
        }
    }

    fn is_steady(&self, timers: &Timers, now: Duration) -> bool {
        self.member.agent == Agent::Settled && now >= self.agent_since + timers.silence
    }

    /// Makes the node's next liveness probe due now, unless that would cut short the node's last chance to reply before it counts as
    /// silent.
    pub(super) fn probe_now(&mut self) {
        if self.is_silent || self.lost_probes < MAX_LOST_PROBES {
            self.last_probe = None;
        }
    }

    /// Records that other members have started or stopped reporting the node's pods as silent.
    pub(super) fn set_reported(&mut self, is_reported: bool) {
        // No NetworkPolicy applies to a pod's own node, so the age of the local flow does not matter.
        self.pods.set_reported(is_reported && !self.is_local);
        self.probe_now();
    }

    /// Records that the ICMP identifier has changed.
    pub(super) fn renew_flow(&mut self) {
        if self.pods.renew_flow() {
            self.probe_now();
        }
    }

    /// Records an ICMP echo reply, and returns whether it came from this peer or one of its pods.
    pub(super) fn echo_reply(&mut self, from: IpAddr, now: Duration) -> bool {
        let is_from_pod = self.pods.replied(from);
        if from == self.member.address {
            self.is_pingable = true;
            self.lost_pings = 0;
        } else if !is_from_pod {
            return false;
        }
        self.probation.take_if(|probation| match probation {
            Probation::Restored { .. } => is_from_pod,
            Probation::AfterDown { .. } => is_from_pod && self.member.agent == Agent::Settled,
        });
        self.replied(now);
        !self.is_local
    }

    /// Records any reply from the node, its agent or its pods.
    pub(super) fn replied(&mut self, now: Duration) {
        if self.is_silent {
            self.lost_pings = self.lost_pings.min(1);
        } else if self.agent_runs() && self.lost_pings > MAX_LOST_PROBES {
            self.is_pingable = false;
            self.pods.assume_filtered();
        }
        self.is_silent = false;
        self.lost_probes = 0;
        self.last_reply = now;
    }

    /// Records that the node's kernel has returned a probe of the node-to-node forwarding path, so the node is not Down. Its endpoints may
    /// still be unreachable.
    pub(super) fn path_returned(&mut self, now: Duration) {
        self.node = Liveness::new(self.node.state().min(PeerState::Suspect), now);
    }

    pub(super) fn agent_runs(&self) -> bool {
        matches!(self.member.agent, Agent::Settled | Agent::Starting)
    }

    /// Whether the node's pods are silent and about to be declared failed.
    pub(super) fn suspects_pods(&self) -> bool {
        self.pods.is_silence_corroborated()
            && !self.pods.is_failing()
            && self.lost_pings <= MAX_LOST_PROBES
    }

    /// Whether the node or its pods may soon be declared silent, so that the next probe cannot wait for a heartbeat.
    pub(super) fn is_urgent(&self) -> bool {
        !self.is_silent && (self.lost_probes > 0 || self.pods.is_overdue() || self.suspects_pods())
    }

    /// When the next probe is due. `round` is the interval for pods that reply.
    pub(super) fn next_probe(&self, timers: &Timers, round: Duration) -> Duration {
        let interval = if !self.is_silent && self.lost_probes >= MAX_LOST_PROBES {
            timers.heartbeat / 4
        } else if self.is_urgent() || self.endpoints.state() == PeerState::Suspect {
            timers.heartbeat / 2
        } else if self.is_silent || self.pods.is_failing() || self.probation.is_some() {
            timers.declare
        } else if !self.agent_runs() {
            timers.heartbeat * 3 / 2
        } else if self.pods.is_reached() || self.is_pingable && self.lost_pings > 0 {
            round
        } else {
            IDLE_INTERVAL
        };
        self.last_probe.map_or(Duration::ZERO, |at| at + interval)
    }

    /// Probes the node. `send` returns whether any ping was sent; an unsent probe does not count against the node.
    pub(super) fn probe(&mut self, now: Duration, send: impl FnOnce(Probe) -> bool) {
        self.is_silent = self.lost_probes >= MAX_LOST_PROBES;
        self.last_probe = Some(now);
        let is_routine = self.pods.is_reached()
            && !self.pods.is_overdue()
            && self.lost_probes == 0
            && (self.lost_pings == 0 || !self.is_pingable)
            && now < self.next_node_ping;
        let probe = Probe {
            node_ip: self.member.address,
            pings_node: !self.is_local && !is_routine,
            pod: self.pods.target(),
            pings_agent: self.lost_probes > 0 && self.agent_runs(),
        };
        // If a ping to another node's IP cannot be sent, do not count it as lost. A pod-only ping that cannot be sent does count, because
        // without a route to the pod, client traffic fails too.
        if !send(probe) && !self.is_local && !is_routine {
            return;
        }
        self.pods.pinged(self.lost_pings == 0);
        self.lost_probes = self.lost_probes.saturating_add((!self.is_local).into());
        if probe.pings_node {
            self.lost_pings = self.lost_pings.saturating_add(1);
            self.next_node_ping = now + IDLE_INTERVAL;
        }
    }

    /// Advances the Up, Suspect or Down state of the node and of its endpoints.
    pub(super) fn judge(&mut self, is_connected: bool, timers: &Timers, now: Duration) {
        let is_unreachable = self.is_silent && (self.is_pingable || self.pods.has_replied());
        if is_unreachable && self.endpoints.state() == PeerState::Down {
            let incarnation = match self.probation {
                Some(Probation::AfterDown { incarnation, .. }) => incarnation,
                _ => self.member.incarnation,
            };
            self.probation = Some(Probation::AfterDown {
                since: now,
                incarnation,
            });
        } else if self.has_passed_probation(timers, now) {
            self.probation = None;
        }
        let is_failing = is_unreachable || self.pods.is_lost() || self.probation.is_some();
        self.node.step(self.is_silent, is_connected, timers, now);
        self.endpoints
            .step(is_failing && !self.is_local, is_connected, timers, now);
    }

    /// Whether the node's excluded endpoints may be used again although no pod has replied.
    fn has_passed_probation(&self, timers: &Timers, now: Duration) -> bool {
        self.probation.is_some_and(|probation| match probation {
            Probation::Restored { until } => now >= until,
            Probation::AfterDown { since, incarnation } => {
                let has_not_rebooted =
                    self.agent_runs() && is_same_agent(incarnation, self.member.incarnation);
                has_not_rebooted || self.is_steady(timers, now) || now >= since + timers.calm
            }
        })
    }

    pub(super) fn state(&self) -> Peer {
        Peer {
            node: self.node.state(),
            endpoints: self.endpoints.state(),
        }
    }

    /// How connections to the node's unreachable endpoints are handled. `None`: there is no evidence of a failure.
    pub(super) fn reach(&self) -> Option<Reach> {
        if self.endpoints.state() == PeerState::Up {
            self.pods.is_failing().then_some(Reach::Silent)
        } else {
            Some(Reach::LeftOut)
        }
    }

    /// Whether to report the node's silent pods, so that the other members ping them. They count a report as a sign of a NetworkPolicy, so
    /// it requires that the node itself replies.
    pub(super) fn needs_opinion(&self) -> bool {
        let is_dead = self.member.agent == Agent::Dead && self.lost_probes > 1;
        self.pods.is_missed() && !self.is_silent && !is_dead
    }

    pub(super) fn address(&self) -> IpAddr {
        self.member.address
    }

    pub(super) fn is_pingable(&self) -> bool {
        self.is_pingable
    }

    pub(super) fn pods(&self) -> &Pods {
        &self.pods
    }
}
