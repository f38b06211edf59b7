//! Why connections are lost: a cause that this node knows, or else the places to check. Pure.

use std::cell::OnceCell;
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::Family;
use ferrolb_api::problem::{Cause, Problem, kinds, shown};
use ferrolb_api::view::Protocol;
use ipnet::IpNet;

use super::Leg;
use super::finding::{Finding, endpoints};
use crate::datapath::kernel::Observed;
use crate::linux::StrictChain;
use crate::plan::ranges::merged;
use crate::plan::{FrontKey, Reach, bridges};
use crate::planner::Planner;
use crate::state::State;

/// The CIDRs that cover one IP family's Service IPs, and the CIDRs that cover its endpoint IPs.
type Destinations = (Vec<IpNet>, Vec<IpNet>);

/// The facts about this node that can explain lost connections.
pub(crate) struct Evidence<'a> {
    planner: &'a Planner,
    held: &'a Observed,
    /// The firewall chains with the policy DROP.
    chains: &'a [StrictChain],
    /// A problem on this node that may be harmless, but is a possible cause of any Service's lost connections.
    hazard: Option<Problem>,
    /// The cached Service and endpoint CIDRs, for IPv4 and IPv6. Computing them visits every endpoint.
    destinations: [OnceCell<Destinations>; 2],
}

impl<'a> Evidence<'a> {
    pub(crate) fn new(
        planner: &'a Planner,
        held: &'a Observed,
        chains: &'a [StrictChain],
        hazard: Option<Problem>,
    ) -> Self {
        Self {
            planner,
            held,
            chains,
            hazard,
            destinations: Default::default(),
        }
    }

    pub(super) fn planner(&self) -> &'a Planner {
        self.planner
    }

    pub(super) fn chains(&self) -> &'a [StrictChain] {
        self.chains
    }

    pub(super) fn destinations(&self, family: Family) -> &Destinations {
        let cached = &self.destinations[usize::from(family == Family::V6)];
        cached.get_or_init(|| destinations(family, self.held, self.planner.state()))
    }

    /// Describes the known fault that explains the lost connections in `finding`, with its fix. `None` if no fault is known.
    pub(super) fn cause(&self, finding: &Finding) -> Option<String> {
        let mut ips = finding.endpoints.iter().map(SocketAddr::ip);
        if finding.leg != Leg::Back
            && let Some(ip) = ips.find(|ip| self.held.addresses.contains(ip))
        {
            return Some(format!(
                "{ip} is a Service IP, which cannot be an endpoint: list that Service's pods instead"
            ));
        }
        if let (Leg::Beyond, Some(node)) = (finding.leg, &finding.node)
            && self.planner.state().is_unreachable(node)
        {
            return Some(format!(
                "Node {} or its pod network is unreachable: check that the node and its CNI plugin are running",
                shown(node)
            ));
        }
        let mut servers = finding.servers.iter();
        let bridge = servers.find_map(|server| self.bridge_fault(finding, server))?;
        Some(format!("The likely cause: {}", bridge.message()))
    }

    /// The br_netfilter setting that breaks the path from `server` to the endpoints of `finding`.
    fn bridge_fault(&self, finding: &Finding, server: &FrontKey) -> Option<Problem> {
        let (key, reach) = self.planner.holder(server)?;
        let (state, plan) = (self.planner.state(), self.planner.plan(key)?);
        let has_local_endpoint = endpoints(&plan, *server).iter().any(|(endpoint, node)| {
            finding.endpoints.contains(endpoint) && node.as_deref() == Some(state.own_name())
        });
        match (reach == Reach::ClusterIp, has_local_endpoint) {
            (true, true) if finding.leg == Leg::Beyond => {
                let mut warnings = self.planner.warnings().iter();
                warnings.find(|w| matches!(&w.cause, Cause::Reported { problem, .. } if problem == kinds::UNFILTERED_BRIDGE)).cloned()
            }
            (false, false) if plan.forwards_to_other_nodes() => {
                let mut filtered = state.bridges().values().flat_map(|b| &b.filtered);
                bridges::filtered_lan(state)
                    .filter(|_| filtered.any(|f| *f == Family::of(server.0)))
            }
            _ => None,
        }
    }

    /// Troubleshooting advice for when the cause of the lost connections in `finding` is unknown.
    pub(super) fn checklist(&self, finding: &Finding) -> String {
        let is_udp = finding.servers.iter().any(|s| s.2 == Protocol::Udp);
        let places = match finding.leg {
            Leg::Node => {
                "Look for a firewall or a NetworkPolicy on this node, and for a missing route to the endpoint"
            }
            Leg::Beyond if is_udp => {
                "This is expected if the Service only receives, or ignores unknown clients. Otherwise check that the endpoint listens on \
                 that port, and look for a firewall or a NetworkPolicy on its node"
            }
            Leg::Beyond => {
                "Check that the endpoint listens on that port, and look for a firewall or a NetworkPolicy on its node, and for a return \
                 route that bypasses this node"
            }
            Leg::Back => {
                "Look for a firewall on this node, and check the node's route to the client. A port scan or spoofed source IPs look the same"
            }
        };
        match &self.hazard {
            Some(hazard) => format!("Rule this out first: {}. {places}", hazard.message()),
            None => places.to_owned(),
        }
    }
}

fn destinations(family: Family, held: &Observed, state: &State) -> Destinations {
    let services = state.ownership().service_ranges().into_iter();
    let services = services.chain(state.pool_ranges());
    let pods = state.nodes().flat_map(|node| &node.pod_cidrs);
    let pods = pods.chain(&state.proxy().cluster_cidrs).copied();
    let reals = held.servers.values();
    let reals = reals.flat_map(|(_, reals)| reals.keys().map(|real| real.ip()));
    // An accept rule for a CIDR that contains a node IP would expose the node itself, or its neighbours.
    let excludes_node = |net: &IpNet| !state.own_addresses().any(|own| net.contains(&own));
    let addresses = held.addresses.iter().copied();
    (
        covered(addresses, services.filter(excludes_node), family),
        covered(reals, pods.filter(excludes_node), family),
    )
}

/// The merged `ranges`, followed by CIDRs for the `addresses` that are outside all ranges.
fn covered(
    addresses: impl Iterator<Item = IpAddr>,
    ranges: impl Iterator<Item = IpNet>,
    family: Family,
) -> Vec<IpNet> {
    let ranges = merged(ranges, family);
    let rest = addresses.filter(|addr| !ranges.iter().any(|net| net.contains(addr)));
    let rest = merged(rest.map(IpNet::from), family);
    [ranges, rest].concat()
}
