//! Decides which node announces an address, and announces it.
//!
//! ```text
//!                 run            the loop: passes values between the parts below
//!               /     \
//!       ownership     layer2     who holds an address; ARP and neighbour discovery
//! ```
//!
//! `ownership::interface` has the updates and the evidence. Another announcer, such as BGP, is a module beside [`layer2`] and a field
//! beside it in `run::node`. It says which addresses it could announce (`serving` has the conditions that all announcers have in
//! common), and gets the same updates. Ownership does not change for it.

mod clock;
pub mod layer2;
mod log;
pub mod ownership;
pub mod problem;
pub mod run;
mod serving;
pub mod snapshot;
mod stale;
mod state;

// Earlier paths of these modules.
pub use layer2::{cleanup, frame, link, meter};
pub use ownership::{claim, machine, message, timers, wire};
