//! `ferrolb migrate`: one-time tasks for moving from another load balancer or kube-proxy to ferrolb.

pub(crate) mod apply;
mod cluster;
pub(crate) mod config;
pub(crate) mod finish;
pub(crate) mod inspect;
mod peering;
mod plan;
mod preflight;
mod roles;
mod session;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use ferrolb_node::config::DEFAULT_SOCKET;
use ferrolb_node::lock::datapath_holder;
use ferrolb_proxy::internal::{KernelError, KubeProxy, Leftovers, leftover_table};

use crate::error::{Error, print};
use crate::output::Output;
use crate::{api, status, steps, survey};

pub(crate) const EXAMPLES: &str = "\
Examples:
  Preview the migration and its prerequisites:
    ferrolb migrate check
  Take over from MetalLB and kube-proxy, or roll back:
    ferrolb migrate apply
    ferrolb migrate undo
  Remove MetalLB and kube-proxy permanently after a takeover:
    ferrolb migrate finish
  List kube-proxy's leftover rules on this node, then remove them:
    ferrolb migrate clean
    ferrolb migrate clean --yes
  Convert MetalLB's legacy ConfigMap to IPAddressPools:
    ferrolb migrate config old.yaml > new.yaml

Exit codes: 0 done, 1 something could not be read or removed, 2 invalid
arguments, 3 a check found a fault.";

#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {
    /// Preview what a migration would replace and change
    #[command(after_help = CHECK_EXAMPLES)]
    Check(CheckArgs),
    /// Take over from MetalLB and kube-proxy, without an outage
    #[command(after_help = apply::EXAMPLES)]
    Apply(apply::ApplyArgs),
    /// Roll back to MetalLB and kube-proxy
    #[command(after_help = apply::EXAMPLES)]
    Undo(apply::UndoArgs),
    /// Back up and remove MetalLB and kube-proxy, keeping pools and CRDs
    #[command(after_help = finish::EXAMPLES)]
    Finish(finish::FinishArgs),
    /// Inspect a node for `migrate apply`
    #[command(hide = true, after_help = apply::EXAMPLES)]
    Inspect(inspect::InspectArgs),
    /// List kube-proxy's leftover rules, and remove them with --yes
    #[command(after_help = CLEAN_EXAMPLES)]
    Clean(CleanArgs),
    /// Convert MetalLB's legacy ConfigMap, or kube-vip or Cilium pools
    #[command(after_help = config::EXAMPLES)]
    Config(config::ConfigArgs),
}

const CHECK_EXAMPLES: &str = "\
Examples:
  ferrolb migrate check
  ferrolb migrate check --context production -o json

The check is read-only. A `warn` line needs action and shows the command to run.
A `FAULT` line means that Services would lose traffic. The check detects
DaemonSets, Deployments, static Pods and the kube-proxy in k3s, RKE2 and
MicroK8s. To inspect the nodes too, run `ferrolb migrate apply --print`.

