//! The command line of `ferrolb`: its commands.

use clap::{Parser, Subcommand};

/// A bare-metal Kubernetes load balancer with an integrated service proxy.
#[derive(Debug, Parser)]
#[command(
    name = "ferrolb",
    version,
    propagate_version = true,
    // A chart or a unit has options of its own, and appends those of the user.
    args_override_self = true,
    max_term_width = 80
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Announce addresses and serve Services on this node
    Node(Box<crate::args::NodeArgs>),
    /// Assign addresses to the Services of a cluster
    Controller(crate::controller::ControllerArgs),
    /// Hold one address for the API servers of a cluster
    #[command(after_help = crate::control_plane::EXAMPLES)]
    ControlPlane(crate::control_plane::ControlPlaneArgs),
    /// Print the definitions (CRDs) of the kinds that ferrolb uses
    #[command(after_help = crate::crds::EXAMPLES)]
    Crds,
    /// Check this machine or a cluster, before or after installing
    #[command(after_help = crate::check::EXAMPLES)]
    Check(crate::check::CheckArgs),
    /// Check manifests and say in which line something is wrong
    #[command(after_help = crate::validate::EXAMPLES)]
    Validate(crate::validate::ValidateArgs),
    /// Show the Services of this node or of a cluster, and who announces them
    Status(crate::status::args::StatusArgs),
    /// Explain why a Service is served or not, step by step
    #[command(after_help = crate::explain::EXAMPLES)]
    Explain(crate::explain::ExplainArgs),
    /// Show the status in the browser, with moves as they happen
    #[command(after_help = crate::ui::EXAMPLES)]
    Ui(crate::ui::UiArgs),
    /// Let other nodes take over the addresses of a node, before maintenance
    #[command(after_help = crate::drain::EXAMPLES)]
    Drain(crate::drain::DrainArgs),
    /// Let a drained node announce addresses again
    #[command(after_help = crate::drain::UNDRAIN_EXAMPLES)]
    Undrain(crate::drain::NodeChoice),
    /// Spread the load-balancer addresses evenly over the nodes
    #[command(after_help = crate::rebalance::EXAMPLES)]
    Rebalance(crate::rebalance::RebalanceArgs),
    /// Give the nodes of a cluster a new key, without a restart
    #[command(after_help = crate::rotate_key::EXAMPLES)]
    RotateKey(crate::rotate_key::RotateKeyArgs),
    /// Remove what a node created in this kernel and restore the sysctls
    Cleanup(crate::cleanup::CleanupArgs),
    /// Move from other programs to ferrolb
    #[command(subcommand, after_help = crate::migrate::EXAMPLES)]
    Migrate(crate::migrate::Migrate),
    /// Print the version of this program, and those in a cluster
    #[command(after_help = crate::version::EXAMPLES)]
    Version(crate::version::VersionArgs),
    /// Print a completion script for a shell
    Completions(crate::completions::CompletionArgs),
    /// Write manual pages, one for each command
    #[command(after_help = crate::man::EXAMPLES)]
    Man(crate::man::ManArgs),
}
