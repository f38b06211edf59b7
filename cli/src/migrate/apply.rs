//! `ferrolb migrate apply` and `ferrolb migrate undo`: run the preflight checks, show the plan, ask for confirmation, and execute.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::cluster::{Cluster, within};
use super::plan::{Change, Goal, Step};
use super::preflight::{self, finding};
use super::roles::{Migration, Nodes, Planner};
use super::session::{Session, SessionArgs, confirm, say};
use crate::api;
use crate::args::Proxy;
use crate::error::Error;
use crate::steps::{self, CheckStep, Mark};
use crate::survey::judge::is_in_ipvs_mode;

pub(super) const EXAMPLES: &str = "\
Examples:
  Take over from MetalLB and kube-proxy, after `helm install`:
    ferrolb migrate apply
  Roll back, before `helm uninstall`:
    ferrolb migrate undo
  Only print the changes, if a GitOps tool manages MetalLB and kube-proxy:
    ferrolb migrate apply --print

Neither command deletes anything. Both test connectivity before and after each
step, and revert the step if the test fails. After an interruption, you can run
either command.

Exit codes: 0 done, 1 a step failed or you declined, 2 invalid arguments, 3 a
check found a fault.";

/// How long to wait for an agent's answer. After that, `undo` goes on without the agent, and `apply` reports a fault.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    session: SessionArgs,

    /// Datapath for the nodes that ferrolb takes over, or none to keep kube-proxy
    /// [default: the chart's value `proxy`]
    #[arg(long, value_enum)]
    proxy: Option<Proxy>,

    /// Continue although a firewall has a DROP policy, because its rules accept
    /// Service traffic
    #[arg(long)]
    trust_firewall: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UndoArgs {
    #[command(flatten)]
    session: SessionArgs,

    /// No effect; accepted so that `apply` and `undo` can share their arguments
    #[arg(long)]
    trust_firewall: bool,
}

pub(crate) fn apply(args: &ApplyArgs) -> Result<(), Error> {
    api::runtime()?.block_on(take_over(args))
}

pub(crate) fn undo(args: &UndoArgs) -> Result<(), Error> {
    api::runtime()?.block_on(roll_back(&args.session))
}

fn no_agents(namespace: &str) -> Error {
    Error::Failed(format!(
        "namespace {namespace} has no agents and ConfigMap ferrolb-roles of this version: install or upgrade ferrolb, or name its \
         namespace with --agents-service"
    ))
}

async fn take_over(args: &ApplyArgs) -> Result<(), Error> {
    let session = Session::open(&args.session).await?;
    let (survey, namespace) = (&session.survey, args.session.agents_service.namespace());
    let agents = session.agents().filter(|_| survey.record.is_some());
    let installed = agents
        .ok_or_else(|| no_agents(namespace))?
        .flags
        .get("proxy");
    let installed = Proxy::from_str(installed.unwrap_or("ipvs"), false).map_err(Error::Failed)?;
    let proxy = args.proxy.unwrap_or(installed);
    let name = proxy.mode().name();
    if installed != Proxy::Auto && ![installed, Proxy::None].contains(&proxy) {
        let installed = installed.mode().name();
        return Err(Error::Usage(format!(
            "--proxy {name} contradicts the agents' --proxy={installed}: set the chart's value `proxy` to {name} first"
        )));
    }
    let cluster = Cluster::new(&session, &args.session);
    eprintln!("Waiting for ferrolb's pods, and checking each node.");
    let ready = Goal::Workloads(session.own.clone());
    let ready = within(cluster.timeout, async || cluster.check(&ready).await);
    ready.await.map_err(Error::Failed)?;
    let (mut nodes, mut findings) = (Nodes::new(), Vec::new());
    for node in &survey.nodes {
        // Keep the datapath that an interrupted or unfinished migration recorded for the node.
        let recorded = survey
            .record
            .as_ref()
            .and_then(|record| record.datapath(&node.name));
        let recorded = recorded.filter(|_| args.proxy.is_none() && installed == Proxy::Auto);
        let mode = recorded.unwrap_or(proxy.mode());
        // Retry the node's preflight check: an agent that a migration has just reconfigured is briefly unreachable for the other agents.
        match within(ABSENCE_TIMEOUT, async || {
            cluster.preflight(&node.name, mode).await
        })
        .await
        {
            Ok(found) => drop(nodes.insert(node.name.clone(), found)),
            Err(why) => findings.push(finding(Mark::Fault, why)),
        }
    }
    let migration = Planner::new(survey, &nodes, session.class(), namespace).takeover(proxy);
    findings.extend(preflight::takeover(
        survey,
        &nodes,
        session.class(),
        &migration,
        args.trust_firewall,
    ));
    let success = "ferrolb has taken over. `ferrolb migrate undo` rolls back, and `ferrolb migrate finish` removes what was replaced.";
    run(&cluster, &args.session, findings, &migration, success).await
}

