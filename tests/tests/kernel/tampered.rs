//! Changes of others that remove nothing, but keep the datapath from working.

use std::net::SocketAddr;
use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, http};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::Host;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{KEPT, Solo, WEB, service};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

use crate::foreign::{all_answer, essence};

const SOON: Duration = Duration::from_secs(20);
const STICKY: &str = "\
apiVersion: v1
kind: Service
metadata: {name: sticky}
spec: {sessionAffinity: ClientIP, selector: {app: web}, ports: [{port: 53, protocol: UDP}]}
";

#[test]
fn flags_policies_and_limits_of_others_are_taken_back_while_running_and_at_a_start() {
    need!(
        "flags_policies_and_limits_of_others_are_taken_back_while_running_and_at_a_start",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let mut solo = Solo::new("tampered");
    solo.setup.extra.extend(["--audit", "1"].map(str::to_owned));
    solo.manifests.write("sticky.yaml", STICKY);
    solo.start();
    let [inside, sticky] = ["web", "sticky"].map(|name| solo.cluster_ip(name));
    let (is_ipvs, table) = (
        Datapath::current() == Datapath::Ipvs,
        Datapath::current().table(),
    );
    let state = |solo: &Solo| {
        let limits = || solo.node.netns().sh("ipvsadm", &["-Ln", "--thresholds"]);
        (
            is_ipvs && limits().contains(" 7777 "),
            essence(&solo.kernel()),
        )
    };
    let before = state(&solo);
    let limit = format!("-e -t {WEB}:80 -r {}:8000 -m -x 7777", solo.servers[0].v4);
    let edit = |more| format!("-E -u {sticky}:53 -s rr -p 10800 {more}");
    let drops = |chain| format!("add chain inet {table} {chain} {{ policy drop ; }}");
    let last = if is_ipvs {
        "postrouting"
    } else {
        "nat_postrouting"
    };
    let mut changes = vec![
        (
            "nft",
            format!("add table inet {table} {{ flags dormant ; }}"),
        ),
        ("nft", drops("input")),
        ("nft", drops(last)),
    ];
    if is_ipvs {
        changes.extend(
            [limit, edit("--netmask 255.0.0.0"), edit("--ops")].map(|change| ("ipvsadm", change)),
        );
    }
    for (program, change) in &changes {
        let words: Vec<&str> = change.split(' ').collect();
        let repaired = |solo: &Solo| {
            wait::until(&format!("repaired: {change}"), SOON, || {
                state(solo) == before
            });
            wait::expect(change, SOON, || all_answer(solo, inside));
        };
        solo.node.netns().sh(program, &words);
        repaired(&solo);
        solo.end(Signal::SIGKILL);
        solo.node.netns().sh(program, &words);
        assert!(state(&solo) != before, "{change}");
        solo.start();
        repaired(&solo);
    }
}

/// A node with a Service that only its client may use, and another machine.
fn ranged(name: &str) -> (Solo, Host) {
    let mut solo = Solo::new(name);
    let more = format!(
        "  externalTrafficPolicy: Local\n  loadBalancerSourceRanges: [{}/32]\n",
        solo.client.v4
    );
    let ports = "  - {name: http, port: 80, targetPort: 8000}\n";
    solo.manifests
        .write("kept.yaml", &service("kept", KEPT, &more, ports));
    let stranger = solo.lan.plug("stranger", 101);
    solo.start();
    (solo, stranger)
}

/// Many of these get no answer, so it does not wait long. Whoever expects one asks again.
fn request() -> Result<(), std::io::ErrorKind> {
    let ask = Ask {
        timeout: Duration::from_millis(500) * wait::slowness(),
        source_port: fresh_port(),
        ..Ask::default()
    };
    let answer = http(SocketAddr::from((KEPT, 80)), ask);
    answer.map(drop).map_err(|error| error.kind())
}

#[test]
fn source_ranges_hold_for_packets_that_others_keep_from_conntrack() {
    need!(
        "source_ranges_hold_for_packets_that_others_keep_from_conntrack",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let (solo, stranger) = ranged("notrack");
    let is_served = || {
        wait::expect("the client is served", SOON, || {
            solo.client.netns.run(request)
        })
    };
    is_served();
    solo.node.netns().nft(
        "table ip theirs { chain raw { type filter hook prerouting priority raw; tcp dport 80 notrack; }; }",
    );
    match Datapath::current() {
        Datapath::Ipvs => is_served(),
        // NAT needs conntrack.
        Datapath::Nftables => assert_eq!(
            solo.client.netns.run(request),
            Err(std::io::ErrorKind::TimedOut)
        ),
    }
    assert_eq!(
        stranger.netns.run(request).err(),
        Some(std::io::ErrorKind::TimedOut)
    );
}

#[test]
fn source_ranges_hold_for_packets_that_conntrack_calls_invalid() {
    need!(
        "source_ranges_hold_for_packets_that_conntrack_calls_invalid",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    let (solo, stranger) = ranged("invalid");
    let node = solo.node.netns();
    node.nft(
        "table ip seen { set invalid { type ipv4_addr; flags dynamic; }; \
         chain in { type filter hook prerouting priority -199; ct state invalid add @invalid { ip saddr }; }; }",
    );
    for host in [&stranger, &solo.client] {
        // SYN and FIN. Newer kernels do not carry out `tcp flags set`.
        host.netns.nft(
            "table ip odd { chain out { type filter hook output priority 0; tcp dport 80 @th,104,8 set 3; }; }",
        );
        wait::expect("an invalid packet arrives", SOON, || {
            let answer = host.netns.run(request);
            if Datapath::current() == Datapath::Nftables {
                // It cannot be translated, whoever sends it.
                assert_eq!(answer, Err(std::io::ErrorKind::TimedOut));
            }
            let seen = node.sh("nft", &["list", "set", "ip", "seen", "invalid"]);
            seen.contains(&host.v4.to_string())
                .then_some(())
                .ok_or(seen)
        });
    }
    let connections = Datapath::current().connections(node);
    let are_scheduled =
        [&stranger, &solo.client].map(|host| connections.contains(&host.v4.to_string()));
    assert_eq!(
        are_scheduled,
        [false, Datapath::current() == Datapath::Ipvs],
        "{connections}"
    );
}
