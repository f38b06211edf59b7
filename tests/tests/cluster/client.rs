//! The client against a real API server, with something between them: a load balancer whose backend dies, or a proxy.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use ferrolb_api::change::Change;
use ferrolb_source::Source;
use ferrolb_source::cluster::access::Access;
use ferrolb_source::cluster::{ClusterSource, Settings};
use ferrolb_tests::cluster::NAMESPACE;
use ferrolb_tests::late::Lateness;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::User;
use ferrolb_tests::wait;

use crate::controller::{SOON, apply, installed, service};
use crate::{needs, shared};

/// Moves bytes both ways, and drops them when `is_lost` says so.
pub(super) fn join(
    near: TcpStream,
    server: SocketAddr,
    is_lost: impl Fn() -> bool + Clone + Send + 'static,
) {
    let far = TcpStream::connect(server).unwrap();
    let back = (far.try_clone().unwrap(), near.try_clone().unwrap());
    for (mut from, mut to) in [(near, far), back] {
        let is_lost = is_lost.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 16384];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                if !is_lost() && to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    }
}

/// Serves connections at a new port of the loopback interface.
pub(super) fn listen(serve: impl Fn(TcpStream) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().flatten().for_each(serve));
    address
}

#[tokio::test]
#[allow(
    clippy::await_holding_lock,
    reason = "no other task of this runtime takes the lock"
)]
async fn watches_leave_an_api_server_that_died_behind_a_load_balancer_within_fifteen_seconds() {
    needs!("watches_leave_an_api_server_that_died_behind_a_load_balancer_within_fifteen_seconds");
    let (plane, _running) = shared();
    let (server, deaths) = (plane.server(), Arc::new(AtomicUsize::new(0)));
    let seen = Arc::clone(&deaths);
    let balancer = listen(move |near| {
        let (before, seen) = (seen.load(Ordering::Relaxed), Arc::clone(&seen));
        join(near, server, move || seen.load(Ordering::Relaxed) > before);
    });
    let token = plane.access().token(User::Admin);
    let access = Access {
        kubeconfig: Some(plane.access().kubeconfig_with("balanced", token, balancer)),
        ..Access::default()
    };
    let client = access.connect().await.unwrap().client;
    let mut source = ClusterSource::new(&client, &Settings::default());
    let mut arrives = async |name: &str| {
        plane.kubectl(&["create", "namespace", name]);
        let is_it = |c: &Change| matches!(c, Change::Upsert(o) if o.key().name() == name);
        let arrived = async { while !source.next().await.unwrap().changes.iter().any(is_it) {} };
        let arrived = tokio::time::timeout(Duration::from_secs(60), arrived).await;
        arrived.unwrap_or_else(|_| panic!("{name} did not arrive"));
    };
    arrives("client-listed").await;
    arrives("client-watched").await;
    let (late, died) = (Lateness::start(), Instant::now());
    deaths.fetch_add(1, Ordering::Relaxed);
    arrives("client-resumed").await;
    let took = died.elapsed();
    println!("{:>5} ms: the watch has resumed", took.as_millis());
    assert!(took < Duration::from_secs(15) + late.so_far(), "{took:?}");
}

/// Controllers of multi-cluster Services write such slices, and so do Kubernetes' conformance tests.
#[tokio::test]
#[allow(
    clippy::await_holding_lock,
    reason = "no other task of this runtime takes the lock"
)]
async fn a_slice_without_a_service_is_no_problem_and_has_no_endpoints() {
    needs!("a_slice_without_a_service_is_no_problem_and_has_no_endpoints");
    let (plane, _running) = shared();
    let slice = "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [10.244.9.9]}], \
                 metadata: {name: imported, namespace: default, labels: {kubernetes.io/service-name: imported}}}";
    let file = plane.folder().join("imported.yaml");
    std::fs::write(&file, slice).unwrap();
    plane.apply(&file);
    let access = Access {
        kubeconfig: Some(plane.kubeconfig(User::Admin)),
        ..Access::default()
    };
    let client = access.connect().await.unwrap().client;
    let mut source = ClusterSource::new(&client, &Settings::default());
    source.next().await.unwrap();
    plane.kubectl(&[
        "label",
        "endpointslice/imported",
        "kubernetes.io/service-name-",
    ]);
    let is_it = |c: &Change| matches!(c, Change::Remove(_, key) if key.name() == "imported");
    let removed = async {
        loop {
            let batch = source.next().await.unwrap();
            let problems = format!("{:?}", batch.problems);
            assert!(!problems.contains("imported"), "{problems}");
            if batch.changes.iter().any(is_it) {
                break;
            }
        }
    };
    let removed = tokio::time::timeout(Duration::from_secs(60), removed).await;
    removed.expect("its endpoints are removed");
}

