//! The pool is on the LAN of `eth0`, and the node's default route leads through `eth1`. `explain` and `check` say so, and the commands
//! that they print make the Services reachable.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{ROUTER4, ROUTER6};
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{KEPT, Solo, WEB};
use ferrolb_tests::wait;

const SOON: Duration = Duration::from_secs(20);

fn says(solo: &Solo, command: &str) -> (Option<i32>, String) {
    let socket = format!("--socket={}", solo.node.socket(&solo.setup).display());
    let arguments: Vec<&str> = command.split(' ').chain([socket.as_str()]).collect();
    let output = solo.ferrolb(&arguments);
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Runs the commands that follow a text.
fn cure(solo: &Solo, text: &str, after: &str, router: IpAddr) {
    let commands = text
        .split_once(after)
        .and_then(|(_, rest)| rest.split('`').nth(1));
    let commands = commands.unwrap_or_else(|| panic!("no commands after {after:?}: {text}"));
    let commands = commands.replace("ROUTER", &router.to_string());
    solo.node.netns().sh("sh", &["-c", &commands]);
}

fn connects(from: &Netns, to: impl Into<IpAddr>, within: Duration) -> bool {
    let to = SocketAddr::new(to.into(), 80);
    from.run(move || TcpStream::connect_timeout(&to, within).is_ok())
}

#[test]
fn replies_that_leave_by_another_interface_are_named_and_the_printed_commands_cure_that() {
    need!(
        "replies_that_leave_by_another_interface_are_named_and_the_printed_commands_cure_that",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("reply-path");
    let (node, router) = (solo.node.netns().clone(), solo.lan.netns().clone());
    let far = Netns::new("far");
    router.sysctl("net/ipv4/ip_forward", "1").unwrap();
    router.ip(&format!(
        "link add far type veth peer name eth0 netns {}\nlink set far up\naddr add 198.51.100.1/24 dev far\n",
        far.tid()
    ));
    far.ip(
        "link set eth0 up\naddr add 198.51.100.7/24 dev eth0\nroute add default via 198.51.100.1\n",
    );
    // Nothing comes back from there, as from a router that checks sources.
    node.ip(
        "link add eth1 type veth peer name veth-end\nlink set veth-end up\nlink set eth1 up\n\
             addr add 203.0.113.1/24 dev eth1\naddr add fd00:99::1/64 dev eth1 nodad\n\
             route replace default via 203.0.113.254\nroute replace default via fd00:99::2\n",
    );

    let (_, before) = says(&solo, "check");
    cure(
        &solo,
        &before,
        "only for a pool in fd00:17::/",
        ROUTER6.into(),
    );
    let (_, before) = says(&solo, "check");
    assert!(!before.contains("fd00:17::"), "{before}");
    assert!(
        before.contains("only for a pool in 172.17.0.0/16"),
        "{before}"
    );

    solo.start();
    let warning = "warn   requests arrive on eth0";
    for command in ["check", "explain web"] {
        let (code, text) = says(&solo, command);
        assert!(code == Some(0) && text.contains(warning), "{text}");
    }
    node.sysctl("net/ipv4/conf/all/rp_filter", "1").unwrap();
    // First the default route is wrong, then a more specific one.
    for route in ["", "route add 198.51.100.0/24 via 203.0.113.254\n"] {
        node.ip(route);
        if Datapath::current() == Datapath::Nftables {
            // Its cure loosens the filter.
            node.sysctl("net/ipv4/conf/eth0/rp_filter", "0").unwrap();
        }
        assert!(!connects(&far, WEB, Duration::from_millis(300)));
        let (code, text) = says(&solo, "explain web --client 198.51.100.7");
        assert_eq!(code, Some(3), "{text}");
        cure(&solo, &text, "client's packets on eth0", ROUTER4.into());
        for from in [&far, &solo.client.netns, &solo.asker.netns] {
            for to in [WEB, KEPT] {
                wait::until(&format!("{from:?} reaches {to}"), SOON, || {
                    connects(from, to, SOON)
                });
            }
        }
        // With nftables, the route depends on a mark, and `explain` does not check the rule that sets the mark.
        let explained = match Datapath::current() {
            Datapath::Ipvs => "ok     replies leave",
            Datapath::Nftables => "leave by eth0, provided that they get the mark",
        };
        for (command, expected) in [
            ("check", "ok     replies leave"),
            ("explain web --client 198.51.100.7", explained),
        ] {
            let (code, text) = says(&solo, command);
            assert!(code == Some(0) && text.contains(expected), "{text}");
        }
    }

    let expected = match Datapath::current() {
        Datapath::Ipvs => {
            node.sh("ipvsadm", &["--set", "77", "0", "0"]);
            "IPVS expires them after 77 s"
        }
        Datapath::Nftables => {
            node.sysctl("net/netfilter/nf_conntrack_tcp_timeout_established", "77")
                .unwrap();
            "conntrack expires them after 77 s"
        }
    };
    for (command, is_said) in [("explain web", false), ("explain web -o wide", true)] {
        let (_, text) = says(&solo, command);
        assert_eq!(text.contains(expected), is_said, "{text}");
    }
}
