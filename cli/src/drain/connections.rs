//! Counts the established connections that still pass through a drained node, because the new owners of its VIPs forward them to it.

use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::quote::harmless;
use ferrolb_node::internal::status::NodeStatus;
use ferrolb_proxy::internal::HAND_BACK_NOTE;

use crate::error::{Error, print};
use crate::explain::run_on_node;

/// The timeout for querying an agent through pod exec.
const EXEC_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two connection counts during `ferrolb drain --wait`.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// Queries the agent on `node`, through pod exec, for the number of connections that still pass through the drained node.
pub(super) async fn in_cluster(
    client: &kube::Client,
    agents: &ObjectKey,
    node: &str,
) -> Result<usize, Error> {
    let command = ["/ferrolb", "status", "--kept-connections"];
    let answer = run_on_node(client, agents, node, &command, EXEC_TIMEOUT).await;
    let count = answer.and_then(|text| {
        text.trim()
            .parse()
            .map_err(|_| "the agent's response is not a number".to_owned())
    });
    count.map_err(|why| {
        Error::Failed(format!(
            "{why}. `ferrolb status --kept-connections` on the node shows them too"
        ))
    })
}

/// The status of a node in a cluster, without its Services. If the agent cannot be reached, [`in_cluster`] reports why.
pub(super) async fn status_in_cluster(
    client: &kube::Client,
    agents: &ObjectKey,
    node: &str,
) -> Option<NodeStatus> {
    let command = ["/ferrolb", "status", "--output=json", "--namespace=-"];
    let answer = run_on_node(client, agents, node, &command, EXEC_TIMEOUT).await;
    serde_json::from_str(&answer.ok()?).ok()
}

/// Prints the node's warnings that a drain resets its connections.
pub(super) fn warn_of_resets(status: &NodeStatus) -> Result<(), Error> {
    let mut notes = status
        .notes
        .iter()
        .filter(|note| note.starts_with(HAND_BACK_NOTE));
    notes.try_for_each(|note| print(format!("Warning: {}.\n", harmless(note)).as_bytes()))
}

/// Prints the number of connections that still pass through the drained node. With a `deadline`, waits until there are none.
pub(super) fn report(
    deadline: Option<Instant>,
    mut count: impl FnMut() -> Result<usize, Error>,
) -> Result<(), Error> {
    let mut shown = String::new();
    loop {
        let text = match count() {
            Ok(0) => return print(b"No connections to its former VIPs pass through the node.\n"),
            Ok(1) => {
                "1 connection still passes through the node, and will break if the node is powered off".to_owned()
            }
            Ok(count) => {
                format!("{count} connections still pass through the node, and will break if the node is powered off")
            }
            Err(error) => format!(
                "The number of connections that still pass through the node is unknown: {}",
                harmless(&error.to_string())
            ),
        };
        match deadline {
            None => return print(format!("{text}.\nAdd --wait to wait for them.\n").as_bytes()),
            Some(at) if Instant::now() >= at => {
                return Err(Error::Failed(format!(
                    "{text}. Increase --timeout to wait longer"
                )));
            }
            Some(_) => {}
        }
        if text != shown {
            eprintln!("{text}.");
            shown = text;
        }
        std::thread::sleep(WAIT_INTERVAL);
    }
}
