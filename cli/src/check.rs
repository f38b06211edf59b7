//! `ferrolb check`: preflight and health checks for this machine or a cluster. Changes nothing, but the kernel may load modules.

mod agent;
mod replies;
mod saved_rules;

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::Path;

use clap::{Args, ValueEnum};
use ferrolb_api::proxy_config::{HEALTHZ_PORT, METRICS_PORT};
use ferrolb_node::config::{DEFAULT_NET_SYSCTLS, DEFAULT_PORT};
use ferrolb_node::internal::status::Health;
use ferrolb_node::proxy_choice::{ProxyChoice, with_alternative};
use ferrolb_proxy::datapath::Kind;
use ferrolb_proxy::internal::{
    KernelError, KubeProxy, dry_run, leftover_table, missing_hand_back, strict_chains,
};

use crate::api;
use crate::args::Proxy;
use crate::error::Error;
use crate::output::Output;
use crate::status;
use crate::status::args::Target;
use crate::steps::{self, CheckStep, Mark, have_no_fault, step};
use crate::survey::{self, judge::NO_OTHER_BALANCER};

pub(crate) const EXAMPLES: &str = "\
Examples:
  Check this machine's prerequisites and any running agent (as root):
    ferrolb check
    ferrolb check --proxy nftables
  Check a cluster before installing, to replace or to keep its proxy:
    ferrolb check --pre --kubeconfig
    ferrolb check --pre --kubeconfig --proxy none
  Check an existing installation:
    ferrolb check --kubeconfig

Exit codes: 0 no fault was found, 1 the API server was unreachable or refused
the request, 2 invalid arguments, 3 a fault was found.";

/// The title of the warning about a default-deny firewall.
pub(crate) const FIREWALL: &str = "no firewall drops Service traffic";

/// The state directory of the agent's pod and of the systemd unit.
const STATE: &str = "/var/lib/ferrolb";

