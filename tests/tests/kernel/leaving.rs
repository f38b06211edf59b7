//! Endpoints that leave a Service while clients use them, and come back.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use ferrolb_tests::client::{Ask, Flow, fresh_port, http_text, udp_on};
use ferrolb_tests::datapath::{Datapath, slots};
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{Solo, WEB, service};
use ferrolb_tests::wait;

use crate::policy::ask;

/// The Service, and the same with affinity.
const PLAIN: (&str, Ipv4Addr) = ("plain", Ipv4Addr::new(172, 17, 255, 11));
const LOYAL: (&str, Ipv4Addr) = ("loyal", Ipv4Addr::new(172, 17, 255, 12));
const HEALTH: u16 = 30_911;
const SOON: Duration = Duration::from_secs(20);

const READY: &str = "ready: true";
const TERMINATING: &str = "ready: false, serving: true, terminating: true";

/// Writes which pods a Service has, with their conditions.
fn endpoints(solo: &Solo, service: &str, pods: &[(usize, &str)]) {
    let endpoints = pods.iter().map(|(pod, conditions)| {
        let address = solo.servers[*pod].v4;
        format!("- {{addresses: [{address}], nodeName: node-1, conditions: {{{conditions}}}}}\n")
    });
    let text = format!(
        "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata:\n  name: {service}-x\n  namespace: default\n  \
         labels: {{kubernetes.io/service-name: {service}}}\naddressType: IPv4\nports:\n- {{name: echo, port: 9000}}\n\
         - {{name: datagrams, port: 9001, protocol: UDP}}\nendpoints:\n{}",
        endpoints.collect::<String>()
    );
    let file = format!("{service}-slice.yaml");
    solo.manifests.write(&file, &text);
}

/// Waits until the virtual server for TCP has exactly these pods, with these weights. With nftables, those of weight 0 have no slot.
fn weights(solo: &Solo, vip: Ipv4Addr, pods: &[(usize, &str)]) {
    if Datapath::current() == Datapath::Nftables {
        let chosen = pods.iter().filter(|(_, weight)| *weight != "0");
        let expected: BTreeSet<SocketAddr> = chosen
            .map(|(pod, _)| (solo.servers[*pod].v4, 9000).into())
            .collect();
        return wait::expect(&format!("{vip} has {expected:?}"), SOON, || {
            let found = slots(solo.node.netns())
                .remove(&format!("TCP {vip}:9000"))
                .unwrap_or_default();
            (found == expected).then_some(()).ok_or(found)
        });
    }
    let expected: BTreeSet<String> = pods
        .iter()
        .map(|(pod, weight)| format!("{}:9000 Masq {weight}", solo.servers[*pod].v4))
        .collect();
    wait::expect(&format!("{vip} has {expected:?}"), SOON, || {
        let all = solo.node.netns().sh("ipvsadm", &["-Ln"]);
        let mut lines = all
            .lines()
            .skip_while(|line| !line.contains(&format!("{vip}:9000 ")));
        lines.next();
        let reals = lines.take_while(|line| line.trim_start().starts_with("->"));
        let found: BTreeSet<String> = reals
            .map(|line| {
                line.split_whitespace()
                    .skip(1)
                    .take(3)
                    .collect::<Vec<_>>()
                    .join(" ")
            })
            .collect();
        (found == expected).then_some(()).ok_or(all)
    });
}

fn open(solo: &Solo, vip: Ipv4Addr, ask: Ask) -> Result<Flow, String> {
    let to = SocketAddr::from((vip, 9000));
    let opened = solo.client.netns.run(move || Flow::open(to, ask));
    opened.map_err(|error| error.to_string())
}

/// A connection to this pod.
fn reach(solo: &Solo, vip: Ipv4Addr, pod: &str) -> Flow {
    wait::expect(&format!("a connection to {pod}"), SOON, || {
        let flow = open(solo, vip, ask())?;
        if flow.answer.pod == pod {
            Ok(flow)
        } else {
            Err(flow.answer.pod)
        }
    })
}

