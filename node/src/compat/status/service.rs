//! Derives the status of one Service. Pure.

use ferrolb_api::ObjectKey;
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;

use super::view::{AddressStatus, EndpointCount, ServiceState, ServiceStatus};
use crate::authority::Allocation;
use crate::report::{decide, endpoints};

/// Whether a Service's IPs are programmed in the node's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Programmed {
    /// The Service is fully programmed.
    Yes,
    /// The Service is not fully programmed yet.
    No,
    /// Another service proxy handles the traffic, so ferrolb does not program the Service.
    Elsewhere,
    /// The caller cannot see a node's kernel. Holds the message to show instead.
    Unasked(&'static str),
}

/// The status of a Service. `orphan` returns why no node announces a VIP, and `hint` a sentence about an EndpointSlice that may have been
/// meant for a Service without endpoints.
pub fn status(
    key: &ObjectKey,
    allocation: &Allocation,
    vips: Vec<AddressStatus>,
    programmed: Programmed,
    endpoints: EndpointCount,
    orphan: impl FnOnce(&AddressStatus) -> (Reason, String),
    hint: impl FnOnce() -> Option<String>,
) -> ServiceStatus {
    let facts = decide::ServiceFacts {
        allocation,
        vips: vips.into_iter().map(Into::into).collect(),
        programmed: match programmed {
            Programmed::Yes => decide::Programmed::Yes,
            Programmed::No => decide::Programmed::No,
            Programmed::Elsewhere => decide::Programmed::Elsewhere,
            Programmed::Unasked(why) => decide::Programmed::Unasked(why),
        },
        endpoints: endpoints.into(),
        slices: None,
        refusal: None,
    };
    ServiceStatus {
        key: key.clone(),
        ..decide::decide(facts, |vip| orphan(&vip.clone().into()), hint).into()
    }
}

/// Counts the endpoints that a Service has and uses. Those on node `me` are local.
pub fn count(
    slices: &EndpointIndex,
    key: &ObjectKey,
    view: &Service,
    me: Option<&str>,
) -> EndpointCount {
    endpoints::count(slices, key, view, me).into()
}

/// Corrects the status of a Service with `externalTrafficPolicy: Local` if no announcing node has one of its endpoints.
pub fn check_reach(status: &mut ServiceStatus, view: &Service, slices: &EndpointIndex) {
    let vips = Vec::from_iter(status.addresses.iter().cloned().map(Into::into));
    if let Some(message) = decide::local_policy_fault(status.reason, view, &vips, slices) {
        status.state = ServiceState::Pending;
        status.reason = Reason::NoLocalEndpoint;
        status.message = message;
    }
}
