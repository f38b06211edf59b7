//! A default-deny chain, in nftables or legacy iptables.

use super::nft::rule::HookPoint;

/// Another program's base chain with the policy DROP, or its INPUT chain with a rule that drops or rejects every remaining packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrictChain {
    /// The family of the chain's table: `ip`, `ip6` or `inet`.
    pub family: &'static str,
    /// The name of the chain's table.
    pub table: String,
    /// The chain's name.
    pub chain: String,
    /// The chain's hook: input, forward or output.
    pub hook: HookPoint,
    /// Whether the chain belongs to `iptables-legacy`.
    pub legacy: bool,
}
