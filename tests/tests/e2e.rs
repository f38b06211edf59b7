//! `make e2e`: a cluster with real kubelets, a real network plugin and no kube-proxy. This file starts its machines. The steps are
//! functions of `tests/e2e/steps.sh`, which run in the shell of an administrator on the LAN. `FERROLB_PROXY` chooses the datapath,
//! and `FERROLB_STEPS` the steps that follow the set-up.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manual::Manual;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::{ferrolb, lab_dir, workspace};
use ferrolb_tests::plane::machines::{Images, Machines};
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, Relay, User};
use ferrolb_tests::router::{self, Router};

const INSTALL: &str = "docs/install.md";
const UPGRADE: &str = "docs/upgrade.md";
/// Each of these steps needs the ones before it.
const SET_UP: [&str; 4] = ["addons", "install_ferrolb", "install_plugin", "workloads"];

#[test]
fn with_flannel() {
    need!("with_flannel", Need::Root, Need::Plane, Need::Ferrolb);
    // These groups take long, and test the proxy rather than the plugin.
    let groups = [
        "conntrack_group",
        "load_balancers_group",
        "services_group",
        "granular_services_group",
    ];
    run("flannel", &[], &groups);
}

#[test]
fn with_calico() {
    need!("with_calico", Need::Root, Need::Plane, Need::Ferrolb);
    run("calico", &["network_policy"], &[]);
}

/// The path of `make installers`, whose machines have IPVS only if the host has it.
#[test]
fn ipvs_only_with_flannel_and_kube_proxy() {
    need!(
        "ipvs_only_with_flannel_and_kube_proxy",
        Need::Root,
        Need::Plane,
        Need::Ferrolb
    );
    let set_up = [
        "all_addons",
        "install_plugin",
        "install_beside_kube_proxy",
        "workloads",
    ];
    let steps = [
        "take_over",
        "cluster_dns",
        "shared_address",
        "backends_roll",
        "give_back",
    ];
    run_steps("migration", "flannel", &set_up, &steps);
}

fn run(plugin: &str, own_steps: &[&str], own_groups: &[&str]) {
    let first = [
        "datapath",
        "cluster_dns",
        "api_server",
        "shared_address",
        "ingress",
        "direct",
        "bgp",
    ];
    let middle = ["backends_roll", "ferrolb_rolls", "conformance"];
    let last = [
        "healthy",
        "kube_proxy_returns",
        "another_namespace",
        "node_off",
    ];
    let steps = [&first, own_steps, &middle, own_groups, &last].concat();
    run_steps(plugin, plugin, &SET_UP, &steps);
}

/// Those of a cluster's steps that `FERROLB_STEPS` names, or all, in their usual order.
fn chosen<'a>(steps: &[&'a str]) -> Vec<&'a str> {
    let Ok(given) = std::env::var("FERROLB_STEPS") else {
        return steps.to_vec();
    };
    let names = Vec::from_iter(given.split(','));
    for name in &names {
        assert!(
            include_str!("../e2e/steps.sh").contains(&format!("\n{name}() {{")),
            "FERROLB_STEPS names {name:?}, which tests/e2e/steps.sh lacks; this cluster has {}",
            steps.join(",")
        );
    }
    let mut chosen = steps.to_vec();
    chosen.retain(|step| names.contains(step));
    chosen
}

fn run_steps(name: &str, plugin: &str, set_up: &[&str], all: &[&str]) {
    let steps = chosen(all);
    if steps.is_empty() {
        println!(
            "not run: {name}, because FERROLB_STEPS names none of {}",
            all.join(",")
        );
        return;
    }
    let (built, binary) = (lab_dir().join("e2e"), ferrolb());
    assert!(built.join("images").exists(), "run hack/e2e first");
    let proxy = Datapath::current().name();
    println!("{name} and {proxy}");
    // It stays after the test, with the logs of the nodes, the pods and the steps.
    let folder = built.join("run").join(format!("{name}-{proxy}"));
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    let (plane, mut lan) = (Plane::start_with_all_controllers(), Lan::new());
    let relay = Relay::start(&mut lan, plane.server());
    let client = lan.plug("client", 100);
    let (_router, outside) = (Router::bird(&lan, &[]), router::client(&lan));
    write_shell(&plane, &relay, &client, &outside, &folder, plugin);
    let images = Images {
        programs: &[
            (&binary, "registry.example/ferrolb:0.3.0"),
            (&binary, "registry.example/ferrolb:next"),
        ],
        folders: &[
            &built.join("images/common"),
            &built.join("images").join(plugin),
        ],
    };
    let _machines = Machines::start(&plane, &relay, &mut lan, &folder, &images);

    let fails = |name: &&str| !step(&folder, name);
    let unready = set_up.iter().copied().find(fails);
    if std::env::var_os("FERROLB_HOLD").is_some() {
        hold(&folder.join("shell"));
        panic!("FERROLB_HOLD is set, so no check ran");
    }
    let failed: Vec<&str> = match unready {
        Some(name) => vec![name],
        None => steps.iter().copied().filter(fails).collect(),
    };
    assert!(
        failed.is_empty(),
        "{failed:?} failed; the logs are in {}",
        folder.display()
    );
}

