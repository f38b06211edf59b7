//! DNS flows leave a terminating endpoint while it is still serving. Other UDP flows stay.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use ferrolb_tests::client::{Ask, udp_on};
use ferrolb_tests::manifests::PodMeta;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: kube-dns}
spec:
  selector: {app: web}
  ipFamilyPolicy: RequireDualStack
  clusterIP: 10.96.0.10
  clusterIPs: [10.96.0.10, 'fd00:96::a']
  ports:
  - {name: dns, port: 53, protocol: UDP, targetPort: 9001}
  - {name: game, port: 7777, protocol: UDP, targetPort: 9001}
";

fn answered_by(flows: &[UdpSocket], pod: &str) {
    for flow in flows {
        wait::expect(
            &format!("{pod} answers {flow:?}"),
            Duration::from_secs(20),
            || match udp_on(flow, Ask::default()) {
                Ok(answer) if answer.pod == pod => Ok(()),
                other => Err(other),
            },
        );
    }
}

#[test]
fn only_dns_flows_leave_a_terminating_endpoint_once_another_is_ready() {
    need!(
        "only_dns_flows_leave_a_terminating_endpoint_once_another_is_ready",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("dns-rollout");
    solo.setup
        .extra
        .extend(["--service-cidr=fd00:96::/112", "--audit=3600"].map(str::to_owned));
    let meta = PodMeta {
        namespace: "default".to_owned(),
        labels: vec![("app", "web")],
        ports: vec![],
    };
    solo.manifests.write("dns.yaml", SERVICE);
    solo.manifests
        .terminating_pod(&solo.node, &solo.servers[0], &meta);
    solo.manifests.remove_pod("web-2");
    solo.node.start_agent(&solo.setup);
    let [dns, game] = [53, 7777].map(|port| {
        let own: [IpAddr; 2] = [solo.asker.v4.into(), solo.asker.v6.into()];
        [(own[0], "10.96.0.10"), (own[1], "fd00:96::a")].map(|(from, to)| {
            let socket = solo
                .asker
                .netns
                .run(move || UdpSocket::bind((from, 0)))
                .unwrap();
            socket.connect((to, port)).unwrap();
            socket
        })
    });
    answered_by(&dns, "web-1");
    answered_by(&game, "web-1");
    solo.manifests
        .pod(&solo.node, &solo.servers[1], &meta, true);
    answered_by(&dns, "web-2");
    answered_by(&game, "web-1");
}
