//! `ferrolb version`: the version of this binary, and the versions that run in a cluster.

use std::collections::BTreeMap;

use clap::Args;
use ferrolb_api::quote::harmless;
use serde::Serialize;

use crate::error::{Error, print};
use crate::output::{Output, encode};
use crate::status::args::Target;
use crate::status::cluster;

pub(crate) const EXAMPLES: &str = "\
Examples:
  Show this binary's version:
    ferrolb version
  Include a cluster's controller and agents, for example during a rollout:
    ferrolb version --kubeconfig

Exit codes: 0 done, 1 the API server did not respond, 2 invalid arguments.";

#[derive(Debug, Args)]
pub(crate) struct VersionArgs {
    #[command(flatten)]
    target: Target,

    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

#[derive(Debug, Default, Serialize)]
struct Versions {
    client: &'static str,
    /// The Git commit from which `hack/binary` built the client.
    commit: Option<&'static str>,
    controller: Option<String>,
    /// The names of the nodes, by their version.
    nodes: BTreeMap<String, Vec<String>>,
}

pub(crate) fn main(args: &VersionArgs) -> Result<(), Error> {
    let mut versions = Versions {
        client: env!("CARGO_PKG_VERSION"),
        commit: option_env!("FERROLB_COMMIT").filter(|commit| !commit.is_empty()),
        ..Versions::default()
    };
    if args.target.names_cluster() {
        let status = cluster::fetch(&args.target)?;
        versions.controller = status.controller.and_then(|controller| controller.version);
        for node in status.nodes {
            if let Some(version) = node.version {
                versions.nodes.entry(version).or_default().push(node.name);
            }
        }
    }
    let text = encode(&versions, args.output)?.unwrap_or_else(|| text(&versions));
    print(text.as_bytes())
}

fn text(versions: &Versions) -> String {
    let mut text = format!("Client:     {}\n", versions.client);
    text += &format!("Commit:     {}\n", versions.commit.unwrap_or("unknown"));
    if let Some(version) = &versions.controller {
        text += &format!("Controller: {}\n", harmless(version));
    }
    for (version, nodes) in &versions.nodes {
        text += &format!("Nodes:      {} on {}\n", harmless(version), nodes.len());
    }
    text
}
