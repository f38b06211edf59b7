//! `ferrolb rebalance`: spreads the load-balancer IPs evenly over the nodes.
//!
//! The command sends its request to one node, which passes it to the elected member that moves the VIPs. The request expires if the
//! command is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use clap::Args;
use ferrolb_api::annotations::REBALANCE;
use ferrolb_api::quote::harmless;
use ferrolb_node::config::DEFAULT_SOCKET;
use ferrolb_node::orders;
use ferrolb_speaker::snapshot::Status;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::ListParams;

use crate::args::seconds;
use crate::error::{Error, print};
use crate::{api, nodes, status};

/// How often to check the progress of a rebalance.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// If no VIP moves for this long, the rebalance is over: the elected leader looks for another move every ten seconds.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) const EXAMPLES: &str = "\
Examples:
  Preview the moves in a cluster, then apply them:
    ferrolb rebalance
    ferrolb rebalance --yes
  In standalone mode, on any member:
    ferrolb rebalance --state /var/lib/ferrolb --yes

VIPs do not move back when a node returns, because a move may send UDP flows to
another pod. This command moves only as many VIPs as necessary, one at a time,
and each stays reachable. A VIP moves only to an eligible node with an equal or
higher preference.

Exit codes: 0 done or previewed, 1 an error or a timeout, 2 invalid arguments.";

#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// Move the VIPs; by default, only show how many would move
    #[arg(long)]
    yes: bool,

    /// Target the local agent with this --state directory, not a cluster
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,

    /// The local agent's Unix socket [default: /run/ferrolb/node.sock]
    #[arg(long, value_name = "FILE", requires = "state")]
    socket: Option<PathBuf>,

    /// Path to the kubeconfig [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", conflicts_with = "state", num_args = 0..=1)]
    kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME", conflicts_with = "state")]
    context: Option<String>,

    /// Namespace of the pools and ServiceL2Status objects
    #[arg(long, value_name = "NAME", default_value = ferrolb_source::decode::METALLB_NAMESPACE)]
    namespace: String,

    /// Seconds to wait for the VIPs to move
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = seconds)]
    timeout: Duration,
}

/// How many VIPs each node announces. Nodes that are gone or drained are left out.
type Loads = BTreeMap<String, usize>;

/// Prints the rebalance plan, and runs it with `--yes`.
pub(crate) fn rebalance(args: &RebalanceArgs) -> Result<(), Error> {
    match &args.state {
        Some(state) => rebalance_local(args, state),
        None => in_cluster(args),
    }
}

fn rebalance_local(args: &RebalanceArgs, state: &Path) -> Result<(), Error> {
    nodes::check_state(state)?;
    let socket = args.socket.as_deref().unwrap_or(Path::new(DEFAULT_SOCKET));
    let loads = || {
        let members = status::node(socket)?.members.into_iter();
        let able = members.filter(|m| m.state == Status::Alive && !m.draining);
        Ok(able.map(|m| (m.name, m.addresses)).collect())
    };
    run(args, loads, |until| {
        orders::rebalance(state, until)
            .map_err(|error| Error::Failed(format!("{}: {error}; are you root?", state.display())))
    })
}

fn in_cluster(args: &RebalanceArgs) -> Result<(), Error> {
    let runtime = api::runtime()?;
    let connection = api::connect(args.kubeconfig.clone().flatten(), args.context.clone());
    let connection = runtime
        .block_on(connection)
        .map_err(nodes::add_standalone_hint)?;
    let failed = |error: kube::Error, what: &str| api::failed(&connection, &error, what);
    let agents = runtime.block_on(status::cluster::heartbeats(&connection.client));
    let agents = agents.map_err(|error| failed(error, "list leases.coordination.k8s.io"))?;
    let drained = Api::<k8s_openapi::api::core::v1::Node>::all(connection.client.clone());
    let drained = runtime.block_on(drained.list(&ListParams::default()));
    let drained = drained.map_err(|error| failed(error, "list nodes"))?;
    let drained = drained.items.into_iter().filter(nodes::is_drained);
    let drained: BTreeSet<String> = drained.filter_map(|node| node.metadata.name).collect();
    let live = agents
        .into_iter()
        .filter(|(_, heartbeat)| heartbeat.is_fresh());
    let live: Vec<String> = live.map(|(name, _)| name).collect();
    let Some(asked) = live.first() else {
        return Err(Error::Failed(
            "no agent runs in this cluster: `ferrolb status` shows the nodes".into(),
        ));
    };
    let addresses = runtime.block_on(nodes::addresses_by_status(&connection))?;
    let loads = || {
        let all = nodes::announced_addresses(&connection, &args.namespace, &addresses);
        let all = runtime.block_on(all)?;
        let able = live.iter().filter(|name| !drained.contains(*name));
        let load = |name: &String| all.get(name).map_or(0, BTreeSet::len);
        Ok(able.map(|name| (name.clone(), load(name))).collect())
    };
    run(args, loads, |until| {
        let until = until.and_then(|until| Timestamp::from_second(until).ok());
        let until = until.map(|until| until.to_string());
        let asked = nodes::annotate(&connection, asked, REBALANCE, until);
        runtime.block_on(asked).map(drop)
    })
}

