//! A firewall saves all rules with `nft list ruleset`, and loads them again.

use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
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

#[test]
fn an_outdated_save_is_repaired_without_an_audit() {
    need!(
        "an_outdated_save_is_repaired_without_an_audit",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("outdated");
    solo.setup
        .extra
        .extend(["--audit", "3600"].map(str::to_owned));
    let (node, datapath) = (solo.node.netns().clone(), Datapath::current());
    let table = format!("table inet {}", datapath.table());
    // The save has one more port, and sends UDP to another target port.
    let current = std::fs::read_to_string(solo.manifests.path().join("web.yaml")).unwrap();
    let outdated = current.replace("port: 9001,", "port: 9001, targetPort: 61001,")
        + "  - {name: old, port: 61001}\n";
    solo.manifests.write("web.yaml", &outdated);
    solo.start();
    let (rules, servers) = (node.sh("nft", &["list", &table]), datapath.servers(&node));
    assert!(rules.contains(". 61001") && servers.contains(":61001"));
    let inside = solo.cluster_ip("web");
    let is_current = |solo: &Solo, what: &str| {
        wait::expect(what, SOON, || {
            let kernel = solo.kernel();
            if kernel.table.contains(". 61001") || kernel.servers.contains(":61001") {
                return Err(kernel.servers);
            }
            all_answer(solo, inside)
        });
    };
    solo.manifests.write("web.yaml", &current);
    is_current(&solo, "the change");

    for first in ["flush ruleset".to_owned(), format!("delete {table}")] {
        node.nft(&format!("{first}\n{rules}"));
        is_current(&solo, &first);
    }
    if datapath == Datapath::Ipvs {
        // A check must not find the empty table between the two commands.
        solo.node.agent().unwrap().signal(Signal::SIGSTOP);
        node.sh(
            "sh",
            &[
                "-c",
                &format!("ipvsadm -C; printf %s '{servers}' | ipvsadm -R"),
            ],
        );
        solo.node.agent().unwrap().signal(Signal::SIGCONT);
        is_current(&solo, "ipvsadm-restore");
    }
    solo.end(Signal::SIGKILL);
    node.nft(&format!("flush ruleset\n{rules}"));
    solo.start();
    is_current(&solo, "a reload without an agent");
}

#[test]
fn an_outdated_hand_back_table_is_repaired_however_it_was_loaded() {
    need!(
        "an_outdated_hand_back_table_is_repaired_however_it_was_loaded",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    const TABLE: &str = "ip ferrolb_hand_back";
    const DELETED_VIP: &str = "198.51.100.77";
    let mut site = Site::new(&[1, 1]);
    site.forwarding = "nat";
    site.start();
    let node = site.nodes[0].netns();
    wait::until("the table exists", SOON, || {
        node.sh("nft", &["list tables"]).contains(TABLE)
    });
    let list = || node.sh("nft", &["list table", TABLE]);
    let saved = format!(
        "{}add element {TABLE} addresses {{ {DELETED_VIP} }}",
        list()
    );
    // Only `delete` gives the table a new handle.
    for first in [
        format!("delete table {TABLE}"),
        format!("flush table {TABLE}"),
        "# no flush".to_owned(),
    ] {
        node.nft(&format!("{first}\n{saved}\n"));
        // Sooner than hand-back's audit.
        wait::until(&first, SOON / 2, || !list().contains(DELETED_VIP));
    }
}
