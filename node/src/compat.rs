//! Released items that ferrolb itself does not use. Other modules only re-export them at their released paths.

pub(crate) mod config;
pub(crate) mod control_plane;

pub use crate::agreement::message::{MAX_MESSAGE_BYTES as MAX_MESSAGE, PART_BYTES as PART};
pub use crate::agreement::table::MAX_TABLE_BYTES as MAX_TABLE;
pub use crate::authority::Allocation as Standing;
pub use crate::config::STATUS_TIMEOUT as ANSWER_WITHIN;
pub use crate::membership::KnownNode as Known;

#[doc(hidden)]
pub mod leap {
    pub use crate::agreement::round_limit::MAX_ROUND_JUMP as LEAP;
}
