//! Membership: nodes that are known but absent, lists that change during the run, clusters that grow from one node, a node whose
//! link flaps, and numbers that nobody could exceed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_speaker::internal::Event;
use ferrolb_speaker::ownership::machine::Leaper;
use ferrolb_speaker::ownership::message::{
    Asks, ClaimEntry, Heartbeat, MemberEntry, Message, State, Status,
};

use super::sim::net::Net;
use super::sim::{Simulation, ms};
use super::{Times, seeds, victim};

/// `absent` nodes that never run and whose names sort first, and three that run.
fn beside_absent_nodes(absent: usize, seed: u64) -> Simulation {
    let n = absent + 3;
    let mut sim = Simulation::new(n, 9, Net::Quiet, seed);
    for i in 0..absent {
        // With its kernel up it refuses, otherwise it is silent.
        sim.nodes[i].up = seed.is_multiple_of(2);
    }
    for i in absent..n {
        let after = sim.rng.up_to(ms(50));
        sim.start_after(i, after);
    }
    sim.run(ms(60));
    sim.converge(ms(5000), &format!("{absent} absent, seed {seed}"));
    let settled = sim.now;
    sim.run(ms(1000));
    assert!(settled <= ms(2800), "seed {seed}: {settled:?}");
    sim
}

#[test]
fn three_nodes_agree_however_many_others_are_known_and_absent() {
    for absent in [1, 3, 16, 40, 300] {
        let (mut times, range) = (Times::default(), seeds(if absent > 100 { 1 } else { 6 }));
        let count = range.end;
        for seed in range {
            let mut sim = beside_absent_nodes(absent, seed);
            assert_eq!(sim.disagreement(), None, "seed {seed}");
            assert_eq!(sim.moves, 0, "seed {seed}: announced by two after another");
            assert_eq!(sim.dup, Duration::ZERO, "seed {seed}: announced by two");
            assert!(sim.spread() <= 1, "seed {seed}: {:?}", sim.loads());
            sim.mark();
            let dead = victim(&mut sim);
            sim.crash(dead);
            sim.run(ms(400));
            sim.converge(
                ms(2000),
                &format!("crash beside {absent} absent, seed {seed}"),
            );
            times.0.append(&mut sim.gaps);
        }
        times.row(&format!("crash, 3 live and {absent} absent"), count, "");
        assert!(times.at(100) <= ms(750));
    }
}

#[test]
fn an_absent_node_that_starts_at_last_is_found_and_takes_nothing() {
    for seed in seeds(6) {
        let mut sim = beside_absent_nodes(40, seed);
        sim.mark();
        let late = usize::try_from(sim.rng.below(40)).unwrap();
        sim.nodes[late].up = true;
        sim.start(late);
        sim.converge(ms(3000), &format!("late start, seed {seed}"));
        sim.run(ms(1000));
        assert_eq!((sim.moves, sim.dup), (0, Duration::ZERO), "seed {seed}");
    }
}

#[test]
fn a_list_of_nodes_that_changes_in_mid_run_moves_nothing() {
    for seed in seeds(20) {
        // Three nodes run. Nodes 3 to 6 come and go as names only; one of them is known from the start.
        let mut sim = Simulation::new(7, 9, Net::Quiet, seed);
        for i in 0..3 {
            sim.knows(i, 0..4);
            let after = sim.rng.up_to(ms(50));
            sim.start_after(i, after);
        }
        sim.converge(ms(5000), &format!("boot, seed {seed}"));
        sim.run(ms(1500));
        sim.mark();
        for _ in 0..12 {
            let (i, wait) = (sim.rng.below(3), sim.rng.up_to(ms(400)));
            let i = usize::try_from(i).unwrap();
            if sim.rng.chance(40) {
                sim.move_address(i);
                for other in (0..3).filter(|o| *o != i) {
                    let lag = sim.rng.up_to(ms(100));
                    sim.run(lag);
                    sim.learn_address(other, i);
                }
            } else {
                let more = usize::try_from(sim.rng.below(5)).unwrap();
                sim.knows(i, 0..3 + more);
            }
            sim.run(wait);
        }
        sim.run(ms(1000));
        assert_eq!(sim.disagreement(), None, "seed {seed}");
        assert_eq!((sim.moves, sim.dup), (0, Duration::ZERO), "seed {seed}");
    }
}

