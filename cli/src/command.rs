//! The subcommands of `ferrolb`.

use clap::{Parser, Subcommand};

/// A bare-metal Kubernetes load balancer with an integrated service proxy.
#[derive(Debug, Parser)]
#[command(
    name = "ferrolb",
    version,
    propagate_version = true,
    // The Helm chart and the systemd unit append the user's options to their own, so the last value must win.
    args_override_self = true,
    max_term_width = 80
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the agent, which announces VIPs and proxies Services
    Node(Box<crate::args::NodeArgs>),
    /// Assign load-balancer IPs to a cluster's Services
    Controller(crate::controller::ControllerArgs),
    /// Provide a control-plane VIP for a cluster's API servers
    #[command(after_help = crate::control_plane::EXAMPLES)]
    ControlPlane(crate::control_plane::ControlPlaneArgs),
    /// Print the CRDs that ferrolb uses
    #[command(after_help = crate::crds::EXAMPLES)]
    Crds,
    /// Check this machine or a cluster, before or after installing
    #[command(after_help = crate::check::EXAMPLES)]
    Check(crate::check::CheckArgs),
    /// Validate manifests and report errors with line numbers
    #[command(after_help = crate::validate::EXAMPLES)]
    Validate(crate::validate::ValidateArgs),
    /// Show Services and VIP owners on this node or in a cluster
    Status(crate::status::args::StatusArgs),
    /// Diagnose a Service step by step
    #[command(after_help = crate::explain::EXAMPLES)]
    Explain(crate::explain::ExplainArgs),
    /// Show live status and failovers in a web UI
    #[command(after_help = crate::ui::EXAMPLES)]
    Ui(crate::ui::UiArgs),
    /// Move all VIPs off a node before maintenance
    #[command(after_help = crate::drain::EXAMPLES)]
    Drain(crate::drain::DrainArgs),
    /// Let a drained node announce VIPs again
    #[command(after_help = crate::drain::UNDRAIN_EXAMPLES)]
    Undrain(crate::drain::NodeChoice),
    /// Spread the VIPs evenly over the nodes
    #[command(after_help = crate::rebalance::EXAMPLES)]
    Rebalance(crate::rebalance::RebalanceArgs),
    /// Rotate the agents' shared key without a restart
    #[command(after_help = crate::rotate_key::EXAMPLES)]
    RotateKey(crate::rotate_key::RotateKeyArgs),
    /// Remove the agent's kernel state and restore the sysctls
    Cleanup(crate::cleanup::CleanupArgs),
    /// Migrate from another load balancer or proxy to ferrolb
    #[command(subcommand, after_help = crate::migrate::EXAMPLES)]
    Migrate(crate::migrate::Migrate),
    /// Print the version of this binary and of a cluster's pods
    #[command(after_help = crate::version::EXAMPLES)]
    Version(crate::version::VersionArgs),
    /// Print a completion script for a shell
    Completions(crate::completions::CompletionArgs),
    /// Write a man page for each command
    #[command(after_help = crate::man::EXAMPLES)]
    Man(crate::man::ManArgs),
}
