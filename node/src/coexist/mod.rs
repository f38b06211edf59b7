//! `--coexist`: ferrolb shares a cluster with other load balancers and service proxies. Internal.
//!
//! The [`record`] says which roles ferrolb has. Where it is silent, ferrolb takes only a role that is evidently vacant. An agent restarts
//! its components when its role changes.

pub mod built_in;
mod evidence;
pub mod follow;
pub(crate) mod launch;
mod observer;
pub mod record;
pub(crate) mod role;
pub(crate) mod supervisor;
pub mod workload;
