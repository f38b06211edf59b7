//! A flow of UDP stays exactly while its client is allowed and its endpoint serves. What conntrack does not follow gets through.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{self, Answer, Ask, Flow, fresh_port, udp_on};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{Solo, WEB};
use ferrolb_tests::{need, wait};
use nix::sys::socket::{getsockopt, sockopt};

const SOON: Duration = Duration::from_secs(20);
const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 9);
const CLUSTER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 9, 9);

/// Writes a Service with more fields, and with the first pods in these conditions.
fn write(solo: &Solo, more: &str, conditions: &[&str]) {
    let pods = solo.servers.iter().zip(conditions);
    let endpoints = pods.map(|(pod, is)| {
        format!(
            "{{addresses: [{}], nodeName: node-1, conditions: {{{is}}}}}",
            pod.v4
        )
    });
    let endpoints = Vec::from_iter(endpoints).join(", ");
    let text = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: game}}, spec: {{type: LoadBalancer, loadBalancerIP: {ADDRESS}, \
           clusterIP: {CLUSTER_IP}, ports: [{{port: 9001, protocol: UDP}}], {more}}}}}\n---\n\
         {{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {{name: game, labels: {{kubernetes.io/service-name: game}}}}, \
           addressType: IPv4, ports: [{{port: 9001, protocol: UDP}}], endpoints: [{endpoints}]}}\n"
    );
    solo.manifests.write("game.yaml", &text);
}

fn socket(netns: &Netns, to: Ipv4Addr) -> UdpSocket {
    let socket = netns
        .run(|| UdpSocket::bind(("0.0.0.0", fresh_port())))
        .unwrap();
    socket.connect((to, 9001)).unwrap();
    socket
}

fn ask(socket: &UdpSocket) -> Option<Answer> {
    // An answer that came late must not count for this question.
    socket.set_nonblocking(true).unwrap();
    while socket.recv(&mut [0; 200]).is_ok() {}
    socket.set_nonblocking(false).unwrap();
    let timeout = Duration::from_millis(500) * wait::slowness();
    udp_on(
        socket,
        Ask {
            timeout,
            ..Ask::default()
        },
    )
    .ok()
}

/// Asks until this pod answers, or nobody does.
fn until(socket: impl Fn() -> UdpSocket, pod: Option<&str>) -> Option<Answer> {
    wait::expect(&format!("the answer of {pod:?}"), SOON, || {
        let answer = ask(&socket());
        (answer.as_ref().map(|a| &*a.pod) == pod)
            .then(|| answer.clone())
            .ok_or(answer)
    })
}

fn same(socket: &UdpSocket) -> impl Fn() -> UdpSocket {
    || socket.try_clone().unwrap()
}

