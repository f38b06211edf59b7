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
            "the members have not agreed on its addresses yet. If this lasts, see Problems in `ferrolb status`",
        ),
        (true, false) => (
            Reason::NoMajority,
            "no majority of the members can save assignments, so nothing new is allocated. Run `ferrolb status` on each node: \
                     under Problems it says what is wrong with its state folder",
        ),
        (false, _) => (
            Reason::NoMajority,
            "this node does not hear more than half of the members, so nothing new is allocated. Start the missing nodes. If all run, \
                     `ferrolb status` says under Problems why they do not hear each other. Only nodes that no longer exist may be \
                     removed from --member or from the Node objects",
        ),
    }
}

/// Whether the IPs that the allocator `wants` differ from the agreed ones in `given`.
pub(super) fn lacks(wants: Option<&Arc<Assignment>>, given: Option<&Arc<Assignment>>) -> bool {
    let addresses = |a: Option<&Arc<Assignment>>| {
        a.map(|a| (a.cluster_ips.clone(), a.addresses.clone()))
            .unwrap_or_default()
    };
    addresses(wants) != addresses(given)
}
