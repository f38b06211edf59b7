//! The `metallb.io` custom resources, for configuration and for status.

pub mod advertisement;
pub mod bgp;
pub mod definition;
pub mod l2_status;
pub mod pool;
pub mod range;
pub mod selector;

pub use advertisement::L2Advertisement;
pub use pool::{IpAddressPool, ServiceAllocation};
pub use range::{AddressRange, RangeError};
pub use selector::LabelSelector;
