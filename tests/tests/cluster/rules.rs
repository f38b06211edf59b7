//! Each rule of allocation once against a real API server, and a server that is slow or refuses. The controller's own tests have the
//! cases of each rule.

use std::net::TcpListener;

use ferrolb_tests::plane::Plane;
use ferrolb_tests::wait;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::controller::{Controller, SOON, address, apply, installed, record_role, service};
use crate::needs;

const POOLS: &str = "/apis/metallb.io/v1beta1/namespaces/metallb-system";
const WRITER: &str = "system:serviceaccount:ferrolb-system:controller";

/// A control plane with the pool `lan`, and Services by namespace and name.
struct Rules(Plane);

impl Rules {
    /// Applies a pool that gives nothing unless it is asked, or unless `spec` says so.
    fn pool(&self, name: &str, addresses: &str, annotations: Value, mut spec: Value) {
        spec["addresses"] = addresses.split(',').collect();
        spec["autoAssign"] = json!(spec["autoAssign"] == true);
        let metadata =
            json!({"name": name, "namespace": "metallb-system", "annotations": annotations});
        let pool = json!({"apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool", "metadata": metadata, "spec": spec});
        apply(&self.0, "pool.json", &pool.to_string());
        self.has(&format!("{POOLS}/ipaddresspools/{name}"), "availableIPv4");
    }

    /// Applies a Service with MetalLB's annotations, written without their prefix.
    fn service(&self, key: &str, annotations: &[(&str, &str)], mut spec: Value) {
        let (namespace, name) = key.split_once('/').unwrap();
        let annotations = annotations
            .iter()
            .map(|(name, value)| (format!("metallb.io/{name}"), *value));
        let metadata = json!({"name": name, "namespace": namespace, "annotations": Value::from_iter(annotations)});
        for (field, usual) in [
            ("type", json!("LoadBalancer")),
            ("ports", json!([{"port": 80}])),
        ] {
            spec.as_object_mut().unwrap().entry(field).or_insert(usual);
        }
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        apply(&self.0, "service.json", &service.to_string());
    }

    /// Waits until a Service shows these addresses.
    #[track_caller]
    fn shows(&self, key: &str, addresses: &str) {
        let (namespace, name) = key.split_once('/').unwrap();
        wait::expect(&format!("{key} shows {addresses:?}"), SOON, || {
            let service = self
                .0
                .get(&format!("/api/v1/namespaces/{namespace}/services/{name}"))?;
            let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
            let shown: Vec<&str> = ingress
                .into_iter()
                .flatten()
                .filter_map(|i| i["ip"].as_str())
                .collect();
            (shown.join(",") == addresses)
                .then_some(())
                .ok_or(shown.join(","))
        });
    }

    /// Waits until a Service has an event with this text, and no address.
    #[track_caller]
    fn waits(&self, key: &str, why: &str) {
        let (namespace, name) = key.split_once('/').unwrap();
        let events = format!(
            "/api/v1/namespaces/{namespace}/events?fieldSelector=involvedObject.name={name}"
        );
        self.has(&events, why);
        self.shows(key, "");
    }

    /// Waits until an object contains a text.
    #[track_caller]
    fn has(&self, path: &str, text: &str) {
        wait::expect(text, SOON, || {
            let object = self.0.get(path)?.to_string();
            object.contains(text).then_some(()).ok_or(object)
        });
    }

    fn delete(&self, name: &str) {
        self.0.kubectl(&["delete", "service", name]);
    }
}