#[test]
fn commands_use_https_proxy_as_kubectl_does() {
    needs!("commands_use_https_proxy_as_kubectl_does");
    let (plane, _running) = shared();
    let (server, (tell, heads)) = (plane.server(), mpsc::channel());
    let proxy = listen(move |mut near| {
        let lines = BufReader::new(&near).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        tell.send(head).unwrap();
        near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        join(near, server, || false);
    });
    let direct = plane.kubeconfig(User::Admin);
    // A name in the server's certificate, which only the proxy resolves.
    let named = plane.folder().join("proxied.kubeconfig");
    let text = std::fs::read_to_string(&direct).unwrap();
    let text = text.replace(&server.to_string(), "kubernetes.default.svc:6443");
    std::fs::write(&named, text).unwrap();
    let asks = |kubeconfig| {
        let mut command = Command::new(ferrolb());
        command.args(["version", "--kubeconfig"]).arg(kubeconfig);
        command.env_clear().env("NO_PROXY", "127.0.0.1,.example");
        command.env("HTTPS_PROXY", format!("me:secret@{proxy}"));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        heads.try_iter().collect::<Vec<_>>()
    };
    assert_eq!(asks(&direct).len(), 0);
    let head = asks(&named).remove(0);
    assert_eq!(head[0], "CONNECT kubernetes.default.svc:6443 HTTP/1.1");
    let credentials = "Proxy-Authorization: Basic bWU6c2VjcmV0".to_owned();
    assert!(head.contains(&credentials), "{head:?}");
}

#[test]
fn a_controller_starts_from_the_published_api_servers_and_fails_over_to_one_that_joined_later() {
    needs!(
        "a_controller_starts_from_the_published_api_servers_and_fails_over_to_one_that_joined_later"
    );
    let plane = installed();
    // An EndpointSlice cannot hold a loopback IP, so a forward proxy stands in for the network. Only one API server is up at a time.
    let (server, up) = (plane.server(), Arc::new(AtomicUsize::new(1)));
    let seen = Arc::clone(&up);
    let proxy = listen(move |mut near| {
        let lines = BufReader::new(&near).lines().map_while(Result::ok);
        let head: String = lines.take_while(|line| !line.is_empty()).collect();
        let (host, seen) = (seen.load(Ordering::Relaxed), Arc::clone(&seen));
        if head.starts_with(&format!("CONNECT 192.0.2.{host}:6443 ")) {
            let _ = near.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            join(near, server, move || seen.load(Ordering::Relaxed) != host);
        }
    });
    let endpoints = r#"{"endpoints": [{"addresses": ["192.0.2.1"]}, {"addresses": ["192.0.2.2"]}], "ports": [{"name": "https", "port": 6443}]}"#;
    plane.kubectl(&["patch", "endpointslice/kubernetes", "-p", endpoints]);
    let dead = ([192, 0, 2, 9], 6443).into();
    let mut command = Command::new(ferrolb());
    command.args(["controller", "--kubeconfig"]);
    command.arg(plane.service_account_kubeconfig(NAMESPACE, "controller", dead));
    command.env_clear().env("POD_NAMESPACE", NAMESPACE);
    command.env("HTTPS_PROXY", proxy.to_string());
    command.env("FERROLB_API_SERVERS", "192.0.2.1:6443");
    let _controller = Running(command.spawn().unwrap());
    let shows = |path: &str, field: &str, expected: &str| {
        wait::expect(expected, 2 * SOON, || {
            let object = plane.get(&format!("/api/v1/namespaces/{path}"))?;
            let is_shown = object.pointer(field).is_some_and(|value| value == expected);
            is_shown.then_some(()).ok_or(object.to_string())
        });
    };
    let map = format!("{NAMESPACE}/configmaps/ferrolb-api-servers");
    shows(&map, "/data/endpoints", "192.0.2.1:6443,192.0.2.2:6443");
    up.store(2, Ordering::Relaxed);
    apply(&plane, "web.yaml", &service("web"));
    let ip = "/status/loadBalancer/ingress/0/ip";
    shows("default/services/web", ip, "192.0.2.10");
}

/// A process that is killed when the test ends.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
