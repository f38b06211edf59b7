//! What the controller relies on in the API server, and what it reports if it lacks a right.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_controller::cluster::api::KubeWriter;
use ferrolb_controller::cluster::{Write, Writer};
use ferrolb_tests::late::Lateness;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::wait;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::needs;

pub(super) const SOON: Duration = Duration::from_secs(40);
const NAMESPACE: &str = "ferrolb-system";
/// Pools as in MetalLB's own documentation, with fields that ferrolb does not read.
const POOLS: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses: [192.0.2.10-192.0.2.19]
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
";

pub(super) struct Controller(Child, PathBuf);

impl Controller {
    pub(super) fn start(plane: &Plane, account: &str) -> Self {
        Self::with_key(plane, account, "")
    }

    /// A controller that keeps the members' key in this Secret; none if it has no name.
    fn with_key(plane: &Plane, account: &str, secret: &str) -> Self {
        Self::with_args(plane, account, secret, &[])
    }

    fn with_args(plane: &Plane, account: &str, secret: &str, args: &[&str]) -> Self {
        let kubeconfig = plane.service_account_kubeconfig(NAMESPACE, account, plane.server());
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let log = plane.folder().join(format!("controller-{number}.log"));
        let file = std::fs::File::create(&log).unwrap();
        let child = Command::new(ferrolb())
            .args(["controller", "--key-secret", secret, "--kubeconfig"])
            .arg(kubeconfig)
            .args(args)
            .env("POD_NAMESPACE", NAMESPACE)
            .stdin(Stdio::null())
            .stderr(file)
            .spawn()
            .unwrap();
        Self(child, log)
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id().try_into().unwrap()), signal).unwrap();
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(&self.1).unwrap()
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn apply(plane: &Plane, name: &str, text: &str) {
    let path = plane.folder().join(name);
    std::fs::write(&path, text).unwrap();
    plane.apply(&path);
}

/// Gives ferrolb a role in the `ferrolb-roles` ConfigMap, as `migrate apply` does.
pub(super) fn record_role(plane: &Plane, role: &str) {
    let patch = serde_json::json!({"data": {role: "ferrolb"}}).to_string();
    plane.kubectl(&[
        "-nferrolb-system",
        "patch",
        "cm/ferrolb-roles",
        "-p",
        &patch,
    ]);
}

pub(super) fn installed() -> Plane {
    let plane = Plane::start();
    plane.install();
    // A definition is served only some time after it was created.
    let path = plane.folder().join("pools.yaml");
    std::fs::write(&path, POOLS).unwrap();
    let given = ["apply", "-f", &path.display().to_string()];
    wait::expect("the pools apply", SOON, || {
        let output = plane.kubectl_as(User::Admin, &given);
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() {
            Ok(())
        } else {
            Err(errors)
        }
    });
    plane
}

pub(super) fn service(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{type: LoadBalancer, ports: [{{port: 80}}]}}\n"
    )
}

