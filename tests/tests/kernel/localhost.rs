//! TCP NodePorts on localhost, if kube-proxy's configuration asks for them.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::time::Duration;

use ferrolb_tests::client::{self, Ask, Flow};
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};
use nix::sys::socket::{setsockopt, sockopt};

const SOON: Duration = Duration::from_secs(20);
const V4: &str = "127.0.0.1:31999";
const V6: &str = "[::1]:31999";

fn configure(solo: &Solo, settings: &str) {
    let head = "apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration";
    solo.manifests
        .write("kube-proxy-config.yaml", &format!("{{{head}, {settings}}}"));
}

fn write_service(solo: &Solo, target_port: u16, fields: &str) {
    let text = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: registry}}, spec: {{type: NodePort, ipFamilyPolicy: RequireDualStack, \
           ports: [{{port: 5000, nodePort: 31999, targetPort: {target_port}}}], {fields}}}}}"
    );
    solo.manifests.write("registry.yaml", &text);
}

fn node(what: &str) -> Solo {
    let mut solo = Solo::new(what);
    solo.setup
        .extra
        .push("--service-cidr=fd00:96::/112".to_owned());
    configure(&solo, "mode: ''");
    solo
}

fn open(solo: &Solo, to: &str) -> Flow {
    let to: SocketAddr = to.parse().unwrap();
    let flow = wait::expect(&format!("{to} answers"), SOON, || {
        solo.node
            .netns()
            .run(move || Flow::open(to, Ask::default()))
    });
    assert_eq!(flow.answer.from.is_ipv4(), to.is_ipv4());
    flow
}

fn refuses(solo: &Solo, to: &str) {
    let to: SocketAddr = to.parse().unwrap();
    wait::until(&format!("{to} refuses"), SOON, || {
        let result = solo
            .node
            .netns()
            .run(move || client::connect(to, Ask::default()));
        result.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    });
}

#[test]
fn localhost_node_ports_follow_the_configuration_and_the_service() {
    need!(
        "localhost_node_ports_follow_the_configuration_and_the_service",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = node("localhost");
    write_service(
        &solo,
        9000,
        "selector: {app: web}, sessionAffinity: ClientIP",
    );
    let squatter = solo.node.netns().run(|| TcpListener::bind(V4)).unwrap();
    solo.start();
    let is_reported = || {
        solo.node
            .status(&solo.setup)
            .unwrap()
            .to_string()
            .contains("default/registry is not served on 127.0.0.1:31999")
    };
    wait::until("the port conflict is reported", SOON, is_reported);
    drop(squatter);
    let mut first = open(&solo, V4);
    wait::until("the port conflict is over", SOON, || !is_reported());
    for _ in 0..20 {
        assert_eq!(open(&solo, V4).answer.pod, first.answer.pod);
    }
    refuses(&solo, V6);
    assert_eq!(
        solo.node
            .netns()
            .read_sysctl("net/ipv4/conf/all/route_localnet")
            .unwrap()
            .trim(),
        "0"
    );

    configure(&solo, "mode: '', iptables: {localhostNodePorts: false}");
    refuses(&solo, V4);
    first.ping().unwrap();

    configure(&solo, "mode: nftables, nodePortAddresses: [localhost]");
    for to in [V4, V6] {
        open(&solo, to).ping().unwrap();
    }
    write_service(&solo, 9000, "selector: {app: nobody}");
    refuses(&solo, V4);
    refuses(&solo, V6);

    // As in kube-proxy's iptables mode, neither traffic policy keeps the node from an endpoint that is listed on another node.
    configure(&solo, "mode: ipvs, nodePortAddresses: [all, localhost]");
    write_service(
        &solo,
        9000,
        "internalTrafficPolicy: Local, externalTrafficPolicy: Local",
    );
    let pod = &solo.servers[0];
    for (version, ip, to) in [(4, pod.v4.to_string(), V4), (6, pod.v6.to_string(), V6)] {
        let slice = format!(
            "{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv{version}, ports: [{{port: 9000}}], \
               metadata: {{name: v{version}, labels: {{kubernetes.io/service-name: registry}}}}, \
               endpoints: [{{addresses: ['{ip}'], nodeName: other}}]}}"
        );
        solo.manifests.write(&format!("v{version}.yaml"), &slice);
        open(&solo, to);
    }
    solo.manifests.remove("registry.yaml");
    refuses(&solo, V4);
}

#[test]
fn a_localhost_node_port_relays_bulk_data_a_half_close_and_a_reset() {
    need!(
        "a_localhost_node_port_relays_bulk_data_a_half_close_and_a_reset",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = node("relay");
    write_service(&solo, 5000, "selector: {app: web}");
    solo.manifests.remove_pod("web-2");
    let registry = solo.servers[0]
        .netns
        .run(|| TcpListener::bind("0.0.0.0:5000"))
        .unwrap();
    registry.set_nonblocking(true).unwrap();
    solo.start();
    let connect = || {
        let ask = Ask {
            timeout: wait::timeout(SOON),
            ..Ask::default()
        };
        let client = wait::expect("a connection", SOON, || {
            solo.node
                .netns()
                .run(move || client::connect(V4.parse().unwrap(), ask))
        });
        let (server, _) = wait::expect("the relayed connection", SOON, || registry.accept());
        server.set_read_timeout(Some(ask.timeout)).unwrap();
        (client, server)
    };

    let (mut client, mut server) = connect();
    let layer = Vec::from_iter((0..500_000_u32).flat_map(u32::to_be_bytes));
    let echo = std::thread::spawn(move || {
        let mut all = Vec::new();
        server.read_to_end(&mut all).unwrap();
        server.write_all(&all).unwrap();
    });
    client.write_all(&layer).unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let mut echoed = Vec::new();
    client.read_to_end(&mut echoed).unwrap();
    assert!(echoed == layer, "{} bytes came back", echoed.len());
    echo.join().unwrap();

    let (mut client, server) = connect();
    setsockopt(
        &server,
        sockopt::Linger,
        &nix::libc::linger {
            l_onoff: 1,
            l_linger: 0,
        },
    )
    .unwrap();
    drop(server);
    assert_eq!(
        client.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );

    let (mut client, mut server) = connect();
    client.write_all(&[1]).unwrap();
    server.read_exact(&mut [0]).unwrap();
    solo.node.drop_agent();
    for mut stream in [client, server] {
        let error = stream.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
}
