//! Planned moves: nodes that are drained, and nodes that an address prefers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_speaker::machine::{Event, LASTS, Weights};

use super::sim::net::Net;
use super::sim::{World, ms};
use super::{Times, seeds, victim};

/// Drains a node that has addresses, and returns how long its addresses took to move, each without an unanswered moment.
fn drain(n: usize, k: usize, net: Net, base: u64) -> Times {
    let (mut times, range) = (Times::default(), seeds(base));
    let (count, mut doubled) = (range.end, Duration::ZERO);
    for seed in range {
        let what = format!("drain {n} nodes, seed {seed}");
        let mut world = World::booted(n, k, net, seed, ms(50));
        let node = victim(&mut world);
        let (load, uneven) = (world.owned(node), world.spread());
        let begin = world.now;
        world.event(node, Event::Drain(true));
        while world.owned(node) > 0 {
            world.run(ms(1));
            assert!(
                world.now - begin < ms(2000),
                "{what}: {} left",
                world.owned(node)
            );
        }
        times.0.push(world.now - begin);
        world.run(ms(1000));
        world.converge(ms(2000), &what);
        assert_eq!(world.gaps, [], "{what}");
        assert_eq!(world.moves, load, "{what}");
        doubled = doubled.max(world.dup);
        let others: Vec<usize> = (0..n).filter(|i| *i != node).collect();
        let loads = others.iter().map(|i| world.owned(*i));
        let (least, most) = (loads.clone().min().unwrap(), loads.max().unwrap());
        // A bad network may leave the loads uneven before the drain, and a drain takes nothing from other nodes.
        assert!(most - least <= uneven.max(1), "{what}: {:?}", world.loads());

        world.event(node, Event::Drain(false));
        world.run(ms(15_000));
        world.converge(ms(2000), &what);
        assert_eq!((world.moves, world.owned(node)), (load, 0), "{what}: back");
        assert_eq!(world.gaps, [], "{what}");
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
        let mut world = World::booted(n, 20, Net::Quiet, seed, ms(50));
        for node in 2..n {
            world.crash(node);
        }
        world.run(ms(3000));
        world.converge(ms(2000), &what);
        for (node, other) in [(0, 1), (1, 0)] {
            world.event(other, Event::Drain(false));
            world.run(ms(1000));
            world.mark();
            let load = world.owned(node);
            world.event(node, Event::Drain(true));
            world.run(ms(5000));
            world.converge(ms(1000), &what);
            let left = (world.owned(node), world.gaps.len(), world.moves);
            assert_eq!(left, (0, 0, load), "{what}: node {node}");
        }
    }
}

/// A packet filter keeps one node's messages from the others. It stays out of it.
#[test]
fn a_node_that_nobody_hears_does_not_keep_another_from_being_drained() {
    for (seed, unheard) in seeds(10).flat_map(|seed| [(seed, 0), (seed, 2)]) {
        let what = format!("seed {seed}, unheard {unheard}");
        let mut world = World::booted(3, 12, Net::Quiet, seed, ms(50));
        // It may announce nothing any more, but the claim stays because nobody else may either.
        let lost = *world
            .addrs
            .iter()
            .find(|a| world.announcers(a) == [unheard])
            .unwrap();
        let mut able = world.addrs.clone();
        able.remove(&lost);
        (0..3).for_each(|node| world.set_eligible(node, able.clone()));
        world.run(ms(2000));
        world.filtered = (0..3)
            .filter(|i| *i != unheard)
            .map(|i| (unheard, i))
            .collect();
        world.run(ms(3000));
        world.mark();
        let kept = world.owned(unheard);
        world.event(1, Event::Drain(true));
        world.run(ms(3000));
        let (left, still) = (world.owned(1), world.owned(unheard));
        assert_eq!((left, still, world.gaps.len()), (0, kept, 0), "{what}");
    }
}