#[test]
fn a_member_that_is_removed_from_the_list_is_replaced_at_once_and_may_come_back() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(4, 12, Net::Quiet, seed, ms(50));
        let gone = victim(&mut sim);
        sim.crash(gone);
        for i in (0..4).filter(|i| *i != gone) {
            let lag = sim.rng.up_to(ms(30));
            sim.run(lag);
            sim.knows(i, (0..4).filter(|n| *n != gone));
        }
        sim.converge(ms(1000), &format!("removed, seed {seed}"));
        assert!(
            sim.gaps.iter().all(|gap| *gap <= ms(300)),
            "seed {seed}: {:?}",
            sim.gaps
        );
        // The next heartbeat ends the loans of a node that has left the list.
        sim.run(ms(200));
        sim.mark();
        for i in (0..4).filter(|i| *i != gone) {
            sim.knows(i, 0..4);
        }
        sim.start(gone);
        sim.converge(ms(2000), &format!("back, seed {seed}"));
        sim.run(ms(1000));
        assert_eq!((sim.moves, sim.dup), (0, Duration::ZERO), "seed {seed}");
    }
}

/// A cluster that grows from one node to `n`. Each node learns of the next one within `lag`.
fn grows(n: usize, lag: Duration, seed: u64) -> (Simulation, BTreeMap<IpAddr, Vec<usize>>) {
    let mut sim = Simulation::new(n, 10, Net::Quiet, seed);
    sim.knows(0, [0]);
    sim.start(0);
    sim.converge(ms(1000), &format!("alone, seed {seed}"));
    sim.run(ms(200));
    sim.mark();
    let first = sim.addrs.iter().map(|a| (*a, sim.announcers(a))).collect();
    for new in 1..n {
        sim.knows(new, 0..=new);
        sim.start(new);
        let mut lags: Vec<(Duration, usize)> = (0..new).map(|i| (sim.rng.up_to(lag), i)).collect();
        lags.sort_unstable();
        let begin = sim.now;
        for (at, i) in lags {
            sim.run((begin + at).saturating_sub(sim.now));
            sim.knows(i, 0..=new);
        }
        if sim.rng.chance(50) {
            sim.run(ms(1000));
        }
    }
    sim.run(ms(500));
    sim.converge(ms(4000), &format!("grown, seed {seed}"));
    sim.run(ms(1000));
    (sim, first)
}

#[test]
fn a_cluster_that_grows_from_one_node_moves_nothing() {
    for seed in seeds(20) {
        let (sim, _) = grows(5, ms(1500), seed);
        assert_eq!(sim.disagreement(), None, "seed {seed}");
        assert_eq!((sim.moves, sim.dup), (0, Duration::ZERO), "seed {seed}");
    }
}

#[test]
fn a_newcomer_of_whom_nobody_heard_for_long_gives_back_what_it_took_for_its_own() {
    let mut dup = Duration::ZERO;
    for seed in seeds(10) {
        let (sim, first) = grows(2, ms(6000), seed);
        assert_eq!(sim.disagreement(), None, "seed {seed}");
        for (addr, owner) in first {
            assert_eq!(sim.announcers(&addr), owner, "seed {seed}: {addr}");
        }
        dup = dup.max(sim.dup);
    }
    println!("| {:<34} | dup <= {dup:?}", "newcomer unheard for 6 s");
}

