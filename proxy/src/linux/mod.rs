//! Clients for the kernel's networking subsystems. They import nothing from the rest of the proxy: each feature keeps its own rules,
//! and passes them in.

pub(crate) mod conntrack;
mod error;
pub(crate) mod ipvs;
pub(crate) mod legacy;
pub(crate) mod links;
pub(crate) mod netlink;
pub(crate) mod nft;
mod op;
pub(crate) mod record;
mod setting;
mod strict_chain;
pub(crate) mod sysctl;
#[cfg(test)]
mod tests;
mod traffic;

pub use error::KernelError;
pub use op::Op;
pub use setting::CorrectedSetting;
pub use strict_chain::StrictChain;
pub use traffic::Traffic;
