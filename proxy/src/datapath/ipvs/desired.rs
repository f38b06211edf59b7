//! IPVS planning and lowering without a loop or a kernel, for tests and benchmarks.

pub use crate::compat::desired::Desired;

#[cfg(test)]
mod tests;
