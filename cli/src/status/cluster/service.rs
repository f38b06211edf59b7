//! Collects the facts about one Service from the reports of a cluster. Pure.

use std::collections::BTreeMap;

use ferrolb_api::Family;
use ferrolb_api::crd::l2_status::{self, L2Status};
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::reason::Reason;
use ferrolb_node::authority::Allocation;
use ferrolb_node::internal::status::{
    AddressStatus, Programmed, Refusal, ServiceFacts, ServiceStatus, count, decide,
};
use ferrolb_node::observed::Observed;

use super::bgp;
use super::facts::ClusterReports;

/// Builds a Service's entry in `ferrolb status`. If the Service has no endpoints, `hint` names an object that was probably meant to supply
/// them.
pub(super) fn service(
    allocation: &Allocation,
    refusal: Option<Refusal>,
    slices: &EndpointIndex,
    reports: &ClusterReports,
    observed: &Observed,
    hint: impl FnOnce() -> Option<String>,
) -> ServiceStatus {
    let view = &allocation.service;
    let key = &view.key;
    let warning = reports.warnings.get(&view.uid);
    let about = reports.announcers.get(key).map_or(&[][..], Vec::as_slice);
    // A failed node leaves stale ServiceL2Status objects behind, so check whether its agent's Lease has expired.
    let heard = |status: &L2Status| -> Option<u64> {
        let heartbeat = reports.heartbeat(&status.node)?;
        heartbeat
            .heard_seconds_ago
            .filter(|_| !heartbeat.is_fresh())
    };
    let route = reports
        .routers
        .get(key)
        .and_then(|all| bgp::route(all, reports.heartbeats.as_ref()));
    let mut gone = BTreeMap::new();
    let vips: Vec<AddressStatus> = view
        .vips()
        .map(|ip| {
            let mine = l2_status::name(&view.uid, Family::of(ip));
            let ours = Family::ALL.map(|f| l2_status::name(&view.uid, f));
            // Fall back to MetalLB's ServiceL2Status objects, whose names do not contain the IP family.
            let announcer = about
                .iter()
                .find(|(name, _)| *name == mine)
                .or_else(|| about.iter().find(|(name, _)| !ours.contains(name)));
            let mut status = announcer.map(|(_, status)| status);
            if let Some((last, ago)) = status.and_then(|status| Some((status, heard(status)?))) {
                gone.insert(ip, (last.node.clone(), ago));
                status = None;
            }
            let interfaces = status.into_iter().flat_map(|s| &s.interfaces);
            AddressStatus {
                barred: None,
                bgp: route.clone(),
                ip,
                node: status.map(|s| s.node.as_str().into()),
                interfaces: interfaces.map(|i| i.name.clone()).collect(),
                reason: match status {
                    Some(_) => Reason::Announced,
                    None if observed.is_lent(ip)
                        && warning.is_none_or(|w| w.reason != Reason::HostListens) =>
                    {
                        Reason::Programmed
                    }
                    None if route.as_ref().is_some_and(|route| route.is_announced()) => {
                        Reason::Announced
                    }
                    None if route.is_some() => Reason::PeerDown,
                    None => warning.map_or(Reason::NoOwner, |w| w.reason),
                },
            }
        })
        .collect();
    let orphan = |orphan: &AddressStatus| match (gone.get(&orphan.ip), warning) {
        (Some((node, ago)), _) => (
            Reason::NoOwner,
            format!(
                "{node} announced {} last, but its agent was last seen {ago} s ago, and no other node reports announcing the VIP: check \
                 the nodes",
                orphan.ip
            ),
        ),
        (None, _) if route.is_some() => (
            Reason::PeerDown,
            format!(
                "no node has a BGP session that carries {}: the listed problems show why",
                orphan.ip
            ),
        ),
        (None, Some(warning)) => (warning.reason, warning.message.clone()),
        (None, None) => (
            orphan.reason,
            format!(
                "no node reports that it announces {}: `ferrolb status` on a node shows why",
                orphan.ip
            ),
        ),
    };
    let programmed =
        Programmed::Unasked("`ferrolb status` on a node shows whether the Service is programmed");
    let facts = ServiceFacts {
        allocation,
        vips,
        programmed,
        endpoints: count(slices, key, view, None),
        slices: Some(slices),
        refusal,
    };
    decide(facts, orphan, hint)
}
