//! Scenarios with simulated members; each seed is a different sequence of events.

use super::cluster::Cluster;
use super::lies::Lies;
use crate::agreement::round_limit::MAX_ROUND_JUMP;
use crate::agreement::table::MAX_ROUND;

fn seeds() -> std::ops::Range<u64> {
    let is_long = std::env::var_os("FERROLB_LONG").is_some();
    0..if is_long { 60 } else { 18 }
}

#[test]
fn a_single_node_agrees_with_itself_at_once() {
    let mut sim = Cluster::new(1, 1);
    sim.scenario().services = 5;
    assert!(sim.settle(2000) <= 500);
}

#[test]
fn three_and_five_nodes_agree_on_a_quiet_network() {
    for (seed, n) in seeds().zip([3, 5].into_iter().cycle()) {
        let mut sim = Cluster::new(seed, n);
        sim.scenario().services = 20;
        sim.settle(5000);
    }
}

#[test]
fn a_table_of_many_parts_arrives_everywhere_in_frames() {
    let mut sim = Cluster::new(3, 3);
    sim.scenario().services = 180;
    sim.scenario().loss = 10;
    sim.run(8000);
    sim.settle(20_000);
    assert!(sim.widest() > 700);
}

#[test]
fn loss_and_reordering_delay_but_never_divide() {
    for seed in seeds() {
        let mut sim = Cluster::new(seed, if seed.is_multiple_of(2) { 3 } else { 5 });
        sim.scenario().services = 10;
        sim.scenario().disk_delay = 60;
        sim.scenario().loss = 20;
        sim.run(4000);
        sim.settle(8000);
    }
}

#[test]
fn a_minority_agrees_on_nothing_new_and_loses_nothing() {
    for seed in seeds() {
        let mut sim = Cluster::new(seed, 3);
        sim.scenario().services = 4;
        sim.settle(5000);
        sim.crash(1);
        sim.crash(2);
        sim.scenario().services = 9;
        sim.run(3000);
        assert_eq!(sim.most_in_force(), 4);
        sim.settle(6000);
    }
}

#[test]
fn the_allocator_may_die_between_any_two_of_its_actions() {
    for seed in seeds() {
        let mut sim = Cluster::new(seed, if seed.is_multiple_of(3) { 5 } else { 3 });
        sim.scenario().disk_delay = 60;
        sim.scenario().loss = 3;
        for round in 1..=8 {
            sim.scenario().services = 3 * round;
            sim.scenario().crash_rate = 10;
            sim.run(1000);
            sim.scenario().crash_rate = 0;
            sim.run(300);
            for i in 0..5 {
                if i < 3 || seed.is_multiple_of(3) {
                    sim.boot(i);
                }
            }
        }
        sim.settle(8000);
    }
}

#[test]
fn partitions_and_crashes_together_keep_every_promise() {
    for seed in seeds() {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().disk_delay = 60;
        sim.scenario().loss = 8;
        for round in 1..=10 {
            sim.scenario().services = 2 * round;
            match sim.rng().below(4) {
                0 => sim.split(),
                1 => sim.heal(),
                2 => {
                    let up = sim.up();
                    if let Some(i) = up.first() {
                        sim.crash(*i);
                    }
                }
                _ => sim.scenario().crash_rate = 5,
            }
            sim.run(700);
            sim.scenario().crash_rate = 0;
            if sim.rng().chance(60) {
                (0..n).for_each(|i| sim.boot(i));
            }
        }
        sim.settle(8000);
    }
}

#[test]
fn members_that_take_different_ones_for_elected_still_never_divide() {
    for seed in seeds() {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().loss = 10;
        sim.scenario().confusion = 15;
        for round in 1..=20 {
            sim.scenario().services = 3 * round;
            sim.run(400);
        }
        sim.settle(8000);
    }
}

