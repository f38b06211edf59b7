//! Decides which node announces an address, and sends the frames and packets that announce it.

mod desired;
mod digest;
pub mod layer2;
pub mod ownership;
pub mod problem;
pub mod run;
pub mod snapshot;
mod state;

// Earlier paths of these modules.
pub use layer2::{cleanup, frame, link, meter};
pub use ownership::{claim, machine, message, timers, wire};