#[test]
fn a_flow_stays_with_an_endpoint_that_serves_and_a_refused_one_is_served_again() {
    need!(
        "a_flow_stays_with_an_endpoint_that_serves_and_a_refused_one_is_served_again",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("flows");
    write(&solo, "", &[""]);
    solo.start();
    let flows = [
        socket(solo.node.netns(), CLUSTER_IP),
        socket(&solo.asker.netns, CLUSTER_IP),
        socket(&solo.client.netns, ADDRESS),
    ];
    let all = |pod| flows.each_ref().map(|flow| until(same(flow), pod));
    let first = all(Some("web-1"));
    // The API takes an endpoint to be serving unless it says otherwise.
    write(&solo, "", &["ready: false, terminating: true", ""]);
    until(|| socket(&solo.asker.netns, CLUSTER_IP), Some("web-2"));
    assert_eq!(all(Some("web-1")), first);
    write(
        &solo,
        "",
        &["ready: false, serving: false, terminating: true", ""],
    );
    all(Some("web-2"));
    write(&solo, "", &[]);
    all(None);
    all(None);
    write(&solo, "", &[""]);
    all(Some("web-1"));
}

#[test]
fn a_flow_ends_when_source_ranges_exclude_its_client_and_no_other_does() {
    need!(
        "a_flow_ends_when_source_ranges_exclude_its_client_and_no_other_does",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("excluded");
    let other = solo.lan.plug("other", 101);
    write(&solo, "", &[""]);
    solo.start();
    let [kept, excluded] = [&solo.client, &other].map(|host| socket(&host.netns, ADDRESS));
    let [first, _] = [&kept, &excluded].map(|flow| until(same(flow), Some("web-1")));
    write(
        &solo,
        &format!("loadBalancerSourceRanges: [{}/32]", solo.client.v4),
        &[""],
    );
    until(same(&excluded), None);
    // A new entry would have another source port.
    assert_eq!(until(same(&kept), Some("web-1")), first);
}

#[test]
fn nftables_only_a_cache_at_a_cluster_ip_answers_pods_and_the_node_without_conntrack() {
    need!(
        "nftables_only_a_cache_at_a_cluster_ip_answers_pods_and_the_node_without_conntrack",
        Need::Root,
        Need::Only(Datapath::Nftables),
        Need::Ferrolb
    );
    let mut solo = Solo::new("cache");
    write(&solo, "", &[""]);
    solo.start();
    let node = solo.node.netns();
    // As NodeLocal DNS does.
    node.ip(&format!(
        "link add cache type bridge\naddr add {CLUSTER_IP}/32 dev cache\n"
    ));
    node.nft(
        "table ip cache {\nchain in { type filter hook prerouting priority raw; udp dport 9001 notrack; }\n\
         chain out { type filter hook output priority raw; udp dport 9001 notrack; udp sport 9001 notrack; }\n}",
    );
    let [cache, host] =
        [CLUSTER_IP, ADDRESS].map(|at| node.run(move || UdpSocket::bind((at, 9001))).unwrap());
    cache.set_read_timeout(Some(wait::timeout(SOON))).unwrap();
    for client in [node, &solo.asker.netns].map(|netns| socket(netns, CLUSTER_IP)) {
        client.set_read_timeout(Some(wait::timeout(SOON))).unwrap();
        client.send(b"who").unwrap();
        let (_, from) = cache.recv_from(&mut [0; 9]).unwrap();
        cache.send_to(b"cache", from).unwrap();
        assert_eq!(client.recv(&mut [0; 9]).unwrap(), "cache".len(), "{from}");
    }
    host.set_nonblocking(true).unwrap();
    assert_eq!(ask(&socket(&solo.client.netns, ADDRESS)), None);
    assert!(
        host.recv(&mut [0; 9]).is_err(),
        "a load-balancer address leads to no socket of the host"
    );
}

#[test]
fn a_segment_outside_the_window_resets_no_connection() {
    need!(
        "a_segment_outside_the_window_resets_no_connection",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("window");
    solo.start();
    let clients = [
        (&solo.client.netns, WEB),
        (&solo.asker.netns, solo.cluster_ip("web")),
    ];
    // Conntrack is stricter with a segment that is ahead than with one that is behind, and chance decides which it is.
    let mut flows = Vec::from_iter(clients.iter().cycle().take(16).map(|&(netns, to)| {
        let open = move || Flow::open((to, 9000).into(), Ask::default());
        wait::expect("a connection", SOON, || netns.run(open))
    }));
    for pod in &solo.servers {
        pod.netns.nft(
            "table ip stray { set seen { type inet_service; flags dynamic; }\nchain out { type filter hook output priority 0\n\
             tcp flags psh tcp dport != @seen add @seen { tcp dport } tcp sequence set 1\n}\n}",
        );
    }
    std::thread::scope(|scope| {
        for flow in &mut flows {
            scope.spawn(|| [flow.ping().unwrap(), flow.ping().unwrap()]);
        }
    });
}

#[test]
fn the_node_sends_by_the_mtu_of_its_link_and_masquerades_with_low_ports_too() {
    need!(
        "the_node_sends_by_the_mtu_of_its_link_and_masquerades_with_low_ports_too",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("numbers");
    solo.setup.extra.push("--audit=1".to_owned());
    solo.start();
    let (node, inside) = (solo.node.netns(), solo.cluster_ip("web"));
    for mtu in [1500, 1400] {
        node.ip(&format!("link set eth0 mtu {mtu}\n"));
        wait::expect("the MTU of the link", SOON, || {
            let has = getsockopt(&socket(node, inside), sockopt::IpMtu).unwrap();
            (has == mtu).then_some(()).ok_or(has)
        });
    }
    let one = || client::udp(SocketAddr::from((WEB, 9001)), Ask::default());
    let port = |_| {
        wait::expect("an answer", SOON, || solo.client.netns.run(one))
            .from
            .port()
    };
    let ports = Vec::from_iter((0..60).map(port));
    for range in [1024..=29_999, 32_768..=65_535] {
        assert!(ports.iter().any(|port| range.contains(port)), "{ports:?}");
    }
}
