//! Queries a cluster's agents by running `ferrolb explain` through pod exec. The API server authenticates the user, applies RBAC
//! and writes the audit log, so the agents need no port, certificate or permission for these queries.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::refusal::Refusal;
use ferrolb_source::cluster::access::refusal;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::api::{AttachParams, ListParams, LogParams};
use kube::{Api, Client};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::answer::{Answer, Output, QueryError, error_message, read};

/// The timeout for querying all nodes.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for querying one node.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// How many nodes are queried concurrently.
const MAX_CONCURRENT_NODES: usize = 16;
/// The size limit for each of a node's stdout and stderr.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// The limit on the last line of an agent's log, in bytes.
const MAX_LOG_LINE_BYTES: i64 = 4096;
/// The agent's container in its pod.
const CONTAINER: &str = "node";

/// The pod of a node's agent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Agent {
    pod: String,
    /// The pod passes its readiness probe.
    ready: bool,
    /// The pod is terminating.
    terminating: bool,
}

/// Runs `command` in every agent pod, and parses the `ferrolb explain` output. `agents`: the headless Service that selects those pods.
pub(super) async fn all(
    client: &Client,
    agents: &ObjectKey,
    command: &[String],
) -> Result<Vec<Answer>, QueryError> {
    let end = Instant::now() + TOTAL_TIMEOUT;
    let mut waiting = list(client, agents, end).await?.into_iter();
    if waiting.len() == 0 {
        return Err(QueryError::NoAgents);
    }
    let pods = Api::<Pod>::namespaced(client.clone(), agents.namespace());
    let (mut answers, mut running) = (Vec::new(), JoinSet::new());
    loop {
        while running.len() < MAX_CONCURRENT_NODES
            && Instant::now() < end
            && let Some((node, agent)) = waiting.next()
        {
            let (pods, command) = (pods.clone(), command.to_vec());
            let end = end.min(Instant::now() + NODE_TIMEOUT);
            running.spawn(async move {
                let asked = timeout_at(end, exec_in_pod(&pods, &agent, command)).await;
                let answer = asked.unwrap_or(Err(QueryError::TimedOut));
                answer
                    .and_then(|output| read(&node, &output))
                    .map_err(|why| (node, why))
            });
        }
        match running.join_next().await {
            Some(Ok(Ok(answer))) => answers.push(answer),
            // Abort at the first RBAC denial of `pods/exec`, because exec would be denied for the other agent pods too.
            Some(Ok(Err((_, why @ QueryError::Forbidden { .. })))) => return Err(why),
            Some(Ok(Err((node, why)))) => answers.push(why.of(&node)),
            Some(Err(error)) => tracing::debug!("a node query ended early: {error}"),
            None => break,
        }
    }
    answers.extend(waiting.map(|(node, _)| QueryError::Skipped.of(&node)));
    answers.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(answers)
}

/// Runs a command on one node. Returns its output, or why there is none.
pub(crate) async fn run_on_node(
    client: &Client,
    agents: &ObjectKey,
    node: &str,
    command: &[&str],
    limit: Duration,
) -> Result<String, String> {
    let end = Instant::now() + limit;
    let output = async {
        let agent = list(client, agents, end)
            .await?
            .remove(node)
            .ok_or(QueryError::NoAgents)?;
        let pods = Api::<Pod>::namespaced(client.clone(), agents.namespace());
        let command = command.iter().map(|word| word.to_string()).collect();
        timeout_at(end, exec_in_pod(&pods, &agent, command))
            .await
            .unwrap_or(Err(QueryError::TimedOut))
    };
    match output.await {
        Ok(output) if output.code == Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into()),
        Ok(output) => Err(error_message(&output.stderr)),
        Err(QueryError::NoAgents) => {
            Err("the node's agent pod was not found: check --agents-service".into())
        }
        Err(QueryError::Forbidden { namespace, .. }) => Err(format!(
            "querying the agent requires RBAC permission to get and create pods/exec in namespace {namespace}"
        )),
        Err(other) => Err(other.to_string()),
    }
}

async fn list(
    client: &Client,
    agents: &ObjectKey,
    end: Instant,
) -> Result<BTreeMap<String, Agent>, QueryError> {
    let slices = Api::<EndpointSlice>::namespaced(client.clone(), agents.namespace());
    let label = format!("kubernetes.io/service-name={}", agents.name());
    let labelled = ListParams::default().labels(&label);
    let slices = match timeout_at(end, slices.list(&labelled)).await {
        Ok(Ok(list)) => list.items,
        Ok(Err(error)) => {
            let right = "list endpointslices.discovery.k8s.io";
            return Err(QueryError::Unlisted(refusal(&error, right)));
        }
        Err(_) => {
            let why = "the request timed out".to_owned();
            return Err(QueryError::Unlisted(Refusal::Unanswered { why }));
        }
    };
    Ok(by_node(slices))
}

