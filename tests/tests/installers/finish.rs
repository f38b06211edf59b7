//! The `finish` scenario: MetalLB and kube-proxy are removed, and then each node reboots.

use crate::commands::install;
use crate::site::{ADMIN, Site};
use crate::targets::{Protocol, addresses, served};
use crate::traffic::{step, without_loss};
use crate::{POOL, a_new_service_works, all_addresses, apply, ferrolb_serves_alone, reboot};

/// Lists the workloads and the webhook that `finish` must delete.
const REPLACED: &str =
    "kubectl -n metallb-system get deployments,daemonsets,validatingwebhookconfigurations -o name
    kubectl -n kube-system get daemonsets -o name";

pub(crate) fn nodes_reboot_without_metallb_and_kube_proxy(site: &Site) {
    let users_objects = || (all_addresses(site), site.at(ADMIN, POOL));
    let (before, replaced) = (users_objects(), site.at(ADMIN, REPLACED));
    without_loss(site, "finish: apply, server-side apply, finish", || {
        install(site);
        apply(site);
        server_side_apply_changes_nothing(site);
        step("ferrolb migrate finish");
        println!(
            "{}",
            site.at(ADMIN, "ferrolb migrate finish --backup backup.json <<<y")
        );
        assert_eq!(site.at(ADMIN, REPLACED), "");
        assert_eq!(users_objects(), before);
        a_pool_edit_takes_effect(site);
    });
    for node in site.nodes() {
        reboot(site, &node);
    }
    without_loss(site, "finish: a new Service, restoring the backup", || {
        a_new_service_works(site);
        // The next scenario needs the stopped workloads.
        step("kubectl apply -f backup.json");
        site.at(ADMIN, "kubectl apply -f backup.json");
        assert_eq!(site.at(ADMIN, REPLACED), replaced);
        ferrolb_serves_alone(site);
    });
    assert_eq!(users_objects(), before);
}

fn server_side_apply_changes_nothing(site: &Site) {
    step("server-side apply of MetalLB's manifest");
    let state = "kubectl -n metallb-system get deployments,daemonsets,services,validatingwebhookconfigurations \
        -o 'jsonpath={.items[*].metadata.labels} {.items[*].spec} {.items[*].webhooks}'";
    let before = site.at(ADMIN, state);
    if let Err(output) = site.try_at(
        ADMIN,
        "kubectl apply --server-side -f /images/metallb-native.yaml",
    ) {
        // MetalLB's controller replaces the CA bundle in the BGPPeer CRD, which can conflict even without ferrolb.
        let conflicts = Vec::from_iter(output.lines().filter(|line| line.contains("Apply failed")));
        let is_metallbs_own = matches!(conflicts[..], [only] if only.contains(".spec.conversion.webhook.clientConfig.caBundle"));
        assert!(
            is_metallbs_own && output.contains("daemonset.apps/speaker serverside-applied"),
            "{output}"
        );
    }
    assert_eq!(site.at(ADMIN, state), before);
}

fn a_pool_edit_takes_effect(site: &Site) {
    step("a pool edit");
    let ip = "192.0.2.95";
    let patch = |operation: &str| {
        site.at(ADMIN, &format!("kubectl -n metallb-system patch ipaddresspool office --type=json -p '[{operation}]'"));
    };
    patch(&format!(
        r#"{{"op": "add", "path": "/spec/addresses/1", "value": "{ip}/32"}}"#
    ));
    site.at(ADMIN, &format!("kubectl expose deployment web --name added --type LoadBalancer --port 80 --target-port 8000 --load-balancer-ip {ip}"));
    assert_eq!(addresses(site, "added").1.to_string(), ip);
    served(site, &[("added", Protocol::Http)]);
    site.at(ADMIN, "kubectl delete service added");
    patch(r#"{"op": "remove", "path": "/spec/addresses/1"}"#);
}
