#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod affinity;
mod fields;
mod matrix;
mod rules;
mod upstream;
