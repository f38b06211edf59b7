//! The lab tier: announcers alone (`--proxy none`) in network namespaces. It runs on any Linux with root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

#[path = "lab/addresses.rs"]
mod addresses;
#[path = "lab/announce.rs"]
mod announce;
#[path = "lab/arrival.rs"]
mod arrival;
#[path = "lab/bad_input.rs"]
mod bad_input;
#[path = "lab/cleanup.rs"]
mod cleanup;
#[path = "lab/control_plane.rs"]
mod control_plane;
#[path = "lab/crowd.rs"]
mod crowd;
#[path = "lab/drain.rs"]
mod drain;
#[path = "lab/faults.rs"]
mod faults;
#[path = "lab/folders.rs"]
mod folders;
#[path = "lab/frames.rs"]
mod frames;
#[path = "lab/full_disk.rs"]
mod full_disk;
#[path = "lab/grow.rs"]
mod grow;
#[path = "lab/interfaces.rs"]
mod interfaces;
#[path = "lab/ipv6.rs"]
mod ipv6;
#[path = "lab/lans.rs"]
mod lans;
#[path = "lab/members.rs"]
mod members;
#[path = "lab/metrics.rs"]
mod metrics;
#[path = "lab/owners.rs"]
mod owners;
#[path = "lab/pools.rs"]
mod pools;
#[path = "lab/rights.rs"]
mod rights;
#[path = "lab/rollout.rs"]
mod rollout;
#[path = "lab/simulated_ipvs.rs"]
mod simulated_ipvs;
#[path = "lab/slow.rs"]
mod slow;
#[path = "lab/tenant.rs"]
mod tenant;
#[path = "lab/unit.rs"]
mod unit;
#[path = "lab/unread_log.rs"]
mod unread_log;
