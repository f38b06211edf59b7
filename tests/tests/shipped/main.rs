//! What is shipped beside the program. Each module needs the release build or a large tool, and is a part of `make test-all`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod alerts;
mod image;
mod packages;
mod page;
