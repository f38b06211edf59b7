//! What must cause nothing: time that passes, and a status that no controller wrote.

use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::client::arp;
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::wait;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use serde_json::json;

use crate::controller::{Controller, apply, installed};
use crate::needs;
use crate::story::{SOON, Story};

const WRITER: &str = "system:serviceaccount:ferrolb-system:controller";
const MANY: usize = 1000;

#[test]
fn an_idle_controller_with_a_thousand_services_writes_its_lease_alone() {
    needs!("an_idle_controller_with_a_thousand_services_writes_its_lease_alone");
    let plane = installed();
    apply(&plane, "pool.yaml", CONFIGURATION);
    let _controller = Controller::start(&plane, "controller");
    let (runtime, admin) = plane.administrator();
    let services: Api<Service> = Api::namespaced(admin, "default");
    let create = async |index| {
        let spec = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{"port": 80}]});
        let service = json!({"metadata": {"name": format!("s{index}")}, "spec": spec});
        let service = serde_json::from_value(service).unwrap();
        services
            .create(&Default::default(), &service)
            .await
            .unwrap();
    };
    runtime.block_on(stream::iter(0..MANY).for_each_concurrent(8, create));
    // The events and the status of the pools are the last things that the controller has to write.
    wait::expect("all is written", 5 * SOON, || {
        let events = "/api/v1/namespaces/default/events?fieldSelector=reason=IPAllocated";
        let pools = plane.get("/apis/metallb.io/v1beta1/ipaddresspools")?;
        let pools = pools["items"].as_array().unwrap().iter();
        let assigned: u64 = pools
            .filter_map(|pool| pool["status"]["assignedIPv4"].as_u64())
            .sum();
        let told = if assigned == MANY as u64 {
            plane.get(events)?["items"].as_array().unwrap().len()
        } else {
            0
        };
        (told == MANY)
            .then_some(())
            .ok_or(format!("{assigned} assigned, {told} events"))
    });
    let count = || {
        let writes = plane.writes(WRITER);
        let leases = writes.iter().filter(|w| w.resource() == "leases").count();
        (leases, writes.len() - leases)
    };
    // The audit log gets a request after its answer. By the next renewal it has all that came before.
    let renewals = |more: usize| {
        let (before, _) = count();
        wait::expect("the Lease is renewed", 2 * SOON, || {
            std::thread::sleep(Duration::from_secs(2));
            Some(count())
                .filter(|(leases, _)| *leases >= before + more)
                .ok_or("not yet")
        })
    };
    let (_, before) = renewals(2);
    assert_eq!(renewals(20).1, before);
}

#[test]
fn a_node_that_starts_does_not_announce_an_address_that_only_a_status_shows() {
    needs!("a_node_that_starts_does_not_announce_an_address_that_only_a_status_shows");
    let mut story = Story::begin();
    story.create("forged");
    story.is_given("default", "forged", Ipv4Addr::new(172, 17, 255, 4));
    story.create("witness");
    story.is_given("default", "witness", Ipv4Addr::new(172, 17, 255, 5));
    story.cluster.api.as_mut().unwrap().controller = None;
    story
        .cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.drop_agent());
    // The witness has an address of the pool. When that is announced, the other would be too.
    let (outside, inside) = (
        Ipv4Addr::new(172, 17, 200, 1),
        Ipv4Addr::new(172, 17, 255, 9),
    );
    for (name, ip) in [("forged", outside), ("witness", inside)] {
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}}).to_string();
        story.kubectl(&[
            "patch",
            "svc",
            name,
            "--subresource=status",
            "--type=merge",
            "-p",
            &status,
        ]);
    }
    story.cluster.start();
    story.is_answered(inside);
    assert_eq!(arp(&story.cluster.client.netns, outside), [""; 0]);
}
