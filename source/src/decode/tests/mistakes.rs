//! Mistakes in manifests: what is read in spite of them, and what is reported.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Consequence, Problem};
use ferrolb_api::proxy_config::NodePortAddresses;

use crate::files::document::{self, Read};

fn read(text: &str) -> Read {
    document::read("a.yaml", "default", text)
}

fn said(read: &Read) -> Vec<String> {
    let problems = read.problems.iter().cloned();
    let cause = |problem: Problem| problem.so(Consequence::Nothing).to_string();
    problems.map(cause).collect()
}

/// The text is read as an object, and these problems are reported.
fn good(text: &str, expected: &[&str]) -> Object {
    let read = read(text);
    assert_eq!(said(&read), expected, "{text}");
    assert_eq!(read.objects.len(), 1, "{text}");
    read.objects[0].object.clone()
}

#[test]
fn a_field_that_a_kind_does_not_have_is_reported_with_its_line_and_the_nearest() {
    let pool = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: p, namespace: metallb-system}\n";
    good(
        &format!("{pool}spec:\n  addresses: [192.0.2.0/28]\n  colour: red\n"),
        &[
            "a.yaml:6: IPAddressPool metallb-system/p: spec.colour: there is no such field (valid fields are addresses, autoAssign, avoidBuggyIPs, serviceAllocation), so it is ignored",
        ],
    );
    good(
        "apiVersion: v1\nkind: Service\nmetadata: {name: web, lables: {a: b}}\nspec:\n  sesionAffinity: ClientIP\n  ports:\n  - {port: 80, targetport: 8080}\n",
        &[
            "a.yaml:3: Service default/web: metadata.lables: there is no such field (did you mean labels?), so it is ignored",
            "a.yaml:5: Service default/web: spec.sesionAffinity: there is no such field (did you mean sessionAffinity?), so it is ignored",
            "a.yaml:7: Service default/web: spec.ports[0].targetport: there is no such field (did you mean targetPort?), so it is ignored",
        ],
    );
    good(
        "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {name: s, labels: {kubernetes.io/service-name: web}}\naddressType: IPv4\nports: [{port: 80}]\nendpoints:\n- {addresses: [10.0.0.1], nodename: n1}\n",
        &[
            "a.yaml:7: EndpointSlice default/s: endpoints[0].nodename: there is no such field (did you mean nodeName?), so it is ignored",
        ],
    );
    good(
        "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\nipvs: {schedular: lc}\n",
        &[
            "a.yaml:4: KubeProxyConfiguration: ipvs.schedular: there is no such field (did you mean scheduler?), so it is ignored",
        ],
    );
}

#[test]
fn an_object_whose_limit_is_misspelt_is_not_used_without_it() {
    let head = |group: &str, kind: &str| {
        format!("apiVersion: {group}\nkind: {kind}\nmetadata: {{name: x, namespace: m}}\nspec:\n")
    };
    let service = head("v1", "Service") + "  ports: [{port: 80}]\n";
    let pool = head("metallb.io/v1beta1", "IPAddressPool") + "  addresses: [192.0.2.0/28]\n";
    let advertisement = head("metallb.io/v1beta1", "L2Advertisement");
    for (object, line, expected) in [
        (
            &service,
            "loadBalancerSourceRange: [10.0.0.0/8]",
            "loadBalancerSourceRange: there is no such field (did you mean loadBalancerSourceRanges?)",
        ),
        (
            &service,
            "typ: LoadBalancer",
            "typ: there is no such field (did you mean type?)",
        ),
        (
            &pool,
            "autoassign: false",
            "autoassign: there is no such field (did you mean autoAssign?)",
        ),
        (
            &pool,
            "serviceAllocation: {serviceSelectors: [{matchLabel: {a: b}}]}",
            "serviceAllocation.serviceSelectors[0].matchLabel: there is no such field (did you mean matchLabels?)",
        ),
        (
            &advertisement,
            "nodeSelector: [{matchLabels: {a: b}}]",
            "nodeSelector: there is no such field (did you mean nodeSelectors?)",
        ),
    ] {
        let read = read(&format!("{object}  {line}\n"));
        assert_eq!((read.objects.len(), read.broken.len()), (0, 1), "{line}");
        assert_eq!(read.problems.len(), 1, "{:?}", read.problems);
        let said = read.problems[0].to_string();
        let kept = "; this object is not used until that is corrected";
        assert!(said.ends_with(&format!("spec.{expected}{kept}")), "{said}");
    }
}

#[test]
fn an_unknown_field_that_resembles_none_is_reported_with_those_that_exist() {
    let text = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: p, namespace: m}\nspec:\n  cidr: [192.0.2.0/28]\n";
    let problems = said(&read(text));
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(
        problems[0].contains("spec.addresses: is empty"),
        "{problems:?}"
    );
    assert_eq!(
        problems[1],
        "a.yaml:5: IPAddressPool m/p: spec.cidr: there is no such field (valid fields are addresses, autoAssign, avoidBuggyIPs, serviceAllocation), so it is ignored"
    );
}

