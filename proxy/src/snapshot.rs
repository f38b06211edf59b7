//! The proxy's status, derived from the plans: where each Service port is served, or why it is not.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::annotations::{OWN_PREFIX, SCHEDULER};
use ferrolb_api::forwarding::DirectStatus;
use ferrolb_api::problem::{self, Part, Problem, Subject, kinds};
use ferrolb_api::reason::Reason;
use ferrolb_api::traffic::LeftOut;
use ferrolb_api::view::{Protocol, TrafficPolicy};
use ferrolb_api::{Family, ObjectKey};
use smol_str::SmolStr;

pub use crate::losses::{Leg, Loss, Severity};
use crate::plan::{Cause, Front, Place, PortPlan, Reach, ServicePlan, Standing};

/// How long the datapath may fail before clients should go to other nodes. Damage by other programs is repaired within seconds.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// Problem kind: a firewall drops Service traffic.
pub const PACKET_FILTER: &str = kinds::PACKET_FILTER;

/// Problem kind: a Service loses new connections.
pub const LOST_CONNECTIONS: &str = kinds::LOST_CONNECTIONS;

/// Problem kind: the endpoints on an unreachable node are excluded.
pub const UNREACHABLE_NODE: &str = kinds::UNREACHABLE_NODE;
/// Problem kind: all endpoints of a Service are on unreachable nodes.
pub const UNREACHABLE_ENDPOINTS: &str = kinds::UNREACHABLE_ENDPOINTS;

/// Problems of the proxy as a whole. Services are reported one by one, when they change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The initial sync is in progress, and the datapath is not failing.
    pub is_starting: bool,
    /// Whether the initial sync has ended and the datapath has worked at least once since. Stays true after later failures.
    pub passed: bool,
    /// Since when kernel errors have kept this node from serving any Service. `None`: the datapath is not failing.
    pub failing_since: Option<Instant>,
    /// Current problems, such as operations that the kernel refused and that will be retried, or interference by another program.
    pub problems: Vec<Problem>,
    /// For each IP family, a warning about firewall chains that may drop clients, with a rule to add. Too few clients
    /// have tried to be sure.
    pub firewall: Vec<(Family, String)>,
    /// The Services that have lost new connections lately.
    pub losses: Arc<BTreeMap<ObjectKey, Loss>>,
}

/// Problem kind: kube-proxy runs alongside this proxy.
pub const KUBE_PROXY_REASON: &str = kinds::KUBE_PROXY_RUNS;

/// Builds a problem that concerns the whole proxy, not one Service.
pub(crate) fn proxy_problem(kind: &'static str, text: &str) -> Problem {
    Problem::new(
        Subject::part(Part::Proxy),
        problem::Cause::reported(kind, text),
    )
}

/// The field path of a Service's scheduler annotation.
pub fn scheduler_field() -> String {
    format!("metadata.annotations[{OWN_PREFIX}{SCHEDULER}]")
}

impl Snapshot {
    /// The problem message about kube-proxy, if kube-proxy runs on this node.
    pub fn kube_proxy(&self) -> Option<&str> {
        self.problems.iter().find_map(|one| match &one.cause {
            problem::Cause::Reported { problem, text } if problem == KUBE_PROXY_REASON => {
                Some(text.as_str())
            }
            _ => None,
        })
    }

    /// Whether clients may be sent to this node: the initial sync has succeeded, and the datapath has no lasting failure.
    pub fn is_well(&self, now: Instant) -> bool {
        let lasts = |since| now.saturating_duration_since(since) >= FAILURE_GRACE_PERIOD;
        self.passed && !self.failing_since.is_some_and(lasts)
    }
}

/// The status of one Service in this node's proxy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceStatus {
    /// Whether the Service's whole plan is programmed in the kernel.
    pub programmed: bool,
    /// The Service's ports, in order.
    pub ports: Vec<PortStatus>,
    /// The `healthCheckNodePort` of a LoadBalancer Service with `externalTrafficPolicy: Local`.
    pub health_check_node_port: Option<u16>,
    /// The externalIPs that the proxy has made local. Any other externalIP is either one of the node's own IPs or not served.
    pub bound_external_ips: BTreeSet<IpAddr>,
    /// The number of the Service's ready pods on this node.
    pub ready_here: usize,
    /// Why the Service does not get the scheduler that it requests.
    pub scheduler_refused: Option<NoScheduler>,
    /// The nodes to which direct forwarding steers the Service's packets.
    pub direct: Vec<DirectStatus>,
    /// The ready endpoints that are excluded because their nodes are unreachable.
    pub left_out: LeftOut,
    /// The Service's problems, other than having no endpoints.
    pub problems: Vec<Problem>,
}

/// Why a Service does not get its scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoScheduler {
    /// The name is not a known IPVS scheduler.
    Unknown,
    /// The scheduler is missing from this node's kernel.
    Lacking,
}

/// One port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortStatus {
    /// The port's name; empty if unnamed.
    pub name: SmolStr,
    /// The port's protocol.
    pub protocol: Protocol,
    /// The frontends (IP and port) that this Service port requests, each with its traffic policy.
    pub servers: Vec<ServerStatus>,
}

/// One frontend (IP and port) that a Service port requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerStatus {
    /// The frontend's IP and port.
    pub addr: SocketAddr,
    /// The traffic policy that applies to this frontend.
    pub policy: TrafficPolicy,
    /// Why new connections to this frontend are rejected or dropped. `None`: they are served.
    pub refused: Option<Reason>,
    /// For [`Reason::PortClash`]: the Service that holds this IP and port.
    pub holder: Option<String>,
}