/// Plans and runs a rebalance. `ask` requests rebalancing until a Unix time in seconds, or cancels it with `None`.
fn run(
    args: &RebalanceArgs,
    mut loads: impl FnMut() -> Result<Loads, Error>,
    ask: impl Fn(Option<i64>) -> Result<(), Error>,
) -> Result<(), Error> {
    let plan = Plan::of(&loads()?);
    print(plan.table().as_bytes())?;
    if plan.moves == 0 {
        return print(b"The VIPs are spread evenly.\n");
    }
    if !args.yes {
        let text = format!(
            "Up to {} would move, one after another.\nUDP flows and clients with affinity may then get another pod.\nTo move them, run the same command with --yes.\n",
            plan.moves
        );
        return print(text.as_bytes());
    }
    let until = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + args.timeout;
    ask(Some(i64::try_from(until.as_secs()).unwrap_or(i64::MAX)))?;
    let ended = wait(args, plan, loads);
    ask(None)?;
    ended
}

/// Waits until no more VIPs can move, and prints the progress.
fn wait(
    args: &RebalanceArgs,
    mut plan: Plan,
    mut loads: impl FnMut() -> Result<Loads, Error>,
) -> Result<(), Error> {
    let (began, mut moved) = (Instant::now(), Instant::now());
    while plan.moves > 0 {
        if began.elapsed() >= args.timeout {
            return Err(Error::Failed(format!(
                "after {} s, {} have not moved yet: run the command again",
                args.timeout.as_secs(),
                plan.moves
            )));
        }
        if moved.elapsed() >= PROGRESS_TIMEOUT {
            let text = format!(
                "{} cannot move: no less loaded node may announce them, or their current node is preferred.\n",
                plan.moves
            );
            return print(text.as_bytes());
        }
        std::thread::sleep(POLL_INTERVAL);
        let now = Plan::of(&loads()?);
        if now.moves != plan.moves {
            moved = Instant::now();
            eprintln!("still to move: {}", now.moves);
        }
        plan = now;
    }
    print(b"The VIPs are spread evenly now.\n")
}

/// The moves needed to spread the VIPs evenly.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    /// Each node's name, current VIP count and target VIP count.
    nodes: Vec<(String, usize, usize)>,
    /// How many VIPs have to move.
    moves: usize,
}

impl Plan {
    fn of(loads: &Loads) -> Self {
        let mut nodes: Vec<(&String, usize)> = loads.iter().map(|(n, load)| (n, *load)).collect();
        nodes.sort_by_key(|(_, load)| std::cmp::Reverse(*load));
        let (total, count) = (loads.values().sum::<usize>(), nodes.len().max(1));
        let then = |at: usize| total / count + usize::from(at < total % count);
        let nodes = nodes.into_iter().enumerate();
        let nodes: Vec<_> = nodes
            .map(|(at, (n, now))| (n.clone(), now, then(at)))
            .collect();
        let over = nodes.iter().map(|(_, now, then)| now.saturating_sub(*then));
        Self {
            moves: over.sum(),
            nodes,
        }
    }

    fn table(&self) -> String {
        // In a cluster, the node names come from Leases, which other clients may write, so sanitise them.
        let nodes = self.nodes.iter();
        let nodes: Vec<_> = nodes
            .map(|(n, now, then)| (harmless(n), now, then))
            .collect();
        let width = nodes.iter().map(|(name, ..)| name.chars().count()).max();
        let width = width.unwrap_or(0).max("NODE".len());
        let mut text = format!("{:width$}   ADDRESSES   THEN\n", "NODE");
        for (name, now, then) in nodes {
            let _ = writeln!(text, "{name:width$}   {now:>9}   {then:>4}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan<const N: usize>(loads: [usize; N]) -> (usize, Vec<usize>) {
        let named = loads.into_iter().enumerate();
        let plan = Plan::of(&named.map(|(n, load)| (format!("node-{n}"), load)).collect());
        (plan.moves, plan.nodes.into_iter().map(|n| n.2).collect())
    }

    #[test]
    fn no_more_moves_than_an_even_spread_takes() {
        assert_eq!(plan([250, 250, 0]), (166, vec![167, 167, 166]));
        assert_eq!(plan([1, 2, 1]), (0, vec![2, 1, 1]));
        assert_eq!(plan([0, 3]), (1, vec![2, 1]));
        assert_eq!(plan([7]), (0, vec![7]));
        assert_eq!(plan([]), (0, vec![]));
    }

    #[test]
    fn the_name_of_a_node_cannot_change_the_terminal() {
        let table = Plan::of(&[("\u{202e}\u{1b}[2J\n".to_owned(), 4)].into()).table();
        assert!(
            table.lines().all(|line| harmless(line) == line),
            "{table:?}"
        );
        assert_eq!(table.lines().count(), 2);
    }

    #[test]
    fn the_table_shows_now_and_then() {
        let plan = Plan::of(&[("a".to_owned(), 4), ("worker-1".to_owned(), 0)].into());
        assert_eq!(
            plan.table(),
            "NODE       ADDRESSES   THEN\na                  4      2\nworker-1           0      2\n"
        );
    }
}