#[test]
fn a_kind_that_its_group_does_not_have_is_reported_as_the_object_that_is_meant() {
    for (head, expected) in [
        (
            "apiVersion: v1\nkind: Servce",
            "kind: \"Servce\" is not a kind of v1: did you mean Service?",
        ),
        (
            "apiVersion: v1\nkind: service",
            "kind: \"service\" is not a kind of v1: did you mean Service?",
        ),
        (
            "apiVersion: metallb.io/v1beta1\nkind: IPAdressPool",
            "kind: \"IPAdressPool\" is not a kind of metallb.io/v1beta1: did you mean IPAddressPool?",
        ),
        (
            "apiVersion: discovery.k8s.io/v1\nkind: Endpointslice",
            "kind: \"Endpointslice\" is not a kind of discovery.k8s.io/v1: did you mean EndpointSlice?",
        ),
        (
            "apiVersion: networking.k8s.io/v1\nkind: ServiceCidr",
            "kind: \"ServiceCidr\" is not a kind of networking.k8s.io/v1: did you mean ServiceCIDR?",
        ),
        (
            "apiVersion: apps/v1\nkind: Service",
            "apiVersion: Service is a kind of v1, not of \"apps/v1\": change apiVersion",
        ),
        (
            "apiVersion: v1\nkind: L2Advertisement",
            "apiVersion: L2Advertisement is a kind of metallb.io/v1beta1, not of \"v1\": change apiVersion",
        ),
    ] {
        let read = read(&format!(
            "{head}\nmetadata: {{name: web}}\nspec: {{ports: [{{port: 80}}]}}\n"
        ));
        assert_eq!((read.broken.len(), read.unknown), (1, false), "{head}");
        let problems = said(&read);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].ends_with(expected), "{problems:?}");
    }
    for head in [
        "apiVersion: apps/v1\nkind: Deployment",
        "apiVersion: serving.knative.dev/v1\nkind: Service",
        "apiVersion: v1\nkind: Secret",
        "apiVersion: metallb.io/v1beta1\nkind: ServiceL2Status",
        "apiVersion: metallb.io/v1beta1\nkind: MetalLB",
        "apiVersion: networking.k8s.io/v1\nkind: Ingress",
    ] {
        let read = read(&format!("{head}\nmetadata: {{name: web}}\n"));
        assert_eq!((said(&read), read.unknown), (Vec::new(), false), "{head}");
    }
}

#[test]
fn a_version_that_is_no_plain_text_is_quoted() {
    let read = read("{apiVersion: \"metallb.io/v1\\e[2J\", kind: Pools, metadata: {name: a}}");
    assert_eq!(read.problems.len(), 1, "{read:?}");
    let cause = read.problems[0].cause.to_string();
    assert!(!cause.contains(char::is_control), "{cause:?}");
}

#[test]
fn an_annotation_that_means_nothing_is_reported() {
    let service = |annotation: &str| {
        format!(
            "apiVersion: v1\nkind: Service\nmetadata:\n  name: web\n  annotations: {{{annotation}: x, other/thing: z}}\nspec: {{ports: [{{port: 80}}]}}\n"
        )
    };
    for (annotation, near) in [
        (
            "metallb.universe.tf/allow-shared",
            "did you mean metallb.universe.tf/allow-shared-ip?",
        ),
        (
            "metallb.io/loadbalancerips",
            "did you mean metallb.io/loadBalancerIPs?",
        ),
        (
            "metallb.io/adress-pool",
            "did you mean metallb.io/address-pool?",
        ),
        (
            "metallb.io/bgp",
            "valid annotations are metallb.io/address-pool, metallb.io/allow-shared-ip, metallb.io/loadBalancerIPs, metallb.io/ip-allocated-from-pool",
        ),
    ] {
        let expected = format!(
            "a.yaml:5: Service default/web: metadata.annotations[{annotation}]: there is no such annotation ({near}), so it is ignored"
        );
        good(&service(annotation), &[&expected]);
    }
    for (annotation, near) in [
        ("metalb.io/loadBalancerIPs", "metallb.io/loadBalancerIPs"),
        ("MetalLB.io/address-pool", "metallb.io/address-pool"),
        ("ferolb.io/scheduler", "ferrolb.io/scheduler"),
    ] {
        let expected = format!(
            "a.yaml:5: Service default/web: metadata.annotations[{annotation}]: it has no effect: did you mean {near}?"
        );
        good(&service(annotation), &[&expected]);
    }
    let bare = "a.yaml:5: Service default/web: metadata.annotations[address-pool]: it has no effect: did you mean metallb.io/address-pool?";
    good(&service("address-pool"), &[bare]);
    for label in ["metallb.io/loadBalancerIPs", "ferrolb.io/scheduler"] {
        let text = service("team").replace(
            "  annotations",
            &format!("  labels: {{{label}: x}}\n  annotations"),
        );
        let expected = format!(
            "a.yaml:5: Service default/web: metadata.labels[{label}]: a label with this name has no effect: move it to metadata.annotations"
        );
        good(&text, &[&expected]);
    }
    for annotation in ["example.com/pool", "app.kubernetes.io/name", "team"] {
        good(&service(annotation), &[]);
    }
}

#[test]
fn an_annotation_with_a_wrong_domain_is_reported_on_every_kind() {
    let pool = "metallb.io/v1beta1\nkind: IPAddressPool\nspec: {addresses: [192.0.2.0/28]}";
    let service = "v1\nkind: Service\nspec: {type: LoadBalancer, ports: [{port: 80}]}";
    let ranges = "service.beta.kubernetes.io/load-balancer-source-ranges";
    for (kind, annotation, remedy) in [
        (pool, "ferolb.io/quota", "did you mean ferrolb.io/quota?"),
        (
            pool,
            "metallb.io/reserve",
            "did you mean ferrolb.io/reserve?",
        ),
        (
            "v1\nkind: Pod",
            "ferolb.io/weight",
            "did you mean ferrolb.io/weight?",
        ),
        (
            "v1\nkind: Node",
            "ferrolb.oi/drain",
            "did you mean ferrolb.io/drain?",
        ),
        (
            service,
            "metallb.io/scheduler",
            "did you mean ferrolb.io/scheduler?",
        ),
        (service, ranges, "to spec.loadBalancerSourceRanges"),
    ] {
        let said = said(&read(&format!(
            "apiVersion: {kind}\nmetadata: {{name: a, namespace: metallb-system, annotations: {{{annotation}: x}}}}\n"
        )));
        let about: Vec<_> = said.iter().filter(|s| s.contains(annotation)).collect();
        assert!(
            about.len() == 1 && about[0].ends_with(remedy),
            "{annotation}: {said:?}"
        );
    }
}

#[test]
fn leading_zeros_are_read_as_kubernetes_read_them() {
    let text = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {externalIPs: [192.0.002.050], loadBalancerIP: 192.0.2.007, loadBalancerSourceRanges: [010.0.0.0/8], ports: [{port: 80}]}\n";
    let Object::Service(service) = good(text, &[]) else {
        panic!("a Service");
    };
    assert_eq!(
        service.external_ips,
        ["192.0.2.50".parse::<std::net::IpAddr>().unwrap()]
    );
    assert_eq!(service.load_balancer_ip, "192.0.2.7".parse().ok());
    assert_eq!(service.source_ranges, ["10.0.0.0/8".parse().unwrap()]);
}