#[test]
fn an_assignment_is_one_write_with_the_rights_of_the_installation_and_one_event() {
    needs!("an_assignment_is_one_write_with_the_rights_of_the_installation_and_one_event");
    let plane = installed();
    let mut controller = Controller::start(&plane, "controller");
    apply(&plane, "web.yaml", &service("web"));
    let path = "/api/v1/namespaces/default/services/web";
    wait::expect("web has an address", SOON, || {
        let shown = plane.get(path)?["status"]["loadBalancer"]["ingress"][0]["ip"].clone();
        if shown == "192.0.2.10" {
            Ok(())
        } else {
            Err(shown.to_string())
        }
    });
    wait::expect("its event is there", SOON, || {
        let described = plane.kubectl(&["describe", "svc", "web"]);
        if described.contains("Assigned IP [\"192.0.2.10\"]") {
            Ok(())
        } else {
            Err(described)
        }
    });
    let web = plane.get(path).unwrap();
    assert_eq!(
        web["metadata"]["annotations"]["metallb.io/ip-allocated-from-pool"],
        "lan"
    );
    assert_eq!(web["status"]["loadBalancer"]["ingress"][0]["ipMode"], "VIP");
    let mut managers = web["metadata"]["managedFields"].as_array().unwrap().iter();
    let applied = |m: &Value| m["manager"] == "ferrolb-controller" && m["operation"] == "Apply";
    assert!(managers.any(applied), "{web}");
    wait::holds("it writes once", Duration::from_secs(3), || {
        let writes = plane.writes(&format!("system:serviceaccount:{NAMESPACE}:controller"));
        let about = writes.iter().filter(|w| {
            let resource = w.resource();
            let resource = resource.trim_end_matches("/status");
            !matches!(
                resource,
                "events" | "leases" | "configmaps" | "ipaddresspools" | "configurationstates"
            )
        });
        let names: Vec<&str> = about.map(|w| w.object_ref.name.as_str()).collect();
        names == ["web"]
    })
    .unwrap();
    let path = "/apis/metallb.io/v1beta1/namespaces/metallb-system/ipaddresspools/lan";
    let full = serde_json::json!({
        "assignedIPv4": 1,
        "assignedIPv6": 0,
        "availableIPv4": 9,
        "availableIPv6": 0,
    });
    let pool = wait::expect("the pool shows how full it is", SOON, || {
        let pool = plane.get(path)?;
        if pool["status"] == full {
            Ok(pool)
        } else {
            Err(pool["status"].to_string())
        }
    });
    // What was applied, with the defaults, and nothing lost.
    let spec = serde_json::json!({
        "addresses": ["192.0.2.10-192.0.2.19"],
        "autoAssign": true,
        "avoidBuggyIPs": false,
    });
    assert_eq!(pool["spec"], spec);
    let columns = plane.kubectl(&["-n", "metallb-system", "get", "pools"]);
    assert!(
        columns.contains("AVAILABLE") && columns.contains("192.0.2.10"),
        "{columns}"
    );
    let states = plane.kubectl(&["-n", "metallb-system", "get", "configurationstates"]);
    assert!(
        states
            .lines()
            .any(|l| l.starts_with("controller ") && l.contains(" Valid ")),
        "{states}"
    );
    let (lateness, asked) = (Lateness::start(), std::time::Instant::now());
    let pid = nix::unistd::Pid::from_raw(i32::try_from(controller.0.id()).unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    assert!(controller.0.wait().unwrap().success());
    let (took, limit) = (asked.elapsed(), Duration::from_secs(2) + lateness.so_far());
    assert!(took < limit, "{took:?} and not {limit:?}");
    assert!(controller.log().contains("stopping"));
}

#[test]
fn a_write_for_an_earlier_service_or_version_is_refused() {
    needs!("a_write_for_an_earlier_service_or_version_is_refused");
    let plane = Plane::start();
    apply(&plane, "web.yaml", &service("web"));
    let web = plane
        .get("/api/v1/namespaces/default/services/web")
        .unwrap();
    let text = |field: &str| web["metadata"][field].as_str().unwrap().to_owned();
    let (runtime, admin) = plane.administrator();
    let writer = KubeWriter::new(admin, "test", "metallb-system");
    let assign = |write: &Write| runtime.block_on(writer.assign(write));
    let give = Write {
        key: ObjectKey::new("default", "web"),
        uid: text("uid"),
        version: text("resourceVersion").parse().ok(),
        addresses: vec![[192, 0, 2, 1].into()],
        pool: Some("lan".into()),
        ports: Box::default(),
        before: Vec::new(),
    };
    assign(&give).unwrap();
    for addresses in [vec![[192, 0, 2, 2].into()], Vec::new()] {
        let late = Write {
            addresses,
            ..give.clone()
        };
        let earlier = Write {
            uid: "0-0".into(),
            version: None,
            ..late.clone()
        };
        let gone = Write {
            key: ObjectKey::new("default", "gone"),
            ..late.clone()
        };
        for write in [late, earlier, gone] {
            let refusal = assign(&write).unwrap_err();
            assert!(refusal.is_stale(), "{write:?}: {refusal:?}");
        }
    }
    assert_eq!(address(&plane, "web"), "192.0.2.1");
}

#[test]
fn a_controller_without_rights_says_which_it_lacks() {
    needs!("a_controller_without_rights_says_which_it_lacks");
    let plane = installed();
    plane.kubectl(&["create", "serviceaccount", "-n", NAMESPACE, "nobody"]);
    let controller = Controller::start(&plane, "nobody");
    let said = |text: &str| {
        wait::expect(text, SOON, || {
            let log = controller.log();
            log.contains(text).then_some(()).ok_or(log)
        });
    };
    said("not allowed to get leases.coordination.k8s.io: grant this user that permission");
    let verbs = ["--verb=get,create,update", "--resource=leases"];
    plane.kubectl(&[&["-n", NAMESPACE, "create", "role", "leader"], &verbs[..]].concat());
    let account = format!("--serviceaccount={NAMESPACE}:nobody");
    let bind = ["create", "rolebinding", "leader", "--role=leader", &account];
    plane.kubectl(&[&["-n", NAMESPACE], &bind[..]].concat());
    said("not allowed to list and watch services: grant this user that permission");
}

#[test]
fn a_deleted_key_is_made_again_and_a_new_one_stays() {
    needs!("a_deleted_key_is_made_again_and_a_new_one_stays");
    let plane = installed();
    let controller = Controller::with_key(&plane, "controller", "ferrolb-members");
    let path = format!("/api/v1/namespaces/{NAMESPACE}/secrets/ferrolb-members");
    let key = |what: &str| {
        wait::expect(what, SOON, || {
            let secret = plane.get(&path)?;
            let key = secret["data"]["key"].as_str().map(str::to_owned);
            key.ok_or(secret.to_string())
        })
    };
    let first = key("the key");
    plane.kubectl(&["-n", NAMESPACE, "delete", "secret", "ferrolb-members"]);
    assert_eq!(key("the key again"), first);
    let said = |text: &str| {
        wait::expect(text, SOON, || {
            let log = controller.log();
            if log.contains(text) { Ok(()) } else { Err(log) }
        });
    };
    said("was deleted; creating it again with the same key");
    let rotated = Command::new(ferrolb())
        .arg("rotate-key")
        .arg("--kubeconfig")
        .arg(plane.kubeconfig(User::Admin))
        .output()
        .unwrap();
    assert!(rotated.status.success(), "{rotated:?}");
    said("has changed: the nodes switch to the new key");
    assert_ne!(key("the new key"), first, "it stays");
}

/// The first address of a Service, once it has one.
pub(super) fn address(plane: &Plane, name: &str) -> String {
    let path = format!("/api/v1/namespaces/default/services/{name}");
    wait::expect(&format!("{name} has an address"), SOON, || {
        let service = plane.get(&path)?;
        let ip = &service["status"]["loadBalancer"]["ingress"][0]["ip"];
        ip.as_str().map(str::to_owned).ok_or(service.to_string())
    })
}

#[test]
fn a_second_controller_takes_over_from_one_that_ends_and_from_one_that_dies() {
    needs!("a_second_controller_takes_over_from_one_that_ends_and_from_one_that_dies");
    let plane = installed();
    let lease = || -> Result<Value, String> {
        let path = format!(
            "/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/ferrolb-controller"
        );
        Ok(plane.get(&path)?["spec"].clone())
    };
    let transitions = |n: u64| {
        wait::expect(&format!("holder number {n}"), SOON, || {
            let lease = lease()?;
            (lease["leaseTransitions"] == n)
                .then_some(())
                .ok_or(lease.to_string())
        });
    };
    let mut first = Controller::start(&plane, "controller");
    transitions(1);
    let second = Controller::start(&plane, "controller");
    let mut given = vec![];
    apply(&plane, "a.yaml", &service("a"));
    given.push(address(&plane, "a"));

    // SIGTERM: the Lease is given up at once.
    let replaces = |next: &Controller, last: &Controller, signal, within: u64| {
        wait::until("the next one waits", SOON, || {
            next.log().contains("another controller is the leader")
        });
        let (began, lateness) = (Instant::now(), Lateness::start());
        last.signal(signal);
        wait::until("it takes over", SOON, || {
            next.log().contains("this controller is the leader")
        });
        let (took, limit) = (began.elapsed(), Duration::from_secs(within));
        println!("after {signal}: {took:?}");
        assert!(took < limit + lateness.so_far(), "{signal}: {took:?}");
    };
    replaces(&second, &first, Signal::SIGTERM, 2);
    assert!(first.0.wait().unwrap().success());
    apply(&plane, "b.yaml", &service("b"));
    given.push(address(&plane, "b"));
    transitions(2);

    // SIGKILL: its Lease has to run out.
    let third = Controller::start(&plane, "controller");
    // The controller's own tests hold it to five seconds. Here its last requests go to a busy server.
    replaces(&third, &second, Signal::SIGKILL, 6);
    apply(&plane, "c.yaml", &service("c"));
    given.push(address(&plane, "c"));
    transitions(3);
    assert_eq!(given, ["192.0.2.10", "192.0.2.11", "192.0.2.12"]);
    assert_eq!(address(&plane, "a"), given[0]);
}

#[test]
fn a_status_that_another_controller_wrote_or_removed_stays_until_the_takeover() {
    needs!("a_status_that_another_controller_wrote_or_removed_stays_until_the_takeover");
    let plane = installed();
    let shown = |name: &str| {
        let path = "-o=jsonpath={.status.loadBalancer.ingress[*]['ip','hostname']}";
        plane
            .kubectl(&["get", "service", name, path])
            .trim()
            .to_owned()
    };
    let has_pool_ip = |name: &str| wait::until(name, SOON, || shown(name).starts_with("192.0.2.1"));
    let write = |name, ingress: &str| {
        let patch = format!("-p=status: {{loadBalancer: {{ingress: {ingress}}}}}");
        let (status, manager) = ("--subresource=status", "--field-manager=other");
        plane.kubectl(&["patch", "service", name, status, manager, &patch]);
    };
    let names = ["earlier", "named", "overwritten", "stripped"];
    apply(&plane, "all.yaml", &names.map(service).join("---\n"));
    write("earlier", "[{ip: 192.0.2.70}]");
    write("named", "[{hostname: lb.example.com}]");
    let controller = Controller::with_args(&plane, "controller", "", &["--coexist"]);
    for (name, ingress) in [("overwritten", "[{ip: 192.0.2.71}]"), ("stripped", "null")] {
        has_pool_ip(name);
        write(name, ingress);
    }
    apply(&plane, "later.yaml", &service("later"));
    has_pool_ip("later");
    wait::holds("the statuses stay", Duration::from_secs(3), || {
        names.map(shown) == ["192.0.2.70", "lb.example.com", "192.0.2.71", ""]
    })
    .unwrap();
    drop(controller);
    let _controller = Controller::start(&plane, "controller");
    names.into_iter().for_each(has_pool_ip);
}
