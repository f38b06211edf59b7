//! Planned moves: nodes that are drained, and nodes that an address prefers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_speaker::internal::Event;
use ferrolb_speaker::ownership::machine::{READY_ENDPOINTS_BIT, Weights};

use super::sim::net::Net;
use super::sim::{Simulation, ms};
use super::{Times, seeds, victim};

/// Drains a node that has addresses, and returns how long its addresses took to move, each without an unanswered moment.
fn drain(n: usize, k: usize, net: Net, base: u64) -> Times {
    let (mut times, range) = (Times::default(), seeds(base));
    let (count, mut doubled) = (range.end, Duration::ZERO);
    for seed in range {
        let what = format!("drain {n} nodes, seed {seed}");
        let mut sim = Simulation::booted(n, k, net, seed, ms(50));
        let node = victim(&mut sim);
        let (load, uneven) = (sim.owned(node), sim.spread());
        let begin = sim.now;
        sim.event(node, Event::Drain(true));
        while sim.owned(node) > 0 {
            sim.run(ms(1));
            assert!(
                sim.now - begin < ms(2000),
                "{what}: {} left",
                sim.owned(node)
            );
        }
        times.0.push(sim.now - begin);
        sim.run(ms(1000));
        sim.converge(ms(2000), &what);
        assert_eq!(sim.gaps, [], "{what}");
        assert_eq!(sim.moves, load, "{what}");
        doubled = doubled.max(sim.dup);
        let others: Vec<usize> = (0..n).filter(|i| *i != node).collect();
        let loads = others.iter().map(|i| sim.owned(*i));
        let (least, most) = (loads.clone().min().unwrap(), loads.max().unwrap());
        // A bad network may leave the loads uneven before the drain, and a drain takes nothing from other nodes.
        assert!(most - least <= uneven.max(1), "{what}: {:?}", sim.loads());

        sim.event(node, Event::Drain(false));
        sim.run(ms(15_000));
        sim.converge(ms(2000), &what);
        assert_eq!((sim.moves, sim.owned(node)), (load, 0), "{what}: back");
        assert_eq!(sim.gaps, [], "{what}");
    }
    let more = format!("doubled {} ms", doubled.as_millis());
    times.row(
        &format!("drain {n} nodes, {k} addresses, {net:?}"),
        count,
        &more,
    );
    times
}

#[test]
fn a_drained_node_hands_its_addresses_over_without_a_gap_and_gets_none_back() {
    assert!(drain(2, 10, Net::Quiet, 20).at(99) < ms(20));
    assert!(drain(3, 500, Net::Quiet, 4).at(99) < ms(50));
    assert!(drain(10, 100, Net::Quiet, 10).at(99) < ms(50));
    drain(5, 20, Net::Bad, 20);
}

#[test]
fn a_drained_node_hands_its_addresses_over_once_while_most_nodes_are_down() {
    for (seed, n) in seeds(10).flat_map(|seed| [(seed, 4), (seed, 5)]) {
        let what = format!("{n} nodes, seed {seed}");
        let mut sim = Simulation::booted(n, 20, Net::Quiet, seed, ms(50));
        for node in 2..n {
            sim.crash(node);
        }
        sim.run(ms(3000));
        sim.converge(ms(2000), &what);
        for (node, other) in [(0, 1), (1, 0)] {
            sim.event(other, Event::Drain(false));
            sim.run(ms(1000));
            sim.mark();
            let load = sim.owned(node);
            sim.event(node, Event::Drain(true));
            sim.run(ms(5000));
            sim.converge(ms(1000), &what);
            let left = (sim.owned(node), sim.gaps.len(), sim.moves);
            assert_eq!(left, (0, 0, load), "{what}: node {node}");
        }
    }
}

/// A packet filter keeps one node's messages from the others. It stays out of it.
#[test]
fn a_node_that_nobody_hears_does_not_keep_another_from_being_drained() {
    for (seed, unheard) in seeds(10).flat_map(|seed| [(seed, 0), (seed, 2)]) {
        let what = format!("seed {seed}, unheard {unheard}");
        let mut sim = Simulation::booted(3, 12, Net::Quiet, seed, ms(50));
        // It may announce nothing any more, but the claim stays because nobody else may either.
        let lost = *sim
            .addrs
            .iter()
            .find(|a| sim.announcers(a) == [unheard])
            .unwrap();
        let mut able = sim.addrs.clone();
        able.remove(&lost);
        (0..3).for_each(|node| sim.set_eligible(node, able.clone()));
        sim.run(ms(2000));
        sim.filtered = (0..3)
            .filter(|i| *i != unheard)
            .map(|i| (unheard, i))
            .collect();
        sim.run(ms(3000));
        sim.mark();
        let kept = sim.owned(unheard);
        sim.event(1, Event::Drain(true));
        sim.run(ms(3000));
        let (left, still) = (sim.owned(1), sim.owned(unheard));
        assert_eq!((left, still, sim.gaps.len()), (0, kept, 0), "{what}");
    }
}

