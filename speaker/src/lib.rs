//! Decides which node announces a VIP, and announces it.
//!
//! ```text
//!                 run            the loop: passes values between the parts below
//!               /     \
//!       ownership     layer2     who holds an address; ARP and neighbour discovery
//! ```
//!
//! `ownership::interface` has the updates and the evidence. `serving` has the conditions that all announcers have in common, and `ranking`
//! says which node meets them best, from the states in `peers`. BGP needs no
//! owner: `run::bgp` passes on to its crate what this node may announce.

mod clock;
mod compat;
pub mod layer2;
mod log;
mod member_report;
pub mod ownership;
mod peers;
pub mod problem;
mod ranking;
pub mod run;
mod serving;
pub mod snapshot;
mod stale;
mod state;

pub use crate::compat::root::{claim, cleanup, frame, link, machine, message, meter, timers, wire};

/// Items for ferrolb's other crates. Unstable: they may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::layer2::loopback_vip::{LoopbackVip, keep_on_loopback};
    pub use crate::ownership::machine::event::Event;
    pub use crate::ownership::machine::protocol::Machine;
    pub use crate::run::config::{SpeakerConfig, SpeakerWiring};
    pub use crate::run::main_loop::run_speaker;
}
