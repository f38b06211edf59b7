//! The faults and pods of a site at one moment, and what can reach what then. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

/// Stations of the LAN have numbers. The nodes count from 1.
pub(crate) const ROUTER: u8 = 0;

/// Something that is wrong for a while. The numbers are nodes. docs/design/testing.md describes each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    PowerCut(u8),
    /// It follows each power cut: the kernel runs, without agent and pods.
    Booting(u8),
    AgentKilled(u8),
    AgentStopped(u8),
    AgentHangs(u8),
    Pause(u8),
    NoCarrier(u8),
    /// These nodes reach only each other.
    Island(Vec<u8>),
    /// These nodes reach only each other and the router.
    Split(Vec<u8>),
    Deaf(u8),
    Mute(u8),
    OneWayLoss {
        from: u8,
        to: u8,
    },
    NoPodRoutes(u8),
    NoPodNetwork(u8),
}

impl Fault {
    fn drops(&self, sender: u8, receiver: u8) -> bool {
        let ends = [sender, receiver];
        let divides = |part: &[u8]| part.contains(&sender) != part.contains(&receiver);
        match self {
            Self::PowerCut(node) | Self::Pause(node) | Self::NoCarrier(node) => ends.contains(node),
            Self::Island(part) => divides(part),
            Self::Split(part) => divides(part) && !ends.contains(&ROUTER),
            Self::Deaf(node) => *node == receiver,
            Self::Mute(node) => *node == sender,
            Self::OneWayLoss { from, to } => ends == [*from, *to],
            _ => false,
        }
    }

    /// The nodes at which this fault breaks the path from `ingress` to the pods on another node, `host`.
    pub(crate) fn broken_ends(&self, ingress: u8, host: u8) -> Vec<u8> {
        let cuts_link = self.drops(ingress, host) || self.drops(host, ingress);
        match *self {
            Self::Booting(node) if node == host => vec![node],
            Self::NoPodRoutes(node) if node == ingress => vec![node],
            Self::NoPodNetwork(node) if node == ingress || node == host => vec![node],
            _ if !cuts_link => Vec::new(),
            Self::PowerCut(node)
            | Self::Pause(node)
            | Self::NoCarrier(node)
            | Self::Deaf(node)
            | Self::Mute(node) => vec![node],
            Self::Island(ref part) => {
                Vec::from_iter([ingress, host].into_iter().filter(|end| part.contains(end)))
            }
            _ => vec![ingress, host],
        }
    }

    /// The node whose agent does not run because of it.
    pub(crate) fn halts(&self) -> Option<u8> {
        match self {
            Self::PowerCut(node)
            | Self::Booting(node)
            | Self::AgentKilled(node)
            | Self::AgentStopped(node)
            | Self::AgentHangs(node)
            | Self::Pause(node) => Some(*node),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pod {
    pub(crate) node: u8,
    pub(crate) host: u8,
}

impl Pod {
    pub(crate) fn address(self) -> String {
        format!("10.244.{}.{}", self.node, self.host)
    }
}

impl fmt::Debug for Pod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Ready,
    Terminating,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    Begin(Fault),
    End(Fault),
    ReloadFirewall(u8),
    AddPod(Pod),
    TerminatePod(Pod),
    RemovePod(Pod),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct World {
    nodes: u8,
    faults: Vec<Fault>,
    pods: BTreeMap<Pod, Phase>,
}

impl World {
    pub(crate) fn new(nodes: u8, pods: &[Pod]) -> Self {
        Self {
            nodes,
            faults: Vec::new(),
            pods: pods.iter().map(|pod| (*pod, Phase::Ready)).collect(),
        }
    }

    pub(crate) fn apply(&mut self, event: &Event) {
        match event {
            Event::Begin(fault) => {
                if let Fault::PowerCut(node) = fault {
                    self.faults.retain(|other| other.halts() != Some(*node));
                }
                self.faults.push(fault.clone());
            }
            Event::End(fault) => {
                self.faults.retain(|other| other != fault);
                if let Fault::PowerCut(node) = fault {
                    self.faults.push(Fault::Booting(*node));
                }
            }
            Event::AddPod(pod) => _ = self.pods.insert(*pod, Phase::Ready),
            Event::TerminatePod(pod) => _ = self.pods.insert(*pod, Phase::Terminating),
            Event::RemovePod(pod) => _ = self.pods.remove(pod),
            Event::ReloadFirewall(_) => {}
        }
    }

    pub(crate) fn nodes(&self) -> RangeInclusive<u8> {
        1..=self.nodes
    }

    pub(crate) fn faults(&self) -> &[Fault] {
        &self.faults
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// The pods in the manifests. Those of a node without power stay there.
    pub(crate) fn pods(&self) -> &BTreeMap<Pod, Phase> {
        &self.pods
    }

    pub(crate) fn pods_in(&self, phase: Phase) -> Vec<Pod> {
        self.pods
            .keys()
            .copied()
            .filter(|pod| self.pods[pod] == phase)
            .collect()
    }

    pub(crate) fn has_booted(&self, node: u8) -> bool {
        !self.has(Fault::PowerCut(node)) && !self.has(Fault::Booting(node))
    }

    pub(crate) fn pod_runs(&self, pod: Pod) -> bool {
        self.pods.contains_key(&pod) && self.has_booted(pod.node)
    }

    pub(crate) fn agent_runs(&self, node: u8) -> bool {
        self.faults.iter().all(|fault| fault.halts() != Some(node))
    }

    pub(crate) fn agent_is_frozen(&self, node: u8) -> bool {
        self.has(Fault::AgentHangs(node)) || self.has(Fault::Pause(node))
    }

    pub(crate) fn agent_exists(&self, node: u8) -> bool {
        self.agent_runs(node) || self.agent_is_frozen(node)
    }

    /// Whether frames get from one station to another.
    pub(crate) fn passes(&self, from: u8, to: u8) -> bool {
        from == to || !self.faults.iter().any(|fault| fault.drops(from, to))
    }

    pub(crate) fn are_linked(&self, one: u8, other: u8) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    pub(crate) fn reaches(&self, node: u8, pod: Pod) -> bool {
        let breaks = [
            Fault::NoPodRoutes(node),
            Fault::NoPodNetwork(node),
            Fault::NoPodNetwork(pod.node),
        ];
        let has_path =
            self.are_linked(node, pod.node) && !breaks.into_iter().any(|fault| self.has(fault));
        self.pod_runs(pod) && (node == pod.node || has_path)
    }

    pub(crate) fn can_announce(&self, node: u8) -> bool {
        self.agent_runs(node) && self.are_linked(node, ROUTER)
    }

    /// The nodes that could announce a Service with this policy and bring its clients to a ready pod.
    pub(crate) fn able_nodes(&self, is_local: bool) -> Vec<u8> {
        let ready = self.pods_in(Phase::Ready);
        let may_use = |node, pod: Pod| self.reaches(node, pod) && (!is_local || pod.node == node);
        self.nodes()
            .filter(|&node| self.can_announce(node) && ready.iter().any(|pod| may_use(node, *pod)))
            .collect()
    }
}
