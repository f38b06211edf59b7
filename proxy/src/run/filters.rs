//! Notices rules of others that decide about packets to Services: firewalls that drop them, and what kube-proxy left behind.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::Family;

use super::Proxy;
use crate::filtered::{Dropped, Filtered};
use crate::kernel::{Kernel, Look, Reals, VirtualServerId};
use crate::traffic::Traffic;

impl<K: Kernel + Look> Proxy<K> {
    /// Judges by what the kernel has counted since the last audit.
    pub(super) async fn suspect(&mut self, traffic: &BTreeMap<VirtualServerId, Traffic>) {
        for (filtered, arrivals) in self.filtered.iter_mut().zip(self.held.arrivals) {
            filtered.count(arrivals, traffic);
        }
        let chains = match self.filtered.iter().any(Filtered::is_suspicious) {
            false => Vec::new(),
            true => match self.kernel.strict_chains().await {
                Ok(chains) => chains,
                Err(error) => {
                    tracing::warn!(%error, "the packet filters of this node cannot be read");
                    return;
                }
            },
        };
        let suspicious = self
            .filtered
            .iter()
            .filter(|filtered| filtered.is_suspicious());
        let problems = suspicious.flat_map(|filtered| {
            let examples = self.examples(filtered.family());
            let problems = examples.map(|(vip, pod)| filtered.problems(&chains, vip, pod));
            problems.unwrap_or_default()
        });
        let problems: Vec<(Dropped, String)> = problems.collect();
        // The proposed rule names an example, which may change while the problem is the same.
        let known = |what| self.blocked.iter().any(|(known, _)| known == what);
        for (_, problem) in problems.iter().filter(|(what, _)| !known(what)) {
            tracing::warn!("{problem}");
        }
        self.blocked = problems;
    }

    /// Searches for what kube-proxy left behind.
    pub(super) async fn search(&mut self) {
        let problem = match self.kernel.leftovers().await {
            Ok(found) => found.problem(),
            Err(error) => {
                tracing::warn!(%error, "it is not known whether kube-proxy left anything in this kernel");
                return;
            }
        };
        if let Some(problem) = problem.as_ref().filter(|_| self.leftovers.is_none()) {
            tracing::warn!("{problem}");
        }
        self.leftovers = problem;
    }

    /// A service address of this family, rather one for clients outside of the cluster, and one of its endpoints, for the rules that a
    /// message proposes.
    fn examples(&self, family: Family) -> Option<(IpAddr, IpAddr)> {
        let example = |(id, (_, real)): (&VirtualServerId, &(_, Arc<Reals>))| {
            let VirtualServerId::Address { addr, .. } = id else {
                return None;
            };
            let real = real.keys().next()?;
            let ours = self.held.addresses.contains(addr) && Family::of(*addr) == family;
            ours.then_some((*addr, real.ip()))
        };
        let mut all = self.held.servers.iter().filter_map(example);
        let first = all.next()?;
        let outside = |(addr, _): &(IpAddr, IpAddr)| self.state.is_in_a_pool(*addr);
        Some(
            std::iter::once(first)
                .chain(all)
                .find(outside)
                .unwrap_or(first),
        )
    }
}
