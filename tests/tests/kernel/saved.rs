//! A firewall saves all rules with `nft list ruleset`, and loads them again.

use std::time::Duration;

use ferrolb_tests::direct::Site;
use ferrolb_tests::manual::Manual;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

use crate::affinity::{addresses, ask, dual_stack};
use crate::foreign::all_answer;

const SOON: Duration = Duration::from_secs(20);

#[test]
fn saved_rules_load_again_and_serve_with_and_without_an_agent() {
    need!(
        "saved_rules_load_again_and_serve_with_and_without_an_agent",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = Solo::new("saved");
    let kept = std::fs::read_to_string(solo.manifests.path().join("kept.yaml")).unwrap();
    let hashed = "metadata: {annotations: {ferrolb.io/scheduler: mh}, ";
    solo.manifests
        .write("kept.yaml", &kept.replace("metadata: {", hashed));
    let mut solo = dual_stack(
        solo,
        "  sessionAffinity: ClientIP\n  loadBalancerSourceRanges: [172.17.0.0/16, 10.244.0.0/16]\n",
    );
    let (inside, sticky) = (solo.cluster_ip("web"), addresses(&solo).concat());
    // Without an agent, nobody announces.
    solo.client.netns.ip(&format!(
        "route add 172.17.255.0/24 via {}\n",
        solo.node.host.v4
    ));
    let serves = |solo: &Solo| {
        wait::expect("all answer", SOON, || all_answer(solo, inside));
        Vec::from_iter(
            sticky
                .iter()
                .map(|&to| ask(&solo.asker.netns, None, to).unwrap().pod),
        )
    };
    let pods = serves(&solo);
    solo.end(Signal::SIGKILL);
    let saved = solo.node.netns().sh("nft", &["list", "ruleset"]);
    assert!(saved.contains("172.17.0.0/16"), "{saved}");
    solo.node.netns().nft(&format!("flush ruleset\n{saved}"));
    assert_eq!(serves(&solo), pods);
    solo.start();
    serves(&solo);

    // Now they include a table that belongs to the running agent.
    let saved = solo.node.netns().sh("nft", &["list", "ruleset"]);
    assert!(saved.contains("flags owner"), "{saved}");
    solo.node.netns().nft(&format!("flush ruleset\n{saved}"));
    serves(&solo);
}

#[test]
fn the_manuals_command_saves_a_firewall_that_loads_beside_direct_forwarding() {
    need!(
        "the_manuals_command_saves_a_firewall_that_loads_beside_direct_forwarding",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[1, 1]);
    site.start();
    site.expect_targets(&[1, 1]);
    let (node, booted) = (site.nodes[0].netns(), Netns::new("booted"));
    let own = "table inet host {\n\tchain input {\n\t\ttcp dport 23 drop\n\t}\n}\n";
    node.nft(own);
    assert!(
        node.sh("nft", &["list", "tables"])
            .contains("ferrolb_direct")
    );
    let command = Manual::read(&["docs/host.md"]).block("docs/host.md", "nft list ruleset");
    booted.nft(&node.sh("sh", &["-c", &command.replace(">/etc/nftables.conf", "")]));
    assert_eq!(booted.sh("nft", &["list", "ruleset"]), own);
}
