//! What a seed stands for: a set-up, and the events that happen to it. Pure.

use std::fmt;
use std::net::Ipv4Addr;

use ferrolb_tests::random::Random;

use crate::clock::Millis;
use crate::world::{Event, Fault, Phase, Pod, World};

/// The pauses between the events of a round. Most end while the agents still react.
const GAPS: [Millis; 5] = [0, 100, 300, 700, 1500];
/// How long a brief fault goes on after the last event of its round.
const BRIEF: [Millis; 4] = [400, 800, 1500, 3000];
/// So many faults last from one round through the next at most.
const MAX_OLD_FAULTS: usize = 2;

/// A Service with a port for TCP and one for UDP. All Services have the same pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) address: Ipv4Addr,
    pub(crate) is_local: bool,
    pub(crate) has_affinity: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Setup {
    pub(crate) is_bgp: bool,
    pub(crate) forwarding: &'static str,
    pub(crate) services: [Service; 3],
    pub(crate) start: World,
}

impl Setup {
    /// Any twelve seeds in a row have each combination of size, forwarding and announcement.
    fn new(seed: u64, random: &mut Random) -> Self {
        let (nodes, is_bgp) = (3 + (seed % 3) as u8, seed % 4 >= 2);
        let mut pods = Vec::new();
        for host in 11..13 + random.below(nodes.into()) as u8 {
            let node = 1 + random.below(nodes.into()) as u8;
            pods.push(Pod { node, host });
        }
        let [a, b, c] = if is_bgp {
            [198, 51, 100]
        } else {
            [172, 17, 255]
        };
        let service = |name, host, is_local, has_affinity| Service {
            name,
            address: Ipv4Addr::new(a, b, c, host),
            is_local,
            has_affinity,
        };
        let with_affinity = [
            service("affinity-cluster", 3, false, true),
            service("affinity-local", 3, true, true),
        ];
        Self {
            is_bgp,
            forwarding: if seed % 2 == 1 { "direct" } else { "nat" },
            services: [
                service("cluster", 1, false, false),
                service("local", 2, true, false),
                random.one_of(&with_affinity),
            ],
            start: World::new(nodes, &pods),
        }
    }

    pub(crate) fn mode(&self) -> &'static str {
        if self.is_bgp { "BGP" } else { "layer 2" }
    }

    /// Whether the node that receives a Service's traffic may forward it to pods on other nodes.
    pub(crate) fn uses_remote_pods(&self, service: Service) -> bool {
        !service.is_local || self.forwarding == "direct"
    }

    /// The quiet period after a round. It exceeds the longest limit of check 1, so that lasting faults are judged.
    pub(crate) fn calm(&self) -> Millis {
        if self.is_bgp { 25_000 } else { 10_000 }
    }

    /// The minimum time for which clients are observed after the last fault has ended.
    pub(crate) fn final_calm(&self) -> Millis {
        if self.is_bgp { 12_500 } else { 5000 }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = self.mode();
        write!(
            f,
            "{} nodes, {mode}, {}",
            self.start.nodes().len(),
            self.forwarding
        )
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) setup: Setup,
    /// Each event with the pause before it. No fault is left after the last one.
    pub(crate) steps: Vec<(Millis, Event)>,
    pub(crate) end: World,
}

impl History {
    /// A history with fewer rounds begins like the longer one.
    pub(crate) fn new(seed: u64, rounds: Option<usize>) -> Self {
        let mut random = Random::new(seed);
        let setup = Setup::new(seed, &mut random);
        let mut draft = Draft {
            random,
            world: setup.start.clone(),
            steps: Vec::new(),
            pause: 3000,
            next_host: 20,
        };
        for _ in 0..rounds.unwrap_or(if setup.is_bgp { 3 } else { 5 }) {
            draft.round();
            draft.pause = setup.calm();
        }
        draft.heal();
        Self {
            setup,
            steps: draft.steps,
            end: draft.world,
        }
    }
}

struct Draft {
    random: Random,
    world: World,
    steps: Vec<(Millis, Event)>,
    /// Before the next event.
    pause: Millis,
    next_host: u8,
}

impl Draft {
    fn push(&mut self, event: Event) {
        self.world.apply(&event);
        self.steps.push((self.pause, event));
        self.pause = self.random.one_of(&GAPS);
    }

    fn one_in(&mut self, cases: usize) -> bool {
        self.random.below(cases) == 0
    }

