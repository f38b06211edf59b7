#![allow(clippy::unwrap_used, clippy::panic)]

use serde_json::json;

use super::*;
use crate::decode::object;

fn pod(probe: &str) -> Value {
    let container = json!({"name": "web", "ports": [{"name": "admin", "containerPort": 9000}], "readinessProbe": yaml::value(probe).unwrap()});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [container]}, "status": {"podIP": "192.0.2.3"}})
}

fn slice(probe: &str) -> Value {
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv6",
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}, "annotations": {"ferrolb.io/readiness-probe": probe}},
        "ports": [{"name": "admin", "port": 9000}],
        "endpoints": [{"addresses": ["2001:db8::3"]}, {"addresses": ["2001:db8::4"], "conditions": {"ready": false}}],
    })
}

fn decoded(value: &Value) -> Decoded {
    add(object(value, "default"), value)
}

fn probes(value: &Value) -> Vec<Arc<Probe>> {
    match decoded(value) {
        Decoded::Good(object, notes) if notes.is_empty() => match *object {
            Object::Pod(pod) => pod.probes.clone(),
            Object::EndpointSlice(slice) => slice
                .probes
                .iter()
                .map(|(_, probe)| Arc::clone(probe))
                .collect(),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn urls(value: &Value) -> Vec<String> {
    probes(value).iter().map(ToString::to_string).collect()
}

#[test]
fn a_probe_asks_its_endpoint_unless_it_names_a_host() {
    for (probe, url) in [
        ("tcpSocket: {port: 80}", "tcp://192.0.2.3:80"),
        (
            "tcpSocket: {port: '80', host: DB.example}",
            "tcp://db.example:80",
        ),
        ("httpGet: {port: admin}", "http://192.0.2.3:9000/"),
        (
            "httpGet: {port: 1, scheme: HTTPS, path: 'a b/ä?token=1'}",
            "https://192.0.2.3:1/a%20b/%C3%A4",
        ),
    ] {
        assert_eq!(urls(&pod(probe)), [url]);
    }
    for probe in [
        "httpGet: {port: admin}",
        r#"{"httpGet": {"port": 9000}}"#,
        "httpGet:\r\n  port: admin\r\n",
    ] {
        assert_eq!(urls(&slice(probe)), ["http://[2001:db8::3]:9000/"]);
    }
}

#[test]
fn what_is_missing_or_0_has_the_kubelets_default() {
    let numbers = |more| {
        let probe = probes(&pod(&format!("{{tcpSocket: {{port: 1}}, {more}}}"))).remove(0);
        (
            [probe.initial_delay, probe.period, probe.timeout].map(|time| time.as_secs()),
            probe.success_threshold,
            probe.failure_threshold,
        )
    };
    assert_eq!(
        numbers("periodSeconds: 0, failureThreshold: 0"),
        ([0, 10, 1], 1, 3)
    );
    assert_eq!(
        numbers(
            "initialDelaySeconds: 2, periodSeconds: 3, timeoutSeconds: '4', successThreshold: 5, failureThreshold: 6"
        ),
        ([2, 3, 4], 5, 6)
    );
}

#[test]
fn sidecars_are_probed_and_other_init_containers_are_not() {
    let mut value = pod("tcpSocket: {port: 1}");
    let init = |port, policy| json!({"restartPolicy": policy, "readinessProbe": {"tcpSocket": {"port": port}}});
    value["spec"]["initContainers"] = json!([init(2, None), init(3, Some("Always"))]);
    assert_eq!(urls(&value), ["tcp://192.0.2.3:1", "tcp://192.0.2.3:3"]);
}

#[test]
fn a_mistake_names_its_field_and_keeps_the_previous_version() {
    let long = format!(
        "httpGet: {{port: 1, path: {}}}",
        "a".repeat(MAX_PROBE_BYTES)
    );
    for (probe, says) in [
        (
            "httpget: {port: 1}",
            ".httpget: there is no such field (did you mean httpGet?)",
        ),
        ("tcpSocket: {}", ".tcpSocket.port: needs the number"),
        (
            "tcpSocket: {port: http}",
            ".tcpSocket.port: no port is named \"http\"",
        ),
        (
            "tcpSocket: {port: 70000}",
            ".tcpSocket.port: 70000 is not a port",
        ),
        (
            "tcpSocket: {port: 1, host: 'a b'}",
            ".tcpSocket.host: \"a b\" is not a name",
        ),
        (
            "httpGet: {port: 1, scheme: https}",
            ".httpGet.scheme: \"https\" is unknown",
        ),
        (
            "httpGet: {port: 1, httpHeaders: [{name: a, value: \"b\\r\\nc: d\"}]}",
            ".httpGet.httpHeaders[0]: is not a valid HTTP header",
        ),
        (
            "{tcpSocket: {port: 1}, periodSeconds: -1}",
            ".periodSeconds: must be a whole number",
        ),
        (
            "{tcpSocket: {port: 1}, httpGet: {port: 1}}",
            ": needs exactly one",
        ),
        ("tcp", ": needs exactly one"),
        (&long, ": has more than 4096 bytes"),
    ] {
        for (value, field) in [
            (pod(probe), "spec.containers[0].readinessProbe"),
            (slice(probe), &standalone_only_warning().field),
        ] {
            let Decoded::Part(_, error, notes) = decoded(&value) else {
                panic!("{probe}")
            };
            assert!(
                error.to_string().starts_with(&format!("{field}{says}")) && notes.is_empty(),
                "{error}"
            );
        }
    }
    assert!(matches!(decoded(&slice("{tcpSocket: ")), Decoded::Part(..)));
}

#[test]
fn what_only_a_kubelet_can_run_is_reported_in_a_folder_and_not_in_a_cluster() {
    for probe in [
        "exec: {command: ['true']}",
        "grpc: {port: 1}",
        "httpGet: {port: 1, host: 127.0.0.1}",
    ] {
        let (Decoded::Good(plain, none), Decoded::Good(same, notes)) =
            (object(&pod(probe), "default"), decoded(&pod(probe)))
        else {
            panic!("{probe}")
        };
        assert!(
            plain == same && none.is_empty() && notes[0].message.contains("is not run"),
            "{notes:?}"
        );
    }
    let in_cluster = object(&slice("tcpSocket: {port: 1}"), "default");
    assert!(matches!(in_cluster, Decoded::Good(_, notes) if notes == [standalone_only_warning()]));
}

#[test]
fn a_field_that_does_not_exist_is_reported_and_the_probe_runs() {
    let Decoded::Good(object, notes) =
        decoded(&pod("{tcpSocket: {port: 1, path: /}, periodSecond: 1}"))
    else {
        panic!()
    };
    assert!(matches!(*object, Object::Pod(pod) if pod.probes.len() == 1));
    assert!(
        notes[0].message.contains("did you mean periodSeconds?")
            && notes[1].field.ends_with(".tcpSocket.path"),
        "{notes:?}"
    );
}
