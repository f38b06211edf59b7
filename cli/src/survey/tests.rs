#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};

use super::kube_proxy::KubeProxyConfig;
use super::workload::{INHERIT_VARIABLE, Program, Workload};
use super::*;
use crate::steps::Mark;

#[test]
fn a_program_is_known_by_its_image_in_any_registry() {
    for (image, expected) in [
        (
            "registry.example/kube-proxy:v1.36.3",
            Some(Program::KubeProxy),
        ),
        (
            "registry.example:5000/kube-proxy-amd64@sha256:00",
            Some(Program::KubeProxy),
        ),
        (
            "registry.example/metallb/speaker:v0.16.2",
            Some(Program::MetalLbSpeaker),
        ),
        (
            "vendor/metallb-controller:0.14",
            Some(Program::MetalLbController),
        ),
        ("rancher/klipper-lb:v0.4.9", Some(Program::ServiceLb)),
        ("registry.example/ingress-nginx/controller:v1.12.0", None),
        ("speaker", None),
    ] {
        let container = json!({"image": image, "args": ["controller"]});
        assert_eq!(Program::of(&container, false), expected, "{image}");
    }
    for (args, expected) in [
        (json!(["node"]), Program::Node),
        (json!(["node", "--proxy=nftables"]), Program::Node),
        (json!(["node", "--proxy=none"]), Program::Announcer),
        (json!(["node", "--proxy", "none"]), Program::Announcer),
        (json!(["controller"]), Program::Controller),
    ] {
        assert_eq!(
            Program::of(&json!({"image": "any", "args": args}), true),
            Some(expected)
        );
    }
}

#[test]
fn kube_proxy_is_a_fault_if_ferrolb_replaces_it_or_if_it_answers_arp() {
    for (is_proxy, pods, is_ipvs, strict_arp, is_fault) in [
        (true, 3, true, true, true),
        (true, 0, true, false, false),
        (false, 3, true, false, true),
        (false, 3, true, true, false),
        (false, 3, false, false, false),
        (false, 0, true, false, false),
    ] {
        let mut kube_proxy = daemons("kube-system", &json!({"image": "kube-proxy"}));
        kube_proxy.pods = pods;
        // Agents without --coexist do not wait for it.
        let agents = daemons("any", &json!({"image": "any", "args": ["node"]}));
        let survey = Survey {
            workloads: vec![kube_proxy, agents],
            kube_proxy: Some(config(&format!(
                "mode: {}, ipvs: {{strictARP: {strict_arp}}}",
                if is_ipvs { "ipvs" } else { "iptables" }
            ))),
            ..Survey::default()
        };
        let steps = judge::before_install(&survey, is_proxy, None);
        assert_eq!(
            steps.iter().any(|step| step.mark == Mark::Fault),
            is_fault,
            "{steps:?}"
        );
    }
}

fn config(fields: &str) -> KubeProxyConfig {
    kube_proxy::read(&format!(
        "{{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, {fields}}}"
    ))
}

fn object(value: Value) -> DynamicObject {
    serde_json::from_value(value).unwrap()
}

