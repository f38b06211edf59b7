//! Public API items from earlier releases that ferrolb itself does not use. Other modules only re-export them at their released paths.

pub(crate) mod config;
pub(crate) mod control_plane;
pub(crate) mod status;

pub use crate::agreement::message::{MAX_MESSAGE_BYTES as MAX_MESSAGE, PART_BYTES as PART};
pub use crate::agreement::table::MAX_TABLE_BYTES as MAX_TABLE;
pub use crate::authority::Allocation as Standing;
pub use crate::config::STATUS_TIMEOUT as ANSWER_WITHIN;
pub use crate::membership::KnownNode as Known;

#[doc(hidden)]
pub mod leap {
    pub use crate::agreement::round_limit::MAX_ROUND_JUMP as LEAP;
}

#[cfg(test)]
mod tests {
    #[test]
    fn released_paths_name_the_current_items() {
        use crate::agreement::{self, message, table};
        use crate::{authority, config, membership};

        assert_eq!(message::MAX_MESSAGE, message::MAX_MESSAGE_BYTES);
        assert_eq!(message::PART, message::PART_BYTES);
        assert_eq!(table::MAX_TABLE, table::MAX_TABLE_BYTES);
        assert_eq!(config::ANSWER_WITHIN, config::STATUS_TIMEOUT);
        assert_eq!(
            agreement::leap::LEAP,
            agreement::round_limit::MAX_ROUND_JUMP
        );
        let _: Option<authority::Standing> = None::<authority::Allocation>;
        let _: Option<membership::Known> = None::<membership::KnownNode>;
    }
}