/// A node on which both Services have both pods.
fn started(name: &str) -> Solo {
    let mut solo = Solo::new(name);
    let ports = "  - {name: echo, port: 9000}\n  - {name: datagrams, port: 9001, protocol: UDP}\n";
    let local = format!("  externalTrafficPolicy: Local\n  healthCheckNodePort: {HEALTH}\n");
    let affinity = "  sessionAffinity: ClientIP\n";
    for ((name, vip), more) in [(PLAIN, local.as_str()), (LOYAL, affinity)] {
        let text = service(name, vip, more, ports).replace("  selector: {app: web}\n", "");
        solo.manifests.write(&format!("{name}.yaml"), &text);
        endpoints(&solo, name, &[(0, READY), (1, READY)]);
    }
    solo.start();
    solo
}

#[test]
fn connections_stay_with_an_endpoint_that_leaves_and_new_ones_go_elsewhere() {
    need!(
        "connections_stay_with_an_endpoint_that_leaves_and_new_ones_go_elsewhere",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = started("leaving");
    let (_, plain) = PLAIN;
    weights(&solo, plain, &[(0, "1"), (1, "1")]);
    let mut old = reach(&solo, plain, "web-1");
    let client = &solo.client.netns;
    let talk = |socket: &UdpSocket| {
        let ask = Ask {
            timeout: Duration::from_millis(300) * wait::slowness(),
            ..Ask::default()
        };
        udp_on(socket, ask)
            .map(|answer| answer.pod)
            .map_err(|error| error.to_string())
    };
    let datagrams = wait::expect("a UDP client of web-1", SOON, || {
        let socket = client.run(move || {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, fresh_port()))?;
            socket.connect((plain, 9001)).map(|()| socket)
        });
        let socket = socket.map_err(|error| error.to_string())?;
        let pod = talk(&socket)?;
        if pod == "web-1" { Ok(socket) } else { Err(pod) }
    });

    // The pod terminates.
    endpoints(&solo, "plain", &[(0, TERMINATING), (1, READY)]);
    weights(&solo, plain, &[(0, "0"), (1, "1")]);
    assert!(old.ping().is_ok(), "the old connection goes on");
    for _ in 0..2 * Datapath::current().tries(2) {
        assert_eq!(open(&solo, plain, ask()).unwrap().answer.pod, "web-2");
    }
    assert_eq!(
        talk(&datagrams).as_deref(),
        Ok("web-1"),
        "so does UDP, while the pod serves"
    );
    let has_ended = TERMINATING.replace("serving: true", "serving: false");
    endpoints(&solo, "plain", &[(0, &has_ended), (1, READY)]);
    wait::expect("UDP moves", SOON, || match talk(&datagrams)?.as_str() {
        "web-2" => Ok(()),
        other => Err(other.to_owned()),
    });

    // All of them terminate: they serve while nobody else does, but a load balancer is told to go elsewhere.
    endpoints(&solo, "plain", &[(0, TERMINATING), (1, TERMINATING)]);
    weights(&solo, plain, &[(0, "1"), (1, "1")]);
    assert!(open(&solo, plain, ask()).is_ok());
    let health = SocketAddr::from((solo.node.host.v4, HEALTH));
    wait::expect("the node counts as unhealthy for the Service", SOON, || {
        let told = client.run(move || http_text(health, "/healthz", ask()));
        let told = told.map_err(|error| error.to_string())?;
        told.contains(" 503 ").then_some(()).ok_or(told)
    });

    // It comes back, and then leaves without a word.
    endpoints(&solo, "plain", &[(0, READY), (1, TERMINATING)]);
    weights(&solo, plain, &[(0, "1"), (1, "0")]);
    endpoints(&solo, "plain", &[(1, READY)]);
    weights(&solo, plain, &[(0, "0"), (1, "1")]);
    assert!(old.ping().is_ok(), "the old connection has its time");
}

