//! The Helm charts install the same objects as the kustomizations.

use std::collections::BTreeMap;
use std::process::Command;

use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::{TempDir, workspace};
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, User};
use serde_json::{Value, json};

/// Runs a program of the lab with the path of a folder under `deploy` as its last argument.
fn run(name: &str, arguments: &[&str], folder: &str) -> Result<String, String> {
    let output = Command::new(program(name))
        .args(arguments)
        .arg(workspace().join("deploy").join(folder))
        .output()
        .unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

/// Objects by kind and name.
fn objects(yaml: &str) -> BTreeMap<(String, String), Value> {
    let all: Vec<Value> = serde_yaml::from_multiple(yaml).unwrap();
    let named = all.into_iter().filter(|o| !o.is_null()).map(|object| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (metadata, kind) = (&object["metadata"], text(&object["kind"]));
        let name = format!(
            "{}/{}",
            text(&metadata["namespace"]),
            text(&metadata["name"])
        );
        ((kind, name), object)
    });
    named.collect()
}

fn template(settings: &[&str]) -> Result<String, String> {
    let mut arguments = vec!["template", "ferrolb", "--namespace=ferrolb-system"];
    arguments.extend(settings.iter().flat_map(|s| ["--set", s]));
    run("helm", &arguments, "helm/ferrolb")
}

#[test]
fn each_mode_of_the_chart_has_the_objects_of_its_kustomization() {
    let name = "each_mode_of_the_chart_has_the_objects_of_its_kustomization";
    need!(name, Need::Plane);
    for (settings, overlay) in [
        ("server=https://192.0.2.1:6443", "base"),
        ("server=https://192.0.2.1:6443,proxy=nftables", "nftables"),
        ("server=https://192.0.2.1:6443,proxy=auto", "auto"),
        ("proxy=none", "announcer"),
        (
            "proxy=none,controller.replicas=1,ignoreExcludeLB=true",
            "minikube",
        ),
        (
            "server=https://192.0.2.1:6443,podWeights.enabled=true",
            "pod-weights",
        ),
        ("server=https://192.0.2.1:6443,controller.ui=true", "ui"),
        ("kubeProxyConfig=true", "kube-proxy-config"),
    ] {
        let mut chart = objects(&template(&["proxy=ipvs", settings]).unwrap());
        let built = run("kubectl", &["kustomize"], &format!("kustomize/{overlay}"));
        let mut built = objects(&built.unwrap());
        // `helm install --create-namespace` makes the namespace.
        let namespace = ("Namespace".to_owned(), "/ferrolb-system".to_owned());
        assert!(built.remove(&namespace).is_some());
        if settings.starts_with("server=") {
            let server = ("ConfigMap".to_owned(), "ferrolb-system/ferrolb".to_owned());
            let server = chart.remove(&server).unwrap();
            assert_eq!(server["data"]["server"], "https://192.0.2.1:6443");
            // Another address restarts the pods.
            for object in chart.values_mut() {
                if let Some(Value::Object(metadata)) = object.pointer_mut("/spec/template/metadata")
                {
                    let annotations = metadata.remove("annotations").unwrap();
                    assert_eq!(annotations["ferrolb.io/server"], server["data"]["server"]);
                }
            }
        }
        for name in ["roles", "api-servers"] {
            let key = (
                "ConfigMap".to_owned(),
                format!("ferrolb-system/ferrolb-{name}"),
            );
            let metadata = chart.get_mut(&key).unwrap()["metadata"].as_object_mut();
            let annotations = metadata.unwrap().remove("annotations").unwrap();
            assert_eq!(annotations["helm.sh/resource-policy"], "keep");
        }
        assert!(built.len() > 10, "{built:?}");
        for (key, object) in &built {
            assert_eq!(chart.get(key), Some(object), "{overlay}: {key:?}");
        }
        assert_eq!(chart.len(), built.len(), "{:?}", chart.keys());
    }
}

