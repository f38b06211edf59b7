//! A controller alone on a real API server: many Services that are created at once, and as many that wait when it starts. A watch of
//! its own sees when each has an address, and the audit log has the writes. Run it with `make bench-controller`.
//!
//! `FERROLB_SERVICES` is their number. After `hack/metallb`, MetalLB's controller does the same work on the same server, unless there
//! are more than 2,000 Services.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use ferrolb_tests::cluster::NAMESPACE;
use ferrolb_tests::paths::{ferrolb, lab_dir};
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::usage::{resident, setting};
use ferrolb_tests::wait;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use serde_json::json;

const POOL: &str = "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [172.20.0.0/16]}
";

fn main() {
    ferrolb_tests::timers::use_defaults();
    let count = setting("FERROLB_SERVICES", 500);
    let plane = Plane::start();
    plane.install();
    let mut contenders = vec![Contender::Ferrolb];
    match metallb().join("controller").exists() {
        true if count <= 2_000 => {
            plane.apply(&metallb().join("crds"));
            // It looks for its own Pod.
            plane.kubectl(&["-n", "metallb-system", "run", "controller", "--image=none"]);
            contenders.push(Contender::MetalLb);
        }
        true => println!("MetalLB is left out: it would take too long"),
        false => println!("MetalLB is left out: `hack/metallb` builds it"),
    }
    plane.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
    let pool = plane.folder().join("pool.yaml");
    std::fs::write(&pool, POOL).unwrap();
    plane.apply(&pool);
    for contender in contenders {
        measure(&plane, contender, count);
    }
}

#[derive(Debug, Clone, Copy)]
enum Contender {
    Ferrolb,
    MetalLb,
}

fn metallb() -> PathBuf {
    lab_dir().join("metallb")
}

/// A controller that ends with this.
struct Running(Child);

impl Running {
    /// It serves the class of its name, and so leaves the Services of the other one alone.
    fn start(plane: &Plane, contender: Contender, class: &str) -> Self {
        let mut command = match contender {
            Contender::Ferrolb => {
                let mut command = Command::new(ferrolb());
                command.args(["controller", "--key-secret="]);
                command.env("POD_NAMESPACE", NAMESPACE);
                command
            }
            Contender::MetalLb => {
                let mut command = Command::new(metallb().join("controller"));
                command.args(["--namespace=metallb-system", "--webhook-mode=disabled"]);
                command.args(["--pod-name=controller", "--port=0", "--health-probe-port=0"]);
                command
            }
        };
        let log = std::fs::File::create(plane.folder().join("controller.log")).unwrap();
        command.arg(format!("--lb-class={class}"));
        command
            .arg("--kubeconfig")
            .arg(plane.kubeconfig(User::Admin));
        command.stdout(log.try_clone().unwrap()).stderr(log);
        Self(command.spawn().unwrap())
    }

    /// Ends it so that it gives up its Lease.
    fn stop(mut self) {
        let pid = nix::unistd::Pid::from_raw(self.0.id().try_into().unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Creates Services, eight at a time. Returns when the last answer came.
async fn create(services: &Api<Service>, class: &str, indexes: std::ops::Range<usize>) -> Instant {
    let one = async |index| {
        let spec = json!({
            "type": "LoadBalancer", "loadBalancerClass": class, "allocateLoadBalancerNodePorts": false, "ports": [{ "port": 80 }],
        });
        let service = json!({ "metadata": { "name": format!("s{index}") }, "spec": spec });
        let service = serde_json::from_value(service).unwrap();
        services
            .create(&Default::default(), &service)
            .await
            .unwrap();
    };
    stream::iter(indexes).for_each_concurrent(8, &one).await;
    Instant::now()
}

/// Returns when so many Services have an address.
async fn served(services: &Api<Service>, count: usize) -> Instant {
    let all = watcher::watcher(services.clone(), watcher::Config::default());
    let mut all = std::pin::pin!(all.default_backoff().applied_objects());
    let mut served = BTreeSet::new();
    while served.len() < count {
        let next = tokio::time::timeout(Duration::from_secs(120), all.next()).await;
        if let Some(Ok(service)) = next.expect("the controller goes on") {
            let status = service.status.as_ref();
            if status.is_some_and(|s| {
                s.load_balancer
                    .as_ref()
                    .is_some_and(|lb| lb.ingress.is_some())
            }) {
                served.insert(service.name_any());
            }
        }
    }
    Instant::now()
}

fn measure(plane: &Plane, contender: Contender, count: usize) {
    let name = format!("{contender:?}").to_lowercase();
    let class = format!("example.com/{name}");
    plane.kubectl(&["create", "namespace", &name]);
    let (runtime, admin) = plane.administrator();
    let services: Api<Service> = Api::namespaced(admin, &name);
    let ms = |from: Instant, to: Instant| to.saturating_duration_since(from).as_millis();
    let writes = || {
        let all = plane.audit().into_iter().filter(|e| e.is_write());
        let all = all.filter(|e| e.object_ref.namespace == name && e.verb != "create");
        all.filter(|e| e.object_ref.resource == "services").count()
    };

    // The first one shows that the controller has started.
    let running = Running::start(plane, contender, &class);
    runtime.block_on(async { tokio::join!(create(&services, &class, 0..1), served(&services, 1)) });
    let began = Instant::now();
    let many = async {
        tokio::join!(
            create(&services, &class, 1..count + 1),
            served(&services, count + 1)
        )
    };
    let (created, all) = runtime.block_on(many);
    let mut written = 0;
    wait::until("the writes end", Duration::from_secs(600), || {
        std::thread::sleep(Duration::from_secs(6));
        std::mem::replace(&mut written, writes()) == written
    });
    let memory = resident(running.0.id());
    running.stop();
    let mut figures = json!({
        "controller": name,
        "services": count,
        "created_in_ms": ms(began, created),
        "served_after_last_create_ms": ms(created, all),
        "writes_each": written as f64 / (count + 1) as f64,
        "resident_mib": (memory * 10.0).round() / 10.0,
    });

    let waiting = count.min(500);
    runtime.block_on(create(&services, &class, count + 1..count + 1 + waiting));
    let began = Instant::now();
    let running = Running::start(plane, contender, &class);
    let all = runtime.block_on(served(&services, count + 1 + waiting));
    figures["waiting"] = json!(waiting);
    figures["waiting_served_ms"] = json!(ms(began, all));
    running.stop();
    for (name, value) in figures.as_object().unwrap() {
        println!("{name:>32} {value}");
    }
    println!("{figures}");
}