/// The agent pod on each node, by node name. While a pod is replaced, a node may have two.
fn by_node(slices: Vec<EndpointSlice>) -> BTreeMap<String, Agent> {
    let mut agents: BTreeMap<String, Agent> = BTreeMap::new();
    for endpoint in slices
        .into_iter()
        .filter_map(|slice| slice.endpoints)
        .flatten()
    {
        let pod = endpoint
            .target_ref
            .filter(|target| target.kind.as_deref() == Some("Pod"));
        let (Some(node), Some(pod)) = (endpoint.node_name, pod.and_then(|pod| pod.name)) else {
            continue;
        };
        let conditions = endpoint.conditions.unwrap_or_default();
        let agent = Agent {
            pod,
            // The agents' Service sets `publishNotReadyAddresses`, so only `serving` shows a pod's readiness.
            ready: conditions.serving.unwrap_or(true),
            terminating: conditions.terminating.unwrap_or(false),
        };
        let better =
            |known: &Agent| (agent.terminating, !agent.ready) < (known.terminating, !known.ready);
        if agents.get(&node).is_none_or(better) {
            agents.insert(node, agent);
        }
    }
    agents
}

/// Runs `command` in an agent's pod.
async fn exec_in_pod(
    pods: &Api<Pod>,
    agent: &Agent,
    command: Vec<String>,
) -> Result<Output, QueryError> {
    let how = AttachParams::default().container(CONTAINER).stdin(false);
    let mut process = match pods.exec(&agent.pod, command, &how).await {
        Ok(process) => process,
        Err(error) => return Err(refused(pods, agent, &error).await),
    };
    let status = process.take_status();
    let ended = async {
        match status {
            Some(status) => Ok(status.await),
            None => Ok(None),
        }
    };
    // Read stdout and stderr concurrently, because an unread stream blocks the other.
    let (stdout, stderr, status) = tokio::try_join!(
        read_limited(process.stdout()),
        read_limited(process.stderr()),
        ended
    )?;
    let status = status.unwrap_or_default();
    match code(&status) {
        None => Err(diagnose_exec_failure(pods, agent, status.message.unwrap_or_default()).await),
        code => Ok(Output {
            stdout,
            stderr,
            code,
        }),
    }
}

/// Classifies the error of a failed exec request.
async fn refused(pods: &Api<Pod>, agent: &Agent, error: &kube::Error) -> QueryError {
    let namespace = pods.namespace().unwrap_or_default().to_owned();
    match (refusal(error, "create pods/exec"), error) {
        (Refusal::Forbidden { said, .. }, _) => QueryError::Forbidden { namespace, said },
        // The API server relays the kubelet's message.
        (_, kube::Error::Api(status)) => {
            diagnose_exec_failure(pods, agent, status.message.clone()).await
        }
        (refusal, _) => diagnose_exec_failure(pods, agent, refusal.to_string()).await,
    }
}

/// Diagnoses a pod that cannot run the command. If the kubelet returns an unready pod's log, the node is up and the agent is down.
async fn diagnose_exec_failure(pods: &Api<Pod>, agent: &Agent, why: String) -> QueryError {
    if agent.ready {
        return QueryError::Unreached { why };
    }
    let last = LogParams {
        container: Some(CONTAINER.to_owned()),
        tail_lines: Some(1),
        limit_bytes: Some(MAX_LOG_LINE_BYTES),
        ..LogParams::default()
    };
    match pods.logs(&agent.pod, &last).await {
        Ok(last) => QueryError::Down {
            said: error_message(last.as_bytes()),
        },
        Err(error) => {
            tracing::debug!("the log of {} cannot be read: {error}", agent.pod);
            QueryError::Unready {
                namespace: pods.namespace().unwrap_or_default().to_owned(),
            }
        }
    }
}

/// Reads a stream to its end. Fails at `MAX_OUTPUT_BYTES`.
async fn read_limited(output: Option<impl AsyncRead + Unpin>) -> Result<Vec<u8>, QueryError> {
    let mut bytes = Vec::new();
    if let Some(output) = output {
        let read = output.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await;
        if read.map_or(true, |count| count as u64 == MAX_OUTPUT_BYTES) {
            return Err(QueryError::Unreadable);
        }
    }
    Ok(bytes)
}

/// The exit code, as the API server reports it (`k8s.io/apimachinery/pkg/util/remotecommand`). `None`: the command did not run.
fn code(status: &Status) -> Option<u8> {
    if status.status.as_deref() == Some("Success") {
        return Some(0);
    }
    let causes = status
        .details
        .iter()
        .flat_map(|details| details.causes.iter().flatten());
    let mut codes = causes.filter(|cause| cause.reason.as_deref() == Some("ExitCode"));
    codes.next()?.message.as_ref()?.parse().ok()
}
