//! The environment and the events that a seed chooses.

use std::fmt;
use std::time::Duration;

use ferrolb_tests::random::Random;

use crate::objects::Vip;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hypervisor {
    Transparent,
    /// Drops packets that its conntrack considers invalid, as the Proxmox firewall does.
    StateFilter,
    /// Lets a node send only from its own IP, its pod CIDR and the VIPs, as OpenStack port security does.
    SourceFilter,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Environment {
    pub(crate) uses_bgp: bool,
    pub(crate) hypervisor: Hypervisor,
    pub(crate) has_default_deny: bool,
    pub(crate) is_dup_missing: bool,
    /// ferrolb runs with `--proxy none`, alongside kube-proxy.
    pub(crate) uses_kube_proxy: bool,
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.uses_bgp { "BGP" } else { "L2" })?;
        for (applies, name) in [
            (self.hypervisor == Hypervisor::StateFilter, "state filter"),
            (self.hypervisor == Hypervisor::SourceFilter, "source filter"),
            (self.has_default_deny, "default deny"),
            (self.is_dup_missing, "no dup"),
            (self.uses_kube_proxy, "--proxy none"),
        ] {
            if applies {
                write!(f, ", {name}")?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Nothing happens, so the reference must keep every session.
    Control,
    Stall,
    /// The speaker gets SIGTERM and starts again.
    Restart,
    /// The speaker gets SIGKILL and starts again.
    Crash,
    VmPause,
    LinkFlap,
    FullConntrack,
    Cordon,
    /// The servers on the last node drop SYNs, including the pod behind [`Vip::SinglePod`].
    OverloadedPods,
    /// Default deny is toggled.
    NetworkPolicy,
    /// The Service of [`Vip::Local`] changes to `externalTrafficPolicy: Cluster`.
    TrafficPolicy,
}

/// The faults that can cause a failover.
const DISRUPTIONS: [Fault; 6] = [
    Fault::Stall,
    Fault::Restart,
    Fault::VmPause,
    Fault::Crash,
    Fault::LinkFlap,
    Fault::FullConntrack,
];
const CHANGES: [Fault; 4] = [
    Fault::Cordon,
    Fault::OverloadedPods,
    Fault::NetworkPolicy,
    Fault::TrafficPolicy,
];

/// Selects the target of an event. The stacks elect different owners, so a node name would not do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Owner(Vip),
    /// A node with pods that does not own [`Vip::Shared`].
    Worker,
}

/// A fault that begins, lasts for `duration` and is undone.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) fault: Fault,
    /// `None` if the fault is not specific to a node.
    pub(crate) role: Option<Role>,
    pub(crate) duration: Duration,
}

impl Event {
    fn new(fault: Fault, role: Role, random: &mut Random) -> Self {
        // The fixed durations exceed the time after which ferrolb declares a peer Down.
        let (role, millis) = match fault {
            Fault::Control => (None, 0),
            Fault::Stall | Fault::Restart | Fault::Crash | Fault::VmPause | Fault::LinkFlap => {
                (Some(role), 200 + 200 * random.below(20) as u64)
            }
            Fault::FullConntrack | Fault::Cordon => (Some(role), 7_000),
            Fault::NetworkPolicy | Fault::TrafficPolicy => (None, 7_000),
            Fault::OverloadedPods => (None, 14_000),
        };
        Self {
            fault,
            role,
            duration: Duration::from_millis(millis),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.fault)?;
        if let Some(role) = self.role {
            write!(f, " at {role:?}")?;
        }
        write!(f, ", {:.1} s", self.duration.as_secs_f32())
    }
}

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) environment: Environment,
    pub(crate) events: [Event; 6],
}

impl History {
    /// The environment and two events rotate with the seed, which guarantees coverage. The other events are random.
    pub(crate) fn new(seed: u64) -> Self {
        let turn = (seed / 3) as usize;
        let hypervisors = [
            Hypervisor::Transparent,
            Hypervisor::StateFilter,
            Hypervisor::SourceFilter,
        ];
        let environment = Environment {
            uses_bgp: seed % 3 == 2,
            hypervisor: hypervisors[(turn + (seed % 3) as usize) % 3],
            has_default_deny: seed % 11 % 2 == 1,
            is_dup_missing: seed % 5 % 2 == 1,
            uses_kube_proxy: seed % 7 % 3 == 1,
        };
        let mut random = Random::new(seed);
        let owners = [Vip::Shared, Vip::TcpOnly, Vip::Local].map(Role::Owner);
        let other_change = turn + 1 + random.below(CHANGES.len() - 1);
        // There are only three disruptions, because a node with more failovers in a minute does not get its VIPs back.
        let faults = [
            (Fault::Control, Role::Worker),
            (
                DISRUPTIONS[turn % DISRUPTIONS.len()],
                Role::Owner(Vip::Shared),
            ),
            (CHANGES[turn % CHANGES.len()], random.one_of(&owners)),
            (random.one_of(&DISRUPTIONS), Role::Worker),
            (
                CHANGES[other_change % CHANGES.len()],
                random.one_of(&owners),
            ),
            (random.one_of(&DISRUPTIONS), random.one_of(&owners)),
        ];
        Self {
            environment,
            events: faults.map(|(fault, role)| Event::new(fault, role, &mut random)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_30_consecutive_seeds_cover_every_fault_and_environment_on_l2_and_bgp() {
        // All rotations repeat after 36 * 5 * 7 * 11 seeds.
        let histories = Vec::from_iter((0..13_860 + 30).map(History::new));
        for (first, window) in histories.windows(30).enumerate() {
            for uses_bgp in [false, true] {
                let covers = |condition: &dyn Fn(&History) -> bool| {
                    window.iter().any(|history| {
                        history.environment.uses_bgp == uses_bgp && condition(history)
                    })
                };
                for fault in DISRUPTIONS.into_iter().chain(CHANGES) {
                    let rotates_in =
                        |h: &History| h.events[1..3].iter().any(|event| event.fault == fault);
                    assert!(covers(&rotates_in), "{first}: {fault:?}");
                }
                for hypervisor in [
                    Hypervisor::Transparent,
                    Hypervisor::StateFilter,
                    Hypervisor::SourceFilter,
                ] {
                    assert!(
                        covers(&|h| h.environment.hypervisor == hypervisor),
                        "{first}"
                    );
                }
                for value in [false, true] {
                    assert!(
                        covers(&|h| h.environment.has_default_deny == value),
                        "{first}"
                    );
                    assert!(
                        covers(&|h| h.environment.is_dup_missing == value),
                        "{first}"
                    );
                    assert!(
                        covers(&|h| h.environment.uses_kube_proxy == value),
                        "{first}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_history_has_three_disruptions_and_outages_last_200_ms_to_4_s() {
        let mut outages = Vec::new();
        for seed in 0..200 {
            let mut events = History::new(seed).events.to_vec();
            events.retain(|event| DISRUPTIONS.contains(&event.fault));
            assert_eq!(events.len(), 3);
            events.retain(|event| event.fault != Fault::FullConntrack);
            outages.extend(events.iter().map(|event| event.duration.as_millis()));
        }
        assert_eq!(outages.iter().min(), Some(&200));
        assert_eq!(outages.iter().max(), Some(&4000));
    }
}
