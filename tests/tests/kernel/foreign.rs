//! What others do to the node's kernel: if they flush ferrolb's state, it is repaired, and what belongs to them is left alone.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_tests::client::{Ask, Flow, http, http_text, udp};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::connections::Connections;
use ferrolb_tests::direct::{SOON, Site, V4, V6};
use ferrolb_tests::late::Lateness;
use ferrolb_tests::manual::Manual;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{KEPT, Kernel, Solo, WEB};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

/// How long a flush may go without a repair on an idle machine.
const REPAIR: Duration = Duration::from_secs(1);

/// How long the threads of a process have waited for a processor. A thread that computes waits longer than the sleeping one of [`Lateness`].
fn run_delay(pid: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .unwrap()
        .flatten();
    let delay = |thread: std::fs::DirEntry| {
        let numbers = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        numbers.split(' ').nth(1)?.parse::<u64>().ok()
    };
    Duration::from_nanos(threads.filter_map(delay).sum())
}

/// Adds an interface that leads nowhere. The nftables datapath also runs on kernels that have no dummies.
pub(crate) fn add_interface(netns: &Netns, name: &str) {
    netns.ip(&match Datapath::current() {
        Datapath::Ipvs => format!("link add {name} type dummy\n"),
        Datapath::Nftables => {
            format!("link add {name} type bridge\nlink set {name} addrgenmode none\n")
        }
    });
}

/// Creates virtual servers, a table, an interface and a route that do not belong to ferrolb, and sets sysctls to values that ferrolb
/// changes.
pub(crate) fn make_foreign_things(netns: &Netns) {
    if Datapath::current() == Datapath::Ipvs {
        for command in [
            "-A -t 172.17.0.11:12345 -s wlc",
            "-a -t 172.17.0.11:12345 -r 10.244.1.11:8000 -m",
            "-A -u 192.0.2.1:53 -s rr",
            "-A -f 77 -s sh",
        ] {
            let words: Vec<&str> = command.split(' ').collect();
            netns.sh("ipvsadm", &words);
        }
        netns.sysctl("net/ipv4/vs/conntrack", "0").expect("a knob");
    }
    netns.nft(
        "table inet foreign {\n\
           set known { type ipv4_addr; elements = { 172.17.255.1, 192.0.2.7 } }\n\
           chain input { type filter hook input priority 10; policy accept; ip saddr @known counter accept; }\n\
         }\n",
    );
    add_interface(netns, "foreign0");
    netns.ip("addr add 192.0.2.1/32 dev foreign0\nlink set foreign0 up\nroute add local 192.0.2.9 dev lo\n");
    for knob in ["conf/all/arp_ignore", "conf/all/arp_announce"] {
        netns
            .sysctl(&format!("net/ipv4/{knob}"), "0")
            .expect("a knob");
    }
}

/// Whether a line of `ipvsadm -Sn` belongs to a foreign server.
fn theirs(line: &str) -> bool {
    ["172.17.0.11:12345", "192.0.2.1:53", "-f 77"]
        .iter()
        .any(|id| line.contains(id))
}

/// Which of these things are in the kernel.
fn foreign_things(netns: &Netns) -> [String; 3] {
    let servers = Datapath::current().servers(netns);
    [
        servers
            .lines()
            .filter(|line| theirs(line))
            .map(|line| format!("{line}\n"))
            .collect(),
        netns.sh("nft", &["-s", "-a", "list", "table", "inet", "foreign"]),
        netns.sh("ip", &["-o", "addr", "show", "dev", "foreign0"])
            + &netns.sh("ip", &["route", "show", "table", "local", "192.0.2.9"]),
    ]
}

/// The kernel's state without handles, the dummy's index and the order in sets: these are new when something is created again.
pub(crate) fn essence(kernel: &Kernel) -> [Vec<String>; 3] {
    let sorted = |mut list: Vec<String>| {
        list.sort();
        list
    };
    let lines = |text: &str| sorted(text.lines().map(str::to_owned).collect());
    let without_handle = |line: &str| {
        line.split("# handle")
            .next()
            .unwrap_or_default()
            .trim()
            .to_owned()
    };
    let table: String = kernel
        .table
        .lines()
        .map(|line| without_handle(line) + "\n")
        .collect();
    let pieces = table.replace("elements = {", "\n").replace('}', "\n}");
    let pieces = pieces
        .split([',', '\n'])
        .map(|piece| piece.trim().to_owned());
    // A dummy that is created again has a different Ethernet address, and its link-local address is derived from that.
    let dummy = kernel
        .addresses
        .lines()
        .filter(|line| !line.contains("fe80::"))
        .map(|line| match line.split_once(": kube-ipvs0") {
            Some((_, rest)) => rest.to_owned(),
            None => line.to_owned(),
        });
    [
        lines(&kernel.servers),
        sorted(pieces.collect()),
        sorted(dummy.collect()),
    ]
}

