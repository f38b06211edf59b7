//! Decodes a Service's ClusterIPs, external IPs and load-balancer IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::quote::quoted;
use ferrolb_api::view::{IngressAddress, IngressPort, Protocol};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Spec;
use crate::decode::FieldError;
use crate::decode::errors::Errors;
use crate::decode::json::{host, ip};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::decode) struct Status {
    load_balancer: Option<LoadBalancer>,
}

#[derive(Deserialize)]
struct LoadBalancer {
    ingress: Option<Vec<Ingress>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ingress {
    ip: Option<String>,
    ip_mode: Option<String>,
    hostname: Option<IgnoredAny>,
    ports: Option<Vec<Port>>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Port {
    port: i64,
    protocol: String,
    error: Option<String>,
}

impl Port {
    /// Converts a port status, or returns `None` if ferrolb's controller cannot have written it.
    fn own(&self) -> Option<IngressPort> {
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let own = self
            .error
            .as_ref()
            .is_none_or(|error| error == IngressPort::CLASH);
        own.then_some(IngressPort {
            port: self.port.try_into().ok()?,
            protocol: protocols
                .into_iter()
                .find(|p| p.to_string() == self.protocol)?,
            clashes: self.error.is_some(),
        })
    }
}

/// Whether the Service is headless, and its ClusterIPs, at most one per family.
pub(super) fn cluster_ips(spec: &Spec) -> Result<(bool, Vec<IpAddr>), FieldError> {
    let mut given: Vec<(String, &str)> = Vec::new();
    match spec.cluster_ips.as_deref() {
        Some(list) if !list.is_empty() => {
            for (i, text) in list.iter().enumerate() {
                given.push((format!("spec.clusterIPs[{i}]"), text));
            }
        }
        _ => {
            if let Some(text) = spec.cluster_ip.as_deref() {
                given.push(("spec.clusterIP".into(), text));
            }
        }
    }
    given.retain(|(_, text)| !text.is_empty());
    if given.iter().any(|(_, text)| *text == "None") {
        return Ok((true, Vec::new()));
    }
    let mut ips: Vec<IpAddr> = Vec::new();
    for (field, text) in given {
        let ip = host(&field, text)?;
        if ips.iter().any(|known| Family::of(*known) == Family::of(ip)) {
            return Err(FieldError::new(
                field,
                format!("{ip} is the second address of its family: a Service has one per family"),
            ));
        }
        ips.push(ip);
    }
    Ok((false, ips))
}

/// A warning if `spec.clusterIP` contradicts `spec.clusterIPs`, which takes precedence.
pub(super) fn contradiction(spec: &Spec) -> Option<FieldError> {
    let single = spec.cluster_ip.as_deref().filter(|text| !text.is_empty())?;
    let first = spec
        .cluster_ips
        .as_ref()?
        .first()
        .filter(|first| *first != single)?;
    let (shown, used) = (quoted(single), quoted(first));
    let text = format!(
        "{shown} is not the first address in spec.clusterIPs, so {used} is used: write the same one in both"
    );
    Some(FieldError::new("spec.clusterIP", text))
}

/// Decodes and deduplicates `spec.externalIPs`. Skips invalid or unroutable IPs with a warning.
pub(super) fn external_ips(list: Vec<String>, notes: &mut Errors) -> Vec<IpAddr> {
    let texts = list.iter().enumerate();
    let read = texts.filter_map(|(i, text)| notes.ok(host(format!("spec.externalIPs[{i}]"), text)));
    let mut seen = BTreeSet::new();
    read.filter(|ip| seen.insert(*ip)).collect()
}

/// Decodes `status.loadBalancer.ingress` into its IPs, its ports, and whether it has content that ferrolb never writes.
pub(super) fn ingress(
    status: Status,
    wrong: &mut Errors,
) -> (Vec<IngressAddress>, Box<[IngressPort]>, bool) {
    let entries = status
        .load_balancer
        .and_then(|l| l.ingress)
        .unwrap_or_default();
    let (mut addresses, all) = (Vec::new(), entries.len());
    let first = entries.first().and_then(|entry| entry.ports.as_ref());
    let ports: Option<Box<[_]>> = first.into_iter().flatten().map(Port::own).collect();
    let differs = |entry: &Ingress| entry.hostname.is_some() || entry.ports.as_ref() != first;
    let has_more = ports.is_none() || entries.iter().any(differs);
    for (i, entry) in entries.into_iter().enumerate() {
        if let Some(text) = entry.ip.filter(|t| !t.is_empty())
            && let Some(ip) = wrong.ok(ip(format!("status.loadBalancer.ingress[{i}].ip"), &text))
        {
            addresses.push(IngressAddress {
                ip,
                vip: entry.ip_mode.as_deref() != Some("Proxy"),
            });
        }
    }
    let mixed = has_more || addresses.len() < all;
    (addresses, ports.unwrap_or_default(), mixed)
}
