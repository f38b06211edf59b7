//! `ferrolb explain`: traces the path between a Service and its clients, step by step, up to the first fault.

mod answer;
mod ask;
mod bgp;
mod chain;
mod client;
mod control_plane;
mod direct;
mod election;
mod external_ips;
mod idle;
mod kernel;
mod left_out;
mod losses;
mod probes;
mod subnet;
#[cfg(test)]
mod tests;
mod titles;

pub(crate) use ask::run_on_node;

use std::net::IpAddr;

use clap::Args;
use ferrolb_api::ObjectKey;
use ferrolb_api::near::nearest;
use ferrolb_api::problem::{Consequence, Problem, Subject};
use ferrolb_api::quote::{harmless, quoted};
use ferrolb_node::internal::status::{ServiceStatus, merge_problems};
use ferrolb_node::proxy_choice::datapath_named;

use crate::args::service_key;
use crate::error::{Error, print};
use crate::output::{Output, encode};
use crate::problem::is_reported_as;
use crate::status::args::Target;
use crate::status::{self, cluster};
use crate::steps::{Mark, have_no_fault, lines};
use chain::Explanation;
use ferrolb_proxy::snapshot::LOST_CONNECTIONS;

pub(crate) const EXAMPLES: &str = "\
Examples:
  Find out from the local agent why the Service web is unreachable:
    ferrolb explain web
  Look up a Service by IP, and also show its idle timeout:
    ferrolb explain 192.0.2.10 -o wide
  Query a cluster, from any machine:
    ferrolb explain ingress-nginx/ingress-nginx --kubeconfig
  Find out why only one client cannot connect:
    ferrolb explain web --client 192.0.2.7 --kubeconfig

The local agent reports whether the Service is programmed, and why this node
does not announce a VIP. In a cluster, the command shows the VIP owners and the
agents' reports. It also runs in each agent pod to inspect the kernel, which
requires RBAC permission to get and create pods/exec.

Exit codes: 0 the Service is served, 1 no response, 2 invalid arguments, 3 a
fault was found, 4 the Service was not found.";

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// The Service's name, or one of its IPs
    #[arg(
        value_name = "[NAMESPACE/]NAME|ADDRESS",
        required_unless_present = "control_plane"
    )]
    service: Option<String>,

    /// Namespace for an unqualified Service name
    #[arg(short, long, value_name = "NAME", default_value = "default")]
    namespace: String,

    /// Also check the path from this client source IP to the VIP. This covers source ranges, and
    /// the announcing node's rp_filter and return route
    #[arg(long, value_name = "ADDRESS")]
    client: Option<IpAddr>,

    /// Client source port, which selects the node with direct forwarding
    #[arg(long, value_name = "PORT", requires = "client")]
    client_port: Option<u16>,

    #[command(flatten)]
    target: Target,

    /// Headless Service that selects the agent pods
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = ferrolb_node::config::DEFAULT_AGENTS, value_parser = service_key)]
    agents_service: ObjectKey,

    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Prints the diagnostic steps for a Service. A fault is an error, so that scripts notice it.
pub(crate) fn main(args: &ExplainArgs) -> Result<(), Error> {
    let service = args.service.clone().unwrap_or_default();
    let wanted = if service.contains('/') || service.parse::<IpAddr>().is_ok() {
        service
    } else {
        format!("{}/{service}", args.namespace)
    };
    let mut explanation = if status::targets_cluster(&args.target) {
        crate::api::runtime()?.block_on(of_cluster(args, &wanted))?
    } else {
        of_node(args, &wanted)?
    };
    if args.output == Output::Table {
        // Hide the TCP idle timeout in the default output: every Service has one, so it rarely explains a fault.
        explanation.steps.retain(|step| step.title != titles::IDLE);
        // IP forwarding may be off on purpose, so warn about it only if the Service loses connections.
        let steps = &mut explanation.steps;
        let has_loss = steps.iter().any(|step| step.title == titles::SUCCEED);
        steps.retain(|step| has_loss || step.title != titles::FORWARDS);
    }
    let text = encode(&explanation, args.output)?.unwrap_or_else(|| text(&explanation));
    print(text.as_bytes())?;
    if have_no_fault(&explanation.steps) {
        Ok(())
    } else {
        Err(Error::Fault)
    }
}

/// Explains the Service `wanted` from the local agent's status.
fn of_node(args: &ExplainArgs, wanted: &str) -> Result<Explanation, Error> {
    let status = status::node(&args.target.socket)?;
    if let Some(plane) = &status.control_plane {
        return if args
            .service
            .as_ref()
            .is_none_or(|named| named.parse() == Ok(plane.address))
        {
            Ok(control_plane::explain(&status, plane))
        } else {
            Err(Error::NoService(format!(
                "`ferrolb control-plane` has no Services: specify its VIP {}",
                plane.address
            )))
        };
    }
    if let Some(waits) = chain::not_synced(&status.problems) {
        return Ok(waits);
    }
    let services = status.services.iter().map(|service| &**service);
    let service = find(services.clone(), wanted, &status.problems)?;
    let mut kernel = kernel::of_node(&status.proxy, &status.problems);
    if let Some(says) = kernel::firewall(&status, service).filter(|_| kernel.mark == Mark::Good) {
        kernel.mark = Mark::Warning;
        kernel.says = says.clone();
    }
    let mut explanation = chain::explain(service, &status.problems, &kernel);
    chain::add_sharers(&mut explanation, service, services);
    if election::applies(service) {
        chain::add_election(&mut explanation, election::of_node(&status, service));
    }
    let (runtime, steps) = (crate::api::runtime()?, &mut explanation.steps);
    let datapath = datapath_named(&status.proxy);
    if datapath.is_some() {
        steps.splice(..0, runtime.block_on(losses::forwarding(service)));
    }
    steps.splice(..0, losses::of_node(&status, service));
    steps.extend(bgp::of_node(&status, service));
    steps.extend(runtime.block_on(subnet::of_node(service, args.client)));
    steps.extend(probes::of_node(service, &status.problems));
    steps.extend(left_out::of_node(service, &status.problems));
    steps.extend(external_ips::of_node(service));
    steps.extend(direct::of_node(service, args.client, args.client_port));
    steps.extend(runtime.block_on(idle::of_node(datapath, service)));
    let ways = runtime.block_on(client::node_path_steps(
        &status.node,
        service,
        args.client,
        datapath,
    ));
    steps.extend(client::steps(service, args.client, ways));
    Ok(explanation)
}

