//! Clients that ask a Service before it exists.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, udp_on};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::rows;
use ferrolb_tests::solo::{Solo, service};
use ferrolb_tests::wait;

const ECHO: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 79);
const NODE_PORT: u16 = 30_901;

/// Without a pause, the connection of each client is older than the Service for ever.
#[test]
fn a_udp_client_that_never_pauses_is_served_once_its_service_exists() {
    need!(
        "a_udp_client_that_never_pauses_is_served_once_its_service_exists",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    cluster.start();
    rows::serving(&cluster).unwrap();
    let to = SocketAddr::from((cluster.nodes[0].host.v4, NODE_PORT));
    let ask = Ask {
        timeout: Duration::from_millis(300) * wait::slowness(),
        ..Ask::default()
    };
    // Two of the three endpoints are on other nodes.
    let clients: Vec<UdpSocket> = cluster.client.netns.run(move || {
        let client = |_| {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, fresh_port()))?;
            socket.connect(to)?;
            Ok(socket)
        };
        (0..6).map(client).collect::<std::io::Result<_>>().unwrap()
    });
    for client in &clients {
        assert!(udp_on(client, ask).is_err(), "there is no Service yet");
    }
    let ports = format!("  - {{port: 9001, protocol: UDP, nodePort: {NODE_PORT}}}\n");
    let text = service("early", ECHO, "", &ports);
    cluster.manifests.write("early.yaml", &text);
    wait::expect("every client is answered", Duration::from_secs(20), || {
        let answers: Vec<_> = clients.iter().map(|client| udp_on(client, ask)).collect();
        let served = answers.iter().all(Result::is_ok);
        served.then_some(()).ok_or(format!("{answers:?}"))
    });
}

/// The older connection is not masqueraded, so its endpoint sees the client's address if it sees it at all.
#[test]
fn early_udp_clients_of_both_families_are_masqueraded_like_later_ones() {
    need!(
        "early_udp_clients_of_both_families_are_masqueraded_like_later_ones",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("early");
    // The node port comes later than the ClusterIPs and is on one address of each family, so that the kernel is asked for the flows to a
    // single server.
    let manifest = |kind: &str, port: &str| {
        format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: early, namespace: default}}\nspec:\n  type: {kind}\n  \
             selector: {{app: web}}\n  ipFamilyPolicy: RequireDualStack\n  ports:\n  - {{port: 9001, protocol: UDP{port}}}\n"
        )
    };
    solo.manifests
        .write("early.yaml", &manifest("ClusterIP", ""));
    let options = "--service-cidr fd00:96::/112 --nodeport-addresses primary";
    solo.setup.extra = options.split(' ').map(str::to_owned).collect();
    solo.start();
    let (client, node) = (&solo.client, &solo.node.host);
    let ends: [(IpAddr, IpAddr); 2] = [
        (client.v4.into(), node.v4.into()),
        (client.v6.into(), node.v6.into()),
    ];
    let clients = client.netns.run(move || {
        ends.map(|(from, to)| {
            let socket = UdpSocket::bind((from, fresh_port())).unwrap();
            socket.connect((to, NODE_PORT)).unwrap();
            socket
        })
    });
    for client in &clients {
        let error = udp_on(client, Ask::default()).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    }
    let text = manifest("NodePort", &format!(", nodePort: {NODE_PORT}"));
    solo.manifests.write("early.yaml", &text);
    let ask = Ask {
        timeout: Duration::from_millis(300) * wait::slowness(),
        ..Ask::default()
    };
    // Both keep sending, so that neither entry expires.
    wait::expect("both are masqueraded", Duration::from_secs(10), || {
        let answers = clients.each_ref().map(|client| udp_on(client, ask));
        let answered = answers.iter().flatten();
        let masqueraded = answered.filter(|answer| answer.from.ip() != answer.local.ip());
        (masqueraded.count() == 2)
            .then_some(())
            .ok_or(format!("{answers:?}"))
    });
}
