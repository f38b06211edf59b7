//! `make bench-probes`: what an agent spends on the readiness probes of a folder. docs/design/benchmarks.md has the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::process::Command;
use std::time::Duration;

use ferrolb_tests::control_plane::{Machines, Readyz, SOON};
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::process::Process;
use ferrolb_tests::usage::{cpu, resident, setting};
use ferrolb_tests::wait;
use serde_json::json;

/// Three of the default periods.
const TIME: Duration = Duration::from_secs(30);

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (machines, count) = (Machines::new(), setting("FERROLB_BACKENDS", 1000));
    let (node, backends) = (&machines.hosts[0], &machines.client);
    backends.netns.ip("route add local 10.9.0.0/16 dev lo");
    node.netns
        .ip(&format!("route add 10.9.0.0/16 via {}", backends.v4));
    let _server = Readyz::start(&backends.netns, "backends", machines.folder(), 200);
    for (row, probe) in [
        ("none", ""),
        ("tcpSocket", "tcpSocket: {port: 8080}"),
        ("HTTP", "httpGet: {port: 8080, path: /readyz}"),
        (
            "HTTPS",
            "httpGet: {port: 6443, path: /readyz, scheme: HTTPS}",
        ),
    ] {
        let folder = machines.folder().join(row);
        std::fs::create_dir_all(folder.join("manifests")).unwrap();
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}});
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "ports": [{"port": 8080}],
            "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}, "annotations": {"ferrolb.io/readiness-probe": probe}},
            "endpoints": Vec::from_iter((0..count).map(|n| json!({"addresses": [format!("10.9.{}.{}", n / 250, n % 250 + 1)]}))),
        });
        std::fs::write(
            folder.join("manifests/all.yaml"),
            format!("{service}\n---\n{slice}"),
        )
        .unwrap();
        let (own, socket) = (
            folder.display(),
            format!("--socket={}/socket", folder.display()),
        );
        let line = format!(
            "node --proxy=nftables --manifests={own}/manifests --state={own}/state {socket}"
        );
        let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
        let agent = Process::start(
            &node.netns,
            "agent",
            &ferrolb(),
            &arguments,
            &folder.join("log"),
        );
        let status = || {
            String::from_utf8(
                Command::new(ferrolb())
                    .args(["status", &socket])
                    .output()
                    .unwrap()
                    .stdout,
            )
            .unwrap()
        };
        let all_are_ready = || {
            wait::expect("all are ready", SOON, || {
                Some(status())
                    .filter(|s| s.contains(&format!("{count}/{count}")))
                    .ok_or_else(status)
            })
        };
        all_are_ready();
        std::thread::sleep(Duration::from_secs(2));
        let before = cpu(agent.pid());
        std::thread::sleep(TIME);
        let percent = (cpu(agent.pid()) - before) / TIME.as_secs_f64() * 100.0;
        all_are_ready();
        let failures = agent.log().matches("readinessProbe").count();
        println!(
            "{}",
            json!({"probe": row, "backends": count, "percent_of_a_core": (percent * 100.0).round() / 100.0, "mib": resident(agent.pid()).round(), "failures_logged": failures})
        );
    }
}
