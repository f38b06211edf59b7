//! A Service with a scheduler of its own, and endpoints with weights.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_api::scheduler::NAMES;
use ferrolb_tests::client::{Ask, Flow, fresh_port};
use ferrolb_tests::datapath::{Datapath, slots};
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{Solo, service};
use ferrolb_tests::wait;

const SPLIT: Ipv4Addr = Ipv4Addr::new(172, 17, 255, 3);
const SOON: Duration = Duration::from_secs(20);

fn open() -> Result<Flow, String> {
    let ask = Ask {
        source_port: fresh_port(),
        ..Ask::default()
    };
    Flow::open(SocketAddr::from((SPLIT, 9000)), ask).map_err(|error| error.to_string())
}

/// The Service, with or without a scheduler.
fn split(solo: &Solo, scheduler: Option<&str>) {
    let annotation =
        scheduler.map(|name| format!("annotations: {{ferrolb.io/scheduler: '{name}'}}, "));
    let text = service("split", SPLIT, "", "  - {name: echo, port: 9000}\n");
    let text = text.replace(
        "metadata: {",
        &format!("metadata: {{{}", annotation.unwrap_or_default()),
    );
    solo.manifests.write("split.yaml", &text);
}

/// Waits until the virtual server is listed like this; returns its real servers with their weights.
fn listed(solo: &Solo, as_what: &str) -> BTreeMap<String, String> {
    let wanted = format!("TCP  {SPLIT}:9000 {as_what}");
    wait::expect(&wanted, SOON, || {
        let all = solo.node.netns().sh("ipvsadm", &["-Ln"]);
        let mut lines = all.lines().map(str::trim_end);
        if !lines.any(|line| line == wanted) {
            return Err(all);
        }
        let reals = lines.take_while(|line| line.trim_start().starts_with("->"));
        let reals = reals.filter_map(|line| {
            let mut words = line.split_whitespace().skip(1);
            Some((words.next()?.to_owned(), words.nth(1)?.to_owned()))
        });
        Ok(reals.collect())
    })
}

#[test]
fn ipvs_only_a_scheduler_of_a_service_and_weights_of_its_endpoints_are_followed_in_place() {
    need!(
        "ipvs_only_a_scheduler_of_a_service_and_weights_of_its_endpoints_are_followed_in_place",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    let mut solo = Solo::new("scheduler");
    for (name, pod, weight) in [("stable", 0, 3), ("canary", 1, 1)] {
        let slice = format!(
            "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata:\n  name: split-{name}\n  namespace: default\n  \
             labels: {{kubernetes.io/service-name: split}}\n  annotations: {{ferrolb.io/weight: '{weight}'}}\naddressType: IPv4\n\
             ports: [{{name: echo, port: 9000}}]\nendpoints: [{{addresses: [{}], nodeName: node-1}}]\n",
            solo.servers[pod].v4
        );
        solo.manifests.write(&format!("split-{name}.yaml"), &slice);
    }
    split(&solo, Some("wrr"));
    solo.start();
    let at = |pod: usize| format!("{}:9000", solo.servers[pod].v4);
    let weights = |stable: &str, canary: &str| -> BTreeMap<String, String> {
        [(at(0), stable.to_owned()), (at(1), canary.to_owned())].into()
    };
    assert_eq!(listed(&solo, "wrr"), weights("3", "1"));
    let client = solo.client.netns.clone();
    let mut flow = wait::expect("an answer", SOON, || client.run(open));
    let mut taken: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..8 {
        *taken
            .entry(client.run(open).unwrap().answer.pod)
            .or_default() += 1;
    }
    assert_eq!(
        taken,
        [("web-1".to_owned(), 6), ("web-2".to_owned(), 2)].into()
    );
    for (scheduler, as_what, weights, is_named) in [
        (
            Some("sh,sh-port"),
            "sh (sh-fallback,sh-port)",
            weights("191", "65"),
            false,
        ),
        (Some("lc"), "lc", weights("3", "1"), true),
        (None, "rr", weights("3", "1"), true),
    ] {
        split(&solo, scheduler);
        wait::until(as_what, SOON, || listed(&solo, as_what) == weights);
        wait::expect("weights without effect are named", SOON, || {
            let shown = solo.node.status_text(&solo.setup)?;
            (shown.contains("the Service's endpoints have different weights") == is_named)
                .then_some(())
                .ok_or(shown)
        });
        let pinged = flow.ping();
        assert!(pinged.is_ok(), "{as_what}: {pinged:?}");
    }
    // A slip of the pen leaves the usual scheduler, and everything else of the Service.
    split(&solo, Some("wlcc"));
    let said = wait::expect("the reason", SOON, || {
        let service = solo.service("split")?;
        if service["reason"] == "NoScheduler" {
            Ok(service["message"].as_str().unwrap_or_default().to_owned())
        } else {
            Err(service.to_string())
        }
    });
    assert_eq!(
        said,
        "metadata.annotations[ferrolb.io/scheduler]: rr is used, because there is no scheduler \"wlcc\": did you mean wlc?"
    );
    assert_eq!(listed(&solo, "rr"), weights("3", "1"));
    assert!(client.run(open).is_ok());
    split(&solo, Some("wlc"));
    listed(&solo, "wlc");
    let pinged = flow.ping();
    assert!(pinged.is_ok(), "{pinged:?}");
}

#[test]
fn no_scheduler_refuses_clients_while_an_endpoint_drains() {
    need!(
        "no_scheduler_refuses_clients_while_an_endpoint_drains",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("schedulers");
    solo.start();
    let client = solo.client.netns.clone();
    let slice = |draining: usize| {
        let endpoints = solo.servers.iter().enumerate().map(|(n, pod)| {
            let ends = draining == n;
            format!("{{addresses: [{}], conditions: {{ready: {}, serving: true, terminating: {ends}}}}}", pod.v4, !ends)
        });
        format!(
            "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\nports: [{{name: echo, port: 9000}}]\n\
             metadata: {{name: split, labels: {{kubernetes.io/service-name: split}}}}\nendpoints: [{}]\n",
            endpoints.collect::<Vec<_>>().join(", ")
        )
    };
    // The lab's kernel lacks `twos`.
    for name in NAMES.into_iter().filter(|name| *name != "twos") {
        split(&solo, Some(name));
        let as_what = match name {
            "sh" | "mh" => format!("{name} ({name}-fallback)"),
            _ => name.to_owned(),
        };
        for (draining, other) in [(0, 1), (1, 0)] {
            solo.manifests.write("slice.yaml", &slice(draining));
            let at = format!("{}:9000", solo.servers[other].v4);
            wait::until(name, SOON, || {
                if Datapath::current() == Datapath::Nftables {
                    let found = slots(solo.node.netns()).remove(&format!("TCP {SPLIT}:9000"));
                    return found == Some([at.parse().unwrap()].into());
                }
                let reals = listed(&solo, &as_what).into_iter();
                reals
                    .filter(|(_, weight)| weight != "0")
                    .map(|(real, _)| real)
                    .eq([at.clone()])
            });
            let flow = wait::expect(name, SOON, || client.run(open));
            assert_eq!(flow.answer.pod, solo.servers[other].name, "{name}");
        }
    }
}
