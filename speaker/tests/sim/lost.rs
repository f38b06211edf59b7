//! Single datagrams that are lost or come late, at the moment at which that matters.

use ferrolb_speaker::machine::Event;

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
        world.run(ms(3000));
        assert_eq!((world.moves, world.gaps.len()), (0, 0), "seed {seed}");
    }
}
