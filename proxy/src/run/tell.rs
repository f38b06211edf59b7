//! What the loop reports before and after it changes the kernel: the programmed addresses, the status of each Service, and whether
//! the kernel fails.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::{Cause, Part, Problem, Subject};
use tokio::time::Instant;

use super::Proxy;
use crate::apply::{holds, stands};
use crate::filtered::Dropped;
use crate::kernel::Damage;
use crate::lower::Touched;
use crate::lower::service::LoweredService;
use crate::snapshot::PACKET_FILTER;

impl<K> Proxy<K> {
    /// Before a repair: marks Services as missing if their addresses or servers are gone. Others keep their status.
    pub(super) fn lose(&mut self, touched: &Touched) {
        let mut turned = BTreeSet::new();
        for key in touched.services.keys() {
            let gone = |s| self.unprepared || !stands(&self.held, s);
            let gone = self.desired.lowered().service(key).is_some_and(gone);
            if gone && self.missing.insert(key.clone()) {
                turned.insert(key.clone());
            }
        }
        self.tell(touched, &turned);
    }

    /// After a pass: marks Services as missing if any part of them is not in the kernel.
    pub(super) fn count(&mut self, touched: &Touched) {
        let mut turned = BTreeSet::new();
        for key in touched.services.keys() {
            let service = self.desired.lowered().service(key);
            let held = |s: &LoweredService| !self.unprepared && holds(&self.held, s);
            let turns = match service.is_none_or(held) {
                true => self.missing.remove(key),
                false => self.missing.insert(key.clone()),
            };
            if turns {
                turned.insert(key.clone());
            }
        }
        self.tell(touched, &turned);
    }

    /// After a pass or an audit: notes whether the kernel fails, and since when.
    pub(super) fn judge(&self) {
        let servers = self.desired.lowered().owners();
        let complete = servers.map(|service| !self.missing.contains(service));
        self.note(fails(self.unprepared, complete));
    }

    /// Notes whether the kernel fails.
    pub(super) fn note(&self, fails: bool) {
        self.status.send_if_modified(|snapshot| {
            let before = (
                snapshot.is_starting,
                snapshot.passed,
                snapshot.failing_since,
            );
            snapshot.is_starting = !self.has_started && !fails;
            snapshot.passed |= self.has_started && !fails;
            let now = || Instant::now().into_std();
            snapshot.failing_since = fails.then(|| snapshot.failing_since.unwrap_or_else(now));
            before
                != (
                    snapshot.is_starting,
                    snapshot.passed,
                    snapshot.failing_since,
                )
        });
    }

    /// What the status says while the kernel lacks the configured scheduler.
    fn substitute(&self) -> Option<String> {
        let (name, given) = (
            self.state.proxy().scheduler.name,
            self.desired.lowered().usual(),
        );
        (name != given.name && self.desired.lowered().lacking().contains(name)).then(|| {
            format!(
                "the kernel has no IPVS scheduler {name}, so {given} is used: load it with `modprobe ip_vs_{name}`, or name another one in \
                 ipvs.scheduler of the KubeProxyConfiguration"
            )
        })
    }

