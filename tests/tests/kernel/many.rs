//! A node with so many Services that addresses are served before `kube-ipvs0` shows them.

use std::time::Duration;

use ferrolb_tests::need::Need;
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

use crate::foreign::all_answer;
use crate::restart_solo::{KEPT, Solo, WEB};

const MANY: usize = 1200;

#[test]
fn every_address_appears_on_the_dummy_and_is_served_without_that_too() {
    need!(
        "every_address_appears_on_the_dummy_and_is_served_without_that_too",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    let mut solo = Solo::new("many");
    let service = |n| {
        format!(
            "--- {{apiVersion: v1, kind: Service, metadata: {{name: s{n}}}, spec: {{ports: [{{port: 80}}]}}}}\n"
        )
    };
    solo.manifests
        .write("many.yaml", &(0..MANY).map(service).collect::<String>());
    solo.start();
    let (netns, inside) = (solo.node.netns().clone(), solo.cluster_ip("web"));
    wait::expect("the dummy shows all", Duration::from_secs(30), || {
        let listed = netns.sh("ip", &["-4", "-o", "addr", "show", "dev", "kube-ipvs0"]);
        let count = listed.lines().count();
        (count == MANY + 4).then_some(()).ok_or(count)
    });
    // Without an agent, nobody adds them again, and nobody announces them.
    solo.end(Signal::SIGKILL);
    for address in [WEB, KEPT, inside] {
        netns.ip(&format!("addr del {address}/32 dev kube-ipvs0\n"));
        solo.client
            .netns
            .ip(&format!("route add {address} via {}\n", solo.node.host.v4));
    }
    wait::expect("all answer", Duration::from_secs(10), || {
        all_answer(&solo, inside)
    });
}