#[test]
fn one_bad_address_does_not_cost_a_service_the_rest() {
    let text = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec:\n  externalIPs: [192.0.2.5O, 192.0.2.51, 127.0.0.1]\n  loadBalancerSourceRanges: [10.0.0.0/8, office]\n  ports: [{port: 80}]\n";
    let Object::Service(service) = good(
        text,
        &[
            "a.yaml:5: Service default/web: spec.externalIPs[0]: \"192.0.2.5O\" is not an IP address",
            "a.yaml:5: Service default/web: spec.externalIPs[2]: 127.0.0.1 is a loopback address: use one that clients can route to",
            "a.yaml:6: Service default/web: spec.loadBalancerSourceRanges[1]: \"office\" is not a CIDR like 192.0.2.0/24; a family that has no other range rejects all clients until this range is corrected",
        ],
    ) else {
        panic!("a Service");
    };
    assert_eq!(
        service.external_ips,
        ["192.0.2.51".parse::<std::net::IpAddr>().unwrap()]
    );
    let ranges = ["10.0.0.0/8", "::/128"].map(|net| net.parse().unwrap());
    assert_eq!(service.source_ranges, ranges);
}

#[test]
fn every_bad_value_of_a_service_is_reported_at_once() {
    let text = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec:\n  externalTrafficPolicy: local\n  internalTrafficPolicy: cluster\n  \
                sessionAffinity: Client\n  externalIPs: [here]\n  ports: [{port: 80}]\n";
    let fields = |text: &str| -> BTreeSet<String> {
        let problems = read(text).problems.into_iter();
        problems.map(|problem| problem.field).collect()
    };
    let mut expected = BTreeSet::from(
        [
            "spec.externalTrafficPolicy",
            "spec.internalTrafficPolicy",
            "spec.sessionAffinity",
            "spec.externalIPs[0]",
        ]
        .map(str::to_owned),
    );
    assert_eq!(fields(text), expected);
    // Also if the Service cannot be used.
    expected.extend(["spec.type", "spec.ports[0].port"].map(str::to_owned));
    let unusable = text.replace("{port: 80}]", "{port: 0}]\n  type: Balancer");
    assert_eq!(fields(&unusable), expected);
    expected.insert("spec.loadBalancerClas".to_owned());
    assert_eq!(
        fields(&format!("{unusable}  loadBalancerClas: a/b\n")),
        expected
    );
}

#[test]
fn one_bad_address_does_not_cost_a_node_the_rest() {
    let text = "apiVersion: v1\nkind: Node\nmetadata: {name: n1}\nspec: {unschedulable: true, podCIDRs: [10.244.1.0/24, x]}\nstatus:\n  addresses:\n  - {type: ExternalIP, address: n1.example}\n  - {type: InternalIP, address: 10.0.0.1}\n";
    let Object::Node(node) = good(
        text,
        &[
            "a.yaml:4: Node n1: spec.podCIDRs[1]: \"x\" is not a CIDR like 192.0.2.0/24",
            "a.yaml:7: Node n1: status.addresses[0].address: \"n1.example\" is not an IP address",
        ],
    ) else {
        panic!("a Node");
    };
    assert_eq!((node.internal_ips.len(), node.external_ips.len()), (1, 0));
    assert!(node.draining && node.pod_cidrs.len() == 1);
}

#[test]
fn an_annotation_of_ferrolb_that_a_kind_does_not_have_or_that_cannot_be_read_is_reported() {
    for (head, annotation, expected) in [
        (
            "v1\nkind: Node",
            "dran: 'true'",
            "dran]: this kind has no such annotation (valid annotations are ferrolb.io/drain, ferrolb.io/rebalance), so it is ignored",
        ),
        (
            "v1\nkind: Node",
            "drain: 'yes'",
            "drain]: \"yes\" is neither true nor false, so it does not drain the node",
        ),
        (
            "v1\nkind: Node",
            "rebalance: soon",
            "rebalance]: \"soon\" is not a time like 2026-11-26T01:02:03Z, so it is ignored",
        ),
        (
            "v1\nkind: Namespace",
            "quota: '5'",
            "quota]: this kind has no such annotation (it supports no ferrolb annotations), so it is ignored",
        ),
        (
            "metallb.io/v1beta1\nkind: L2Advertisement",
            "drain: 'true'",
            "drain]: this kind has no such annotation (it supports no ferrolb annotations), so it is ignored",
        ),
    ] {
        let text = format!(
            "apiVersion: {head}\nmetadata:\n  name: x\n  annotations: {{ferrolb.io/{annotation}}}\n"
        );
        let problems = said(&read(&text));
        assert_eq!(problems.len(), 1, "{problems:?}");
        let expected = format!("metadata.annotations[ferrolb.io/{expected}");
        assert!(problems[0].ends_with(&expected), "{problems:?}");
    }
    for (value, expected) in [("true", true), ("false", false), ("", false)] {
        let text = format!(
            "apiVersion: v1\nkind: Node\nmetadata: {{name: x, labels: {{drain: 'true'}}, annotations: {{ferrolb.io/drain: '{value}'}}}}\n"
        );
        let Object::Node(node) = good(&text, &[]) else {
            panic!("a Node");
        };
        assert_eq!(node.draining, expected, "{value}");
        assert_eq!(node.is_drained(), expected, "{value}");
    }
}

#[test]
fn a_list_whose_objects_are_not_found_may_hold_any_object_and_is_reported() {
    for (text, expected) in [
        (
            "kind: List\nitem: []\n",
            "a.yaml:3: List: item: there is no such field (did you mean items?)",
        ),
        (
            "kind: ServiceList\nobjects: []\n",
            "a.yaml:3: ServiceList: objects: there is no such field (valid fields are apiVersion, kind, metadata, items)",
        ),
        (
            "kind: List\n",
            "a.yaml:1: List: items: is missing: write the objects of the list there",
        ),
        (
            "kind: List\nitems: {kind: Service}\n",
            "a.yaml:3: List: items: this map is not a list: put `- ` before each item",
        ),
    ] {
        let read = read(&format!("apiVersion: v1\n{text}"));
        assert_eq!((said(&read), read.unknown), (vec![expected.into()], true));
    }
    for text in [
        "apiVersion: v1\nkind: List\nitems: []\n",
        "apiVersion: v1\nkind: EventList\n",
        "apiVersion: example.com/v1\nkind: AllowList\n",
    ] {
        assert_eq!(read(text), Read::default(), "{text}");
    }
    let deep = "{apiVersion: v1, kind: List, items: [".repeat(4) + &"]}".repeat(4);
    let said = said(&read(&deep));
    assert!(said[0].contains("deep in other lists"), "{said:?}");
}