impl ServiceStatus {
    /// The status reason and problem, if this node refuses an IP, port or IPVS scheduler that the Service requests.
    pub fn refusal(&self) -> Option<(Reason, &Problem)> {
        let first = self.problems.first()?;
        let servers = self.ports.iter().flat_map(|p| &p.servers);
        let no_endpoint = |r: &Reason| matches!(r, Reason::NoEndpoints | Reason::NoLocalEndpoint);
        let mut refused = servers.filter_map(|s| s.refused);
        let reason = refused.find(|r| !no_endpoint(r));
        let reason = reason.or(self.scheduler_refused.map(|_| Reason::NoScheduler))?;
        let has_it = |p: &&Problem| matches!(p.cause, problem::Cause::Request { reason: r, .. } if r == reason);
        Some((reason, self.problems.iter().find(has_it).unwrap_or(first)))
    }

    /// The IPs of the Service's frontends, including refused ones.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.ports
            .iter()
            .flat_map(|p| p.servers.iter().map(|s| s.addr.ip()))
    }
}

/// The initial status of a Service with this plan: not programmed, and without problems.
pub fn status(plan: &ServicePlan) -> ServiceStatus {
    ServiceStatus {
        programmed: false,
        ports: plan.ports.iter().map(port_status).collect(),
        health_check_node_port: None,
        bound_external_ips: bound_external_ips(plan),
        ready_here: ready_here(plan),
        scheduler_refused: None,
        direct: Vec::new(),
        left_out: left_out(plan),
        problems: Vec::new(),
    }
}

fn left_out(plan: &ServicePlan) -> LeftOut {
    let all = plan.backends.iter().flatten();
    let all = all.filter(|b| b.left_out && b.ready);
    let mut nodes = LeftOut::new();
    for (node, addr) in
        BTreeSet::from_iter(all.filter_map(|b| Some((b.node.as_ref()?, b.addr.ip()))))
    {
        nodes.entry(node.clone()).or_default().push(addr);
    }
    nodes
}

fn bound_external_ips(plan: &ServicePlan) -> BTreeSet<IpAddr> {
    let fronts = plan.ports.iter().flat_map(PortPlan::served);
    let bound = fronts.filter(|(front, how)| front.reach == Reach::External && how.bind);
    bound.map(|(front, _)| front.addr).collect()
}

/// How many ready pods a Service has on this node, in the IP family that has more. Terminating pods do not count, so that load balancers
/// move away before those pods exit.
fn ready_here(plan: &ServicePlan) -> usize {
    let ready = |family| {
        let all = plan.backends.iter().flatten();
        let here = all.filter(|b| b.ready && b.place != Place::Elsewhere);
        let addresses = here.map(|b| b.addr.ip());
        let distinct: BTreeSet<_> = addresses.filter(|a| Family::of(*a) == family).collect();
        distinct.len()
    };
    Family::ALL.into_iter().map(ready).max().unwrap_or(0)
}

fn port_status(port: &PortPlan) -> PortStatus {
    PortStatus {
        name: port.name.clone(),
        protocol: port.protocol,
        servers: port.fronts.iter().map(server_status).collect(),
    }
}

fn server_status(front: &Front) -> ServerStatus {
    let (refused, holder) = match &front.standing {
        Standing::Served(served) => (served.clients.reason(), None),
        Standing::Refused(cause) => {
            let holder = match cause {
                Cause::Clash { holder, .. } => Some(holder.to_string()),
                _ => None,
            };
            (Some(cause.reason()), holder)
        }
    };
    ServerStatus {
        addr: (front.addr, front.port).into(),
        policy: front.policy,
        refused,
        holder,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::view::{IngressAddress, Protocol};

    use super::*;
    use crate::datapath::kernel::memory::Outcome;
    use crate::testing::{
        Harness, balanced, endpoint, ip, service, six, slice, upsert_service, upsert_slice,
    };

    #[test]
    fn a_node_is_well_after_a_good_pass_until_the_kernel_has_failed_for_a_minute() {
        let now = Instant::now();
        for (passed, failing_for, well) in [
            (false, None, false),
            (true, None, true),
            (false, Some(0), false),
            (true, Some(59), true),
            (true, Some(60), false),
        ] {
            let snapshot = Snapshot {
                passed,
                failing_since: Some(now).filter(|_| failing_for.is_some()),
                ..Snapshot::default()
            };
            let later = now + Duration::from_secs(failing_for.unwrap_or(0));
            assert_eq!(snapshot.is_well(later), well, "{passed} {failing_for:?}");
        }
    }

    #[test]
    fn load_balancers_count_each_ready_pod_of_this_node_once_and_no_terminating_one() {
        let mut web = balanced(service("web"), "198.51.100.8");
        web.external_policy = TrafficPolicy::Local;
        let addr = ip("198.51.100.8");
        web.ingress.push(IngressAddress {
            ip: six(addr),
            vip: true,
        });
        for (terminating, ready) in [(&[][..], 2), (&["a1"], 1), (&["a1", "a2"], 0)] {
            let pods = ["a1", "a2", "b1"].map(|host| {
                let mut pod = endpoint(host);
                pod.terminating = terminating.contains(&host);
                pod.ready = !pod.terminating;
                pod
            });
            let too = pods.clone().map(|mut pod| {
                pod.address = six(pod.address);
                pod
            });
            let slices = [pods, too].map(|pods| upsert_slice(slice(&web, pods.to_vec())));
            let mut harness = Harness::on("A");
            harness.change([vec![upsert_service(&web)], slices.to_vec()].concat());
            let status = harness.status(&web.key).unwrap();
            assert_eq!(status.ready_here, ready, "{terminating:?}");
            // Until load balancers have noticed, clients are served.
            let seen = harness.send(ip("client"), (addr, 80).into(), Protocol::Tcp);
            assert!(matches!(seen, Outcome::Delivered(..)), "{seen:?}");
        }
    }
}