fn daemons(namespace: &str, container: &Value) -> Workload {
    let labels = json!({"app.kubernetes.io/name": "ferrolb"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let set = json!({"metadata": {"name": "set", "namespace": namespace}, "spec": {"template": template}});
    workload::read("DaemonSet", &object(set)).unwrap()
}

#[test]
fn settings_of_kube_proxy_that_the_nodes_drop_are_named() {
    let inheriting = json!({"image": "any", "args": ["node"], "env": [{"name": INHERIT_VARIABLE, "value": "true"}]});
    let plain = json!({"image": "any", "args": ["node", "--cluster-cidr", "10.42.0.0/16"]});
    let flags = json!({"image": "kube-proxy", "args": ["--v=2", "--cluster-cidr=10.42.0.0/16", "--masquerade-all"]});
    let file = json!({"image": "kube-proxy", "args": ["--config", "/etc/proxy.yaml"]});
    let usual = "mode: '', clusterCIDR: 10.244.0.0/16, clientConnection: {kubeconfig: /k}, ipvs: {strictARP: false, scheduler: lc, udpTimeout: 0s}";
    for (containers, fields, expected) in [
        (vec![&file], Some(usual), ""),
        (
            vec![&file],
            Some("mode: '', iptables: {localhostNodePorts: false}"),
            "",
        ),
        (
            vec![&file, &inheriting],
            Some("mode: ipvs, clusterCIDR: 10.244.0.0/16"),
            "",
        ),
        (vec![&inheriting], Some(usual), ""),
        (
            vec![&inheriting],
            Some("enableProfiling: true"),
            "ConfigMap kube-system/kube-proxy: KubeProxyConfiguration: enableProfiling",
        ),
        (
            vec![&plain],
            Some(usual),
            "which sets clusterCIDR, ipvs.scheduler, mode:",
        ),
        (
            vec![&flags],
            None,
            "give --cluster-cidr=10.42.0.0/16 --masquerade-all=true to",
        ),
        (vec![&flags, &plain], None, "give --masquerade-all=true to"),
        (
            vec![&flags],
            None,
            "give --nodeport-addresses=all,localhost",
        ),
        (vec![&file], None, "reads a file"),
        (vec![&inheriting], None, ""),
    ] {
        let survey = Survey {
            workloads: containers.iter().map(|c| daemons("any", c)).collect(),
            kube_proxy: fields.map(config),
            ..Survey::default()
        };
        let says = settings::check(&survey).says;
        assert!(
            says.contains(expected) && says.is_empty() == expected.is_empty(),
            "{expected}: {says}"
        );
    }
}

#[test]
fn a_metallb_with_another_class_or_namespace_is_a_fault_of_a_migration() {
    for (namespace, args, class, expected) in [
        ("pools", json!([]), None, None),
        ("pools", json!(["--lb-class=lan"]), Some("lan"), None),
        (
            "pools",
            json!(["-lb-class", "lan"]),
            None,
            Some("loadBalancerClass=lan"),
        ),
        (
            "pools",
            json!(["--lb-class="]),
            Some("lan"),
            Some("without a class"),
        ),
        ("metallb", json!([]), None, Some("poolNamespace=metallb")),
    ] {
        let survey = Survey {
            workloads: vec![daemons(
                namespace,
                &json!({"image": "metallb/speaker", "args": args}),
            )],
            pool_namespace: "pools".to_owned(),
            ..Survey::default()
        };
        for steps in [
            judge::migration(&survey, class),
            judge::before_install(&survey, true, class),
        ] {
            let fault = steps.iter().find(|step| step.mark == Mark::Fault);
            let is_named = fault.map(|step| expected.is_some_and(|text| step.says.contains(text)));
            assert_eq!(is_named, expected.map(|_| true), "{steps:?}");
        }
    }
}

#[test]
fn what_ferrolb_cannot_do_of_bgp_is_named() {
    let named = |name: &str, spec: Value| object(json!({"metadata": {"name": name}, "spec": spec}));
    let peer = |vrf| json!({"myASN": 1, "peerASN": 2, "peerAddress": "192.0.2.1", "vrf": vrf});
    let objects = [
        ("BGPPeer", named("usual", peer(""))),
        ("BGPPeer", named("red", peer("red"))),
        ("BFDProfile", named("echo", json!({"echoMode": true}))),
    ];
    let legacy = "{address-pools: [], bfd-profiles: [{name: a, echo-mode: true}]}";
    assert!(losses::bgp_refusals(&[], Some(legacy)).is_empty());
    let legacy = &legacy.replace("}]", "}, {name: b, minimum-ttl: 0}]");
    let refusals = losses::bgp_refusals(&objects, Some(legacy));
    let expected = [
        "BGPPeer metallb-system/red: spec.vrf: is not supported",
        "ConfigMap metallb-system/config: data.config.bfd-profiles[1].minimum-ttl: 0 is out of range",
    ];
    assert!(
        refusals.len() == 2
            && refusals
                .iter()
                .zip(expected)
                .all(|(is, begins)| is.starts_with(begins)),
        "{refusals:#?}"
    );
}

#[test]
fn each_distribution_gets_its_own_way_to_stop_kube_proxy_for_good() {
    let node = |metadata: Value, version: &str| {
        object(json!({"metadata": metadata, "status": {"nodeInfo": {"kubeletVersion": version}}}))
    };
    let k3s = |args: &str| {
        node(
            json!({"annotations": {"k3s.io/node-args": args}}),
            "v1.34.3+k3s1",
        )
    };
    let plain = || node(json!({}), "v1.34.3");
    let minikube = node(
        json!({"labels": {"minikube.k8s.io/name": "minikube"}}),
        "v1.34.3",
    );
    for (node, kubeadm, expected) in [
        (plain(), Some("proxy: {}"), "kubeadm-config"),
        (plain(), Some("proxy: {disabled: true}"), ""),
        (
            plain(),
            Some("apiVersion: kubeadm.k8s.io/v1beta3"),
            "since 1.31",
        ),
        (plain(), None, ""),
        (minikube, Some("proxy: {}"), "kubeadm.skip-phases"),
        (k3s(r#"["server"]"#), None, "/etc/rancher/k3s/"),
        (
            k3s(r#"["server","--disable-kube-proxy","false"]"#),
            None,
            "/etc/rancher/k3s/",
        ),
        (k3s(r#"["server","--disable-kube-proxy","true"]"#), None, ""),
        (k3s(r#"["agent"]"#), None, ""),
    ] {
        let survey = Survey {
            has_built_in_proxy: BuiltIn::of(&node) == Some(BuiltIn::Enabled),
            distribution: Distribution::of(&[node], kubeadm),
            ..Survey::default()
        };
        let says: String = judge::migration(&survey, None)
            .into_iter()
            .map(|step| step.says)
            .collect();
        assert!(
            says.contains(expected) && says.is_empty() == expected.is_empty(),
            "{expected}: {says}"
        );
    }
}

#[test]
fn a_cluster_whose_nodes_are_all_excluded_needs_the_option() {
    let nodes = json!({"image": "any", "args": ["node"]});
    let ignoring = json!({"image": "any", "args": ["node", "--ignore-exclude-lb", "--log-json"]});
    let metallb = json!({"image": "metallb/speaker", "args": ["--ignore-exclude-lb=true"]});
    for (container, excluded, expected) in [
        (&nodes, vec![true], Mark::Fault),
        (&nodes, vec![true, false], Mark::Good),
        (&nodes, vec![], Mark::Good),
        (&ignoring, vec![true], Mark::Good),
        (&metallb, vec![true, false], Mark::Warning),
    ] {
        let survey = Survey {
            workloads: vec![daemons("any", container)],
            excluded,
            ..Survey::default()
        };
        assert_eq!(
            losses::announcers(&survey, Mark::Fault).mark,
            expected,
            "{survey:?}"
        );
    }
}

#[test]
fn a_migration_names_the_datapath_that_keeps_open_connections() {
    let (ipvs, nftables) = ("takes over its virtual", "add --proxy nftables");
    for (args, fields, expected) in [
        (json!(["--config=f"]), Some("mode: ipvs"), ipvs),
        (json!(["--config=f"]), Some("mode: nftables"), nftables),
        (
            json!(["--config=f", "--proxy-mode=ipvs"]),
            Some("mode: ''"),
            nftables,
        ),
        (json!(["--proxy-mode=ipvs"]), None, ipvs),
        (json!(["--proxy-mode", "iptables"]), None, nftables),
        (json!(["--config=f"]), None, "if it runs in ipvs mode"),
    ] {
        let container = json!({"image": "kube-proxy", "args": args});
        let survey = Survey {
            workloads: vec![daemons("any", &container)],
            kube_proxy: fields.map(config),
            ..Survey::default()
        };
        let says = judge::connections(&survey);
        assert!(says.contains(expected), "{args} {fields:?}: {says}");
    }
}

#[test]
fn routes_that_only_an_old_frr_sends_to_a_peer_of_the_other_family_are_a_fault() {
    let service = object(
        json!({"metadata": {}, "status": {"loadBalancer": {"ingress": [{"ip": "2001:db8::1"}]}}}),
    );
    for (version, has_frr, spec, expected) in [
        (
            "v0.14.9",
            true,
            json!({"peerAddress": "192.0.2.1"}),
            Mark::Fault,
        ),
        (
            "v0.15.0",
            true,
            json!({"peerAddress": "192.0.2.1"}),
            Mark::Good,
        ),
        (
            "v0.14.9",
            false,
            json!({"peerAddress": "192.0.2.1"}),
            Mark::Good,
        ),
        (
            "v0.14.9",
            true,
            json!({"peerAddress": "2001:db8::9"}),
            Mark::Good,
        ),
        (
            "v0.14.9",
            true,
            json!({"peerAddress": "192.0.2.1", "dualStackAddressFamily": true}),
            Mark::Good,
        ),
    ] {
        let mut workloads = vec![daemons(
            "any",
            &json!({"image": format!("metallb/speaker:{version}")}),
        )];
        if has_frr {
            workloads.push(daemons("any", &json!({"image": "metallb/frr-k8s:v0.0.16"})));
        }
        let peer = object(json!({"metadata": {"name": "router"}, "spec": spec}));
        let without_peer = frr::without_peer(&[&peer], std::slice::from_ref(&service));
        let survey = Survey {
            workloads,
            without_peer,
            ..Survey::default()
        };
        assert_eq!(
            frr::check(&survey).mark,
            expected,
            "{version} {has_frr} {spec}"
        );
    }
}

#[test]
fn a_node_with_neither_an_agent_nor_kube_proxy_is_a_fault_where_ferrolb_is_the_proxy() {
    use ferrolb_node::internal::status::{Agent, ClusterNode};
    for (proxy, of_b, selects_b, kube_proxies, is_fault) in [
        ("ipvs", Agent::Alive, true, 0, false),
        ("ipvs", Agent::None, true, 0, true),
        ("ipvs", Agent::Alive, false, 0, true),
        ("ipvs", Agent::None, true, 1, false),
        ("none", Agent::None, false, 0, false),
    ] {
        let mut agents = daemons("any", &json!({"image": "any", "args": ["node"]}));
        agents.wanted = 1;
        agents.node_selector.insert("lb".into(), "true".into());
        let mut kube_proxy = daemons("any", &json!({"image": "kube-proxy"}));
        kube_proxy.wanted = kube_proxies;
        let node = |(name, lb): (&str, bool)| {
            Node::of(&object(
                json!({"metadata": {"name": name, "labels": {"lb": lb.to_string()}}}),
            ))
        };
        let survey = Survey {
            workloads: vec![agents, kube_proxy],
            nodes: [("a", true), ("b", selects_b)].map(node).into(),
            ..Survey::default()
        };
        let heard = [("a", Agent::Alive), ("b", of_b)].map(|(name, agent)| ClusterNode {
            name: name.into(),
            agent,
            proxy: Some(proxy.into()),
            addresses: 0,
            version: None,
            proxy_reason: None,
            ..ClusterNode::default()
        });
        assert_eq!(
            judge::unserved_node(&survey, &heard).is_some(),
            is_fault,
            "{proxy} {of_b:?} {selects_b} {kube_proxies}"
        );
    }
}

#[test]
fn the_way_back_names_what_only_ferrolb_does_for_a_service() {
    let node = json!({"metadata": {}, "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
    let service = |(annotation, ip): (&str, &str)| {
        let metadata = json!({"namespace": "shop", "name": "web", "annotations": {annotation: ip}});
        object(json!({"metadata": metadata, "status": {"loadBalancer": {"ingress": [{"ip": ip}]}}}))
    };
    let services = [
        ("metallb.io/loadBalancerIPs", "192.0.2.7"),
        ("kube-vip.io/loadbalancerIPs", "192.0.2.8"),
        ("note", "192.0.2.1"),
    ];
    let said = way_back::warnings(&services.map(service), &[Node::of(&object(node))]);
    assert!(
        said.len() == 2
            && said[0].contains("kube-vip.io")
            && said[1].contains("192.0.2.1 of a node"),
        "{said:?}"
    );
}
