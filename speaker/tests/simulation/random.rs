//! Random histories: crashes, restarts, pauses, partitions and jumps of the clock, in clusters that grow and have absent members.

use super::seeds;
use super::sim::net::Net;
use super::sim::{Agent, Simulation, ms};

fn history(seed: u64) {
    let (n, net) = match seed % 2 {
        0 => (3, Net::Quiet),
        _ => (5, Net::Bad),
    };
    let absent = usize::from(seed.is_multiple_of(3));
    let mut sim = Simulation::new(n + absent, 10, net, seed);
    // The last node joins at some time.
    let mut size = n - usize::from(seed.is_multiple_of(5));
    let known = |sim: &mut Simulation, size| {
        (0..n).for_each(|i| sim.knows(i, (0..size).chain(n..n + absent)));
    };
    known(&mut sim, size);
    (0..size).for_each(|i| sim.start(i));
    sim.run(ms(3000));
    sim.reports = seed < 30;
    for _ in 0..8 {
        let i = usize::try_from(sim.rng.below(size as u64)).unwrap();
        match (sim.rng.below(7), sim.nodes[i].agent, sim.nodes[i].up) {
            (0, Agent::Running, true) => sim.crash(i),
            (1, Agent::Running, true) => sim.kill_agent(i),
            (2, Agent::Running, true) => sim.stop_agent(i),
            (3, Agent::Running, true) => sim.pause(i),
            (4, ..) => {
                let groups = (0..n + absent).map(|_| u8::from(sim.rng.chance(50)));
                let groups: Vec<u8> = groups.collect();
                sim.partition(&groups);
            }
            (5, ..) => {
                let by = i64::try_from(sim.rng.below(7_200_000)).unwrap();
                sim.jump_clock(i, by - 3_600_000);
            }
            (6, ..) if size < n => {
                size = n;
                known(&mut sim, size);
                sim.start(n - 1);
            }
            (_, Agent::Paused, true) => sim.resume(i),
            (_, Agent::Absent, _) => sim.start(i),
            _ => {}
        }
        let wait = sim.rng.up_to(ms(1500));
        sim.run(wait);
    }
    sim.heal();
    for i in 0..size {
        match sim.nodes[i].agent {
            Agent::Paused => sim.resume(i),
            Agent::Absent => sim.start(i),
            Agent::Running => {}
        }
    }
    sim.run(ms(2000));
    sim.converge(ms(4000), &format!("random faults, seed {seed}"));
}

#[test]
fn random_faults_end_in_agreement() {
    let fails = |seed: &u64| std::panic::catch_unwind(|| history(*seed)).is_err();
    let is_long = std::env::var_os("FERROLB_LONG").is_some();
    let count = if is_long { 10_000 } else { 1000 };
    let failed: Vec<u64> = seeds(count).filter(fails).take(20).collect();
    assert_eq!(failed, [0; 0]);
}
