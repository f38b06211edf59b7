//! Reads earlier assignments from the Services themselves. Pure. MetalLB adopts in the same way, so its statuses are adopted too.

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::Family;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;

use crate::assignment::{Assignment, Assignments};
use crate::pool::sharing::Terms;

/// The assignments that these Services show; only load balancers of this class count.
///
/// The current ports and sharing keys are taken as the terms under which the addresses were assigned: earlier ones are not known.
pub fn adopt<'s>(
    services: impl IntoIterator<Item = &'s Service>,
    class: Option<&str>,
) -> Assignments {
    let services = services.into_iter();
    services
        .filter_map(|s| Some((s.key.clone(), Arc::new(shown(s, class)?))))
        .collect()
}

/// The assignment that one Service shows.
pub fn shown(service: &Service, class: Option<&str>) -> Option<Assignment> {
    if service.balancer(class) != Balancer::Ours {
        return None;
    }
    let mut addresses: Vec<IpAddr> = Vec::new();
    for ip in service.vips() {
        if !addresses.iter().any(|a| Family::of(*a) == Family::of(ip)) {
            addresses.push(ip);
        }
    }
    (!addresses.is_empty()).then(|| Assignment {
        arrival: None,
        cluster_ips: service.cluster_ips.clone(),
        pool: service.allocated_from.clone(),
        terms: Terms::of(service).fingerprint(),
        addresses,
    })
}