    /// Reports addresses, and the Services that were planned again or turned out to be missing or complete.
    fn tell(&mut self, touched: &Touched, turned: &BTreeSet<ObjectKey>) {
        let ready = |addr: IpAddr| {
            let mut users = self.desired.lowered().users(addr).peekable();
            users.peek().is_some() && users.all(|key| !self.missing.contains(key))
        };
        let addresses = touched.addresses.iter();
        self.programmed
            .send(addresses.map(|a| (*a, ready(*a).then_some(()))).collect());
        if self.has_started {
            self.programmed.complete();
        }
        let mut services = BTreeMap::new();
        for (key, plan) in &touched.services {
            let is_known = plan.is_none() && self.state.service(key).is_some();
            if is_known && !turned.contains(key) {
                continue;
            }
            let plan = plan.clone().or_else(|| self.desired.plan(&self.state, key));
            let status = plan.as_ref().and_then(|plan| {
                let mut status = self.desired.status(&self.state, key, plan)?;
                status.programmed = !self.missing.contains(key);
                Some(Arc::new(status))
            });
            services.insert(key.clone(), status);
            let lacks = plan.map_or([false; 2], |plan| plan.lacks_local());
            for (remote, lacks) in self.remote.iter_mut().zip(lacks) {
                match lacks {
                    true => remote.insert(key.clone()),
                    false => remote.remove(key),
                };
            }
        }
        self.services.send(services);
        let blocked = self.blocked.iter().flat_map(|(dropped, text)| {
            // A firewall may close node ports on purpose.
            let kind = match dropped {
                Dropped::NodePorts(_) => "FilteredNodePorts",
                Dropped::Requests(_) | Dropped::Answers(_) => PACKET_FILTER,
            };
            reported(kind, [text])
        });
        let removed = self.removed.map(removal);
        let lapses = self.lapses.keys().map(|lapse| {
            let (kind, text) = super::inspect::words(*lapse);
            Problem::new(Subject::part(Part::Proxy), Cause::reported(kind, text))
        });
        // The worst come first.
        let problems: Vec<Problem> = reported("KernelRefuses", &self.errors)
            .chain(blocked)
            .chain(self.kube_proxy())
            .chain(reported("Flushed", &removed))
            .chain(reported("ChangedSetting", &self.settings))
            .chain(reported("NoScheduler", &self.substitute()))
            .chain(self.doubts.iter().cloned())
            .chain(lapses)
            .collect();
        self.status.send_if_modified(|snapshot| {
            let changed = snapshot.problems != problems;
            snapshot.problems = problems;
            changed
        });
    }
}

/// What the status says after a repair.
fn removal(damage: Damage) -> String {
    let (what, how) = match damage {
        Damage::Ground => (
            "the nftables table of ferrolb or the interface kube-ipvs0",
            "a firewall that reloads with `nft flush ruleset`",
        ),
        Damage::Server => (
            "virtual servers of IPVS or their addresses",
            "`ipvsadm -C`, a kube-proxy, or an address of this node that was gone for a moment",
        ),
    };
    format!(
        "something on this node has just removed {what}. ferrolb restores that at once, but connections may have failed. Look for {how}"
    )
}

/// Problems of the proxy as a whole, by one word for their kind.
fn reported<'a>(
    kind: &'static str,
    texts: impl IntoIterator<Item = &'a String>,
) -> impl Iterator<Item = Problem> {
    let problem = move |text| Problem::new(Subject::part(Part::Proxy), Cause::reported(kind, text));
    texts.into_iter().map(problem)
}

/// Whether the kernel lets this node serve nothing. Either the interface or the table is missing and cannot be made, or the kernel
/// has refused a part of every Service. `complete` says for each virtual server whether its whole Service is in the kernel.
///
/// While one Service is complete, the kernel does its work. What it refuses to others is their problem, not that of the node.
fn fails(unprepared: bool, complete: impl Iterator<Item = bool>) -> bool {
    let mut complete = complete.peekable();
    unprepared || (complete.peek().is_some() && !complete.any(|complete| complete))
}

#[cfg(test)]
mod tests {
    use super::fails;

    #[test]
    fn the_kernel_fails_if_it_cannot_be_prepared_or_no_service_is_complete() {
        for (unprepared, complete, expected) in [
            (false, &[][..], false),
            (true, &[], true),
            (true, &[true, true], true),
            (false, &[true, true], false),
            (false, &[false, false, true], false),
            (false, &[true, false], false),
            (false, &[false], true),
            (false, &[false, false], true),
        ] {
            let seen = fails(unprepared, complete.iter().copied());
            assert_eq!(seen, expected, "{unprepared} {complete:?}");
        }
    }
}