#[test]
fn a_service_whose_source_ranges_are_all_bad_lets_nobody_in() {
    let text = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {loadBalancerSourceRanges: [office], ports: [{port: 80}]}\n";
    let read = read(text);
    let Object::Service(service) = &read.objects[0].object else {
        panic!("a Service");
    };
    let nobody = ["0.0.0.0/32", "::/128"].map(|net| net.parse().unwrap());
    assert_eq!(service.source_ranges, nobody);
    let problems = said(&read);
    assert!(
        problems[0].ends_with(
            "; a family that has no other range rejects all clients until this range is corrected"
        ),
        "{problems:?}"
    );
}

#[test]
fn a_bad_source_range_never_opens_a_family() {
    // Without a range of its own, a family would have no limit.
    for (ranges, closed) in [
        ("10.0.0.0/8, '2001:db8::/x'", "::/128"),
        ("'2001:db8::/32', 10.0.0.300/24", "0.0.0.0/32"),
    ] {
        let read = read(&format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: web}}\nspec: {{loadBalancerSourceRanges: [{ranges}], ports: [{{port: 80}}]}}\n"
        ));
        let Object::Service(service) = &read.objects[0].object else {
            panic!("a Service");
        };
        let closed = closed.parse().unwrap();
        assert!(service.source_ranges.contains(&closed), "{service:?}");
        assert_eq!(service.source_ranges.len(), 2);
    }
}

#[test]
fn any_text_names_a_pool_of_the_old_configmap() {
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config, namespace: metallb-system}\ndata:\n  config: |\n    address-pools:\n    - {name: Main_LAN, protocol: layer2, addresses: [192.0.2.0/28]}\n    - {name: \"guest net\", protocol: layer2, addresses: [192.0.2.16/28]}\n";
    let Object::LegacyConfig(config) = good(text, &[]) else {
        panic!("a ConfigMap");
    };
    let names: Vec<&str> = config.pools.iter().map(|p| p.key.name()).collect();
    assert_eq!(names, ["Main_LAN", "guest net"]);
}

#[test]
fn a_configuration_in_another_configmap_is_reported() {
    for (name, namespace, key) in [
        ("metallb-config", "metallb-system", "config"),
        ("config", "kube-metallb", "config"),
        ("config", "metallb-system", "config.yaml"),
    ] {
        let inline = read(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: {namespace}}}\ndata: {{{key}: 'address-pools: [{{name: a}}]'}}\n"
        ));
        assert_eq!(inline.problems.len(), 1, "{inline:?}");
        let read = read(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: {namespace}}}\ndata:\n  {key}: |\n    address-pools:\n    - {{name: a}}\n"
        ));
        assert_eq!(
            said(&read),
            [format!(
                "a.yaml:6: ConfigMap {namespace}/{name}: data.{key}: holds address-pools, but is not read: the configuration is read from the ConfigMap metallb-system/config, key config, so move it there"
            )]
        );
    }
}

#[test]
fn a_configuration_of_kube_proxy_in_another_configmap_is_reported() {
    for (name, key) in [
        ("kube-proxy-config", "config.conf"),
        ("kube-proxy", "config"),
    ] {
        let read = read(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: kube-system}}\ndata:\n  {key}: |\n    apiVersion: kubeproxy.config.k8s.io/v1alpha1\n    kind: KubeProxyConfiguration\n"
        ));
        let said = said(&read);
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(
            said[0].contains("holds a KubeProxyConfiguration, but is not read"),
            "{said:?}"
        );
    }
}

#[test]
fn a_traffic_distribution_that_does_not_exist_is_reported_and_costs_nothing_else() {
    use ferrolb_api::view::service::Distribution;
    let say = "a.yaml:6: Service default/a: spec.trafficDistribution: \"Near\" is unknown: use PreferSameZone or PreferSameNode, so traffic goes to any endpoint";
    for (word, expected, problems) in [
        ("PreferClose", Distribution::SameZone, &[][..]),
        ("PreferSameZone", Distribution::SameZone, &[]),
        ("PreferSameNode", Distribution::SameNode, &[]),
        ("Near", Distribution::Anywhere, &[say]),
    ] {
        let text = format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: a}}\nspec:\n  ports: [{{port: 80}}]\n  trafficDistribution: {word}\n"
        );
        let Object::Service(service) = good(&text, problems) else {
            panic!("a Service");
        };
        assert_eq!(service.distribution, expected, "{word}");
    }
}

