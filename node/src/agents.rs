//! Persists the list of nodes that run an agent. While all agents are being replaced, the pod list is incomplete, and a starting node would
//! otherwise consider itself a majority.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The file in the state directory that stores the agent list.
pub(crate) const FILE: &str = "agents.json";

/// Nodes that have or had an agent, with the agent's last known IP.
pub(crate) type Agents = BTreeMap<String, IpAddr>;
