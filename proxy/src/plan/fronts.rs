//! Lists the frontends (IP, port and protocol) that a Service requests, and refuses the ones that it may not have even without a conflict.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::view::{Service, ServicePort};

use super::admission::{self, Admission};
use super::{Cause, FrontKey, Reach};
use crate::state::State;

/// The limit on IPs times ports for one Service, above any realistic need. Further frontends are refused.
pub(super) const MAX_FRONTS_PER_SERVICE: usize = 10_000;

/// A frontend (IP, port and protocol) that a Service requests.
#[derive(Debug, Clone)]
pub(super) struct FrontRequest {
    pub(super) key: FrontKey,
    pub(super) reach: Reach,
    /// The frontend's IP must be made local on this node.
    pub(super) bind: bool,
    /// Why the frontend (IP, port and protocol) is refused even if no other Service requests it.
    pub(super) refused: Option<Cause>,
}

/// The frontends that a Service requests for each of its ports, in order of precedence. If two ports request the same frontend, the first
/// gets it, so the requests that are not refused have no duplicates.
pub(super) fn requests(state: &State, service: &Service) -> Vec<Vec<FrontRequest>> {
    if !service.is_proxied() {
        return Vec::new();
    }
    let externals: Vec<(IpAddr, Admission)> = service
        .external_ips
        .iter()
        .map(|addr| (*addr, admission::admit(state, &service.key, *addr)))
        .collect();
    let mut wanted = Wanted {
        state,
        seen: BTreeSet::new(),
        count: 0,
    };
    let ports = service.ports.iter();
    ports
        .map(|port| wanted.port(service, port, &externals))
        .collect()
}

struct Wanted<'a> {
    state: &'a State,
    seen: BTreeSet<FrontKey>,
    count: usize,
}

impl Wanted<'_> {
    fn port(
        &mut self,
        service: &Service,
        port: &ServicePort,
        externals: &[(IpAddr, Admission)],
    ) -> Vec<FrontRequest> {
        let mut out = Vec::new();
        if port.port == 0 {
            return out;
        }
        for addr in &service.cluster_ips {
            self.add(&mut out, port, (*addr, port.port), Reach::ClusterIp, None);
        }
        if service.is_load_balancer() {
            for addr in service.vips() {
                if !self.state.is_somebody_elses(addr) {
                    let cause =
                        admission::balanced_port(self.state, addr, port.port, port.protocol);
                    self.add(
                        &mut out,
                        port,
                        (addr, port.port),
                        Reach::LoadBalancer,
                        cause,
                    );
                }
            }
        }
        let on_nodes = service.has_node_ports();
        if let Some(number) = port.node_port.filter(|n| on_nodes && *n != 0) {
            let state = self.state;
            let served = state.node_port_addresses();
            for addr in served.filter(|a| service.has_family(Family::of(*a))) {
                let cause = admission::node_port(state, addr, number, port.protocol);
                self.add(&mut out, port, (addr, number), Reach::NodePort, cause);
            }
        }
        for (addr, admission) in externals {
            let at = (*addr, port.port);
            match admission {
                Admission::Elsewhere => {}
                Admission::Bind => self.add(&mut out, port, at, Reach::External, None),
                Admission::Refused(cause) => {
                    self.add(&mut out, port, at, Reach::External, Some(cause.clone()));
                }
                Admission::Own => {
                    let cause = admission::own_port(self.state, *addr, port.port, port.protocol);
                    self.add(&mut out, port, at, Reach::External, cause);
                }
            }
        }
        out
    }

    fn add(
        &mut self,
        out: &mut Vec<FrontRequest>,
        port: &ServicePort,
        (addr, number): (IpAddr, u16),
        reach: Reach,
        mut refused: Option<Cause>,
    ) {
        let key = (addr, number, port.protocol);
        if addr.is_unspecified() || addr.is_loopback() || addr.is_multicast() {
            return;
        }
        if self.seen.contains(&key) {
            return;
        }
        if addr.is_ipv6() && refused.is_none() {
            refused = self.state.no_ipv6().cloned().map(Cause::NoIpv6);
        }
        self.count += 1;
        if self.count > MAX_FRONTS_PER_SERVICE {
            // Keep one refused frontend beyond the limit, so that the overflow is reported.
            if self.count > MAX_FRONTS_PER_SERVICE + 1 {
                return;
            }
            refused = Some(Cause::TooMany);
        }
        if refused.is_none() {
            self.seen.insert(key);
        }
        let own = self.state.is_own_address(addr)
            || (reach == Reach::LoadBalancer && self.state.is_host_address(addr))
            || (reach == Reach::External && self.state.is_interface_address(addr));
        out.push(FrontRequest {
            key,
            reach,
            bind: reach != Reach::NodePort && !own,
            refused,
        });
    }
}
