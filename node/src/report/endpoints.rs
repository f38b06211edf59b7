//! Counts the endpoints of a Service. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::traffic::choices::Choices;
use ferrolb_api::view::{Endpoint, Service};
use ferrolb_api::{Family, ObjectKey};

use super::model::EndpointCount;

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Counts the endpoints that a Service has and uses. Endpoints on the node `me` are local.
pub fn count(
    slices: &EndpointIndex,
    key: &ObjectKey,
    view: &Service,
    me: Option<&str>,
) -> EndpointCount {
    let families = || Family::ALL.into_iter().filter(|f| view.has_family(*f));
    let mut used = BTreeSet::new();
    let mut local = BTreeSet::new();
    let mut served = BTreeSet::new();
    for family in families() {
        // Ports with the same endpoints share one endpoint selection, so a thousand ports cost no more than one.
        let choices = Choices::new(slices.of(key), view, family, me.unwrap_or_default(), None);
        served.extend((0..view.ports.len()).filter(|port| choices.serves(*port)));
        for target in choices.shared().iter().flat_map(|s| &s.cluster) {
            used.insert(target.addr.ip());
            if me.is_some() && target.endpoint.node.as_deref() == me {
                local.insert(target.addr.ip());
            }
        }
    }
    let of_family = |e: &&Endpoint| view.has_family(Family::of(e.address));
    let ready: BTreeSet<IpAddr> = slices
        .of(key)
        .flat_map(|s| &s.endpoints)
        .filter(|e| e.ready && of_family(e))
        .map(|e| e.address)
        .collect();
    let total: BTreeSet<IpAddr> = slices
        .of(key)
        .flat_map(|s| s.endpoints.iter().map(|e| e.address))
        .filter(|a| view.has_family(Family::of(*a)))
        .collect();
    EndpointCount {
        used: number(used.len()),
        local: me.map(|_| number(local.len())),
        total: number(total.len()),
        ready: number(ready.len()),
        missing_port: (0..view.ports.len())
            .find(|port| !ready.is_empty() && !served.contains(port))
            .and_then(|port| u16::try_from(port).ok()),
    }
}
