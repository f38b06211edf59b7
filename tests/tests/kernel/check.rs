//! `ferrolb check` on a machine that can run a node, and on one that already runs something there. And the
//! datapath that a node finds by itself.

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::Solo;

use crate::foreign::all_answer;

#[test]
fn a_machine_is_checked_before_a_node_runs_there_and_while_its_ports_are_taken() {
    need!(
        "a_machine_is_checked_before_a_node_runs_there_and_while_its_ports_are_taken",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("check");
    let check = |solo: &Solo| {
        let output = solo.ferrolb(&["check", "--proxy", Datapath::current().name()]);
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), said)
    };
    let (code, said) = check(&solo);
    assert_eq!(code, Some(0), "{said}");
    let steps = 5 + usize::from(Datapath::current() == Datapath::Ipvs);
    assert_eq!(said.matches("ok     ").count(), steps, "{said}");
    solo.start();
    let (code, said) = check(&solo);
    assert_eq!(code, Some(3), "{said}");
    assert!(
        said.contains("FAULT  another process is using TCP 10256"),
        "{said}"
    );
    let said = solo.ferrolb(&["check", "--proxy=none"]).stdout;
    let said = String::from_utf8_lossy(&said);
    let left = format!("has left the table `inet {}`", Datapath::current().table());
    assert!(said.contains(&left), "{said}");
}

#[test]
fn auto_takes_ipvs_where_the_kernel_has_it_and_nftables_elsewhere() {
    need!(
        "auto_takes_ipvs_where_the_kernel_has_it_and_nftables_elsewhere",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let expected = if Need::IpVs.met() {
        Datapath::Ipvs
    } else {
        Datapath::Nftables
    };
    let mut solo = Solo::new("auto");
    solo.setup.proxy = "auto".to_owned();
    solo.start();
    assert_eq!(
        solo.node.status(&solo.setup).unwrap()["proxy"],
        expected.name()
    );
    let tables = solo.node.netns().sh("nft", &["list", "tables"]);
    let names = Vec::from_iter(tables.lines().filter_map(|line| line.split(' ').nth(2)));
    assert_eq!(
        names,
        [expected.table(), "ferrolb_intact", "ferrolb_flush_guard"]
    );
    all_answer(&solo, solo.cluster_ip("web")).unwrap();
}

#[test]
fn nothing_leaves_a_node_without_working_rules_unnoticed() {
    need!(
        "nothing_leaves_a_node_without_working_rules_unnoticed",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("no-proxy");
    let node = solo.node.netns().clone();
    node.sh("nft", &["table ip filter { chain FORWARD { type filter hook forward priority filter; policy drop; }; }"]);
    let said = solo
        .ferrolb(&["check", "--proxy", Datapath::current().name()])
        .stdout;
    assert!(String::from_utf8_lossy(&said).contains("iptables -I FORWARD"));
    node.sh(
        "nft",
        &["delete table ip filter; table ip kube-proxy { chain services { }; }"],
    );

    solo.start();
    solo.node.drop_agent();
    solo.setup.proxy = "none".to_owned();
    solo.node.start_agent(&solo.setup);
    ferrolb_tests::wait::until(
        "the agent reports it",
        std::time::Duration::from_secs(30),
        || {
            let status = solo.node.status(&solo.setup).unwrap_or_default();
            status["problems"]
                .to_string()
                .contains("has no service proxy")
        },
    );
    assert_eq!(
        solo.ferrolb(&["migrate", "clean", "--yes"]).status.code(),
        Some(1)
    );
    let tables = node.sh("nft", &["list", "tables"]);
    assert!(
        tables.contains("kube-proxy") && tables.contains(Datapath::current().table()),
        "{tables}"
    );
    assert!(
        solo.ferrolb(&["migrate", "clean", "--yes", "--force"])
            .status
            .success()
    );
    assert!(!node.sh("nft", &["list", "tables"]).contains("kube-proxy"));
}