#[test]
fn while_a_majority_can_write_every_new_service_is_given_an_address() {
    for seed in seeds() {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().disk_delay = if seed.is_multiple_of(3) { 40 } else { 0 };
        // The elected one comes first.
        sim.scenario().full.insert(0);
        for round in 1..=8 {
            sim.scenario().services = 2 * round;
            sim.settle(4000);
            sim.scenario().full.clear();
            for _ in 0..sim.rng().below(1 + n as u64 / 2) {
                let i = sim.rng().below(n as u64);
                sim.scenario().full.insert(usize::try_from(i).unwrap());
            }
            if sim.rng().chance(30) {
                let i = usize::try_from(sim.rng().below(n as u64)).unwrap();
                sim.crash(i);
                sim.boot(i);
            }
            let pause = sim.rng().below(6000);
            sim.run(pause);
        }
    }
}

#[test]
fn where_most_disks_are_full_nothing_new_is_given_until_there_is_room() {
    for seed in seeds() {
        let mut sim = Cluster::new(seed, 3);
        sim.scenario().services = 4;
        sim.settle(5000);
        sim.scenario().full.extend([0, 2]);
        sim.scenario().services = 9;
        sim.run(6000);
        assert_eq!(sim.most_in_force(), 4);
        sim.scenario().full.remove(&2);
        sim.settle(6000);
    }
}

#[test]
fn disks_that_fill_up_amid_loss_and_crashes_lose_nothing() {
    for seed in seeds() {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().loss = 8;
        sim.scenario().disk_delay = 40;
        sim.scenario().confusion = 10;
        for round in 1..=12 {
            sim.scenario().services = 2 * round;
            for i in 0..n {
                match sim.rng().below(4) {
                    0 => drop(sim.scenario().full.insert(i)),
                    1 | 2 => drop(sim.scenario().full.remove(&i)),
                    _ if sim.rng().chance(30) => sim.crash(i),
                    _ => sim.boot(i),
                }
            }
            sim.run(900);
        }
        sim.scenario().full.clear();
        sim.settle(12_000);
    }
}

#[test]
fn one_message_with_a_round_that_jumps_ends_nothing() {
    let rounds = [
        u64::MAX,
        (1 << 63) - 1,
        MAX_ROUND,
        MAX_ROUND - 1,
        2 * MAX_ROUND_JUMP,
    ];
    for (seed, round) in seeds().zip(rounds.into_iter().cycle()) {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().services = 3;
        sim.settle(5000);
        let liar = usize::try_from(sim.rng().below(n as u64)).unwrap();
        sim.claim(liar, round);
        sim.run(500);
        assert_eq!(sim.reported(), [liar], "round {round}");
        assert!(
            sim.newest_promise().round < 1000,
            "{:?}",
            sim.newest_promise()
        );
        sim.scenario().services = 7;
        sim.settle(5000);
        // After a restart of all members, nothing is poisoned.
        (0..n).for_each(|i| sim.crash(i));
        sim.scenario().services = 9;
        sim.settle(5000);
    }
}

#[test]
fn a_jump_that_is_believed_ends_nothing_either() {
    for seed in seeds() {
        let mut sim = Cluster::new(seed, 3);
        sim.scenario().services = 3;
        sim.settle(5000);
        for _ in 0..3 {
            let liar = usize::try_from(sim.rng().below(3)).unwrap();
            sim.claim(liar, sim.newest_promise().round + MAX_ROUND_JUMP / 4);
            sim.run(300);
        }
        sim.scenario().services = 7;
        sim.settle(6000);
        assert!(sim.reported().is_empty(), "{:?}", sim.reported());
    }
}

#[test]
fn the_others_allocate_beside_a_member_that_lies_all_the_time() {
    for seed in seeds() {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().services = 2;
        sim.settle(5000);
        sim.corrupt(1 + usize::try_from(seed).unwrap() % (n - 1), Lies::Anything);
        for round in 2..=5 {
            sim.scenario().services = 2 * round;
            // Each time a new member leads, among the liar's promises.
            sim.crash(0);
            sim.run(300);
            sim.settle(40_000);
        }
    }
}

#[test]
fn an_elected_member_whose_rounds_jump_does_not_lead() {
    for seed in seeds() {
        let n = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut sim = Cluster::new(seed, n);
        sim.scenario().services = 2;
        sim.settle(5000);
        sim.corrupt(0, Lies::Jumps);
        sim.scenario().services = 8;
        sim.settle(5000);
    }
}
