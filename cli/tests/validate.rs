//! What `ferrolb validate` says about manifests, and its exit codes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

const POOLS: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec:
  addresses: [192.0.2.10-192.0.2.50]
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: other}
spec:
  addresses: [192.0.2.40-192.0.2.60]
";

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  ports: [{port: 80}]
  sessionAffinty: ClientIP
";

const ADVERTISEMENT: &str = "\
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: l2}
spec: {ipAddressPools: [lam]}
";

const DEPLOYMENT: &str = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n";

/// Exit code, standard output and standard error.
fn validate(args: &[&str], input: &str) -> (Option<i32>, String, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .arg("validate")
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A program that ends without reading closes the pipe.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let done = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (done.status.code(), text(done.stdout), text(done.stderr))
}

#[test]
fn each_problem_is_named_with_its_file_and_line_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write("pools.yaml", &format!("{POOLS}---\n{ADVERTISEMENT}"));
    std::fs::create_dir(dir.path().join("shop")).unwrap();
    write("shop/web.yaml", SERVICE);
    let path = dir.path().display().to_string();
    let (code, out, err) = validate(&[&path], "");
    let expected = [
        "pools.yaml:7: IPAddressPool metallb-system/other: spec.addresses: range",
        "pools.yaml:13: L2Advertisement metallb-system/l2: spec.ipAddressPools[0]: there is no pool \"lam\": did you mean lan?",
        "shop/web.yaml:6: Service shop/web: spec.sessionAffinty: there is no such field (did you mean sessionAffinity?), so it is ignored",
    ];
    let lines: Vec<&str> = out.lines().collect();
    assert_eq!(lines.len(), expected.len(), "{out}");
    for (line, expected) in lines.iter().zip(expected) {
        let within = line.strip_prefix(&format!("{path}/"));
        assert!(within.is_some_and(|l| l.starts_with(expected)), "{out}");
    }
    assert_eq!(
        (code, err.trim()),
        (Some(1), "ferrolb: 3 problems, 4 valid objects")
    );
}

#[test]
fn the_exit_code_says_whether_something_is_wrong() {
    let valid = SERVICE.replace("Affinty", "Affinity");
    for (args, input, code, says) in [
        (&["-"][..], valid.as_str(), 0, "1 valid object, no problem"),
        (
            &["-"],
            DEPLOYMENT,
            0,
            "no valid object of a kind that ferrolb reads, no problem",
        ),
        // Without any pool in the input, the pools are somewhere else.
        (&["-"], ADVERTISEMENT, 0, "1 valid object, no problem"),
        (
            &["-"],
            SERVICE,
            1,
            "stdin:6: Service default/web: spec.sessionAffinty",
        ),
        (
            &["-"],
            &valid.replace("ClientIP", "clientIP"),
            1,
            "\"clientIP\" is unknown: use None or ClientIP; until then None is used",
        ),
        (
            &["-"],
            &valid.replace("ClientIP", "None\n  healthCheckNodePort: -1"),
            1,
            "-1 is not a port: use 1 to 65535; the rest of it is used",
        ),
        (&["-"], "a: [", 1, "stdin:1: this is not valid YAML"),
        (&["-"], "", 1, "-: it is empty"),
        (&["/does/not/exist"], "", 1, "/does/not/exist: No such file"),
        (&[], "", 2, "<PATH>"),
    ] {
        let (got, out, err) = validate(args, input);
        let said = format!("{out}{err}");
        assert_eq!(got, Some(code), "{input}: {said}");
        assert!(said.contains(says), "{input}: {said}");
    }
}

#[test]
fn any_number_of_equal_pools_makes_a_thousand_problems() {
    let pools = (0..2000)
        .map(|n| format!("    - {{name: p{n}, protocol: layer2, addresses: [192.0.2.1/32]}}\n"));
    let config = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config, namespace: metallb-system}\ndata:\n  config: |\n    address-pools:\n";
    let (code, out, _) = validate(&["-"], &(config.to_owned() + &pools.collect::<String>()));
    assert_eq!((code, out.lines().count()), (Some(1), 1001));
    assert!(out.contains("there are more than 1000 problems"));
}

