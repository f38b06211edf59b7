use serde_json::json;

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
        let key = ObjectKey::new("kube-system", "kube-proxy");
        let survey = Survey {
            workloads: vec![Workload {
                program: Program::KubeProxy,
                kind: "DaemonSet",
                key,
                pods,
                ready: pods,
            }],
            kube_proxy: Some(KubeProxyConfig {
                is_ipvs,
                strict_arp,
                problems: Vec::new(),
            }),
            ..Survey::default()
        };
        let steps = survey.before(is_proxy);
        assert_eq!(
            steps.iter().any(|step| step.mark == Mark::Fault),
            is_fault,
            "{steps:?}"
        );
    }
}
