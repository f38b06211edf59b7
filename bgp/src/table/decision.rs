//! Decides which routes to announce for one VIP, or why there are none.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::bgp::{Candidate, NodeContext, router_bit};
use ferrolb_api::crd::bgp::selects;
use ferrolb_api::internal::DetailedReason;
use ferrolb_api::reason::Reason;
use ferrolb_api::{Family, Labels};
use ipnet::IpNet;

use super::config::{Advertisement, Config, PeerId, id};

/// The routers with which each other node has a BGP session, by node name.
pub(super) type RoutersByMember = BTreeMap<String, BTreeSet<IpAddr>>;

/// The phase of a graceful shutdown (RFC 8326).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Drain {
    #[default]
    None,
    /// The routes carry GRACEFUL_SHUTDOWN, so routers prefer other nodes.
    Announced,
    /// This node withdraws the routes that another node also announces.
    Withdrawn,
}

/// A route that one advertisement requires for a VIP, to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) peer: PeerId,
    pub(super) prefix: IpNet,
    /// An index into [`Config::advertisements`].
    pub(super) advertisement: usize,
    pub(super) share: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Decision {
    /// The routes for the VIP (at least one), or why it has none.
    pub(super) claims: Result<Vec<Claim>, DetailedReason>,
    /// True if this node does not announce the VIP, and some other node is eligible to announce it and has the BGP session to do so.
    pub(super) is_elsewhere: bool,
}

fn covers(advertisement: &Advertisement, candidate: &Candidate) -> bool {
    let object = &advertisement.object;
    advertisement.is_legacy == candidate.is_legacy
        && object.selects(&candidate.pool)
        && candidate
            .services
            .iter()
            .any(|service| selects(&object.service_selectors, &service.labels))
}

/// Decides which routes this node announces for a VIP. Returns `None` if no advertisement covers the VIP.
pub(super) fn decide(
    address: IpAddr,
    candidate: &Candidate,
    config: &Config,
    node: &NodeContext,
    routers: &RoutersByMember,
    drain: Drain,
) -> Option<Decision> {
    let all = config.advertisements().iter().enumerate();
    let covering = Vec::from_iter(
        all.filter(|(_, one)| covers(one, candidate))
            .map(|(i, one)| (i, &*one.object)),
    );
    if covering.is_empty() {
        return None;
    }
    let family = Family::of(address);
    let claims = |labels: &Labels, share| {
        let (mut claims, mut reason) = (Vec::new(), Reason::NodeNotSelected);
        for (advertisement, object) in covering
            .iter()
            .copied()
            .filter(|(_, one)| selects(&one.node_selectors, labels))
        {
            let prefix = IpNet::new(address, object.prefix_length(family))
                .map_or(address.into(), |net| net.trunc());
            if reason == Reason::NodeNotSelected {
                reason = Reason::NoPeer;
            }
            for peer in config.peers_of(object, labels) {
                reason = Reason::NoPeerOfFamily;
                if peer.carries(family) {
                    claims.push(Claim {
                        peer: id(peer),
                        prefix,
                        advertisement,
                        share,
                    });
                }
            }
        }
        if claims.is_empty() {
            Err(DetailedReason::from(reason))
        } else {
            Ok(claims)
        }
    };
    let is_announced_by_another = |must_take_over: bool| {
        node.others.iter().any(|other| {
            let has_session = |claim: &Claim| match routers.get(other.name.as_str()) {
                Some(its) => its.contains(&claim.peer.0.ip()),
                None => other.routers & router_bit(claim.peer.0.ip()) != 0,
            };
            (other.is_active || !must_take_over)
                && candidate
                    .nodes
                    .as_ref()
                    .is_none_or(|all| all.contains(&other.name))
                && claims(&other.labels, 1).is_ok_and(|all| all.iter().any(has_session))
        })
    };
    let claims = claims(&node.labels, candidate.share.unwrap_or(0)).and_then(|claims| {
        match candidate.share {
            Err(reason) => Err(reason.into()),
            Ok(0) if drain == Drain::None && is_announced_by_another(true) => {
                Err(DetailedReason::BetterNode)
            }
            Ok(0) if drain == Drain::Withdrawn && is_announced_by_another(true) => {
                Err(Reason::NodeDraining.into())
            }
            Ok(_) => Ok(claims),
        }
    });
    Some(Decision {
        is_elsewhere: claims.is_err() && is_announced_by_another(false),
        claims,
    })
}