    fn round(&mut self) {
        let mut brief = Vec::new();
        for fault in self.world.faults().to_vec() {
            if self.one_in(2) || self.world.faults().len() > MAX_OLD_FAULTS {
                if let Fault::PowerCut(node) = fault {
                    brief.push(Fault::Booting(node));
                }
                self.push(Event::End(fault));
            }
        }
        for _ in 0..=self.random.below(2) {
            let fault = self.begin_fault();
            // No machine boots within a moment.
            if !matches!(fault, Fault::PowerCut(_)) && self.one_in(3) {
                brief.push(fault);
            }
            self.meanwhile();
        }
        for fault in brief {
            if self.world.faults().contains(&fault) {
                self.pause = self.random.one_of(&BRIEF);
                self.push(Event::End(fault));
            }
        }
    }

    fn begin_fault(&mut self) -> Fault {
        let mut fault = self.any_fault();
        while !self.can_begin(&fault) {
            fault = self.any_fault();
        }
        // A machine that is shut down stops its agent first.
        if let Fault::PowerCut(node) = fault
            && self.world.agent_runs(node)
            && self.one_in(3)
        {
            self.push(Event::Begin(Fault::AgentStopped(node)));
        }
        self.push(Event::Begin(fault.clone()));
        fault
    }

    fn can_begin(&self, fault: &Fault) -> bool {
        let has_object = matches!(fault, Fault::PowerCut(_))
            || fault.halts().is_none_or(|node| self.world.agent_runs(node));
        has_object && !self.world.faults().contains(fault)
    }

    fn any_fault(&mut self) -> Fault {
        let mut nodes = Vec::from_iter(self.world.nodes());
        let [node, other] = [(); 2].map(|()| nodes.remove(self.random.below(nodes.len())));
        let part = [node, other][..=self.random.below(2)].to_vec();
        match self.random.below(18) {
            0..=2 => Fault::PowerCut(node),
            3 | 4 => Fault::AgentKilled(node),
            5 | 6 => Fault::AgentStopped(node),
            7 => Fault::AgentHangs(node),
            8 | 9 => Fault::Pause(node),
            10 => Fault::NoCarrier(node),
            11 => Fault::Island(part),
            12 => Fault::Split(part),
            13 => Fault::Deaf(node),
            14 => Fault::Mute(node),
            15 => Fault::OneWayLoss {
                from: node,
                to: other,
            },
            16 => Fault::NoPodRoutes(node),
            _ => Fault::NoPodNetwork(node),
        }
    }

    /// Perhaps changes a pod or reloads a firewall. The manifests always keep a ready pod.
    fn meanwhile(&mut self) {
        let node = self.random.one_of(&Vec::from_iter(self.world.nodes()));
        let is_awake = self.world.has_booted(node) && !self.world.has(Fault::Pause(node));
        let [ready, terminating] =
            [Phase::Ready, Phase::Terminating].map(|phase| self.world.pods_in(phase));
        let event = match self.random.below(8) {
            0 if is_awake => Event::ReloadFirewall(node),
            1 | 2 if is_awake => {
                self.next_host += 1;
                Event::AddPod(Pod {
                    node,
                    host: self.next_host,
                })
            }
            3 if ready.len() > 1 => Event::TerminatePod(self.random.one_of(&ready)),
            4 if ready.len() > 1 => Event::RemovePod(self.random.one_of(&ready)),
            5 | 6 if !terminating.is_empty() => Event::RemovePod(terminating[0]),
            _ => return,
        };
        self.push(event);
    }

    fn heal(&mut self) {
        for pod in self.world.pods_in(Phase::Terminating) {
            self.push(Event::RemovePod(pod));
        }
        while let Some(fault) = self.world.faults().first() {
            self.push(Event::End(fault.clone()));
        }
    }
}

#[test]
fn histories_repeat_and_heal_and_their_faults_overlap() {
    let (mut kinds, mut overlapping) = (std::collections::HashSet::new(), 0);
    for seed in 1..=20 {
        let history = History::new(seed, None);
        assert_eq!(history, History::new(seed, None));
        let (mut world, mut most) = (history.setup.start, 0);
        for (_, event) in &history.steps {
            world.apply(event);
            most = most.max(world.faults().len());
            kinds.extend(world.faults().iter().map(std::mem::discriminant));
        }
        assert_eq!(world.faults(), []);
        assert!(!world.able_nodes(true).is_empty());
        overlapping += usize::from(most > 1);
    }
    assert_eq!(kinds.len(), 14);
    assert!(overlapping >= 17, "{overlapping}");
}