/// Bits of the capabilities in /proc/self/status (capabilities(7)).
const NET_ADMIN: u64 = 1 << 12;
const NET_RAW: u64 = 1 << 13;

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Datapath to check [default: the running agent's datapath, otherwise ipvs]
    #[arg(long, value_enum)]
    proxy: Option<Proxy>,

    /// Check a cluster in which ferrolb is not installed yet
    #[arg(long)]
    pre: bool,

    #[command(flatten)]
    target: Target,

    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Runs and prints the checks. A failed check returns an error, so that scripts notice.
pub(crate) fn main(args: &CheckArgs) -> Result<(), Error> {
    let runtime = api::runtime()?;
    let steps = if args.target.names_cluster() {
        runtime.block_on(cluster(args))?
    } else {
        runtime.block_on(machine(args))
    };
    steps::show(&steps, args.output)?;
    if have_no_fault(&steps) {
        Ok(())
    } else {
        Err(Error::Lacking)
    }
}

async fn cluster(args: &CheckArgs) -> Result<Vec<CheckStep>, Error> {
    let connection = status::cluster::connect(&args.target).await?;
    let survey = survey::collect(&connection, &args.target.pool_namespace).await?;
    let mut steps = if args.pre {
        survey::judge::before_install(
            &survey,
            args.proxy != Some(Proxy::None),
            args.target.scope().lb_class.as_deref(),
        )
    } else {
        survey::judge::after_install(&survey)
    };
    steps.retain(|step| step.title != NO_OTHER_BALANCER || args.target.lb_class.is_none());
    if !args.pre && have_no_fault(&steps) {
        let status = status::cluster::gather(&connection, &args.target.scope()).await?;
        steps.extend(survey::judge::unserved_node(&survey, &status.nodes));
        let fault = Health::of_cluster(&status)
            .findings()
            .min_by_key(|f| f.is_mild);
        let mark = match &fault {
            Some(finding) if finding.is_mild => Mark::Warning,
            _ => Mark::Fault,
        };
        let fault = fault.map(|f| f.text + ". `ferrolb status --kubeconfig` lists all problems");
        let title = "nodes, pools and Services are healthy";
        steps.push(step(title, mark, fault));
    }
    Ok(steps)
}

async fn machine(args: &CheckArgs) -> Vec<CheckStep> {
    // If the default agent socket is missing, report that no agent runs. The error from `status::node` might wrongly suggest
    // `ferrolb control-plane`.
    let path = args.target.socket.clone();
    let asked = match path.symlink_metadata() {
        Err(source) if args.target.has_usual_socket() => Err(Error::NoNode { path, source }),
        _ => status::node(&path),
    };
    let (node, of_agent) = (asked.as_ref().ok(), agent::check(&asked));
    let running = || Proxy::from_str(&node?.proxy, false).ok();
    // If the local agent exists but cannot be queried, its datapath (IPVS or nftables) is unknown, so check as for `--proxy auto`.
    let unknown = of_agent.first().map(|_| Proxy::Auto);
    let proxy = args.proxy.or_else(running).or(unknown);
    let proxy = proxy.unwrap_or(Proxy::Ipvs);
    let (mut steps, choice) = host(proxy).await;
    // Drop the warning about a default-deny firewall while ferrolb's proxy runs, because the proxy reports actual packet drops.
    steps.retain(|step| {
        step.title != FIREWALL || running().is_none_or(|running| running == Proxy::None)
    });
    if let Some(says) = missing_hand_back().await {
        steps.push(step(
            "the kernel supports hand-back",
            Mark::Warning,
            Some(says),
        ));
    }
    steps.extend(saved_rules::check(Path::new("/etc")));
    let listening = of_agent.first().filter(|_| !agent::has_crashed(&asked));
    steps.push(ports(
        proxy.mode().is_ours(),
        listening.map(|step| step.mark),
    ));
    steps.push(replies::check(node, choice.and_then(|choice| choice.datapath)).await);
    steps.extend(of_agent);
    steps
}

/// Chooses a datapath as the agent does, and dry-runs its setup. Returns the check steps, and the datapath unless a step is a fault.
pub(crate) async fn host(proxy: Proxy) -> (Vec<CheckStep>, Option<ProxyChoice>) {
    let ours = proxy.mode().is_ours();
    let mut steps = vec![check_capabilities(ours)];
    let net = std::env::var_os("FERROLB_NET_SYSCTLS").unwrap_or(DEFAULT_NET_SYSCTLS.into());
    let (state, net) = (Path::new(STATE), Path::new(&net));
    let chosen = ProxyChoice::on_host(proxy.mode(), state, net).await;
    let choice = chosen.as_ref().ok().copied();
    let datapath = choice.and_then(|choice| choice.datapath);
    if proxy == Proxy::Auto {
        let mut step = of_kernel("a datapath is chosen", chosen.as_ref());
        step.says.extend(choice.and_then(|choice| choice.reason));
        steps.push(step);
    }
    if let Some(kind) = datapath {
        let prepared = dry_run(kind, state, net).await.map_err(with_alternative);
        if kind == Kind::Ipvs {
            steps.push(of_kernel("the kernel has IPVS", prepared.as_ref()));
        }
        if kind == Kind::Nftables || prepared.is_ok() {
            steps.push(of_kernel("the kernel has nftables", prepared.as_ref()));
        }
    }
    if ours {
        let found = match KubeProxy::open() {
            Ok(mut kube_proxy) => kube_proxy.find().await,
            Err(error) => Err(error),
        };
        let (mark, says) = match found.as_ref().map(|found| found.problem()) {
            Ok(None) => (Mark::Good, String::new()),
            // Only a warning: kube-proxy's rules can be removed once ferrolb serves.
            Ok(Some(problem)) => (Mark::Warning, problem),
            Err(_) => (Mark::Unknown, String::new()),
        };
        let title = "kube-proxy has left nothing in the kernel";
        steps.push(CheckStep { title, mark, says });
    }
    if !ours && let Ok(Some(says)) = leftover_table().await {
        let (title, mark) = ("ferrolb has left nothing in the kernel", Mark::Warning);
        steps.push(CheckStep { title, mark, says });
    }
    if let Some(datapath) = datapath
        && let Ok(chains) = strict_chains().await
        && let Some(advice) = ferrolb_proxy::internal::in_the_way_of(datapath, &chains)
    {
        let says = format!(
            "a firewall may drop Service traffic: kube-proxy adds rules to accept that traffic, but ferrolb does not. {advice}"
        );
        steps.push(step(FIREWALL, Mark::Warning, Some(says)));
    }
    let choice = choice.filter(|_| have_no_fault(&steps));
    (steps, choice)
}

/// Converts a kernel query's result to a `ferrolb check` step. A missing Linux capability is not a fault here: another step reports it.
fn of_kernel<T>(title: &'static str, result: Result<T, &KernelError>) -> CheckStep {
    let (mark, says) = match result {
        Ok(_) => (Mark::Good, String::new()),
        Err(KernelError::Permission { .. }) if check_capabilities(true).mark == Mark::Fault => {
            (Mark::Unknown, "this check requires root".to_owned())
        }
        Err(error) => (Mark::Fault, error.to_string()),
    };
    CheckStep { title, mark, says }
}

/// Checks that this process has an agent's capabilities. `ours`: ferrolb is the proxy, which also needs `CAP_NET_ADMIN`.
fn check_capabilities(ours: bool) -> CheckStep {
    let title = "this process has the capabilities that an agent needs";
    let text = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let has = text.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let has = has.and_then(|has| u64::from_str_radix(has.trim(), 16).ok());
    // Capabilities that cannot be read count as missing.
    let has = has.unwrap_or_default();
    let needs = [
        (NET_RAW, "CAP_NET_RAW", true),
        (NET_ADMIN, "CAP_NET_ADMIN", ours),
    ];
    let lacks = |(bit, _, needed): &&(u64, &str, bool)| *needed && has & bit == 0;
    let lacks = Vec::from_iter(needs.iter().filter(lacks).map(|(_, name, _)| *name));
    let says = format!(
        "this process is missing {}: run it as root",
        lacks.join(" and ")
    );
    step(title, Mark::Fault, (!lacks.is_empty()).then_some(says))
}

/// Checks that the ports that an agent needs are free, unless an agent already runs here. `ours`: ferrolb is the service proxy. `agent`:
/// the result of checking the local agent, if there is one.
fn ports(ours: bool, agent: Option<Mark>) -> CheckStep {
    let title = "the ports of a node are free";
    if agent.is_some_and(|mark| mark != Mark::Unknown) {
        let says = "an agent is running here, and `ferrolb status` shows details".to_owned();
        return step(title, Mark::Good, Some(says));
    }
    let any = Ipv4Addr::UNSPECIFIED;
    let mut taken = Vec::new();
    if UdpSocket::bind((any, DEFAULT_PORT)).is_err() {
        taken.push(format!("UDP {DEFAULT_PORT}"));
    }
    for port in [HEALTHZ_PORT, METRICS_PORT].into_iter().filter(|_| ours) {
        if TcpListener::bind((any, port)).is_err() {
            taken.push(format!("TCP {port}"));
        }
    }
    let (is_taken, taken) = (!taken.is_empty(), taken.join(", "));
    if agent.is_some() {
        let says = format!("a process is using {taken}, probably the agent");
        return step(title, Mark::Unknown, is_taken.then_some(says));
    }
    let says = format!(
        "another process is using {taken}. If it is ferrolb's agent, pass its --socket to this command. Otherwise stop the process, or \
         configure other ports for the agent"
    );
    step(title, Mark::Fault, is_taken.then_some(says))
}
