#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::net::Ipv4Addr;

use ferrolb_api::proxy_config::ProxyConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// The answer to a request, and whether the port is open at all.
async fn ask(port: u16, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    Some(text)
}

async fn get(port: u16, path: &str) -> Option<String> {
    ask(port, &format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")).await
}

/// A port that was free a moment ago.
fn free() -> u16 {
    let listener = std::net::TcpListener::bind(("::", 0)).unwrap();
    listener.local_addr().unwrap().port()
}

fn healthy(port: u16, local: usize) -> Health {
    Health {
        port,
        local,
        programmed: true,
    }
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

#[tokio::test]
async fn a_port_says_how_many_endpoints_the_node_has_until_nobody_asks_any_more() {
    let (mut health_server, port) = (HealthServer::default(), free());
    health_server.service(&key("web"), Some(healthy(port, 2)));
    let answer = get(port, "/").await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    assert!(
        answer.contains("\r\nX-Load-Balancing-Endpoint-Weight: 2\r\n"),
        "{answer}"
    );
    // To the byte what kube-proxy answers.
    let body = r#"{
	"service": {
		"namespace": "default",
		"name": "web"
	},
	"localEndpoints": 2,
	"serviceProxyHealthy": true
}"#;
    assert!(answer.ends_with(&format!("\r\n\r\n{body}")), "{answer}");
    health_server.service(&key("web"), Some(healthy(port, 0)));
    let ill = get(port, "/healthz").await.unwrap();
    assert!(ill.starts_with("HTTP/1.1 503 "), "{ill}");
    assert!(ill.contains(r#""localEndpoints": 0"#), "{ill}");
    let unprogrammed = Health {
        programmed: false,
        ..healthy(port, 2)
    };
    health_server.service(&key("web"), Some(unprogrammed));
    let ill = get(port, "/healthz").await.unwrap();
    assert!(ill.starts_with("HTTP/1.1 503 "), "{ill}");
    assert!(ill.contains(r#""serviceProxyHealthy": false"#), "{ill}");
    let moved = free();
    let health = healthy(moved, 1);
    health_server.service(&key("web"), Some(health));
    assert!(get(moved, "/").await.unwrap().starts_with("HTTP/1.1 200 "));
    health_server.service(&key("web"), None);
    for port in [port, moved] {
        assert_eq!(get(port, "/").await, None);
    }
    assert_eq!(health_server.problems().count(), 0);
}

#[tokio::test]
async fn a_load_balancer_may_ask_with_any_method() {
    let (mut health_server, port) = (HealthServer::default(), free());
    health_server.service(&key("web"), Some(healthy(port, 1)));
    for method in ["OPTIONS", "HEAD", "POST"] {
        let request = format!("{method} / HTTP/1.0\r\n\r\n");
        let answer = ask(port, &request).await.unwrap();
        assert!(answer.starts_with("HTTP/1.0 200 "), "{method}: {answer}");
    }
}

#[tokio::test]
async fn load_balancers_ask_where_node_ports_are_served() {
    let (mut health_server, port) = (HealthServer::default(), free());
    health_server.service(&key("web"), Some(healthy(port, 2)));
    assert!(get(port, "/").await.is_some(), "everywhere");
    let local: BTreeSet<IpAddr> = ["127.0.0.1", "127.0.0.2", "::1", "fe80::1"]
        .map(|ip| ip.parse().unwrap())
        .into();
    for (ranges, open) in [
        ("127.0.0.2/32", false),
        ("127.0.0.1/32", true),
        ("192.0.2.0/24", false),
        ("127.0.0.1/32,fe80::/10", true),
    ] {
        let config = ProxyConfig {
            node_port_addresses: NodePortAddresses::Ranges(
                ranges.split(',').map(|net| net.parse().unwrap()).collect(),
            ),
            ..ProxyConfig::default()
        };
        health_server.follow(&Change::Upsert(Object::ProxyConfig(config.into())), "a");
        health_server.listen(&local, &[]);
        assert_eq!(get(port, "/").await.is_some(), open, "{ranges}");
    }
}

#[tokio::test]
async fn a_port_that_moves_to_another_service_answers_for_it_at_once() {
    let (mut health_server, port) = (HealthServer::default(), free());
    health_server.service(&key("old"), Some(healthy(port, 1)));
    assert!(get(port, "/").await.is_some());
    health_server.service(&key("old"), None);
    health_server.service(&key("new"), Some(healthy(port, 1)));
    assert_eq!(health_server.problems().count(), 0);
    assert!(get(port, "/").await.unwrap().contains(r#""name": "new""#));
}

#[tokio::test]
async fn of_two_services_with_one_port_the_first_has_it_and_the_other_inherits_it() {
    let (mut health_server, port) = (HealthServer::default(), free());
    health_server.service(&key("b"), Some(healthy(port, 1)));
    health_server.service(&key("a"), Some(healthy(port, 3)));
    assert!(get(port, "/").await.unwrap().contains(r#""name": "a""#));
    let problems: Vec<String> = health_server.problems().map(|p| p.to_string()).collect();
    assert_eq!(problems.len(), 1);
    assert!(
        problems[0].starts_with("Service default/b: spec.healthCheckNodePort: port"),
        "{problems:?}"
    );
    health_server.service(&key("a"), None);
    assert!(get(port, "/").await.unwrap().contains(r#""name": "b""#));
}

#[tokio::test]
async fn a_port_that_another_process_has_is_a_problem_until_it_is_free() {
    let taken = std::net::TcpListener::bind(("::", 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let mut health_server = HealthServer::default();
    health_server.service(&key("web"), Some(healthy(port, 1)));
    let said = health_server.problems().next().unwrap().to_string();
    assert!(said.contains("Address already in use"), "{said}");
    drop(taken);
    health_server.retry_bind(Instant::now());
    assert_eq!(health_server.problems().count(), 0);
    assert!(get(port, "/").await.unwrap().starts_with("HTTP/1.1 200 "));
}

#[tokio::test]
async fn the_node_is_alive_at_once_and_ready_when_it_is_reported_so() {
    let port = free();
    let mut health_server = HealthServer::at(Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port))));
    let code = async |path: &str| get(port, path).await.unwrap()[9..12].to_owned();
    assert_eq!(code("/livez").await, "200");
    assert_eq!(code("/healthz").await, "503");
    health_server.node(true, Instant::now());
    assert_eq!(code("/healthz").await, "200");
    assert_eq!(code("/").await, "404");
    health_server.node(false, Instant::now());
    assert_eq!(code("/healthz").await, "503");
    // Its Node object is being deleted: load balancers should send it nothing new, but it lives.
    let node = |leaving| {
        let node = ferrolb_api::view::Node {
            name: "a".to_owned(),
            leaving,
            ..Default::default()
        };
        Change::Upsert(Object::Node(node.into()))
    };
    let gone = Change::Remove(Kind::Node, ObjectKey::new("", "a"));
    for (change, me, expected) in [
        (node(true), "b", "200"),
        (node(true), "a", "503"),
        (node(false), "a", "200"),
        (gone, "a", "503"),
    ] {
        health_server.follow(&change, me);
        health_server.node(true, Instant::now());
        assert_eq!(code("/healthz").await, expected, "{change:?}");
        assert_eq!(code("/livez").await, "200");
    }
}

#[test]
fn a_node_whose_loop_has_stopped_is_neither_alive_nor_ready() {
    use ::http::StatusCode;
    let (then, time) = (
        Instant::now(),
        Timestamp::from_second(1_700_000_000).unwrap(),
    );
    let answer = Answer::Node(NodeHealth {
        healthy: true,
        eligible: true,
        seen: (then, time),
    });
    let later = |seconds: u64| {
        let time = time + Duration::from_secs(seconds);
        (then + Duration::from_secs(seconds), time)
    };
    for (seconds, code) in [(59, StatusCode::OK), (60, StatusCode::SERVICE_UNAVAILABLE)] {
        for path in ["/livez", "/healthz"] {
            let reply = answer.response(path, later(seconds));
            assert_eq!(reply.status(), code, "{path} after {seconds} s");
        }
    }
}

#[tokio::test]
async fn a_node_answers_to_the_byte_what_kube_proxy_answers() {
    use http_body_util::BodyExt as _;
    let (now, time) = (
        Instant::now(),
        Timestamp::from_second(1_700_000_000).unwrap(),
    );
    let answer = Answer::Node(NodeHealth {
        healthy: true,
        eligible: true,
        seen: (now, time),
    });
    for (path, eligible) in [("/healthz", r#""nodeEligible":true,"#), ("/livez", "")] {
        let reply = answer.response(path, (now, time));
        let body = reply.into_body().collect().await.unwrap();
        let at = "2023-11-14T22:13:20Z";
        let family = format!(r#"{{"lastUpdated":"{at}","healthy":true}}"#);
        assert_eq!(
            String::from_utf8_lossy(&body.to_bytes()),
            format!(
                r#"{{"lastUpdated":"{at}","currentTime":"{at}",{eligible}"healthy":true,"status":{{"IPv4":{family},"IPv6":{family}}}}}"#
            )
        );
    }
}

#[tokio::test]
async fn whoever_says_nothing_or_nonsense_keeps_nobody_from_an_answer() {
    let (mut health_server, port) = (HealthServer::default(), free());
    health_server.service(&key("web"), Some(healthy(port, 1)));
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    assert!(get(port, "/").await.unwrap().starts_with("HTTP/1.1 200 "));
    let long = format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "a".repeat(100_000));
    let nonsense = ["\0\u{1}\u{2}\r\n\r\n", &long];
    for text in nonsense {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // The server may have closed it before the end.
        let _ = stream.write_all(text.as_bytes()).await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        assert!(!answer.starts_with(b"HTTP/1.1 200"));
    }
    drop(silent);
}

#[tokio::test]
async fn questions_about_the_node_are_counted_by_their_answers_and_those_about_services_are_not() {
    let (port, of_service) = (free(), free());
    let mut health_server = HealthServer::at(Some((Ipv4Addr::LOCALHOST, port).into()));
    health_server.service(&key("web"), Some(healthy(of_service, 1)));
    for (port, path) in [
        (port, "/livez"),
        (port, "/healthz"),
        (port, "/healthz"),
        (port, "/elsewhere"),
        (of_service, "/healthz"),
    ] {
        get(port, path).await.unwrap();
    }
    health_server.node(true, Instant::now());
    get(port, "/healthz").await.unwrap();
    let mut registry = Registry::default();
    health_server.health_checks().register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let mut counted: Vec<&str> = text.lines().filter(|l| !l.starts_with('#')).collect();
    counted.sort_unstable();
    assert_eq!(
        counted,
        [
            "kubeproxy_proxy_healthz_total{code=\"200\"} 1",
            "kubeproxy_proxy_healthz_total{code=\"503\"} 2",
            "kubeproxy_proxy_livez_total{code=\"200\"} 1",
        ]
    );
}
