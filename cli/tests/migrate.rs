//! What `ferrolb migrate config` makes of MetalLB's old ConfigMap.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::process::{Command, Output};

const OLD: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    address-pools:
    - {name: default, protocol: layer2, addresses: [192.0.2.0/28, 192.0.2.40-192.0.2.50]}
    - {name: Main_LAN, protocol: layer2, addresses: [198.51.100.0/24], auto-assign: false, avoid-buggy-ips: true}
";

fn run(command: &[&str], text: &str) -> (Output, String, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("old.yaml");
    std::fs::write(&file, text).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .args(command)
        .arg(&file)
        .output()
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (said, complained) = (text(&output.stdout), text(&output.stderr));
    (output, said, complained)
}

#[test]
fn the_old_configuration_becomes_pools_that_are_valid_and_mean_the_same() {
    let (output, new, complained) = run(&["migrate", "config"], OLD);
    assert!(
        output.status.success() && complained.is_empty(),
        "{complained}"
    );
    for line in [
        "# Pool \"Main_LAN\" is called main-lan now",
        "  name: main-lan\n",
        "  - 192.0.2.0-192.0.2.15\n  - 192.0.2.40-192.0.2.50\n",
        "  autoAssign: false\n",
        "  avoidBuggyIPs: true\n",
        "kind: L2Advertisement\n",
        "  ipAddressPools:\n  - default\n  - main-lan\n",
    ] {
        assert!(new.contains(line), "{line}\n{new}");
    }
    let (valid, said, complained) = run(&["validate"], &new);
    assert!(valid.status.success(), "{said}{complained}");
    assert_eq!(said, "3 valid objects, no problem\n");
}

#[test]
fn what_cannot_be_turned_into_a_pool_is_named_and_costs_the_exit_code() {
    let wrong = OLD.replace("Main_LAN, protocol: layer2", "far, protocol: ospf");
    let (output, new, complained) = run(&["migrate", "config"], &wrong);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        new.contains("name: default") && !new.contains("far"),
        "{new}"
    );
    assert!(
        complained.contains("ospf") && complained.contains("1 of the pools"),
        "{complained}"
    );
    let (output, _, complained) = run(
        &["migrate", "config"],
        "apiVersion: v1\nkind: Secret\nmetadata: {name: x}\n",
    );
    assert_eq!(output.status.code(), Some(1));
    assert!(complained.contains("holds no ConfigMap"), "{complained}");
}

#[test]
fn peers_profiles_and_advertisements_become_objects() {
    let old = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers: [{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.1, bfd-profile: Quick, node-selectors: [{match-labels: {rack: a}}]}]
    bfd-profiles: [{name: Quick, receive-interval: 50}]
    bgp-communities: {gold: '1:7'}
    address-pools:
    - {name: far, protocol: bgp, addresses: [198.51.100.0/24], bgp-advertisements: [{aggregation-length: 24, communities: [gold]}]}
";
    let (output, new, complained) = run(&["migrate", "config"], old);
    assert!(output.status.success(), "{complained}");
    for text in [
        "192.0.2.1",
        "bfdProfile: quick",
        "rack: a",
        "receiveInterval: 50",
        "aggregationLength: 24",
        "1:7",
    ] {
        assert!(new.contains(text), "{text}\n{new}");
    }
    assert!(!new.contains("holdTime"), "{new}");
    assert_eq!(run(&["validate"], &new).1, "4 valid objects, no problem\n");
}

const FOREIGN: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: kubevip, namespace: kube-system}
data:
  range-global: 192.0.2.10-192.0.2.20,2001:db8::10-2001:db8::14
  cidr-team-a: 192.0.2.210/29
  skip-end-ips-in-cidr: 'true'
  search-order: desc
---
apiVersion: v1
kind: List
items:
- apiVersion: cilium.io/v2
  kind: CiliumLoadBalancerIPPool
  metadata: {name: blue}
  spec:
    allowFirstLastIPs: No
    blocks: [{cidr: 198.51.100.0/28}, {cidr: 198.51.100.32/31}, {start: 198.51.100.40, stop: 198.51.100.50}, {start: 198.51.100.60}]
    serviceSelector: {matchLabels: {colour: blue, io.kubernetes.service.namespace: shop}}
- {apiVersion: cilium.io/v2alpha1, kind: CiliumLoadBalancerIPPool, metadata: {name: old}, spec: {disabled: true, cidrs: [{cidr: 203.0.113.0/24}]}}
";

#[test]
fn the_pools_of_kube_vip_and_cilium_keep_their_addresses_and_their_services() {
    let (output, new, complained) = run(&["migrate", "config"], FOREIGN);
    assert!(
        output.status.success() && complained.is_empty(),
        "{complained}"
    );
    assert_eq!(run(&["validate"], &new).1, "5 valid objects, no problem\n");
    assert_eq!(new.matches("autoAssign: false").count(), 1, "{new}");
    for (namespace, colour, address, is_given) in [
        ("shop", "red", "192.0.2.10", true),
        ("team-a", "red", "192.0.2.209", true),
        ("team-a", "red", "192.0.2.208", false),
        ("shop", "red", "192.0.2.209", false),
        ("shop", "blue", "198.51.100.14", true),
        ("shop", "blue", "198.51.100.15", false),
        ("shop", "blue", "198.51.100.32", true),
        ("shop", "blue", "198.51.100.50", true),
        ("shop", "blue", "198.51.100.60", true),
        ("shop", "red", "198.51.100.60", false),
        ("team-a", "blue", "198.51.100.60", false),
    ] {
        let all = format!(
            "{new}---
{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: web, namespace: {namespace}, labels: {{colour: {colour}}}}}
spec: {{type: LoadBalancer, loadBalancerIP: {address}, ports: [{{port: 80}}]}}
"
        );
        let (output, said, _) = run(&["validate"], &all);
        assert_eq!(output.status.success(), is_given, "{all}{said}");
    }
}

#[test]
fn a_pool_of_kube_vip_or_cilium_that_cannot_be_converted_is_named_and_left_out() {
    for (right, wrong, pool) in [
        ("192.0.2.210/29", "0.0.0.0/32", "cidr-team-a"),
        ("service.namespace", "service.name", "blue"),
        ("stop: 198.51.100.50", "stop: nonsense", "blue"),
        ("blocks", "blokcs", "blue"),
    ] {
        let (output, new, complained) = run(&["migrate", "config"], &FOREIGN.replace(right, wrong));
        assert_eq!(output.status.code(), Some(1), "{wrong}");
        assert!(
            complained.contains(pool) && !new.contains(pool),
            "{complained}{new}"
        );
    }
}

#[test]
fn a_pool_with_a_variable_is_left_out_with_the_advice_to_render_it() {
    let old = FOREIGN.replace("192.0.2.210/29", "${RANGE}");
    let (output, _, complained) = run(&["migrate", "config"], &old);
    assert_eq!(output.status.code(), Some(1));
    assert!(complained.contains("flux envsubst"), "{complained}");
}
