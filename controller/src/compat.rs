//! Released items that ferrolb itself does not use. Other modules only re-export them at their released paths.

pub use crate::cluster::known::KnownAddresses as Known;
pub use crate::cluster::leader::{LEASE_DURATION as LASTS, Leader as Office};
pub use crate::cluster::lease::{MAX_REPORTED_ADDRESSES as MOST, ReportedOwners as Found};
