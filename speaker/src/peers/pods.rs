//! Whether the pod network to one node has failed. Pure.
//!
//! A NetworkPolicy may drop pings, so silent pods prove nothing. Their silence counts only while a second source shows that no policy is
//! the cause.

use std::net::IpAddr;

/// A node's pods count as silent after this many lost pings, which go to the sampled pods in turn.
const MAX_LOST_PINGS: usize = 6;
/// How many more pings to a node's silent pods must be lost, while other nodes' reports point to a real fault, before its pod network
/// counts as failed. The delay lets a new NetworkPolicy reach all nodes, so that it is not mistaken for a fault.
const MAX_CONFIRMED_LOSSES: u8 = 9;

/// The other members' evidence about a node's pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SecondOpinion {
    #[default]
    None,
    /// The path to the pods has failed: other nodes reach them, or their node cannot reach pods that others can.
    PathFailed,
    /// The pods do not reply to their own node. No NetworkPolicy applies to a pod's own node.
    PodsFailed,
}

/// The age of the ICMP flow to a node's pods, relative to the other members' report that those pods are silent. A NetworkPolicy passes
/// flows that are older than the policy, so only a reply on a flow that is newer than the report contradicts the report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Flow {
    /// There is no report, or a pod has replied on a newer flow.
    #[default]
    Trusted,
    OlderThanReport,
    /// The flow is newer than the report, and no pod has replied on it yet.
    Renewed,
}

#[derive(Debug, Default)]
pub(super) struct Pods {
    samples: Vec<IpAddr>,
    /// The index of the sampled pod that replied last.
    responder: usize,
    has_replied: bool,
    /// How many pings were sent to the node's pods since the last reply, including the ping in flight.
    unanswered: usize,
    flow: Flow,
    opinion: SecondOpinion,
    confirmed_losses: u8,
}

impl Pods {
    pub(super) fn new(has_replied: bool) -> Self {
        Self {
            has_replied,
            ..Self::default()
        }
    }

    pub(super) fn set_samples(&mut self, samples: &[IpAddr]) {
        if samples.is_empty() || !self.is_failing() {
            // Forget earlier ping replies if the pod that sent them is no longer sampled: its replacement may ignore pings.
            let responder = self.samples.get(self.responder);
            self.has_replied &= responder.is_none_or(|ip| samples.contains(ip));
            self.confirmed_losses = 0;
        }
        if samples.is_empty() || !self.is_missed() {
            self.unanswered = 0;
        }
        self.samples = samples.to_vec();
        self.responder = 0;
    }

    pub(super) fn set_opinion(&mut self, opinion: SecondOpinion) {
        self.opinion = opinion;
        if opinion == SecondOpinion::None {
            self.confirmed_losses = 0;
        }
    }

    /// Records that other members have started or stopped reporting the pods as silent.
    pub(super) fn set_reported(&mut self, is_reported: bool) {
        self.flow = if is_reported {
            Flow::OlderThanReport
        } else {
            Flow::Trusted
        };
    }

    /// Whether the pods reply, but on a flow that is older than the other members' report.
    pub(super) fn needs_new_flow(&self) -> bool {
        self.is_reached() && self.flow == Flow::OlderThanReport
    }

    /// Records that the next ping starts a new flow. Returns whether the other members' report awaits the result of that ping.
    pub(super) fn renew_flow(&mut self) -> bool {
        let was_old = self.flow == Flow::OlderThanReport;
        if was_old {
            self.flow = Flow::Renewed;
        }
        was_old
    }

    /// The pod to ping next.
    pub(super) fn target(&self) -> Option<IpAddr> {
        let index = (self.responder + self.unanswered).checked_rem(self.samples.len())?;
        self.samples.get(index).copied()
    }

    /// Counts a ping sent to a pod. `does_icmp_work`: the pods' node answers pings, so no host firewall is dropping all ICMP.
    pub(super) fn pinged(&mut self, does_icmp_work: bool) {
        if self.is_silence_corroborated() && does_icmp_work {
            self.confirmed_losses = self.confirmed_losses.saturating_add(1);
        }
        self.unanswered += usize::from(!self.samples.is_empty());
    }

    /// Records a ping reply, and returns whether it came from one of the sampled pods.
    pub(super) fn replied(&mut self, from: IpAddr) -> bool {
        let Some(responder) = self.samples.iter().position(|ip| *ip == from) else {
            return false;
        };
        self.responder = responder;
        self.has_replied = true;
        self.unanswered = 0;
        self.confirmed_losses = 0;
        if self.flow == Flow::Renewed {
            self.flow = Flow::Trusted;
        }
        true
    }

    /// Forgets earlier replies if the pods are silent, on the assumption that a firewall or NetworkPolicy now drops pings.
    pub(super) fn assume_filtered(&mut self) {
        self.has_replied &= !self.is_missed() || self.is_failing();
    }

    pub(super) fn has_replied(&self) -> bool {
        self.has_replied
    }

    pub(super) fn is_missed(&self) -> bool {
        self.unanswered > MAX_LOST_PINGS
    }

    pub(super) fn is_reached(&self) -> bool {
        self.has_replied && !self.samples.is_empty() && !self.is_missed()
    }

    /// Whether the pods' replies contradict another member's report that the pods are silent.
    pub(super) fn is_reached_on_new_flow(&self) -> bool {
        self.is_reached() && self.flow == Flow::Trusted
    }

    /// Whether a ping is unanswered, but the pods do not count as silent yet.
    pub(super) fn is_overdue(&self) -> bool {
        self.unanswered > 0 && !self.is_missed()
    }

    /// Whether the pods are silent, and other evidence rules out a NetworkPolicy as the cause.
    pub(super) fn is_silence_corroborated(&self) -> bool {
        self.is_missed() && self.opinion != SecondOpinion::None
    }

    pub(super) fn is_failing(&self) -> bool {
        self.confirmed_losses >= MAX_CONFIRMED_LOSSES
    }

    /// Whether the node's pods must be excluded as unreachable. Pods that never answered this node may be behind a NetworkPolicy, so they
    /// are excluded only if their own node cannot reach them either.
    pub(super) fn is_lost(&self) -> bool {
        self.is_failing() && (self.has_replied || self.opinion == SecondOpinion::PodsFailed)
    }
}