#[test]
fn json_is_printed_with_and_without_problems() {
    for (input, code, count) in [(SERVICE, 1, 1), (DEPLOYMENT, 0, 0)] {
        let (got, out, _) = validate(&["-", "-o", "json"], input);
        let report: serde_json::Value = serde_json::from_str(&out).unwrap();
        let problems = report["problems"].as_array().unwrap();
        assert_eq!((got, problems.len()), (Some(code), count), "{out}");
    }
}

#[test]
fn the_projects_own_examples_have_no_problem() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples");
    let files = std::fs::read_dir(&examples).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    for path in files.chain([examples.join("../systemd/example.yaml"), examples]) {
        let (code, out, err) = validate(&[&path.display().to_string()], "");
        assert_eq!(code, Some(0), "{}: {out}{err}", path.display());
    }
}

#[test]
fn kube_proxys_nftables_mode_is_valid_for_the_nftables_datapath() {
    let config = "{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, mode: nftables}";
    let (code, said, _) = validate(&["--proxy=ipvs", "-"], config);
    assert!(
        code == Some(1) && said.contains("--proxy nftables"),
        "{said}"
    );
    assert_eq!(validate(&["--proxy=nftables", "-"], config).0, Some(0));
}

#[test]
fn a_service_that_would_get_no_address_is_named_unless_only_a_cluster_can_know() {
    const ONE: &str = "addresses: [192.0.2.10/32]";
    const BY_LABEL: &str = "addresses: [192.0.2.10/31], serviceAllocation: {namespaceSelectors: [{matchLabels: {a: b}}]}";
    for (pool, annotations, spec, says) in [
        (ONE, "metallb.io/address-pool: lna", "", "pool lna"),
        (ONE, "", "loadBalancerIP: 192.0.2.200", "in no pool"),
        (ONE, "metallb.io/loadBalancerIPs: nonsense", "", "nonsense"),
        (ONE, "", "", "no IP is left"),
        (ONE, "", "loadBalancerClass: example.com/other", ""),
        (BY_LABEL, "", "", ""),
        (BY_LABEL, "", "loadBalancerIP: 192.0.2.200", "in no pool"),
        ("addresses: ['2001:db8::/120']", "", "", ""),
        (
            "addresses: ['2001:db8::/120']",
            "",
            "ipFamilies: [IPv6]",
            "",
        ),
        (
            "addresses: ['2001:db8::/120']",
            "",
            "ipFamilies: [IPv4]",
            "IPv4",
        ),
        ("addresses: [10.96.0.0/28]", "", "clusterIP: 10.43.0.7", ""),
    ] {
        let input = format!(
            "{{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {{name: lan}}, spec: {{{pool}}}}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: a}}, spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: b, annotations: {{{annotations}}}}}, spec: {{type: LoadBalancer, ports: [{{port: 80}}], {spec}}}}}
"
        );
        let (code, out, _) = validate(&["-"], &input);
        assert_eq!(code, Some(i32::from(!says.is_empty())), "{input}{out}");
        assert!(
            out.contains(says) && out.lines().count() == 1,
            "{input}{out}"
        );
        assert!(
            says.is_empty() || out.starts_with("stdin:5: Service default/b"),
            "{out}"
        );
    }
}

#[test]
fn several_paths_are_checked_together_with_and_without_kubectls_option() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("l2.yaml").display().to_string();
    std::fs::write(&file, ADVERTISEMENT).unwrap();
    let (folder, both) = (dir.path().display().to_string(), format!("{file},-"));
    for args in [
        &[&file, "-"][..],
        &["-f", &folder, "--filename", "-"],
        &["-f", &both],
    ] {
        let (_, out, err) = validate(args, POOLS);
        let is_it = |line: &str| line.starts_with(&file) && line.contains("did you mean lan?");
        assert!(out.lines().any(is_it), "{args:?}: {out}{err}");
    }
}

#[test]
fn a_pool_without_any_advertisement_gets_a_note() {
    let (code, _, err) = validate(&["-"], POOLS.split("---").next().unwrap());
    assert_eq!(code, Some(0));
    assert!(
        err.starts_with("note: stdin:1") && err.contains("no L2Advertisement"),
        "{err}"
    );
}

