//! Notices rules of others that decide about packets to Services: firewalls that drop them, and what kube-proxy left behind.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use ipnet::IpNet;

use super::Proxy;
use crate::filtered::{Dropped, suspicion};
use crate::kernel::{Kernel, Look, VirtualServerId};
use crate::plan::ranges::merged;
use crate::traffic::Traffic;

impl<K: Kernel + Look> Proxy<K> {
    /// Judges by what the kernel has counted since the last audit.
    pub(super) async fn suspect(&mut self, traffic: &BTreeMap<VirtualServerId, Traffic>) {
        for (filtered, arrivals) in self.filtered.iter_mut().zip(self.held.arrivals) {
            filtered.count(arrivals, traffic);
        }
        let chains = match self.kernel.strict_chains().await {
            Ok(chains) => chains,
            Err(error) => {
                tracing::warn!(%error, "the packet filters of this node cannot be read");
                return;
            }
        };
        let untried = self
            .filtered
            .each_mut()
            .map(|f| (f.family(), f.untried(&chains).to_vec()));
        let untried = untried.iter().filter(|(_, walls)| !walls.is_empty());
        let firewall = untried.filter_map(|(family, walls)| {
            let (services, _) = self.destinations(*family);
            (!services.is_empty()).then(|| (*family, suspicion(walls, &services)))
        });
        let firewall: Vec<_> = firewall.collect();
        self.status.send_if_modified(|snapshot| {
            let before = std::mem::replace(&mut snapshot.firewall, firewall);
            before != snapshot.firewall
        });
        let suspicious = self
            .filtered
            .iter()
            .filter(|filtered| filtered.is_suspicious());
        let problems = suspicious.flat_map(|filtered| {
            let (services, pods) = self.destinations(filtered.family());
            match services.is_empty() || pods.is_empty() {
                true => Vec::new(),
                false => filtered.problems(&chains, &services, &pods),
            }
        });
        let problems: Vec<(Dropped, String)> = problems.collect();
        // The proposed rule names addresses, which may change while the problem is the same.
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

    /// The ranges with the addresses of Services, and those with their endpoints, for the rules that a message proposes.
    fn destinations(&self, family: Family) -> (Vec<IpNet>, Vec<IpNet>) {
        let state = &self.state;
        let services = state.ownership().service_ranges().into_iter();
        let services = services.chain(state.pool_ranges());
        let pods = state.nodes().flat_map(|node| &node.pod_cidrs);
        let pods = pods.chain(&state.proxy().cluster_cidrs).copied();
        let reals = self.held.servers.values();
        let reals = reals.flat_map(|(_, reals)| reals.keys().map(|real| real.ip()));
        // A rule for such a range would open the node itself, or its neighbours.
        let is_apart = |net: &IpNet| !state.own_addresses().any(|own| net.contains(&own));
        (
            covered(
                self.held.addresses.iter().copied(),
                services.filter(is_apart),
                family,
            ),
            covered(reals, pods.filter(is_apart), family),
        )
    }
}

/// These ranges, and after them the addresses that none of them has.
fn covered(
    addresses: impl Iterator<Item = IpAddr>,
    ranges: impl Iterator<Item = IpNet>,
    family: Family,
) -> Vec<IpNet> {
    let ranges = merged(ranges, family);
    let rest = addresses.filter(|addr| !ranges.iter().any(|net| net.contains(addr)));
    let rest = merged(rest.map(IpNet::from), family);
    [ranges, rest].concat()
}
