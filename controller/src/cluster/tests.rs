//! The controller against an in-memory API server: the main loop with Tokio's clock, the pure part with arbitrary histories.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod failures;
mod foreign;
mod harness;
mod histories;
mod life;
mod node_ips;
mod reuse;
mod starts;
mod verdicts;

use ferrolb_api::change::Change;

use crate::testing::{pool, put_pool};

fn pools() -> Vec<Change> {
    vec![put_pool(pool("default", "172.17.255.1-172.17.255.3"))]
}
