//! Settings that have no effect because another proxy serves the traffic (`--proxy none`), or with the node's datapath. Pure.

use std::collections::BTreeSet;

use ferrolb_api::ObjectKey;
use ferrolb_api::annotations::{FORWARDING, OWN_PREFIX, SCHEDULER, WEIGHT};
use ferrolb_api::forwarding::Forwarding;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_proxy::config::ExternalIps;
use ferrolb_proxy::datapath::Kind as Datapath;

use super::cache::StatusCache;
use crate::config::{AgentConfig, ProxyMode};

fn problem(subject: Subject, text: impl Into<String>) -> Problem {
    Problem::new(subject, Cause::reported(kinds::NO_EFFECT, text))
}

/// A problem for each flag that is set but has no effect with `--proxy none`.
pub(crate) fn arguments(args: &AgentConfig) -> impl Iterator<Item = Problem> {
    let beside = args.proxy == ProxyMode::None;
    let text = "this flag has no effect, because another proxy serves the traffic (--proxy none): remove the flag, and configure that proxy instead";
    let all = [
        (
            "--external-ips",
            args.external_ips != ExternalIps::default(),
        ),
        ("--bridged-pods", args.bridged_pods),
        (
            "--keep-unreachable-endpoints",
            args.keep_unreachable_endpoints,
        ),
        ("--forwarding", args.forwarding == Forwarding::Direct),
        ("--pod-weights", args.pod_weights.is_some()),
    ];
    let ineffective = all.into_iter().filter(move |(_, set)| beside && *set);
    ineffective.map(move |(name, _)| problem(Subject::titled(name), text))
}

/// The problem that a KubeProxyConfiguration is mostly ignored with `--proxy none`.
pub(crate) fn configuration() -> Problem {
    let kind = Kind::ProxyConfig;
    let text = "only hostnameOverride and clientConnection.kubeconfig have an effect, because another proxy serves the traffic (--proxy none). \
                Remove the rest, from the file or from the flags, and set this node's own ports with --healthz-bind-address and --metrics-bind-address";
    problem(Subject::Kind { kind }, text)
}

/// A note that lists the settings that `datapath` ignores. They are not problems, because IPVS and nftables nodes may share one
/// configuration.
pub(crate) fn settings(datapath: Option<Datapath>, config: &ProxyConfig) -> Option<String> {
    let [tcp, tcp_fin, udp] = config.ipvs_timeouts.map(|time| !time.is_zero());
    let all = [
        (!config.exclude_cidrs.is_empty(), "ipvs.excludeCIDRs"),
        (tcp, "ipvs.tcpTimeout (use conntrack.tcpEstablishedTimeout)"),
        (tcp_fin, "ipvs.tcpFinTimeout"),
        (udp, "ipvs.udpTimeout (use conntrack.udpStreamTimeout)"),
    ];
    let set = all
        .into_iter()
        .filter_map(|(is_set, name)| is_set.then_some(name));
    let set = set.collect::<Vec<_>>().join(", ");
    (datapath == Some(Datapath::Nftables) && !set.is_empty())
        .then(|| format!("these settings have no effect on the nftables datapath: {set}"))
}

/// The problems about annotations and configuration objects that have no effect with `--proxy none`.
pub(super) fn objects(cache: &StatusCache) -> Vec<Problem> {
    let mut problems = Vec::new();
    if cache.is_configured() {
        problems.push(configuration());
    }
    let services = cache.entries().iter();
    let asking = services.filter(|(_, entry)| entry.service.annotations().scheduler.is_some());
    problems.extend(annotation(SCHEDULER, asking.map(|(key, _)| key)));
    let services = cache.entries().iter();
    let direct = services
        .filter(|(_, entry)| entry.service.annotations().forwarding == Some(Forwarding::Direct));
    problems.extend(annotation(FORWARDING, direct.map(|(key, _)| key)));
    let slices = cache.slices().all();
    let weighted = slices.filter(|slice| slice.endpoints.iter().any(|e| e.weight.is_some()));
    let weighted: BTreeSet<&ObjectKey> = weighted.map(|slice| &slice.service).collect();
    problems.extend(annotation(WEIGHT, weighted));
    problems
}

