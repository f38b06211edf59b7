//! Interfaces that lose their carrier, appear late, or are renamed.

use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_host::{Addresses, Gateways, LinkChange, Monitor, Reader};
use ferrolb_tests::client::{arp, mac};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::rows::{ADDRESSES, WEB};
use ferrolb_tests::wait;

use crate::addresses::needs;

const WHILE: Duration = Duration::from_secs(20);

#[test]
fn an_address_leaves_a_node_that_loses_its_lan_and_is_still_heard_on_another_network() {
    needs!("an_address_leaves_a_node_that_loses_its_lan_and_is_still_heard_on_another_network");
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    let switch = cluster.lan.netns();
    switch.ip("link add br1 type bridge\nlink set br1 up\n");
    for (node, member) in cluster.nodes.iter().zip(&mut cluster.setup.members) {
        let (netns, n) = (node.netns(), node.number);
        switch.ip(&format!(
            "link add back{n} type veth peer name eth1 netns {}\nlink set back{n} master br1 up\n",
            netns.tid()
        ));
        netns.ip(&format!(
            "addr add 192.0.2.{n}/24 dev eth1\nlink set eth1 up\n"
        ));
        member.1 = Ipv4Addr::new(192, 0, 2, n).into();
    }
    cluster.start();
    cluster.settled(&ADDRESSES).unwrap();
    let owner = cluster.announcer(WEB.into()).unwrap();
    cluster.lan.unplug(&cluster.node(&owner).host);
    wait::expect("another node answers", WHILE, || {
        let macs = arp(&cluster.client.netns, WEB);
        (macs.len() == 1).then_some(()).ok_or(macs)
    });
}

#[test]
fn an_address_follows_interfaces_that_appear_are_renamed_and_join_a_bridge() {
    needs!("an_address_follows_interfaces_that_appear_are_renamed_and_join_a_bridge");
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    cluster.setup.members.truncate(1);
    let exclude = ["--exclude-interfaces", "eth0,spare,veth"];
    cluster.setup.extra.extend(exclude.map(str::to_owned));
    let setup = cluster.setup.clone();
    cluster.nodes[0].start_agent(&setup);
    let node = cluster.nodes[0].netns();
    let answers = |interface: Option<&str>| {
        let expected = Vec::from_iter(interface.map(|name| mac(node, name)));
        wait::expect(&format!("{interface:?} answers"), WHILE, || {
            let macs = arp(&cluster.client.netns, WEB);
            (macs == expected).then_some(()).ok_or(macs)
        });
    };
    wait::expect("no interface may announce it", WHILE, || {
        let service = cluster.service(&cluster.nodes[0], "default", "web-svc-lb")?;
        (service["reason"] == "NoInterface")
            .then_some(())
            .ok_or(service.to_string())
    });
    cluster.lan.netns().ip(&format!(
        "link add late type veth peer name eth1 netns {}\nlink set late master br0 up\n",
        node.tid()
    ));
    for (commands, interface) in [
        ("link set eth1 up", Some("eth1")),
        (
            "link set eth1 down\nlink set eth1 name spare0\nlink set spare0 up",
            None,
        ),
        (
            "link add lan address 02:00:00:00:77:01 type bridge\nlink set spare0 master lan\nlink set lan up",
            Some("lan"),
        ),
    ] {
        node.ip(commands);
        answers(interface);
    }
}

#[test]
fn a_lost_carrier_and_a_new_address_are_noticed_behind_thousands_of_other_reports() {
    needs!("a_lost_carrier_and_a_new_address_are_noticed_behind_thousands_of_other_reports");
    // The addresses of Services must not even fill the socket. A name that only begins like that of their interface is another one.
    for (crowded, is_read_again) in [("kube-ipvs0", false), ("kube-ipvs01", true), ("k", true)] {
        let netns = Netns::new("reports");
        netns.ip("link add eth0 up type veth peer name lan0\nlink set lan0 up\n");
        let runtime = netns.run(|| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_all().build().unwrap()
        });
        let (runtime, (mut monitor, mut links)) = netns.run(move || {
            let started = runtime.block_on(Monitor::start(Addresses::OF_NODE, Gateways::Followed));
            (runtime, started.unwrap())
        });
        // The monitor does not run meanwhile, as on a busy machine.
        let many = (1..3000).map(|n| Ipv4Addr::from(0x0a60_0000 + n));
        let many: String = many
            .map(|ip| format!("addr add {ip}/32 dev {crowded}\n"))
            .collect();
        netns.ip(&format!(
            "link add {crowded} type veth\n{many}link set lan0 down\naddr add 192.0.2.1/24 dev eth0\n"
        ));
        let noticed = async move {
            let mut was_read_again = false;
            loop {
                let change = monitor.next().await.unwrap();
                was_read_again |= matches!(change, LinkChange::All(_));
                links.apply(change);
                let eth0 = links.iter().find(|link| link.name == "eth0").unwrap();
                let mut addresses = links.addresses(eth0.index);
                if !eth0.up && addresses.any(|address| address.net.addr().is_ipv4()) {
                    return was_read_again;
                }
            }
        };
        // The regular reading comes after a minute.
        let noticed = netns.run(move || {
            runtime.block_on(async { tokio::time::timeout(2 * WHILE, noticed).await })
        });
        assert_eq!(noticed, Ok(is_read_again), "{crowded}");
    }
}

