//! Beside another proxy, its dummy interface has the addresses of all Services, on every node. Unless `arp_ignore` is set, the kernel
//! answers ARP for them on every interface (ip-sysctl), so every node answers for every address. kube-proxy sets it if its
//! configuration says `strictARP: true`.

use std::time::Duration;

use super::node::Node;
use crate::layer2::link::choose::{choose, is_candidate};
use crate::problem::Problem;

/// How often to look.
const EVERY: Duration = Duration::from_secs(10);

impl Node {
    /// Looks whether the kernel answers for addresses that the node does not announce, if that is due.
    pub(super) fn watch_kernel(&mut self) {
        let now = super::clock().now;
        if self.programmed.is_some() || now < self.next_look {
            return;
        }
        self.next_look = now + EVERY;
        let found = self.answering();
        if found != self.answering {
            if let Some(problem) = &found {
                tracing::warn!("{}: {problem}", problem.object());
            }
            self.answering = found;
            self.changed = true;
        }
    }

    fn answering(&self) -> Option<Problem> {
        let others = self
            .links
            .iter()
            .filter(|link| !is_candidate(link, &self.config.exclude));
        let mut all = others.flat_map(|link| {
            self.links
                .addresses(link.index)
                .map(move |a| (link, a.net.addr()))
        });
        let (link, address) =
            all.find(|(_, address)| address.is_ipv4() && self.state.has(*address))?;
        let lan = choose(&self.links, &self.config.exclude, address, None);
        let mut lan = lan.iter().filter_map(|index| self.links.get(*index));
        let answers = ignored("all") == Some(0) && lan.any(|link| ignored(&link.name) == Some(0));
        answers.then(|| Problem::KernelAnswers {
            address,
            interface: link.name.clone(),
        })
    }
}

/// The sysctl of an interface. The larger one of it and that of `all` counts.
fn ignored(interface: &str) -> Option<u8> {
    let path = format!("/proc/sys/net/ipv4/conf/{interface}/arp_ignore");
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}
