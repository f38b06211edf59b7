//! What one more Service costs the allocator, in pools of three shapes in which 1,000 and 10,000 addresses are taken. The time is
//! the median of 1,000 Services that arrive one by one.
//!
//! It prints times, also as JSON; `make bench-allocator` adds those to `target/bench/allocator.jsonl`.
#![allow(clippy::unwrap_used, missing_docs)]

use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_controller::testing::{pool, put, put_pool, service, state};
use ferrolb_controller::{Allocator, Assignments};

const ARRIVALS: usize = 1_000;

fn one_more(ranges: &str, family: Family, taken: usize) -> Duration {
    let new = |i: usize| put(service(&format!("default/s{i}")).family(family));
    let mut state = state("", [put_pool(pool("lan", ranges))]);
    state.apply_all(&(0..taken).map(new).collect::<Vec<_>>());
    let mut allocator = Allocator::new(Assignments::new());
    let dirty = state.take_dirty();
    allocator.decide(&state, &dirty);
    let mut times = Vec::new();
    for i in taken..taken + ARRIVALS {
        state.apply(&new(i));
        let dirty = state.take_dirty();
        let start = Instant::now();
        allocator.decide(&state, &dirty);
        times.push(start.elapsed());
    }
    let given = allocator.assignments().values();
    let served = given.filter(|given| !given.addresses.is_empty());
    assert_eq!(served.count(), taken + ARRIVALS);
    times.sort();
    times[ARRIVALS / 2]
}

fn main() {
    let range = |i: usize| format!("10.{0}.{1}.1-10.{0}.{1}.12", i / 250, i % 250);
    let many: Vec<String> = (0..1_000).map(range).collect();
    for (shape, ranges, family) in [
        ("a /16", "10.0.0.0-10.0.255.255", Family::V4),
        ("a /64", "fd00::-fd00::ffff:ffff:ffff:ffff", Family::V6),
        ("1,000 ranges", &many.join(","), Family::V4),
    ] {
        for taken in [1_000, 10_000] {
            let time = one_more(ranges, family, taken);
            println!("{shape:>12}, {taken:>6} taken: {time:.1?}");
            let us = time.as_secs_f64() * 1e6;
            println!("{{\"pool\":\"{shape}\",\"taken\":{taken},\"one_more_us\":{us}}}");
        }
    }
}
