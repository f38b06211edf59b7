//! `--coexist`: ferrolb stays on standby wherever MetalLB or kube-proxy is running. Internal.
//!
//! The MetalLB and kube-proxy workloads are the only record of the roles. `ferrolb migrate`, a person or a GitOps tool may change them. An
//! agent watches these workloads, and restarts its components when its role changes.

pub mod follow;
pub(crate) mod launch;
mod observer;
pub(crate) mod role;
pub(crate) mod supervisor;
pub mod workload;
