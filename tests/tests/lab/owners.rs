//! Addresses that one node takes while ferrolb runs: the pool names their owners, so no Service gets them.

use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::wait;

use crate::addresses::{announcing, needs, problems};

/// Runs commands of `ip` on node-2, and waits until node-1 warns about the pool with all these words.
fn named_after(commands: &str, words: &[&str]) {
    let cluster = announcing();
    let netns = cluster.node("node-2").netns();
    netns.sysctl("net/ipv4/nexthop_compat_mode", "0").unwrap();
    netns.ip(commands);
    named(&cluster, "metallb-system/config", words);
}

fn named(cluster: &Cluster, pool: &str, words: &[&str]) {
    wait::expect("the pool names the owners", Duration::from_secs(10), || {
        let said = problems(cluster, "node-1", pool)?.concat();
        let all = words.iter().all(|word| said.contains(word));
        all.then_some(()).ok_or(said)
    });
}

#[test]
fn an_address_with_a_lifetime_belongs_to_its_node() {
    needs!("an_address_with_a_lifetime_belongs_to_its_node");
    named_after(
        "addr add 172.17.255.4/16 dev eth0 valid_lft 3600 preferred_lft 3600\n\
         addr add 172.17.255.6/32 dev eth0 valid_lft 3600 preferred_lft 3600\n\
         addr add 172.17.255.8/32 dev eth0 valid_lft 3600 preferred_lft 0\n",
        &[
            ".4 belongs to Node node-2",
            ".6 belongs to Node node-2",
            ".8 belongs to Node node-2",
        ],
    );
}

#[test]
fn many_subnets_do_not_hide_what_a_pool_has() {
    needs!("many_subnets_do_not_hide_what_a_pool_has");
    let many = (0..100).map(|n| format!("addr add 172.16.{n}.1/24 dev eth0\n"));
    named_after(
        &(many.collect::<String>() + "addr add 172.17.255.4/16 dev eth0\n"),
        &["172.17.255.4 belongs to Node node-2"],
    );
}

#[test]
fn a_new_gateway_is_known_at_once() {
    needs!("a_new_gateway_is_known_at_once");
    named_after(
        "route add 198.51.100.0/24 via 172.17.255.4\n\
         route add 203.0.113.0/24 table 7 via 172.17.255.6\n",
        &[".4 belongs to a gateway", ".6 belongs to a gateway"],
    );
}

#[test]
fn a_gateway_behind_a_nexthop_object_is_known() {
    needs!("a_gateway_behind_a_nexthop_object_is_known");
    named_after(
        "nexthop add id 1 via 172.17.255.4 dev eth0\n\
         route add 198.51.100.0/24 nhid 1\n",
        &[".4 belongs to a gateway"],
    );
}

#[test]
fn a_broadcast_address_of_its_own_and_the_subnet_of_a_peer_are_known() {
    needs!("a_broadcast_address_of_its_own_and_the_subnet_of_a_peer_are_known");
    let cluster = announcing();
    cluster
        .node("node-2")
        .netns()
        .ip("addr add 172.17.9.9/16 brd 172.17.200.4 dev eth0\n\
         addr add 10.6.0.1 peer 172.17.200.9/30 dev eth0\n");
    cluster.manifests.migrate();
    // A pool is warned about the ends of subnets only if it names them one by one.
    cluster.manifests.write(
        "single.yaml",
        "{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: single}, \
         spec: {addresses: [172.17.200.4/32, 172.17.200.8/32]}}",
    );
    let words = [
        ".4 belongs to subnet 172.17.0.0/16 as its broadcast",
        ".8 belongs to subnet 172.17.200.8/30 as its network",
    ];
    named(&cluster, "metallb-system/single", &words);
}
