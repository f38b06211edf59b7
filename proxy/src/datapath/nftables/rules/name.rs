//! Names of the sets, maps and chains that only this table has.

use ferrolb_api::Family;

#[doc(hidden)]
pub use crate::compat::aliases::{answers, connections, requests};
pub use crate::datapath::rules::count::{passed, reached};
use crate::datapath::rules::names::names;

names! {
    /// Virtual servers that need more than a draw from the default slots, and masquerading. The others skip the lookups for that.
    pub special = "special4", "special6";
    /// Virtual servers without endpoints.
    pub reject = "reject4", "reject6";
    /// Those whose policy allows none of their endpoints.
    pub drop = "drop4", "drop6";
    /// Those at which this node and its pods have their own [`View`].
    pub local = "local4", "local6";
    /// For those with affinity, the chain that remembers a client for their timeout.
    pub timeouts = "timeouts4", "timeouts6";
    /// The service addresses that a node announces or a router knows.
    pub(crate) external = "external4", "external6";
    /// Pods whose connections to a ClusterIP are masqueraded only if they lead back to them. They skip the other lookups for that.
    pub(crate) routed = "routed4", "routed6";
    pub(super) service_special = "service_special4", "service_special6";
    pub(super) source_special = "source_special4", "source_special6";
    pub(super) delivered = "delivered4", "delivered6";
    pub(super) inside = "inside4", "inside6";
    pub(super) origin = "origin4", "origin6";
    pub(super) source = "source4", "source6";
    pub(super) masq_local = "masq_local4", "masq_local6";
    pub(super) untranslated = "untranslated4", "untranslated6";
}

/// Which endpoints of a virtual server a client may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum View {
    /// Those that its traffic policy allows.
    Policy,
    /// All: for this node and its pods under externalTrafficPolicy Local.
    Inside,
}

/// Methods that give the name for a view and a family.
macro_rules! by_view {
    ($($(#[$doc:meta])* $vis:vis $name:ident;)*) => {
        $($(#[$doc])* $vis const fn $name(self, family: Family) -> &'static str {
            match (self, family) {
                (Self::Policy, Family::V4) => concat!(stringify!($name), "4"),
                (Self::Policy, Family::V6) => concat!(stringify!($name), "6"),
                (Self::Inside, Family::V4) => concat!(stringify!($name), "_inside4"),
                (Self::Inside, Family::V6) => concat!(stringify!($name), "_inside6"),
            }
        })*
    };
}

impl View {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Policy, Self::Inside];

    by_view! {
        /// The endpoint for a virtual server and a slot.
        pub slots;
        /// The chain that picks a slot, unless the default does.
        pub pick;
        /// The endpoint for a virtual server with affinity and what is remembered of a client.
        pub usable;
        pub(super) choose;
        pub(super) draw;
        pub(super) recall;
    }
}
