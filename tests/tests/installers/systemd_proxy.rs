//! The `systemd-proxy` scenario: as on k3s, kube-proxy has no DaemonSet and the chart finds no API server URL.

use std::time::{Duration, Instant};

use crate::agents::{datapath_table, wait_for};
use crate::commands::{APPLY, TAKEN_OVER, UNDO, install, migrate, migrate_with, uninstall};
use crate::site::{ADMIN, Site};
use crate::traffic::{step, without_loss};
use crate::{
    a_new_service_works, all_addresses, apply, ferrolb_left_no_rules, others_serve_again, reboot,
    replaced_pods, rolled_out,
};

const NODES: [&str; 2] = ["a", "b"];
const STOP: &str = "systemctl disable --now kube-proxy";
const START: &str = "systemctl enable --now kube-proxy";
/// Longer than the minute after which an agent considers a silent kube-proxy unhealthy.
const OUTAGE: Duration = Duration::from_secs(70);
/// Long enough for an `undo` that did not wait for kube-proxy to finish.
const USER_DELAY: Duration = Duration::from_secs(8);

pub(crate) fn the_user_stops_and_starts_kube_proxy(site: &Site) {
    site.machines(&["systemd-proxy"]);
    let (before, pods) = (all_addresses(site), replaced_pods(site));
    without_loss(
        site,
        "systemd-proxy: install, kube-proxy outage, apply",
        || {
            install(site);
            rolled_out(site);
            let server = "kubectl -n ferrolb-system get configmap ferrolb --ignore-not-found -o 'jsonpath={.data.server}'";
            assert_eq!(site.at(ADMIN, server), "", "the chart found a server");
            an_outage_changes_no_role(site);
            take_over(site);
        },
    );
    reboot(site, "b");
    assert_eq!(
        site.at("b", "systemctl show --value -p ActiveState kube-proxy"),
        "inactive"
    );
    without_loss(site, "systemd-proxy: undo, uninstall", || {
        a_new_service_works(site);
        roll_back(site);
        others_serve_again(site, &pods);
        uninstall(site);
        a_new_service_works(site);
    });
    ferrolb_left_no_rules(site);
    assert_eq!(all_addresses(site), before);
}

fn an_outage_changes_no_role(site: &Site) {
    on_all_nodes(site, STOP);
    let start = Instant::now();
    while start.elapsed() < OUTAGE {
        std::thread::sleep(Duration::from_secs(2));
        for node in NODES {
            assert_eq!(
                datapath_table(site, node),
                "",
                "ferrolb became the proxy of node {node}"
            );
        }
    }
    on_all_nodes(site, START);
    for node in NODES {
        wait_for(site, node, "kube-proxy serves again", |agent| {
            agent["isProxy"] == false && agent["noProxy"].is_null()
        });
    }
    assert_eq!(recorded_proxy(site), "");
}

fn take_over(site: &Site) {
    let run = migrate(site, APPLY, None);
    assert!(run.succeeded, "{APPLY} failed");
    assert!(run.output.contains(STOP), "{APPLY} must print the step");
    assert!(!run.output.contains(TAKEN_OVER), "kube-proxy still serves");
    assert_eq!(recorded_proxy(site), "fallback");
    assert_eq!(NODES.map(|node| datapath_table(site, node)), ["", ""]);

    // Node b takes over as the fallback, and node a through the second `apply`.
    step("kube-proxy stops on b");
    site.at("b", STOP);
    wait_for(site, "b", "ferrolb is the fallback proxy", |agent| {
        agent["isProxy"] == true
    });
    step("kube-proxy stops on a");
    site.at("a", STOP);
    wait_for(
        site,
        "a",
        "the agent detects that kube-proxy has stopped",
        |agent| agent["noProxy"].is_string() || agent["isProxy"] == true,
    );
    apply(site);
    assert_eq!(recorded_proxy(site), "ferrolb");
}

fn roll_back(site: &Site) {
    let run = migrate_with(site, UNDO, |_, title| {
        if title.contains(START) {
            std::thread::sleep(USER_DELAY);
            assert_eq!(recorded_proxy(site), "fallback", "{UNDO} must wait");
            a_new_service_works(site);
            on_all_nodes(site, START);
        }
    });
    assert!(run.output.contains(START), "{UNDO} must print the step");
    assert!(run.succeeded, "{UNDO} failed");
    assert_eq!(recorded_proxy(site), "");
}

fn on_all_nodes(site: &Site, command: &str) {
    step(command);
    for node in NODES {
        site.at(node, command);
    }
}

fn recorded_proxy(site: &Site) -> String {
    site.at(
        ADMIN,
        "kubectl -n ferrolb-system get configmap ferrolb-roles -o 'jsonpath={.data.proxy}'",
    )
}