/// Keeps the cluster for steps by hand, until its shell is deleted.
fn hold(shell: &Path) {
    println!(
        "run `sh {} COMMAND`, and delete that file to end",
        shell.display()
    );
    while shell.exists() {
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Writes the script `shell`, which runs a step or any command on the client, and the documents' commands that the steps use.
fn write_shell(
    plane: &Plane,
    relay: &Relay,
    client: &Host,
    outside: &Netns,
    folder: &Path,
    plugin: &str,
) {
    let bin = folder.join("bin");
    fs::create_dir(&bin).unwrap();
    for path in [program("kubectl"), program("helm")] {
        std::os::unix::fs::symlink(&path, bin.join(path.file_name().unwrap())).unwrap();
    }
    std::os::unix::fs::symlink(ferrolb(), bin.join("ferrolb")).unwrap();
    let proxy = Datapath::current().name();
    let manual = Manual::read(&[INSTALL, UPGRADE]);
    let migration = manual
        .block(INSTALL, "ferrolb migrate apply")
        .replace("REGISTRY", "registry.example");
    // The other clusters have the users' own pools, and kubeadm has not made them.
    let (without_pools, _) = migration.split_once("--set 'pools").unwrap();
    for (name, commands) in [
        (
            "install",
            format!(
                "{without_pools} --set proxy={proxy} --set server=https://{}\n",
                relay.address()
            ),
        ),
        (
            "migration",
            migration.replace("192.0.2.10-192.0.2.50", "172.17.255.1-172.17.255.50"),
        ),
        (
            "upgrade",
            manual.block(UPGRADE, "helm upgrade").replace("TAG", "next"),
        ),
    ] {
        fs::write(folder.join(name), commands).unwrap();
    }
    fs::write(folder.join("bgp.yaml"), router::documented("kind: BGPPeer")).unwrap();
    let access = plane.access();
    let kubeconfig = access.kubeconfig_with("client", access.token(User::Admin), relay.address());
    let netns = |netns: &Netns| format!("/proc/{}/ns/net", netns.tid());
    let (built, root) = (lab_dir().join("e2e"), workspace());
    let [home, built, root, kubeconfig] = [folder, &built, &root, &kubeconfig].map(Path::display);
    let script = format!(
        "exec nsenter --net={} env --ignore-environment --chdir='{root}' HOME='{home}' TMPDIR='{home}' BUILT='{built}' \
         PATH='{home}/bin:{built}/bin:/usr/sbin:/usr/bin:/sbin:/bin' KUBECONFIG='{kubeconfig}' PLUGIN={plugin} API_NETNS={} \
         OUTSIDE_NETNS={} PROXY={proxy} bash tests/e2e/steps.sh \"$@\"\n",
        netns(&client.netns),
        netns(&relay.host.netns),
        netns(outside),
    );
    fs::write(folder.join("shell"), script).unwrap();
}

/// Runs a step, and prints its results. All of its output is in its log.
fn step(folder: &Path, name: &str) -> bool {
    let (start, path) = (Instant::now(), folder.join(format!("{name}.log")));
    let log = fs::File::create(&path).unwrap();
    let status = Command::new("sh")
        .arg(folder.join("shell"))
        .arg(name)
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .status()
        .unwrap();
    let verdict = if status.success() { "ok" } else { "FAILED" };
    println!("{verdict:>6} {name}, {} s", start.elapsed().as_secs());
    let log = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
    for result in log.lines().filter_map(|line| line.strip_prefix("=> ")) {
        println!("         {result}");
    }
    status.success()
}
