//! Nodes between which messages are lost: one that nobody hears, one that hears nobody, and packet filters that let frames on the LAN
//! pass.

use std::time::Duration;

use ferrolb_speaker::ownership::timers::Timers;

use super::sim::net::Net;
use super::sim::{self, Simulation, ms};
use super::{Times, owners, seeds, victim};

#[test]
fn a_node_that_nobody_hears_gives_its_addresses_up_until_it_is_heard_again() {
    let range = seeds(20);
    let (count, mut dup) = (range.end, Duration::ZERO);
    for (seed, n) in range.flat_map(|seed| [(seed, 2), (seed, 5)]) {
        let mut sim = Simulation::booted(n, 10, Net::Quiet, seed, ms(50));
        let faulty = victim(&mut sim);
        for other in (0..n).filter(|i| *i != faulty) {
            sim.cut_link(faulty, other);
        }
        sim.run(ms(5000));
        let before = owners(&sim, |_| true);
        let one = before.values().all(|o| o.len() == 1 && o[0] != faulty);
        assert!(
            one,
            "seed {seed}: node {faulty} cannot send, and {before:?}"
        );
        dup = dup.max(sim.dup);
        // The others happen not to mention it for a while.
        sim.mark();
        for other in (0..n).filter(|i| *i != faulty) {
            sim.cut_link(other, faulty);
        }
        sim.run(ms(2000));
        for other in (0..n).filter(|i| *i != faulty) {
            sim.join_link(other, faulty);
        }
        sim.run(ms(2000));
        assert_eq!(sim.moves, 0, "seed {seed}: it took addresses again");
        sim.heal();
        sim.mark();
        sim.converge(ms(2000), &format!("heard again, seed {seed}"));
        sim.run(ms(2000));
        assert_eq!(owners(&sim, |_| true), before, "seed {seed}: moved");
        assert_eq!(sim.moves, 0, "seed {seed}");
    }
    println!(
        "| {:<34} | {count:>5} seeds | dup <= {dup:?}",
        "cannot send n=2, 5 k=10"
    );
    assert!(dup <= ms(900), "{dup:?}");
}

/// A packet filter drops what the members send to one node. It must not take them for dead, because they answer on the LAN.
#[test]
fn a_node_that_does_not_hear_the_others_moves_none_of_their_addresses() {
    for (seed, n) in seeds(20).flat_map(|seed| [(seed, 2), (seed, 3), (seed, 5), (seed, 10)]) {
        let mut sim = Simulation::booted(n, 20, Net::Quiet, seed, ms(50));
        sim.run(ms(1000));
        let before = owners(&sim, |_| true);
        let unheard = victim(&mut sim);
        let others = (0..n).filter(|i| *i != unheard);
        sim.filtered = others.map(|other| (other, unheard)).collect();
        for _ in 0..100 {
            sim.run(ms(50));
            for (addr, owner) in &before {
                let answering = sim.answering(addr);
                assert_eq!(
                    answering, *owner,
                    "seed {seed}, {n} nodes, filtered {unheard}: {addr}"
                );
            }
        }
        // The network has hiccups for everybody, and that node still calls the others dead.
        let isolated: Vec<u8> = (0..n).map(|i| i as u8).collect();
        for pause in [200, 300, 400, 600] {
            sim.partition(&isolated);
            sim.run(ms(pause));
            sim.partition(&vec![0; n]);
            sim.run(ms(3000));
            for addr in before.keys() {
                let answering = sim.answering(addr);
                let by_others = answering.iter().filter(|i| **i != unheard).count();
                assert!(
                    !answering.is_empty() && by_others <= 1,
                    "seed {seed}, after {pause} ms: {addr}: {answering:?}"
                );
            }
        }
        sim.filtered.clear();
        sim.converge(ms(3000), &format!("heard again, seed {seed}"));
    }
}

/// The kernel of a node may have one of the addresses on an interface for another reason. It answers for that one for ever.
#[test]
fn an_agent_that_hangs_loses_its_addresses_even_if_its_kernel_answers_for_one() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 12, Net::Quiet, seed, ms(50));
        let hung = victim(&mut sim);
        let before = owners(&sim, |i| i == hung);
        let mut its = before.into_iter().filter(|(_, owners)| !owners.is_empty());
        let (carried, _) = its.next().unwrap();
        sim.nodes[hung].held.insert(carried);
        sim.pause(hung);
        sim.run(ms(3000));
        for (addr, _) in its {
            let now = sim.answering(&addr);
            assert!(
                now.len() == 1 && now[0] != hung,
                "seed {seed}: {addr}: {now:?}"
            );
        }
    }
}

/// What it does not hear may be that others announce a new address. Then it must be the one that yields when it sees their frames.
#[test]
fn a_node_that_does_not_hear_the_others_yields_addresses_that_are_new() {
    for (seed, n) in seeds(10).flat_map(|seed| [(seed, 2), (seed, 3), (seed, 5), (seed, 10)]) {
        let mut sim = Simulation::booted(n, 20, Net::Quiet, seed, ms(50));
        let unheard = victim(&mut sim);
        let others = (0..n).filter(|i| *i != unheard);
        sim.filtered = others.map(|other| (other, unheard)).collect();
        sim.run(ms(3000));
        sim.addrs = sim::addresses(40);
        for node in 0..n {
            let all = sim.addrs.clone();
            sim.addresses(node, &all);
            sim.set_eligible(node, all);
        }
        sim.run(ms(5000));
        for (addr, owners) in owners(&sim, |_| true) {
            let machine = sim.nodes[unheard].machine.as_ref().unwrap();
            let yields = machine.yields(&addr) || machine.is_minority();
            let right = owners.len() == 1 || (owners.len() == 2 && yields);
            assert!(
                right,
                "seed {seed}, {n} nodes, {unheard}: {addr}: {owners:?}"
            );
        }
    }
}

