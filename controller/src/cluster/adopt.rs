//! Recovers existing VIP assignments from Service statuses, including statuses that MetalLB wrote. Does no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::change::Change;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::internal::is_marked_for_node_ips;
use ferrolb_api::object::Object;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;
use ferrolb_api::{Family, ObjectKey};

use crate::assignment::{Assignment, Assignments};
use crate::node_ips::scope::uses_node_ips;
use crate::pool::sharing::Terms;
use crate::state::State;

/// The initial assignments of a starting controller.
#[derive(Debug, Default)]
pub(super) struct Adopted {
    pub(super) assignments: Assignments,
    /// The VIPs found in two Services' statuses at startup, which the newer Service loses.
    pub(super) duplicates: Vec<InheritedDuplicate>,
}

/// Removes the Services that use node IPs as load-balancer IPs from the assignments recovered at startup. Such Services legitimately share
/// IPs outside all pools, so they must not be treated as having duplicate or forged VIPs.
pub(super) fn exclude_node_ips(adopted: &mut Adopted, state: &State) {
    let uses_pools = |key: &ObjectKey| {
        let service = state.services().get(key);
        service.is_none_or(|service| !uses_node_ips(state, service))
    };
    adopted.duplicates.retain(|one| uses_pools(&one.loser));
    let all = std::mem::take(&mut adopted.assignments).into_iter();
    adopted.assignments = all.filter(|(key, _)| uses_pools(key)).collect();
}

/// Corrects each assignment's pool name, using the ranges that the pools `had` before startup.
pub(super) fn correct_pools(assignments: &mut Assignments, had: &[(AddressRange, String)]) {
    for (key, given) in &assignments.clone() {
        let pool = given.origin(had);
        if pool != given.pool {
            let right = Assignment {
                pool,
                ..Assignment::clone(given)
            };
            assignments.insert(key.clone(), Arc::new(right));
        }
    }
}

/// Removes from `assignments` the VIPs that no controller can have assigned, and returns them with their Services.
pub(super) fn remove_forged(
    assignments: &mut Assignments,
    is_forged: impl Fn(IpAddr) -> bool,
) -> Vec<(ObjectKey, IpAddr)> {
    let mut forged = Vec::new();
    for (key, given) in &assignments.clone() {
        let (wrong, addresses): (Vec<_>, Vec<_>) =
            given.addresses.iter().partition(|ip| is_forged(**ip));
        if wrong.is_empty() {
            continue;
        }
        forged.extend(wrong.into_iter().map(|ip| (key.clone(), ip)));
        if addresses.is_empty() {
            assignments.remove(key)
        } else {
            let rest = Assignment {
                addresses,
                ..Assignment::clone(given)
            };
            assignments.insert(key.clone(), Arc::new(rest))
        };
    }
    forged
}

/// A VIP found at startup in the statuses of two Services, although the newer Service has no sharing key. This happens if an earlier
/// controller stalled between assigning the VIP and writing the status.
#[derive(Debug)]
pub(super) struct InheritedDuplicate {
    pub(super) address: IpAddr,
    /// A description of the Service that keeps the VIP, for messages.
    pub(super) holder: String,
    /// The Service that loses the VIP.
    pub(super) loser: ObjectKey,
}

/// Reads the assignments from the Service statuses in the initial list. Only LoadBalancer Services of `class` count.
///
/// Assumes that each Service's ports and sharing key are unchanged since its VIPs were assigned.
pub(super) fn adopt(list: &[Change], class: Option<&str>) -> Adopted {
    let services = list.iter().filter_map(|change| match change {
        Change::Upsert(Object::Service(service)) => Some(&**service),
        _ => None,
    });
    let mut all: Vec<_> = services
        .filter_map(|s| Some((s, shown(s, class)?)))
        .collect();
    all.sort_by_key(|(s, _)| (s.created, &s.uid, &s.key));
    let mut oldest: BTreeMap<IpAddr, &Service> = BTreeMap::new();
    let mut adopted = Adopted::default();
    for (service, mut assignment) in all {
        assignment.addresses.retain(|&address| {
            let older = *oldest.entry(address).or_insert(service);
            // The newer of two Services on a VIP keeps it if it has a sharing key, even a mismatched one. Otherwise editing the older
            // Service's key could evict the newer Service.
            let keeps = older.key == service.key || Terms::of(service).key.is_some();
            if !keeps {
                adopted.duplicates.push(InheritedDuplicate {
                    address,
                    holder: format!("the older Service {}", older.key),
                    loser: service.key.clone(),
                });
            }
            keeps
        });
        if !assignment.addresses.is_empty() {
            let key = service.key.clone();
            adopted.assignments.insert(key, Arc::new(assignment));
        }
    }
    adopted
}

/// The assignments that a starting controller would adopt from the initial `list`.
pub fn assignments(list: &[Change], class: Option<&str>) -> Assignments {
    adopt(list, class).assignments
}

/// Whether the sharing keys of two Services let them share a VIP. Port conflicts are ignored: either Service may have caused one by a later
/// edit, so there is no telling which should lose the VIP.
pub(super) fn agree_to_share(one: &Service, other: &Service) -> bool {
    Terms::of(one).clash(&Terms::of(other)) != Some(Reason::AddressInUse)
}

/// The pool assignment in a Service's status, if it is a LoadBalancer Service of `class`.
pub fn shown(service: &Service, class: Option<&str>) -> Option<Assignment> {
    if service.balancer(class) != Balancer::Ours || is_marked_for_node_ips(service) {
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
        node_ports: Vec::new(),
        cluster_ips: service.cluster_ips.clone(),
        pool: service.allocated_from.clone(),
        terms: Terms::of(service).fingerprint(),
        addresses,
    })
}
