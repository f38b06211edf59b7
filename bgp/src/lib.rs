//! Announces VIPs to routers over BGP-4, with BFD for failure detection. This crate is internal to ferrolb: its items may change with any
//! version.
//!
//! ```text
//! speaker ──Input──> table ──routes──> session ──message──> router      `peer` drives one session over TCP
//!                      │                  ▲
//!                   status            bfd::session <──packet──> router   `bfd::run` drives them all over UDP
//! ```
//!
//! `table` and both kinds of session are pure, with the time as an argument. [`run`] connects them. The speaker only opens outgoing
//! connections, and ignores received routes.

pub mod bfd;
mod message;
mod neighbour;
mod peer;
pub mod run;
mod session;
mod socket;
pub mod status;
mod table;

/// Fuzzing entry point: feeds `bytes` to a BFD session and a BGP session, as if a router had sent them.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    bfd::fuzz(bytes);
    session::fuzz(bytes);
}
