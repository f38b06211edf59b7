//! Questions about health over HTTP: load balancers ask a node about a Service, and whoever rolls ferrolb out asks whether the node
//! is ready.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, http, http_text};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{KEPT, Solo, service};
use ferrolb_tests::wait;

const SOON: Duration = Duration::from_secs(10);
const ASKED: u16 = 31999;

#[test]
fn a_load_balancer_learns_at_the_health_check_node_port_whether_the_node_has_endpoints() {
    need!(
        "a_load_balancer_learns_at_the_health_check_node_port_whether_the_node_has_endpoints",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("health");
    let more = format!("  externalTrafficPolicy: Local\n  healthCheckNodePort: {ASKED}\n");
    let ports = "  - {name: http, port: 80, targetPort: 8000}\n";
    let kept = service("kept", KEPT, &more, ports);
    solo.manifests.write("kept.yaml", &kept);
    solo.setup.extra.extend(
        [
            "--healthz-bind-address",
            "0.0.0.0:10256",
            "--metrics-bind-address",
            "0.0.0.0:10249",
        ]
        .map(str::to_owned),
    );
    // `0.0.0.0` means both families, whatever this says.
    solo.node
        .netns()
        .sysctl("net/ipv6/bindv6only", "1")
        .unwrap();
    solo.start();
    let node = IpAddr::V4(solo.node.host.v4);
    let says = |port: u16, path: &str, head: &str, body: &str| {
        let client = solo.client.netns.clone();
        let to = SocketAddr::new(node, port);
        wait::expect(&format!("{to}{path} answers {head}"), SOON, || {
            let path = path.to_owned();
            let answer = client.run(move || http_text(to, &path, Ask::default()));
            let answer = answer.map_err(|e| e.to_string())?;
            if answer.starts_with(&format!("HTTP/1.1 {head} ")) && answer.contains(body) {
                Ok(())
            } else {
                Err(answer)
            }
        });
    };
    says(10256, "/livez", "200", "");
    says(10256, "/healthz", "200", r#""nodeEligible":true"#);
    says(ASKED, "/", "200", r#""name": "kept""#);
    says(ASKED, "/", "200", r#""localEndpoints": 2"#);
    let mode = Datapath::current().name();
    let log = solo.node.agent().unwrap().log();
    assert!(
        log.contains(&format!(
            r#"Using {mode} Proxier mode="{mode}" scheduler=rr detector="#
        )),
        "{log}"
    );
    says(10249, "/proxyMode", "200", mode);
    for port in [10256, 10249] {
        let to = SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, port));
        let ask = move || http_text(to, "/healthz", Ask::default());
        let answer = solo.node.netns().run(ask).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    }
    says(10249, "/configz", "200", r#""scheduler":"rr""#);
    for _ in 0..3 {
        let ask = Ask {
            source_port: fresh_port(),
            ..Ask::default()
        };
        let to = SocketAddr::from((KEPT, 80));
        let client = solo.client.netns.clone();
        client.run(move || http(to, ask)).unwrap();
    }
    // The kernel's counters are read at each audit.
    for line in [
        r#"ferrolb_ipvs_connections_total{namespace="default",service="kept"} 3"#,
        "ferrolb_speaker_announced_addresses 2",
        "ferrolb_proxy_unprogrammed_services 0",
        r#"kubeproxy_sync_proxy_rules_no_local_endpoints_total{traffic_policy="external"} 0"#,
    ] {
        says(10249, "/metrics", "200", line);
    }
    // Nobody is ready any more.
    for pod in ["web-1", "web-2"] {
        solo.manifests.remove_pod(pod);
    }
    says(ASKED, "/", "503", r#""localEndpoints": 0"#);
    let plain = service("kept", KEPT, "", ports);
    solo.manifests.write("kept.yaml", &plain);
    wait::expect("nobody listens", SOON, || {
        let to = SocketAddr::new(node, ASKED);
        let client = solo.client.netns.clone();
        match client.run(move || http_text(to, "/", Ask::default())) {
            Err(e) if e.kind() == std::io::ErrorKind::ConnectionRefused => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn health_check_ports_and_their_clients_leave_a_node_its_open_files() {
    need!(
        "health_check_ports_and_their_clients_leave_a_node_its_open_files",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("prlimit")
    );
    const PORTS: u16 = 60;
    // Only the hard limit counts.
    for (hard, all_fit) in [(100, false), (1000, true)] {
        let mut solo = Solo::new("descriptors");
        solo.setup.confined = vec!["prlimit".to_owned(), format!("--nofile=100:{hard}")];
        let many = (0..PORTS).map(|n| {
            let more = format!(
                "  externalTrafficPolicy: Local\n  healthCheckNodePort: {}\n",
                31_000 + n
            );
            let address = Ipv4Addr::new(172, 17, 255, 10 + n as u8);
            service(
                &format!("many-{n}"),
                address,
                &more,
                "  - {port: 80, targetPort: 8000}\n",
            )
        });
        solo.manifests
            .write("many.yaml", &many.collect::<Vec<_>>().join("---\n"));
        solo.start();
        let node = IpAddr::V4(solo.node.host.v4);
        let connect = move |n| TcpStream::connect((node, 31_000 + n)).ok();
        let open = wait::expect(
            "ports are open, or the status says why not",
            SOON * 3,
            || {
                let is_named = solo.node.status_text(&solo.setup)?.contains("ulimit -Hn");
                let open: Vec<u16> = solo
                    .client
                    .netns
                    .run(move || (0..PORTS).filter(|n| connect(*n).is_some()).collect());
                let is_right = (open.len() == usize::from(PORTS)) == all_fit && is_named != all_fit;
                is_right.then_some(open).ok_or(format!("named: {is_named}"))
            },
        );
        let flood = move || {
            open.into_iter()
                .cycle()
                .take(400)
                .filter_map(connect)
                .collect()
        };
        let _idle: Vec<TcpStream> = solo.client.netns.run(flood);
        let pid = solo.node.agent().unwrap().pid();
        let files = std::fs::read_dir(format!("/proc/{pid}/fd"))
            .unwrap()
            .count();
        assert!(files < hard * 9 / 10, "{files} of {hard}");
        solo.manifests.remove("many.yaml");
        wait::until("the folder is still read", SOON * 3, || {
            solo.service("web").is_ok() && solo.service("many-0").is_err()
        });
    }
}