/// kubernetes#70747, #81775, #93297
#[test]
fn a_reused_client_port_does_not_lead_back_to_an_endpoint_that_left() {
    need!(
        "a_reused_client_port_does_not_lead_back_to_an_endpoint_that_left",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = started("reuse");
    let (_, plain) = PLAIN;
    endpoints(&solo, "plain", &[(0, READY), (1, TERMINATING)]);
    weights(&solo, plain, &[(0, "1"), (1, "0")]);
    reach(&solo, plain, "web-1");
    let again = ask();
    assert_eq!(open(&solo, plain, again).unwrap().answer.pod, "web-1");
    endpoints(&solo, "plain", &[(1, READY)]);
    weights(&solo, plain, &[(0, "0"), (1, "1")]);
    assert_eq!(open(&solo, plain, again).unwrap().answer.pod, "web-2");
}

/// kubernetes#100925: IPVS writes a line to the log of the kernel for each request that finds no endpoint.
#[test]
fn requests_to_a_service_without_endpoints_are_reset() {
    need!(
        "requests_to_a_service_without_endpoints_are_reset",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = started("empty");
    let (_, loyal) = LOYAL;
    endpoints(&solo, "loyal", &[(0, "ready: false"), (1, "ready: false")]);
    weights(&solo, loyal, &[(0, "0"), (1, "0")]);
    // IPVS would answer by ICMP.
    let sent = || {
        let counters = solo
            .node
            .netns()
            .sh("nstat", &["-asz", "IcmpOutDestUnreachs"]);
        counters
            .split_whitespace()
            .nth(2)
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    let refused = || {
        open(&solo, loyal, ask())
            .err()
            .filter(|error| error.contains("refused"))
    };
    wait::expect("a request is refused", SOON, || {
        refused().ok_or("it is not")
    });
    let before = sent();
    assert!((0..5).all(|_| refused().is_some()));
    assert_eq!(sent(), before);
}

/// kubernetes#71809
#[test]
fn affinity_does_not_outlive_its_endpoint() {
    need!(
        "affinity_does_not_outlive_its_endpoint",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let solo = started("template");
    let (_, loyal) = LOYAL;
    let first = wait::expect("the Service answers", SOON, || open(&solo, loyal, ask()))
        .answer
        .pod;
    let (left, other) = if first == "web-1" {
        (1, "web-2")
    } else {
        (0, "web-1")
    };
    endpoints(&solo, "loyal", &[(left, READY)]);
    wait::expect("the client is sent to the other pod", SOON, || {
        let pod = open(&solo, loyal, ask())?.answer.pod;
        if pod == other { Ok(()) } else { Err(pod) }
    });
}

#[test]
fn a_connection_to_a_pod_that_lost_its_label_is_reset_after_the_grace_period() {
    need!(
        "a_connection_to_a_pod_that_lost_its_label_is_reset_after_the_grace_period",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    const GRACE: u64 = 3;
    let mut solo = Solo::new("grace");
    let file = "lab-pod-web-1.yaml";
    let text = std::fs::read_to_string(solo.manifests.path().join(file)).unwrap();
    let mut pod: serde_json::Value = serde_json::from_str(&text).unwrap();
    pod["spec"]["terminationGracePeriodSeconds"] = GRACE.into();
    solo.manifests.write(file, &pod.to_string());
    solo.start();
    let [mut leaves, mut stays] = ["web-1", "web-2"].map(|pod| reach(&solo, WEB, pod));
    pod["metadata"]["labels"]["app"] = "other".into();
    let began = Instant::now();
    solo.manifests.write(file, &pod.to_string());
    let error = wait::expect("the connection ends", SOON, || {
        leaves.ping().err().ok_or("it goes on")
    });
    assert!(began.elapsed().as_secs() >= GRACE, "too early");
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    stays.ping().unwrap();
}
