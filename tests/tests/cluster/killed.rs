//! Controllers are killed while Services come and go: no address changes, and none is given twice.
//!
//! Somebody else watches: `kubectl get --watch` sees each state of each Service in the order in which the API server stored it.
//! `FERROLB_OPERATIONS` is the number of changes, 300 unless it is set.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::Object;
use ferrolb_controller::cluster::api::KubeWriter;
use ferrolb_controller::cluster::meter::Meter;
use ferrolb_controller::cluster::{Reports, run};
use ferrolb_controller::state::Settings;
use ferrolb_source::Source;
use ferrolb_source::cluster::ClusterSource;
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::wait;
use serde_json::{Value, json};

use crate::controller::{Controller, SOON, address, apply, installed, service};
use crate::needs;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const SHARED: &str = "metallb.io/allow-shared-ip";
/// The controller in charge is killed after so many on average.
const LIFE: usize = 50;

/// What is wrong in a sequence of `{type, object}`, as `kubectl get --watch --output-watch-events` prints it.
fn faults(events: &[Value]) -> Vec<String> {
    let mut faults = Vec::new();
    // By uid: name, address, and the key that allows sharing.
    let mut live: BTreeMap<&str, (&str, &str, &str)> = BTreeMap::new();
    for event in events {
        let object = &event["object"];
        let text = |path: &str| object.pointer(path).and_then(Value::as_str).unwrap_or("");
        let (uid, name) = (text("/metadata/uid"), text("/metadata/name"));
        let before = live.remove(uid);
        if event["type"] == "DELETED" {
            continue;
        }
        let address = text("/status/loadBalancer/ingress/0/ip");
        let key = object["metadata"]["annotations"][SHARED]
            .as_str()
            .unwrap_or("");
        if let Some((_, had, _)) = before.filter(|(_, had, _)| !had.is_empty() && *had != address) {
            faults.push(format!("{name} had {had} and has {address:?}"));
        }
        // The ports of these Services all differ.
        let other = live.values().find(|(_, theirs, shares)| {
            !address.is_empty() && *theirs == address && (key.is_empty() || *shares != key)
        });
        if let Some((other, ..)) = other {
            faults.push(format!("{name} and {other} have {address}"));
        }
        live.insert(uid, (name, address, key));
    }
    faults
}

#[test]
fn the_observer_finds_an_address_that_changes_and_one_that_is_given_twice() {
    let event = |kind: &str, name: &str, address: &str, key: &str| {
        let metadata = json!({ "uid": name, "name": name, "annotations": { SHARED: key } });
        let ingress = json!([{ "ip": address }]);
        json!({ "type": kind, "object": { "metadata": metadata, "status": { "loadBalancer": { "ingress": ingress } } } })
    };
    let good = [
        event("ADDED", "a", "", ""),
        event("MODIFIED", "a", "192.0.2.1", ""),
        event("ADDED", "b", "192.0.2.2", "k"),
        event("ADDED", "c", "192.0.2.2", "k"),
        event("DELETED", "a", "192.0.2.1", ""),
        event("ADDED", "d", "192.0.2.1", ""),
    ];
    assert_eq!(faults(&good), [""; 0]);
    let after = |bad: Value| faults(&[&good[..], &[bad]].concat());
    assert_eq!(
        after(event("MODIFIED", "d", "192.0.2.3", "")),
        ["d had 192.0.2.1 and has \"192.0.2.3\""]
    );
    assert_eq!(
        after(event("MODIFIED", "d", "", "")),
        ["d had 192.0.2.1 and has \"\""]
    );
    assert_eq!(
        after(event("ADDED", "e", "192.0.2.1", "")),
        ["e and d have 192.0.2.1"]
    );
    assert_eq!(
        after(event("ADDED", "e", "192.0.2.2", "other")),
        ["e and b have 192.0.2.2"]
    );
}

/// `kubectl get services --watch`, whose output goes into a file.
struct Observer(Child, std::path::PathBuf);

impl Observer {
    fn start(plane: &Plane) -> Self {
        let path = plane.folder().join("services.json");
        let child = Command::new(program("kubectl"))
            .arg("--kubeconfig")
            .arg(plane.kubeconfig(User::Admin))
            .args([
                "get",
                "services",
                "--watch",
                "--output-watch-events",
                "-o",
                "json",
            ])
            .stdin(Stdio::null())
            .stdout(std::fs::File::create(&path).unwrap())
            .spawn()
            .unwrap();
        Self(child, path)
    }

