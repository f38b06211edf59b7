//! Parses one node's answer about a Service, or describes why the node did not answer. Pure.
//!
//! The answer is the output of `ferrolb explain -o json` in the pod of the node's agent. Whoever controls that node can write anything
//! there, so its strings are truncated here and sanitised when displayed.

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::refusal::Refusal;
use serde::{Deserialize, Serialize};

use super::titles::{ELECTION, IN_KERNEL, QUOTED, SUCCEED, THIS_NODE};
use crate::error::NO_SERVICE;
use crate::steps::{CheckStep, Mark};

/// The longest text that is taken from an agent's `ferrolb explain` output, in characters.
const MAX_TEXT_CHARS: usize = 1000;

/// One node's result of `ferrolb explain` for a Service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Answer {
    pub(super) node: String,
    pub(super) mark: Mark,
    /// A message with the node's fault, or with why its state is unknown. Nodes with the same cause have the same message.
    pub(super) says: String,
    /// The underlying error message, from the agent, the kubelet or the API server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) error: String,
    /// The node's role in announcing the Service's VIPs, as a sentence without the leading "this node".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) election: String,
    /// The results of the checks that only the node itself can run.
    #[serde(skip)]
    pub(super) quoted: Vec<CheckStep>,
}

/// Why querying a node's agent through pod exec failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum QueryError {
    /// No agent pod was found behind the agents' headless Service.
    #[error(
        "no agent pod was found: name the agents' headless Service with --agents-service, or run `ferrolb explain` on a node"
    )]
    NoAgents,
    /// The agent pods could not be listed.
    #[error("cannot list the agent pods: {0}")]
    Unlisted(Refusal),
    /// The user has no RBAC permission for `pods/exec`.
    #[error(
        "querying the nodes requires RBAC permission to get and create pods/exec in namespace {namespace}. Alternatively, run `ferrolb \
         explain` on a node (API server error: {said})"
    )]
    Forbidden { namespace: String, said: String },
    /// The agent has exited, but its node is reachable.
    #[error("the agent is not running: {said}")]
    Down {
        /// The last line of the agent's log.
        said: String,
    },
    /// The agent's pod cannot run a command, and it is not ready either.
    #[error(
        "the agent is not ready: `kubectl -n {namespace} get pods -o wide` shows its pod, and `kubectl describe` shows why"
    )]
    Unready { namespace: String },
    /// The API server cannot run a command in a pod that is ready.
    #[error(
        "the API server cannot run a command in the agent's pod: check that it reaches the kubelet, usually at port 10250"
    )]
    Unreached { why: String },
    /// The query to the node timed out.
    #[error("the query timed out: the node or its network is slow or down")]
    TimedOut,
    /// The overall timeout expired before this node was queried.
    #[error("not queried, because other nodes took too long: run `ferrolb explain` on the node")]
    Skipped,
    /// `ferrolb explain` in the agent's pod printed no explanation.
    #[error("the agent gave no explanation: see its log")]
    Failed { why: String },
    /// The agent's output is not in the format that this version expects.
    #[error(
        "the response cannot be read: the agent may run a different version. Run `ferrolb explain` on the node"
    )]
    Unreadable,
}

/// The output and exit code of a pod exec.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Output {
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// The exit code. `None`: the command did not run, or its result is unknown.
    pub(super) code: Option<u8>,
}

/// The fields of a node's JSON explanation that this module reads.
#[derive(Debug, Deserialize)]
struct ExplanationJson {
    steps: Vec<StepJson>,
    around: Vec<ProblemJson>,
}

#[derive(Debug, Deserialize)]
struct StepJson {
    title: String,
    mark: Mark,
    says: String,
}

#[derive(Debug, Deserialize)]
struct ProblemJson {
    origin: String,
    message: String,
}

impl QueryError {
    /// Converts the error to the result for `node`. A stopped agent is a fault; any other error leaves the node's state unknown.
    pub(super) fn of(self, node: &str) -> Answer {
        let says = truncate_line(&self.to_string());
        let mark = match self {
            Self::Down { .. } => Mark::Fault,
            _ => Mark::Unknown,
        };
        let error = match self {
            Self::Unreached { why } | Self::Failed { why } => truncate_line(&why),
            _ => String::new(),
        };
        Answer {
            node: node.to_owned(),
            mark,
            says,
            error,
            election: String::new(),
            quoted: Vec::new(),
        }
    }
}