#[test]
fn a_setting_of_kube_proxy_that_is_not_followed_is_reported() {
    let proxy =
        "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\n";
    for setting in [
        "bindAddress: 192.0.2.9",
        "ipvs: {strictARP: false}",
        "detectLocal: {bridgeInterface: cni0}",
        "detectLocal: {interfaceNamePrefix: veth}",
        "bindAddressHardFail: true",
        "clientConnection: {burst: 100}",
        "clientConnection: {qps: 50.5}",
        "configSyncPeriod: 1m",
        "enableProfiling: true",
        "featureGates: {TopologyAwareHints: false}",
        "iptables: {masqueradeBit: 15}",
        "iptables: {minSyncPeriod: 1m}",
        "iptables: {syncPeriod: 1h}",
        "ipvs: {minSyncPeriod: 30s}",
        "ipvs: {syncPeriod: 10s}",
        "logging: {format: json}",
        "logging: {verbosity: 4}",
        "nftables: {masqueradeAll: true}",
        "oomScoreAdj: -500",
        "portRange: 30000-32000",
    ] {
        let read = read(&format!("{proxy}{setting}\n"));
        let problems = said(&read);
        assert_eq!(problems.len(), 1, "{setting}: {problems:?}");
        assert!(
            problems[0].contains("is ignored"),
            "{setting}: {problems:?}"
        );
        assert!(
            problems[0].starts_with("a.yaml:4: KubeProxyConfiguration: "),
            "{setting}: {problems:?}"
        );
    }
    // What kubeadm writes asks for nothing else than what is done.
    let usual = "bindAddress: 0.0.0.0\nbindAddressHardFail: false\nclusterCIDR: 10.244.0.0/16\ndetectLocalMode: ''\ndetectLocal: {bridgeInterface: '', interfaceNamePrefix: ''}\nhealthzBindAddress: ''\nmetricsBindAddress: ''\nnodePortAddresses: null\nconntrack: {tcpBeLiberal: false, udpTimeout: 0s, udpStreamTimeout: 0s}\nnftables: {masqueradeAll: false}\nshowHiddenMetricsForVersion: ''\nwindowsRunAsService: false\n";
    good(&format!("{proxy}{usual}"), &[]);
    // Nor do kube-proxy's defaults, nor the file of a user.
    let defaults = "clientConnection: {burst: 10, contentType: application/vnd.kubernetes.protobuf, qps: 5}\nconfigSyncPeriod: 15m0s\nfeatureGates: {}\niptables: {localhostNodePorts: true, masqueradeBit: 14, minSyncPeriod: 1s, syncPeriod: 30s}\nipvs: {minSyncPeriod: 0s, syncPeriod: 0m30s}\nlogging: {flushFrequency: 5s, format: text, options: {json: {infoBufferSize: '0'}}, verbosity: 0}\noomScoreAdj: -999\nportRange: ''\n";
    good(&format!("{proxy}{defaults}"), &[]);
    let user = include_str!("../../../../deploy/examples/kube-proxy-config.yaml");
    good(user, &[]);
}

#[test]
fn a_configuration_that_cannot_be_read_says_what_is_in_force_instead() {
    let text = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\nipvs: {excludeCIDRs: [office]}\n";
    assert_eq!(
        read(text).problems[0].to_string(),
        "a.yaml:4: KubeProxyConfiguration: ipvs.excludeCIDRs[0]: \"office\" is not a CIDR like 192.0.2.0/24; the rest of it is used"
    );
}

#[test]
fn a_bad_setting_costs_a_configuration_nothing_else_and_opens_no_node_port() {
    let text = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\nclusterCIDR: 10.244.0.0/16,x\nnodePortAddresses: [192.0.2.0]\n\
                ipvs: {scheduler: wlcc, excludeCIDRs: [office, 203.0.113.0/24], tcpTimeout: 5m, udpTimeout: 5}\nconntrack: {min: -1, maxPerCore: 7}\n";
    let read = read(&text.replace("udpTimeout: 5}", "udpTimeout: '5'}"));
    let message = read.problems[0].to_string();
    assert!(
        message.contains("nor one of `primary`, `localhost` and `all`"),
        "{message}"
    );
    let fields = read.problems.iter().map(|p| p.field.as_str());
    assert_eq!(
        fields.collect::<Vec<_>>(),
        [
            "nodePortAddresses[0]",
            "clusterCIDR",
            "ipvs.scheduler",
            "ipvs.excludeCIDRs[0]",
            "ipvs.udpTimeout",
            "conntrack.min"
        ]
    );
    let Object::ProxyConfig(config) = &read.objects[0].object else {
        panic!("a KubeProxyConfiguration");
    };
    assert!(read.objects[0].partial);
    assert_eq!(
        config.node_port_addresses,
        NodePortAddresses::Ranges(vec![])
    );
    let ranges = [&config.cluster_cidrs, &config.exclude_cidrs].map(|all| format!("{all:?}"));
    assert_eq!(ranges, ["[10.244.0.0/16]", "[203.0.113.0/24]"]);
    assert_eq!(config.ipvs_timeouts[0].as_secs(), 300);
    assert_eq!(config.conntrack.max_per_core, 7);
}

#[test]
fn a_separator_at_the_end_of_a_text_in_a_configmap_costs_nothing() {
    let map = |text: &str| {
        let lines: String = text.lines().map(|l| format!("    {l}\n")).collect();
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: config, namespace: metallb-system}}\ndata:\n  config: |\n{lines}"
        )
    };
    let pools = "address-pools: [{name: p, protocol: layer2, addresses: [192.0.2.0/28]}]\n";
    good(&map(&format!("{pools}---\n")), &[]);
    let two = said(&read(&map(&format!("{pools}---\na: b\n"))));
    assert!(two[0].contains("a second document begins"), "{two:?}");
}

#[test]
fn kubeadms_config_map_holds_a_kube_proxy_configuration() {
    let map = |inner: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: kube-proxy, namespace: kube-system, labels: {{app: kube-proxy}}}}\ndata:\n  \
             config.conf: |-\n    apiVersion: kubeproxy.config.k8s.io/v1alpha1\n    kind: KubeProxyConfiguration\n    mode: ipvs\n    {inner}\n  \
             kubeconfig.conf: |-\n    apiVersion: v1\n    kind: Config\n"
        )
    };
    let good = read(&map("clusterCIDR: 10.244.0.0/16"));
    assert_eq!(said(&good), Vec::<String>::new());
    let Object::ProxyConfig(config) = &good.objects[0].object else {
        panic!("{good:?}");
    };
    assert_eq!(config.cluster_cidrs, ["10.244.0.0/16".parse().unwrap()]);
    let misspelt = said(&read(&map("clusterCidr: 10.244.0.0/16")));
    assert_eq!(misspelt.len(), 1, "{misspelt:?}");
    assert!(misspelt[0].contains("clusterCIDR"), "{misspelt:?}");
    // What cannot be read leaves the configuration before in force.
    for (inner, part, instead) in [
        (
            "clusterCIDR: [",
            "line 4 of the text",
            "the defaults are used",
        ),
        (
            "ipvs: {excludeCIDRs: [office]}",
            "is not a CIDR",
            "the rest of it is used",
        ),
    ] {
        let bad = read(&map(inner));
        let broken = [(Kind::ProxyConfig, ObjectKey::new("", "kube-proxy"))];
        assert!(bad.broken == broken || bad.objects[0].partial, "{inner}");
        let problem = bad.problems[0].to_string();
        assert!(problem.contains(part), "{problem}");
        assert!(problem.ends_with(instead), "{problem}");
    }
    // Another ConfigMap is no configuration.
    let other = map("mode: ipvs").replace("name: kube-proxy,", "name: other,");
    assert!(read(&other).objects.is_empty());
}

