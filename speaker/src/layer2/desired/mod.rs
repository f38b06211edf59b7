//! Which VIPs this node may announce and on which interfaces, or why it may not. Pure.
//!
//! The ownership machine decides which of the permitted nodes announces. The checks run in the order in which a user wants to
//! read about them: first the configuration, then the node, its endpoints, its proxy and its interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::crd::{IpAddressPool, L2Advertisement};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_host::HostSnapshot;

use crate::layer2::detection::probe::{Probes, Verdict};
use crate::layer2::diff::Interfaces;
use crate::layer2::hello::Topology;
use crate::layer2::link::{Patterns, choose};
use crate::ownership::machine::Moved;
use crate::serving::{self, LocalNode};
use crate::snapshot::Advertised;
use crate::state::{PoolInForce, State};

#[cfg(test)]
mod tests;

/// Indexes of the interfaces on which this node may announce a VIP, at least one. Otherwise the reason why it may not.
pub(crate) type Eligibility = Result<Interfaces, Reason>;

/// The inputs, other than Kubernetes objects, that decide whether this node may announce a VIP.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inputs<'a> {
    /// This node.
    pub node: LocalNode<'a>,
    /// The host's interfaces and their IPs.
    pub links: &'a HostSnapshot,
    /// Which interfaces lead to containers only.
    pub patterns: &'a Patterns,
    /// The conflict probe results: which VIPs other LAN hosts use.
    pub probes: &'a Probes,
    /// Interfaces with an open socket. Without one (no permission to open it, or it just broke) nothing can be announced there.
    pub open: &'a BTreeSet<u32>,
    /// Which interfaces lead to which LAN.
    pub topology: &'a Topology,
}

/// Computes the eligibility of every VIP in a full pass. [`refresh`] must reach the same result.
#[cfg(test)]
pub(crate) fn desired(state: &State, inputs: Inputs<'_>) -> BTreeMap<IpAddr, Eligibility> {
    state
        .addresses()
        .map(|a| (a, eligible(state, inputs, a)))
        .collect()
}

/// The VIPs whose eligibility changed on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EligibilityChanges {
    /// VIPs whose interfaces or reason for ineligibility changed.
    pub answers: BTreeSet<IpAddr>,
    /// VIPs that this node became, or ceased to be, eligible for.
    pub permitted: Moved,
}

/// Recomputes whether and where this node may announce each `dirty` VIP, and stores the results in `answers`.
pub(crate) fn refresh(
    answers: &mut BTreeMap<IpAddr, Eligibility>,
    state: &State,
    inputs: Inputs<'_>,
    dirty: &BTreeSet<IpAddr>,
) -> EligibilityChanges {
    let mut changed = EligibilityChanges::default();
    for &address in dirty {
        let now = state.has(address).then(|| eligible(state, inputs, address));
        let may = matches!(now, Some(Ok(_)));
        let then = match &now {
            Some(answer) => answers.insert(address, answer.clone()),
            None => answers.remove(&address),
        };
        if now != then {
            changed.answers.insert(address);
        }
        match (may, matches!(then, Some(Ok(_)))) {
            (true, false) => changed.permitted.added.insert(address),
            (false, true) => changed.permitted.removed.insert(address),
            _ => false,
        };
    }
    changed
}

/// This node's eligibility for a VIP, including the result of conflict probes.
pub(crate) fn eligible(state: &State, inputs: Inputs<'_>, address: IpAddr) -> Eligibility {
    let interfaces = permitted(state, inputs, address)?;
    match inputs.probes.verdict(address) {
        Verdict::Free => Ok(interfaces),
        Verdict::Unknown => Err(Reason::AddressUnchecked),
        Verdict::Taken(_) => Err(Reason::AddressOwned),
        Verdict::Member(_) => Err(Reason::MemberUnheard),
    }
}

