//! Compares the recorded kernel state with a Service's desired state, after operations have been applied.

use std::sync::Arc;

pub use crate::datapath::apply::{Applied, apply, note};
use crate::datapath::ipvs::lower::ipvs::Wanted;
use crate::datapath::ipvs::lower::service::LoweredService;
use crate::datapath::ipvs::lower::{Lowered, Touched};
use crate::datapath::kernel::Observed;
use crate::linux::ipvs::{Reals, VirtualServer};
use crate::linux::nft::rule::Family;

/// Makes the cached kernel state share its real server lists with the desired state where they are equal. Each endpoint is then in memory
/// once, however many IPs and ports its Service has.
pub fn share(held: &mut Observed, lowered: &Lowered, touched: &Touched) {
    for id in &touched.servers {
        if let (Some((_, reals)), Some(wanted)) = (held.servers.get_mut(id), lowered.server(id))
            && *reals == wanted.reals
        {
            reals.clone_from(&wanted.reals);
        }
    }
}

/// Whether a Service's IPs are local, and its virtual servers exist and satisfy `fit`. `only` restricts the check to one family.
fn has_servers(
    held: &Observed,
    service: &LoweredService,
    only: Option<Family>,
    fit: impl Fn(&Wanted, &(VirtualServer, Arc<Reals>)) -> bool,
) -> bool {
    let counts = |family| only.is_none_or(|only| only == family);
    let mut addresses = service
        .addresses()
        .iter()
        .filter(|a| counts(Family::of(**a)));
    let mut servers = service
        .servers()
        .iter()
        .filter(|(id, _)| counts(id.family()));
    addresses.all(|addr| held.addresses.contains(addr))
        && servers.all(|(id, wanted)| held.servers.get(id).is_some_and(|held| fit(wanted, held)))
}

/// Whether connections to a Service reach an endpoint: its addresses are local, its virtual servers exist, and none has lost all
/// of its real servers.
pub fn stands(held: &Observed, service: &LoweredService) -> bool {
    stands_in(held, service, None)
}

/// Whether connections to a Service reach an endpoint in the kernel state `held`. `only` restricts the check to one IP family.
pub(super) fn stands_in(held: &Observed, service: &LoweredService, only: Option<Family>) -> bool {
    has_servers(held, service, only, |Wanted { reals, .. }, (_, held)| {
        reals.is_empty() || reals.keys().any(|addr| held.contains_key(addr))
    })
}

/// Whether the kernel holds everything that a Service needs.
pub fn holds(held: &Observed, service: &LoweredService) -> bool {
    holds_in(held, service, None)
}

/// Whether the kernel has everything that a Service needs in the IP family `only`, or in both. nftables elements are always checked for
/// both families, because they change in one transaction.
pub(super) fn holds_in(held: &Observed, service: &LoweredService, only: Option<Family>) -> bool {
    let elements = |(set, element): &(&'static str, _)| {
        held.elements.get(set).is_some_and(|e| e.contains(element))
    };
    has_servers(held, service, only, |wanted, held| wanted.is(held))
        && service.elements().iter().all(elements)
        && service.vips().all(|vip| elements(&vip))
}