    /// Every event until a Service of this name appears.
    fn until(&self, name: &str) -> Vec<Value> {
        wait::expect("the observer sees the end", SOON, || {
            let text = std::fs::read(&self.1).unwrap();
            let events = serde_json::Deserializer::from_slice(&text).into_iter::<Value>();
            // The last one may not be complete yet.
            let events: Vec<Value> = events.map_while(Result::ok).collect();
            let last = |event: &Value| event["object"]["metadata"]["name"] == name;
            if events.iter().any(last) {
                Ok(events)
            } else {
                Err(format!("{} events", events.len()))
            }
        })
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn no_address_changes_or_is_given_twice_while_controllers_are_killed() {
    needs!("no_address_changes_or_is_given_twice_while_controllers_are_killed");
    let operations = std::env::var("FERROLB_OPERATIONS").ok();
    let operations = operations.map_or(300, |number| number.parse::<usize>().unwrap());
    let plane = installed();
    let observer = Observer::start(&plane);
    let ask = |method: &str, path: &str, body: Option<&Value>| {
        let answer = plane.access().request(User::Admin, method, path, body);
        let (code, text) = answer.unwrap();
        assert!((200..300).contains(&code), "{method} {path}: {code} {text}");
    };
    let mut controllers = vec![
        Controller::start(&plane, "controller"),
        Controller::start(&plane, "controller"),
    ];
    // Thirty Services at most want the ten addresses of the pool. Every third may share one.
    let (mut exist, mut random) = (BTreeSet::new(), 1_u64);
    let mut below = |limit: usize| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (random >> 33) as usize % limit
    };
    let mut change = |number: usize| {
        let path = format!("{SERVICES}/s{number}");
        if exist.remove(&number) {
            return ask("DELETE", &path, None);
        }
        exist.insert(number);
        let key = if number.is_multiple_of(3) {
            "together"
        } else {
            ""
        };
        let service = json!({
            "metadata": { "name": format!("s{number}"), "annotations": { SHARED: key } },
            "spec": {
                "type": "LoadBalancer",
                "allocateLoadBalancerNodePorts": false,
                "ports": [{ "port": 1000 + number }],
            },
        });
        ask("POST", SERVICES, Some(&service));
    };
    let (mut left, mut killed) = (operations, 0);
    while left > 0 {
        let leader = wait::expect("a controller is in charge", SOON, || {
            let leads = |c: &Controller| c.log().contains("this controller is the leader");
            let leader = controllers.iter().position(leads);
            leader.ok_or_else(|| controllers.iter().map(Controller::log).collect::<String>())
        });
        let life = left.min(1 + below(2 * LIFE));
        for _ in 0..life {
            change(below(30));
        }
        (left, killed) = (left - life, killed + 1);
        // It dies in the middle of its work, and another one waits already.
        drop(controllers.remove(leader));
        controllers.push(Controller::start(&plane, "controller"));
    }
    ask(
        "POST",
        SERVICES,
        Some(&json!({ "metadata": { "name": "end" }, "spec": { "ports": [{ "port": 1 }] } })),
    );
    let events = observer.until("end");
    let given = events
        .iter()
        .filter(|event| !event["object"]["status"]["loadBalancer"]["ingress"].is_null());
    let given = given.count();
    println!(
        "{operations} operations, {killed} controllers killed, {} states, {given} with an address",
        events.len()
    );
    assert!(given > operations / 10, "{given}");
    assert_eq!(faults(&events), [""; 0]);
}

/// A source that hides the addresses of Services, so that a controller has nothing to adopt.
struct Forgetful(ClusterSource);

impl Source for Forgetful {
    async fn next(&mut self) -> Option<Batch> {
        let mut batch = self.0.next().await?;
        for change in &mut batch.changes {
            if let Change::Upsert(Object::Service(service)) = change {
                Arc::make_mut(service).ingress.clear();
            }
        }
        Some(batch)
    }
}

#[test]
fn the_observer_catches_a_successor_that_adopts_nothing() {
    needs!("the_observer_catches_a_successor_that_adopts_nothing");
    let plane = installed();
    let observer = Observer::start(&plane);
    let first = Controller::start(&plane, "controller");
    for name in ["b", "a"] {
        apply(&plane, "service.yaml", &service(name));
        address(&plane, name);
    }
    assert_eq!(faults(&observer.until("a")), [""; 0]);
    drop(first);
    let (runtime, admin) = plane.administrator();
    runtime.spawn(async move {
        let source = Forgetful(ClusterSource::new(&admin, &Default::default()));
        let writer = KubeWriter::new(admin, "test", "metallb-system");
        let (meter, for_ever) = (Meter::default(), std::future::pending());
        run(
            source,
            &writer,
            Settings::default(),
            Reports::default(),
            &meter,
            for_ever,
        )
        .await;
    });
    wait::until("the observer finds a fault", SOON, || {
        !faults(&observer.until("a")).is_empty()
    });
}