#[test]
fn if_all_nodes_are_drained_every_address_stays_where_it_is() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 12, Net::Quiet, seed, ms(50));
        for node in [2, 0, 1] {
            sim.event(node, Event::Drain(true));
            sim.run(ms(1000));
        }
        sim.mark();
        sim.run(ms(15_000));
        sim.converge(ms(1000), "all drained");
        assert_eq!((sim.moves, sim.gaps.len()), (0, 0), "seed {seed}");
        // The last one to be drained has them all. If it dies, a drained node is better than none.
        assert_eq!(sim.owned(1), 12);
        sim.crash(1);
        sim.run(ms(1500));
        sim.converge(ms(1000), "the last one died");
    }
}

/// After a power cut, the other proxy of each node serves again at about the same time, and each node asks once a second.
#[test]
fn nodes_that_were_all_drained_and_return_within_a_second_keep_their_addresses() {
    for seed in seeds(10) {
        let what = format!("seed {seed}");
        let mut sim = Simulation::new(3, 30, Net::Quiet, seed);
        (0..3).for_each(|node| sim.start_after(node, Duration::ZERO));
        sim.run(ms(1));
        (0..3).for_each(|node| sim.event(node, Event::Drain(true)));
        sim.run(ms(3000));
        assert_eq!(sim.loads(), [10; 3], "{what}");
        sim.mark();
        for node in [seed as usize % 3, (seed as usize + 1) % 3] {
            sim.event(node, Event::Drain(false));
            sim.run(ms(1000));
        }
        // The third one stays drained, so only its addresses move.
        sim.run(ms(1000));
        sim.converge(ms(2000), &what);
        let mut loads = sim.loads();
        loads.sort_unstable();
        assert_eq!(
            (loads, sim.moves, sim.gaps.len()),
            (vec![0, 15, 15], 10, 0),
            "{what}"
        );
    }
}

fn weights<const N: usize>(sim: &Simulation, of: [(usize, u32); N]) -> Weights {
    let named = of.map(|(node, weight)| (sim.nodes[node].name.clone(), weight));
    Arc::new(BTreeMap::from(named))
}

/// Tells a node how much every address prefers the others.
fn prefer(sim: &mut Simulation, node: usize, weights: &Weights) {
    let all = sim.addrs.iter();
    let all = all.map(|a| (*a, Some(Arc::clone(weights)))).collect();
    sim.event(node, Event::Preferred(all));
}

#[test]
fn addresses_follow_a_preference_that_lasts_and_never_one_that_flaps() {
    for seed in seeds(10) {
        let what = format!("seed {seed}");
        let mut sim = Simulation::booted(4, 12, Net::Quiet, seed, ms(50));
        let edge = weights(&sim, [(2, 100), (3, 100), (1, 50)]);
        (0..4).for_each(|node| prefer(&mut sim, node, &edge));
        sim.run(ms(9_500));
        assert_eq!(sim.moves, 0, "{what}: before it lasted");
        sim.run(ms(1_500));
        sim.converge(ms(1000), &what);
        assert_eq!(sim.gaps, [], "{what}");
        assert_eq!(sim.loads(), [0, 0, 6, 6], "{what}");

        // Both preferred nodes die: the second choice takes everything, not the node with the fewest addresses.
        sim.crash(2);
        sim.crash(3);
        sim.run(ms(6000));
        sim.converge(ms(2000), &what);
        assert_eq!(sim.loads(), [0, 12], "{what}");

        // One of them comes up and dies again and again. It gets nothing.
        sim.mark();
        for _ in 0..3 {
            sim.start(3);
            prefer(&mut sim, 3, &edge);
            sim.run(ms(8000));
            sim.crash(3);
            sim.run(ms(2000));
        }
        assert_eq!((sim.moves, sim.gaps.len()), (0, 0), "{what}: flaps");
        sim.start(3);
        prefer(&mut sim, 3, &edge);
        sim.run(ms(13_000));
        sim.converge(ms(1000), &what);
        assert_eq!(sim.loads(), [0, 0, 12], "{what}");
        assert_eq!((sim.moves, sim.gaps.len()), (12, 0), "{what}: lasts");
    }
}

