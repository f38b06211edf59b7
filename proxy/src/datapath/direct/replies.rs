//! Which virtual servers this node cannot answer. A loss alone does not show that, because a NetworkPolicy or forged source addresses
//! cause one too. Nor does a default route that leads elsewhere, which may work. Both together do. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::forwarding::Lans;
use ferrolb_api::{Family, ObjectKey};

use super::buckets::server_bit;
use crate::losses::{Leg, Loss, Severity};
use crate::plan::FrontKey;

/// The interface of the default route of each family.
pub(super) type DefaultRoutes = BTreeSet<(Family, u32)>;

#[derive(Debug, Default)]
pub(super) struct Replies {
    default_routes: DefaultRoutes,
    /// The Services that lose connections where a missing route would lose them.
    losing: BTreeSet<ObjectKey>,
    unanswerable: u64,
}

impl Replies {
    /// Returns whether other Services lose connections than before.
    pub(super) fn set_losses(&mut self, losses: &BTreeMap<ObjectKey, Loss>) -> bool {
        let fits = |loss: &Loss| {
            loss.severity > Severity::Few && loss.legs.iter().any(|leg| *leg != Leg::Beyond)
        };
        let losing = losses.iter().filter(|(_, loss)| fits(loss));
        let losing = losing.map(|(key, _)| key.clone()).collect();
        std::mem::replace(&mut self.losing, losing) != self.losing
    }

    /// A node that is no target loses nothing any more, so only a route ends that. Returns whether the routes have changed.
    pub(super) fn judge<'a>(
        &mut self,
        routes: DefaultRoutes,
        lans: &Lans,
        fronts: impl Iterator<Item = (&'a ObjectKey, FrontKey)>,
    ) -> bool {
        let has_changed =
            std::mem::replace(&mut self.default_routes, routes) != self.default_routes;
        let astray = fronts
            .filter(|(_, front)| !lans.of(front.0).any(|lan| self.leave_by(*front, lan.index)));
        let lost = astray.filter(|(key, front)| {
            self.losing.contains(*key) || self.unanswerable & server_bit(*front) != 0
        });
        self.unanswerable = lost.fold(0, |bits, (_, front)| bits | server_bit(front));
        has_changed
    }

    /// Whether replies to clients behind a router leave by this interface.
    pub(super) fn leave_by(&self, front: FrontKey, interface: u32) -> bool {
        self.default_routes
            .contains(&(Family::of(front.0), interface))
    }

    /// As in [`ferrolb_api::forwarding::KeptFlows::unanswerable`].
    pub(super) fn unanswerable(&self) -> u64 {
        self.unanswerable
    }
}
