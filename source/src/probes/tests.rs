#![allow(clippy::unwrap_used, clippy::panic)]

use std::net::IpAddr;
use std::sync::Mutex;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::view::{Endpoint, EndpointSlice, HttpGet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::readiness::MAX_PROBES;
use super::*;

fn tcp(port: u16) -> Probe {
    Probe::new("127.0.0.1".into(), port, None)
}

fn http(port: u16, path: &str, headers: &[(&str, &str)]) -> Probe {
    let headers = headers
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect();
    Probe {
        http: Some(
            HttpGet {
                is_tls: false,
                path: path.to_owned(),
                headers,
            }
            .into(),
        ),
        timeout: Duration::from_secs(60),
        ..tcp(port)
    }
}

fn address(index: usize) -> IpAddr {
    std::net::Ipv4Addr::from_bits(index as u32).into()
}

/// A slice of the Service `web`, with an endpoint for each entry.
fn slice(name: &str, probes: &[Option<Probe>]) -> Change {
    let endpoint = |index| Endpoint {
        address: address(index),
        node: None,
        ready: true,
        serving: true,
        terminating: false,
        hints: None,
        weight: None,
        grace: None,
    };
    let probed = probes.iter().enumerate();
    Change::Upsert(Object::EndpointSlice(Arc::new(EndpointSlice {
        key: ObjectKey::new("default", name),
        service: ObjectKey::new("default", "web"),
        endpoints: (0..probes.len()).map(endpoint).collect(),
        probes: probed
            .filter_map(|(index, probe)| Some((address(index), probe.clone()?.into())))
            .collect(),
        ..EndpointSlice::default()
    })))
}

fn batch(changes: impl Into<Vec<Change>>) -> Batch {
    Batch {
        changes: changes.into(),
        ..Batch::default()
    }
}

fn first_slice(batch: &Batch) -> &EndpointSlice {
    match &batch.changes[0] {
        Change::Upsert(Object::EndpointSlice(slice)) => slice,
        other => panic!("{other:?}"),
    }
}

fn ready(batch: &Batch) -> Vec<bool> {
    first_slice(batch)
        .endpoints
        .iter()
        .map(|e| e.ready || e.serving)
        .collect()
}

fn said(batch: &Batch) -> String {
    batch
        .problems
        .iter()
        .flatten()
        .map(ToString::to_string)
        .collect()
}

/// Returns what is delivered, and the ports of the probes that are started and stopped.
fn apply(readiness: &mut Readiness, mut batch: Batch, is_first: bool) -> (Batch, Vec<(u16, bool)>) {
    let orders = readiness.apply_batch(&mut batch, is_first).into_iter();
    (
        readiness.complete(batch),
        orders
            .map(|(probe, tally)| (probe.port, tally.is_some()))
            .collect(),
    )
}

#[test]
fn a_verdict_changes_after_its_threshold_of_results_in_a_row_but_at_once_at_the_start() {
    let probe = Probe {
        success_threshold: 2,
        ..tcp(1)
    };
    for (first, results, verdicts) in [
        (Verdict::Ready, "--+--l-+-++", "......-...+"),
        (Verdict::Unready(None), "+-++", ".-.+"),
        (Verdict::Unknown, "l+-", ".+."),
        (Verdict::Unknown, "-+", "-."),
    ] {
        let mut tally = Tally::new(first);
        let count = |result| {
            let result = match result {
                '+' => Ok(()),
                '-' => Err(Failure::Status(500)),
                _ => Err(Failure::Local(String::new())),
            };
            tally.count(&probe, result).map_or('.', |verdict| {
                if verdict == Verdict::Ready { '+' } else { '-' }
            })
        };
        assert_eq!(String::from_iter(results.chars().map(count)), verdicts);
    }
}

#[test]
fn a_new_backend_waits_for_its_probe_and_one_in_use_does_not() {
    let mut readiness = Readiness::default();
    let (out, orders) = apply(
        &mut readiness,
        batch([slice("a", &[None, Some(tcp(1))])]),
        true,
    );
    assert_eq!((ready(&out), orders), (vec![true, false], vec![(1, true)]));
    readiness.set(&tcp(1), Verdict::Ready);
    let moved = [
        slice("b", &[2, 3, 4].map(|port| Some(tcp(port)))),
        Change::Remove(Kind::EndpointSlice, ObjectKey::new("default", "a")),
    ];
    let (out, orders) = apply(&mut readiness, batch(moved), false);
    assert_eq!(
        (ready(&out), said(&out)),
        (vec![true, true, false], String::new())
    );
    assert_eq!(orders, [(2, true), (3, true), (4, true), (1, false)]);
}

#[test]
fn slices_share_a_probe_and_its_failure_is_reported_until_it_ends() {
    let (mut readiness, probes) = (Readiness::default(), [Some(tcp(1)), None]);
    let (before, orders) = apply(
        &mut readiness,
        batch([slice("a", &probes), slice("b", &probes)]),
        true,
    );
    assert!(orders.len() == 1 && !readiness.is_known());
    readiness.set(&tcp(1), Verdict::Unready(Some(Failure::Status(503))));
    let out = readiness.complete(Batch::default());
    assert_eq!(
        (ready(&out), out.changes.len(), readiness.is_known()),
        (vec![false, true], 2, true)
    );
    assert!(
        said(&out).contains("tcp://127.0.0.1:1 returns HTTP status 503"),
        "{out:?}"
    );
    assert_eq!(
        without_results(first_slice(&before)),
        without_results(first_slice(&out))
    );
    let (out, orders) = apply(
        &mut readiness,
        batch([slice("a", &[None]), slice("b", &[None])]),
        false,
    );
    assert_eq!((out.problems, orders), (Some(Vec::new()), vec![(1, false)]));
}

#[test]
fn probes_beyond_the_limit_are_reported_and_their_endpoints_stay() {
    let probes = Vec::from_iter((0..=MAX_PROBES as u16).map(|port| Some(tcp(port))));
    let (out, orders) = apply(
        &mut Readiness::default(),
        batch([slice("a", &probes)]),
        false,
    );
    assert_eq!((orders.len(), ready(&out)[MAX_PROBES]), (MAX_PROBES, true));
    assert!(said(&out).contains("at most 10000"));
}

/// A server for which a path says what to answer: `/STATUS` or `/STATUS?LOCATION`. Returns its port and the requests.
async fn server() -> (u16, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, requests) = (
        listener.local_addr().unwrap().port(),
        Arc::new(Mutex::new(Vec::new())),
    );
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = request.split(' ').nth(1).unwrap_or("/").to_owned();
            seen.lock().unwrap().push(request);
            let answer = match path[1..].split_once('?') {
                Some((status, to)) => format!("HTTP/1.1 {status} x\r\nLocation: {to}\r\n\r\n"),
                None if path == "/loop" => "HTTP/1.1 302 x\r\nLocation: loop\r\n\r\n".to_owned(),
                None => format!("HTTP/1.0 {} x\r\n\r\n{}", &path[1..], "a".repeat(1 << 16)),
            };
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    (port, requests)
}