#[test]
fn the_chart_of_the_definitions_has_them_all_and_keeps_them() {
    let name = "the_chart_of_the_definitions_has_them_all_and_keeps_them";
    need!(name, Need::Plane);
    let chart = run("helm", &["template", "crds"], "helm/ferrolb-crds").unwrap();
    let built = run("kubectl", &["kustomize"], "kustomize/crds").unwrap();
    let (mut chart, built) = (objects(&chart), objects(&built));
    for object in chart.values_mut() {
        let metadata = object["metadata"].as_object_mut().unwrap();
        let annotations = metadata.remove("annotations").unwrap();
        assert_eq!(annotations["helm.sh/resource-policy"], "keep");
    }
    assert_eq!(chart, built);
}

#[test]
fn the_charts_pass_lint_and_refuse_values_that_they_do_not_have() {
    let name = "the_charts_pass_lint_and_refuse_values_that_they_do_not_have";
    need!(name, Need::Plane);
    let server = "--set=server=https://192.0.2.1:6443";
    run("helm", &["lint", "--strict", server], "helm/ferrolb").unwrap();
    run("helm", &["lint", "--strict"], "helm/ferrolb-crds").unwrap();
    for (settings, said) in [
        ("proxi=none", "proxi"),
        ("proxy=iptables", "proxy"),
        ("forwarding=dsr", "forwarding"),
        ("node.replicas=2", "replicas"),
        ("arpRateLimit=-1", "arpRateLimit"),
        ("logLevel=loud", "logLevel"),
        ("node.resources.limit.cpu=1", "limit"),
        ("image.tag=1", "tag"),
        (
            "image.repository=r.example:5000/ferrolb:0.3.0",
            "repository",
        ),
        (
            "proxy=none,controller.args={--namespace=lb}",
            "set `poolNamespace`",
        ),
        (
            "proxy=none,node.args={--lb-class=lan}",
            "set `loadBalancerClass`",
        ),
        ("roles.proxy=ipvs", "roles/proxy"),
        ("pools.lan={192.0.2.10-50}", "pools"),
        ("pools.lan={192.0.2.10-192.0.2.500}", "pools"),
        ("pools.lan={192.0.2/24}", "pools"),
        ("pools.lan={192.0.2.0/33}", "pools"),
        ("pools.lan={2001:db8::/129}", "pools"),
        ("pools.LAN={192.0.2.0/28}", "LAN"),
        ("roles.announce=other", "announce"),
    ] {
        let refused = template(&[settings]).unwrap_err();
        assert!(refused.contains(said), "{settings}: {refused}");
    }
}

#[test]
fn only_an_announcer_without_hand_back_lacks_net_admin() {
    need!(
        "only_an_announcer_without_hand_back_lacks_net_admin",
        Need::Plane
    );
    for (values, is_off, has_it) in [
        ("proxy=none", false, true),
        ("proxy=none,handBack=null", false, true),
        ("proxy=none,handBack=false", true, false),
        ("server=https://192.0.2.1:6443,handBack=false", true, true),
    ] {
        let chart = template(&[values]).unwrap();
        assert_eq!(chart.contains("--no-hand-back"), is_off, "{values}");
        assert_eq!(chart.contains("NET_ADMIN"), has_it, "{values}");
        assert!(chart.contains("NET_RAW"), "{values}");
    }
}

#[test]
fn values_of_the_chart_reach_the_pods() {
    need!("values_of_the_chart_reach_the_pods", Need::Plane);
    let chart = template(&[
        "proxy=none",
        "image.repository=registry.example/ferrolb",
        "image.tag=test",
        "image.pullPolicy=Always",
        "controller.replicas=1",
        "controller.args={--lease-duration=15}",
        "arpRateLimit=10",
        "bgpRestartTime=60",
        "forwarding=direct",
        "node.pod.nodeSelector.ferrolb=yes",
        "node.container.resources.requests.cpu=1",
    ]);
    let chart = objects(&chart.unwrap());
    let of = |kind: &str, name: &str| {
        let key = (kind.to_owned(), format!("ferrolb-system/{name}"));
        chart[&key]["spec"].clone()
    };
    let (controller, node) = (
        of("Deployment", "ferrolb-controller"),
        of("DaemonSet", "ferrolb-node"),
    );
    assert_eq!(controller["replicas"], 1);
    for workload in [&controller, &node] {
        let container = &workload["template"]["spec"]["containers"][0];
        assert_eq!(container["image"], "registry.example/ferrolb:test");
        assert_eq!(container["imagePullPolicy"], "Always");
    }
    let args = &controller["template"]["spec"]["containers"][0]["args"];
    assert_eq!(
        args.as_array().unwrap().last().unwrap(),
        "--lease-duration=15"
    );
    let pod = &node["template"]["spec"];
    let args = pod["containers"][0]["args"].as_array().unwrap();
    for flag in [
        "--arp-rate-limit=10",
        "--bgp-restart-time=60",
        "--forwarding=direct",
    ] {
        assert!(args.contains(&flag.into()), "{args:?}");
    }
    assert_eq!(pod["nodeSelector"]["ferrolb"], "yes");
    // What the chart sets beside a given value stays.
    assert_eq!(pod["hostNetwork"], true);
    let requests = &pod["containers"][0]["resources"]["requests"];
    assert_eq!(
        (&requests["cpu"], &requests["memory"]),
        (&1.into(), &"64Mi".into())
    );
}

