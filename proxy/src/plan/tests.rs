#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bounds;
mod clashes;
mod hosts;
mod node_ports;
mod size;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::Problem;
use ferrolb_api::reason::Reason;

use crate::testing::Harness;

/// Why a Service is refused on each of its refused addresses and ports.
fn refusals(harness: &Harness, name: &str) -> Vec<(String, Reason)> {
    let key = ObjectKey::new("default", name);
    let status = harness.status(&key).unwrap();
    let servers = status.ports.into_iter().flat_map(|p| p.servers);
    servers
        .filter_map(|s| Some((s.addr.to_string(), s.refused?)))
        .filter(|(_, reason)| !matches!(reason, Reason::NoEndpoints | Reason::NoLocalEndpoint))
        .collect()
}

fn problems(harness: &Harness, name: &str) -> Vec<Problem> {
    let key = ObjectKey::new("default", name);
    harness.status(&key).unwrap().problems
}
