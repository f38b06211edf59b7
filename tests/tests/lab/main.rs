//! The lab tier: announcers alone (`--proxy none`) in network namespaces. It runs on any Linux with root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod addresses;
mod announce;
mod arrival;
mod bad_input;
mod cleanup;
mod compat;
mod control_plane;
mod crowd;
mod drain;
mod faults;
mod folders;
mod frames;
mod full_disk;
mod grow;
mod interfaces;
mod ipv6;
mod lans;
mod members;
mod metrics;
mod owners;
mod pools;
mod rights;
mod rollout;
mod simulated_ipvs;
mod slow;
mod tenant;
mod unit;
mod unread_log;