fn flap(n: usize, base: u64) {
    let (mut times, range) = (Times::default(), seeds(base));
    let count = range.end;
    let mut kept = 0;
    for seed in range {
        let mut sim = Simulation::booted(n, 3 * n, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        let before: BTreeMap<IpAddr, Vec<usize>> =
            sim.addrs.iter().map(|a| (*a, sim.announcers(a))).collect();
        let (all, own_interface) = (sim.addrs.clone(), sim.rng.chance(50));
        let mut groups = vec![0; n];
        groups[node] = 1;
        sim.partition(&groups);
        if own_interface {
            // Its own interface goes down, so it sees that it can announce nothing.
            sim.event(node, Event::Plugged(false));
            sim.set_eligible(node, Default::default());
        }
        // With five nodes, not all watch all: until the first one is declared dead, the node does not know that it is alone.
        let least = if n > 3 { ms(1000) } else { ms(200) };
        let down = least + sim.rng.up_to(ms(4000));
        sim.run(down);
        if own_interface {
            sim.event(node, Event::Plugged(true));
            sim.set_eligible(node, all);
            let soon = sim.rng.up_to(ms(150));
            sim.run(soon);
        }
        sim.mark();
        sim.heal();
        times
            .0
            .push(sim.converge(ms(4000), &format!("flap, seed {seed}, {down:?}")));
        sim.run(ms(1500));
        assert_eq!(sim.disagreement(), None, "seed {seed}");
        for (addr, owner) in before {
            let now = sim.announcers(&addr);
            let what = format!(
                "seed {seed}, {down:?}, {own_interface}: {addr} moved from {owner:?} to {now:?}"
            );
            assert!(now == owner, "{what}");
            kept += 1;
        }
    }
    times.row(
        &format!("link flap of 0.2 to 4.2 s n={n}"),
        count,
        &format!("{kept} addresses kept"),
    );
}

#[test]
fn after_a_link_flap_every_vip_is_back_with_its_owner() {
    flap(3, 60);
    flap(5, 20);
}

fn poison(incarnation: u64) -> Message {
    Message::Heartbeat(Heartbeat {
        incarnation,
        settled: true,
        asks: Asks::default(),
        watchers: Vec::new(),
        members: 0,
        claims: 0,
    })
}

fn as_seen(sim: &Simulation, by: usize, of: usize) -> Status {
    let members = sim.nodes[by].machine.as_ref().unwrap().members();
    let name = &sim.nodes[of].name;
    members.iter().find(|m| m.node == *name).unwrap().status
}

#[test]
fn a_node_lives_on_whatever_was_said_in_its_name() {
    for seed in seeds(10) {
        for incarnation in [
            u64::MAX,
            u64::MAX - 1,
            u64::MAX / 2,
            1 << 44,
            1 << 43,
            1 << 42,
        ] {
            let mut sim = Simulation::booted(3, 9, Net::Quiet, seed, ms(50));
            let node = victim(&mut sim);
            let others: Vec<usize> = (0..3).filter(|i| *i != node).collect();
            for i in &others {
                sim.forge(*i, node, poison(incarnation));
                let dead = MemberEntry {
                    node: sim.nodes[node].name.clone(),
                    incarnation,
                    status: Status::Dead,
                    settled: true,
                    asks: Asks::default(),
                    hold_ms: 0,
                };
                let of = sim.nodes[others[0]].machine.as_ref().unwrap().members();
                let me = of
                    .iter()
                    .find(|m| m.node == sim.nodes[others[0]].name)
                    .unwrap()
                    .incarnation;
                let state = State {
                    incarnation: me,
                    settled: true,
                    parts: 1,
                    members: vec![dead],
                    ..State::default()
                };
                if *i != others[0] {
                    sim.forge(*i, others[0], Message::State(state));
                }
            }
            sim.run(ms(500));
            sim.crash(node);
            sim.converge(ms(2500), &format!("dead, seed {seed}, {incarnation}"));
            sim.start(node);
            sim.run(ms(3000));
            sim.converge(ms(3000), &format!("back, seed {seed}, {incarnation}"));
            for i in others {
                assert_eq!(
                    as_seen(&sim, i, node),
                    Status::Alive,
                    "seed {seed}, {incarnation}"
                );
                let leaps: Vec<_> = sim.nodes[i].machine.as_ref().unwrap().leaps().collect();
                assert_eq!(!leaps.is_empty(), incarnation >= 1 << 44, "{leaps:?}");
            }
        }
    }
}

#[test]
fn an_address_can_move_again_whatever_epoch_was_said_for_it() {
    for seed in seeds(10) {
        for epoch in [u64::MAX, u64::MAX - 1, u64::MAX / 2, 1 << 43, 1 << 42] {
            let mut sim = Simulation::booted(3, 3, Net::Quiet, seed, ms(50));
            let (addr, liar) = (*sim.addrs.first().unwrap(), victim(&mut sim));
            let members = sim.nodes[liar].machine.as_ref().unwrap().members();
            let name = sim.nodes[liar].name.clone();
            let incarnation = members.iter().find(|m| m.node == name).unwrap().incarnation;
            let claim = ClaimEntry {
                addr,
                node: name.clone(),
                epoch,
                provisional: true,
            };
            let state = State {
                incarnation,
                settled: true,
                parts: 1,
                claims: vec![claim],
                ..State::default()
            };
            for i in (0..3).filter(|i| *i != liar) {
                sim.forge(i, liar, Message::State(state.clone()));
            }
            sim.run(ms(1500));
            sim.crash(liar);
            sim.converge(ms(2500), &format!("liar dead, seed {seed}, {epoch}"));
            let next = sim.announcers(&addr)[0];
            sim.crash(next);
            sim.converge(ms(2500), &format!("heir dead, seed {seed}, {epoch}"));
            let leaps = |i: usize| {
                sim.nodes[i].machine.as_ref().map_or(0, |m| {
                    m.leaps()
                        .filter(|l| l.what == Leaper::Epoch(addr) && l.by == name)
                        .count()
                })
            };
            let named: usize = (0..3).map(leaps).sum();
            assert_eq!(named > 0, epoch > 1 << 44, "seed {seed}, {epoch}");
        }
    }
}
