//! The host's own settings: what forwarding would change on the side stays as it was, and a host without IPv6 serves IPv4.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{self, Ask};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};
use nix::net::if_::if_nametoindex;
use nix::sys::signal::Signal;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt,
};

use crate::cleanup::KernelState;
use crate::foreign::add_interface;

const WITHIN: Duration = Duration::from_secs(20);
const V4: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 17, 254, 1));
const V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfd00, 0x17, 0, 0, 0, 0, 0xfe, 1));

/// A node that knows only its IPv4 address.
fn solo(what: &str) -> Solo {
    let mut solo = Solo::new(what);
    solo.manifests.remove("lab-node-1.yaml");
    solo.manifests.remove("kube-proxy-config.yaml");
    let range = ["--service-cidr", "fd00:96::/108"];
    solo.setup.extra.extend(range.map(str::to_owned));
    solo
}

fn add_dual_stack_service(solo: &Solo) {
    let manifest = format!(
        "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: both, namespace: metallb-system}}\n\
         spec: {{addresses: [{V4}/32, '{V6}/128'], autoAssign: false}}\n---\n\
         apiVersion: v1\nkind: Service\nmetadata: {{name: both, namespace: default, annotations: {{metallb.io/address-pool: both}}}}\n\
         spec: {{type: LoadBalancer, ipFamilyPolicy: RequireDualStack, selector: {{app: web}}, ports: [{{port: 80, targetPort: 8000}}]}}\n"
    );
    solo.manifests.write("both.yaml", &manifest);
}

fn expect_answer(solo: &Solo, address: IpAddr) {
    wait::expect(&format!("{address} answers"), WITHIN, || {
        let ask = move || client::http((address, 80).into(), Ask::default());
        let answer = solo.client.netns.run(ask);
        answer.map_err(|e| format!("{e}: {:?}", solo.service("both")))
    });
}

/// Sends a router advertisement (RFC 4861 section 4.2) until the node has a default route from it, or with a lifetime of 0, has none.
fn advertise(solo: &Solo, lifetime: u8) {
    wait::until("the advertisement counts", WITHIN, || {
        solo.client.netns.run(move || {
            let (family, flags) = (AddressFamily::Inet6, SockFlag::SOCK_CLOEXEC);
            let raw = socket(family, SockType::Raw, flags, SockProtocol::IcmpV6).unwrap();
            setsockopt(&raw, sockopt::Ipv6MulticastHops, &255).unwrap();
            let link = if_nametoindex("eth0").unwrap();
            let all_nodes = SocketAddrV6::new("ff02::1".parse().unwrap(), 0, 0, link);
            let message = [134, 0, 0, 0, 0, 0, lifetime, 0, 0, 0, 0, 0, 0, 0, 0, 0];
            UdpSocket::from(raw).send_to(&message, all_nodes).unwrap();
        });
        has_advertised_route(solo.node.netns()) == (lifetime > 0)
    });
}

fn has_advertised_route(node: &Netns) -> bool {
    let routes = node.sh("ip", &["-6", "route", "show", "default"]);
    routes.contains("via fe80:")
}

fn cleanup(solo: &Solo) -> String {
    let done = solo.cleanup();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8_lossy(&done.stdout).into_owned()
}

#[test]
fn forwarding_costs_the_host_no_route_and_no_setting() {
    need!(
        "forwarding_costs_the_host_no_route_and_no_setting",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let mut solo = solo("forwarding");
    let node = solo.node.netns().clone();
    add_interface(&node, "routes");
    for (name, value) in [
        ("ipv4/ip_forward", "0"),
        ("ipv6/conf/all/forwarding", "0"),
        ("ipv4/conf/routes/forwarding", "1"),
        ("ipv6/conf/routes/forwarding", "1"),
        ("ipv4/conf/all/accept_redirects", "0"),
        ("ipv4/conf/all/arp_ignore", "2"),
    ] {
        node.sysctl(&format!("net/{name}"), value).unwrap();
    }
    let read = |name: &str| node.read_sysctl(&format!("net/{name}")).unwrap();
    let before = KernelState::of(&node);
    advertise(&solo, 10);
    solo.start();
    assert_eq!(read("ipv4/conf/all/arp_ignore"), "2");
    assert_eq!(read("ipv6/conf/all/forwarding"), "0");

    add_dual_stack_service(&solo);
    expect_answer(&solo, V6);
    assert!(has_advertised_route(&node));
    advertise(&solo, 0);
    add_interface(&node, "later");
    assert_eq!(read("ipv6/conf/later/accept_ra"), "2");

    solo.end(Signal::SIGKILL);
    solo.start();
    solo.end(Signal::SIGKILL);
    node.ip("link add cni0 type bridge\n");
    let said = cleanup(&solo);
    assert!(
        said.contains("net.ipv4.ip_forward") && said.contains("cni0"),
        "{said}"
    );
    assert_eq!(read("ipv4/ip_forward"), "1");
    node.ip("link del cni0\n");
    cleanup(&solo);
    assert_eq!(read("ipv6/conf/later/accept_ra"), "1");
    node.ip("link del later\n");
    before.same(&KernelState::of(&node), "after the cleanup");
}

#[test]
fn a_host_without_ipv6_serves_ipv4_and_names_the_cause() {
    need!(
        "a_host_without_ipv6_serves_ipv4_and_names_the_cause",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = solo("no-ipv6");
    let (node, disable) = (solo.node.netns().clone(), "net/ipv6/conf/all/disable_ipv6");
    node.sysctl(disable, "1").unwrap();
    add_dual_stack_service(&solo);
    solo.start();
    expect_answer(&solo, V4);
    let expect = |state: &str, says: &str| {
        wait::expect(says, WITHIN, || {
            let both = solo.service("both")?;
            let fits = both["state"] == state && both["message"].to_string().contains(says);
            fits.then_some(()).ok_or(both.to_string())
        });
    };
    expect("Refused", "disable_ipv6");
    assert!(!solo.node.agent_log().contains("CAP_NET_ADMIN"));
    node.sysctl(disable, "0").unwrap();
    expect("Serving", "is announced");
}

#[test]
fn ipvs_only_idle_connections_last_as_long_as_in_conntrack_unless_somebody_chose_a_time() {
    need!(
        "ipvs_only_idle_connections_last_as_long_as_in_conntrack_unless_somebody_chose_a_time",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let mut solo = solo("idle");
    let (node, usual) = (solo.node.netns().clone(), solo.setup.extra.clone());
    let assert_timeout = |seconds: u32| {
        let shown = node.sh("ipvsadm", &["-L", "--timeout"]);
        assert!(shown.contains(&format!(": {seconds} 120 300")), "{shown}");
    };
    let run = |solo: &mut Solo, option: Option<&str>| {
        solo.setup.extra.clone_from(&usual);
        solo.setup.extra.extend(option.map(str::to_owned));
        solo.start();
        solo.end(Signal::SIGKILL);
    };
    for (option, seconds) in [
        (None, 86_400),
        (Some("--ipvs-tcp-timeout=15m"), 900),
        (Some("--conntrack-tcp-timeout-established=3h"), 10_800),
    ] {
        run(&mut solo, option);
        assert_timeout(seconds);
    }
    let cleaned = solo.cleanup();
    assert!(cleaned.status.success(), "{cleaned:?}");
    assert_timeout(900);
    node.sh("ipvsadm", &["--set", "77", "0", "0"]);
    run(&mut solo, None);
    assert_timeout(77);
}