#[test]
fn a_class_reaches_both_workloads_and_the_right_to_the_lease() {
    let name = "a_class_reaches_both_workloads_and_the_right_to_the_lease";
    need!(name, Need::Plane);
    let chart = template(&["proxy=none", "loadBalancerClass=example.com/My_lan"]).unwrap();
    assert_eq!(chart.matches("- --lb-class=example.com/My_lan").count(), 2);
    assert!(chart.contains("resourceNames:\n  - ferrolb-controller-example.com-my-lan\n"));
}

#[test]
fn other_namespaces_reach_both_workloads_and_their_rights_and_variables_are_added() {
    let name = "other_namespaces_reach_both_workloads_and_their_rights_and_variables_are_added";
    need!(name, Need::Plane);
    let values =
        "--set=proxy=none,poolNamespace=pools,controller.ui=true,node.env[0].name=FERROLB_LOG";
    let chart = run(
        "helm",
        &["template", "ferrolb", "--namespace=lb", values],
        "helm/ferrolb",
    )
    .unwrap();
    for (text, count) in [
        ("- --agents-service=lb/ferrolb-node", 1),
        ("- --namespace=pools", 2),
        ("name: FERROLB_LOG", 1),
        ("name: NODE_NAME", 1),
        ("namespace: ferrolb-system", 0),
        ("namespace: metallb-system", 0),
    ] {
        assert_eq!(chart.matches(text).count(), count, "{text}");
    }
}

#[test]
fn the_usual_values_of_a_chart_reach_both_workloads() {
    need!(
        "the_usual_values_of_a_chart_reach_both_workloads",
        Need::Plane
    );
    for (part, kind, tolerations) in [("controller", "Deployment", 5), ("node", "DaemonSet", 1)] {
        let values = [
            "resources.limits.memory=1Gi",
            "nodeSelector.rack=a",
            "affinity.nodeAffinity.some=thing",
            "tolerations[0].key=mine",
            "priorityClassName=high",
            "podAnnotations.note=this",
        ];
        let values = values.map(|value| format!("{part}.{value}")).join(",");
        let both = "proxy=none,logLevel=debug,imagePullSecrets[0].name=registry";
        let chart = objects(&template(&[both, &values]).unwrap());
        let template = &chart[&(kind.to_owned(), format!("ferrolb-system/ferrolb-{part}"))]["spec"]
            ["template"];
        let (pod, container) = (&template["spec"], &template["spec"]["containers"][0]);
        assert_eq!(template["metadata"]["annotations"], json!({"note": "this"}));
        assert_eq!(
            pod["nodeSelector"],
            json!({"kubernetes.io/os": "linux", "rack": "a"})
        );
        assert_eq!(pod["affinity"]["nodeAffinity"]["some"], "thing");
        assert_eq!(pod["tolerations"][tolerations - 1], json!({"key": "mine"}));
        assert_eq!(pod["priorityClassName"], "high");
        assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry"}]));
        assert_eq!(container["resources"]["limits"]["memory"], "1Gi");
        assert!(container["resources"]["requests"].is_object());
        let level = json!({"name": "FERROLB_LOG", "value": "debug"});
        assert!(container["env"].as_array().unwrap().contains(&level));
    }
}

