//! Builds a VIP's status from ownership, layer 2 and the Kubernetes objects.

use std::net::IpAddr;

use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::reason::Reason;

use crate::layer2::{Layer2, advertised};
use crate::ownership::driver::Ownership;
use crate::snapshot::{Address, Unusual};
use crate::state::State;

pub(super) fn address(
    address: IpAddr,
    ownership: &Ownership,
    layer2: &Layer2,
    state: &State,
) -> Address {
    let claim = ownership.machine().announcer(&address);
    let ineligible = layer2.responder().ineligible(address);
    let reason = match (claim, ineligible) {
        (Some(_), _) => Reason::Announced,
        (None, Some(Reason::AddressOwned)) if state.is_lent(address) => Reason::Programmed,
        // Prefer `NoInterface` to `NotSettled` (VIP owners not synced): a node without an interface cannot sync, so that is the root cause.
        (None, Some(Reason::NoInterface)) => Reason::NoInterface,
        _ if !ownership.machine().is_settled() => Reason::NotSettled,
        (None, Some(reason)) => reason,
        (None, None) => Reason::NoOwner,
    };
    let unusual = Unusual {
        owned: match (reason, layer2.responder().host_with(address)) {
            (Reason::AddressOwned, Some(mac)) => Some(Owner::Host(LinkAddress(mac.0.to_vec()))),
            (Reason::AddressOwned, None) => state.owner(address),
            _ => None,
        },
        advertised: advertised(state, address, reason),
        is_external_ip: state.is_external_ip(address),
        conflict: layer2.responder().conflict(address, ownership.view()),
    };
    Address {
        address,
        owner: claim.map(|c| c.node.shared()),
        interfaces: layer2.interface_names(address).cloned().collect(),
        reason,
        barred: ineligible,
        unusual: (unusual != Unusual::default()).then(|| unusual.into()),
    }
}