#[test]
fn a_node_that_hears_nothing_gives_its_addresses_up_and_takes_none() {
    let range = seeds(20);
    let (count, mut gaps) = (range.end, Times::default());
    for (seed, n) in range.flat_map(|seed| [(seed, 2), (seed, 5)]) {
        let what = format!("cannot receive, {n} nodes, seed {seed}");
        let mut sim = Simulation::booted(n, 10, Net::Quiet, seed, ms(50));
        let faulty = victim(&mut sim);
        let load = sim.owned(faulty);
        sim.cannot_receive.insert(faulty);
        sim.run(ms(9000));
        let before = owners(&sim, |_| true);
        let one = before.values().all(|o| o.len() == 1 && o[0] != faulty);
        assert!(one, "{what}: {before:?}");
        assert_eq!((sim.moves, sim.dup), (load, Duration::ZERO), "{what}");
        gaps.0.extend(&sim.gaps);
        sim.cannot_receive.clear();
        sim.mark();
        sim.run(ms(3000));
        sim.converge(ms(2000), &what);
        assert_eq!(owners(&sim, |_| true), before, "{what}: hears again");
        assert_eq!(sim.moves, 0, "{what}");
    }
    let most = gaps.at(100);
    gaps.row(
        "cannot receive n=2, 5 k=10",
        count,
        "unanswered after it gave up",
    );
    assert!(most <= Timers::default().verdict + ms(10), "{most:?}");
}

/// No member is left that would send it anything, and the LAN is quiet.
#[test]
fn a_node_that_heard_nothing_for_a_moment_finds_out_by_itself_that_it_is_over() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(2, 10, Net::Ideal, seed, ms(50));
        let own = sim.owned(0);
        sim.crash(1);
        sim.cannot_receive.insert(0);
        sim.run(ms(700));
        assert_eq!(sim.owned(0), 0, "seed {seed}");
        sim.cannot_receive.clear();
        sim.run(ms(3500));
        assert_eq!(sim.owned(0), own, "seed {seed}");
        // Rule 27: after a restart, it waits longest for a member that it has not heard since.
        sim.converge(ms(5000), &format!("seed {seed}"));
    }
}

#[test]
fn the_last_node_goes_on_when_nothing_arrives_but_does_not_silence_one_that_returns() {
    for (seed, n) in seeds(5).flat_map(|seed| [(seed, 2), (seed, 3)]) {
        let what = format!("seed {seed}, {n} nodes");
        let mut sim = Simulation::booted(n, 10, Net::Ideal, seed, ms(50));
        let last = victim(&mut sim);
        let returning = (last + 1) % n;
        for node in (0..n).filter(|node| *node != last) {
            sim.crash(node);
        }
        sim.run(ms(3000));
        sim.cannot_receive.insert(last);
        sim.run(ms(1000));
        assert_eq!(sim.owned(last), 10, "{what}");
        sim.start(returning);
        sim.run(ms(3500));
        assert_eq!(sim.owned(returning), 10, "{what}");
        sim.cannot_receive.clear();
        sim.converge(ms(3000), &what);
    }
}

/// The switch passes nothing for a while, and its ports come back together or one after the other.
fn break_all(hosts_answer: bool) {
    for (seed, n) in seeds(40).flat_map(|seed| [2, 3, 5, 10].map(|n| (seed, n))) {
        let mut sim = Simulation::booted(n, 20, Net::Ideal, seed, ms(50));
        let before = owners(&sim, |_| true);
        let (length, apart) = match seed % 3 {
            0 if !hosts_answer => (ms(300) + sim.rng.up_to(ms(300)), ms(0)),
            1 => (ms(3000) + sim.rng.up_to(ms(1000)), ms(0)),
            _ => (ms(3000) + sim.rng.up_to(ms(1000)), ms(800) / n as u32),
        };
        let mut groups = Vec::from_iter(1..=n as u8);
        sim.partition(&groups);
        sim.cannot_receive.extend((0..n).filter(|_| !hosts_answer));
        sim.run(length);
        for node in 0..n {
            groups[node] = 0;
            sim.partition(&groups);
            sim.cannot_receive.remove(&node);
            sim.run(apart);
        }
        sim.run(ms(4000));
        let case = format!("seed {seed}, {n} nodes, {length:?}, {apart:?} apart");
        assert_eq!(owners(&sim, |_| true), before, "{case}");
    }
}

#[test]
fn a_break_in_which_no_node_receives_anything_moves_no_address() {
    break_all(false);
}

#[test]
fn after_a_break_in_which_each_node_takes_the_others_for_dead_all_have_their_addresses_again() {
    break_all(true);
}
