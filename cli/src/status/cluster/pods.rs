//! Reads from the agents' pods why an agent is not running.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

const AGENT_LABELS: &str = "app.kubernetes.io/name=ferrolb,app.kubernetes.io/component=node";
/// The time that a new pod gets to pull its image and start.
const STARTUP_GRACE: SignedDuration = SignedDuration::from_mins(2);

/// The agent's pod on each node.
pub(super) type AgentPods = BTreeMap<String, AgentPod>;

#[derive(Debug)]
pub(super) struct AgentPod {
    /// Whether the agent is in a crash loop. Its Lease may still look fresh, because each restart may renew it.
    pub(super) is_crashing: bool,
    /// The kubelet reports an error for the agent's pod.
    pub(super) is_failing: bool,
    /// The pod is new, and has not failed.
    pub(super) is_starting: bool,
    /// The cause to show if the pod's agent does not renew its Lease. Omits the pod's name, so that nodes with one cause share a line.
    pub(super) cause: String,
}

pub(super) async fn list(client: &Client, namespace: &str) -> Result<AgentPods, kube::Error> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let labelled = ListParams::default().labels(AGENT_LABELS);
    Ok(by_node(pods.list(&labelled).await?.items, Timestamp::now()))
}

/// Indexes the agents' pods by node. If a node has two during a rollout, the older one is used until it is deleted.
pub(super) fn by_node(mut pods: Vec<Pod>, now: Timestamp) -> AgentPods {
    pods.sort_by_key(|pod| {
        (
            pod.metadata.deletion_timestamp.is_some(),
            pod.creation_timestamp(),
        )
    });
    let read = |pod: Pod| {
        let kubectl = format!("kubectl -n {}", pod.namespace()?);
        let age = pod.creation_timestamp().map(|at| now.duration_since(at.0));
        let status = pod.status.unwrap_or_default();
        let state = state(&status);
        let is_crashing = state == "CrashLoopBackOff" || has_crashed(&status);
        let is_failing = is_crashing || ["BackOff", "Err"].iter().any(|word| state.contains(word));
        let is_starting = !is_failing && age.is_some_and(|age| age < STARTUP_GRACE);
        let cause = match state.as_str() {
            "Running" => format!(
                "the agent pod runs, but does not renew its Lease: see `{kubectl} logs POD`"
            ),
            _ if is_crashing => {
                format!("the agent pod is in state {state}: see `{kubectl} logs --previous POD`")
            }
            _ => format!("the agent pod is in state {state}: see `{kubectl} describe pod POD`"),
        };
        Some((
            node(pod.spec?)?,
            AgentPod {
                is_crashing,
                is_failing,
                is_starting,
                cause,
            },
        ))
    };
    pods.into_iter().rev().filter_map(read).collect()
}

/// Whether a container has exited with an error, and has not been restarted yet.
fn has_crashed(status: &PodStatus) -> bool {
    let containers = status.container_statuses.iter().flatten();
    let mut exits = containers.filter_map(|c| c.state.as_ref()?.terminated.as_ref());
    exits.any(|exit| exit.exit_code != 0)
}

/// The name of a DaemonSet pod's node. Until the pod is scheduled, only its node affinity has that name.
fn node(spec: PodSpec) -> Option<String> {
    spec.node_name.or_else(|| {
        let affinity = spec.affinity?.node_affinity?;
        let mut required = affinity.required_during_scheduling_ignored_during_execution?;
        let term = required.node_selector_terms.pop()?;
        term.match_fields?.pop()?.values?.pop()
    })
}

/// The pod's state in one word, like the STATUS column of `kubectl get pods`.
fn state(status: &PodStatus) -> String {
    let containers = [&status.init_container_statuses, &status.container_statuses];
    let of_container = containers
        .into_iter()
        .flatten()
        .flatten()
        .find_map(|container| {
            let state = container.state.clone()?;
            let failed = state.terminated.filter(|end| end.exit_code != 0);
            state
                .waiting
                .and_then(|w| w.reason)
                .or_else(|| failed?.reason)
        });
    let mut conditions = status.conditions.iter().flatten();
    let unscheduled = conditions.find(|c| c.type_ == "PodScheduled" && c.status == "False");
    let state = status.reason.clone().or(of_container);
    let state = state.or_else(|| unscheduled?.reason.clone());
    state.or(status.phase.clone()).unwrap_or_default()
}
