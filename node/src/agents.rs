//! Remembers over restarts on which nodes an agent runs. While all agents are replaced, the list of their pods is short, and a node that
//! starts then would take itself for a majority.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The file in the node's state folder.
pub(crate) const FILE: &str = "agents.json";

/// Nodes that have or had an agent, with the agent's last address.
pub(crate) type Agents = BTreeMap<String, IpAddr>;
