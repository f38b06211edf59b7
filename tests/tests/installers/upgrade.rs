//! The `upgrade` scenario: the version from `hack/previous` takes over, and this version upgrades it and rolls the takeover back.

use std::fs::File;

use ferrolb_tests::paths::{ferrolb, workspace};

use crate::agents::{datapath_table, wait_for};
use crate::commands::{APPLY, documented, documented_in, migrate, uninstall};
use crate::site::{ADMIN, Site};
use crate::traffic::{step, without_loss};
use crate::{
    a_new_service_works, all_addresses, ferrolb_left_no_rules, ferrolb_serves_alone, reboot,
    replaced_pods, rolled_out, undo,
};

const UPGRADE: &str = "helm upgrade ferrolb ";

pub(crate) fn an_upgrade_keeps_roles_and_datapath(site: &Site) {
    let (before, pods) = (all_addresses(site), replaced_pods(site));
    take_over_with_previous_version(site);
    let nodes = site.nodes();
    let tables = Vec::from_iter(nodes.iter().map(|node| datapath_table(site, node)));
    assert!(!tables.contains(&String::new()), "{tables:?}");
    let roles_and_datapath_stay = || {
        for (node, table) in nodes.iter().zip(&tables) {
            wait_for(site, node, "ferrolb is the proxy and announces", |agent| {
                agent["isProxy"] == true && agent["announces"] == true
            });
            assert_eq!(&datapath_table(site, node), table, "node {node}");
        }
        a_new_service_works(site);
    };

    site.machines(&["image", ferrolb().to_str().unwrap(), "next"]);
    without_loss(site, "upgrade: helm upgrade", || {
        step("helm upgrade");
        site.at(
            ADMIN,
            &documented_in("docs/upgrade.md", UPGRADE, UPGRADE).replace("TAG", "next"),
        );
        rolled_out(site);
        let images = site.at(
            ADMIN,
            "kubectl -n ferrolb-system get deployments,daemonsets -o 'jsonpath={..image}'",
        );
        assert!(
            images.split(' ').all(|image| image.ends_with(":next")),
            "{images}"
        );
        ferrolb_serves_alone(site);
        roles_and_datapath_stay();
    });
    reboot(site, "b");
    without_loss(site, "upgrade: undo, uninstall", || {
        roles_and_datapath_stay();
        undo(site, &pods);
        uninstall(site);
        a_new_service_works(site);
    });
    ferrolb_left_no_rules(site);
    assert_eq!(all_addresses(site), before);

    // The next scenario tests a first installation, so delete the state that an uninstall keeps.
    site.at(
        ADMIN,
        "kubectl delete namespace ferrolb-system --timeout=5m",
    );
    for node in &nodes {
        site.at(node, "rm -r /var/lib/ferrolb");
    }
}

fn take_over_with_previous_version(site: &Site) {
    let chart =
        File::open(workspace().join("target/previous/chart.tar")).expect("hack/previous has run");
    let mut unpack = site.command(&["at", ADMIN, "mkdir previous; tar -x -C previous"]);
    assert!(unpack.stdin(chart).status().unwrap().success());
    // This also replaces the machines' CLI.
    site.machines(&["image", "target/previous/ferrolb", "previous"]);
    without_loss(site, "upgrade: the previous version takes over", || {
        step("helm install");
        let install = documented(APPLY, "helm install");
        site.at(
            ADMIN,
            &format!("cd previous; {install} --set image.tag=previous"),
        );
        assert!(migrate(site, APPLY, None).succeeded, "{APPLY} failed");
        ferrolb_serves_alone(site);
    });
}
