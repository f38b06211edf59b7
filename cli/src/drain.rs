//! `ferrolb drain` and `ferrolb undrain`: move a node's VIPs to other nodes before maintenance.
//!
//! A local drain is stored as a file in the agent's state directory. In a cluster, a drain is a Node annotation, which every agent
//! reads. Both persist until `ferrolb undrain`.

pub(crate) mod connections;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use ferrolb_api::ObjectKey;
use ferrolb_api::annotations::DRAIN;
use ferrolb_node::config::{DEFAULT_AGENTS, DEFAULT_SOCKET};
use ferrolb_node::control_plane;
use ferrolb_node::internal::status::NodeStatus;
use ferrolb_node::lock::StateLock;
use ferrolb_node::orders;

use crate::api;
use crate::args::{seconds, service_key};
use crate::error::{Error, print};
use crate::nodes;
use crate::status;

/// How often to poll the progress of a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long an agent may take to notice a drain or undrain.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of VIPs or Services listed in a message.
const MAX_NAMED_ITEMS: usize = 5;

pub(crate) const EXAMPLES: &str = "\
Examples:
  Drain a cluster node, from any machine:
    ferrolb drain node-a
  Also wait up to ten minutes for its connections to close:
    ferrolb drain node-a --wait --timeout 600
  Drain the local agent:
    ferrolb drain --state /var/lib/ferrolb
  Move the control-plane VIP off this machine:
    ferrolb drain --control-plane

The node announces each VIP until another node takes over, so there is no gap.
Open TCP connections still pass through the node, and break if it is powered
off. A VIP stays if no other node can announce it. The drain survives restarts
and lasts until `ferrolb undrain`.

`kubectl cordon` does less: it moves only the VIPs whose sessions survive a
move, and withdraws no BGP route.

Exit codes: 0 the node announces no VIPs, 1 an error, or VIPs (with --wait, also
connections) remain after --timeout, 2 invalid arguments.";

pub(crate) const UNDRAIN_EXAMPLES: &str = "\
Examples:
  ferrolb undrain node-a
  ferrolb undrain --state /var/lib/ferrolb

A VIP moves back only if this node is preferred for it. A cordoned node remains
the last choice on layer 2 until `kubectl uncordon`.

Exit codes: 0 done, 1 an error, 2 invalid arguments.";

/// The arguments that select the node to drain or undrain.
#[derive(Debug, Args)]
pub(crate) struct NodeChoice {
    /// Name of a cluster node
    #[arg(value_name = "NODE", required_unless_present_any = ["state", "socket", "control_plane"])]
    node: Option<String>,

    /// Target the local agent with this --state directory, not a cluster
    #[arg(
        long,
        value_name = "DIR",
        conflicts_with = "node",
        default_value_if("control_plane", "true", control_plane::DEFAULT_STATE)
    )]
    state: Option<PathBuf>,

    /// Target the control-plane VIP on this machine
    #[arg(long, conflicts_with = "node")]
    control_plane: bool,

    /// The local agent's Unix socket [default: /run/ferrolb/node.sock]
    #[arg(
        long,
        value_name = "FILE",
        requires = "state",
        default_value_if("control_plane", "true", control_plane::DEFAULT_SOCKET)
    )]
    socket: Option<PathBuf>,

    /// Path to the kubeconfig [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", requires = "node", num_args = 0..=1)]
    kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME", requires = "node")]
    context: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    choice: NodeChoice,

    /// Namespace of the pools and ServiceL2Status objects
    #[arg(long, value_name = "NAME", default_value = ferrolb_source::decode::METALLB_NAMESPACE)]
    namespace: String,

    /// Headless Service that selects the agent pods in the cluster
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = DEFAULT_AGENTS, value_parser = service_key)]
    agents_service: ObjectKey,

    /// Also wait for connections through the node to close
    #[arg(long, conflicts_with = "control_plane")]
    wait: bool,

    /// Seconds to wait for the VIPs to move, and then for --wait
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    timeout: Duration,
}

impl DrainArgs {
    /// The deadline for connections to end, counted from now. `None` without `--wait`.
    fn deadline(&self) -> Option<Instant> {
        self.wait.then(|| Instant::now() + self.timeout)
    }
}

/// Drains a node, and waits until it announces no VIPs.
pub(crate) fn drain(args: &DrainArgs) -> Result<(), Error> {
    change(&args.choice, Some(args))
}

/// Cancels a node's drain.
pub(crate) fn undrain(choice: &NodeChoice) -> Result<(), Error> {
    change(choice, None)
}

fn change(choice: &NodeChoice, drain: Option<&DrainArgs>) -> Result<(), Error> {
    match (&choice.node, &choice.state) {
        (Some(node), _) => in_cluster(choice, node, drain),
        (None, Some(state)) => change_local(choice, state, drain),
        (None, None) => Err(Error::Usage(
            "name a cluster node, or pass the local agent's --state directory".into(),
        )),
    }
}

