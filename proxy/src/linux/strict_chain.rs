//! A chain with the policy DROP, in nftables or legacy iptables.

use super::nft::rule::HookPoint;

/// A base chain of somebody else that drops what none of its rules accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrictChain {
    /// `ip`, `ip6` or `inet`.
    pub family: &'static str,
    /// Its table.
    pub table: String,
    /// Its name.
    pub chain: String,
    /// Where it filters: input, forward or output.
    pub hook: HookPoint,
    /// It belongs to `iptables-legacy`.
    pub legacy: bool,
}