#[test]
fn a_kind_of_metallb_under_another_group_is_reported() {
    for group in ["metalb.io", "metallb.universe.tf"] {
        for kind in ["IPAddressPool", "L2Advertisement"] {
            let read = read(&format!(
                "apiVersion: {group}/v1beta1\nkind: {kind}\nmetadata: {{name: a, namespace: m}}\n"
            ));
            let said = said(&read);
            assert_eq!(said.len(), 1, "{said:?}");
            assert!(
                said[0].contains("is a kind of metallb.io/v1beta1"),
                "{said:?}"
            );
        }
    }
    // Both words are misspelt.
    let both = "apiVersion: metalb.io/v1beta1\nkind: L2Advertisment\nmetadata: {name: a}\n";
    assert_eq!(
        said(&read(both)),
        [
            "a.yaml:1: L2Advertisement metallb-system/a: apiVersion: \"metalb.io\" is not a group: did you mean metallb.io?"
        ]
    );
    let knative = "apiVersion: serving.knative.dev/v1\nkind: Service\nmetadata: {name: a}\n";
    assert_eq!(said(&read(knative)), Vec::<String>::new());
}

#[test]
fn an_annotation_that_cannot_have_an_effect_is_reported() {
    let service = |annotations: &str| {
        let text = format!(
            "apiVersion: v1\nkind: Service\nmetadata:\n  name: web\n  annotations: {{{annotations}}}\nspec: {{type: LoadBalancer, ports: [{{port: 80}}]}}\n"
        );
        said(&read(&text))
    };
    for domain in ["metallb", "metallb.universe.io"] {
        let said = service(&format!("{domain}/address-pool: lan"));
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(
            said[0].contains("did you mean metallb.io/address-pool?"),
            "{said:?}"
        );
    }
    let both = |pool: &str| {
        service(&format!(
            "metallb.io/address-pool: prod, metallb.universe.tf/address-pool: {pool}"
        ))
    };
    assert_eq!(both("prod"), Vec::<String>::new());
    assert!(both("lan")[0].contains("because metallb.io/address-pool is also set"));
}

#[test]
fn an_object_of_a_version_that_is_not_read_keeps_its_identity() {
    let pool = read(
        "apiVersion: metallb.io/v1beta2\nkind: IPAddressPool\nmetadata: {name: p, namespace: m}\nspec: {addresses: [192.0.2.0/28]}\n",
    );
    let key = ObjectKey::new("m", "p");
    assert_eq!(pool.broken, [(Kind::IpAddressPool, key.clone())]);
    let subject = pool.problems[0].subject.object();
    assert_eq!(subject, Some((Kind::IpAddressPool, &key)));
}

#[test]
fn a_value_of_the_wrong_type_is_called_what_it_is() {
    for (spec, end) in [
        (
            "ports: [{port: '80'}]",
            "spec.ports[0].port: \"80\" is not a number: write it without quotes; until then it counts as 80",
        ),
        (
            "ports: [{port: 80.5}]",
            "spec.ports[0].port: 80.5 is not a whole number",
        ),
        (
            "ports: {port: 80}",
            "spec.ports: this map is not a list: put `- ` before each item",
        ),
        (
            "externalIPs: 192.0.2.1, ports: [{port: 80}]",
            "spec.externalIPs: \"192.0.2.1\" is not a list: put `- ` before each item; until then it counts as [\"192.0.2.1\"]",
        ),
        (
            "selector: [web], ports: [{port: 80}]",
            "spec.selector: this list is not a map: write `name: value` on lines of their own",
        ),
        (
            "publishNotReadyAddresses: 'yes', ports: [{port: 80}]",
            "spec.publishNotReadyAddresses: \"yes\" is not true or false",
        ),
        (
            "selector: {version: 2}, ports: [{port: 80}]",
            "spec.selector.version: 2 is not a string: put it in quotes; until then it counts as \"2\"",
        ),
    ] {
        let text =
            format!("apiVersion: v1\nkind: Service\nmetadata: {{name: web}}\nspec: {{{spec}}}\n");
        let problems = said(&read(&text));
        assert!(
            problems[0].ends_with(end),
            "{problems:?} must end with {end}"
        );
    }
}

