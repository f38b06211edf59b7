//! Announces addresses to routers by BGP-4, and lets them watch the node by BFD. This crate is internal to ferrolb: its items may change
//! with any version.
//!
//! ```text
//! speaker ──Input──> table ──routes──> session ──message──> router      `peer` drives one session over TCP
//!                      │                  ▲
//!                   status            bfd::session <──packet──> router   `bfd::run` drives them all over UDP
//! ```
//!
//! `table` and both kinds of session are pure, with the time as an argument. [`run`] puts them together. It only dials, and it ignores the
//! routes that it is sent.

pub mod bfd;
mod message;
mod neighbour;
mod peer;
pub mod run;
mod session;
mod socket;
pub mod status;
mod table;

/// Decodes arbitrary bytes in every way that a router can cause, for fuzzing.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    bfd::fuzz(bytes);
    session::fuzz(bytes);
}
