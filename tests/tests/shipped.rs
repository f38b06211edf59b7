//! What is shipped beside the program. Each module needs the release build or a large tool, and is a part of `make test-all`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

#[path = "shipped/alerts.rs"]
mod alerts;
#[path = "shipped/image.rs"]
mod image;
#[path = "shipped/packages.rs"]
mod packages;
#[path = "shipped/page.rs"]
mod page;
