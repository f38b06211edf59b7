//! The arguments, the cluster survey and the confirmation prompt that `migrate apply`, `undo` and `finish` share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ferrolb_api::ObjectKey;
use ferrolb_api::quote::harmless;
use ferrolb_source::cluster::access::Connection;
use ferrolb_source::decode::METALLB_NAMESPACE;

use crate::args::{seconds, service_key};
use crate::error::{Error, print};
use crate::survey::facts::Survey;
use crate::survey::workload::{METALLB, Program, Workload};
use crate::{api, survey};

#[derive(Debug, Args)]
pub(super) struct SessionArgs {
    /// Path to the kubeconfig [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    pub(super) kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME")]
    pub(super) context: Option<String>,

    /// Headless Service that selects the agent pods
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = ferrolb_node::config::DEFAULT_AGENTS, value_parser = service_key)]
    pub(super) agents_service: ObjectKey,

    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,

    /// Print the changes as kubectl commands without applying them
    #[arg(long, conflicts_with = "yes")]
    pub(super) print: bool,

    /// Timeout for each step on each node
    #[arg(long, value_name = "SECONDS", default_value = "180", value_parser = seconds)]
    pub(super) timeout: Duration,
}

/// A cluster in which ferrolb is, or was, installed.
pub(super) struct Session {
    pub(super) connection: Connection,
    pub(super) survey: Survey,
    /// ferrolb's own workloads.
    pub(super) own: Vec<Workload>,
}

impl Session {
    pub(super) async fn open(args: &SessionArgs) -> Result<Self, Error> {
        let connection =
            api::connect(args.kubeconfig.clone().flatten(), args.context.clone()).await?;
        let survey = survey::collect(&connection, METALLB_NAMESPACE).await?;
        let namespace = args.agents_service.namespace();
        let mut own = survey.workloads.clone();
        own.retain(|w| w.program.is_ferrolb() && w.key.namespace() == namespace);
        let mut session = Self {
            connection,
            survey,
            own,
        };
        let pools = match session.agents() {
            Some(agents) => agents.flags.get("namespace"),
            None => session.stopped_metallb().map(|w| w.key.namespace()),
        };
        if let Some(pools) = pools {
            session.survey = survey::collect(&session.connection, pools).await?;
        }
        survey::read_record(&session.connection, namespace, &mut session.survey).await?;
        // A MetalLB for another class keeps running, so its webhooks must stay on.
        let is_foreign =
            |w: &Workload| w.program == Program::MetalLbController && w.class() != session.class();
        if session.survey.workloads.iter().any(is_foreign) {
            session.survey.webhooks.clear();
        }
        Ok(session)
    }

    /// The agents' DaemonSet. `None` after an uninstall.
    pub(super) fn agents(&self) -> Option<&Workload> {
        self.own
            .iter()
            .find(|w| w.kind == "DaemonSet" && w.coexists)
    }

    /// The `loadBalancerClass` that ferrolb serves, or served before an uninstall.
    pub(super) fn class(&self) -> Option<&str> {
        self.agents().or(self.stopped_metallb())?.class()
    }

    fn stopped_metallb(&self) -> Option<&Workload> {
        let mut all = self.survey.workloads.iter();
        all.find(|w| METALLB.contains(&w.program) && w.is_restricted())
    }
}

/// Prints a line, sanitised for the terminal because it may contain names from the cluster.
pub(super) fn say(line: &str) -> Result<(), Error> {
    print(format!("{}\n", harmless(line)).as_bytes())
}

/// Shows a plan's steps, and fails unless the user agrees.
pub(super) fn confirm(
    titles: impl IntoIterator<Item = impl std::fmt::Display>,
    server: &str,
    yes: bool,
) -> Result<(), Error> {
    say(&format!("The plan for the cluster at {server}"))?;
    for (number, title) in (1..).zip(titles) {
        say(&format!("{number:>4}. {title}"))?;
    }
    if yes {
        return Ok(());
    }
    say("Continue? [y/N]")?;
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(Error::failed)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Error::failed("nothing was changed: answer y, or add --yes")),
    }
}
