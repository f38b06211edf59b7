//! Rule 2: an owner keeps or regains its VIPs unless it stays away until it is Down.

use ferrolb_speaker::internal::Event;

use crate::sim::net::Net;
use crate::sim::{Queue, Simulation, ms};
use crate::{owners, seeds, victim};

/// Stops a whole machine for some milliseconds, and lets the cluster recover.
fn freeze(sim: &mut Simulation, node: usize, millis: u64) {
    sim.nodes[node].queue = Queue::None;
    sim.pause(node);
    sim.run(ms(millis));
    sim.resume(node);
    sim.run(ms(2000));
}

/// Cuts a node's link for some milliseconds, and lets the cluster recover.
fn flap(sim: &mut Simulation, node: usize, millis: u64) {
    sim.partition(&Vec::from_iter(
        (0..sim.nodes.len()).map(|i| u8::from(i == node)),
    ));
    sim.run(ms(millis));
    sim.heal();
    sim.run(ms(2000));
}

fn clusters() -> impl Iterator<Item = (u64, Simulation)> {
    let sizes = seeds(24).zip([2, 3, 7].into_iter().cycle());
    sizes.map(|(seed, n)| (seed, Simulation::booted(n, 14, Net::Quiet, seed, ms(50))))
}

#[test]
fn a_stalled_agent_keeps_its_vips_while_its_kernel_answers_until_it_is_down() {
    for (seed, mut sim) in clusters() {
        let node = victim(&mut sim);
        sim.nodes[node].queue = Queue::Socket;
        sim.pause(node);
        sim.run(ms(400 + seed % 24 * 200));
        sim.resume(node);
        sim.converge(ms(500), &format!("resumed, seed {seed}"));
        assert_eq!(sim.moves, 0, "seed {seed}");
        sim.run(ms(1000));
        sim.pause(node);
        sim.converge(ms(5600), &format!("hung, seed {seed}"));
    }
}

#[test]
fn a_suspect_node_gets_its_vips_back() {
    for fault in [freeze, flap] {
        for (seed, mut sim) in clusters() {
            let (node, before) = (victim(&mut sim), owners(&sim, |_| true));
            fault(&mut sim, node, 700 + seed % 24 * 180);
            assert!(sim.moves > 0, "seed {seed}: no failover");
            assert_eq!(owners(&sim, |_| true), before, "seed {seed}");
            assert_eq!(sim.disagreement(), None, "seed {seed}");
            sim.mark();
            sim.run(ms(8000));
            assert_eq!(sim.moves, 0, "seed {seed}");
        }
    }
}

#[test]
fn vips_return_from_a_second_borrower() {
    let mut sim = Simulation::booted(5, 20, Net::Quiet, 1, ms(50));
    let mut before = owners(&sim, |i| i == 4);
    before.retain(|_, nodes| !nodes.is_empty());
    sim.nodes[4].queue = Queue::None;
    sim.pause(4);
    sim.run(ms(1000));
    let borrower = sim.announcers(before.keys().next().unwrap())[0];
    sim.crash(borrower);
    sim.run(ms(1500));
    sim.resume(4);
    sim.run(ms(1500));
    assert!(before.keys().all(|vip| sim.announcers(vip) == [4]));
}

#[test]
fn a_node_that_keeps_flapping_stays_out() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 9, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        for expected in [3, 3, 3, 0] {
            flap(&mut sim, node, 1500);
            assert_eq!(sim.owned(node), expected, "seed {seed}");
        }
    }
}

#[test]
fn a_drain_and_a_failover_of_the_control_plane_vip_are_final() {
    let mut sim = Simulation::booted(3, 9, Net::Quiet, 1, ms(50));
    for is_drained in [true, false] {
        sim.event(1, Event::Drain(is_drained));
        sim.run(ms(1000));
        assert_eq!(sim.owned(1), 0);
    }
    (0..3).for_each(|i| sim.event(i, Event::FinalFailovers));
    sim.nodes[2].queue = Queue::Socket;
    sim.pause(2);
    sim.converge(ms(600), "a stalled holder");
    sim.resume(2);
    sim.run(ms(2000));
    assert_eq!(sim.owned(2), 0);
}