#[tokio::test]
async fn statuses_below_400_pass_and_redirects_to_the_same_host_are_followed() {
    let ((port, _), (other, _)) = (server().await, server().await);
    for (path, expected) in [
        ("/200", Ok(())),
        ("/399", Ok(())),
        ("/400", Err(Failure::Status(400))),
        ("/302?/503", Err(Failure::Status(503))),
        ("/308?504", Err(Failure::Status(504))),
        ("/302?a/../505#b", Err(Failure::Status(505))),
        ("/300?/503", Ok(())),
        (
            &format!("/301?http://127.0.0.1:{other}/502"),
            Err(Failure::Status(502)),
        ),
        (
            &format!("/301?//127.0.0.1:{other}/501"),
            Err(Failure::Status(501)),
        ),
        ("/301?https://elsewhere.invalid/503", Ok(())),
        (
            "/loop",
            Err(Failure::Unanswered("it redirects 10 times".to_owned())),
        ),
    ] {
        assert_eq!(ask(&http(port, path, &[])).await, expected, "{path}");
    }
    assert!(matches!(
        ask(&http(port, "/nonsense", &[])).await,
        Err(Failure::Unanswered(_))
    ));
}

#[tokio::test]
async fn headers_replace_the_usual_ones_and_an_empty_one_is_left_out() {
    let (port, requests) = server().await;
    ask(&http(port, "/200", &[])).await.unwrap();
    ask(&http(
        port,
        "/200",
        &[
            ("host", "shop.example"),
            ("Accept", ""),
            ("A", "1"),
            ("A", "2"),
        ],
    ))
    .await
    .unwrap();
    let [usual, own] = &requests.lock().unwrap().clone()[..] else {
        panic!()
    };
    let has = |request: &str, lines: &[&str]| {
        lines
            .iter()
            .all(|line| request.contains(&format!("\r\n{line}")))
    };
    assert!(
        has(
            usual,
            &[
                &format!("Host: 127.0.0.1:{port}"),
                "Accept: */*",
                "User-Agent: kube-probe/",
                "Connection: close"
            ]
        ),
        "{usual}"
    );
    assert!(
        has(own, &["Host: shop.example", "A: 1", "A: 2"])
            && !own.contains("Accept")
            && !own.contains("127."),
        "{own}"
    );
}

