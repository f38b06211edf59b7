//! Explains why a Service does not have the addresses that the allocator wants for it. Pure.

use std::sync::Arc;

use ferrolb_api::reason::Reason;
use ferrolb_controller::assignment::Assignment;

/// The reason and message for a Service whose IPs are not agreed yet. `can_agree` is whether a majority is alive, and whether a majority
/// can write to disk.
pub(super) fn not_agreed(can_agree: (bool, bool)) -> (Reason, &'static str) {
    match can_agree {
        (true, true) => (
            Reason::NotSettled,
            "the members have not agreed on the Service's IPs yet. If this persists, see Problems in `ferrolb status`",
        ),
        (true, false) => (
            Reason::NoMajority,
            "no majority of the members can save assignments, so no new IPs are allocated. Run `ferrolb status` on each node, and look \
             under Problems for a state directory error",
        ),
        (false, _) => (
            Reason::NoMajority,
            "this node cannot reach a majority of the members, so no new IPs are allocated. Start the missing nodes. If all are running, \
             `ferrolb status` shows under Problems why they cannot communicate. Only nodes that no longer exist may be removed from \
             --member or from the Node objects",
        ),
    }
}

/// Whether the IPs that the allocator `wants` differ from the agreed ones in `given`.
pub(super) fn differs_from_agreed(
    wants: Option<&Arc<Assignment>>,
    given: Option<&Arc<Assignment>>,
) -> bool {
    let addresses = |a: Option<&Arc<Assignment>>| {
        a.map(|a| (a.cluster_ips.clone(), a.addresses.clone()))
            .unwrap_or_default()
    };
    addresses(wants) != addresses(given)
}
