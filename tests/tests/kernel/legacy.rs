//! What kube-proxy left in the tables of `iptables-legacy`. That program writes the rules, and reads what is left of them.

use std::time::Duration;

use ferrolb_tests::need::Need;
use ferrolb_tests::node::problems;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};

/// Lines with `KUBE-S` or `KUBE-FORWARD` must go. All others stay, with their counters. No packet of the test passes these chains.
const RULES: &str = "\
*filter
:KUBE-FIREWALL - [0:0]
:KUBE-FORWARD - [0:0]
:ZONE - [0:0]
[1:10] -A FORWARD -i none -j KUBE-FORWARD
[2:20] -A FORWARD -i none
[3:30] -A FORWARD -i none -j KUBE-FORWARD
[4:40] -A FORWARD -i none -g ZONE
[5:50] -A KUBE-FIREWALL -j DROP
[6:60] -A KUBE-FORWARD -j ACCEPT
[7:70] -A ZONE -p tcp -m tcp --dport 22 -m comment --comment ours -j KUBE-FIREWALL
COMMIT
*nat
:CNI-HOSTPORT-SETMARK - [0:0]
:KUBE-MARK-MASQ - [0:0]
:KUBE-SERVICES - [0:0]
:KUBE-SVC-ABC - [0:0]
[1:10] -A PREROUTING -i none -j KUBE-SERVICES
[2:20] -A CNI-HOSTPORT-SETMARK -j KUBE-MARK-MASQ
[3:30] -A KUBE-MARK-MASQ -j RETURN
[4:40] -A KUBE-SERVICES -j KUBE-SVC-ABC
[5:50] -A KUBE-SVC-ABC -j KUBE-MARK-MASQ
COMMIT
";

#[test]
fn chains_of_kube_proxy_in_iptables_legacy_are_named_and_removed_and_all_other_rules_stay() {
    need!(
        "chains_of_kube_proxy_in_iptables_legacy_are_named_and_removed_and_all_other_rules_stay",
        Need::Root,
        Need::Datapath,
        Need::Tool("iptables-legacy"),
        Need::Ferrolb
    );
    let mut solo = Solo::new("xtables");
    let (node, file) = (solo.node.netns().clone(), solo.folder().join("rules"));
    std::fs::write(&file, RULES).unwrap();
    let programs = ["iptables-legacy", "ip6tables-legacy"];
    for program in programs {
        node.sh(
            &format!("{program}-restore"),
            &["--wait", "--counters", file.to_str().unwrap()],
        );
    }
    let saved = || {
        let all = programs
            .map(|program| node.sh(&format!("{program}-save"), &["--counters"]))
            .concat();
        // Comments have the time, and policies count the packets of the test.
        let is_steady = |line: &&str| !line.starts_with('#') && !line.contains(" ACCEPT [");
        Vec::from_iter(all.lines().filter(is_steady).map(str::to_owned))
    };
    let before = saved();
    solo.start();
    let said = || {
        solo.node
            .status(&solo.setup)
            .map(|status| format!("{:?}", problems(&status)))
    };
    let named = said().unwrap();
    assert!(
        named.contains("kube-proxy left 6 iptables chains"),
        "{named}"
    );

    let listed = solo.ferrolb(&["migrate", "clean"]);
    let listed = String::from_utf8_lossy(&listed.stdout);
    for line in [
        "chain KUBE-SERVICES of table ip6 nat of iptables-legacy",
        "chain KUBE-MARK-MASQ of table ip nat of iptables-legacy stays",
    ] {
        assert!(listed.contains(line), "{listed}");
    }
    assert_eq!(saved(), before);

    let removed = solo.ferrolb(&["migrate", "clean", "--yes"]);
    assert!(removed.status.success(), "{removed:?}");
    let stays = |line: &String| !line.contains("KUBE-S") && !line.contains("KUBE-FORWARD");
    assert_eq!(saved(), Vec::from_iter(before.into_iter().filter(stays)));
    wait::expect("the problem is gone", Duration::from_secs(10), || {
        said().and_then(|text| (!text.contains("kube-proxy")).then_some(()).ok_or(text))
    });
}
