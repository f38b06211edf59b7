//! Decides which roles a migration can transfer, and plans the changes to the `ferrolb-roles` ConfigMap before and after the workload
//! changes. Pure.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_node::internal::roles::{
    ALLOCATION, ANNOUNCEMENT, CONFIG_MAP, DATAPATH, Holder, PROXY, Record,
};
use serde_json::json;

use super::inspect::Inspection;
use super::plan::{Change, Goal, Side, Step, immediate, plan, step};
use crate::args::Proxy;
use crate::survey::distribution::Distribution;
use crate::survey::facts::{Survey, running, unadopted, workloads};
use crate::survey::foreign::CLOUD_FINALIZER;
use crate::survey::judge::STOP_SERVICE_LB;
use crate::survey::workload::{METALLB, Program};

/// The output of `ferrolb migrate inspect` from each agent that responded, by node name.
pub(super) type Nodes = BTreeMap<String, Inspection>;
/// Changes to the `ferrolb-roles` ConfigMap. `None` removes a key.
type Entries = BTreeMap<String, Option<String>>;

/// A migration's steps, and the work that remains afterwards.
#[derive(Debug, Default)]
pub(super) struct Migration {
    pub(super) steps: Vec<Step>,
    /// The roles (allocation, announcement, proxy) that the migration does not transfer, each with the reason or with the user's next step.
    pub(super) remaining: Vec<String>,
    /// Whether ferrolb becomes or stays the service proxy.
    pub(super) replaces_proxy: bool,
}

