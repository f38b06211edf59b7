//! Half the timers of failure detection: how much sooner a death is noticed, and how often a node that lives is taken for dead.

use std::collections::BTreeSet;
use std::time::Duration;

use ferrolb_speaker::ownership::message::Status;
use ferrolb_speaker::ownership::timers::Timers;

use super::sim::net::Net;
use super::sim::{Agent, Queue, Simulation, ms};
use super::{crash_with, seeds};

fn fast() -> Timers {
    Timers::default().scaled(0.5)
}

#[test]
fn with_half_the_timers_a_crash_is_survived_within_300_ms() {
    for (n, seeds) in [(2, 20), (3, 40), (10, 8)] {
        assert!(crash_with(&fast(), n, 100, Net::Quiet, seeds).at(99) <= ms(300));
    }
}

#[test]
fn while_the_timers_of_all_nodes_are_exchanged_nothing_moves() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(5, 20, Net::Quiet, seed, ms(50));
        sim.config = fast();
        for i in 0..5 {
            sim.stop_agent(i);
            sim.run(ms(500));
            sim.start(i);
            sim.run(ms(5000));
        }
        sim.converge(ms(2000), &format!("new timers, seed {seed}"));
        assert_eq!(sim.moves, 0, "seed {seed}");
    }
}

/// How long a simulation with stalls runs, in milliseconds.
const RUN_MS: u64 = 50_000;

/// Stalls of up to `longest`, one in `every` on average.
#[derive(Clone, Copy)]
struct Stalls {
    longest: Duration,
    every: Duration,
}

/// Runs ten nodes for [`RUN_MS`], and returns how many times one of them was taken for dead.
fn false_deaths(timers: &Timers, stalls: Stalls, seed: u64) -> usize {
    let n = 10;
    let mut sim = Simulation::new(n, 4, Net::Bad, seed);
    sim.config = timers.clone();
    // The whole machine stalls. A node whose kernel still answers pings would be held instead.
    sim.nodes
        .iter_mut()
        .for_each(|node| node.queue = Queue::Host);
    sim.boot(ms(50));
    let mut next: Vec<Duration> = (0..n)
        .map(|_| sim.now + sim.rng.up_to(stalls.every * 2))
        .collect();
    let (end, mut deaths) = (sim.now + ms(RUN_MS), BTreeSet::new());
    while sim.now < end {
        sim.run(ms(5));
        for (i, next) in next.iter_mut().enumerate() {
            if sim.now < *next {
                continue;
            }
            *next = sim.now
                + if sim.nodes[i].agent == Agent::Paused {
                    sim.resume(i);
                    sim.rng.up_to(stalls.every * 2)
                } else {
                    sim.pause(i);
                    sim.rng.up_to(stalls.longest)
                };
        }
        let machines = sim.nodes.iter().filter_map(|node| node.machine.as_ref());
        let members = machines.flat_map(|machine| machine.members());
        let dead = members.filter(|member| member.status == Status::Dead);
        deaths.extend(dead.map(|member| (member.node.clone(), member.incarnation)));
    }
    deaths.len()
}

#[test]
fn a_node_with_the_real_time_right_is_not_taken_for_dead() {
    println!("| stalls | heartbeat | node-days | taken for dead, per node-day");
    for (name, longest, every) in [
        ("20 ms each second", 20, 1000),
        ("300 ms each 10 s", 300, 10_000),
        ("300 ms each second", 300, 1000),
    ] {
        let stalls = Stalls {
            longest: ms(longest),
            every: ms(every),
        };
        for timers in [Timers::default(), fast()] {
            let range = seeds(1);
            let days = (RUN_MS * 10 * range.end) as f64 / 86_400_000.0;
            let deaths: usize = range.map(|seed| false_deaths(&timers, stalls, seed)).sum();
            let (beat, rate) = (timers.heartbeat.as_millis(), deaths as f64 / days);
            println!("| up to {name} | {beat} ms | {days:.2} | {rate:.0}");
            // Long stalls and short timers show that deaths are noticed here.
            match (longest, beat) {
                (20, _) => assert_eq!(deaths, 0, "{name}, {beat} ms"),
                (_, 50) => assert!(deaths > 0, "{name}, {beat} ms"),
                _ => {}
            }
        }
    }
}