fn change_local(choice: &NodeChoice, state: &Path, args: Option<&DrainArgs>) -> Result<(), Error> {
    let drain = args.is_some();
    nodes::check_state(state)?;
    orders::drain(state, drain)
        .map_err(|error| Error::Failed(format!("{}: {error}; are you root?", state.display())))?;
    let socket = choice
        .socket
        .as_deref()
        .unwrap_or(Path::new(DEFAULT_SOCKET));
    if let Err(error) = status::node(socket) {
        // A running agent holds the state directory's lock. If that agent cannot be queried, it may still be announcing VIPs.
        if StateLock::take(state).is_err() {
            return Err(Error::Failed(format!(
                "{error}. The node on this machine {} drained, but its remaining VIPs are unknown",
                if drain { "is" } else { "is no longer" }
            )));
        }
        if args.is_some_and(|args| args.wait) {
            return Err(Error::Failed("no agent runs here, so --wait cannot count the connections that the kernel may still forward: start the agent, which will be drained, and run this again".into()));
        }
        return print(if drain {
            b"ferrolb is not running here. It will be drained when it starts.\n".as_slice()
        } else {
            b"ferrolb is not running here. It will not be drained when it starts.\n"
        });
    }
    let began = Instant::now();
    while is_draining(&status::node(socket)?) != drain {
        if began.elapsed() <= NOTICE_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        } else if drain {
            let _ = orders::drain(state, false);
            return Err(Error::Failed(format!(
                "the agent at {} did not detect the request, so {} is not its --state directory. Nothing has changed",
                socket.display(),
                state.display()
            )));
        } else {
            return print(b"This node is still cordoned, its Node has the annotation ferrolb.io/drain, or the other proxy on this machine does not serve. So other nodes are still preferred for VIPs.\n");
        }
    }
    let Some(args) = args else {
        return print(b"This node can announce VIPs again.\n");
    };
    wait(args, "This node", "VIPs", || {
        let status = status::node(socket)?;
        let own = status.services.iter().flat_map(|s| &s.addresses);
        let own = own.filter(|a| {
            a.node.as_deref() == Some(&*status.node)
                || a.bgp.as_ref().is_some_and(|route| route.withheld.is_none())
        });
        let held = status
            .control_plane
            .iter()
            .filter(|plane| plane.holder.as_ref() == Some(&status.node));
        let all = own.map(|a| a.ip).chain(held.map(|plane| plane.address));
        Ok(all.map(|ip| ip.to_string()).collect())
    })?;
    let status = status::node(socket)?;
    if status.control_plane.is_some() {
        return Ok(());
    }
    connections::warn_of_resets(&status)?;
    connections::report(args.deadline(), || status::kept_connections(socket))
}

fn is_draining(status: &NodeStatus) -> bool {
    let own = status.members.iter().find(|m| m.name == status.node);
    own.is_some_and(|m| m.draining)
}

fn in_cluster(choice: &NodeChoice, node: &str, args: Option<&DrainArgs>) -> Result<(), Error> {
    let runtime = api::runtime()?;
    let connection = api::connect(choice.kubeconfig.clone().flatten(), choice.context.clone());
    let connection = runtime
        .block_on(connection)
        .map_err(nodes::add_standalone_hint)?;
    let changed = runtime.block_on(nodes::annotate(
        &connection,
        node,
        DRAIN,
        args.map(|_| "true".to_owned()),
    ))?;
    if let Some(args) = args {
        wait(args, node, "Services", || {
            let mut all = runtime.block_on(nodes::announced(&connection, &args.namespace))?;
            let mut routed = runtime.block_on(nodes::routed(&connection, &args.namespace))?;
            Ok(all
                .remove(node)
                .into_iter()
                .chain(routed.remove(node))
                .flatten()
                .collect())
        })?;
        let status = connections::status_in_cluster(&connection.client, &args.agents_service, node);
        if let Some(status) = runtime.block_on(status) {
            connections::warn_of_resets(&status)?;
        }
        let count = || connections::in_cluster(&connection.client, &args.agents_service, node);
        return connections::report(args.deadline(), || runtime.block_on(count()));
    }
    let cordoned = changed.spec.and_then(|spec| spec.unschedulable) == Some(true);
    let text = if cordoned {
        format!(
            "{node} is still cordoned, so it is the last choice for VIPs on layer 2 until `kubectl uncordon {node}`.\n"
        )
    } else {
        format!(
            "{node} can announce VIPs again, unless `ferrolb drain --state` drained it on the machine itself.\n"
        )
    };
    print(text.as_bytes())
}

/// Waits until `left` returns an empty set, and prints the progress. `what` names the items: VIPs or Services.
fn wait(
    args: &DrainArgs,
    node: &str,
    what: &str,
    mut left: impl FnMut() -> Result<BTreeSet<String>, Error>,
) -> Result<(), Error> {
    let began = Instant::now();
    let mut before = None;
    loop {
        let left = left()?;
        if left.is_empty() {
            return print(format!("{node} announces no {what}.\n").as_bytes());
        }
        if before.replace(left.len()) != Some(left.len()) {
            eprintln!("{node} still announces {what}: {}", left.len());
        }
        if began.elapsed() >= args.timeout {
            let mut named: Vec<&str> = left
                .iter()
                .take(MAX_NAMED_ITEMS)
                .map(String::as_str)
                .collect();
            if left.len() > MAX_NAMED_ITEMS {
                named.push("and more");
            }
            return Err(Error::Failed(format!(
                "{node} still announces {what} ({}), probably because no other node can: `ferrolb status{}` shows why. The node hands \
                 them over as soon as another node is eligible; this command waited for {} s",
                named.join(", "),
                if args.choice.control_plane {
                    " --control-plane"
                } else {
                    ""
                },
                args.timeout.as_secs()
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
