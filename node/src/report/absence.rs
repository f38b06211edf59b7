//! Finds the cause of a member's silence in the API, so that the status does not blame a firewall for a reboot. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::view::Endpoint;
use ferrolb_speaker::snapshot::{Member, Status};

/// The explanation for an unresponsive agent if the Node's `Ready` condition is not True.
pub const NODE_NOT_READY: &str = "the Node is NotReady, so it may be down or rebooting";
/// The explanation for an unresponsive agent if the DaemonSet has no pod on the node.
pub const NO_AGENT_POD: &str =
    "the node has no agent pod: check the DaemonSet's events, nodeSelector and tolerations";
const POD_NOT_READY: &str = "the agent pod is not ready: `ferrolb status --kubeconfig` shows why";
/// The message for an agent that reaches no other member, if no other agent is known to work.
pub const ALONE_WITH_CAUSE: &str =
    "it hears none of the other members, because their nodes or agents are not up";

/// Why each unresponsive member is down, by node name, where the API shows a cause. `pods`: the endpoints of the agents' headless Service.
pub(super) fn causes<'a>(
    me: &str,
    members: &'a [Member],
    unready_nodes: &BTreeSet<String>,
    pods: impl Iterator<Item = &'a Endpoint>,
) -> BTreeMap<&'a str, &'static str> {
    let mut ready = BTreeMap::new();
    for pod in pods {
        *ready.entry(pod.node.as_deref()).or_insert(false) |= pod.serving;
    }
    let cause = |name: &'a str| match ready.get(&Some(name)) {
        _ if unready_nodes.contains(name) => Some((name, NODE_NOT_READY)),
        // Unless the agents' EndpointSlices show this running agent as ready, they are no evidence about the other agents.
        _ if ready.get(&Some(me)) != Some(&true) => None,
        None => Some((name, NO_AGENT_POD)),
        Some(false) => Some((name, POD_NOT_READY)),
        Some(true) => None,
    };
    let silent = members.iter().filter(|m| m.status != Status::Alive);
    silent.filter_map(|m| cause(&m.name)).collect()
}