/// The `ferrolb explain` command line to run in an agent's pod.
pub(super) fn command(
    service: &ObjectKey,
    client: Option<IpAddr>,
    port: Option<u16>,
) -> Vec<String> {
    // Run the binary directly, because the agent's image has no shell.
    let usual = ["/ferrolb", "explain", "-o", "json", &service.to_string()].map(str::to_owned);
    let client = client.map(|client| format!("--client={client}"));
    let port = port.map(|port| format!("--client-port={port}"));
    usual.into_iter().chain(client).chain(port).collect()
}

/// Parses a node's output of `ferrolb explain -o json`.
pub(super) fn read(node: &str, output: &Output) -> Result<Answer, QueryError> {
    let answer = |mark, says: &str| Answer {
        node: node.to_owned(),
        mark,
        says: truncate_line(says),
        error: String::new(),
        election: String::new(),
        quoted: Vec::new(),
    };
    if output.code == Some(NO_SERVICE) {
        let mut answer = answer(Mark::Fault, "the agent does not know the Service");
        answer.error = error_message(&output.stderr);
        return Ok(answer);
    }
    if output.stdout.is_empty() {
        return Err(QueryError::Failed {
            why: error_message(&output.stderr),
        });
    }
    let told: ExplanationJson =
        serde_json::from_slice(&output.stdout).map_err(|_| QueryError::Unreadable)?;
    let steps = || told.steps.iter();
    let kernel = steps().find(|step| step.title == IN_KERNEL);
    let kernel = kernel.ok_or(QueryError::Unreadable)?;
    // Pick a problem from the node's service proxy, because those problems concern the node's own kernel, firewall or ports.
    let problem = told.around.iter().find(|problem| problem.origin == "proxy");
    let problem = problem.map(|problem| problem.message.as_str());
    // A fault in an earlier diagnostic step, such as a missing VIP, also means that the Service is not programmed in the kernel.
    let before = steps().take_while(|step| step.title != IN_KERNEL);
    let before = before.filter(|step| step.title != SUCCEED);
    let fault = before.chain([kernel]).find(|step| step.mark == Mark::Fault);
    let mut answer = match (fault, kernel.mark, problem) {
        (Some(fault), _, problem) => answer(Mark::Fault, problem.unwrap_or(&fault.says)),
        (None, Mark::Good, Some(problem)) => answer(Mark::Warning, problem),
        (None, Mark::Good, None) => answer(Mark::Good, ""),
        (None, mark, _) => answer(mark, &kernel.says),
    };
    if let Some(step) = steps().find(|step| step.title == ELECTION) {
        answer.election = truncate_line(step.says.trim_start_matches(THIS_NODE));
    }
    for title in QUOTED {
        let step = steps().find(|step| step.title == title);
        answer.quoted.extend(step.map(|step| CheckStep {
            title,
            mark: step.mark,
            says: truncate_line(&step.says),
        }));
    }
    if answer.mark != Mark::Good && answer.says.is_empty() {
        Err(QueryError::Unreadable)
    } else {
        Ok(answer)
    }
}

/// Picks one node's result for the diagnostic step `title`, to show for the whole cluster. `order` ranks the results, preferred first.
pub(super) fn quote(
    answers: &[Answer],
    title: &'static str,
    order: [Mark; 3],
) -> Option<CheckStep> {
    let all = answers
        .iter()
        .flat_map(|a| a.quoted.iter().map(|step| (&a.node, step)));
    let (node, step) = order.into_iter().find_map(|mark| {
        all.clone()
            .find(|(_, step)| step.title == title && step.mark == mark)
    })?;
    Some(CheckStep {
        says: format!("{node}: {}", step.says),
        ..step.clone()
    })
}

/// The ranking of per-node results for a check that must pass on every node: the worst result is shown.
pub(super) const WORST_FIRST: [Mark; 3] = [Mark::Fault, Mark::Warning, Mark::Good];
/// The ranking of per-node results for a check that needs to pass on only one node: the best result is shown.
pub(super) const BEST_FIRST: [Mark; 3] = [Mark::Good, Mark::Warning, Mark::Fault];

/// Extracts the error message from ferrolb's stderr or log.
pub(super) fn error_message(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    truncate_line(text.trim().trim_start_matches("ferrolb: "))
}

/// Collapses `text` to one line of at most `MAX_TEXT_CHARS` characters.
fn truncate_line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().take(MAX_TEXT_CHARS).collect();
    words.join(" ").chars().take(MAX_TEXT_CHARS).collect()
}
