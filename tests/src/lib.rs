//! The lab: namespaces that act as nodes, pods and a client on one LAN, the servers and traffic in them, and a VM for machines
//! whose kernel has no IPVS. Tests and the demo are built from these parts.
//!
//! This is test code: if something cannot be set up, it ends the test with a message that says what was needed, so panics are
//! acceptable. Unlike the product, it may run other programs (`ip`, `nft`, `ipvsadm`, `nginx`).
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod arp;
pub mod attempts;
pub mod built;
pub mod capture;
pub mod client;
pub mod cluster;
pub mod control_plane;
pub mod crowd;
pub mod datapath;
pub mod demo;
pub mod direct;
pub mod dns;
pub mod failover;
pub mod kept;
pub mod kernel_modules;
pub mod lan;
pub mod late;
pub mod load;
pub mod manifests;
pub mod manual;
pub mod metallb;
pub mod need;
pub mod netns;
pub mod node;
pub mod paths;
pub mod plane;
pub mod pod;
pub mod pod_net;
pub mod process;
pub mod proxies;
pub mod random;
pub mod report;
pub mod router;
pub mod rows;
mod seccomp;
pub mod servers;
pub mod settle;
pub mod simulated_ipvs;
pub mod solo;
pub mod stall;
pub mod streams;
pub mod timers;
pub mod usage;
pub mod vm;
pub mod wait;

/// Whether the long variants of tests are asked for. `make long` runs them with the release program.
pub fn long() -> bool {
    std::env::var_os("FERROLB_LONG").is_some()
}
