//! `ferrolb migrate apply` and `ferrolb migrate undo`: run the preflight checks, show the plan, ask for confirmation, and execute.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ferrolb_api::ObjectKey;
use ferrolb_api::quote::harmless;
use ferrolb_source::decode::METALLB_NAMESPACE;

use super::cluster::{Cluster, within};
use super::plan::{Change, Goal, Side, Step, plan};
use crate::args::{seconds, service_key};
use crate::error::{Error, print};
use crate::steps::{self, CheckStep, Mark};
use crate::survey::facts::Survey;
use crate::survey::workload::{Program, Workload};
use crate::{api, survey};

pub(super) const EXAMPLES: &str = "\
Examples:
  Take over from MetalLB and kube-proxy, after `helm install`:
    ferrolb migrate apply
  Give the cluster back to them, before `helm uninstall`:
    ferrolb migrate undo
  Only print the changes, if a GitOps tool manages those two:
    ferrolb migrate apply --print

Both commands delete nothing. They try connections before and after a step, and
take it back if those fail. After an interruption, run either of them.

Exit codes: 0 done, 1 a step failed or you said no, 2 a mistake in the
arguments, 3 a check found a fault.";

/// How long to wait for an agent's answer. After that, `undo` goes on without the agent, and `apply` reports a fault.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// Kubeconfig of the cluster [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    kubeconfig: Option<Option<PathBuf>>,

    /// Context in the kubeconfig [default: its current one]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,

    /// Headless Service that selects the pods of `ferrolb node`
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = ferrolb_node::config::DEFAULT_AGENTS, value_parser = service_key)]
    agents_service: ObjectKey,

    /// Do not ask
    #[arg(short, long)]
    yes: bool,

    /// Print the changes as commands of kubectl, and make none
    #[arg(long, conflicts_with = "yes")]
    print: bool,

    /// Go on although a firewall has the policy DROP, because its rules accept
    /// the traffic of Services
    #[arg(long)]
    trust_firewall: bool,

    /// How long one step may take for a node
    #[arg(long, value_name = "SECONDS", default_value = "180", value_parser = seconds)]
    timeout: Duration,
}

pub(crate) fn main(args: &ApplyArgs, to: Side) -> Result<(), Error> {
    api::runtime()?.block_on(migrate(args, to))
}

/// Prints a line, sanitised for the terminal because it may contain names from the cluster.
fn say(line: &str) -> Result<(), Error> {
    print(format!("{}\n", harmless(line)).as_bytes())
}

async fn migrate(args: &ApplyArgs, to: Side) -> Result<(), Error> {
    let connection = api::connect(args.kubeconfig.clone().flatten(), args.context.clone()).await?;
    let mut survey = survey::take(&connection, METALLB_NAMESPACE).await?;
    let own = own_workloads(&survey, args.agents_service.namespace());
    let Some(agents) = own.iter().find(|w| w.kind == "DaemonSet" && w.coexists) else {
        return Err(Error::Failed(format!(
            "namespace {} has no agents of this version, and they do the work on the nodes: install or upgrade ferrolb, or name its \
             namespace with --agents-service",
            args.agents_service.namespace()
        )));
    };
    if let Some(namespace) = agents.flags.get("namespace") {
        survey = survey::take(&connection, namespace).await?;
    }
    // A MetalLB for another class keeps running, so its webhooks must stay on.
    let is_foreign =
        |w: &Workload| w.program == Program::MetalLbController && w.class() != agents.class();
    if survey.workloads.iter().any(is_foreign) {
        survey.webhooks.clear();
    }
    let replaces_proxy = agents.program == Program::Node;
    let steps = plan(&survey, to, agents.class(), replaces_proxy);
    let changes_proxy = steps
        .iter()
        .any(|step| matches!(step.goal, Goal::Proxy(..)));
    let mut cluster = Cluster {
        connection: &connection,
        survey: &survey,
        agents: args.agents_service.clone(),
        absent: BTreeSet::new(),
        timeout: args.timeout,
    };
    eprintln!("Waiting for ferrolb's pods, and checking each node.");
    let mut findings = Vec::new();
    if to == Side::Ferrolb {
        let ready = Goal::Workloads(own.clone());
        within(args.timeout, async || cluster.check(&ready).await)
            .await
            .map_err(Error::Failed)?;
        findings = survey::judge::takeover(&survey, agents.class(), replaces_proxy);
        let proxy = changes_proxy.then(|| agents.flags.get("proxy").unwrap_or("ipvs"));
        for node in &survey.nodes {
            findings.extend(check_node(&cluster, &node.name, proxy, args).await);
        }
    } else {
        findings.extend(
            survey
                .way_back
                .iter()
                .map(|says| finding(Mark::Warning, says.clone())),
        );
        for node in survey.nodes.iter().map(|node| &node.name) {
            let says = match within(ABSENCE_TIMEOUT, async || cluster.inspect(node, &[]).await)
                .await
            {
                Ok(found) if found.is_proxy && !changes_proxy => {
                    format!(
                        "no kube-proxy serves node {node}, so ferrolb stays its proxy: start one before you uninstall ferrolb"
                    )
                }
                Ok(_) => continue,
                Err(why) => {
                    cluster.absent.insert(node.clone());
                    format!(
                        "{why}. ferrolb's rules stay there until its agent runs, the node boots, or you run `ferrolb cleanup` on it"
                    )
                }
            };
            findings.push(finding(Mark::Warning, says));
        }
    }
    if steps
        .iter()
        .any(|step| matches!(step.goal, Goal::Session(..)))
    {
        let says = "with BGP, MetalLB's speakers change node by node. Routes move meanwhile, which can reset the \
                    connections that come through the router, so choose a quiet hour";
        findings.push(finding(Mark::Warning, says.to_owned()));
    }
    findings.retain(|step| step.mark != Mark::Good);
    eprint!("{}", steps::lines(&findings));
    if !steps::are_well(&findings) {
        return Err(Error::Lacking);
    }
    if args.print {
        return print_commands(&steps);
    }
    if steps.is_empty() {
        return say("There is nothing to change.");
    }
    confirm(&steps, &connection.server, args.yes)?;
    carry_out(&cluster, &steps).await?;
    say(match to {
        Side::Ferrolb => "ferrolb has taken over. `ferrolb migrate undo` gives the cluster back.",
        Side::Others => "What ferrolb had replaced serves again.",
    })
}

