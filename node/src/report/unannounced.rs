//! Explains why no node announces a VIP, in one sentence that names the object, the field and the fix.

use std::net::IpAddr;

use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use ferrolb_speaker::snapshot::Advertised;

/// The facts needed to explain an unannounced VIP.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unannounced<'a> {
    pub(crate) ip: IpAddr,
    /// The VIP's pool, if known.
    pub(crate) pool: Option<&'a str>,
    /// The name of the reporting node.
    pub(crate) node: &'a str,
    /// Why this node does not announce the VIP.
    pub(crate) reason: Reason,
    /// The conflicting owner of the IP, if the reason is `AddressOwned`.
    pub(crate) owned: Option<&'a Owner>,
    /// The advertisements that select the VIP's pool. Set if the VIP is unannounced because they exclude this node or the VIP's Services.
    pub(crate) advertised: Option<&'a Advertised>,
    /// L2Advertisements that exist but cannot be read.
    pub(crate) unreadable: &'a [String],
}

/// The status message for an unannounced VIP, with the cause and the fix.
pub(crate) fn sentence(about: &Unannounced<'_>) -> String {
    let Unannounced { ip, node, .. } = about;
    if about.reason == Reason::MemberUnheard {
        return format!("node {node} does not announce {ip}, because {}", why(about));
    }
    format!("no node announces {ip}. Node {node}: {}", why(about))
}

pub(super) fn why(about: &Unannounced<'_>) -> String {
    let Unannounced {
        ip, node, reason, ..
    } = about;
    let pool = match about.pool {
        Some(pool) => format!("pool {pool:?}"),
        None => "its pool".to_owned(),
    };
    match reason {
        Reason::AddressOwned => format!(
            "{ip} belongs to {}. Remove the IP from {pool}{}",
            about.owned.map_or_else(|| "another host".to_owned(), ToString::to_string),
            match about.owned {
                Some(Owner::Host(_)) => ", or change that host's IP. If the host is a router that answers for every IP (proxy ARP), start \
                                         the agents with --no-probes",
                _ => "",
            }
        ),
        Reason::AddressUnchecked => {
            "the agent is probing the LAN for an IP conflict, which takes 150 ms unless probes are queued".to_owned()
        }
        Reason::NoAdvertisement if !about.unreadable.is_empty() => format!(
            "no valid L2Advertisement selects {pool}. Fix {}, which cannot be read: the problem list shows the invalid field",
            about.unreadable.join(", ")
        ),
        Reason::NoAdvertisement if about.advertised.is_some_and(|a| !a.by.is_empty()) => format!(
            "spec.serviceSelectors of {} does not match the labels of the Service. Give the Service a label that it selects, or add an \
             L2Advertisement for it",
            advertisements(about)
        ),
        Reason::NoAdvertisement => format!(
            "no L2Advertisement selects {pool}, and no BGPAdvertisement. Add one, or select the pool in spec.ipAddressPools or spec.ipAddressPoolSelectors of an existing one"
        ),
        Reason::NodeNotSelected => format!(
            "spec.nodeSelectors of {} selects other nodes for {pool}. Check that those nodes run ferrolb, or select this one",
            advertisements(about)
        ),
        Reason::NodeExcluded => format!(
            "the Node has the label node.kubernetes.io/exclude-from-external-load-balancers, which kubeadm gives control-plane \
             nodes. Start the nodes with --ignore-exclude-lb (Helm: ignoreExcludeLB=true), or remove it with \
             `kubectl label node {node} node.kubernetes.io/exclude-from-external-load-balancers-`"
        ),
        Reason::NetworkUnavailable => {
            "the Node has the condition NetworkUnavailable. Check the node's CNI plugin".to_owned()
        }
        Reason::NodeLeaving => {
            format!("the Node is being deleted, has the taint node.kubernetes.io/out-of-service, or does not exist. If the node is healthy \
             again, remove the taint with `kubectl taint node {node} node.kubernetes.io/out-of-service-`")
        }
        Reason::NoLocalEndpoint => {
            "spec.externalTrafficPolicy of the Service is Local and no ready endpoint runs here. If one runs on another node, see the \
             status there. Otherwise check the pods of the Service".to_owned()
        }
        Reason::NotProgrammed => {
            "the VIP is not programmed yet. If this persists, check the node's problems".to_owned()
        }
        Reason::NoInterface => match about.advertised.map(|a| &a.on) {
            Some(on) if !on.is_empty() => format!(
                "spec.interfaces of {} names {}, but none of these interfaces of this node is up and on the LAN of {ip}. List an interface \
                 on that LAN, or check the interfaces' IPs and switch ports",
                advertisements(about),
                on.join(", ")
            ),
            _ => format!(
                "no interface that is up has an address in the subnet of {ip} or reaches a member in that subnet, or the interface is \
                 disconnected from its LAN. Check the interfaces' carrier and IPs, and the range of {pool}"
            ),
        },
        Reason::MemberUnheard => {
            "another member announces the VIP, but is unreachable. Open the members' UDP port between the nodes, and use the same key on all nodes"
                .to_owned()
        }
        Reason::NotSettled => {
            "the other members have not responded yet. If this persists, check that the members' UDP port is open between the nodes".to_owned()
        }
        Reason::NoOwner => {
            "the node is eligible, and is waiting for the leader to choose the VIP's owner".to_owned()
        }
        other => format!("{other}"),
    }
}

