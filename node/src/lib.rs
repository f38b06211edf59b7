//! The node agent, which runs a source, the IP assignment authority, the proxy and the speaker, and reports their status.
//!
//! Which addresses a Service has is decided by a cluster's API ([`observed`]) or by the members among themselves (`standalone`,
//! [`agreement`], [`store`]). The proxy decides where the packets go, and the speaker decides which node announces an address.
//! The proxy and the speaker do not know each other; this crate connects them.

mod agents;
pub mod agreement;
pub mod authority;
mod bgp;
#[doc(hidden)]
pub mod coexist;
mod compat;
pub mod config;
mod config_override;
#[doc(hidden)]
pub mod control_plane;
pub mod descriptors;
mod error;
mod hand_back;
mod health;
pub mod http;
mod identity;
mod inherited;
mod key_file;
mod lan_owners;
pub mod lock;
pub mod membership;
mod metrics;
pub mod observed;
pub mod orders;
mod other_proxy;
mod outbox;
mod parts;
mod pool_filter;
pub mod proxy_choice;
pub mod publish;
mod remembered;
pub mod report;
mod responder;
mod run;
mod signals;
mod socket;
mod spread;
mod stale_rules;
mod standalone;
mod start;
pub mod store;
mod tasks;
mod thread;
mod verdicts;
mod waiting;

pub use config::ProxyMode;
pub use error::Error;
pub use ferrolb_proxy::config::ExternalIps;
pub use ferrolb_speaker::run::Pace;

pub use crate::compat::config::{Config, run, run_with};

/// Items for ferrolb's other crates. Unstable: they may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::coexist::record as roles;
    pub use crate::coexist::supervisor::run_agent;
    pub use crate::config::agent::AgentConfig;
    pub use crate::control_plane::config::ControlPlaneConfig;
    pub use crate::control_plane::run::run_control_plane;

    /// The types and functions behind `ferrolb status`.
    pub mod status {
        pub use crate::publish::lease_report::{attribute, read_report};
        pub use crate::report::absence::{ALONE_WITH_CAUSE, NO_AGENT_POD, NODE_NOT_READY};
        pub use crate::report::decide::{Programmed, Refusal, ServiceFacts, decide};
        pub use crate::report::endpoints::count;
        pub use crate::report::health::{
            Finding, Health, ServiceHealth, absent_members, merge_problems,
        };
        pub use crate::report::model::*;
        pub use crate::report::unreadable::unread;
        pub use crate::report::wording::{grouped, names};
    }
}
