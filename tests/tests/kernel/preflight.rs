//! `ferrolb check` and `--proxy auto` on hosts with missing modules, firewalls and an earlier datapath.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::kernel_modules::{Module, hide};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::solo::{Solo, service};
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

use crate::cleanup::KernelState;

const SOON: Duration = Duration::from_secs(30);

/// Runs a shell command in which `$0` is ferrolb, and checks its exit code and output.
#[track_caller]
fn expect(netns: &Netns, command: &str, code: i32, text: &str) {
    let output = netns.output("sh", &["-c", command, ferrolb().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains(text), "{command}: {said}");
}

fn check_command() -> String {
    format!("$0 check --proxy {}", Datapath::current().name())
}

fn input_chain(rules: &str) -> String {
    format!("table inet host {{ chain input {{ type filter hook input priority 10; {rules}; }}; }}")
}

/// Runs an agent until it serves, and checks its datapath and the reason.
#[track_caller]
fn serves_with(solo: &mut Solo, proxy: &str, datapath: Datapath, reason: &str) {
    solo.setup.proxy = proxy.to_owned();
    solo.start();
    let status = solo.node.status(&solo.setup).unwrap();
    assert_eq!(status["proxy"], datapath.name(), "{status}");
    assert!(
        status["proxyReason"].to_string().contains(reason),
        "{status}"
    );
    let file = solo.folder().join("node-1/state/datapath");
    wait::until("the datapath is recorded", SOON, || {
        fs::read_to_string(&file).is_ok_and(|name| name == datapath.name())
    });
    solo.end(Signal::SIGTERM);
}

/// Removes the datapath from the kernel, but leaves the state directory as a reboot does.
fn reboot(solo: &Solo) {
    let other = solo.folder().to_str().unwrap();
    let output = solo.ferrolb(&["cleanup", "--state", other]);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_check_with_the_capabilities_of_the_pod_changes_nothing() {
    need!(
        "a_check_with_the_capabilities_of_the_pod_changes_nothing",
        Need::Root,
        Need::Datapath,
        Need::Tool("setpriv"),
        Need::Ferrolb
    );
    let netns = Netns::new("dry-run");
    let next_index = || {
        netns.ip("link add probe type bridge\n");
        let link = netns.sh("ip", &["-o", "link", "show", "probe"]);
        netns.ip("link del probe\n");
        link.split(':').next().unwrap().parse::<u32>().unwrap()
    };
    let (index, before) = (next_index(), KernelState::of(&netns));
    let confined = "setpriv --bounding-set=-all,+net_admin,+net_raw";
    expect(
        &netns,
        &format!("{confined} {}", check_command()),
        0,
        "the kernel has nftables",
    );
    before.same(&KernelState::of(&netns), "after a check");
    assert_eq!(next_index(), index + 1, "an interface came and went");
}

#[test]
fn a_check_fails_if_the_sysctls_are_read_only() {
    need!(
        "a_check_fails_if_the_sysctls_are_read_only",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let netns = Netns::new("read-only");
    netns.sysctl("net/ipv4/ip_forward", "0").unwrap();
    let script = format!(
        "mount -o bind,ro /proc/sys /proc/sys && {}",
        check_command()
    );
    expect(
        &netns,
        &format!("unshare -m sh -c '{script}' $0"),
        3,
        "read-only",
    );
}

#[test]
fn a_kernel_without_a_datapath_is_a_fault_and_can_still_announce() {
    need!(
        "a_kernel_without_a_datapath_is_a_fault_and_can_still_announce",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    for (module, name) in [
        (Module::NfTables, "no nf_tables"),
        (Module::Fib, "nft_fib_inet"),
    ] {
        let mut solo = Solo::new("no-module");
        hide(solo.node.netns(), &[module]);
        expect(solo.node.netns(), &check_command(), 3, name);
        expect(solo.node.netns(), "$0 check --proxy auto", 3, "proxy=none");
        expect(solo.node.netns(), "$0 check --proxy none", 0, "ok");
        solo.node.start_agent(&solo.setup);
        wait::until("the agent names the fix", SOON, || {
            solo.node.agent_log().contains("proxy=none")
        });
        solo.node.drop_agent();
        solo.setup.proxy = "none".to_owned();
        solo.start();
    }
}

#[test]
fn ipvs_only_auto_falls_back_without_dummy_even_after_a_failed_start_with_ipvs() {
    need!(
        "ipvs_only_auto_falls_back_without_dummy_even_after_a_failed_start_with_ipvs",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    let mut solo = Solo::new("no-dummy");
    hide(solo.node.netns(), &[Module::Dummy]);
    expect(
        solo.node.netns(),
        "$0 check --proxy ipvs",
        3,
        "modprobe dummy",
    );
    solo.setup.proxy = "ipvs".to_owned();
    solo.node.start_agent(&solo.setup);
    wait::until("the agent fails", SOON, || {
        solo.node.agent_log().contains("modprobe dummy")
    });
    solo.node.drop_agent();
    serves_with(&mut solo, "auto", Datapath::Nftables, "dummy");
}

#[test]
fn ipvs_only_auto_falls_back_in_a_user_namespace() {
    need!(
        "ipvs_only_auto_falls_back_in_a_user_namespace",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    let netns = Netns::new("user");
    for (proxy, code) in [("auto", 0), ("ipvs", 3)] {
        expect(
            &netns,
            &format!("unshare -Urn $0 check --proxy {proxy}"),
            code,
            "user namespace",
        );
    }
}

#[test]
fn ipvs_only_auto_avoids_ipvs_only_behind_a_default_deny_input_chain() {
    need!(
        "ipvs_only_auto_avoids_ipvs_only_behind_a_default_deny_input_chain",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Tool("iptables-legacy"),
        Need::Ferrolb
    );
    let (ipvs, nftables) = ("chose ipvs", "chose nftables, because a host firewall");
    let nft = |rules| format!("nft '{}'", input_chain(rules));
    let mut cases = vec![
        (nft("policy drop"), nftables),
        (
            nft("iif lo accept; reject with icmpx admin-prohibited"),
            nftables,
        ),
        (nft("counter drop"), nftables),
        (nft("tcp dport 23 drop; accept"), ipvs),
        (
            nft("policy drop") + " && ip link add kube-ipvs0 type dummy",
            ipvs,
        ),
        ("ip6tables-legacy -w -A INPUT -j DROP".to_owned(), nftables),
    ];
    for program in ["iptables-nft", "iptables-legacy"] {
        for (rule, choice) in [
            ("-P INPUT DROP", nftables),
            ("-A INPUT -j REJECT", nftables),
            ("-A INPUT -s 192.0.2.1 -j REJECT", ipvs),
            ("-A INPUT -m conntrack --ctstate INVALID -j DROP", ipvs),
            ("-P FORWARD DROP", ipvs),
        ] {
            cases.push((format!("{program} -w {rule}"), choice));
        }
    }
    for (setup, choice) in cases {
        expect(
            &Netns::new("firewall"),
            &format!("{setup} && $0 check --proxy auto"),
            0,
            choice,
        );
    }
}

#[test]
fn ipvs_only_auto_keeps_a_datapath_until_a_flag_or_a_cleanup_changes_it() {
    need!(
        "ipvs_only_auto_keeps_a_datapath_until_a_flag_or_a_cleanup_changes_it",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    for (first, other) in [
        (Datapath::Ipvs, Datapath::Nftables),
        (Datapath::Nftables, Datapath::Ipvs),
    ] {
        let mut solo = Solo::new("keep");
        let (netns, file) = (
            solo.node.netns().clone(),
            solo.folder().join("node-1/state/datapath"),
        );
        let favour = |datapath| {
            netns.nft("flush ruleset\n");
            if datapath == Datapath::Nftables {
                netns.nft(&(input_chain("policy drop; iif lo accept") + "\n"));
            }
        };
        favour(first);
        serves_with(&mut solo, "auto", first, "because");
        // Earlier releases wrote no file.
        for (is_upgrade, is_reboot) in [(true, false), (false, true), (true, true)] {
            if is_upgrade {
                fs::remove_file(&file).unwrap();
            }
            if is_reboot {
                reboot(&solo);
            }
            favour(other);
            serves_with(&mut solo, "auto", first, "already uses it");
        }
        assert!(solo.cleanup().status.success());
        serves_with(&mut solo, "auto", other, "because");
        serves_with(&mut solo, first.name(), first, "null");
        reboot(&solo);
        fs::remove_file(file.with_file_name("sysctls.json")).unwrap();
        serves_with(&mut solo, "auto", first, "already uses it");
    }
}

#[test]
fn the_ports_of_the_node_are_protected_without_inet_diag() {
    need!(
        "the_ports_of_the_node_are_protected_without_inet_diag",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("no-diag");
    hide(solo.node.netns(), &[Module::InetDiag]);
    let ip = solo.node.host.v4;
    let _sockets = solo.node.netns().run(move || {
        (
            TcpListener::bind((ip, 81)).unwrap(),
            UdpSocket::bind((ip.to_ipv6_mapped(), 82)).unwrap(),
        )
    });
    let pool = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: own, namespace: metallb-system}";
    solo.manifests.write(
        "own-pool.yaml",
        &format!("{pool}\nspec: {{addresses: [{ip}/32]}}\n"),
    );
    solo.start();
    for (port, protocol, is_free) in [
        (81, "TCP", false),
        (82, "TCP", true),
        (82, "UDP", false),
        (81, "UDP", true),
    ] {
        let ports = format!("  - {{port: {port}, protocol: {protocol}, targetPort: 8000}}\n");
        solo.manifests
            .write("own.yaml", &service("own", ip, "", &ports));
        wait::expect(&ports, SOON, || {
            let status = solo.service("own")?;
            let state = if is_free { "Serving" } else { "Refused" };
            (status["state"] == state)
                .then_some(())
                .ok_or(status.to_string())
        });
    }
}
