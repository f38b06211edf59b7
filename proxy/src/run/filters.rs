//! Notices rules of others that decide about packets to Services: firewalls that drop them, and what kube-proxy left behind.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::problem::{Cause, Part, Problem, Subject};
use ipnet::IpNet;

use super::Proxy;
use crate::filtered::{Dropped, suspicion};
use crate::kernel::leftovers::Leftovers;
use crate::kernel::{Kernel, Look, VirtualServerId};
use crate::plan::ranges::merged;
use crate::snapshot::KUBE_PROXY_REASON;
use crate::traffic::Traffic;

const KUBE_PROXY_RUNS: &str = "kube-proxy has written its rules on this node while ferrolb runs, so both decide about traffic to Services and \
                               connections may fail. An upgrade of the cluster may have brought it back: stop it for good, as the \
                               installation guide says, then remove its rules with `ferrolb migrate clean --yes`";

impl<K> Proxy<K> {
    /// What the status says about kube-proxy.
    pub(super) fn kube_proxy(&self) -> Option<Problem> {
        let cause = match self.kube_proxy_runs {
            true => Cause::reported(KUBE_PROXY_REASON, KUBE_PROXY_RUNS),
            false => Cause::reported("LeftByKubeProxy", self.leftovers.as_ref()?.problem()?),
        };
        Some(Problem::new(Subject::part(Part::Proxy), cause))
    }
}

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

    /// Searches for the rules of kube-proxy. If it has written any since the last search, it counts as running until they are removed.
    pub(super) async fn search(&mut self) {
        let found = match self.kernel.leftovers().await {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(%error, "it is not known whether kube-proxy left anything in this kernel");
                return;
            }
        };
        let before = self.leftovers.as_ref();
        let has_written = before.is_some_and(|before| found.written_since(before));
        if has_written && !self.kube_proxy_runs {
            tracing::error!("{KUBE_PROXY_RUNS}");
        } else if let Some(problem) = found
            .problem()
            .filter(|_| before.is_none_or(Leftovers::is_empty))
        {
            tracing::warn!("{problem}");
        }
        self.kube_proxy_runs = (self.kube_proxy_runs || has_written) && !found.is_empty();
        self.config.meter.kube_proxy_runs(self.kube_proxy_runs);
        self.leftovers = Some(found);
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