fn own_workloads(survey: &Survey, namespace: &str) -> Vec<Workload> {
    let programs = [Program::Controller, Program::Node, Program::Announcer];
    let all = survey
        .workloads
        .iter()
        .filter(|w| programs.contains(&w.program));
    all.filter(|w| w.key.namespace() == namespace)
        .cloned()
        .collect()
}

fn finding(mark: Mark, says: String) -> CheckStep {
    steps::step("the nodes are ready", mark, Some(says))
}

/// The faults that forbid a takeover on one node. `proxy`: the agents' `--proxy`, if they are to replace kube-proxy.
async fn check_node(
    cluster: &Cluster<'_>,
    node: &str,
    proxy: Option<&str>,
    args: &ApplyArgs,
) -> Vec<CheckStep> {
    let arguments = [format!("--proxy={}", proxy.unwrap_or("none"))];
    // Retry on faults: an agent that has just changed its role is briefly unreachable for the other members.
    let faultless = async || {
        let found = cluster.inspect(node, &arguments).await?;
        match found.faults.is_empty() {
            true => Ok(found),
            false => Err(format!("node {node}: {}", found.faults.join(". "))),
        }
    };
    let found = match within(ABSENCE_TIMEOUT, faultless).await {
        Ok(found) => found,
        Err(why) => return vec![finding(Mark::Fault, why)],
    };
    let mut faults = Vec::new();
    if proxy.is_none() {
        faults.extend(found.no_proxy);
    } else if !found.knows_server {
        faults.push(format!(
            "node {node}: its agent reaches the API server through kube-proxy: set the chart's value `server` to an address at which the \
             nodes reach it directly, perhaps {}",
            cluster.connection.server.trim_end_matches('/')
        ));
    }
    if let Some(firewall) = found.firewall.filter(|_| !args.trust_firewall) {
        faults.push(format!(
            "node {node}: {firewall}. Once it has such a rule, add --trust-firewall"
        ));
    }
    faults
        .into_iter()
        .map(|says| finding(Mark::Fault, says))
        .collect()
}

fn print_commands(steps: &[Step]) -> Result<(), Error> {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    say(
        "# After each step, wait until `ferrolb status --kubeconfig` shows its effect, and try your Services.",
    )?;
    for step in steps {
        say(&format!("# {}", step.title))?;
        for Change { kind, key, patch } in &step.changes {
            let mut command = format!("kubectl patch {} {}", kind.to_lowercase(), key.name());
            if !key.namespace().is_empty() {
                command += &format!(" -n {}", key.namespace());
            }
            say(&format!("{command} -p {}", quoted(&patch.to_string())))?;
        }
    }
    Ok(())
}

fn confirm(steps: &[Step], server: &str, yes: bool) -> Result<(), Error> {
    say(&format!("The plan for the cluster at {server}"))?;
    for (number, step) in (1..).zip(steps) {
        say(&format!("{number:>4}. {}", step.title))?;
    }
    if yes {
        return Ok(());
    }
    say("Go on? [y/N]")?;
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(Error::failed)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Error::failed("nothing was changed: answer y, or add --yes")),
    }
}

async fn carry_out(cluster: &Cluster<'_>, steps: &[Step]) -> Result<(), Error> {
    for (number, step) in (1..).zip(steps) {
        say(&format!("[{number}/{}] {}", steps.len(), step.title))?;
        let Err(mut why) = cluster.take(step).await else {
            continue;
        };
        if let Some(way_back) = &step.way_back {
            say(&format!("That failed. {}", way_back.title))?;
            why += &match cluster.take(way_back).await {
                Ok(()) => ". The step was taken back".to_owned(),
                Err(more) => format!(". Taking the step back failed too: {more}"),
            };
        }
        return Err(Error::Failed(format!(
            "step {number} failed: {why}. Earlier steps stay: `ferrolb migrate apply` and `ferrolb migrate undo` both go on from here"
        )));
    }
    Ok(())
}
