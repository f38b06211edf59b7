//! Other software owns bits of the packet mark, and reads them after the datapath.

use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, udp};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::wait;

use crate::affinity::{addresses, ask, dual_stack};

/// Marks requests before the datapath as a network plugin does, and drops those that have another mark afterwards.
const PLUGIN: &str = "table inet plugin {
  chain give { th dport { 70, 30900 } meta mark set 0xd1400001; }
  chain check { th dport { 9000, 9001 } meta mark != 0xd1400001 counter drop; }
  chain before { type filter hook prerouting priority mangle; }
  chain input { type filter hook input priority filter; jump give; }
  chain own { type filter hook output priority mangle; jump give; }
  chain forwarded { type filter hook output priority raw; jump check; }
  chain output { type filter hook output priority filter; jump check; }
  chain last { type filter hook postrouting priority 300; jump check; }
}
";

fn marks_are_kept(what: &str, more: &str) {
    let solo = Solo::new(what);
    let by_interface = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\n\
                        detectLocalMode: InterfaceNamePrefix\ndetectLocal: {interfaceNamePrefix: veth}\n";
    solo.manifests.write("kube-proxy-config.yaml", by_interface);
    let solo = dual_stack(solo, &format!("  externalTrafficPolicy: Local\n{more}"));
    let (node, all) = (solo.node.netns(), addresses(&solo));
    for [balancer, ..] in all {
        wait::expect("it is announced", Duration::from_secs(30), || {
            ask(&solo.client.netns, None, balancer)
        });
    }
    node.nft(PLUGIN);
    if Datapath::current() == Datapath::Nftables {
        // Its requests do not pass the input hook.
        node.nft("add rule inet plugin before jump give");
    }
    let marks_connections =
        "add rule inet plugin before ct mark set 7\nadd rule inet plugin own ct mark set 7\n";
    for rules in ["", marks_connections] {
        node.nft(rules);
        for (netns, count) in [(&solo.client.netns, 2), (&solo.asker.netns, 3), (node, 3)] {
            for &to in all.iter().flat_map(|family| &family[..count]) {
                let datagram = Ask {
                    source_port: fresh_port(),
                    ..Ask::default()
                };
                let answers = (ask(netns, None, to), netns.run(move || udp(to, datagram)));
                assert!(
                    matches!(answers, (Ok(_), Ok(_))),
                    "{} to {to} with {rules:?}: {answers:?}",
                    netns.name()
                );
            }
        }
    }
    let checked = node.sh("nft", &["list", "chain", "inet", "plugin", "check"]);
    assert!(checked.contains("packets 0 "), "{checked}");
}

#[test]
fn packets_to_a_local_service_keep_the_marks_of_others() {
    need!(
        "packets_to_a_local_service_keep_the_marks_of_others",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    marks_are_kept("marks", "");
    marks_are_kept("marks-affinity", "  sessionAffinity: ClientIP\n");
}
