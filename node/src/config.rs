//! The agent's startup settings and their defaults.

pub(crate) mod agent;

use std::time::Duration;

pub(crate) use agent::AgentConfig;
pub use ferrolb_speaker::layer2::link::Patterns;
pub use ferrolb_speaker::layer2::link::choose::SOFTWARE;

pub use crate::compat::config::{Config, Options};

/// The default path of the agent's Unix socket for `ferrolb status`.
pub const DEFAULT_SOCKET: &str = "/run/ferrolb/node.sock";
/// The timeout for a request on the status socket, after which the agent closes the connection.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
#[doc(hidden)]
pub use crate::compat::ANSWER_WITHIN;
/// The headless Service over the agents' pods, as defined in `deploy/kustomize/base`.
pub const DEFAULT_AGENTS: &str = "ferrolb-system/ferrolb-node";
/// The UDP port on which members communicate.
pub const DEFAULT_PORT: u16 = 7947;
/// The default directory of the kernel's network sysctls.
pub const DEFAULT_NET_SYSCTLS: &str = "/proc/sys/net";
/// The default interval between audits of the kernel's state against the desired state.
pub const DEFAULT_AUDIT: Duration = Duration::from_secs(30);

/// The service proxy that handles traffic to the announced VIPs (`--proxy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyMode {
    /// ferrolb itself, with IPVS and nftables.
    Ipvs,
    /// ferrolb itself, with nftables alone.
    Nftables,
    /// ferrolb itself: with IPVS where the kernel can load it, and otherwise with nftables alone.
    Auto,
    /// Another proxy: this node only announces.
    None,
}

impl ProxyMode {
    /// Whether ferrolb itself is the proxy.
    pub fn is_ours(self) -> bool {
        self != Self::None
    }

    /// Whether this mode may select the nftables datapath.
    pub fn allows_nftables(self) -> bool {
        matches!(self, Self::Nftables | Self::Auto)
    }

    /// The mode's value for `--proxy`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ipvs => "ipvs",
            Self::Nftables => "nftables",
            Self::Auto => "auto",
            Self::None => "none",
        }
    }
}