#[test]
fn routes_are_read_only_for_a_monitor_that_follows_gateways() {
    needs!("routes_are_read_only_for_a_monitor_that_follows_gateways");
    let netns = Netns::new("gateways");
    netns.ip("link add eth0 up type veth peer name lan0\nlink set lan0 up\n");
    netns.ip("addr add 192.0.2.2/24 dev eth0\nroute add default via 192.0.2.1\n");
    for (gateways, count) in [(Gateways::Followed, 1), (Gateways::Ignored, 0)] {
        let links = netns.run(move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_all().build().unwrap();
            let started = runtime.block_on(Monitor::start(Addresses::OF_NODE, gateways));
            started.unwrap().1
        });
        assert_eq!(links.gateways().len(), count, "{gateways:?}");
    }
}

#[test]
fn notifications_and_dumps_tell_the_same_about_ports_peers_and_every_kind_of_gateway() {
    needs!("notifications_and_dumps_tell_the_same_about_ports_peers_and_every_kind_of_gateway");
    let netns = Netns::new("host");
    let runtime = netns.run(|| {
        std::fs::write("/proc/sys/net/ipv4/nexthop_compat_mode", "0").unwrap();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    });
    let (runtime, (mut monitor, mut followed)) = netns.run(move || {
        let started = runtime.block_on(Monitor::start(Addresses::OF_NODE, Gateways::Followed));
        (runtime, started.unwrap())
    });
    netns.ip("link add eth0 up type veth peer name lan0
        link add br0 up type bridge
        link set lan0 master br0 up
        link add kube-ipvs0 type bridge
        addr add 10.96.0.1/32 dev kube-ipvs0
        addr add fd00:96::1/128 dev kube-ipvs0
        addr add 192.0.2.2/24 dev eth0
        addr add 198.51.100.1 peer 198.51.100.2 dev eth0
        addr add 198.51.100.1 peer 198.51.100.3 dev eth0
        route add 10.1.0.0/16 via 192.0.2.11 table 7
        route add 10.2.0.0/16 nexthop via 192.0.2.12 nexthop via 192.0.2.13
        route add 10.3.0.0/16 via inet6 fe80::14 dev eth0
        nexthop add id 5 via 192.0.2.15 dev eth0
        route add 10.4.0.0/16 nhid 5
        route add fd00:5::/64 via fe80::16 dev eth0\n");
    let agree = async move {
        loop {
            let change = monitor.next().await.unwrap();
            assert!(!matches!(change, LinkChange::All(_)));
            followed.apply(change);
            let read = Reader::once(Addresses::OF_NODE, Gateways::Followed);
            let read = read.await.unwrap();
            if followed == read {
                return read;
            }
        }
    };
    let agree = async { tokio::time::timeout(WHILE, agree).await };
    let host = netns.run(move || runtime.block_on(agree)).unwrap();
    assert_eq!(
        format!("{:?}", host.gateways()),
        "{192.0.2.11, 192.0.2.12, 192.0.2.13, 192.0.2.15, fe80::14, fe80::16}"
    );
    let link = |name| host.iter().find(|link| link.name == name).unwrap();
    assert_eq!(link("lan0").master, Some(link("br0").index));
    assert_eq!(host.addresses(link("kube-ipvs0").index).count(), 0);
    let addresses = host.addresses(link("eth0").index);
    assert_eq!(addresses.filter_map(|address| address.peer).count(), 2);
}
