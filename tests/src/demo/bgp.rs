//! The part of the demo about BGP: BIRD on the LAN's router, and a client behind it.

use std::collections::BTreeSet;

use crate::client::{Ask, http};
use crate::cluster::Cluster;
use crate::direct::documents;
use crate::report::Report;
use crate::router::{self, Router, object, peer};
use serde_json::json;

const FILE: &str = "bgp.yaml";
const ADDRESS: [u8; 4] = [198, 51, 100, 10];

pub(super) fn show(report: &mut Report, cluster: &Cluster) {
    report.title("BGP, with BIRD as the router");
    let (router, client) = (
        Router::bird(&cluster.lan, &[]),
        router::client(&cluster.lan),
    );
    let to = std::net::SocketAddr::from((ADDRESS, 80));
    let address = to.ip().to_string();
    let objects = [
        object(
            "IPAddressPool",
            "routed",
            json!({"addresses": ["198.51.100.0/24"], "autoAssign": false}),
        ),
        object(
            "BGPAdvertisement",
            "routed",
            json!({"ipAddressPools": ["routed"]}),
        ),
        peer(json!({})),
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web-svc-routed", "annotations": {"metallb.io/loadBalancerIPs": address}},
            "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8000}]},
        }),
    ];
    // Pools cannot come from the old ConfigMap and from IPAddressPools at once.
    cluster.manifests.migrate();
    cluster.manifests.write(FILE, &documents(&objects));
    let routed = router.routed(&address, &[1, 2, 3]);
    report.shown(
        format_args!("ip route show {address}"),
        &cluster.lan.netns().sh("ip", &["route", "show", &address]),
    );
    report.check(
        "the router has three next hops",
        routed.map(|()| address.clone()),
    );
    // A node masquerades, so the address that a pod sees tells through which node a request has come.
    let ask = move || {
        (0..60)
            .map(|_| {
                Ok(http(to, Ask::default())
                    .map_err(|error| error.to_string())?
                    .from
                    .ip())
            })
            .collect()
    };
    let sources: Result<BTreeSet<_>, String> = client.run(ask);
    let spread = sources.and_then(|all| {
        (all.len() >= 3)
            .then(|| "60 of 60 are answered".to_owned())
            .ok_or(format!("only through {all:?}"))
    });
    report.check("requests from behind the router reach all nodes", spread);
    cluster.manifests.remove(FILE);
    report.check(
        "deleting the BGP objects withdraws the route",
        router.routed(&address, &[]).map(|()| FILE.to_owned()),
    );
}
