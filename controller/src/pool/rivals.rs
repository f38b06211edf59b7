//! Pools come from MetalLB's old ConfigMap or from IPAddressPools, never from both. If both define pools, the second kind is refused.

use ferrolb_api::object::Kind;

use super::{Offer, Pools};

impl Pools {
    /// The oldest pool of the kind that is in force, if there are pools of both kinds.
    ///
    /// In a cluster that is the kind with the oldest object, so the controller and all nodes agree whenever they started. Manifests
    /// in a folder have no age. There the kind stays that is in force, or that Services have their addresses from. If nothing else
    /// decides, the ConfigMap wins, because it comes first in every migration.
    pub(super) fn prevailing<'a>(&self, offers: &'a [Offer]) -> Option<&'a Offer> {
        let is_legacy = |o: &Offer| o.object.0 == Kind::LegacyConfig;
        if offers.iter().all(is_legacy) || !offers.iter().any(is_legacy) {
            return None;
        }
        if offers.iter().all(|o| o.pool.created.is_some()) {
            return offers.iter().min_by_key(|o| o.pool.seniority(is_legacy(o)));
        }
        let in_force = self.by_name.values().next().map(|o| o.object.0);
        offers.iter().min_by_key(|o| {
            let used = self.used.get(o.pool.key.name()).into_iter().flatten();
            let mut used = used.map(|used| o.pool.ranges.iter().any(|r| r.overlaps(used)));
            let is_used = used.any(|held| held);
            (Some(o.object.0) != in_force, !is_used, !is_legacy(o))
        })
    }
}

/// Why a pool is refused while one of the other kind prevails.
pub(super) fn refusal(prevailing: &Offer) -> String {
    let (kind, key) = &prevailing.object;
    format!(
        "{kind} {key} defines pools too, and pools cannot come from a ConfigMap and from IPAddressPools at once: move them all to \
         IPAddressPools (see `ferrolb migrate config`), and then delete the ConfigMap"
    )
}