#[test]
fn the_kubelet_asks_an_agent_at_the_port_that_its_arguments_name() {
    need!(
        "the_kubelet_asks_an_agent_at_the_port_that_its_arguments_name",
        Need::Plane
    );
    for (args, port) in [
        ("null", 7948),
        ("{--healthz-bind-address=[::]:10256,--audit=9}", 10256),
        ("{--healthz-bind-address,0.0.0.0:99}", 99),
    ] {
        let chart = objects(&template(&[&format!("proxy=none,node.args={args}")]).unwrap());
        let agents = &chart[&(
            "DaemonSet".to_owned(),
            "ferrolb-system/ferrolb-node".to_owned(),
        )];
        let container = &agents["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(
            container["readinessProbe"]["httpGet"]["port"], port,
            "{args}"
        );
    }
}

#[test]
fn the_monitors_scrape_the_ports_at_which_the_pods_show_metrics() {
    need!(
        "the_monitors_scrape_the_ports_at_which_the_pods_show_metrics",
        Need::Plane
    );
    for mode in [
        "server=https://192.0.2.1:6443",
        "proxy=none",
        "proxy=none,node.args={--metrics-bind-address=[::]:9}",
    ] {
        let chart = objects(&template(&[mode, "podMonitor.enabled=true"]).unwrap());
        for (part, kind) in [("controller", "Deployment"), ("node", "DaemonSet")] {
            let spec = |kind: &str| {
                &chart[&(kind.to_owned(), format!("ferrolb-system/ferrolb-{part}"))]["spec"]
            };
            assert_eq!(spec("PodMonitor")["selector"], spec(kind)["selector"]);
            let args = spec(kind)["template"]["spec"]["containers"][0]["args"].as_array();
            let mut args = args.unwrap().iter().rev();
            let port =
                args.find_map(|arg| arg.as_str()?.strip_prefix("--metrics-bind-address=[::]:"));
            let rules = &spec("PodMonitor")["podMetricsEndpoints"][0]["relabelings"];
            assert_eq!(rules[0]["replacement"], format!("${{1}}:{}", port.unwrap()));
        }
    }
}

#[test]
fn in_any_namespace_each_object_has_a_name_of_its_own_and_each_account_all_its_roles() {
    let name = "in_any_namespace_each_object_has_a_name_of_its_own_and_each_account_all_its_roles";
    need!(name, Need::Plane);
    for (own, pools) in [
        ("metallb-system", "metallb-system"),
        ("kube-system", "metallb-system"),
        ("lb", "ferrolb-system"),
        ("7", "7"),
    ] {
        let (namespace, values) = (
            format!("--namespace={own}"),
            format!("--set-string=proxy=none,poolNamespace={pools}"),
        );
        let text = run(
            "helm",
            &["template", "ferrolb", &namespace, &values],
            "helm/ferrolb",
        )
        .unwrap();
        let chart = objects(&text);
        assert_eq!(chart.len(), text.matches("\nkind: ").count(), "{own}");
        let has = |kind: &str, namespace: &Value, name: &Value| {
            let [namespace, name] = [namespace, name].map(|text| text.as_str().unwrap());
            chart.get(&(kind.to_owned(), format!("{namespace}/{name}")))
        };
        for ((kind, _), object) in &chart {
            let namespace = &object["metadata"]["namespace"];
            if let Some(account) = object.pointer("/spec/template/spec/serviceAccountName") {
                assert!(
                    has("ServiceAccount", namespace, account).is_some(),
                    "{object}"
                );
            }
            if kind == "RoleBinding" {
                let (role, to) = (&object["roleRef"]["name"], &object["subjects"][0]);
                assert!(
                    has("ServiceAccount", &to["namespace"], &to["name"]).is_some(),
                    "{object}"
                );
                let rules = has("Role", namespace, role).unwrap()["rules"].to_string();
                assert!(
                    !rules.contains("ipaddresspools") || namespace == pools,
                    "{object}"
                );
            }
        }
    }
}