/// Explains the Service `wanted` from the Kubernetes API, and from the agents through pod exec.
async fn of_cluster(args: &ExplainArgs, wanted: &str) -> Result<Explanation, Error> {
    let connection = cluster::connect(&args.target).await?;
    let status = cluster::gather(&connection, &args.target.scope()).await?;
    let service = find(status.services.iter(), wanted, &status.problems)?;
    let command = answer::command(&service.key, args.client, args.client_port);
    let asked = if chain::reaches_kernel(service) {
        ask::all(&connection.client, &args.agents_service, &command).await
    } else {
        Ok(Vec::new())
    };
    let kernel = match &asked {
        Ok(answers) => kernel::of_cluster(answers),
        Err(why) => kernel::not_queried(why),
    };
    let mut explanation = chain::explain(service, &status.problems, &kernel);
    explanation.nodes = asked.unwrap_or_default();
    chain::add_sharers(&mut explanation, service, status.services.iter());
    if let Some(step) = election::of_cluster(&explanation.nodes, service) {
        chain::add_election(&mut explanation, step);
    }
    let (answers, steps) = (&explanation.nodes, &mut explanation.steps);
    steps.splice(..0, losses::of_cluster(answers, &status.problems, service));
    steps.extend(answer::quote(answers, titles::BGP, answer::WORST_FIRST));
    steps.extend(answer::quote(answers, titles::SUBNET, answer::WORST_FIRST));
    steps.extend(answer::quote(
        answers,
        titles::LEFT_OUT,
        answer::WORST_FIRST,
    ));
    steps.extend(external_ips::of_cluster(answers, service));
    steps.extend(answer::quote(answers, titles::DIRECT, answer::WORST_FIRST));
    steps.extend(answer::quote(answers, titles::IDLE, answer::WORST_FIRST));
    let ways = client::cluster_path_steps(answers, service, args.client);
    steps.extend(client::steps(service, args.client, ways));
    Ok(explanation)
}

/// Finds a Service by `NAMESPACE/NAME` or by address. Among Services that share the address, prefers one that is not fully served.
fn find<'a>(
    services: impl Iterator<Item = &'a ServiceStatus> + Clone,
    wanted: &str,
    problems: &[Problem],
) -> Result<&'a ServiceStatus, Error> {
    let address = wanted.parse::<IpAddr>().ok();
    let found = services.clone().filter(|s| {
        let vips = s.addresses.iter().map(|a| a.ip);
        let ips = vips.chain(s.external_ips.iter().map(|a| a.ip));
        let mut ips = ips.chain(s.cluster_ips.iter().copied());
        s.key.to_string() == wanted || ips.any(|ip| Some(ip) == address)
    });
    found.min_by_key(|s| !s.is_degraded()).ok_or_else(|| {
        let names: Vec<String> = services.map(|s| s.key.to_string()).collect();
        Error::NoService(match address {
            Some(ip) => format!("no Service has {ip}: `ferrolb status -o wide` lists all."),
            None => not_found_message(wanted, &names, problems),
        })
    })
}

/// The error message for an unknown Service. Suggests a similar name from `names`, or unreadable input that may define the Service.
fn not_found_message(service: &str, names: &[String], problems: &[Problem]) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let asked = quoted(service);
    let name = |key: &str| key.rsplit('/').next().map(str::to_owned);
    let namesake = || names.iter().copied().find(|key| name(key) == name(service));
    let advice = match nearest(service, &names).or_else(namesake) {
        Some(near) => format!("did you mean {near}?"),
        None => "`ferrolb status` lists all.".to_owned(),
    };
    let mut hiding = problems.iter().filter(|p| {
        matches!(p.subject, Subject::Input | Subject::Other { .. })
            && matches!(p.consequence, Consequence::Unused | Consequence::Kept)
    });
    match hiding.next() {
        None => format!("there is no Service {asked}: {advice}"),
        Some(first) => format!(
            "no Service {asked} could be read: {advice} The Service may be in an input that cannot be read. The first of {} is {first}",
            hiding.count() + 1
        ),
    }
}

/// Renders an explanation: one line per step, then the related problems.
fn text(explanation: &Explanation) -> String {
    let head = |key: &str| format!("Service {}\n\n", harmless(key));
    let head = explanation.service.as_deref().map(head);
    let mut text = head.unwrap_or_default() + &lines(&explanation.steps);
    let is_new = |problem: &&Problem| {
        let said = problem.message();
        let is_told = is_reported_as(problem, LOST_CONNECTIONS)
            && explanation
                .steps
                .iter()
                .any(|step| step.title == titles::SUCCEED);
        !is_told
            && explanation
                .steps
                .iter()
                .all(|step| !step.says.contains(&said))
    };
    let around = Vec::from_iter(explanation.around.iter().filter(is_new).cloned());
    if !around.is_empty() {
        text += "\nPossibly related problems:\n";
    }
    for finding in merge_problems(&around) {
        text += &format!("- {}\n", harmless(&finding.text));
    }
    text
}
