//! The addresses assigned to a Service, and how they appear on the Service. Standalone mode takes the role of the API server
//! (ClusterIPs, node ports) and of the controller (`status.loadBalancer`).

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::view::service::Balancer;
use ferrolb_api::view::{IngressAddress, Protocol, Service, ServicePort, ServiceType};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The ClusterIPs, VIPs and node ports assigned to one Service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Assignment {
    /// ClusterIPs, at most one per family. Includes those that the Service names itself, once they are granted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cluster_ips: Vec<IpAddr>,
    /// Load-balancer addresses, at most one per family.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// The pool that the Service's load-balancer IPs come from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<SmolStr>,
    /// A hash of the Service's sharing key and ports when its VIPs were assigned ([`crate::pool::sharing::Terms::fingerprint`]); 0 without
    /// VIPs. If two Services clash on a shared VIP, the one whose hash has changed must move.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub terms: u64,
    /// The Service's sequence number; the lowest wins an external IP or node port conflict. See [`Service::arrival`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival: Option<NonZeroU32>,
    /// The node ports that were allocated or refused, and so differ from the Service's manifest. They are serialised separately.
    #[serde(skip)]
    pub node_ports: Vec<NodePort>,
}

/// The node port assigned to one Service port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePort {
    /// The Service port's name. The node port is kept if only the name changes, or only the port and protocol.
    pub name: SmolStr,
    /// The Service port number (`spec.ports[].port`).
    pub port: u16,
    /// The Service port's protocol.
    pub protocol: Protocol,
    /// The allocated node port. `None` if the Service requests one that was allocated to another Service.
    pub number: Option<u16>,
}

impl NodePort {
    /// Whether this node port belongs to the Service port `port`, by port number and protocol.
    pub fn is_of(&self, port: &ServicePort) -> bool {
        (self.port, self.protocol) == (port.port, port.protocol)
    }
}

impl Assignment {
    /// The name of the pool that this assignment's VIPs came from. Prefers `had`, the ranges and pool names from before the controller
    /// started, over the Service's pool annotation, which a tenant can forge.
    pub(crate) fn origin(&self, had: &[(AddressRange, String)]) -> Option<SmolStr> {
        let has = |range: &AddressRange| self.addresses.iter().any(|ip| range.contains(*ip));
        let known = had
            .iter()
            .find(|(range, pool)| !pool.is_empty() && has(range));
        known
            .map(|(_, pool)| pool.into())
            .or_else(|| self.pool.clone())
    }
}

#[allow(clippy::trivially_copy_pass_by_ref)] // The signature is serde's.
fn is_zero(n: &u64) -> bool {
    *n == 0
}

/// Assignments by Service, in a persistent map: clones are cheap, and share all unchanged parts.
pub type Assignments = OrdMap<ObjectKey, Arc<Assignment>>;

/// The Services whose assignment differs between `old` and `new`, sorted. Subtrees that both maps share are skipped.
pub fn moved(old: &Assignments, new: &Assignments) -> Vec<ObjectKey> {
    let differences = old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { new: (key, _), .. } => key,
    });
    differences.cloned().collect()
}

