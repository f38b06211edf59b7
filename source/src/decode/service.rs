//! Decodes a Service.

mod addresses;
mod no_effect;
mod ports;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use addresses::{Status, cluster_ips, contradiction, external_ips, ingress};
use ferrolb_api::annotations::ServiceAnnotations;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::view::service::{Distribution, DualStack};
use ferrolb_api::view::{Service, ServiceDefinition, ServiceType, TrafficPolicy};
use ferrolb_api::{Family, ObjectKey};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use ports::{Port, optional_port, ports};
use serde::Deserialize;

use super::errors::Errors;
use super::json::{ObjectJson, net, one_of, strings};
use super::{Decoded, FieldError, annotations, foreign, misspelt};

/// Labels that assign a Service to another proxy.
const FOREIGN: [&str; 2] = [
    "service.kubernetes.io/service-proxy-name",
    "service.kubernetes.io/headless",
];
/// Kubernetes' default affinity timeout, in seconds.
const AFFINITY_SECONDS: i64 = 10_800;
const AFFINITY_MAX: i64 = 86_400;
/// Source ranges that match no client, used to deny all traffic in an IP family.
const NOBODY: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 32)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 128)),
];

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    r#type: Option<String>,
    #[serde(rename = "clusterIP")]
    cluster_ip: Option<String>,
    #[serde(rename = "clusterIPs")]
    cluster_ips: Option<Vec<String>>,
    #[serde(rename = "externalIPs")]
    external_ips: Option<Vec<String>>,
    #[serde(rename = "loadBalancerIP")]
    load_balancer_ip: Option<String>,
    load_balancer_class: Option<String>,
    load_balancer_source_ranges: Option<Vec<String>>,
    ports: Option<Vec<Port>>,
    selector: Option<BTreeMap<String, Option<String>>>,
    external_traffic_policy: Option<String>,
    internal_traffic_policy: Option<String>,
    traffic_distribution: Option<String>,
    session_affinity: Option<String>,
    session_affinity_config: Option<AffinityConfig>,
    ip_family_policy: Option<String>,
    ip_families: Option<Vec<String>>,
    health_check_node_port: Option<i64>,
    publish_not_ready_addresses: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AffinityConfig {
    #[serde(rename = "clientIP")]
    client_ip: Option<ClientIp>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientIp {
    timeout_seconds: Option<i64>,
}

/// Decodes `spec.ipFamilyPolicy` and the first of `spec.ipFamilies`. Two families without a policy mean RequireDualStack (Kubernetes API,
/// Service, defaulting of `ipFamilyPolicy`). Invalid values are treated as unset.
fn families(spec: &Spec, wrong: &mut Errors) -> (DualStack, Option<Family>) {
    const FIELD: &str = "spec.ipFamilies";
    let mut families = Vec::new();
    for (i, text) in spec.ip_families.iter().flatten().enumerate() {
        let family = match text.as_str() {
            "IPv4" => Family::V4,
            "IPv6" => Family::V6,
            other => {
                let error = one_of(format!("{FIELD}[{i}]"), other, "IPv4 or IPv6");
                wrong.push(error.until_then("it is ignored"));
                continue;
            }
        };
        if families.contains(&family) {
            let text = format!("{family} is listed twice: name each family once");
            wrong.push(FieldError::new(format!("{FIELD}[{i}]"), text));
            continue;
        }
        families.push(family);
    }
    let both = families.len() > 1;
    let unset = if both {
        DualStack::Require
    } else {
        DualStack::Single
    };
    let policy = match spec.ip_family_policy.as_deref() {
        None | Some("") => unset,
        Some("SingleStack") => {
            if both {
                let text = "there are two families, but spec.ipFamilyPolicy is SingleStack: keep one of them";
                wrong.push(FieldError::new(FIELD, text));
            }
            DualStack::Single
        }
        Some("PreferDualStack") => DualStack::Prefer,
        Some("RequireDualStack") => DualStack::Require,
        Some(other) => {
            let words = "SingleStack, PreferDualStack or RequireDualStack";
            let error = one_of("spec.ipFamilyPolicy", other, words);
            wrong.push(error.until_then(if both {
                "RequireDualStack is used"
            } else {
                "SingleStack is used"
            }));
            unset
        }
    };
    (policy, families.first().copied())
}

/// Decodes a Service. Invalid requested IPs, externalIPs and source ranges are only warnings. An invalid type or ClusterIP, or no valid
/// port, rejects the Service, and all its errors are returned.
pub(super) fn decode(raw: ObjectJson<Spec, Status>, key: ObjectKey) -> Decoded {
    let (mut wrong, mut notes) = (Errors::default(), Errors::default());
    let mut metadata = raw.metadata.unwrap_or_default();
    let spec = raw.spec.unwrap_or_default();
    let service_type = wrong.ok(service_type(spec.r#type.as_deref()));
    let clusters = wrong.ok(cluster_ips(&spec));
    notes.extend(contradiction(&spec));
    let has_affinity = !matches!(spec.session_affinity.as_deref(), None | Some("" | "None"));
    if spec.session_affinity_config.is_some() && !has_affinity {
        let text = "it has no effect without sessionAffinity: ClientIP";
        notes.push(FieldError::new("spec.sessionAffinityConfig", text));
    }
    let (ingress, ingress_ports, ingress_is_mixed) =
        ingress(raw.status.unwrap_or_default(), &mut wrong);
    let (dual_stack, primary_family) = families(&spec, &mut wrong);
    let is_alias = service_type.is_none_or(|known| known == ServiceType::ExternalName);
    let is_headless = clusters.as_ref().is_none_or(|(headless, _)| *headless);
    let ports = ports(
        spec.ports.unwrap_or_default(),
        is_alias || is_headless,
        &mut wrong,
        &mut notes,
    );
    let usable = service_type.is_some() && clusters.is_some() && ports.is_some();
    let (headless, cluster_ips) = clusters.unwrap_or_default();
    let labels = metadata.labels();
    let annotated = metadata.annotations();
    let mut request = annotations::decode(&annotated, spec.load_balancer_ip.as_deref());
    if service_type == Some(ServiceType::LoadBalancer)
        && let Err(error) = foreign::add(&mut request, &annotated, key.namespace())
    {
        // Store the kube-vip or Cilium annotation error for the allocator to report, instead of warning here: the Service may belong to
        // another load balancer that accepts the value.
        request.annotations.invalid.get_or_insert(error.to_string());
    }
    let definition = ServiceDefinition {
        uid: metadata.uid(),
        created: metadata.created(),
        service_type: service_type.unwrap_or_default(),
        headless,
        external_ips: external_ips(spec.external_ips.unwrap_or_default(), &mut notes),
        load_balancer_ip: request.load_balancer_ip,
        load_balancer_class: spec.load_balancer_class.filter(|c| !c.is_empty()),
        source_ranges: source_ranges(
            &spec.load_balancer_source_ranges.unwrap_or_default(),
            &mut notes,
        ),
        ports: ports.unwrap_or_default(),
        selector: strings(spec.selector).into(),
        external_policy: wrong.or_default(policy(
            "spec.externalTrafficPolicy",
            spec.external_traffic_policy,
        )),
        internal_policy: wrong.or_default(policy(
            "spec.internalTrafficPolicy",
            spec.internal_traffic_policy,
        )),
        distribution: notes.or_default(distribution(spec.traffic_distribution.as_deref())),
        affinity_seconds: wrong.or_default(affinity(
            spec.session_affinity.as_deref(),
            spec.session_affinity_config,
        )),
        dual_stack,
        primary_family,
        health_check_node_port: wrong.or_default(optional_port(
            "spec.healthCheckNodePort",
            spec.health_check_node_port,
        )),
        publish_not_ready: spec.publish_not_ready_addresses.unwrap_or_default(),
        foreign_proxy: FOREIGN.iter().any(|label| labels.get(label).is_some()),
        labels,
        annotated: (request.annotations != ServiceAnnotations::default())
            .then(|| request.annotations.into()),
        key,
    };
    let service = Service {
        definition: Arc::new(definition),
        cluster_ips,
        ingress,
        ingress_is_mixed,
        ingress_ports,
        arrival: None,
        version: None,
        allocated_from: request.allocated_from.map(Into::into),
    };
    if service_type.is_some() {
        notes.extend(no_effect::fields(&service));
    }
    if service.source_ranges.is_empty() {
        notes.extend(annotations::source_ranges(&annotated));
    }
    let (first, wrong) = wrong.split();
    let notes = notes.into_iter().chain(request.notes);
    let notes = notes.chain(annotations::without_effect(&annotated, &service.labels));
    let keys = service.labels.iter().map(|(key, _)| key);
    let notes = notes.chain(misspelt::names("metadata.labels", keys, &FOREIGN));
    let notes = notes.chain(wrong).collect();
    match first {
        Some(error) if !usable => {
            Decoded::Broken(Some((Kind::Service, service.key.clone())), error, notes)
        }
        first => Decoded::of((Object::Service(service.into()), first, notes)),
    }
}

/// Decodes `spec.loadBalancerSourceRanges`. An IP family without ranges is unrestricted, so if any range is invalid, each family without a
/// valid range denies all clients.
fn source_ranges(list: &[String], notes: &mut Errors) -> Vec<IpNet> {
    let mut ranges = Vec::with_capacity(list.len());
    let mut bad = false;
    for (i, text) in list.iter().enumerate() {
        match net(format!("spec.loadBalancerSourceRanges[{i}]"), text) {
            Ok(range) => ranges.push(range),
            Err(mut error) => {
                error.message.push_str(
                    "; a family that has no other range rejects all clients until this range is corrected",
                );
                notes.push(error);
                bad = true;
            }
        }
    }
    for nobody in NOBODY.into_iter().filter(|_| bad) {
        let family = Family::of(nobody.addr());
        if !ranges.iter().any(|r| Family::of(r.addr()) == family) {
            ranges.push(nobody);
        }
    }
    ranges
}

fn service_type(text: Option<&str>) -> Result<ServiceType, FieldError> {
    match text {
        None | Some("" | "ClusterIP") => Ok(ServiceType::ClusterIP),
        Some("NodePort") => Ok(ServiceType::NodePort),
        Some("LoadBalancer") => Ok(ServiceType::LoadBalancer),
        Some("ExternalName") => Ok(ServiceType::ExternalName),
        Some(other) => Err(one_of(
            "spec.type",
            other,
            "ClusterIP, NodePort, LoadBalancer or ExternalName",
        )),
    }
}

fn policy(field: &str, text: Option<String>) -> Result<TrafficPolicy, FieldError> {
    match text.as_deref() {
        None | Some("" | "Cluster") => Ok(TrafficPolicy::Cluster),
        Some("Local") => Ok(TrafficPolicy::Local),
        Some(other) => Err(one_of(field, other, "Cluster or Local").until_then("Cluster is used")),
    }
}

fn distribution(text: Option<&str>) -> Result<Distribution, FieldError> {
    match text {
        None | Some("") => Ok(Distribution::Anywhere),
        Some("PreferSameZone" | "PreferClose") => Ok(Distribution::SameZone),
        Some("PreferSameNode") => Ok(Distribution::SameNode),
        Some(other) => Err(one_of(
            "spec.trafficDistribution",
            other,
            "PreferSameZone or PreferSameNode",
        )
        .so("so traffic goes to any endpoint")),
    }
}

fn affinity(text: Option<&str>, config: Option<AffinityConfig>) -> Result<Option<u32>, FieldError> {
    match text {
        None | Some("" | "None") => return Ok(None),
        Some("ClientIP") => {}
        Some(other) => {
            let error = one_of("spec.sessionAffinity", other, "None or ClientIP");
            return Err(error.until_then("None is used"));
        }
    }
    let seconds = config
        .and_then(|c| c.client_ip)
        .and_then(|c| c.timeout_seconds)
        .unwrap_or(AFFINITY_SECONDS);
    match u32::try_from(seconds) {
        Ok(s) if s > 0 && seconds <= AFFINITY_MAX => Ok(Some(s)),
        _ => Err(FieldError::new(
            "spec.sessionAffinityConfig.clientIP.timeoutSeconds",
            format!("{seconds} is out of range: use 1 to {AFFINITY_MAX}"),
        )
        .until_then("clients have no affinity")),
    }
}