#[test]
fn if_all_nodes_are_drained_every_address_stays_where_it_is() {
    for seed in seeds(10) {
        let mut world = World::booted(3, 12, Net::Quiet, seed, ms(50));
        for node in [2, 0, 1] {
            world.event(node, Event::Drain(true));
            world.run(ms(1000));
        }
        world.mark();
        world.run(ms(15_000));
        world.converge(ms(1000), "all drained");
        assert_eq!((world.moves, world.gaps.len()), (0, 0), "seed {seed}");
        // The last one to be drained has them all. If it dies, a drained node is better than none.
        assert_eq!(world.owned(1), 12);
        world.crash(1);
        world.run(ms(1500));
        world.converge(ms(1000), "the last one died");
    }
}

/// After a power cut, the other proxy of each node serves again at about the same time, and each node asks once a second.
#[test]
fn nodes_that_were_all_drained_and_return_within_a_second_keep_their_addresses() {
    for seed in seeds(10) {
        let what = format!("seed {seed}");
        let mut world = World::new(3, 30, Net::Quiet, seed);
        (0..3).for_each(|node| world.start_after(node, Duration::ZERO));
        world.run(ms(1));
        (0..3).for_each(|node| world.event(node, Event::Drain(true)));
        world.run(ms(3000));
        assert_eq!(world.loads(), [10; 3], "{what}");
        world.mark();
        for node in [seed as usize % 3, (seed as usize + 1) % 3] {
            world.event(node, Event::Drain(false));
            world.run(ms(1000));
        }
        // The third one stays drained, so only its addresses move.
        world.run(ms(1000));
        world.converge(ms(2000), &what);
        let mut loads = world.loads();
        loads.sort_unstable();
        assert_eq!(
            (loads, world.moves, world.gaps.len()),
            (vec![0, 15, 15], 10, 0),
            "{what}"
        );
    }
}

fn weights<const N: usize>(world: &World, of: [(usize, u32); N]) -> Weights {
    let named = of.map(|(node, weight)| (world.nodes[node].name.clone(), weight));
    Arc::new(BTreeMap::from(named))
}

/// Tells a node how much every address prefers the others.
fn prefer(world: &mut World, node: usize, weights: &Weights) {
    let all = world.addrs.iter();
    let all = all.map(|a| (*a, Some(Arc::clone(weights)))).collect();
    world.event(node, Event::Preferred(all));
}

#[test]
fn addresses_follow_a_preference_that_lasts_and_never_one_that_flaps() {
    for seed in seeds(10) {
        let what = format!("seed {seed}");
        let mut world = World::booted(4, 12, Net::Quiet, seed, ms(50));
        let edge = weights(&world, [(2, 100), (3, 100), (1, 50)]);
        (0..4).for_each(|node| prefer(&mut world, node, &edge));
        world.run(ms(9_500));
        assert_eq!(world.moves, 0, "{what}: before it lasted");
        world.run(ms(1_500));
        world.converge(ms(1000), &what);
        assert_eq!(world.gaps, [], "{what}");
        assert_eq!(world.loads(), [0, 0, 6, 6], "{what}");

        // Both preferred nodes die: the second choice takes everything, not the node with the fewest addresses.
        world.crash(2);
        world.crash(3);
        world.run(ms(2000));
        world.converge(ms(2000), &what);
        assert_eq!(world.loads(), [0, 12], "{what}");

        // One of them comes up and dies again and again. It gets nothing.
        world.mark();
        for _ in 0..3 {
            world.start(3);
            prefer(&mut world, 3, &edge);
            world.run(ms(8000));
            world.crash(3);
            world.run(ms(2000));
        }
        assert_eq!((world.moves, world.gaps.len()), (0, 0), "{what}: flaps");
        world.start(3);
        prefer(&mut world, 3, &edge);
        world.run(ms(13_000));
        world.converge(ms(1000), &what);
        assert_eq!(world.loads(), [0, 0, 12], "{what}");
        assert_eq!((world.moves, world.gaps.len()), (12, 0), "{what}: lasts");
    }
}