#[test]
fn a_value_that_an_api_server_refuses_is_reported_even_if_nothing_reads_it() {
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\n";
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\n";
    let node = "apiVersion: v1\nkind: Node\nmetadata: {name: n1}\n";
    let slice = "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {name: a, labels: {kubernetes.io/service-name: web}}\naddressType: IPv4\n";
    let ports = "spec: {ports: [{port: 80}]";
    for (text, expected) in [
        (
            format!("{service}{ports}, allocateLoadBalancerNodePorts: 'false'}}"),
            "spec.allocateLoadBalancerNodePorts: \"false\" is not true or false: write one of these without quotes; until then it is ignored",
        ),
        (
            format!("{service}spec: {{type: NodePort, ports: [{{port: 80, nodePort: 22}}]}}"),
            "spec.ports[0].nodePort: 22 may belong to the nodes themselves, so it is not opened: use 30000 to 32767",
        ),
        (
            format!(
                "{service}{ports}}}\nstatus: {{loadBalancer: {{ingress: [{{ip: 192.0.2.1, ipMode: Vip}}]}}}}"
            ),
            "status.loadBalancer.ingress[0].ipMode: \"Vip\" is unknown: did you mean VIP? Until then it is ignored",
        ),
        (
            format!("{pod}status: {{phase: Runing}}"),
            "status.phase: \"Runing\" is unknown: did you mean Running? Until then it counts as Unknown",
        ),
        (
            format!(
                "{pod}spec: {{containers: [{{name: a, ports: [{{containerPort: 80, hostPort: 70000}}]}}]}}"
            ),
            "spec.containers[0].ports[0].hostPort: 70000 is not a port: use 1 to 65535; until then it is ignored",
        ),
        (
            format!("{pod}status: {{phase: Gone}}"),
            "status.phase: \"Gone\" is not one of Pending, Running, Succeeded, Failed, Unknown: correct it; until then it counts as Unknown",
        ),
        (
            format!("{pod}status: {{conditions: [{{type: ready, status: 'False'}}]}}"),
            "status.conditions[0].type: \"ready\" is unknown: use Ready, which it counts as until then",
        ),
        (
            format!("{node}status: {{conditions: [{{type: redy, status: 'False'}}]}}"),
            "status.conditions[0].type: \"redy\" is unknown: use Ready, which it counts as until then",
        ),
        (
            format!("{node}status: {{addresses: [{{type: InternalIp, address: 10.0.0.1}}]}}"),
            "status.addresses[0].type: \"InternalIp\" is unknown: did you mean InternalIP? Until then it is ignored",
        ),
        (
            format!("{service}{ports}, clusterIP: 10.96.0.1, clusterIPs: [10.96.0.2]}}"),
            "spec.clusterIP: \"10.96.0.1\" is not the first address in spec.clusterIPs, so \"10.96.0.2\" is used: write the same one in both",
        ),
        (
            format!("{service}{ports}, type: LoadBalancer, healthCheckNodePort: 30001}}"),
            "spec.healthCheckNodePort: 30001 is not opened, because only a LoadBalancer with externalTrafficPolicy Local has health checks: make it one, or remove this field",
        ),
        (
            format!("{service}{ports}, externalTrafficPolicy: Local}}"),
            "spec.externalTrafficPolicy: Local has no effect, because nothing outside the cluster reaches this Service: set spec.type, or remove this field",
        ),
        (
            format!("{service}spec: {{ports: [{{port: 80, nodePort: 30080}}]}}"),
            "spec.ports[0].nodePort: 30080 is not opened, because the type of this Service has no node ports: set spec.type to NodePort, or remove this field",
        ),
        (
            format!("{service}spec: {{ports: [{{port: 80, appProtocol: 7}}]}}"),
            "spec.ports[0].appProtocol: 7 is not a string: put it in quotes; until then it is ignored",
        ),
        (
            format!("{slice}ports: [{{port: 0}}]"),
            "ports[0].port: 0 is not a port, so it leads to no endpoint: use 1 to 65535",
        ),
        (
            format!("{node}status: {{conditions: [{{type: Ready, status: 'true'}}]}}"),
            "status.conditions[0].status: \"true\" is unknown: did you mean True? Until then it counts as Unknown",
        ),
    ] {
        let read = read(&text);
        assert_eq!(read.objects.len(), 1, "{text}");
        let problems = said(&read);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].ends_with(expected), "{problems:?}");
    }
}

#[test]
fn a_pod_that_is_not_ready_is_not_taken_for_ready_because_of_a_misspelt_condition() {
    for (conditions, expected) in [
        ("{type: ready, status: 'False'}", false),
        ("{type: ready, status: 'True'}", true),
        (
            "{type: ready, status: 'False'}, {type: Ready, status: 'True'}",
            true,
        ),
        ("{type: example.com/ready, status: 'False'}", true),
    ] {
        let text = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\nstatus: {{conditions: [{conditions}]}}\n"
        );
        let Object::Pod(pod) = &read(&text).objects[0].object else {
            panic!("a Pod");
        };
        assert_eq!(pod.ready, expected, "{conditions}");
    }
}

#[test]
fn a_value_whose_type_alone_is_wrong_costs_nothing() {
    let text = "apiVersion: v1\nkind: Service\nmetadata:\n  name: web\n  labels: {v: 1.0}\n  \
                annotations: {metallb.io/allow-shared-ip: true}\nspec:\n  type: LoadBalancer\n  externalIPs: 192.0.2.4\n  \
                loadBalancerSourceRanges: 10.0.0.0/8\n  ports: [{port: 80, nodePort: '30080'}]\n";
    let read = read(text);
    let [Object::Service(service)] =
        &read.objects.iter().map(|o| &o.object).collect::<Vec<_>>()[..]
    else {
        panic!("{read:?}");
    };
    assert_eq!(service.labels.get("v").unwrap(), "1.0");
    assert_eq!(service.annotations().sharing_key.as_deref(), Some("true"));
    assert_eq!(
        service.external_ips,
        ["192.0.2.4".parse::<IpAddr>().unwrap()]
    );
    assert_eq!(service.source_ranges, ["10.0.0.0/8".parse().unwrap()]);
    assert_eq!(service.ports[0].node_port, Some(30080));
    let problems = said(&read);
    assert_eq!(problems.len(), 5, "{problems:#?}");
    assert!(
        problems
            .iter()
            .all(|p| p.contains("until then it counts as"))
    );
}

#[test]
fn an_address_that_leads_to_the_node_itself_or_to_nobody_is_no_endpoint() {
    let text = "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {name: s, labels: {kubernetes.io/service-name: web}}\naddressType: IPv4\nendpoints:\n- addresses: [127.0.0.1]\n- addresses: [10.0.0.1]\n- addresses: [169.254.169.254]\n- addresses: [0.0.0.0]\nports: [{port: 22}]\n";
    let read = read(text);
    let Object::EndpointSlice(slice) = &read.objects[0].object else {
        panic!("an EndpointSlice");
    };
    let addresses: Vec<String> = slice
        .endpoints
        .iter()
        .map(|e| e.address.to_string())
        .collect();
    assert_eq!(addresses, ["10.0.0.1"]);
    let problems = said(&read);
    assert!(
        problems[0].contains("endpoints[0].addresses[0]: 127.0.0.1 is a loopback address"),
        "{problems:?}"
    );
}

