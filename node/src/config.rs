//! The settings with which a node starts.

pub(crate) mod agent;

use std::time::Duration;

pub(crate) use agent::AgentConfig;
pub use ferrolb_speaker::layer2::link::Patterns;
pub use ferrolb_speaker::layer2::link::choose::SOFTWARE;

pub use crate::compat::config::{Config, Options};

/// Where `ferrolb status` looks for a node.
pub const DEFAULT_SOCKET: &str = "/run/ferrolb/node.sock";
/// How long a client of that socket may have to wait for an answer. After that the node closes the connection.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
#[doc(hidden)]
pub use crate::compat::ANSWER_WITHIN;
/// The headless Service over the agents' pods, as defined in `deploy/kustomize/base`.
pub const DEFAULT_AGENTS: &str = "ferrolb-system/ferrolb-node";
/// The UDP port on which members communicate.
pub const DEFAULT_PORT: u16 = 7947;
/// The kernel's net sysctls.
pub const DEFAULT_NET_SYSCTLS: &str = "/proc/sys/net";
/// How often the kernel's state is compared with the wanted state.
pub const DEFAULT_AUDIT: Duration = Duration::from_secs(30);

/// What serves the traffic to the announced addresses.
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

    /// Whether the nftables datapath is asked for, on all machines or on some.
    pub fn allows_nftables(self) -> bool {
        matches!(self, Self::Nftables | Self::Auto)
    }

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ipvs => "ipvs",
            Self::Nftables => "nftables",
            Self::Auto => "auto",
            Self::None => "none",
        }
    }
}
