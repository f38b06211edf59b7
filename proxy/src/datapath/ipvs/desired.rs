//! Computes the desired IPVS state of Services without a sync loop or a kernel, for tests and benchmarks.

pub use crate::compat::desired::Desired;

#[cfg(test)]
mod tests;
