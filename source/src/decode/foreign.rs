//! Reads kube-vip's and Cilium's annotations for fixed and shared addresses. MetalLB's annotations and `spec.loadBalancerIP` take
//! precedence. Their other annotations are reported and ignored.
//!
//! The behaviour follows `pkg/provider` in kube-vip-cloud-provider and `operator/pkg/lbipam` in Cilium.

use std::collections::BTreeMap;

use ferrolb_api::problem::shown;
use ferrolb_api::sharing::Sharing;

use super::FieldError;
use super::annotations::{
    MAX_ADDRESS_LIST_BYTES, MAX_SHARING_KEY_BYTES, Request, addresses, first_of,
};

const KUBE_VIP: &str = "kube-vip.io/";
const CILIUM: [&str; 2] = ["lbipam.cilium.io/", "io.cilium/lb-ipam-"];

/// Merges the IPs and sharing settings from kube-vip and Cilium annotations into `request`. `namespace` is the Service's namespace.
pub(super) fn add(
    request: &mut Request,
    map: &BTreeMap<String, String>,
    namespace: &str,
) -> Result<(), FieldError> {
    let cilium = |name| CILIUM.map(|prefix| (prefix, name));
    let mut key = request.annotations.sharing_key.clone();
    let (mut admitted, mut request_field) = (String::new(), String::new());
    if key.is_none()
        && let Some((_, name)) = first_of(map, &cilium("sharing-key"), MAX_SHARING_KEY_BYTES)?
    {
        let others = first_of(
            map,
            &cilium("sharing-cross-namespace"),
            MAX_SHARING_KEY_BYTES,
        )?;
        admitted = format!("{namespace},{}", others.map_or("", |(_, list)| list));
        key = Some(name.to_owned());
    }
    let [new, old] = cilium("ips");
    let spellings = [(KUBE_VIP, "loadbalancerIPs"), new, old];
    if request.annotations.requested.is_empty()
        && let Some((field, list)) = first_of(map, &spellings, MAX_ADDRESS_LIST_BYTES)?
    {
        let asked = addresses(&field, list)?;
        // kube-vip has no sharing key: Services share an IP by requesting the same one.
        if key.is_none() && field.contains(KUBE_VIP) {
            key = asked.iter().min().map(|ip| format!("{KUBE_VIP}{ip}"));
        }
        // For a dual-stack request, kube-vip copies the first IP to `spec.loadBalancerIP`. That copy must not override the annotation.
        let is_one_of_two = |ip| asked.len() > 1 && asked.contains(&ip);
        if request.load_balancer_ip.is_none_or(is_one_of_two) {
            request.load_balancer_ip = None;
            request.annotations.requested = asked;
            request_field = field;
        }
    }
    if key != request.annotations.sharing_key || !request_field.is_empty() {
        let text = Sharing::text(
            &key.unwrap_or_default(),
            namespace,
            &admitted,
            &request_field,
        );
        request.annotations.sharing_key = Some(text);
    }
    Ok(())
}

/// Returns migration advice if `key` is a Service annotation of kube-vip or Cilium that ferrolb ignores. The names are from
/// `pkg/kubevip/annotations.go` in kube-vip and `pkg/annotation/k8s.go` in Cilium.
pub fn ignored_annotation(key: &str) -> Option<&'static str> {
    Some(match key.replace(CILIUM[1], CILIUM[0]).split_once('/')? {
        ("kube-vip.io", "loadbalancerIPs")
        | ("lbipam.cilium.io", "ips" | "sharing-key" | "sharing-cross-namespace") => return None,
        // kube-vip records its own state in these annotations.
        ("kube-vip.io", "vipHost" | "egress-nftables-table") => return None,
        ("kube-vip.io", "active-endpoint" | "active-endpoint-ipv6") => return None,
        ("kube-vip.io", "egress") => "to send from the VIP, keep this Service on kube-vip",
        ("kube-vip.io", "ignore") => "to exclude a Service, set spec.loadBalancerClass",
        ("kube-vip.io", "serviceInterface") => "use spec.interfaces of an L2Advertisement",
        ("kube-vip.io", "loadBalancerIPs") => "write kube-vip.io/loadbalancerIPs",
        ("kube-vip.io" | "lbipam.cilium.io", _) => "remove it after the migration",
        ("service.cilium.io", "forwarding-mode") => "use ferrolb.io/forwarding",
        ("service.cilium.io", "lb-algorithm") => "use ferrolb.io/scheduler",
        ("service.cilium.io", "src-ranges-policy") => "list only the source ranges to allow",
        ("service.cilium.io" | "io.cilium", _) => "it works only where Cilium is the proxy",
        _ => return None,
    })
}

/// Whether an ignored kube-vip or Cilium annotation concerns IP allocation or announcement. `ferrolb status` reports only those, because
/// the rest configure Cilium's service proxy, which may run alongside ferrolb permanently.
pub(super) fn is_for_load_balancer(key: &str) -> bool {
    key.starts_with(KUBE_VIP) || CILIUM.iter().any(|prefix| key.starts_with(prefix))
}

/// The warning for an ignored kube-vip or Cilium annotation.
pub(super) fn warning(key: &str) -> Option<FieldError> {
    let message = format!("ferrolb ignores it: {}", ignored_annotation(key)?);
    let field = format!("metadata.annotations[{}]", shown(key));
    Some(FieldError::new(field, message))
}
