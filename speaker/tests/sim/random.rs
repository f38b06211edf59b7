//! Random histories: crashes, restarts, pauses, partitions and jumps of the clock, in clusters that grow and have absent members.

use super::seeds;
use super::sim::net::Net;
use super::sim::{Agent, World, ms};

fn history(seed: u64) {
    let (n, net) = match seed % 2 {
        0 => (3, Net::Quiet),
        _ => (5, Net::Bad),
    };
    let absent = usize::from(seed.is_multiple_of(3));
    let mut world = World::new(n + absent, 10, net, seed);
    // The last node joins at some time.
    let mut size = n - usize::from(seed.is_multiple_of(5));
    let known = |world: &mut World, size| {
        (0..n).for_each(|i| world.knows(i, (0..size).chain(n..n + absent)));
    };
    known(&mut world, size);
    (0..size).for_each(|i| world.start(i));
    world.run(ms(3000));
    world.reports = seed < 30;
    for _ in 0..8 {
        let i = usize::try_from(world.rng.below(size as u64)).unwrap();
        match (world.rng.below(7), world.nodes[i].agent, world.nodes[i].up) {
            (0, Agent::Running, true) => world.crash(i),
            (1, Agent::Running, true) => world.kill_agent(i),
            (2, Agent::Running, true) => world.stop_agent(i),
            (3, Agent::Running, true) => world.pause(i),
            (4, ..) => {
                let groups = (0..n + absent).map(|_| u8::from(world.rng.chance(50)));
                let groups: Vec<u8> = groups.collect();
                world.partition(&groups);
            }
            (5, ..) => {
                let by = i64::try_from(world.rng.below(7_200_000)).unwrap();
                world.jump_clock(i, by - 3_600_000);
            }
            (6, ..) if size < n => {
                size = n;
                known(&mut world, size);
                world.start(n - 1);
            }
            (_, Agent::Paused, true) => world.resume(i),
            (_, Agent::Absent, _) => world.start(i),
            _ => {}
        }
        let wait = world.rng.up_to(ms(1500));
        world.run(wait);
    }
    world.heal();
    for i in 0..size {
        match world.nodes[i].agent {
            Agent::Paused => world.resume(i),
            Agent::Absent => world.start(i),
            Agent::Running => {}
        }
    }
    world.run(ms(2000));
    world.converge(ms(4000), &format!("random faults, seed {seed}"));
}

#[test]
fn random_faults_end_in_agreement() {
    let fails = |seed: &u64| std::panic::catch_unwind(|| history(*seed)).is_err();
    let failed: Vec<u64> = seeds(10_000).filter(fails).take(20).collect();
    assert_eq!(failed, [0; 0]);
}
