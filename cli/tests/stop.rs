//! `ferrolb node` before it has anything to do.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

#[test]
fn a_node_that_waits_for_the_api_server_stops_when_it_is_asked_to() {
    // It accepts connections and answers nothing.
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).display().to_string();
    let kubeconfig = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{{name: c, cluster: {{server: \"http://{}\"}}}}]\n\
         contexts: [{{name: c, context: {{cluster: c, user: u}}}}]\nusers: [{{name: u, user: {{token: t}}}}]\n",
        server.local_addr().unwrap()
    );
    std::fs::write(at("kubeconfig"), kubeconfig).unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .args(["node", "--proxy", "none", "--node-name", "a"])
        .args(["--kubeconfig", &at("kubeconfig"), "--state", &at("state")])
        .args(["--socket", &at("socket")])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (connection, _) = server.accept().unwrap();
    // The connection may come before the socket.
    let status = std::iter::repeat_with(|| {
        std::thread::sleep(Duration::from_millis(20));
        let status = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
            .args(["status", "--socket", &at("socket")])
            .output()
            .unwrap();
        String::from_utf8_lossy(&status.stdout).into_owned()
    });
    let status = status.take(1000).find(|status| !status.is_empty());
    assert!(status.unwrap().contains("Not read yet: "));
    kill(
        Pid::from_raw(node.id().try_into().unwrap()),
        Signal::SIGTERM,
    )
    .unwrap();
    let mut log = String::new();
    node.stderr
        .take()
        .unwrap()
        .read_to_string(&mut log)
        .unwrap();
    // A process without a handler would end by the signal, and process 1 of a container not at all.
    assert_eq!(node.wait().unwrap().code(), Some(0), "{log}");
    assert!(log.contains("stopping before startup completed"), "{log}");
    drop(connection);
}

#[test]
fn a_node_that_is_given_the_address_of_another_machine_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).display().to_string();
    std::fs::create_dir(at("manifests")).unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .args(["node", "--proxy", "none", "--node-name", "a"])
        .args(["--node-ip", "192.0.2.9", "--manifests", &at("manifests")])
        .args(["--state", &at("state"), "--socket", &at("socket")])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(node.stderr.take().unwrap()).lines();
    // The last line of a node that ends, or the line that a running node logs.
    let last = log.find_map(|line| {
        let line = line.unwrap();
        let ends = line.contains("192.0.2.9") || line.contains("starting");
        ends.then_some(line)
    });
    let _ = kill(
        Pid::from_raw(node.id().try_into().unwrap()),
        Signal::SIGTERM,
    );
    let code = node.wait().unwrap().code();
    let last = last.unwrap();
    assert!(
        last.contains("--node-ip") && code == Some(2),
        "{code:?} {last}"
    );
}