/// Sends requests from everywhere, over every transport.
pub(crate) fn all_answer(solo: &Solo, inside: Ipv4Addr) -> Result<(), String> {
    let requests = [
        (&solo.client.netns, WEB),
        (&solo.client.netns, KEPT),
        (&solo.asker.netns, KEPT),
        (&solo.asker.netns, inside),
        (solo.node.netns(), inside),
    ];
    for (netns, address) in requests {
        let answer = netns.run(move || {
            let ask = Ask::default();
            http(SocketAddr::from((address, 80)), ask)?;
            udp(SocketAddr::from((address, 9001)), ask)
        });
        answer.map_err(|error| format!("{} to {address}: {error}", netns.name()))?;
    }
    Ok(())
}

#[test]
fn a_foreign_flush_is_repaired_and_foreign_things_stay() {
    need!(
        "a_foreign_flush_is_repaired_and_foreign_things_stay",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let mut solo = Solo::new("foreign");
    make_foreign_things(solo.node.netns());
    let foreign = foreign_things(solo.node.netns());
    let (is_ipvs, table) = (
        Datapath::current() == Datapath::Ipvs,
        Datapath::current().table(),
    );
    if is_ipvs {
        assert_eq!(foreign[0].lines().count(), 4, "{foreign:?}");
    }
    solo.start();
    let inside = solo.cluster_ip("web");
    all_answer(&solo, inside).unwrap();
    let before = essence(&solo.kernel());
    let of_ipvs: &[(&str, &[&str])] = &[
        ("nft", &["delete", "table", "inet", "ferrolb"]),
        ("ip", &["link", "set", "kube-ipvs0", "down"]),
        ("ip", &["link", "del", "kube-ipvs0"]),
        ("ip", &["addr", "flush", "dev", "kube-ipvs0"]),
        // This one is last: it also removes the foreign servers, which ferrolb must not restore.
        ("ipvsadm", &["-C"]),
    ];
    let of_nftables: &[(&str, &[&str])] = &[
        ("nft", &["delete", "table", "inet", table]),
        ("nft", &["flush", "table", "inet", table]),
    ];
    for &(program, arguments) in if is_ipvs { of_ipvs } else { of_nftables } {
        let shown = format!("{program} {}", arguments.join(" "));
        assert!(
            foreign == foreign_things(solo.node.netns()),
            "before {shown}"
        );
        // A connection on which nothing is sent meanwhile is kept, except where Linux itself ends it: with expire_nodest_conn,
        // ip_vs expires every connection whose real server is removed.
        let mut idle = solo
            .client
            .netns
            .run(|| Flow::open(SocketAddr::from((WEB, 9000)), Ask::default()))
            .unwrap();
        let agent = solo.node.agent().unwrap().pid();
        let waited = run_delay(agent);
        let late = Lateness::start();
        solo.node.netns().sh(program, arguments);
        let start = Instant::now();
        // When the last look began that still found damage. Looking takes longer than a repair.
        let mut damaged = start;
        wait::expect(
            &format!("repaired after {shown}"),
            Duration::from_secs(6),
            || {
                let looked = Instant::now();
                let missing = || {
                    solo.node
                        .netns()
                        .output("nft", &["list", "table", "inet", table])
                };
                let dummy = || {
                    solo.node
                        .netns()
                        .output("ip", &["link", "show", "kube-ipvs0"])
                };
                if !missing().status.success() || (is_ipvs && !dummy().status.success()) {
                    damaged = looked;
                    return Err("the table or the dummy is not there".to_owned());
                }
                let now = essence(&solo.kernel());
                let mut expected = before.clone();
                if program == "ipvsadm" {
                    expected[0].retain(|line| !theirs(line));
                }
                if now == expected {
                    return Ok(());
                }
                damaged = looked;
                let differ = now
                    .iter()
                    .flatten()
                    .filter(|line| !before.iter().flatten().any(|old| old == *line));
                Err(format!("new: {:?}", differ.collect::<Vec<_>>()))
            },
        );
        let repaired = damaged - start;
        let limit =
            REPAIR * wait::slowness() + late.so_far() + run_delay(agent).saturating_sub(waited);
        assert!(
            repaired <= limit,
            "{shown}: still damaged after {repaired:?}, not repaired within {limit:?}"
        );
        wait::expect(
            &format!("traffic after {shown}"),
            Duration::from_secs(6),
            || all_answer(&solo, inside),
        );
        let pinged = idle.ping();
        assert!(
            pinged.is_ok() || program == "ipvsadm",
            "after {shown}: {pinged:?}"
        );
        println!("{shown}: still damaged after {} ms", repaired.as_millis());
    }
    let left = foreign_things(solo.node.netns());
    assert_eq!(left[1..], foreign[1..]);
    assert_eq!(left[0], "", "servers of others are not made again");
}

#[test]
fn a_reload_of_the_firewall_moves_no_address_and_ends_no_connection() {
    need!(
        "a_reload_of_the_firewall_moves_no_address_and_ends_no_connection",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[1, 1]);
    site.forwarding = "nat";
    site.start();
    site.expect_targets(&[]);
    site.move_to(0);
    let rules =
        Manual::read(&["docs/configure.md"]).block("docs/configure.md", "table inet keep_nat");
    let moves = || {
        let get = || http_text(([127, 0, 0, 1], 10249).into(), "/metrics", Ask::default());
        let metrics = site.nodes[1].netns().run(get).unwrap();
        let is_it = |line: &&str| line.contains("failovers_total") || line.contains("moves_total");
        Vec::from_iter(metrics.lines().filter(is_it).map(str::to_owned))
    };
    let (node, before) = (site.nodes[0].netns(), moves());
    assert!(!before.is_empty());
    let open = Connections::open(&site.client.netns, &[V4, V6], 20, Duration::from_millis(50));
    for _ in 0..3 {
        node.nft(&format!("flush ruleset\n{rules}"));
        wait::until("the table is back", SOON, || {
            let set = ["list", "set", "inet", Datapath::current().table(), "vip4"];
            String::from_utf8_lossy(&node.output("nft", &set).stdout).contains("elements")
        });
    }
    for outcome in open.finish(None) {
        outcome.stall.unwrap();
    }
    assert_eq!(moves(), before);
}

#[test]
fn a_bare_flush_ends_no_connection_of_this_node_or_of_another() {
    need!(
        "a_bare_flush_ends_no_connection_of_this_node_or_of_another",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    for (forwarding, targets) in [("nat", &[][..]), ("direct", &[1, 1])] {
        let mut site = Site::new(&[1, 1]);
        site.forwarding = forwarding;
        site.start();
        site.expect_targets(targets);
        let mut pause = Duration::from_millis(50);
        // With a second processor, packets pass during a flush. These rules make the kernel unhook this table long after the others.
        if std::thread::available_parallelism().unwrap().get() > 1 {
            let rules = "counter\n".repeat(20_000);
            let table = format!("table inet ferrolb_intact {{ chain slow {{\n{rules}}}\n}}");
            site.nodes[0].netns().nft(&table);
            pause = Duration::from_millis(4);
        }
        let through_each = [1, 0].map(|owner| {
            site.move_to(owner);
            Connections::open(&site.client.netns, &[V4, V6], 20, pause)
        });
        for node in site.nodes.iter().map(|node| node.netns()) {
            let tables = || node.sh("nft", &["--terse", "list tables"]).lines().count();
            let before = tables();
            node.nft("flush ruleset");
            wait::until("all tables are back", SOON, || tables() >= before);
        }
        for outcome in through_each.into_iter().flat_map(|open| open.finish(None)) {
            outcome.stall.expect(forwarding);
        }
    }
}

#[test]
fn sysctls_that_others_change_are_corrected_and_named() {
    need!(
        "sysctls_that_others_change_are_corrected_and_named",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("sysctls");
    let netns = solo.node.netns().clone();
    let mut knobs = vec!["net/ipv4/conf/all/arp_ignore"];
    if Datapath::current() == Datapath::Ipvs {
        knobs.extend(["net/ipv4/vs/conntrack", "net/ipv4/vs/expire_nodest_conn"]);
    }
    let reset = || {
        knobs
            .iter()
            .for_each(|knob| netns.sysctl(knob, "0").expect("a sysctl"))
    };
    let are_corrected = || {
        knobs
            .iter()
            .all(|knob| netns.read_sysctl(knob).expect("a sysctl") == "1")
    };

    // The status names a sysctl only until the next audit, so this part needs the default interval.
    solo.start();
    wait::expect("the status names them", Duration::from_secs(20), || {
        reset();
        let shown = solo.node.status_text(&solo.setup)?;
        knobs
            .iter()
            .all(|knob| shown.contains(knob))
            .then_some(())
            .ok_or(shown)
    });
    solo.end(Signal::SIGTERM);

    solo.setup.extra.extend(["--audit", "1"].map(str::to_owned));
    solo.start();
    reset();
    wait::until(
        "an audit corrects them",
        Duration::from_secs(20),
        are_corrected,
    );
}

#[test]
fn everything_answers_again_after_the_link_or_its_address_was_gone() {
    need!(
        "everything_answers_again_after_the_link_or_its_address_was_gone",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("link");
    solo.start();
    let (inside, own) = (solo.cluster_ip("web"), solo.node.host.v4);
    let (netns, timeout) = (solo.node.netns(), Duration::from_secs(20));
    netns.ip(&format!("link set eth0 down\naddr del {own}/16 dev eth0\n"));
    wait::until("the node has noticed", timeout, || {
        solo.service("web")
            .is_ok_and(|web| web["state"] != "Serving")
    });
    netns.ip(&format!("addr add {own}/16 dev eth0\nlink set eth0 up\n"));
    solo.serving();
    wait::expect("all answer", timeout, || all_answer(&solo, inside));
}

#[test]
fn a_node_reaches_services_from_a_new_address_whose_default_route_comes_later() {
    need!(
        "a_node_reaches_services_from_a_new_address_whose_default_route_comes_later",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("moved");
    solo.start();
    let (inside, old) = (solo.cluster_ip("web"), solo.node.host.v4);
    let new = Ipv4Addr::from_bits(old.to_bits() + 50);
    let (netns, timeout) = (solo.node.netns(), Duration::from_secs(20));
    netns.ip(&format!(
        "addr del {old}/16 dev eth0\naddr add {new}/16 dev eth0\n"
    ));
    // IPv6 comes first from then on, because only that address is still the one that was given.
    wait::until("the node has looked", timeout, || {
        solo.node.agent_log().contains("this node's IPs changed")
    });
    netns.ip(&format!("route add default via {}\n", solo.client.v4));
    wait::expect("all answer", timeout, || all_answer(&solo, inside));
    let route = netns.sh("ip", &["route", "get", &inside.to_string()]);
    assert!(route.contains(&format!(" src {new} ")), "{route}");
}

#[test]
fn a_kube_proxy_that_comes_back_is_named_in_every_mode_until_its_rules_are_removed() {
    need!(
        "a_kube_proxy_that_comes_back_is_named_in_every_mode_until_its_rules_are_removed",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    const RUNS: &str = "kube-proxy has written its rules";
    // What it does whenever it starts: in the modes iptables and ipvs, and in the mode nftables.
    let starts = ["nat KUBE-POSTROUTING", "kube-proxy masquerading"].map(|chain| {
        let (table, _) = chain.split_once(' ').unwrap();
        format!("add table ip {table}\nadd chain ip {chain}\nflush chain ip {chain}\nadd rule ip {chain} return\n")
    });
    let mut solo = Solo::new("kube-proxy-back");
    let node = solo.node.netns().clone();
    let says = |solo: &Solo, expected: Option<&str>| {
        wait::expect(&format!("{expected:?}"), Duration::from_secs(20), || {
            let text = solo.node.status(&solo.setup)?["problems"].to_string();
            let found = [RUNS, "kube-proxy left"]
                .into_iter()
                .find(|words| text.contains(words));
            (found == expected).then_some(()).ok_or(text)
        });
    };
    for start in &starts {
        node.nft(start);
        solo.start();
        says(&solo, Some("kube-proxy left"));
        // First over its old rules, then into a clean kernel.
        for _ in 0..2 {
            node.nft(start);
            says(&solo, Some(RUNS));
            let cleaned = solo.ferrolb(&["migrate", "clean", "--yes"]);
            assert!(cleaned.status.success(), "{cleaned:?}");
            says(&solo, None);
        }
        assert!(solo.node.agent_log().contains(RUNS));
        solo.end(Signal::SIGKILL);
    }
}
