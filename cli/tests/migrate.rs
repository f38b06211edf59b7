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
    assert_eq!(run(&["validate"], &new).1, "4 valid objects, no problem\n");
}
