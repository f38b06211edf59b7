//! The arguments of `ferrolb status`.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::output::Output;

const STATUS_EXAMPLES: &str = "\
Examples:
  Show the local agent:
    ferrolb status
    ferrolb status -n default -o wide
    ferrolb status --watch
  Show a whole cluster, using kubectl's kubeconfig:
    ferrolb status --kubeconfig
    ferrolb status --context production

If no agent is running here and $KUBECONFIG is set, the cluster is shown.

The cluster view lists the VIP owners (from ServiceL2Status objects) and the
problems reported by the controller and all live agents. The node view also
shows the kernel state and the other members' liveness.

Exit codes: 0 the agent or API server responded, 1 no response, 2 invalid
arguments, 3 problems were found (with --exit-code).";

#[derive(Debug, Args)]
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) target: Target,

    /// Show only Services in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,

    /// Show Services in all namespaces, which is the default
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    pub(crate) all_namespaces: bool,

    /// Print the status on every change, until Ctrl-C
    #[arg(short, long)]
    pub(crate) watch: bool,

    /// Exit with 3 if a Service is not served, a node is gone, or there is a
    /// problem
    #[arg(long, conflicts_with = "watch")]
    pub(crate) exit_code: bool,

    /// Print only the number of connections through this node after a drain
    #[arg(long, conflicts_with_all = ["watch", "exit_code", "kubeconfig", "context", "control_plane"])]
    pub(crate) kept_connections: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// The arguments that select the node or cluster to query.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// The agent's Unix socket
    #[arg(long, value_name = "FILE", default_value = ferrolb_node::config::DEFAULT_SOCKET, default_value_if("control_plane", "true", ferrolb_node::control_plane::DEFAULT_SOCKET))]
    pub(crate) socket: PathBuf,

    /// Query `ferrolb control-plane` on this machine
    #[arg(long, conflicts_with_all = ["kubeconfig", "context"])]
    pub(crate) control_plane: bool,

    /// Query a cluster instead of the local agent [default FILE: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", num_args = 0..=1, conflicts_with = "socket")]
    pub(crate) kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME", conflicts_with = "socket")]
    pub(crate) context: Option<String>,

    /// Namespace of the pools and of MetalLB's ConfigMap `config`
    #[arg(long, value_name = "NAME", default_value = ferrolb_source::decode::METALLB_NAMESPACE)]
    pub(crate) pool_namespace: String,

    /// The loadBalancerClass that ferrolb serves [default: Services without a class]
    #[arg(long, value_name = "CLASS")]
    pub(crate) lb_class: Option<String>,
}

/// Selects one of the load balancers in a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    pub(crate) pool_namespace: String,
    /// The `loadBalancerClass`. `None` selects the load balancer for Services without a class.
    pub(crate) lb_class: Option<String>,
}

impl Target {
    /// Whether the user asks for a cluster: by an option, or by running this program as `kubectl ferrolb`.
    pub(crate) fn names_cluster(&self) -> bool {
        let program = std::env::args_os().next().map(PathBuf::from);
        let is_plugin = program.is_some_and(|path| path.ends_with("kubectl-ferrolb"));
        self.kubeconfig.is_some() || self.context.is_some() || is_plugin && self.has_usual_socket()
    }

    pub(crate) fn scope(&self) -> Scope {
        Scope {
            pool_namespace: self.pool_namespace.clone(),
            lb_class: self.lb_class.clone().filter(|class| !class.is_empty()),
        }
    }

    pub(crate) fn has_usual_socket(&self) -> bool {
        self.socket == Path::new(ferrolb_node::config::DEFAULT_SOCKET)
    }
}