#[tokio::test]
async fn a_handshake_has_the_name_of_the_header_host() {
    for (host, name) in [
        ("shop.example", Some("shop.example")),
        ("shop.example:8443", Some("shop.example")),
        ("[::1]:8443", None),
        ("no name", None),
        ("", None),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut probe = http(
            listener.local_addr().unwrap().port(),
            "/",
            &[("Host", host)],
        );
        Arc::make_mut(probe.http.as_mut().unwrap()).is_tls = true;
        tokio::spawn(async move { ask(&probe).await });
        let (stream, _) = listener.accept().await.unwrap();
        let start = tokio_rustls::LazyConfigAcceptor::new(Default::default(), stream);
        assert_eq!(start.await.unwrap().client_hello().server_name(), name);
    }
}

/// Delivers one batch, and then nothing.
struct Once(Option<Batch>);

impl Source for Once {
    async fn next(&mut self) -> Option<Batch> {
        Some(ferrolb_api::wait::or_pending(self.0.take().map(std::future::ready)).await)
    }
}

#[tokio::test]
async fn a_backend_that_hangs_delays_neither_the_start_nor_another_one() {
    let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (hangs, ends) = (bind().await, bind().await);
    let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
    let endless = Probe {
        timeout: Duration::from_secs(86_400),
        ..http(port(&hangs), "/", &[])
    };
    let quick = Probe {
        period: Duration::from_secs(1),
        timeout: endless.timeout,
        failure_threshold: 1,
        ..tcp(port(&ends))
    };
    let mut source = Probed::new(Once(Some(batch([slice(
        "a",
        &[Some(endless), Some(quick)],
    )]))));
    // On a busy machine, the first batch may not wait for the other one.
    while ready(&source.next().await.unwrap()) != [false, true] {}
    drop(ends);
    let mut out = source.next().await.unwrap();
    while out.problems.is_none() {
        out = source.next().await.unwrap();
    }
    assert_eq!(
        ready(&out),
        [true, false],
        "a backend without a result is better than none"
    );
    assert!(
        said(&out).contains("does not accept connections (connection refused)"),
        "{out:?}"
    );
}

#[tokio::test]
async fn a_server_that_only_listens_passes_by_tcp_and_not_by_http() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    assert_eq!(
        ask(&Probe {
            timeout: Duration::from_secs(60),
            ..tcp(port)
        })
        .await,
        Ok(())
    );
    let late = ask(&Probe {
        timeout: Duration::from_secs(1),
        ..http(port, "/", &[])
    })
    .await;
    assert!(late.unwrap_err().to_string().contains("timed out after 1s"));
}
