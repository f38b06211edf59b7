//! Endpoint selection for one port at a time. The tests of `traffic` use it as the reference for `choices`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::Family;
pub use crate::traffic::choices::MAX_ENDPOINTS as MOST;
use crate::traffic::{Selection, Target, choose, precedence};
use crate::view::{EndpointSlice, Service, ServicePort};

/// The endpoints that `node` (in `zone`) may use for one port of a Service in one family.
///
/// `slices` are those of the Service, in any order; ports match by name and protocol. An address and port that appear several times,
/// in one slice or in several, count once: a ready one wins over one that is serving and terminating, that one over the rest, then a local
/// one, then the first.
pub fn select<'a>(
    slices: impl Iterator<Item = &'a EndpointSlice>,
    service: &Service,
    port: &ServicePort,
    family: Family,
    node: &str,
    zone: Option<&str>,
) -> Selection<'a> {
    let mut all: BTreeMap<SocketAddr, Target<'a>> = BTreeMap::new();
    for slice in slices {
        let ports = || {
            slice
                .ports
                .iter()
                .filter(|p| p.name == port.name && p.protocol == port.protocol && p.port != 0)
        };
        for endpoint in &slice.endpoints {
            if Family::of(endpoint.address) != family {
                continue;
            }
            let local = endpoint.node.as_deref() == Some(node);
            for p in ports() {
                let addr = SocketAddr::new(endpoint.address, p.port);
                let target = Target {
                    addr,
                    endpoint,
                    local,
                };
                let known = all.entry(addr).or_insert(target);
                if precedence(&target) < precedence(known) {
                    *known = target;
                }
            }
        }
    }
    let all: Vec<Target<'a>> = all.into_values().collect();
    choose(&all, service, node, zone)
}