Exit codes: 0 done, 1 the API server was unreachable or refused the request,
2 invalid arguments, 3 a fault was found.";

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Path to the kubeconfig [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,

    /// Namespace of the pools and of MetalLB's ConfigMap `config`
    #[arg(long, value_name = "NAME", default_value = ferrolb_source::decode::METALLB_NAMESPACE)]
    pool_namespace: String,

    /// The loadBalancerClass that ferrolb will serve [default: Services without a class]
    #[arg(long, value_name = "CLASS")]
    lb_class: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Prints the components that ferrolb would replace in the cluster, and the effects of migrating.
pub(crate) fn check(args: &CheckArgs) -> Result<(), Error> {
    let survey = api::runtime()?.block_on(async {
        let connection = api::connect(args.kubeconfig.clone().flatten(), args.context.clone());
        survey::collect(&connection.await?, &args.pool_namespace).await
    })?;
    let steps = survey::judge::migration(
        &survey,
        args.lb_class.as_deref().filter(|class| !class.is_empty()),
    );
    steps::show(&steps, args.output)?;
    steps::have_no_fault(&steps)
        .then_some(())
        .ok_or(Error::Lacking)
}

const CLEAN_EXAMPLES: &str = "\
Examples:
  ferrolb migrate clean
  ferrolb migrate clean --yes

Stop kube-proxy first. If the portmap CNI plugin sets externalSetMarkChain to
KUBE-MARK-MASQ, remove that setting beforehand too.

The command covers only the chains, IP sets and tables of kube-proxy's iptables,
ipvs and nftables modes. It keeps kubelet, CNI and network policy rules. It also
keeps the virtual servers and kube-ipvs0, which the agent adopts or, with
--proxy nftables, removes.

Exit codes: 0 done, 1 something could not be read or removed, 2 invalid
arguments.";

#[derive(Debug, Args)]
pub(crate) struct CleanArgs {
    /// Remove the listed rules
    #[arg(long)]
    yes: bool,

    /// Remove the rules even if ferrolb is not this node's proxy. Use this when a third proxy
    /// serves the node
    #[arg(long, requires = "yes")]
    force: bool,
}

/// Lists kube-proxy's leftover rules in this kernel, and removes them with `--yes`.
pub(crate) fn clean(args: &CleanArgs) -> Result<(), Error> {
    api::runtime()?.block_on(async {
        let mut kube_proxy = KubeProxy::open().map_err(failed)?;
        let found = kube_proxy.find().await.map_err(failed)?;
        print(format_leftovers(&found).as_bytes())?;
        if found.is_empty() {
            return Ok(());
        }
        if !args.yes {
            return print(b"To remove these leftovers, stop kube-proxy and run: ferrolb migrate clean --yes\n");
        }
        if !args.force && !is_served_by_ferrolb().await {
            return Err(Error::failed(
                "ferrolb's proxy does not serve on this node, so every Service may depend on these rules, and they stay. `ferrolb migrate \
                 apply` replaces kube-proxy. If a third proxy serves here, add --force",
            ));
        }
        let errors = kube_proxy.remove(&found).await;
        if errors.is_empty() {
            return print(b"Removed.\n");
        }
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        Err(Error::Failed(format!(
            "some leftovers could not be removed: {}. Is kube-proxy still running?",
            errors.join("; ")
        )))
    })
}

/// Whether ferrolb's proxy serves this node. An agent that does not answer on the default socket is assumed to have finished its first
/// sync.
async fn is_served_by_ferrolb() -> bool {
    let agent = status::node(DEFAULT_SOCKET.as_ref());
    !agent.is_ok_and(|agent| agent.is_proxy_starting)
        && datapath_holder().await.is_some()
        && matches!(leftover_table().await, Ok(Some(_)))
}

fn failed(error: KernelError) -> Error {
    match error {
        KernelError::Permission { .. } => {
            Error::Failed("no permission to read the kernel's rules: run it as root".to_owned())
        }
        error => Error::failed(error),
    }
}

/// Formats kube-proxy's leftovers, one per line. Per-Service chains are only counted, because there may be thousands.
fn format_leftovers(found: &Leftovers) -> String {
    let mut text = String::new();
    let mut line = |one: String| {
        text.push_str(&one);
        text.push('\n');
    };
    let first = if !found.is_empty() {
        "kube-proxy left in this kernel:"
    } else if !found.shared.is_empty() {
        "There is nothing to remove."
    } else {
        "kube-proxy left nothing in this kernel."
    };
    line(first.to_owned());
    for table in &found.tables {
        line(format!("  {table}"));
    }
    let mut counted: BTreeMap<String, usize> = BTreeMap::new();
    for chain in &found.chains {
        match chain.kind() {
            None => line(format!("  {chain}")),
            Some(kind) => *counted.entry(kind).or_default() += 1,
        }
    }
    for (kind, count) in counted {
        line(format!("  {count} x {kind}"));
    }
    for set in &found.sets {
        line(format!("  IP set {set}"));
    }
    for chain in &found.shared {
        line(format!(
            "The {chain} stays, because another component's rules use it."
        ));
    }
    text
}
