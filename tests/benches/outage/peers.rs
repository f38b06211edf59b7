//! The same for MetalLB and kube-proxy. Kubernetes' own controllers must notice the death, by the Lease that a kubelet renews.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_tests::attempts::{Attempts, Transport};
use ferrolb_tests::client::{Ask, arp, http, mac};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::documents;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::{metallb, wait};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use crate::clients::{CALM, PACE, SOON, ports};

/// As a kubelet does.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);

fn renew(cluster: &Cluster, dead: Option<usize>) {
    let living = cluster
        .nodes
        .iter()
        .enumerate()
        .filter(|(n, _)| Some(*n) != dead);
    let leases = Vec::from_iter(living.map(|(_, node)| {
        json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": node.name, "namespace": "kube-node-lease"},
            "spec": {"holderIdentity": node.name, "leaseDurationSeconds": 40, "renewTime": MicroTime(Timestamp::now())},
        })
    }));
    apply(cluster, "leases.yaml", &documents(&leases));
}

fn apply(cluster: &Cluster, name: &str, text: &str) {
    cluster.manifests.write(name, text);
    cluster
        .api()
        .plane
        .apply(&cluster.manifests.path().join(name));
}

/// The milliseconds from the death of a node until the last TCP connection that failed.
pub(crate) fn outage(announces: bool) -> u128 {
    let plane = Arc::new(Plane::start_with_all_controllers());
    let cluster = Cluster::on_api(Arc::clone(&plane), "none");
    renew(&cluster, None);
    metallb::prepare(&cluster);
    cluster.admit_kube_proxy();
    apply(&cluster, "pool.yaml", CONFIGURATION);
    for n in 0..3 {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("web-{n}"), "labels": {"app": "web"}},
            "spec": {"nodeName": cluster.nodes[n].name, "containers": [{"name": "web", "image": "web"}]},
        });
        apply(&cluster, "pod.yaml", &pod.to_string());
    }
    plane.apply(&cluster.manifests.path().join("web-svc-lb.yaml"));
    let _controller = metallb::controller(&cluster);
    let datapath = Datapath::current().name();
    let _daemons = [0, 1, 2].map(|n| {
        (
            metallb::speaker(&cluster, n),
            cluster.start_kube_proxy(n, datapath),
        )
    });
    let address = wait::expect("an address", SOON, || {
        cluster.api().external_ip("default", "web-svc-lb").parse()
    });
    let to = SocketAddr::from((address, 80));
    renew(&cluster, None);
    // MetalLB does not wait for kube-proxy.
    for node in &cluster.nodes {
        wait::expect("all pods answer", SOON, || {
            let pods = (0..30).map(|_| {
                node.netns()
                    .run(move || http(to, Ask::default()))
                    .map(|answer| answer.pod)
            });
            let pods: std::collections::BTreeSet<_> =
                pods.collect::<Result<_, _>>().map_err(|e| e.to_string())?;
            (pods.len() == 3).then_some(()).ok_or(format!("{pods:?}"))
        });
    }
    let announcer = wait::expect("one announcer", SOON, || {
        let seen = arp(&cluster.client.netns, address);
        cluster
            .nodes
            .iter()
            .position(|node| seen == [mac(node.netns(), "eth0")])
            .ok_or(seen)
    });
    let victim = if announces {
        announcer
    } else {
        (announcer + 1) % 3
    };
    let attempts = Attempts::start_from(&cluster.client.netns, ports(), to, Transport::Tcp, PACE);
    renew(&cluster, None);
    let began = Instant::now();
    std::thread::sleep(RENEW_INTERVAL / 2);
    assert_eq!(attempts.failed_since(began), [], "all is well before");

    let died = Instant::now();
    cluster.lan.unplug(&cluster.nodes[victim].host);
    wait::until("no attempt fails", SOON * 5, || {
        renew(&cluster, Some(victim));
        let began = Instant::now();
        std::thread::sleep(CALM);
        attempts.failed_since(began).is_empty()
    });
    let last = attempts.failed_since(died).into_iter().max();
    (last.expect("the death is noticed") - died).as_millis()
}
