//! Explains which node answers ARP for an IP in `spec.externalIPs`, or why none does and how to fix that. Pure.

use std::net::IpAddr;

use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::service::MAX_ANNOUNCED_EXTERNAL_IPS;
use ferrolb_speaker::snapshot::Address;

use super::model::ExternalIpStatus;
use super::unannounced::{self, Unannounced};

const USE_A_LOAD_BALANCER: &str =
    "Unless the IP is routed to a node, use a Service of type LoadBalancer instead";

/// How this node's proxy handles an externalIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proxying {
    /// The proxy has bound the IP locally, and serves it.
    Bound,
    /// The IP belongs to a node, and only that node serves it.
    OnANode,
    /// The IP is refused or not programmed yet. The Service's state has the details.
    Unserved,
    /// Another proxy serves the traffic.
    OtherProxy,
}

/// The inputs for the status of one externalIP.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExternalIp<'a> {
    pub(super) ip: IpAddr,
    /// The name of this node.
    pub(super) me: &'a str,
    pub(super) proxying: Proxying,
    /// Whether the KubeProxyConfiguration allows announcing externalIPs.
    pub(super) is_configured: bool,
    /// The speaker's status of the IP, if the IP takes part in the announcer election.
    pub(super) speaker: Option<&'a Address>,
}

pub(super) fn status(about: ExternalIp<'_>) -> ExternalIpStatus {
    let ExternalIp { ip, speaker, .. } = about;
    let node = speaker.and_then(|address| address.owner.clone());
    let (answered, message) = match (&node, speaker.and_then(Address::owned), about.proxying) {
        (Some(node), ..) => (true, format!("{ip} is announced by {node}")),
        (_, Some(Owner::Node(node)), _) => (true, format!("{ip} is on node {node}")),
        (_, _, Proxying::Unserved) => (false, format!("{ip} is not served")),
        (_, Some(owner), _) => (
            false,
            format!(
                "{ip} is in use by {owner}. If that host is a node that ran kube-proxy, start ferrolb there. Otherwise choose an unused IP"
            ),
        ),
        (_, _, Proxying::OnANode) => (true, format!("{ip} is on a node")),
        _ => (false, unannounced_message(about)),
    };
    ExternalIpStatus {
        ip,
        node,
        interfaces: speaker.map(|a| a.interfaces.clone()).unwrap_or_default(),
        answered: Some(answered),
        message,
    }
}

fn unannounced_message(about: ExternalIp<'_>) -> String {
    let ExternalIp { ip, me, .. } = about;
    let why = match about.speaker {
        _ if about.proxying == Proxying::OtherProxy => {
            "ferrolb does not announce externalIPs alongside another proxy. Unless the IP is assigned or routed to a node, use a Service \
             of type LoadBalancer instead"
                .to_owned()
        }
        _ if ip.is_ipv6() => format!("it is an IPv6 address. {USE_A_LOAD_BALANCER}"),
        _ if !about.is_configured => format!(
            "the KubeProxyConfiguration has ipvs.strictARP: true or a mode other than ipvs. {USE_A_LOAD_BALANCER}"
        ),
        None => format!(
            "only the first {MAX_ANNOUNCED_EXTERNAL_IPS} externalIPs of a Service are announced. Split the Service"
        ),
        Some(address) if address.reason == Reason::NoAdvertisement => format!(
            "it is on no subnet of node {me}, or in a pool that is not advertised or restricts allocation. Unless the IP is routed to a \
             node, add it to an unrestricted pool that an L2Advertisement selects"
        ),
        Some(address) => {
            return unannounced::sentence(&Unannounced {
                ip,
                pool: None,
                node: me,
                reason: address.reason,
                owned: None,
                advertised: address.advertised(),
                unreadable: &[],
            });
        }
    };
    format!("no node announces {ip}, because {why}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use ferrolb_speaker::snapshot::Unusual;

    use super::*;

    #[test]
    fn an_address_that_nobody_answers_for_has_its_cause_and_one_on_a_node_is_well() {
        use Proxying::{Bound, OnANode, OtherProxy, Unserved};
        let ip = "192.0.2.50".parse().unwrap();
        let speaker = |reason, owner: Option<&str>, owned| Address {
            address: ip,
            owner: owner.map(Into::into),
            interfaces: Default::default(),
            reason,
            barred: None,
            unusual: Some(Box::new(Unusual {
                owned,
                ..Unusual::default()
            })),
        };
        let announced = speaker(Reason::Announced, Some("b"), None);
        let routed = speaker(Reason::NoAdvertisement, None, None);
        let excluded = speaker(Reason::NodeExcluded, None, None);
        let on_b = speaker(Reason::AddressOwned, None, Some(Owner::Node("b".into())));
        for (proxying, speaker, answered, says) in [
            (Bound, Some(&announced), true, "announced by b"),
            (Bound, Some(&routed), false, "no subnet of node a"),
            (Bound, Some(&excluded), false, "--ignore-exclude-lb"),
            (Bound, Some(&on_b), true, "is on node b"),
            (Bound, None, false, "ipvs.strictARP: true"),
            (OnANode, Some(&routed), true, "is on a node"),
            (OnANode, None, true, "is on a node"),
            (Unserved, Some(&routed), false, "is not served"),
            (OtherProxy, None, false, "alongside another proxy"),
        ] {
            let status = status(ExternalIp {
                ip,
                me: "a",
                proxying,
                is_configured: speaker.is_some(),
                speaker,
            });
            assert_eq!(status.answered, Some(answered), "{status:?}");
            assert!(status.message.contains(says), "{status:?}");
        }
    }
}
