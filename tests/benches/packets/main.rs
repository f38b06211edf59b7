//! Counts the instructions that the announcing node executes for a request with its reply, and for a short connection. Run it with
//! `make bench-packets`; docs/design/benchmarks.md has the method and the variables.
//!
//! The binary starts itself again in an emulated machine whose clock counts instructions, so load on the host does not change the results.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod api_server;
mod flows;
mod objects;
mod testbed;
mod variant;
mod wire;

use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::proxies::{is_in_vm, record, sizes};
use ferrolb_tests::usage::setting;
use ferrolb_tests::vm;
use serde_json::{Value, json};

use crate::objects::{LOAD_BALANCERS, LOCAL, REMOTE, pod_ip};
use crate::testbed::Testbed;
use crate::variant::Variant;

const TIMEOUT: Duration = Duration::from_secs(3600);

fn main() {
    let (variants, sizes) = (Variant::chosen(), sizes("20,1000"));
    let rounds = setting("FERROLB_ROUNDS", 7);
    assert!(rounds > 0, "FERROLB_ROUNDS must be at least 1");
    assert!(
        sizes[0] >= LOAD_BALANCERS,
        "FERROLB_SERVICES must be at least {LOAD_BALANCERS}"
    );
    assert!(
        ferrolb().is_file(),
        "FERROLB_BIN: {} is missing; the VM cannot see /tmp or /run",
        ferrolb().display()
    );
    if !is_in_vm() {
        let command = [std::env::current_exe().unwrap().display().to_string()];
        let code = vm::run_counting_instructions(&command, TIMEOUT);
        std::process::exit(code.unwrap_or_else(|error| panic!("{error}")));
    }
    let mut results = Vec::new();
    for services in sizes {
        let title = format!("{services} Services, instructions");
        println!("\n{title:<40}   request     reply      both  connection");
        for &variant in &variants {
            results.push((variant, services, measure(variant, services, rounds)));
        }
    }
    for (variant, services, figures) in results {
        record(variant.name(), services, figures);
    }
}

/// Prints a row for each path through the node, and returns the same figures by path.
fn measure(variant: Variant, services: usize, rounds: usize) -> Value {
    let mut testbed = Testbed::new();
    let vips = testbed.program(variant, services);
    let mut figures = json!({ "rounds": rounds });
    let mut row = |testbed: &Testbed, path: &str, pod: usize, targets: &[Ipv4Addr]| {
        let flows::Cost {
            request,
            reply,
            connection,
        } = flows::cost(testbed, pod, targets, rounds);
        let (name, both) = (variant.name(), request + reply);
        println!("{name:<22}{path:<18}{request:>10}{reply:>10}{both:>10}{connection:>12}");
        let is_steered = variant == Variant::Direct && pod == REMOTE;
        assert_eq!(
            reply == 0,
            is_steered,
            "replies must bypass the node only with direct forwarding"
        );
        figures[path] = json!({ "request": request, "reply": reply, "connection": connection });
    };
    if testbed.has_agents() {
        row(&testbed, "remote with agent", REMOTE, &vips[REMOTE]);
        testbed.kill_agents();
    }
    row(&testbed, "remote", REMOTE, &vips[REMOTE]);
    row(&testbed, "local", LOCAL, &vips[LOCAL]);
    row(&testbed, "no Service", LOCAL, &[pod_ip(LOCAL)]);
    figures
}