/// Builds one [`Migration`].
pub(super) struct Planner<'a> {
    survey: &'a Survey,
    nodes: &'a Nodes,
    class: Option<&'a str>,
    namespace: &'a str,
    /// The `ferrolb-roles` ConfigMap after the migration steps planned so far.
    record: Option<Record>,
    migration: Migration,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        survey: &'a Survey,
        nodes: &'a Nodes,
        class: Option<&'a str>,
        namespace: &'a str,
    ) -> Self {
        Self {
            survey,
            nodes,
            class,
            namespace,
            record: survey.record.clone(),
            migration: Migration::default(),
        }
    }

    /// Plans `migrate apply` with the requested datapath.
    pub(super) fn takeover(mut self, proxy: Proxy) -> Migration {
        let has_daemon_set = changes_proxy(&plan(self.survey, Side::Ferrolb, self.class, true));
        let (holder, remaining) = self.proxy_holder(proxy, has_daemon_set);
        self.migration.remaining.extend(remaining);
        let replaces_proxy = holder.is_some_and(|holder| holder != Holder::Other);
        self.migration.replaces_proxy = replaces_proxy;
        if replaces_proxy {
            self.record_datapaths(proxy);
        }
        if let Some(holder) = holder
            && self.assign(&[PROXY], Some(holder))
            && holder == Holder::Ferrolb
            && !has_daemon_set
        {
            self.await_proxies(Side::Ferrolb, "ferrolb");
        }
        if self.record.as_ref().and_then(Record::announcement) == Some(Holder::Other) {
            self.assign(&[ANNOUNCEMENT], None);
        }
        let steps = plan(self.survey, Side::Ferrolb, self.class, replaces_proxy);
        self.migration.steps.extend(steps);
        if self.class.is_some() || running(self.survey, &[Program::ServiceLb]).is_empty() {
            self.assign(&[ALLOCATION, ANNOUNCEMENT], Some(Holder::Ferrolb));
            self.await_foreign_services();
            self.remove_service_lb_finalizers();
        } else {
            self.assign(&[ANNOUNCEMENT], Some(Holder::Ferrolb));
            self.migration.remaining.push(STOP_SERVICE_LB.to_owned());
        }
        self.migration
    }

    /// Returns which service proxy to record in the `ferrolb-roles` ConfigMap, and an explanation if the current proxy stays for now.
    fn proxy_holder(&self, proxy: Proxy, has_daemon_set: bool) -> (Option<Holder>, Option<String>) {
        let stays = |holder, why: &str| {
            (
                holder,
                Some(format!("The current service proxy stays, because {why}")),
            )
        };
        let served = || {
            self.nodes
                .values()
                .filter(|node| !node.is_proxy && node.no_proxy.is_none())
        };
        let unfit = self
            .nodes
            .iter()
            .find_map(|(name, node)| Some((name, node.no_datapath.as_ref()?)));
        let distribution = &self.survey.distribution;
        let other = (served().count() == self.nodes.len()).then_some(Holder::Other);
        if proxy == Proxy::None {
            let may_proxy = workloads(self.survey, &[Program::Node]).next().is_some();
            stays(
                other.filter(|_| may_proxy),
                "of proxy=none: use proxy=auto to replace it",
            )
        } else if let Some((name, why)) = unfit {
            stays(None, &format!("node {name} cannot run ferrolb's: {why}"))
        } else if has_daemon_set {
            (Some(Holder::Ferrolb), None)
        } else if *distribution == Distribution::MicroK8s {
            stays(None, "MicroK8s has no setting that disables kube-proxy")
        } else if served().any(|node| !node.has_kube_proxy) {
            stays(
                other,
                "it is not kube-proxy: to replace it, stop it and set `proxy: ferrolb` in ConfigMap ferrolb-roles",
            )
        } else if served().next().is_some() || self.survey.has_built_in_proxy {
            let stop = distribution.stop();
            stays(
                Some(Holder::Fallback),
                &format!(
                    "this command cannot stop a kube-proxy that is not the DaemonSet kube-system/kube-proxy: {stop}. Then run `ferrolb migrate apply` \
                 again. Meanwhile ferrolb serves each node on which kube-proxy has stopped"
                ),
            )
        } else {
            (Some(Holder::Ferrolb), None)
        }
    }

    /// Records the datapath that the preflight has checked on each node. A node that ferrolb serves keeps its datapath.
    fn record_datapaths(&mut self, proxy: Proxy) {
        let new = self.nodes.iter().filter(|(_, node)| !node.is_proxy);
        let mut entries = Entries::from_iter(
            new.map(|(name, node)| (format!("{DATAPATH}.{name}"), node.datapath.clone())),
        );
        if proxy != Proxy::Auto && entries.len() == self.nodes.len() {
            entries.insert(DATAPATH.to_owned(), Some(proxy.mode().name().to_owned()));
        }
        self.write(entries);
    }

    /// Plans `migrate undo`.
    pub(super) fn rollback(mut self) -> Migration {
        let steps = plan(self.survey, Side::Others, self.class, true);
        let starts_daemon_set = changes_proxy(&steps);
        let mut running = running(self.survey, &[Program::KubeProxy]).into_iter();
        let has_own_rules = self.nodes.values().any(|node| node.has_own_rules);
        // Without entries in the `ferrolb-roles` ConfigMap, ferrolb keeps assigning and announcing IPs until MetalLB is back.
        self.assign(&[ALLOCATION, ANNOUNCEMENT], None);
        self.migration.steps.extend(steps);
        let is_recorded = |record: &Record| {
            record
                .proxy("")
                .is_some_and(|holder| holder != Holder::Other)
        };
        if starts_daemon_set || running.any(|w| w.kind == "DaemonSet") {
            if has_own_rules && !starts_daemon_set {
                self.await_proxies(Side::Others, "kube-proxy");
            }
            self.assign(&[PROXY, DATAPATH], None);
        } else if has_own_rules && self.survey.kube_proxy.is_some() {
            let text = "ferrolb stays the service proxy, because kube-proxy's DaemonSet was deleted. Do not uninstall ferrolb yet: restore the \
                        DaemonSet, as from the backup of `ferrolb migrate finish`, and run this command again";
            self.migration.remaining.push(text.to_owned());
        } else if has_own_rules || self.record.as_ref().is_some_and(is_recorded) {
            self.assign(&[PROXY], Some(Holder::Fallback));
            let start = self.survey.distribution.start();
            let title = format!("Start kube-proxy yourself, unless it is running: {start}");
            self.migration.steps.push(immediate(&title, Vec::new()));
            self.await_proxies(Side::Others, "kube-proxy");
            if self.nodes.len() == self.survey.nodes.len() {
                self.assign(&[PROXY, DATAPATH], None);
            } else {
                self.migration.remaining.push(title);
            }
        }
        if workloads(self.survey, &METALLB).next().is_none() {
            let text = "MetalLB is not installed, so the VIPs in ferrolb's pools work only while ferrolb runs: install another load balancer, \
                        or restore the backup of `ferrolb migrate finish` and run this command again";
            self.migration.remaining.push(text.to_owned());
        }
        self.migration
    }

    fn await_foreign_services(&mut self) {
        if unadopted(self.survey, self.class).is_some() {
            let assigned = Goal::Allocation(self.class.map(str::to_owned));
            self.migration.steps.extend([
                step(
                    "Wait until ferrolb has assigned the IPs",
                    Vec::new(),
                    assigned,
                ),
                step(
                    "Wait until the IPs are announced",
                    Vec::new(),
                    Goal::Announcements(Side::Ferrolb),
                ),
            ]);
        }
    }

    /// Plans the removal of k3s ServiceLB's finalizer from Services. Once ServiceLB is disabled, the finalizer would block their deletion.
    fn remove_service_lb_finalizers(&mut self) {
        let changes = Vec::from_iter(self.survey.finalized.iter().map(|key| Change {
            kind: "Service",
            key: key.clone(),
            patch: json!({"metadata": {"$deleteFromPrimitiveList/finalizers": [CLOUD_FINALIZER]}}),
        }));
        if self.class.is_none() && !changes.is_empty() {
            let title = "Remove ServiceLB's finalizer from the Services";
            self.migration.steps.push(immediate(title, changes));
        }
    }

    fn await_proxies(&mut self, side: Side, proxy: &str) {
        self.migration.steps.extend(self.nodes.keys().map(|node| {
            let title = format!("Wait until {proxy} serves node {node}");
            step(title, Vec::new(), Goal::Proxy(side, node.clone()))
        }));
    }

    /// Assigns `roles` to `holder` on all nodes, or removes them from the `ferrolb-roles` ConfigMap. Returns true if the ConfigMap changes.
    fn assign(&mut self, roles: &[&str], holder: Option<Holder>) -> bool {
        let keys = self.record.iter().flat_map(|record| record.0.keys());
        let overrides = keys.filter(|key| {
            key.split_once('.')
                .is_some_and(|(role, _)| roles.contains(&role))
        });
        let mut entries = Entries::from_iter(overrides.map(|key| (key.clone(), None)));
        let value = holder.map(|holder| holder.name().to_owned());
        entries.extend(roles.iter().map(|role| (role.to_string(), value.clone())));
        self.write(entries)
    }

    fn write(&mut self, mut entries: Entries) -> bool {
        let Some(Record(data)) = &mut self.record else {
            return false;
        };
        entries.retain(|key, value| match value {
            Some(value) => data.insert(key.clone(), value.clone()).as_ref() != Some(value),
            None => data.remove(key).is_some(),
        });
        if entries.is_empty() {
            return false;
        }
        let shown = entries
            .iter()
            .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("<unset>")));
        let key = ObjectKey::new(self.namespace, CONFIG_MAP);
        let title = format!(
            "Record {} in ConfigMap {key}",
            Vec::from_iter(shown).join(", ")
        );
        let (kind, patch) = ("ConfigMap", json!({"data": entries}));
        let changes = vec![Change { kind, key, patch }];
        self.migration.steps.push(immediate(title, changes));
        true
    }
}

fn changes_proxy(steps: &[Step]) -> bool {
    steps
        .iter()
        .any(|step| matches!(step.goal, Goal::Proxy(..)))
}
