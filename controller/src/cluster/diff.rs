//! Computes the write that makes a Service's status match its assignment. Pure.
//!
//! | Service | desired status |
//! |---|---|
//! | load balancer of our class | its assignment, possibly none |
//! | not a load balancer, but has our annotation | nothing: it used to be one |
//! | anything else, in particular another class | left alone, whatever it shows |

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU64;

use ferrolb_api::ObjectKey;
use ferrolb_api::view::service::Balancer;
use ferrolb_api::view::{IngressPort, Service};
use smol_str::SmolStr;

use crate::assignment::Assignment;

/// A status update with all the fields that the controller sets on a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The Service to update.
    pub key: ObjectKey,
    /// The Service's `metadata.uid`, as a precondition. The write does not apply to a recreated Service of the same name.
    pub uid: String,
    /// The Service's `metadata.resourceVersion`. The write does not apply if anybody has changed the Service since.
    pub version: Option<NonZeroU64>,
    /// `status.loadBalancer.ingress`, the complete list.
    pub addresses: Vec<IpAddr>,
    /// The `ports` field of each ingress entry.
    pub ports: Box<[IngressPort]>,
    /// The annotation `ip-allocated-from-pool`; `None` removes it.
    pub pool: Option<SmolStr>,
    /// The load-balancer IPs in the Service's status when this update was computed.
    pub before: Vec<IpAddr>,
}

impl Write {
    /// Whether this write releases the Service's load-balancer IPs. False if it only sets the pool annotation of a Service that has no IP.
    pub(super) fn releases(&self) -> bool {
        self.addresses.is_empty() && (self.pool.is_none() || !self.before.is_empty())
    }

    /// Whether both status writes have the same result, regardless of the previous status.
    pub(super) fn same(&self, other: &Self) -> bool {
        (&self.uid, &self.addresses, &self.ports, &self.pool)
            == (&other.uid, &other.addresses, &other.ports, &other.pool)
    }
}

/// The status write that the Service needs, if any. `sharers` are other Services on its VIP whose ports may clash with its own. `class` is
/// the class of this controller.
pub fn diff(
    service: &Service,
    assignment: Option<&Assignment>,
    sharers: &[&Service],
    class: Option<&str>,
) -> Option<Write> {
    let noted = &service.allocated_from;
    let (addresses, pool) = match service.balancer(class) {
        Balancer::Ours => assignment.map_or((&[][..], &None), |a| (&a.addresses[..], &a.pool)),
        Balancer::None if noted.is_some() => (&[][..], &None),
        Balancer::None | Balancer::Other => return None,
    };
    let shown = service.ingress.iter();
    let same = shown.clone().map(|i| i.ip).eq(addresses.iter().copied());
    let shows = same && shown.clone().all(|i| i.vip) && !service.ingress_is_mixed;
    let ports = ports(service, sharers);
    (!shows || noted != pool || ports != service.ingress_ports).then(|| Write {
        ports,
        key: service.key.clone(),
        uid: service.uid.clone(),
        version: service.version,
        addresses: addresses.to_vec(),
        pool: pool.clone(),
        before: shown.map(|i| i.ip).collect(),
    })
}

/// The `ports` of a load-balancer ingress entry: all Service ports if any clashes with `sharers`, otherwise none. Kubernetes requires all
/// or none.
fn ports(service: &Service, sharers: &[&Service]) -> Box<[IngressPort]> {
    let others = sharers.iter().flat_map(|other| &other.ports);
    let taken: BTreeSet<_> = others.map(|p| (p.port, p.protocol)).collect();
    let all = service.ports.iter().map(|p| IngressPort {
        port: p.port,
        protocol: p.protocol,
        clashes: taken.contains(&(p.port, p.protocol)),
    });
    if all.clone().any(|port| port.clashes) {
        all.collect()
    } else {
        Box::default()
    }
}
