//! The kernel tier: real traffic through the datapath that `FERROLB_PROXY` names. Run it through `make ipvs-tier`,
//! `make nftables-tier` or `lab run`, which boot a VM if this kernel lacks the datapath.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod affinity;
// It uses the product's crates, on which the lab's library does not depend.
#[path = "../lab/arrival.rs"]
mod arrival;
mod bad_input_kernel;
mod bgp;
mod bond;
mod bridges;
mod check;
mod choice;
mod cleanup;
mod cold_start;
mod compat;
mod detect_local;
mod direct;
mod dns_cache;
mod dns_rollout;
mod early;
mod exec;
mod external;
mod external_arp;
mod faults;
mod filters;
mod flows;
mod foreign;
mod hand_back;
mod health;
mod host_settings;
mod hostport;
mod leaving;
mod legacy;
mod localhost;
mod losses;
mod manual;
mod many;
mod marks;
mod matrix;
mod pmtu;
mod policy;
mod preflight;
mod random;
mod ranking;
mod reply_path;
mod restart;
mod restart_cluster;
mod rows;
mod saved;
mod scheduler;
mod sctp;
mod switch;
mod tampered;
mod traffic;
// These tests run here too, so that the systemd units start with each datapath.
#[path = "../lab/unit.rs"]
mod unit;
mod unreachable;
mod users;
mod vlan;
