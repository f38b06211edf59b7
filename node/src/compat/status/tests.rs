#![allow(clippy::unwrap_used)]

use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Service, TrafficPolicy};

use crate::authority::Allocation;
use crate::report::service::{Programmed, check_reach, count, status};
use crate::report::{model, unread, view};

fn golden<T: serde::de::DeserializeOwned>() -> T {
    serde_json::from_str(include_str!("../../../../tests/golden/node-status.json")).unwrap()
}

#[test]
fn released_and_internal_types_read_each_others_json() {
    let (released, internal): (view::NodeStatus, model::NodeStatus) = (golden(), golden());
    for (old, new) in released.services.iter().zip(&internal.services) {
        assert_eq!(**old, (**new).clone().into());
    }
    let unread = unread::unread(&released.problems, |_| false).next();
    assert_eq!(unread.as_ref(), Some(&*released.services[0]));
    let agent = view::AgentStatus {
        node: released,
        ..golden()
    };
    assert_eq!(
        internal,
        serde_json::from_value(serde_json::json!(agent)).unwrap()
    );
}

#[test]
fn the_released_functions_apply_the_local_policy_in_a_second_step() {
    let web = golden::<view::NodeStatus>().services.remove(1);
    let mut service = Service {
        cluster_ips: web.cluster_ips.to_vec(),
        ..Service::default()
    };
    service.external_policy = TrafficPolicy::Local;
    let allocation = Allocation {
        service: service.clone().into(),
        pool: None,
        reason: Reason::Allocated,
        message: String::new(),
    };
    let mut status = status(
        &web.key,
        &allocation,
        web.addresses.to_vec(),
        Programmed::Yes,
        web.endpoints,
        |vip| (vip.reason, String::new()),
        || None,
    );
    assert_eq!((&status.key, &status.message), (&web.key, &web.message));
    let slices = EndpointIndex::default();
    assert_eq!(count(&slices, &web.key, &service, Some("b")).local, Some(0));
    check_reach(&mut status, &service, &slices);
    assert_eq!(status.reason, Reason::NoLocalEndpoint);
}
