//! A stand-in for the API server, with fixed lists for kube-proxy. The real API server is too slow under emulation.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

use ferrolb_tests::node::{Node, SERVICE_CIDR};
use nix::sys::socket::{Shutdown, shutdown};
use serde_json::json;

use crate::objects::{service, slice};

pub(crate) struct ApiServer(TcpListener);

impl ApiServer {
    /// Serves on the node's loopback interface until dropped.
    pub(crate) fn start(node: &Node, services: usize) -> Self {
        let listener = node
            .netns()
            .run(|| TcpListener::bind("127.0.0.1:0").unwrap());
        let (server, lists) = (Self(listener.try_clone().unwrap()), lists(node, services));
        std::thread::spawn(move || {
            let clients = listener.incoming().map_while(Result::ok);
            let _open_watches =
                Vec::from_iter(clients.filter_map(|client| respond(client, &lists)));
        });
        server
    }

    pub(crate) fn kubeconfig(&self) -> String {
        let server = format!("http://{}", self.0.local_addr().unwrap());
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{ "name": "lab", "cluster": { "server": server } }],
            "contexts": [{ "name": "lab", "context": { "cluster": "lab" } }],
        });
        config.to_string()
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        _ = shutdown(self.0.as_raw_fd(), Shutdown::Both);
    }
}

/// For each kind, a part of its list's URL and the list itself.
fn lists(node: &Node, services: usize) -> [(String, String); 4] {
    let addresses = json!([{ "type": "InternalIP", "address": node.host.v4 }]);
    let node = json!({ "metadata": { "name": node.name }, "status": { "addresses": addresses } });
    let cidr = json!({ "metadata": { "name": "kubernetes" }, "spec": { "cidrs": [SERVICE_CIDR] } });
    let all = |object: fn(usize) -> String| Vec::from_iter((0..services).map(object)).join(",");
    [
        ("v1", "Node", node.to_string()),
        ("v1", "Service", all(service)),
        ("discovery.k8s.io/v1", "EndpointSlice", all(slice)),
        ("networking.k8s.io/v1", "ServiceCIDR", cidr.to_string()),
    ]
    .map(|(version, kind, items)| {
        let list = format!(r#"{{"apiVersion": "{version}", "kind": "{kind}List", "metadata": {{"resourceVersion": "1"}}, "items": [{items}]}}"#);
        (format!("/{}s?", kind.to_lowercase()), list)
    })
}

/// Responds to one request. Returns the connection if the request is a watch, which must stay open.
fn respond(mut client: TcpStream, lists: &[(String, String)]) -> Option<TcpStream> {
    let mut lines = BufReader::new(&client).lines().map_while(Result::ok);
    let request = lines.next()?;
    lines.find(String::is_empty)?;
    let is_watch = request.contains("watch=true");
    let (status, body) = match lists.iter().find(|(url, _)| request.contains(url)) {
        Some(_) if is_watch => ("200 OK", ""),
        Some((_, list)) => ("200 OK", list.as_str()),
        None => ("404 Not Found", ""),
    };
    write!(
        client,
        "HTTP/1.0 {status}\r\nContent-Type: application/json\r\n\r\n{body}"
    )
    .ok()?;
    is_watch.then_some(client)
}