#[test]
fn each_rule_of_allocation_holds() {
    needs!("each_rule_of_allocation_holds");
    let (r, none) = (Rules(installed()), || json!({}));
    // Before a takeover, the controller leaves statuses that others wrote alone.
    record_role(&r.0, "allocation");
    let controller = Controller::start(&r.0, "controller");
    r.0.kubectl(&["create", "namespace", "team"]);
    let astray = "---\n{apiVersion: metallb.io/v1beta1, kind: L2Advertisement, metadata: {name: astray, namespace: team}}";
    apply(&r.0, "astray.yaml", astray);
    let from = |pool| [("address-pool", pool)];

    // The order: the lowest free address, a requested one, a requested pool, a pinned pool.
    r.service("default/any", &[], none());
    r.shows("default/any", "192.0.2.10");
    r.service("default/asks", &[("loadBalancerIPs", "192.0.2.15")], none());
    r.shows("default/asks", "192.0.2.15");
    r.pool(
        "buggy",
        "198.51.100.0/31",
        none(),
        json!({"avoidBuggyIPs": true}),
    );
    r.service("default/named", &from("buggy"), none());
    r.shows("default/named", "198.51.100.1");
    let pinned = json!({"priority": 1, "namespaceSelectors": [{"matchLabels": {"tier": "gold"}}]});
    r.0.kubectl(&["label", "namespace", "team", "tier=gold"]);
    r.pool(
        "gold",
        "198.51.100.8/30",
        none(),
        json!({"autoAssign": true, "serviceAllocation": pinned}),
    );
    r.service("team/pinned", &[], none());
    r.shows("team/pinned", "198.51.100.8");

    // Exhaustion is retried, and a named address is given when it is free.
    r.service("default/late", &from("buggy"), none());
    r.waits("default/late", "PoolExhausted");
    r.service(
        "default/named",
        &from("buggy"),
        json!({"type": "ClusterIP"}),
    );
    r.shows("default/late", "198.51.100.1");
    r.service(
        "default/next",
        &[("loadBalancerIPs", "198.51.100.1")],
        none(),
    );
    r.waits("default/next", "AddressInUse");
    r.delete("late");
    r.shows("default/next", "198.51.100.1");

    // Two Services exchange their addresses.
    r.service("default/any", &[("loadBalancerIPs", "192.0.2.15")], none());
    r.service("default/asks", &[("loadBalancerIPs", "192.0.2.10")], none());
    r.shows("default/any", "192.0.2.15");
    r.shows("default/asks", "192.0.2.10");

    // Sharing, with mixed policies, and its fence.
    r.pool(
        "one",
        "198.51.100.20/32",
        json!({"ferrolb.io/share-across-namespaces": "false"}),
        none(),
    );
    let shared = [("address-pool", "one"), ("allow-shared-ip", "dns")];
    r.service("default/tcp", &shared, json!({"ports": [{"port": 53}]}));
    let udp = json!({"ports": [{"port": 53, "protocol": "UDP"}], "externalTrafficPolicy": "Local"});
    r.service("default/udp", &shared, udp);
    r.shows("default/udp", "198.51.100.20");
    r.shows("default/tcp", "198.51.100.20");
    r.service(
        "team/guess",
        &[("loadBalancerIPs", "198.51.100.20"), shared[1]],
        none(),
    );
    r.waits("team/guess", "NamespaceFenced");

    // A reservation and a quota.
    let grants =
        json!({"ferrolb.io/reserve": "198.51.100.32=default/kept", "ferrolb.io/quota": "team=1"});
    r.pool("grants", "198.51.100.32/30", grants, none());
    r.service("team/first", &from("grants"), none());
    r.shows("team/first", "198.51.100.33");
    r.service("team/second", &from("grants"), none());
    r.waits("team/second", "QuotaReached");
    let quota = r#""quotas":[{"assignedIPv4":1,"assignedIPv6":0,"limit":1,"namespace":"team"}]"#;
    r.has(&format!("{POOLS}/ipaddresspools/grants"), quota);
    r.service("default/kept", &[], none());
    r.shows("default/kept", "198.51.100.32");

    // A pool shrinks, and a status that somebody else wrote is corrected.
    r.pool("grants", "198.51.100.34/31", none(), none());
    r.shows("team/first", "198.51.100.34");
    let forged = r#"{"status":{"loadBalancer":{"ingress":[{"ip":"8.8.8.8"}]}}}"#;
    for (name, given) in [("any", "192.0.2.15"), ("nowhere", "")] {
        if given.is_empty() {
            r.service("default/nowhere", &from("missing"), none());
        }
        r.0.kubectl(&[
            "patch",
            "svc",
            name,
            "--subresource=status",
            "--type=merge",
            "-p",
            forged,
        ]);
        r.shows(&format!("default/{name}"), given);
    }

    let named = forged.replace(r#""8.8.8.8""#, r#""192.0.2.15","hostname":"evil.example""#);
    r.0.kubectl(&[
        "patch",
        "svc",
        "any",
        "--subresource=status",
        "--type=merge",
        "-p",
        &named,
    ]);
    r.has(
        "/api/v1/namespaces/default/services/any",
        r#""ingress":[{"ip":"192.0.2.15","ipMode":"VIP"}]"#,
    );

    // What a node reports of its network is never given.
    let now = k8s_openapi::jiff::Timestamp::now()
        .strftime("%Y-%m-%dT%H:%M:%S.000000Z")
        .to_string();
    let found = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"renewTime": now},
        "metadata": {
            "name": "node-1", "namespace": "ferrolb-system", "labels": {"app.kubernetes.io/name": "ferrolb"},
            "annotations": {"ferrolb.io/found-addresses": "192.0.2.11=gateway"},
        },
    });
    apply(&r.0, "found.json", &found.to_string());
    r.has(
        &format!("{POOLS}/ipaddresspools/lan"),
        r#""withheld":["192.0.2.11 belongs to"#,
    );
    r.has(
        &format!("{POOLS}/configurationstates/controller"),
        "pool check: IPAddressPool metallb-system/lan",
    );
    // It came to 192.0.2.11 when its pool shrank.
    r.shows("default/kept", "192.0.2.12");

    // A Service that is too full for the annotation of its pool moves all the same.
    r.service("default/full", &[("loadBalancerIPs", "192.0.2.18")], none());
    r.shows("default/full", "192.0.2.18");
    let full =
        json!({"metallb.io/loadBalancerIPs": "192.0.2.19", "pad": "x".repeat((256 << 10) - 40)});
    let fill = json!([{"op": "replace", "path": "/metadata/annotations", "value": full}]);
    let file = r.0.folder().join("fill.json");
    std::fs::write(&file, fill.to_string()).unwrap();
    r.0.kubectl(&[
        "patch",
        "svc",
        "full",
        "--type=json",
        "--patch-file",
        file.to_str().unwrap(),
    ]);
    r.shows("default/full", "192.0.2.19");
    r.delete("full");

    // A typo opens no fence.
    let quota = |text: &str| json!({"ferrolb.io/quota": text});
    r.pool("typo", "198.51.100.48/30", quota("team=0"), none());
    r.service("team/typo", &from("typo"), none());
    r.pool("typo", "198.51.100.48/30", quota("team=0;b=1"), none());
    r.has(
        &format!("{POOLS}/configurationstates/controller"),
        "team=0;b=1",
    );
    r.service("default/later", &from("typo"), none());
    r.shows("default/later", "198.51.100.48");
    r.waits("team/typo", "QuotaReached");

    // The controller puts right what somebody deletes or overwrites, and an object in the wrong namespace is named.
    let words = r#"-n metallb-system patch ipaddresspool one --subresource=status --type=merge -p {"status":{"assignedIPv4":77}}"#;
    r.0.kubectl(&words.split(' ').collect::<Vec<_>>());
    r.0.kubectl(&[
        "-n",
        "metallb-system",
        "delete",
        "configurationstate",
        "controller",
    ]);
    r.has(
        &format!("{POOLS}/ipaddresspools/one"),
        r#""assignedIPv4":1,"#,
    );
    let unwatched = "only namespace metallb-system is watched";
    r.has(
        &format!("{POOLS}/configurationstates/controller"),
        unwatched,
    );
    r.has(
        "/api/v1/namespaces/team/events?fieldSelector=involvedObject.kind=L2Advertisement",
        unwatched,
    );

    // A ConfigMap beside the pools is refused.
    let config = "--from-literal=config=address-pools: [{name: old, protocol: layer2, addresses: [203.0.113.0/30]}]";
    r.0.kubectl(&[
        "-n",
        "metallb-system",
        "create",
        "configmap",
        "config",
        config,
    ]);
    r.has(
        &format!("{POOLS}/configurationstates/controller"),
        "IPAddressPool metallb-system/lan defines pools too",
    );
    r.0.kubectl(&["-n", "metallb-system", "delete", "configmap", "config"]);

    // The reuse delay holds for a Service that is deleted while no controller runs.
    let delay = |time: &str| json!({"ferrolb.io/reuse-delay": time});
    r.pool("slow", "198.51.100.40/32", delay("1h"), none());
    r.service("default/old", &from("slow"), none());
    r.has(
        &format!("{POOLS}/ipaddresspools/slow"),
        r#""recentlyUsed":["198.51.100.40"#,
    );
    controller.signal(Signal::SIGTERM);
    r.service("default/new", &from("slow"), none());
    drop(controller);
    r.delete("old");
    let clash = r#"{"spec":{"ports":[{"port":53,"protocol":"UDP"}]}}"#;
    r.0.kubectl(&["patch", "svc", "tcp", "--type=merge", "-p", clash]);
    // Its successor believes an address whose pool has gone meanwhile, and none that no pool ever had.
    r.0.kubectl(&["-n", "metallb-system", "delete", "ipaddresspool", "one"]);
    r.0.kubectl(&[
        "patch",
        "svc",
        "nowhere",
        "--subresource=status",
        "--type=merge",
        "-p",
        forged,
    ]);
    let _controller = Controller::start(&r.0, "controller");
    r.shows("default/nowhere", "");
    // The pool with the typo has no previous version now.
    r.waits("team/typo", "annotations is invalid");
    r.shows("default/tcp", "198.51.100.20");
    r.pool("one", "198.51.100.20/32", none(), none());
    r.has(
        "/api/v1/namespaces/default/services/udp",
        r#""ports":[{"error":"ferrolb.io/PortClash","port":53,"protocol":"UDP"}]"#,
    );
    r.waits("default/new", "reuse-delay");
    r.pool("slow", "198.51.100.40/32", delay("2s"), none());
    r.shows("default/new", "198.51.100.40");
}

