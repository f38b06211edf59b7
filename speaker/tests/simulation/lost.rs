//! Single datagrams that are lost or come late, at the moment at which that matters.

use ferrolb_speaker::internal::Event;
use ferrolb_speaker::ownership::message::Status;

use super::seeds;
use super::sim::net::Net;
use super::sim::{Simulation, ms};

#[test]
fn a_grant_that_is_lost_delays_a_planned_move_by_less_than_50_ms() {
    for seed in seeds(20) {
        let mut sim = Simulation::booted(3, 12, Net::Ideal, seed, ms(50));
        // Node 0 places, and node 1 has to take half of what node 2 has.
        sim.cut_link(0, 1);
        sim.event(2, Event::Drain(true));
        sim.run(ms(5));
        assert!(sim.owned(2) > 0, "seed {seed}: no grant was lost");
        sim.join_link(0, 1);
        sim.run(ms(45));
        assert_eq!(sim.loads(), [6, 6, 0], "seed {seed}");
    }
}

#[test]
fn a_node_that_comes_back_to_one_member_first_does_not_make_it_declare_another_dead() {
    for seed in seeds(20) {
        let mut sim = Simulation::booted(3, 12, Net::Ideal, seed, ms(50));
        sim.partition(&[0, 0, 1]);
        sim.run(ms(6000));
        // Node 2 takes both others for dead, and goes on doing so for node 1.
        sim.heal();
        sim.cut_link(1, 2);
        sim.cut_link(2, 1);
        sim.mark();
        for _ in 0..3000 {
            sim.run(ms(1));
            let first = sim.nodes[0].machine.as_ref().unwrap();
            let mut members = first.members().into_iter();
            let second = members.find(|m| m.node == sim.nodes[1].name).unwrap();
            assert_ne!(second.status, Status::Dead, "seed {seed}");
        }
        assert_eq!((sim.moves, sim.gaps.len()), (0, 0), "seed {seed}");
    }
}

#[test]
fn a_cable_that_is_cut_soon_after_another_was_mended_is_survived_within_550_ms() {
    let mut times = super::Times::default();
    for seed in seeds(40) {
        let mut sim = Simulation::booted(3, 12, Net::Ideal, seed, ms(50));
        for round in 0..8 {
            let cut = (0..3).max_by_key(|node| sim.owned(*node)).unwrap();
            let its = sim.addrs.iter().filter(|a| sim.announcers(a) == [cut]);
            let (its, began): (Vec<_>, _) = (its.copied().collect(), sim.now);
            sim.partition(&[0, 1, 2].map(|node| u8::from(node == cut)));
            while its
                .iter()
                .any(|a| sim.announcers(a).iter().all(|node| *node == cut))
            {
                sim.run(ms(1));
            }
            assert!(
                sim.now - began <= ms(550),
                "seed {seed}, round {round}: {:?}",
                sim.now - began
            );
            times.0.push(sim.now - began);
            let cut_for = sim.rng.up_to(ms(300));
            sim.run(cut_for);
            sim.heal();
            // Its questions on the LAN are answered before the first datagram arrives.
            sim.filtered = (0..3).map(|other| (other, cut)).collect();
            let without = sim.rng.up_to(ms(150));
            sim.run(without);
            sim.filtered.clear();
            sim.converge(ms(4000), "heal");
            let calm = ms(1000) + sim.rng.up_to(ms(1000));
            sim.run(calm);
        }
    }
    times.row("cable cut again n=3 k=12", seeds(40).end, "");
}

#[test]
fn a_switch_that_restarts_moves_no_address() {
    for (seed, n) in seeds(100).flat_map(|seed| [(seed, 2), (seed, 3), (seed, 5)]) {
        let mut sim = Simulation::booted(n, 12, Net::Ideal, seed, ms(50));
        let carrier = |sim: &mut Simulation, is: bool| {
            for node in 0..n {
                if is {
                    sim.cannot_receive.remove(&node)
                } else {
                    sim.cannot_receive.insert(node)
                };
                sim.event(node, Event::Plugged(is));
                let able = sim.addrs.iter().copied().filter(|_| is).collect();
                sim.set_eligible(node, able);
                let next = sim.rng.up_to(ms(100));
                sim.run(if is { next } else { ms(0) });
            }
        };
        (0..n).for_each(|a| (0..n).for_each(|b| sim.cut_link(a, b)));
        carrier(&mut sim, false);
        let down = sim.rng.up_to(ms(if seed % 2 == 0 { 400 } else { 5000 }));
        sim.run(down);
        sim.heal();
        carrier(&mut sim, true);
        sim.run(ms(3000));
        assert_eq!(
            (sim.moves, sim.disagreement()),
            (0, None),
            "{n} nodes, seed {seed}, {down:?}"
        );
    }
}

#[test]
fn without_the_members_switch_a_node_takes_over_from_a_dead_one_on_another_lan() {
    for seed in seeds(20) {
        let mut sim = Simulation::booted(2, 12, Net::Ideal, seed, ms(50));
        sim.filtered = [(0, 1), (1, 0)].into_iter().collect();
        (0..2).for_each(|node| sim.event(node, Event::Plugged(false)));
        sim.run(ms(3000));
        assert_eq!(sim.loads(), [6, 6], "seed {seed}");
        sim.crash(0);
        sim.run(ms(1500));
        assert_eq!(sim.owned(1), 12, "seed {seed}");
    }
}

/// An agent that restarts sends no heartbeats, so it cannot ask for new watchers.
#[test]
fn a_machine_whose_agent_is_away_is_still_watched_after_its_watchers_have_died() {
    for survivor in 1..6 {
        let mut sim = Simulation::booted(6, 12, Net::Ideal, 0, ms(50));
        sim.stop_agent(0);
        for node in (1..6).filter(|node| *node != survivor) {
            sim.run(ms(1000));
            sim.crash(node);
        }
        sim.run(ms(1000));
        assert!(
            sim.owned(survivor) < 12,
            "survivor {survivor}: the hold has ended"
        );
        sim.crash(0);
        sim.run(ms(1000));
        assert_eq!(sim.owned(survivor), 12, "survivor {survivor}");
    }
}
