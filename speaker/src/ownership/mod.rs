//! Who is alive, and who holds which address.

pub mod claim;
pub(crate) mod kernel_ping;
pub mod machine;
pub(crate) mod member;
pub mod message;
pub(crate) mod portion;
pub mod timers;
pub mod wire;