/// Names the L2Advertisements that cover the VIP, for a message.
fn advertisements(about: &Unannounced<'_>) -> String {
    match about.advertised.map(|a| a.by.as_slice()) {
        None | Some([]) => "the L2Advertisements".to_owned(),
        Some([one]) => format!("L2Advertisement {one}"),
        Some(all) => format!("L2Advertisements {}", all.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_that_the_speaker_gives_has_a_sentence_with_something_to_do() {
        for reason in [
            Reason::AddressOwned,
            Reason::AddressUnchecked,
            Reason::NoAdvertisement,
            Reason::NodeNotSelected,
            Reason::NodeExcluded,
            Reason::NetworkUnavailable,
            Reason::NodeLeaving,
            Reason::NoLocalEndpoint,
            Reason::NotProgrammed,
            Reason::NoInterface,
            Reason::MemberUnheard,
            Reason::NotSettled,
            Reason::NoOwner,
        ] {
            let about = Unannounced {
                ip: IpAddr::from([192, 0, 2, 7]),
                pool: Some("lan"),
                node: "a",
                reason,
                owned: Some(&Owner::Gateway),
                advertised: None,
                unreadable: &[],
            };
            let sentence = sentence(&about);
            let begins = match reason {
                Reason::MemberUnheard => "node a does not announce 192.0.2.7, because ",
                _ => "no node announces 192.0.2.7. Node a: ",
            };
            assert!(sentence.starts_with(begins), "{sentence}");
            let why = why(&about);
            assert_ne!(why, reason.to_string());
            assert!(why.split(' ').count() > 8, "{why}");
        }
    }

    #[test]
    fn what_does_not_fit_this_node_is_named() {
        let advertised = Advertised {
            by: vec!["metallb-system/lan".into()],
            on: vec!["eth7".into(), "eth8".into()],
        };
        let why = |reason, advertised| {
            let about = Unannounced {
                ip: IpAddr::from([192, 0, 2, 7]),
                pool: Some("lan"),
                node: "a",
                reason,
                owned: None,
                advertised: Some(advertised),
                unreadable: &[],
            };
            why(&about)
        };
        assert!(
            why(Reason::NodeNotSelected, &advertised)
                .starts_with("spec.nodeSelectors of L2Advertisement metallb-system/lan selects other nodes for pool \"lan\"")
        );
        assert!(
            why(Reason::NoInterface, &advertised)
                .starts_with("spec.interfaces of L2Advertisement metallb-system/lan names eth7, eth8, but none of these interfaces")
        );
        assert!(
            why(Reason::NoAdvertisement, &advertised)
                .starts_with("spec.serviceSelectors of L2Advertisement metallb-system/lan does not match the labels of the Service")
        );
        let everywhere = Advertised {
            on: vec![],
            by: advertised.by.clone(),
        };
        assert!(why(Reason::NoInterface, &everywhere).ends_with("and the range of pool \"lan\""));
    }
}