/// The Service as a cluster's API would show it with this assignment.
///
/// With an assignment, its ClusterIPs replace those of the Service: a ClusterIP that the Service names but that was refused
/// (another Service has it) is not shown. Without an assignment, the ClusterIPs that the Service names remain.
/// `status.loadBalancer` in a file is an old copy of what some controller wrote, so it is replaced, except on a Service whose
/// class is not `class`, which belongs to another load balancer.
pub fn overlay(service: &Service, assignment: Option<&Assignment>, class: Option<&str>) -> Service {
    let mut view = service.clone();
    if service.headless || service.service_type == ServiceType::ExternalName {
        return view;
    }
    if let Some(a) = assignment {
        view.cluster_ips = a.cluster_ips.clone();
        view.arrival = a.arrival;
        for (i, port) in service.ports.iter().enumerate() {
            // Ignore a stored node port if the Service's `nodePort` or type was edited so that it no longer applies.
            let applies = |entry: &&NodePort| match port.node_port {
                Some(_) => entry.number.is_none(),
                None => service.service_type == ServiceType::NodePort,
            };
            let entry = a.node_ports.iter().find(|entry| entry.is_of(port));
            if let Some(entry) = entry.filter(applies)
                && let Some(shown) = view.ports.get_mut(i)
            {
                shown.node_port = entry.number;
            }
        }
    }
    let addresses = assignment.map_or(&[][..], |a| &a.addresses);
    if service.balancer(class) != Balancer::Other || !addresses.is_empty() {
        let addresses = if service.is_load_balancer() {
            addresses
        } else {
            &[]
        };
        let shown = addresses.iter();
        let shown = shown.map(|ip| IngressAddress { ip: *ip, vip: true });
        view.ingress = shown.collect();
        view.allocated_from = assignment.and_then(|a| a.pool.clone());
    }
    view
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::testing::{ip, key, service};

    fn given() -> Assignment {
        Assignment {
            cluster_ips: vec![ip("10.96.0.2")],
            addresses: vec![ip("172.17.255.1")],
            pool: Some("default".into()),
            terms: 7,
            ..Assignment::default()
        }
    }

    #[test]
    fn the_view_shows_what_was_assigned() {
        let view = overlay(&service("default/web").build(), Some(&given()), None);
        assert_eq!(view.cluster_ips, [ip("10.96.0.2")]);
        assert_eq!(view.vips().collect::<Vec<_>>(), [ip("172.17.255.1")]);
    }

    #[test]
    fn a_status_that_nobody_agreed_on_is_not_shown() {
        let mut stale = service("default/web").build();
        stale.ingress = vec![IngressAddress {
            ip: ip("172.17.255.9"),
            vip: true,
        }];
        assert!(overlay(&stale, None, None).ingress.is_empty());
        let theirs = overlay(&stale, None, Some("other"));
        assert_eq!(theirs.ingress.len(), 1, "it has no class, we have one");
        stale.load_balancer_class = Some("other".into());
        assert_eq!(overlay(&stale, None, None).ingress.len(), 1);
        assert!(overlay(&stale, None, Some("other")).ingress.is_empty());
    }

    #[test]
    fn a_headless_service_and_a_plain_one_get_no_ingress() {
        let headless = service("default/web").headless().build();
        assert_eq!(overlay(&headless, Some(&given()), None), headless);
        let plain = overlay(
            &service("default/web").cluster_only().build(),
            Some(&given()),
            None,
        );
        assert!(plain.ingress.is_empty());
        assert_eq!(plain.cluster_ips, [ip("10.96.0.2")]);
    }

    #[test]
    fn a_named_cluster_ip_stands_until_it_is_refused() {
        let named = service("default/web").cluster_ip("10.96.0.9").build();
        assert_eq!(overlay(&named, None, None).cluster_ips, [ip("10.96.0.9")]);
        assert!(
            overlay(&named, Some(&Assignment::default()), None)
                .cluster_ips
                .is_empty()
        );
    }

    #[test]
    fn an_assignment_reads_back_as_written() {
        let text = serde_json::to_string(&given()).unwrap();
        assert_eq!(serde_json::from_str::<Assignment>(&text).unwrap(), given());
        assert_eq!(serde_json::to_string(&Assignment::default()).unwrap(), "{}");
    }

    #[test]
    fn what_moved_is_what_is_in_one_table_only_or_differs() {
        let table = |rows: &[(&str, u64)]| -> Assignments {
            let row = |(name, terms): &(&str, u64)| {
                let given = Assignment {
                    terms: *terms,
                    ..given()
                };
                (key(name), Arc::new(given))
            };
            rows.iter().map(row).collect()
        };
        let old = table(&[("a/1", 1), ("a/2", 1), ("a/3", 1), ("a/5", 1)]);
        let new = table(&[("a/0", 1), ("a/2", 1), ("a/3", 2), ("a/4", 1), ("a/6", 1)]);
        let expected = ["a/0", "a/1", "a/3", "a/4", "a/5", "a/6"].map(key);
        assert_eq!(moved(&old, &new), expected);
        assert_eq!(moved(&new, &old), expected);
        assert_eq!(moved(&new, &new.clone()), []);
    }
}