#[test]
fn addresses_leave_terminating_endpoints_at_once_if_a_node_with_a_ready_one_may_announce() {
    for seed in seeds(10) {
        let mut world = World::booted(3, 6, Net::Quiet, seed, ms(50));
        world.set_eligible(2, Default::default());
        world.run(ms(1000));
        let all = weights(&world, [(0, 100), (2, LASTS)]);
        (0..3).for_each(|node| prefer(&mut world, node, &all));
        world.run(ms(2000));
        assert_eq!(world.loads()[2], 0, "seed {seed}");
        world.set_eligible(2, world.addrs.clone());
        world.run(ms(100));
        assert_eq!(
            (world.loads(), world.gaps.len()),
            (vec![0, 0, 6], 0),
            "seed {seed}"
        );
    }
}

#[test]
fn an_address_returns_to_its_best_node_after_that_was_drained() {
    for seed in seeds(10) {
        let mut world = World::booted(3, 6, Net::Quiet, seed, ms(50));
        let all = weights(&world, [(1, 60), (2, 100)]);
        (0..3).for_each(|node| prefer(&mut world, node, &all));
        world.run(ms(12_000));
        assert_eq!(world.loads(), [0, 0, 6], "seed {seed}");
        world.event(2, Event::Drain(true));
        world.run(ms(1000));
        assert_eq!(world.loads(), [0, 6, 0], "seed {seed}");
        world.event(2, Event::Drain(false));
        world.run(ms(12_000));
        world.converge(ms(1000), "back");
        assert_eq!(
            (world.loads(), world.gaps.len()),
            (vec![0, 0, 6], 0),
            "seed {seed}"
        );
    }
}

#[test]
fn nodes_with_different_preferences_do_not_move_addresses_back_and_forth() {
    for seed in seeds(10) {
        let mut world = World::booted(3, 9, Net::Quiet, seed, ms(50));
        for node in 0..3 {
            let own = weights(&world, [((node + 1) % 3, 100)]);
            prefer(&mut world, node, &own);
        }
        world.run(ms(60_000));
        world.converge(ms(1000), "different views");
        assert_eq!((world.moves, world.owned(1)), (6, 9), "seed {seed}");
    }
}

/// A node that returns gets nothing by itself. When asked, the elected member moves as many addresses as are needed and no more.
#[test]
fn addresses_are_spread_evenly_only_if_somebody_asks_and_without_a_gap() {
    for (seed, asker) in seeds(10).flat_map(|seed| [(seed, 0), (seed, 2)]) {
        let what = format!("seed {seed}, node {asker} asks");
        let mut world = World::booted(3, 30, Net::Quiet, seed, ms(50));
        world.crash(1);
        world.run(ms(2000));
        world.start(1);
        world.run(ms(15_000));
        world.mark();
        assert_eq!(world.loads(), [15, 0, 15], "{what}");
        world.event(asker, Event::Balance(true));
        world.run(ms(3000));
        world.converge(ms(1000), &what);
        assert_eq!(world.loads(), [10, 10, 10], "{what}");
        assert_eq!((world.moves, world.gaps.len()), (10, 0), "{what}");
        let tally = |node: usize| world.nodes[node].machine.as_ref().unwrap().tally();
        let [first, moved, last] = [0, 1, 2].map(tally);
        assert_eq!(first.failovers + last.failovers, 10, "{what}");
        assert_eq!((moved.moves, first.moves + last.moves), (10, 0), "{what}");
        // A node that is drained meanwhile gets none back.
        world.event(0, Event::Drain(true));
        world.run(ms(15_000));
        assert_eq!(world.loads(), [0, 15, 15], "{what}");
        world.event(asker, Event::Balance(false));
        world.event(0, Event::Drain(false));
        world.run(ms(15_000));
        world.converge(ms(1000), &what);
        assert_eq!(
            (world.loads(), world.gaps.len()),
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
        let mut world = World::booted(3, 12, Net::Quiet, seed, ms(50));
        let best = weights(&world, [(2, 100)]);
        (0..3).for_each(|node| prefer(&mut world, node, &best));
        world.run(ms(12_000));
        assert_eq!(world.loads(), [0, 0, 12], "{what}");
        world.mark();
        world.event(1, Event::Balance(true));
        world.run(ms(5000));
        assert_eq!((world.loads(), world.moves), (vec![0, 0, 12], 0), "{what}");
    }
}
