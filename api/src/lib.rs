//! The data model that all crates share: Kubernetes kinds and slim views of them, endpoint selection, IP ownership, status reasons, and the
//! changes that a source delivers. The crate also has shared utilities: [`Backoff`], [`delta`], [`hash`], [`state_file`], [`wait`].
//!
//! Nothing here chooses an address or a node, or programs the kernel.

mod abridged;
pub mod address;
pub mod annotations;
pub mod backoff;
#[doc(hidden)]
pub mod bgp;
pub mod change;
mod channel;
mod compat;
mod counts;
pub mod crd;
pub mod delta;
mod detailed_reason;
pub mod endpoints;
pub mod family;
pub mod forwarding;
#[doc(hidden)]
pub mod hand_back;
pub mod hash;
mod ip;
pub mod key;
mod kind;
pub mod labels;
pub mod legacy;
pub mod near;
mod node_ips;
pub mod object;
pub mod ownership;
mod peers;
#[doc(hidden)]
pub mod pools;
pub mod problem;
pub mod proxy_config;
pub mod quote;
#[doc(hidden)]
pub mod random;
pub mod reason;
pub mod refusal;
pub mod scheduler;
#[doc(hidden)]
pub mod sharing;
pub mod small_set;
pub mod state_file;
mod status_manager;
pub mod traffic;
pub mod view;
pub mod wait;

pub use backoff::Backoff;
pub use family::Family;
pub use key::ObjectKey;
pub use labels::Labels;

/// Items for ferrolb's other crates. Unstable: they may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::abridged::abridged;
    pub use crate::channel::send_if_changed;
    pub use crate::counts::uncount;
    pub use crate::detailed_reason::DetailedReason;
    pub use crate::ip::{ip_bits, ip_octets};
    pub use crate::node_ips::{
        NODE_IPS_CLASS, NODE_IPS_CONFLICT, NODE_IPS_POOL, is_marked_for_node_ips,
    };
    pub use crate::peers::{
        PathProbe, Peer, PeerFeed, PeerSource, PeerState, Peers, peer_channels,
    };
    pub use crate::status_manager::{
        FOREIGN_CLASS, ManagedFields, OWN_MANAGER, STATUS_MANAGER, UNKNOWN_MANAGER,
        set_status_manager,
    };
}

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::pack;
