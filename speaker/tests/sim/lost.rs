//! Single datagrams that are lost or come late, at the moment at which that matters.

use ferrolb_speaker::machine::Event;
use ferrolb_speaker::message::Status;

use super::seeds;
use super::sim::net::Net;
use super::sim::{World, ms};

#[test]
fn a_grant_that_is_lost_delays_a_planned_move_by_less_than_50_ms() {
    for seed in seeds(20) {
        let mut world = World::booted(3, 12, Net::Ideal, seed, ms(50));
        // Node 0 places, and node 1 has to take half of what node 2 has.
        world.cut_link(0, 1);
        world.event(2, Event::Drain(true));
        world.run(ms(5));
        assert!(world.owned(2) > 0, "seed {seed}: no grant was lost");
        world.join_link(0, 1);
        world.run(ms(45));
        assert_eq!(world.loads(), [6, 6, 0], "seed {seed}");
    }
}

#[test]
fn a_node_that_comes_back_to_one_member_first_does_not_make_it_bury_another() {
    for seed in seeds(20) {
        let mut world = World::booted(3, 12, Net::Ideal, seed, ms(50));
        world.partition(&[0, 0, 1]);
        world.run(ms(3000));
        // Node 2 takes both others for dead, and goes on doing so for node 1.
        world.heal();
        world.cut_link(1, 2);
        world.cut_link(2, 1);
        world.mark();
        for _ in 0..3000 {
            world.run(ms(1));
            let first = world.nodes[0].machine.as_ref().unwrap();
            let mut members = first.members().into_iter();
            let second = members.find(|m| m.node == world.nodes[1].name).unwrap();
            assert_ne!(second.status, Status::Dead, "seed {seed}");
        }
        assert_eq!((world.moves, world.gaps.len()), (0, 0), "seed {seed}");
    }
}

#[test]
fn a_cable_that_is_cut_soon_after_another_was_mended_is_survived_within_550_ms() {
    let mut times = super::Times::default();
    for seed in seeds(40) {
        let mut world = World::booted(3, 12, Net::Ideal, seed, ms(50));
        for round in 0..8 {
            let cut = (0..3).max_by_key(|node| world.owned(*node)).unwrap();
            let its = world.addrs.iter().filter(|a| world.announcers(a) == [cut]);
            let (its, began): (Vec<_>, _) = (its.copied().collect(), world.now);
            world.partition(&[0, 1, 2].map(|node| u8::from(node == cut)));
            while its
                .iter()
                .any(|a| world.announcers(a).iter().all(|node| *node == cut))
            {
                world.run(ms(1));
            }
            assert!(
                world.now - began <= ms(550),
                "seed {seed}, round {round}: {:?}",
                world.now - began
            );
            times.0.push(world.now - began);
            let cut_for = world.rng.up_to(ms(300));
            world.run(cut_for);
            world.heal();
            // Its questions on the LAN are answered before the first datagram arrives.
            world.filtered = (0..3).map(|other| (other, cut)).collect();
            let without = world.rng.up_to(ms(150));
            world.run(without);
            world.filtered.clear();
            world.converge(ms(4000), "heal");
            let calm = ms(1000) + world.rng.up_to(ms(1000));
            world.run(calm);
        }
    }
    times.row("cable cut again n=3 k=12", seeds(40).end, "");
}

#[test]
fn a_switch_that_restarts_moves_no_address() {
    for (seed, n) in seeds(100).flat_map(|seed| [(seed, 2), (seed, 3), (seed, 5)]) {
        let mut world = World::booted(n, 12, Net::Ideal, seed, ms(50));
        let carrier = |world: &mut World, is: bool| {
            for node in 0..n {
                match is {
                    true => world.deaf.remove(&node),
                    false => world.deaf.insert(node),
                };
                world.event(node, Event::Plugged(is));
                let able = world.addrs.iter().copied().filter(|_| is).collect();
                world.set_eligible(node, able);
                let next = world.rng.up_to(ms(100));
                world.run(if is { next } else { ms(0) });
            }
        };
        (0..n).for_each(|a| (0..n).for_each(|b| world.cut_link(a, b)));
        carrier(&mut world, false);
        let down = world.rng.up_to(ms(if seed % 2 == 0 { 400 } else { 5000 }));
        world.run(down);
        world.heal();
        carrier(&mut world, true);
        world.run(ms(3000));
        assert_eq!(
            (world.moves, world.disagreement()),
            (0, None),
            "{n} nodes, seed {seed}, {down:?}"
        );
    }
}

/// An agent that restarts sends no heartbeats, so it cannot ask for new watchers.
#[test]
fn a_machine_whose_agent_is_away_is_still_watched_after_its_watchers_have_died() {
    for survivor in 1..6 {
        let mut world = World::booted(6, 12, Net::Ideal, 0, ms(50));
        world.stop_agent(0);
        for node in (1..6).filter(|node| *node != survivor) {
            world.run(ms(1000));
            world.crash(node);
        }
        world.run(ms(1000));
        assert!(
            world.owned(survivor) < 12,
            "survivor {survivor}: the hold has ended"
        );
        world.crash(0);
        world.run(ms(1000));
        assert_eq!(world.owned(survivor), 12, "survivor {survivor}");
    }
}