#[test]
fn addresses_leave_terminating_endpoints_at_once_if_a_node_with_a_ready_one_may_announce() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 6, Net::Quiet, seed, ms(50));
        sim.set_eligible(2, Default::default());
        sim.run(ms(1000));
        let all = weights(&sim, [(0, 100), (2, READY_ENDPOINTS_BIT)]);
        (0..3).for_each(|node| prefer(&mut sim, node, &all));
        sim.run(ms(2000));
        assert_eq!(sim.loads()[2], 0, "seed {seed}");
        sim.set_eligible(2, sim.addrs.clone());
        sim.run(ms(100));
        assert_eq!(
            (sim.loads(), sim.gaps.len()),
            (vec![0, 0, 6], 0),
            "seed {seed}"
        );
    }
}

#[test]
fn an_address_returns_to_its_best_node_after_that_was_drained() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 6, Net::Quiet, seed, ms(50));
        let all = weights(&sim, [(1, 60), (2, 100)]);
        (0..3).for_each(|node| prefer(&mut sim, node, &all));
        sim.run(ms(12_000));
        assert_eq!(sim.loads(), [0, 0, 6], "seed {seed}");
        sim.event(2, Event::Drain(true));
        sim.run(ms(1000));
        assert_eq!(sim.loads(), [0, 6, 0], "seed {seed}");
        sim.event(2, Event::Drain(false));
        sim.run(ms(12_000));
        sim.converge(ms(1000), "back");
        assert_eq!(
            (sim.loads(), sim.gaps.len()),
            (vec![0, 0, 6], 0),
            "seed {seed}"
        );
    }
}

#[test]
fn nodes_with_different_preferences_do_not_move_addresses_back_and_forth() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 9, Net::Quiet, seed, ms(50));
        for node in 0..3 {
            let own = weights(&sim, [((node + 1) % 3, 100)]);
            prefer(&mut sim, node, &own);
        }
        sim.run(ms(60_000));
        sim.converge(ms(1000), "different views");
        assert_eq!((sim.moves, sim.owned(1)), (6, 9), "seed {seed}");
    }
}

/// A node that returns gets nothing by itself. When asked, the elected member moves as many addresses as are needed and no more.
#[test]
fn addresses_are_spread_evenly_only_if_somebody_asks_and_without_a_gap() {
    for (seed, asker) in seeds(10).flat_map(|seed| [(seed, 0), (seed, 2)]) {
        let what = format!("seed {seed}, node {asker} asks");
        let mut sim = Simulation::booted(3, 30, Net::Quiet, seed, ms(50));
        sim.crash(1);
        sim.run(ms(6000));
        sim.start(1);
        sim.run(ms(15_000));
        sim.mark();
        assert_eq!(sim.loads(), [15, 0, 15], "{what}");
        sim.event(asker, Event::Balance(true));
        sim.run(ms(3000));
        sim.converge(ms(1000), &what);
        assert_eq!(sim.loads(), [10, 10, 10], "{what}");
        assert_eq!((sim.moves, sim.gaps.len()), (10, 0), "{what}");
        let tally = |node: usize| sim.nodes[node].machine.as_ref().unwrap().tally();
        let [first, moved, last] = [0, 1, 2].map(tally);
        assert_eq!(first.failovers + last.failovers, 10, "{what}");
        assert_eq!((moved.moves, first.moves + last.moves), (10, 0), "{what}");
        // A node that is drained meanwhile gets none back.
        sim.event(0, Event::Drain(true));
        sim.run(ms(15_000));
        assert_eq!(sim.loads(), [0, 15, 15], "{what}");
        sim.event(asker, Event::Balance(false));
        sim.event(0, Event::Drain(false));
        sim.run(ms(15_000));
        sim.converge(ms(1000), &what);
        assert_eq!(
            (sim.loads(), sim.gaps.len()),
            (vec![0, 15, 15], 0),
            "{what}"
        );
    }
}

/// What no other node may announce, or what an address prefers, matters more than an even load.
#[test]
fn an_even_load_overrides_neither_a_preference_nor_what_a_node_may_announce() {
    for seed in seeds(10) {
        let what = format!("seed {seed}");
        let mut sim = Simulation::booted(3, 12, Net::Quiet, seed, ms(50));
        let best = weights(&sim, [(2, 100)]);
        (0..3).for_each(|node| prefer(&mut sim, node, &best));
        sim.run(ms(12_000));
        assert_eq!(sim.loads(), [0, 0, 12], "{what}");
        sim.mark();
        sim.event(1, Event::Balance(true));
        sim.run(ms(5000));
        assert_eq!((sim.loads(), sim.moves), (vec![0, 0, 12], 0), "{what}");
    }
}