#[test]
fn a_pool_keeps_addresses_for_services_and_each_bad_entry_is_named() {
    let pool = |annotation: &str| {
        format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata:\n  name: p\n  namespace: m\n  annotations:\n    {annotation}\nspec: {{addresses: [192.0.2.8/29]}}\n"
        )
    };
    let place = "a.yaml:7: IPAddressPool m/p: metadata.annotations[ferrolb.io/reserve]:";
    let wrong = [
        "\"192.0.2.9\" cannot be used: write an address and a Service, as in 192.0.2.10=shop/web",
        "\"192.0.2.90=shop/api\" cannot be used: the pool does not contain 192.0.2.90",
        "\"192.0.2.11=shop/web\" cannot be used: 192.0.2.10 is reserved for shop/web already",
    ];
    let wrong = wrong.map(|text| format!("{place} {text}"));
    let text = pool(
        "ferrolb.io/reserve: 192.0.2.10=shop/web, 192.0.2.9, 192.0.2.90=shop/api, 192.0.2.11=shop/web, 192.0.2.010=shop/dns",
    );
    let Object::IpAddressPool(read) = good(&text, &wrong.each_ref().map(String::as_str)) else {
        panic!("a pool");
    };
    let services = ["dns", "web"].map(|name| ferrolb_api::ObjectKey::new("shop", name));
    let ip = std::net::IpAddr::from([192, 0, 2, 10]);
    assert_eq!(read.reserved, services.map(|service| (ip, service)));
    let unknown = "a.yaml:7: IPAddressPool m/p: metadata.annotations[ferrolb.io/reserved]: this kind has no such annotation (valid annotations are ferrolb.io/reserve, ferrolb.io/quota, ferrolb.io/reuse-delay, ferrolb.io/share-across-namespaces, ferrolb.io/forwarding), so it is ignored";
    good(&pool("ferrolb.io/reserved: x"), &[unknown]);
}

#[test]
fn a_pool_limits_how_many_addresses_a_namespace_gets() {
    let text = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata:\n  name: p\n  namespace: m\n  annotations:\n    ferrolb.io/quota: 'team-a=5, *=2, Team=1, team-a=7, b=-1'\nspec: {addresses: [192.0.2.8/29]}\n";
    let place = "a.yaml:7: IPAddressPool m/p: metadata.annotations[ferrolb.io/quota]:";
    let wrong = [
        "\"Team=1\" cannot be used: write a namespace and a number, as in team-a=5",
        "\"team-a=7\" cannot be used: team-a has a quota already",
        "\"b=-1\" cannot be used: write a namespace and a number, as in team-a=5",
    ];
    let wrong = wrong.map(|text| format!("{place} {text}"));
    let Object::IpAddressPool(read) = good(text, &wrong.each_ref().map(String::as_str)) else {
        panic!("a pool");
    };
    assert_eq!(
        (read.quota("team-a"), read.quota("other")),
        (Some(0), Some(0)),
        "a mistake opens no fence"
    );
    let right = text.replace(", Team=1, team-a=7, b=-1", "");
    let Object::IpAddressPool(read) = good(&right, &[]) else {
        panic!("a pool");
    };
    assert_eq!(
        ["team-a", "other"].map(|name| read.quota(name)),
        [Some(5), Some(2)]
    );
}

#[test]
fn a_reuse_delay_is_a_time_of_at_most_thirty_days() {
    let mistake = |text| {
        format!(
            "a.yaml:3: IPAddressPool m/p: metadata.annotations[ferrolb.io/reuse-delay]: \"{text}\" cannot be used: write a time like 30s or 1h30m, at most 720h"
        )
    };
    for (text, seconds) in [("1h30m", 5400), ("2d", 0), ("721h", 0), ("-1s", 0)] {
        let pool = format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: p, namespace: m, annotations: {{ferrolb.io/reuse-delay: {text}}}}}\nspec: {{addresses: [192.0.2.8/29]}}\n"
        );
        let mistake = mistake(text);
        let expected = Vec::from_iter((seconds == 0).then_some(&*mistake));
        let Object::IpAddressPool(read) = good(&pool, &expected) else {
            panic!("a pool");
        };
        assert_eq!(read.reuse_delay.as_secs(), seconds, "{text}");
    }
}

#[test]
fn whether_namespaces_share_is_true_or_false_and_a_slip_opens_nothing() {
    let pool = |text: &str| {
        format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata:\n  name: p\n  namespace: m\n  annotations: {{ferrolb.io/share-across-namespaces: {text}}}\nspec: {{addresses: [192.0.2.0/28]}}\n"
        )
    };
    let mistake = "a.yaml:6: IPAddressPool m/p: metadata.annotations[ferrolb.io/share-across-namespaces]: \"no\" is neither true nor false, so Services in different namespaces cannot share an IP";
    for (text, expected, fenced) in [
        ("'true'", &[][..], false),
        ("'false'", &[], true),
        ("'no'", &[mistake], true),
    ] {
        let Object::IpAddressPool(read) = good(&pool(text), expected) else {
            panic!("a pool");
        };
        assert_eq!(read.fenced, fenced, "{text}");
    }
}

#[test]
fn labels_taints_and_settings_without_effect_are_reported() {
    let node = |label: &str, taint: &str| {
        format!(
            "apiVersion: v1\nkind: Node\nmetadata:\n  name: n1\n  labels:\n    {label}: ''\nspec: {{taints: [{{key: {taint}}}]}}\n"
        )
    };
    good(
        &node(
            "node.kubernetes.io/exclude-from-external-loadbalancers",
            "node.kubernetes.io/out-of-servic",
        ),
        &[
            "a.yaml:6: Node n1: metadata.labels[node.kubernetes.io/exclude-from-external-loadbalancers]: it has no effect: did you mean node.kubernetes.io/exclude-from-external-load-balancers?",
            "a.yaml:7: Node n1: spec.taints[node.kubernetes.io/out-of-servic]: it has no effect: did you mean node.kubernetes.io/out-of-service?",
        ],
    );
    let exact = "node.kubernetes.io/exclude-from-external-load-balancers";
    good(&node(exact, "node.kubernetes.io/unreachable"), &[]);
    good(
        "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 80}], sessionAffinityConfig: {clientIP: {timeoutSeconds: 5}}}\n",
        &[
            "a.yaml:4: Service default/web: spec.sessionAffinityConfig: it has no effect without sessionAffinity: ClientIP",
        ],
    );
    good(
        "apiVersion: v1\nkind: Service\nmetadata: {name: web, labels: {service.kubernetes.io/headles: ''}}\nspec: {ports: [{port: 80}]}\n",
        &[
            "a.yaml:3: Service default/web: metadata.labels[service.kubernetes.io/headles]: it has no effect: did you mean service.kubernetes.io/headless?",
        ],
    );
}
