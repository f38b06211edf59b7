//! The metrics of a Service's traffic.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, http_text, udp_on};
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{KEPT, Solo, WEB};
use ferrolb_tests::{need, wait};

/// The headers of IPv4 and UDP.
const HEADERS: usize = 28;
const DATAGRAMS: usize = 5;

#[test]
fn connections_packets_and_bytes_are_counted_for_each_service_whoever_sends_them() {
    need!(
        "connections_packets_and_bytes_are_counted_for_each_service_whoever_sends_them",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("traffic");
    let options = ["--audit=1", "--metrics-bind-address=127.0.0.1:10249"];
    solo.setup.extra.extend(options.map(str::to_owned));
    solo.start();
    let (node, pod) = (solo.node.netns(), &solo.asker.netns);
    for (service, outside) in [("web", WEB), ("kept", KEPT)] {
        let inside = solo.cluster_ip(service);
        let flows = [
            (&solo.client.netns, outside),
            (pod, outside),
            (pod, inside),
            (node, inside),
        ];
        let mut answered = 0;
        for (from, to) in flows {
            let socket = from
                .run(|| UdpSocket::bind(("0.0.0.0", fresh_port())))
                .unwrap();
            socket.connect((to, 9001)).unwrap();
            for _ in 0..DATAGRAMS {
                answered += HEADERS + udp_on(&socket, Ask::default()).unwrap().text.len();
            }
        }
        let packets = flows.len() * DATAGRAMS;
        for (name, count) in [
            ("connections", flows.len()),
            ("packets_in", packets),
            ("packets_out", packets),
            ("bytes_in", packets * (HEADERS + "hello".len())),
            ("bytes_out", answered),
        ] {
            let series =
                format!(r#"ferrolb_ipvs_{name}_total{{namespace="default",service="{service}"}} "#);
            wait::expect(&format!("{series}{count}"), Duration::from_secs(10), || {
                let to = SocketAddr::from((Ipv4Addr::LOCALHOST, 10249));
                let text = node
                    .run(move || http_text(to, "/metrics", Ask::default()))
                    .unwrap_or_default();
                let found = text
                    .lines()
                    .find_map(|line| line.strip_prefix(&series)?.parse().ok());
                (found == Some(count)).then_some(()).ok_or(found)
            });
        }
    }
}

#[test]
fn without_accounting_conntrack_counts_no_packets_and_its_usage_is_still_shown() {
    need!(
        "without_accounting_conntrack_counts_no_packets_and_its_usage_is_still_shown",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("no-accounting");
    let options = [
        "--no-accounting",
        "--audit=1",
        "--metrics-bind-address=127.0.0.1:10249",
    ];
    solo.setup.extra.extend(options.map(str::to_owned));
    solo.start();
    let node = solo.node.netns();
    wait::expect(
        "the scrapes themselves fill conntrack",
        Duration::from_secs(10),
        || {
            let text = node
                .run(|| {
                    http_text(
                        (Ipv4Addr::LOCALHOST, 10249).into(),
                        "/metrics",
                        Ask::default(),
                    )
                })
                .unwrap_or_default();
            let series = r#"ferrolb_proxy_table_usage_ratio{table="conntrack"} "#;
            let usage = text
                .lines()
                .find_map(|line| line.strip_prefix(series)?.parse::<f64>().ok());
            usage
                .filter(|usage| *usage > 0.0 && *usage < 0.9)
                .ok_or(usage)
        },
    );
    assert_eq!(
        node.read_sysctl("net/netfilter/nf_conntrack_acct").unwrap(),
        "0"
    );
}
