//! Sentences about the nodes whose agents are not heard. Pure.

use ferrolb_node::report::view::{Agent, ClusterStatus, NodeStatus};
use ferrolb_speaker::snapshot::Status;

/// A sentence for each node of a cluster whose agent is gone.
pub(super) fn absent_agents(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let gone = status.nodes.iter().filter(|n| n.agent == Agent::Gone);
    let advice = "check the node, and the agent's pod there";
    gone.map(move |n| format!("the agent of node {} is not heard: {advice}", n.name))
}

/// The state of each member whose agent is not heard, and a sentence about it.
pub(crate) fn absent_members(status: &NodeStatus) -> impl Iterator<Item = (Status, String)> {
    status.members.iter().filter_map(|member| {
        let says = match member.state {
            Status::Alive => return None,
            Status::Held => "keeps its addresses, but its agent is away: start the agent, unless it is restarting",
            Status::Dead => "is dead: check the node, its agent and its key",
            Status::Unknown => "has never been heard: start its agent with the same key, and open the members' UDP port",
        };
        Some((member.state, format!("member {} {says}", member.name)))
    })
}