#[test]
fn a_service_gets_its_address_from_a_server_that_says_too_many_requests_or_is_slow() {
    needs!("a_service_gets_its_address_from_a_server_that_says_too_many_requests_or_is_slow");
    let plane = installed();
    let _controller = Controller::start(&plane, "controller");
    let answered = |code: u16| {
        let mut writes = plane.writes(WRITER).into_iter();
        writes.any(|w| w.resource() == "services/status" && w.response_status.code == code)
    };
    // This level lets one write in at a time, and answers the others with 429.
    let jail = "
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: jail}
spec: {type: Limited, limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: jail}
spec:
  priorityLevelConfiguration: {name: jail}
  matchingPrecedence: 2
  rules:
  - subjects: [{kind: ServiceAccount, serviceAccount: {namespace: ferrolb-system, name: controller}}]
    resourceRules: [{verbs: [patch], apiGroups: [''], resources: [services/status], namespaces: ['*']}]
";
    apply(&plane, "jail.yaml", jail);
    // A webhook that never answers holds each write for three seconds. A change of the Service in that time is a conflict.
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "slow"},
        "webhooks": [{
            "name": "slow.example.com",
            "clientConfig": {"url": format!("https://{}/", unresponsive.local_addr().unwrap())},
            "rules": [{"operations": ["UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["services/status"]}],
            "failurePolicy": "Ignore",
            "timeoutSeconds": 3,
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }],
    });
    apply(&plane, "slow.json", &webhook.to_string());
    // Both take effect some time after they are applied. So new Services come until they have met them.
    let both = [service("a"), service("b")].join("---\n");
    wait::until("answers with 429 and 409", SOON, || {
        plane.kubectl(&["delete", "--ignore-not-found", "svc", "a", "b"]);
        apply(&plane, "services.yaml", &both);
        plane.kubectl(&["label", "svc", "a", "b", "changed=yes"]);
        assert_ne!(address(&plane, "a"), address(&plane, "b"));
        answered(429) && answered(409)
    });
}

#[test]
fn a_controller_that_slept_through_its_term_writes_nothing_when_it_wakes() {
    needs!("a_controller_that_slept_through_its_term_writes_nothing_when_it_wakes");
    let plane = installed();
    let sleeper = Controller::start(&plane, "controller");
    apply(&plane, "a.yaml", &service("a"));
    address(&plane, "a");
    sleeper.signal(Signal::SIGSTOP);
    // Its watch holds these in the other order than that in which its successor decides.
    for name in ["c", "b"] {
        apply(&plane, "more.yaml", &service(name));
    }
    let _successor = Controller::start(&plane, "controller");
    let given = || ["a", "b", "c"].map(|name| address(&plane, name));
    assert_eq!(given(), ["192.0.2.10", "192.0.2.11", "192.0.2.12"]);
    sleeper.signal(Signal::SIGCONT);
    wait::until("it knows of its successor", SOON, || {
        sleeper.log().contains("another controller is the leader")
    });
    let writes = plane.writes(WRITER);
    let of_services = writes.iter().filter(|w| w.resource() == "services/status");
    assert_eq!(of_services.count(), 3);
}
