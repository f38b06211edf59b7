//! Evaluates the inspection results of the nodes and of the cluster before `migrate apply` changes anything. Pure.

use std::collections::BTreeMap;

use super::roles::{Migration, Nodes};
use crate::steps::{CheckStep, Mark, step};
use crate::survey::facts::Survey;
use crate::survey::judge;

pub(super) fn finding(mark: Mark, says: String) -> CheckStep {
    step("the nodes are ready", mark, Some(says))
}

/// The faults that forbid migrating to ferrolb, and the side effects that the user should know before confirming.
pub(super) fn takeover(
    survey: &Survey,
    nodes: &Nodes,
    class: Option<&str>,
    migration: &Migration,
    trusts_firewall: bool,
) -> Vec<CheckStep> {
    let mut findings = judge::takeover(survey, class, migration.replaces_proxy);
    let mut effects = BTreeMap::<&str, Vec<&str>>::new();
    for (name, node) in nodes.iter().filter(|(_, node)| !node.is_proxy) {
        let mut fault =
            |says: &str| findings.push(finding(Mark::Fault, format!("node {name}: {says}")));
        if !migration.replaces_proxy {
            node.no_proxy.iter().for_each(|says| fault(says));
            continue;
        }
        if !node.knows_server {
            fault(
                "its agent reaches the API server only through kube-proxy: set the chart's value `server` to the API server's URL",
            );
        }
        if let Some(firewall) = node.firewall.as_ref().filter(|_| !trusts_firewall) {
            fault(&format!(
                "{firewall}. Once it has such a rule, add --trust-firewall"
            ));
        }
        if node.no_proxy.is_some() {
            let effect = "no service proxy responds, so ferrolb takes over. If Cilium or another proxy without a health port runs there, add --proxy none";
            effects.entry(effect).or_default().push(name);
        }
        let effect = match (node.datapath.as_deref(), judge::is_in_ipvs_mode(survey)) {
            (Some("ipvs"), Some(true)) => None,
            (Some("ipvs"), _) => Some(judge::TO_IPVS),
            (_, Some(true)) => Some("the switch from IPVS to nftables resets open connections"),
            _ => node.datapath_reason.as_deref(),
        };
        if let Some(effect) = effect {
            effects.entry(effect).or_default().push(name);
        }
    }
    let warning = |(effect, names): (_, Vec<_>)| {
        finding(Mark::Warning, format!("on {}, {effect}", names.join(", ")))
    };
    findings.extend(effects.into_iter().map(warning));
    findings
}
