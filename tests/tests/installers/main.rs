//! `make installers`: the commands of docs/install.md on the real kubeadm and minikube, beside the real MetalLB and kube-proxy.
//! `hack/machines` provides the clusters. Lines of the output that begin with "=> " are figures.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod agents;
mod commands;
mod finish;
mod router;
mod site;
mod systemd_proxy;
mod targets;
mod traffic;
mod upgrade;

use std::time::{Duration, Instant};

use ferrolb_tests::need;
use ferrolb_tests::need::Need;

use commands::{APPLY, TAKEN_OVER, UNDO, documented, install, migrate, uninstall};
use site::{ADMIN, Site, eventually};
use targets::{EXAMPLES, Protocol, addresses, served};
use traffic::{measure, step, without_loss};

const CHECK: &str = "ferrolb check --kubeconfig";
/// Prints the UIDs and specs of the user's pool and advertisement.
const POOL: &str = "kubectl -n metallb-system get ipaddresspool/office l2advertisement/office -o 'jsonpath={..uid} {..spec}'";

/// A scenario's name and test.
type Scenario = (&'static str, fn(&Site));

/// The `hack/machines` verb that creates each cluster, and the scenarios that share the cluster. Each scenario also works alone.
/// `round-trip` and `upgrade` need a cluster that never had ferrolb. `power` and `systemd-proxy` delete kube-proxy's DaemonSet.
const CLUSTERS: [(&str, &[Scenario]); 3] = [
    (
        "minikube",
        &[("minikube", one_command_serves_a_new_minikube)],
    ),
    (
        "cluster",
        &[
            ("clients", the_clients_notice_a_loss),
            ("round-trip", the_cluster_is_taken_over_and_given_back),
            ("killed", a_killed_apply_goes_on_or_is_undone),
            ("bgp", a_router_always_has_a_route),
            ("put-back", a_node_on_which_connections_fail_is_put_back),
            ("rollback", a_node_without_a_proxy_is_a_fault),
            (
                "finish",
                finish::nodes_reboot_without_metallb_and_kube_proxy,
            ),
            ("power", a_node_joins_and_all_lose_power),
        ],
    ),
    (
        "cluster",
        &[
            ("upgrade", upgrade::an_upgrade_keeps_roles_and_datapath),
            (
                "systemd-proxy",
                systemd_proxy::the_user_stops_and_starts_kube_proxy,
            ),
        ],
    ),
];

#[test]
fn the_manual_works_on_real_installers() {
    need!(
        "the_manual_works_on_real_installers",
        Need::RealRoot,
        Need::Tool("bird"),
        Need::Ferrolb
    );
    let wanted = std::env::var("FERROLB_SCENARIOS").unwrap_or_default();
    let wanted: Vec<_> = wanted.split_terminator(',').collect();
    let all = CLUSTERS.iter().flat_map(|(_, scenarios)| *scenarios);
    let names = Vec::from_iter(all.map(|(name, _)| *name));
    for name in &wanted {
        assert!(
            names.contains(name),
            "FERROLB_SCENARIOS has {name:?}: choose from {names:?}"
        );
    }
    for (verb, scenarios) in CLUSTERS {
        let mut chosen = scenarios.to_vec();
        chosen.retain(|(name, _)| wanted.is_empty() || wanted.contains(name));
        if chosen.is_empty() {
            continue;
        }
        let site = Site::start(verb);
        for (name, scenario) in chosen {
            println!("== {name}");
            scenario(&site);
        }
    }
}

fn one_command_serves_a_new_minikube(site: &Site) {
    site.machines(&["examples", "192.0.2.20"]);
    let (block, start) = ("minikube image load", Instant::now());
    // The machines have no compiler, and the site has made the image in the same way.
    site.at(
        "a",
        &documented(block, "make image").replace("make image && ", ""),
    );
    site.at("a", &documented(block, "helm install"));
    let curl = format!("curl -fsS --max-time 1 {}", addresses(site, "web-svc-lb").1);
    eventually("an answer", || site.try_at(ADMIN, &curl));
    println!(
        "=> a new minikube: {:.1?} from the image to an answer",
        start.elapsed()
    );

    // Docker sets this policy.
    let before = replaced_pods(site);
    site.at("a", "iptables --policy FORWARD DROP");
    let run = migrate(site, APPLY, None);
    assert!(
        !run.succeeded && run.output.contains("FORWARD"),
        "apply must refuse, and name the policy"
    );
    assert_eq!(replaced_pods(site), before);
    site.at("a", "iptables --policy FORWARD ACCEPT");

    without_loss(site, "minikube: apply, undo", || {
        apply(site);
        a_new_service_works(site);
        undo(site, &before);
        a_new_service_works(site);
    });
}

/// The control: MetalLB and kube-proxy lose nothing by themselves, and two bad seconds do not pass.
fn the_clients_notice_a_loss(site: &Site) {
    without_loss(site, "without ferrolb", || a_new_service_works(site));
    let loss = measure(site, "with a fault on purpose", || {
        step("the client outside rejects its own packets");
        let rule = "OUTPUT -p tcp -m multiport --dports 7,80 -j REJECT --reject-with tcp-reset";
        site.at(
            ADMIN,
            &format!("iptables -A {rule}; sleep 2; iptables -D {rule}"),
        );
    });
    assert!(loss.requests > 0 && loss.connections > 0, "{loss:?}");
}

fn the_cluster_is_taken_over_and_given_back(site: &Site) {
    let of_the_user = || (all_addresses(site), site.at(ADMIN, POOL));
    let (before, pods) = (of_the_user(), replaced_pods(site));
    without_loss(site, "kubeadm: install, apply, undo, uninstall", || {
        install(site);
        rolled_out(site);
        a_new_service_works(site);
        agents::with_clean_logs(site, || {
            apply(site);
            a_new_service_works(site);
            assert_eq!(of_the_user(), before);
            undo(site, &pods);
            a_new_service_works(site);
        });
        uninstall(site);
        a_new_service_works(site);
    });
    assert_eq!(of_the_user(), before);
    ferrolb_left_no_rules(site);
    println!("=> the same addresses and pools, and nothing of ferrolb in a kernel");
}

fn a_killed_apply_goes_on_or_is_undone(site: &Site) {
    let (before, pods) = (all_addresses(site), replaced_pods(site));
    install(site);
    let first = std::env::var("FERROLB_FROM_STEP").map_or(Ok(1), |text| text.parse());
    let mut number = first.expect("FERROLB_FROM_STEP is a number");
    let mut steps = number;
    while number <= steps {
        without_loss(
            site,
            &format!("killed in step {number}, and undone"),
            || {
                steps = migrate(site, APPLY, Some(number)).steps;
                undo(site, &pods);
                a_new_service_works(site);
            },
        );
        without_loss(
            site,
            &format!("killed in step {number}, and run again"),
            || {
                migrate(site, APPLY, Some(number));
                apply(site);
                a_new_service_works(site);
                undo(site, &pods);
            },
        );
        assert_eq!(all_addresses(site), before);
        number += 1;
    }
}

fn a_router_always_has_a_route(site: &Site) {
    let (router, pods) = (router::Router::start(site), replaced_pods(site));
    install(site);
    let address = addresses(site, "web-cluster").1.to_string();
    let from_both = || {
        eventually("routes from both nodes", || match router.routes(&address) {
            2 => Ok(()),
            other => Err(other.to_string()),
        })
    };
    from_both();
    without_loss(site, "with BGP beside layer 2: apply, undo", || {
        std::thread::scope(|scope| {
            let migration = scope.spawn(|| {
                apply(site);
                from_both();
                undo(site, &pods);
                from_both();
            });
            while !migration.is_finished() {
                assert!(router.routes(&address) > 0, "the router has no route");
                std::thread::sleep(Duration::from_millis(100));
            }
        });
    });
    site.at(
        ADMIN,
        "kubectl -n metallb-system delete bgpadvertisements,bgppeers --all",
    );
}

/// kube-proxy accepts what it masquerades in FORWARD, so only ferrolb's connections meet this policy.
fn a_node_on_which_connections_fail_is_put_back(site: &Site) {
    let pods = replaced_pods(site);
    install(site);
    site.at("a", "iptables --policy FORWARD DROP");
    let said = site
        .try_at(ADMIN, &format!("{APPLY} --yes --trust-firewall"))
        .unwrap_err();
    println!("{said}");
    assert!(said.contains("worked before this step") && said.contains("was rolled back"));
    assert_eq!(replaced_pods(site), pods);
    site.at("a", "iptables --policy FORWARD ACCEPT");
    undo(site, &pods);
}

fn a_node_without_a_proxy_is_a_fault(site: &Site) {
    install(site);
    apply(site);
    without_loss(site, "proxy=none without kube-proxy, and back", || {
        step("helm upgrade --set proxy=none");
        let start = Instant::now();
        site.at(ADMIN, "helm upgrade ferrolb deploy/helm/ferrolb -n ferrolb-system --reset-then-reuse-values --set proxy=none");
        let names_it = |line: &str| line.contains("FAULT") && line.contains("proxy");
        let said = eventually("a FAULT about the proxy", || {
            match site.try_at(ADMIN, CHECK) {
                Err(said) if said.lines().any(names_it) => Ok(said),
                Ok(said) | Err(said) => Err(said),
            }
        });
        println!("{said}=> a FAULT {:.1?} after the upgrade", start.elapsed());
        step("helm rollback");
        site.at(ADMIN, "helm rollback ferrolb -n ferrolb-system");
        rolled_out(site);
        ferrolb_serves_alone(site);
        a_new_service_works(site);
    });
}

fn a_node_joins_and_all_lose_power(site: &Site) {
    let before = all_addresses(site);
    install(site);
    apply(site);
    without_loss(site, "a node joins", || {
        step("kubeadm join");
        site.machines(&["join", "c"]);
        site.at(ADMIN, "kubectl rollout status --timeout=5m daemonset");
        rolled_out(site);
        ferrolb_serves_alone(site);
        served(site, &EXAMPLES);
    });

    // A reinstall must keep the proxy role, although no stopped DaemonSet shows that there was a takeover.
    site.at(ADMIN, "kubectl -n kube-system delete daemonset kube-proxy");
    uninstall(site);
    install(site);
    rolled_out(site);
    ferrolb_serves_alone(site);

    let curl = format!("curl -fsS --max-time 1 {}", addresses(site, "web-svc-lb").1);
    step("all nodes lose power");
    site.machines(&["power-off", "a", "b", "c"]);
    let start = Instant::now();
    site.machines(&["boot", "a", "b", "c"]);
    eventually("an answer", || site.try_at(ADMIN, &curl));
    let first = start.elapsed();
    site.machines(&["ready"]);
    served(site, &EXAMPLES);
    println!(
        "=> after a loss of power: the first answer in {first:.0?}, and all in {:.0?}",
        start.elapsed()
    );
    ferrolb_serves_alone(site);
    a_new_service_works(site);
    assert_eq!(all_addresses(site), before);
}

fn apply(site: &Site) {
    let run = migrate(site, APPLY, None);
    assert!(run.succeeded, "{APPLY} failed");
    let is_complete = run.output.contains(TAKEN_OVER) || run.output.contains("nothing to change");
    assert!(is_complete, "{APPLY} left work to the user");
    step("applied");
    ferrolb_serves_alone(site);
}

/// `pods` is what [`replaced_pods`] returned before the migration.
fn undo(site: &Site, pods: &str) {
    assert!(migrate(site, UNDO, None).succeeded, "{UNDO} failed");
    step("undone");
    others_serve_again(site, pods);
}

fn others_serve_again(site: &Site, pods: &str) {
    eventually("what ferrolb replaced runs again", || {
        let now = replaced_pods(site);
        if now == pods { Ok(()) } else { Err(now) }
    });
    for node in site.nodes() {
        assert!(
            site.at(&node, "iptables-save -t nat")
                .contains("-A KUBE-SEP"),
            "{node} has no rules of kube-proxy"
        );
    }
}

/// Lists the images of the pods of MetalLB and kube-proxy, and whether each is ready.
const REPLACED_PODS: &str = "kubectl get pods -A -o 'custom-columns=:.spec.containers[0].image,:.status.containerStatuses[0].ready' \
    | awk '/metallb|kube-proxy/ {print $1, $2}' | sort";

fn replaced_pods(site: &Site) -> String {
    site.at(ADMIN, REPLACED_PODS)
}

fn ferrolb_serves_alone(site: &Site) {
    prints_nothing(site, ADMIN, REPLACED_PODS);
    for node in site.nodes() {
        prints_nothing(site, &node, "iptables-save -t nat | sed -n /^:KUBE-SEP/p");
    }
    eventually(CHECK, || site.try_at(ADMIN, CHECK));
}

fn ferrolb_left_no_rules(site: &Site) {
    for node in site.nodes() {
        let left = site.at(&node, "nft list tables; ip -brief link");
        assert!(
            !left.contains("ferrolb") && !left.contains("kube-ipvs0"),
            "{node} has:\n{left}"
        );
    }
}

/// Power-cycles a node, and waits until ferrolb alone serves all Services and DNS to all clients.
fn reboot(site: &Site, node: &str) {
    step(&format!("node {node} reboots"));
    site.machines(&["power-off", node]);
    let start = Instant::now();
    site.machines(&["boot", node]);
    site.machines(&["ready"]);
    served(site, &EXAMPLES);
    println!(
        "=> all Services respond {:.0?} after node {node} booted",
        start.elapsed()
    );
    ferrolb_serves_alone(site);
}

#[track_caller]
fn prints_nothing(site: &Site, machine: &str, line: &str) {
    eventually(&format!("on {machine}, `{line}` prints nothing"), || {
        let said = site.try_at(machine, line)?;
        if said.is_empty() { Ok(()) } else { Err(said) }
    });
}

fn rolled_out(site: &Site) {
    site.at(
        ADMIN,
        "kubectl -n ferrolb-system rollout status --timeout=5m deployment,daemonset",
    );
}

fn all_addresses(site: &Site) -> String {
    site.at(ADMIN, "kubectl get services -A --field-selector spec.type=LoadBalancer -o 'custom-columns=:.metadata.name,:.status.loadBalancer.ingress[*].ip'")
}

/// Stale rules serve old Services too. Only a new one shows that somebody allocates, announces and programs.
fn a_new_service_works(site: &Site) {
    step("a new Service");
    site.at(
        ADMIN,
        "kubectl expose deployment web --name new --type LoadBalancer --port 80 --target-port 8000",
    );
    served(site, &[("new", Protocol::Http)]);
    let (address, all) = (addresses(site, "new").1.to_string(), all_addresses(site));
    let holders = all.split_whitespace().filter(|word| *word == address);
    assert_eq!(holders.count(), 1, "{all}");
    site.at(ADMIN, "kubectl delete service new");
}