/// One problem for all `services` that have the ineffective annotation `name`, on themselves or on their endpoints.
fn annotation<'a>(
    name: &str,
    services: impl IntoIterator<Item = &'a ObjectKey>,
) -> Option<Problem> {
    let mut services = services.into_iter();
    let first = services.next()?;
    let more = match services.count() {
        0 => String::new(),
        1 => ". The same is true of one more Service".to_owned(),
        n => format!(". The same is true of {n} more Services"),
    };
    let text = format!(
        "this annotation has no effect, because another proxy serves the traffic (--proxy none): remove it{more}"
    );
    let subject = Subject::object_of(Kind::Service, first.clone());
    let field = match name {
        WEIGHT => format!("{OWN_PREFIX}{name} of its endpoints"),
        _ => format!("metadata.annotations[{OWN_PREFIX}{name}]"),
    };
    Some(problem(subject, text).field(field))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use std::num::NonZeroU16;
    use std::sync::Arc;

    use ferrolb_api::annotations::ServiceAnnotations;
    use ferrolb_api::change::Change;
    use ferrolb_api::object::Object;
    use ferrolb_api::reason::Reason;
    use ferrolb_api::view::{Endpoint, EndpointSlice, Service, ServiceDefinition};

    use super::*;
    use crate::authority::Allocation;

    fn said(problems: impl IntoIterator<Item = Problem>) -> Vec<String> {
        let texts = problems.into_iter().map(|problem| problem.to_string());
        let first = texts.map(|text| text.split(", because").next().unwrap().to_owned());
        first.collect()
    }

    #[test]
    fn an_argument_for_the_proxy_has_no_effect_beside_another_one() {
        let mut args = AgentConfig::new("s");
        args.external_ips = ExternalIps::Off;
        args.bridged_pods = true;
        assert_eq!(arguments(&args).count(), 0);
        args.proxy = ProxyMode::None;
        let expected = [
            "--external-ips: this flag has no effect",
            "--bridged-pods: this flag has no effect",
        ];
        assert_eq!(said(arguments(&args)), expected);
        assert_eq!(
            arguments(&AgentConfig {
                external_ips: ExternalIps::On,
                bridged_pods: false,
                ..args
            })
            .count(),
            0
        );
    }

    #[test]
    fn weights_of_endpoints_have_no_effect_beside_another_proxy() {
        let mut cache = StatusCache::new("a", false);
        let slice = |name: &str, weight| {
            let key = ObjectKey::new("default", name);
            let endpoint = Endpoint {
                address: "10.0.0.1".parse().unwrap(),
                node: None,
                ready: true,
                serving: true,
                terminating: false,
                hints: None,
                weight: NonZeroU16::new(weight),
                grace: None,
            };
            Change::Upsert(Object::EndpointSlice(Arc::new(EndpointSlice {
                key: key.clone(),
                service: key,
                ports: Vec::new(),
                endpoints: vec![endpoint],
                triggered: None,
                probes: Box::default(),
            })))
        };
        cache.source(&[slice("a", 0)]);
        assert_eq!(objects(&cache), []);
        cache.source(&[slice("b", 3), slice("c", 1)]);
        let text = objects(&cache)[0].to_string();
        let begin = "Service default/b: ferrolb.io/weight of its endpoints: this annotation has no effect, because";
        assert!(text.starts_with(begin), "{text}");
        assert!(text.ends_with("one more Service"), "{text}");
    }

    #[test]
    fn settings_in_objects_are_reported_as_long_as_they_are_there() {
        let mut cache = StatusCache::new("a", false);
        let configuration = Object::ProxyConfig(Box::default());
        let key = configuration.key();
        cache.source(&[Change::Upsert(configuration)]);
        let keys = ["a", "b", "c"].map(|name| ObjectKey::new("default", name));
        cache.mark_dirty(keys.into());
        cache.recompute(|key| {
            let annotations = ServiceAnnotations {
                scheduler: (key.name() != "a").then(|| Err("odd".to_owned())),
                ..ServiceAnnotations::default()
            };
            let definition = ServiceDefinition {
                key: key.clone(),
                annotated: Some(annotations.into()),
                ..ServiceDefinition::default()
            };
            let service = Service {
                definition: definition.into(),
                ..Service::default()
            };
            Some(Allocation {
                service: Arc::new(service),
                pool: None,
                reason: Reason::NotLoadBalancer,
                message: String::new(),
            })
        });
        let service = "Service default/b: metadata.annotations[ferrolb.io/scheduler]: this annotation has no effect";
        let expected = [
            "KubeProxyConfiguration: only hostnameOverride and clientConnection.kubeconfig have an effect",
            service,
        ];
        assert_eq!(said(objects(&cache)), expected);
        assert!(
            objects(&cache)[1]
                .to_string()
                .ends_with("The same is true of one more Service")
        );
        cache.source(&[Change::Remove(Kind::ProxyConfig, key)]);
        assert_eq!(said(objects(&cache)), [service]);
    }
}