async fn roll_back(args: &SessionArgs) -> Result<(), Error> {
    let session = Session::open(args).await?;
    let (survey, namespace) = (&session.survey, args.agents_service.namespace());
    if session.agents().is_none() && survey.workloads.iter().any(|w| w.program.is_ferrolb()) {
        return Err(no_agents(namespace));
    }
    let mut cluster = Cluster::new(&session, args);
    let (mut nodes, mut warnings) = (Nodes::new(), survey.rollback_warnings.clone());
    for node in survey.nodes.iter().filter(|_| session.agents().is_some()) {
        match within(ABSENCE_TIMEOUT, async || {
            cluster.inspect(&node.name, &[]).await
        })
        .await
        {
            Ok(found) => drop(nodes.insert(node.name.clone(), found)),
            Err(why) => warnings.push(why),
        }
    }
    let names = survey.nodes.iter().map(|node| node.name.clone());
    cluster.absent = names.filter(|name| !nodes.contains_key(name)).collect();
    let mut migration = Planner::new(survey, &nodes, session.class(), namespace).rollback();
    let image = session.agents().and_then(|agents| agents.images.first());
    let image = image
        .or(survey.last_image.as_ref())
        .map_or("FERROLB_IMAGE", String::as_str);
    let keep = if is_in_ipvs_mode(survey) == Some(true) {
        " --keep-ipvs"
    } else {
        ""
    };
    migration.remaining.extend(cluster.absent.iter().map(|node| {
        format!(
            "No agent responds on node {node}, so ferrolb's stale rules may override kube-proxy's. Once kube-proxy runs there, reboot the node \
             or run: kubectl debug node/{node} --attach --profile=sysadmin --image={image} -- /ferrolb cleanup --state /host/var/lib/ferrolb{keep}"
        )
    }));
    let findings = warnings
        .into_iter()
        .map(|says| finding(Mark::Warning, says));
    let success = "MetalLB and the previous service proxy serve again.";
    run(&cluster, args, findings.collect(), &migration, success).await
}

/// Shows the preflight findings and the migration plan, and executes the plan. `success` is printed only if no work remains.
async fn run(
    cluster: &Cluster<'_>,
    args: &SessionArgs,
    mut findings: Vec<CheckStep>,
    Migration {
        steps, remaining, ..
    }: &Migration,
    success: &str,
) -> Result<(), Error> {
    if steps
        .iter()
        .any(|step| matches!(step.goal, Goal::Session(..)))
    {
        let says = "with BGP, MetalLB's speakers are switched node by node. The route changes can reset connections that come through \
         the router, so use a maintenance window";
        findings.push(finding(Mark::Warning, says.to_owned()));
    }
    findings.retain(|step| step.mark != Mark::Good);
    eprint!("{}", steps::lines(&findings));
    if !steps::have_no_fault(&findings) {
        return Err(Error::Lacking);
    }
    if args.print {
        print_commands(steps)?;
        return remaining
            .iter()
            .try_for_each(|text| say(&format!("# {text}")));
    }
    if !steps.is_empty() {
        for text in remaining.iter().filter(|_| !args.yes) {
            say(&format!("Not part of this plan: {text}"))?;
        }
        confirm(
            steps.iter().map(|step| &step.title),
            &cluster.connection.server,
            args.yes,
        )?;
        apply_steps(cluster, steps).await?;
    }
    say(match (steps.is_empty(), remaining.is_empty()) {
        (true, true) => "There is nothing to change.",
        (false, true) => success,
        (_, false) => "All automatic steps are done. Remaining manual steps:",
    })?;
    remaining
        .iter()
        .try_for_each(|text| say(&format!("  - {text}")))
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

async fn apply_steps(cluster: &Cluster<'_>, steps: &[Step]) -> Result<(), Error> {
    for (number, step) in (1..).zip(steps) {
        say(&format!("[{number}/{}] {}", steps.len(), step.title))?;
        let Err(mut why) = cluster.apply_step(step).await else {
            continue;
        };
        if let Some(rollback) = &step.rollback {
            say(&format!("The step failed. {}", rollback.title))?;
            why += &match cluster.apply_step(rollback).await {
                Ok(()) => ". The step was rolled back".to_owned(),
                Err(more) => format!(". Rolling back the step also failed: {more}"),
            };
        }
        return Err(Error::Failed(format!(
            "step {number} failed: {why}. Earlier steps remain applied: `ferrolb migrate apply` and `ferrolb migrate undo` can both \
             resume from here"
        )));
    }
    Ok(())
}
