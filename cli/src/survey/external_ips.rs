//! Checks how a migration affects `spec.externalIPs`, for which kube-proxy in ipvs mode without `strictARP` answers ARP. Pure.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ferrolb_api::internal::abridged;
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;

use super::facts::Survey;
use crate::steps::{CheckStep, Mark};

/// How many externalIPs the check's message lists.
const MAX_NAMED_ADDRESSES: usize = 5;

/// The IPv4 externalIPs that no Node has, each as `ADDRESS (NAMESPACE/NAME)`.
pub(super) fn without_node(services: &[DynamicObject], nodes: &[DynamicObject]) -> Vec<String> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let ip = |value: &Value| value.as_str()?.parse::<Ipv4Addr>().ok();
    let own = nodes
        .iter()
        .flat_map(|n| list(&n.data["status"]["addresses"]));
    let own: BTreeSet<Ipv4Addr> = own.filter_map(|entry| ip(&entry["address"])).collect();
    let mut all = Vec::new();
    for service in services {
        let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
        let named = list(&service.data["spec"]["externalIPs"]);
        let named = named.iter().filter_map(ip).filter(|ip| !own.contains(ip));
        all.extend(named.map(|ip| format!("{ip} ({namespace}/{name})")));
    }
    all
}

/// Checks whether the externalIPs stay reachable. `is_proxy`: ferrolb is to replace kube-proxy.
pub(super) fn check(survey: &Survey, is_proxy: bool) -> CheckStep {
    let all = &survey.external_ips;
    let named = abridged(all.iter(), MAX_NAMED_ADDRESSES);
    let config = survey.kube_proxy.as_ref();
    let answers = config.map(|config| config.is_ipvs && !config.strict_arp);
    let (mark, says) = match (answers, is_proxy) {
        _ if all.is_empty() => (Mark::Good, String::new()),
        (Some(false), _) => (
            Mark::Good,
            format!(
                "kube-proxy answers no ARP for {named}, so they reach the nodes in another way"
            ),
        ),
        (_, true) => (
            Mark::Warning,
            format!(
                "in ipvs mode without strictARP, kube-proxy answers ARP for {named} on every node. ferrolb announces each from one node, \
                 if it is on a subnet of the nodes or in an advertised pool, and no other host uses it. Add any other external IP to \
                 such a pool, unless it is routed to a node. Afterwards, `ferrolb explain` shows which node answers"
            ),
        ),
        (_, false) => (
            Mark::Warning,
            format!(
                "with strictARP, nobody answers ARP for {named}: ferrolb announces no externalIPs alongside another proxy. Unless a \
                 router sends them to a node, use Services of type LoadBalancer instead"
            ),
        ),
    };
    let title = "externalIPs stay reachable";
    CheckStep { title, mark, says }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::super::kube_proxy;
    use super::*;

    #[test]
    fn the_addresses_that_depend_on_kube_proxys_answers_are_named() {
        let object = |value| serde_json::from_value::<DynamicObject>(value).unwrap();
        let service = object(json!({
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"externalIPs": ["192.0.2.1", "192.0.2.50", "2001:db8::50"]},
        }));
        let node = object(json!({
            "metadata": {"name": "a"},
            "status": {"addresses": [{"address": "192.0.2.1"}, {"address": "a"}]},
        }));
        let external_ips = without_node(&[service], &[node]);
        assert_eq!(external_ips, ["192.0.2.50 (shop/web)"]);
        for (config, is_proxy, mark, says) in [
            ("mode: ipvs", true, Mark::Warning, "from one node"),
            ("mode: ipvs", false, Mark::Warning, "nobody answers"),
            ("mode: ''", true, Mark::Good, "no ARP"),
            (
                "{mode: ipvs, ipvs: {strictARP: true}}",
                true,
                Mark::Good,
                "no ARP",
            ),
        ] {
            let survey = Survey {
                kube_proxy: Some(kube_proxy::read(config)),
                external_ips: external_ips.clone(),
                ..Survey::default()
            };
            let step = check(&survey, is_proxy);
            assert_eq!(step.mark, mark, "{config}: {step:?}");
            assert!(step.says.contains(says), "{config}: {step:?}");
            assert!(step.says.contains("192.0.2.50 (shop/web)"), "{step:?}");
        }
    }
}