/// The interfaces on which this node may announce a VIP, or why it may not, assuming that no LAN host uses the IP.
pub(crate) fn permitted(state: &State, inputs: Inputs<'_>, address: IpAddr) -> Eligibility {
    if state.owner(address).is_some() {
        return Err(Reason::AddressOwned);
    }
    let covering = covering(state, address);
    if covering.is_empty() {
        return Err(Reason::NoAdvertisement);
    }
    let labels = serving::labels(state, inputs.node)?;
    let selecting: Vec<_> = covering
        .into_iter()
        .filter(|a| {
            a.node_selectors.is_empty() || a.node_selectors.iter().any(|s| s.matches(&labels))
        })
        .collect();
    if selecting.is_empty() {
        return Err(Reason::NodeNotSelected);
    }
    serving::endpoints(state, inputs.node.name, address)?;
    // The proxy does not program a VIP that another host uses. Report that case as an IP conflict, and not as `NotProgrammed`.
    let is_taken = || matches!(inputs.probes.verdict(address), Verdict::Taken(_));
    if !serving::is_programmed(inputs.node, address) && !is_taken() {
        return Err(Reason::NotProgrammed);
    }
    let allowed = allowed(&selecting);
    let mut interfaces = choose::choose(inputs.links, inputs.patterns, address, allowed.as_ref());
    let standbys = inputs
        .topology
        .standbys_for(address)
        .filter_map(|index| inputs.links.get(index))
        .filter(|link| allowed.as_ref().is_none_or(|all| all.contains(&link.name)))
        .filter(|link| choose::has_family(inputs.links, link, address));
    interfaces.extend(standbys.map(|link| link.index));
    interfaces.retain(|i| inputs.open.contains(i));
    inputs
        .topology
        .restrict(&mut interfaces, address, allowed.as_ref());
    if interfaces.is_empty() {
        return Err(Reason::NoInterface);
    }
    Ok(interfaces.into())
}

/// The names of the interfaces that these advertisements allow; `None` if they allow all.
pub(crate) fn allowed(advertisements: &[&L2Advertisement]) -> Option<BTreeSet<String>> {
    let named = advertisements.iter().flat_map(|a| &a.interfaces).cloned();
    let is_limited =
        !advertisements.is_empty() && advertisements.iter().all(|a| !a.interfaces.is_empty());
    is_limited.then(|| named.collect())
}

/// The advertisements that cover a VIP.
pub(crate) fn covering(state: &State, address: IpAddr) -> Vec<&L2Advertisement> {
    let services: Vec<&Service> = state.services(address).collect();
    let Some(PoolInForce {
        pool,
        advertisements: mut all,
        ..
    }) = state.pool(address)
    else {
        return Vec::from_iter(state.implied_advertisement(address));
    };
    all.retain(|a| covers(a, pool, &services));
    all
}

/// The L2Advertisements that explain why this node may not announce the VIP: those that cover it but do not fit this node, or those that
/// select its pool but not its Services.
pub(crate) fn advertised(state: &State, address: IpAddr, reason: Reason) -> Advertised {
    let covering = match reason {
        Reason::NodeNotSelected | Reason::NoInterface => covering(state, address),
        Reason::NoAdvertisement => match state.pool(address) {
            Some(PoolInForce {
                pool,
                advertisements: mut all,
                ..
            }) => {
                all.retain(|a| a.selects(pool));
                all
            }
            None => Vec::new(),
        },
        _ => Vec::new(),
    };
    let on = covering.iter().flat_map(|a| &a.interfaces);
    let on: BTreeSet<&String> = on.collect();
    Advertised {
        on: on.into_iter().cloned().collect(),
        by: covering.iter().map(|a| a.key.to_string()).collect(),
    }
}

/// Whether an advertisement covers this pool and any of these Services.
fn covers(advertisement: &L2Advertisement, pool: &IpAddressPool, services: &[&Service]) -> bool {
    let selectors = &advertisement.service_selectors;
    advertisement.selects(pool)
        && (selectors.is_empty()
            || services
                .iter()
                .any(|s| selectors.iter().any(|x| x.matches(&s.labels))))
}
