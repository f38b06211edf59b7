//! A node with so many Services that addresses are served before `kube-ipvs0` shows them.

use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{KEPT, Solo, WEB};
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

use crate::foreign::all_answer;

const MANY: usize = 1200;

/// A node that has the addresses of all its many Services.
fn listed(name: &str, options: &[&str]) -> Solo {
    let mut solo = Solo::new(name);
    let service = |n| {
        format!(
            "--- {{apiVersion: v1, kind: Service, metadata: {{name: s{n}}}, spec: {{ports: [{{port: 80}}]}}}}\n"
        )
    };
    solo.manifests
        .write("many.yaml", &(0..MANY).map(service).collect::<String>());
    solo.setup
        .extra
        .extend(options.iter().map(|&option| option.to_owned()));
    solo.start();
    let netns = solo.node.netns();
    wait::expect("all addresses are local", Duration::from_secs(30), || {
        let count = Datapath::current().addresses(netns).len();
        (count == MANY + 4).then_some(()).ok_or(count)
    });
    solo
}

#[test]
fn ipvs_only_every_address_appears_on_the_dummy_and_is_served_without_that_too() {
    need!(
        "ipvs_only_every_address_appears_on_the_dummy_and_is_served_without_that_too",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    let mut solo = listed("many", &[]);
    let (netns, inside) = (solo.node.netns().clone(), solo.cluster_ip("web"));
    // Without an agent, nobody adds them again, and nobody announces them.
    solo.end(Signal::SIGKILL);
    for address in [WEB, KEPT, inside] {
        netns.ip(&format!("addr del {address}/32 dev kube-ipvs0\n"));
        solo.client
            .netns
            .ip(&format!("route add {address} via {}\n", solo.node.host.v4));
    }
    wait::expect("all answer", Duration::from_secs(10), || {
        all_answer(&solo, inside)
    });
}

#[test]
fn single_changes_among_many_services_are_repaired() {
    need!(
        "single_changes_among_many_services_are_repaired",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let solo = listed("single", &["--audit", "1"]);
    let (netns, inside) = (solo.node.netns(), solo.cluster_ip("web"));
    let run = |command: &str| {
        let words: Vec<&str> = command.split(' ').collect();
        netns.sh(words[0], &words[1..])
    };
    let real = format!("{}:8000", solo.servers[0].v4);
    let server = format!("ipvsadm -Ln -t {WEB}:80");
    let of_ipvs = [
        (format!("ipvsadm -d -t {WEB}:80 -r {real}"), server.clone()),
        (format!("ipvsadm -E -t {WEB}:80 -s wlc"), server),
        (
            format!("ip route replace table local local {inside} dev kube-ipvs0 src {inside}"),
            format!("ip route show table local {inside}"),
        ),
    ];
    let list = |what: &str| format!("nft list {what}");
    let of_nftables = [
        (
            "nft flush map inet ferrolb_nft slots4".to_owned(),
            list("map inet ferrolb_nft slots4"),
        ),
        (
            format!("nft delete element inet ferrolb_nft vip4 {{ {WEB} }}"),
            list("set inet ferrolb_nft vip4"),
        ),
        (
            format!("ip route del table local local {inside}"),
            format!("ip route show table local {inside}"),
        ),
    ];
    let changes = match Datapath::current() {
        Datapath::Ipvs => of_ipvs,
        Datapath::Nftables => of_nftables,
    };
    // The elements of a set have no order.
    let shown = |command: &str| {
        let mut words = Vec::from_iter(
            run(command)
                .split([' ', ',', '\n', '\t'])
                .map(str::to_owned),
        );
        words.sort();
        words
    };
    for (change, shown_by) in changes {
        let before = shown(&shown_by);
        // The check for a flush may come upon the change before the audit does.
        let repairs = || solo.node.agent_log().matches("; repairing ").count();
        let repaired = repairs();
        run(&change);
        wait::until(&change, Duration::from_secs(60), || {
            repairs() > repaired && shown(&shown_by) == before
        });
    }
}
