//! The reasons for refusing a frontend, and their conversion to a status reason and to a problem that names the object, the field, the
//! consequence and the fix.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::ownership::Owner;
use ferrolb_api::problem::{self, Problem, Subject, kinds};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Protocol, Service};

use super::fronts::MAX_FRONTS_PER_SERVICE;
use super::{Front, PortPlan, Reach, ServicePlan, Standing};

/// The maximum number of refused frontends shown for one Service. One further problem counts the omitted refusals.
const MAX_PROBLEMS_SHOWN: usize = 8;

/// Why this node refuses to serve a frontend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// Another Service owns the same IP, port and protocol.
    Clash {
        /// The Service that owns the frontend.
        holder: ObjectKey,
        /// The address type for which `holder` uses the frontend.
        reach: Reach,
    },
    /// The IP belongs to another owner, such as a pod, a gateway or a LAN host.
    Owned(Owner),
    /// The host itself listens on this port.
    Listener,
    /// The port is in this ephemeral port range, which the host uses for its outgoing connections.
    Sources(RangeInclusive<u16>),
    /// The addresses, neighbours and sockets of this node could not be read yet.
    Unchecked,
    /// External IPs are disabled (`--external-ips=off`).
    Off,
    /// The external IP is outside all address pools, which `--external-ips=pools` forbids.
    OutsidePools,
    /// The Service wants more addresses and ports than a node serves for one Service.
    TooMany,
    /// This node cannot serve IPv6, for this reason.
    NoIpv6(Arc<str>),
}

/// A refused frontend, with the context needed to report it.
struct Refusal<'a> {
    service: &'a Service,
    port: &'a PortPlan,
    front: &'a Front,
    cause: &'a Cause,
}

impl Cause {
    /// The machine-readable reason that the status shows for this refusal.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Clash { .. } => Reason::PortClash,
            Self::Owned(_) => Reason::AddressOwned,
            Self::Listener | Self::Sources(_) => Reason::HostListens,
            Self::Unchecked => Reason::AddressUnchecked,
            Self::Off => Reason::ExternalIpsOff,
            Self::OutsidePools => Reason::OutsidePools,
            Self::TooMany => Reason::OverLimit,
            // Earlier versions cannot read a status with a reason that they do not know.
            Self::NoIpv6(_) => Reason::NotProgrammed,
        }
    }

    /// Describes the refusal, its consequence and the fix.
    fn message(&self, addr: IpAddr, port: u16, protocol: Protocol, reach: Reach) -> String {
        match self {
            Self::Clash {
                holder,
                reach: theirs,
            } => {
                let why = if theirs.rank() < reach.rank() {
                    format!("as its {theirs}, which takes precedence over this Service's {reach}")
                } else {
                    "which was created first".to_owned()
                };
                format!(
                    "port {port}/{protocol} of {addr} belongs to Service {holder}, {why}. Connections there go to {holder}. Use another \
                     IP or port"
                )
            }
            Self::Owned(owner) => {
                let what = match owner {
                    Owner::Host(_) => {
                        "Remove the IP from spec.externalIPs; you can add it again once that host is gone"
                    }
                    _ => "Choose an unused IP",
                };
                format!(
                    "{addr} belongs to {owner}. The IP is not served, so that its owner stays reachable. {what}"
                )
            }
            Self::Listener => format!(
                "this node itself listens on port {port}/{protocol} of its address {addr}. Connections there go to the node. Use another \
                 port, or stop the listening process"
            ),
            Self::Sources(ports) => format!(
                "this node uses the ports {} to {} of its address {addr} for outgoing connections (net.ipv4.ip_local_port_range). Port \
                 {port}/{protocol} is not served on that IP, because the Service would capture the replies. Use a port outside that range",
                ports.start(),
                ports.end()
            ),
            Self::Unchecked => format!(
                "this node could not yet find out whether {addr} belongs to another host. The IP is not served until then. If this \
                 persists, check the agent's log"
            ),
            Self::Off => format!(
                "external IPs are disabled on this node (--external-ips=off). {addr} is not served. Use a Service of type LoadBalancer"
            ),
            Self::OutsidePools => format!(
                "no address pool contains {addr}, and this node serves external IPs from pools only (--external-ips=pools). The IP is not \
                 served. Use an IP from a pool, or a Service of type LoadBalancer"
            ),
            Self::TooMany => format!(
                "the Service has more than {MAX_FRONTS_PER_SERVICE} combinations of IP and port. Those from {addr}, port \
                 {port}/{protocol} onwards are not served. Split the Service"
            ),
            Self::NoIpv6(why) => format!(
                "this node serves no IPv6 address: {why}, or remove IPv6 from the Service. IPv4 is not affected"
            ),
        }
    }
}

impl Refusal<'_> {
    /// The path of the Service field that requests the refused frontend.
    fn field(&self) -> String {
        let position = |found: Option<usize>| found.unwrap_or_default();
        let ports = &self.service.ports;
        let port = position(ports.iter().position(|p| {
            p.name == self.port.name && p.port == self.port.port && p.protocol == self.port.protocol
        }));
        match (self.front.reach, self.cause) {
            (reach, Cause::NoIpv6(_)) if reach != Reach::External => "spec.ipFamilies".to_owned(),
            (Reach::NodePort, _) => format!("spec.ports[{port}].nodePort"),
            (Reach::External, Cause::Clash { .. }) => format!("spec.ports[{port}].port"),
            (Reach::External, _) => {
                let addresses = &self.service.external_ips;
                let index = position(addresses.iter().position(|a| *a == self.front.addr));
                format!("spec.externalIPs[{index}]")
            }
            _ => format!("spec.ports[{port}].port"),
        }
    }

    fn problem(&self) -> Problem {
        let Front {
            addr, port, reach, ..
        } = *self.front;
        let text = self.cause.message(addr, port, self.port.protocol, reach);
        let reason = self.cause.reason();
        let subject = Subject::object_of(Kind::Service, self.service.key.clone());
        Problem::new(subject, problem::Cause::Request { reason, text }).field(self.field())
    }
}

fn about(service: &Service, text: String) -> Problem {
    let subject = Subject::object_of(Kind::Service, service.key.clone());
    Problem::new(subject, problem::Cause::reported(kinds::TOO_MANY, text))
}

/// Reports a Service's refused frontends and exceeded limits. A problem that affects a whole IP is reported once, not for each port.
pub fn problems(service: &Service, plan: &ServicePlan) -> Vec<Problem> {
    let mut found: BTreeMap<(String, String), Problem> = BTreeMap::new();
    for port in &plan.ports {
        for front in &port.fronts {
            if let Standing::Refused(cause) = &front.standing {
                let refusal = Refusal {
                    service,
                    port,
                    front,
                    cause,
                };
                let problem = refusal.problem();
                found
                    .entry((problem.field.clone(), problem.message()))
                    .or_insert(problem);
            }
        }
    }
    let all = found.len();
    let mut problems: Vec<Problem> = found.into_values().take(MAX_PROBLEMS_SHOWN).collect();
    if all > MAX_PROBLEMS_SHOWN {
        let more = all - MAX_PROBLEMS_SHOWN;
        let text = format!("{more} more of the Service's IPs and ports are refused");
        problems.push(about(service, text));
    }
    if let Some(limit) = plan.limited_to {
        let text = format!(
            "the Service exceeds the limit on endpoints times IPs times ports. Each of its ports uses {limit} endpoints on this node. \
             Split the Service"
        );
        problems.push(about(service, text).field("spec.ports"));
    }
    problems
}
