//! The way from the API server to the kubelets: it is outside of all the lab's namespaces, and they are on the lab's LAN. It asks a proxy
//! for each connection (`EgressSelectorConfiguration`, HTTP CONNECT), as a server does whose nodes are behind a firewall. Without
//! this, `kubectl exec` and `logs` fail.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::socket;
use serde_json::json;

use crate::netns::Netns;

/// The longest request for a connection, in bytes.
const LONGEST: usize = 1000;
/// The limit for a connection to a kubelet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The proxy, until it is dropped. Connections that are open then end with their kubelet.
#[derive(Debug)]
pub(super) struct Tunnel {
    listener: UnixListener,
    worker: Option<JoinHandle<()>>,
}

fn socket_in(folder: &Path) -> PathBuf {
    folder.join("nodes.sock")
}

/// Writes the API server's configuration. Nothing has to listen yet.
pub(super) fn configure(folder: &Path) -> PathBuf {
    let connection = json!({
        "proxyProtocol": "HTTPConnect",
        "transport": { "uds": { "udsName": socket_in(folder) } },
    });
    let configuration = json!({
        "apiVersion": "apiserver.k8s.io/v1beta1",
        "kind": "EgressSelectorConfiguration",
        "egressSelections": [{ "name": "cluster", "connection": connection }],
    });
    let path = folder.join("egress.json");
    fs::write(&path, configuration.to_string()).expect("a file can be written");
    path
}

impl Tunnel {
    /// Connects the API server of the plane in this folder with whatever the namespace reaches.
    pub(super) fn start(plane: &Path, netns: &Netns) -> Self {
        let listener = UnixListener::bind(socket_in(plane)).expect("the socket is free");
        let accepting = listener.try_clone().expect("a socket can be cloned");
        let netns = netns.clone();
        let worker = std::thread::spawn(move || {
            while let Ok((near, _)) = accepting.accept() {
                // A refused connection closes, and the API server says so to its client.
                let _ = join(near, &netns);
            }
        });
        Self {
            listener,
            worker: Some(worker),
        }
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        // This wakes the worker.
        let _ = socket::shutdown(self.listener.as_raw_fd(), socket::Shutdown::Both);
        if let Some(worker) = self.worker.take() {
            let _ = worker.join();
        }
    }
}

/// Answers one request, and moves the bytes both ways.
fn join(mut near: UnixStream, netns: &Netns) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < LONGEST {
        let mut byte = [0];
        near.read_exact(&mut byte)?;
        head.extend(byte);
    }
    let head = String::from_utf8_lossy(&head);
    let target = head
        .split(' ')
        .nth(1)
        .and_then(|target| target.parse().ok());
    let target: SocketAddr = target.ok_or(std::io::ErrorKind::InvalidInput)?;
    let mut far = netns.run(move || TcpStream::connect_timeout(&target, CONNECT_TIMEOUT))?;
    near.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    let (mut near_too, mut far_too) = (near.try_clone()?, far.try_clone()?);
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut near, &mut far);
        let _ = far.shutdown(Shutdown::Write);
    });
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut far_too, &mut near_too);
        let _ = near_too.shutdown(Shutdown::Both);
    });
    Ok(())
}
