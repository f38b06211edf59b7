//! Released items that ferrolb itself does not use. Other modules only re-export them at their released paths.

pub mod loopback;
pub(crate) mod machine;
pub(crate) mod run;

use crate::run::{Spreader, Verdicts};
