//! Released items that ferrolb itself does not use. Other modules only re-export them at their released paths.

pub(crate) mod machine;
