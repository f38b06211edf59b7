//! Finds and removes kube-proxy's rules, and hands a node over between the two proxies.

pub(crate) mod handover;
pub(crate) mod leftovers;
