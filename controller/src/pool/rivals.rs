//! Pools come from MetalLB's old ConfigMap or from IPAddressPools, never from both. If both define pools, the second kind is refused.

use std::collections::BTreeMap;

use ferrolb_api::crd::AddressRange;
use ferrolb_api::object::Kind;
use smol_str::SmolStr;

use super::definition::Definition;

/// If both a ConfigMap and IPAddressPools define pools, returns the oldest pool of the kind that wins.
///
/// In a cluster, the kind with the oldest object wins, so the controller and all nodes agree whenever they started. Manifests in a
/// directory have no creation time, so the active kind wins, or else the kind that Services have their VIPs from. If nothing else decides,
/// the ConfigMap wins, because it comes first in every migration.
pub(super) fn prevailing<'a>(
    definitions: &'a [Definition],
    in_force: Option<Kind>,
    used: &BTreeMap<SmolStr, Vec<AddressRange>>,
) -> Option<&'a Definition> {
    let is_legacy = |d: &Definition| d.object.0 == Kind::LegacyConfig;
    if definitions.iter().all(is_legacy) || !definitions.iter().any(is_legacy) {
        return None;
    }
    if definitions.iter().all(|d| d.pool.created.is_some()) {
        return definitions
            .iter()
            .min_by_key(|d| d.pool.seniority(is_legacy(d)));
    }
    definitions.iter().min_by_key(|d| {
        let used = used.get(d.pool.key.name()).into_iter().flatten();
        let mut used = used.map(|used| d.pool.ranges.iter().any(|r| r.overlaps(used)));
        let is_used = used.any(|held| held);
        (Some(d.object.0) != in_force, !is_used, !is_legacy(d))
    })
}

/// The error message for a pool that is rejected because pools of the other kind (ConfigMap or IPAddressPool) are active.
pub(super) fn refusal(prevailing: &Definition) -> String {
    let (kind, key) = &prevailing.object;
    format!(
        "{kind} {key} defines pools too, and pools cannot come from a ConfigMap and from IPAddressPools at once: move them all to \
         IPAddressPools (see `ferrolb migrate config`), and then delete the ConfigMap"
    )
}