#[test]
fn kubeadms_default_proxy_configuration_is_valid_bare_and_in_its_configmap() {
    let bare = "\
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
conntrack: {maxPerCore: null, udpTimeout: 0s}
ipvs: {excludeCIDRs: null, scheduler: '', strictARP: false, syncPeriod: 0s}
logging: {flushFrequency: 0, options: {json: {infoBufferSize: '0'}}, verbosity: 0}
mode: ''
";
    let map = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: kube-proxy}}, data: {{config.conf: {bare:?}}}}}"
    );
    for input in [bare, &map] {
        let valid = (Some(0), "1 valid object, no problem\n".into(), "".into());
        assert_eq!(validate(&["-"], input), valid);
        assert_eq!(validate(&["--proxy=none", "-"], input), valid);
        assert_eq!(validate(&["-"], &input.replace("false", "0.5")).0, Some(1));
    }
}

#[test]
fn an_ignored_annotation_of_kube_vip_or_cilium_is_named_and_its_service_stays_valid() {
    for (key, code, times) in [
        ("kube-vip.io/egress", 1, 1),
        ("kube-vip.io/ips", 1, 1),
        ("io.cilium/lb-ipam-sharing-permit-different-pods", 1, 1),
        ("service.cilium.io/src-ranges-policy", 0, 1),
        ("io.cilium/global-service", 0, 1),
        ("kube-vip.io/vipHost", 0, 0),
        ("kube-vip.io/loadbalancerIPs", 0, 0),
        ("io.cilium/lb-ipam-ips", 0, 0),
        ("lbipam.cilium.io/sharing-key", 0, 0),
        ("example.com/egress", 0, 0),
    ] {
        let input = format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: a, annotations: {{{key}: 192.0.2.1}}}}, spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}}}"
        );
        let (got, out, err) = validate(&["-"], &input);
        let said = out + &err;
        let named = said.matches(key).count();
        assert_eq!((got, named), (Some(code), times), "{key}: {said}");
        assert!(said.contains("1 valid object"), "{said}");
    }
}

#[test]
fn a_file_that_is_not_a_manifest_gets_advice() {
    let check = |input: &str, code, advice: &str| {
        let (got, out, err) = validate(&["-"], input);
        let said = out + &err;
        let is_it = |line: &&str| line.contains("stdin:1: ") && line.contains(advice);
        let times = said.lines().filter(is_it).count();
        assert_eq!((got, times), (Some(code), 1), "{input}: {said}");
    };
    for (input, advice) in [
        ("resources: [pool.yaml]", "kubectl kustomize"),
        ("[{op: remove, path: /spec}]", "kubectl kustomize"),
        ("resources: {limits: {cpu: 1}}", "helm template"),
        ("{apiVersion: v2, name: a, version: 1.0.0}", "helm template"),
        ("address-pools: []", "create configmap"),
        ("configInline: {address-pools: []}", "create configmap"),
        ("disable: [servicelb]", "migrate check"),
        ("{version: v1alpha1, machine: {}}", "migrate check"),
        ("[{hosts: all}]", "Ansible"),
        ("{% if bgp %}\na: b\n{% endif %}", "Jinja"),
        ("{a: b, sops: {mac: c}}", "sops --decrypt"),
        ("metadata: {name: a}", "set the object's kind"),
        (&SERVICE.replace("80", "'${PORT}'"), "flux envsubst"),
    ] {
        check(input, 1, advice);
    }
    for (kind, advice) in [
        ("Kustomization", "kubectl kustomize"),
        ("HelmRelease, spec: {chart: metallb}", "helm get manifest"),
        ("ClusterConfiguration", "migrate check"),
        ("CiliumLoadBalancerIPPool", "migrate config"),
        ("CiliumL2AnnouncementPolicy", "L2Advertisement"),
    ] {
        let input = format!("{{apiVersion: example.com/v1, kind: {kind}}}");
        check(&input, 0, advice);
    }
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: kubevip}\ndata:\n  ";
    check(&format!("{map}cidr-global: a"), 0, "migrate config");
    assert_eq!(validate(&["-"], &format!("{map}run: echo ${{A}}")).2, "");
}

#[test]
fn an_invalid_entry_in_the_roles_config_map_is_a_problem() {
    let roles =
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ferrolb-roles}\ndata: {proxy: VALUE}\n";
    for (value, is_valid) in [("ferrolb", true), ("ferolb", false), ("true", false)] {
        let (code, output, _) = validate(&["-"], &roles.replace("VALUE", value));
        assert_eq!(code, Some(i32::from(!is_valid)), "{output}");
        assert_eq!(
            output.contains("invalid entry proxy="),
            !is_valid,
            "{output}"
        );
    }
}
