//! Names of the sets, maps and chains that only the nftables datapath's table has.

use ferrolb_api::Family;

#[doc(hidden)]
pub use crate::compat::aliases::{answers, connections, requests};
pub use crate::datapath::rules::count::{passed, reached};
use crate::datapath::rules::names::names;

names! {
    /// Virtual servers that need more than the default random endpoint choice and masquerading. All other virtual servers skip the extra
    /// lookups.
    pub special = "special4", "special6";
    /// Virtual servers without endpoints.
    pub reject = "reject4", "reject6";
    /// Virtual servers whose traffic policy allows none of their endpoints.
    pub drop = "drop4", "drop6";
    /// Virtual servers at which this node and its pods reach all endpoints despite a Local policy (see [`View`]).
    pub local = "local4", "local6";
    /// Maps each virtual server with affinity to the chain that remembers a client for its timeout.
    pub timeouts = "timeouts4", "timeouts6";
    /// The Service IPs other than ClusterIPs, which a node announces or a router forwards.
    pub(crate) external = "external4", "external6";
    /// Pod CIDRs whose connections to a ClusterIP are masqueraded only for hairpin traffic. They skip the other SNAT lookups.
    pub(crate) routed = "routed4", "routed6";
    pub(super) service = "service4", "service6";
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
    /// The endpoints that the traffic policy allows.
    Policy,
    /// All endpoints: the view of this node and its pods with `externalTrafficPolicy: Local`.
    Inside,
}

/// Defines methods that return an nftables map or chain name for a `View` and an IP family.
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
    /// Both endpoint views: by traffic policy, and all endpoints.
    pub const ALL: [Self; 2] = [Self::Policy, Self::Inside];

    by_view! {
        /// Maps a virtual server and a slot number (random or hashed) to an endpoint.
        pub slots;
        /// Maps a virtual server to the chain that picks its endpoint, unless it uses the default chain.
        pub pick;
        /// Maps a virtual server with affinity and a client's remembered endpoint hash to the endpoint.
        pub usable;
        pub(super) choose;
        pub(super) draw;
        pub(super) recall;
    }
}