#[test]
fn both_charts_work_as_dependencies_and_bring_each_definition_once() {
    need!(
        "both_charts_work_as_dependencies_and_bring_each_definition_once",
        Need::Plane
    );
    let parent = TempDir::new("parent");
    let dependencies = ["ferrolb", "ferrolb-crds"]
        .map(|name| json!({"name": name, "version": "*", "condition": format!("{name}.enabled")}));
    let chart = json!({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies});
    std::fs::write(parent.path().join("Chart.yaml"), chart.to_string()).unwrap();
    std::os::unix::fs::symlink(
        workspace().join("deploy/helm"),
        parent.path().join("charts"),
    )
    .unwrap();
    // Argo CD names the kinds of the cluster in this way.
    for (has_both, kinds, expected) in [
        (true, "v1/Service", 9),
        (false, "v1/Service", 9),
        (false, "v1/Service,metallb.io/v1beta1/IPAddressPool", 8),
        (false, "v1", 0),
    ] {
        let values = format!("--set=ferrolb.enabled=true,ferrolb-crds.enabled={has_both}");
        let text = run(
            "helm",
            &["template", "all", &values, "-a", kinds],
            parent.path().to_str().unwrap(),
        )
        .unwrap();
        assert_eq!(
            text.matches("\nkind: CustomResourceDefinition").count(),
            expected,
            "{has_both} {kinds}"
        );
    }
}

#[test]
fn the_chart_asks_the_cluster_for_what_its_values_leave_out() {
    need!(
        "the_chart_asks_the_cluster_for_what_its_values_leave_out",
        Need::Plane
    );
    let plane = Plane::start();
    let kubeconfig = format!("--kubeconfig={}", plane.kubeconfig(User::Admin).display());
    let render = |chart| {
        run(
            "helm",
            &["template", "ferrolb", "--dry-run=server", &kubeconfig],
            chart,
        )
        .unwrap()
    };
    let has = || {
        let text = render("helm/ferrolb");
        [
            "kind: Namespace",
            "kind: CustomResourceDefinition",
            "--ignore-exclude-lb",
            "https://192.0.2.7:6443",
        ]
        .map(|part| text.contains(part))
    };
    assert_eq!(has(), [true, true, false, false]);
    let apply = |text| crate::install::try_apply(&plane, text).unwrap();
    apply(
        "apiVersion: v1\nkind: Node\nmetadata: {name: a, labels: {node.kubernetes.io/exclude-from-external-load-balancers: ''}}\n---\n\
         apiVersion: v1\nkind: Namespace\nmetadata: {name: metallb-system}\n---\n\
         apiVersion: v1\nkind: ConfigMap\nmetadata: {name: cluster-info, namespace: kube-public}\n\
         data: {kubeconfig: 'clusters: [{cluster: {server: \"https://192.0.2.7:6443\"}}]'}\n",
    );
    assert_eq!(has(), [false, true, true, true]);
    assert!(!render("helm/ferrolb-crds").contains("kind: Namespace"));
    plane.kustomization("apply", "crds");
    apply(
        "apiVersion: v1\nkind: Node\nmetadata: {name: b}\n---\n\
         apiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: cilium, namespace: kube-system}\n\
         spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}\n",
    );
    assert_eq!(has(), [false; 4]);
}

#[test]
fn helm_changes_only_the_roles_that_its_values_set() {
    need!(
        "helm_changes_only_the_roles_that_its_values_set",
        Need::Plane
    );
    let plane = Plane::start();
    let kubeconfig = format!("--kubeconfig={}", plane.kubeconfig(User::Admin).display());
    let upgrade = |more: &str| {
        let arguments = ["upgrade", "--install", "ferrolb", &kubeconfig, more];
        run("helm", &arguments, "helm/ferrolb").unwrap();
        let record = plane.get("/api/v1/namespaces/default/configmaps/ferrolb-roles");
        record.unwrap()["data"].clone()
    };
    assert_eq!(
        upgrade("--set=roles.proxy=other"),
        json!({"proxy": "other"})
    );
    let migrated = json!({"allocation": "ferrolb"});
    let patch = json!({"data": migrated}).to_string();
    plane.kubectl(&["patch", "configmap/ferrolb-roles", "-p", &patch]);
    assert_eq!(upgrade("--reset-values"), migrated);
    // Helm 3 merges on the client.
    assert_eq!(upgrade("--server-side=false"), migrated);
}
