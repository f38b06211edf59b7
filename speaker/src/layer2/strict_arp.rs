//! Checks for strict ARP. Another proxy's dummy interface has the IPs of all Services, on every node. Unless `arp_ignore` is set, the
//! kernel answers ARP for them on every interface (ip-sysctl), so every node answers for every address. kube-proxy sets the sysctl if its
//! configuration says `strictARP: true`.

use std::time::Duration;

use super::lan::Lan;
use super::link::choose::{choose, is_candidate};
use crate::problem::Problem;
use crate::state::State;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Periodically checks whether the kernel answers ARP for VIPs that this node does not announce.
#[derive(Debug, Default)]
pub(super) struct StrictArpCheck {
    problem: Option<Problem>,
    next: Duration,
}

impl StrictArpCheck {
    /// Runs the strict ARP check if it is due. Returns whether the result changed.
    pub(super) fn run(&mut self, lan: &Lan, state: &State, now: Duration) -> bool {
        if now < self.next {
            return false;
        }
        self.next = now + CHECK_INTERVAL;
        let problem = kernel_answers(lan, state);
        if problem == self.problem {
            return false;
        }
        if let Some(problem) = &problem {
            tracing::warn!("{}: {problem}", problem.object());
        }
        self.problem = problem;
        true
    }

    /// The problem found by the last check, if any.
    pub(super) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }
}

fn kernel_answers(lan: &Lan, state: &State) -> Option<Problem> {
    let (links, exclude) = (lan.links(), lan.exclude());
    let others = links.iter().filter(|link| !is_candidate(link, exclude));
    let mut all = others.flat_map(|link| {
        let addresses = links.addresses(link.index);
        addresses.map(move |a| (link, a.net.addr()))
    });
    let (link, address) = all.find(|(_, address)| address.is_ipv4() && state.has(*address))?;
    let chosen = choose(links, exclude, address, None);
    let mut chosen = chosen.iter().filter_map(|index| links.get(*index));
    let answers =
        arp_ignore("all") == Some(0) && chosen.any(|link| arp_ignore(&link.name) == Some(0));
    answers.then(|| Problem::KernelAnswers {
        address,
        interface: link.name.clone(),
    })
}

/// Reads an interface's `arp_ignore` sysctl. The kernel uses the larger of this value and that of `all`.
fn arp_ignore(interface: &str) -> Option<u8> {
    let path = ferrolb_host::name::ipv4_sysctl(interface, "arp_ignore");
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}
