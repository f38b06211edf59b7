//! The ownership protocol under faults, over seeded virtual networks: which invariants hold, and how long a failover takes.
//!
//! These invariants are checked:
//! - Once the nodes agree, there is exactly one announcer per address, and all nodes name it.
//! - Placements keep the loads within one of each other.
//! - A node that returns while it is Suspect gets its VIPs back, and one that was Down takes nothing.
//! - A node that wakes does not answer for an address that another node answers for.
//! - Restarts move nothing.
//! - In a partition, each side ends up with exactly one announcer. After the heal, the majority's remains, or the one from before if
//!   no side had a majority.
//!
//! `FERROLB_SIM_SEEDS=N` runs N times as many seeds. `-- --nocapture` shows the table.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod fast;
mod hearing;
mod loans;
mod lost;
mod membership;
mod prefer;
mod random;
mod sim;
mod slow;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_speaker::ownership::timers::Timers;

use sim::net::Net;
use sim::{Queue, Simulation, ms};

fn seeds(base: u64) -> std::ops::Range<u64> {
    let factor = std::env::var("FERROLB_SIM_SEEDS")
        .ok()
        .and_then(|s| s.parse::<u64>().ok())
        .unwrap_or(1);
    0..base * factor
}

/// Times over many seeds.
#[derive(Default)]
struct Times(Vec<Duration>);

impl Times {
    fn at(&mut self, percent: usize) -> Duration {
        self.0.sort_unstable();
        let last = self.0.len().saturating_sub(1);
        self.0
            .get((self.0.len() * percent / 100).min(last))
            .copied()
            .unwrap_or_default()
    }

    /// Prints a row of the table.
    fn row(&mut self, name: &str, seeds: u64, more: &str) {
        let (p50, p99, max) = (
            self.at(50).as_millis(),
            self.at(99).as_millis(),
            self.at(100).as_millis(),
        );
        println!(
            "| {name:<34} | {seeds:>5} seeds | p50 {p50:>4} p99 {p99:>4} max {max:>5} ms | {more}"
        );
    }
}

/// A node that owns an address, chosen by the seed.
fn victim(sim: &mut Simulation) -> usize {
    let owners: Vec<usize> = (0..sim.nodes.len()).filter(|i| sim.owned(*i) > 0).collect();
    let pick = sim.rng.below(owners.len() as u64);
    owners[usize::try_from(pick).unwrap()]
}

fn crash(n: usize, k: usize, net: Net, base: u64) -> Times {
    crash_with(&Timers::default(), n, k, net, base)
}

fn crash_with(timers: &Timers, n: usize, k: usize, net: Net, base: u64) -> Times {
    let (mut times, range) = (Times::default(), seeds(base));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::new(n, k, net, seed);
        sim.config = timers.clone();
        sim.boot(ms(50));
        let dead = victim(&mut sim);
        sim.crash(dead);
        sim.run(ms(400));
        sim.converge(ms(5000), &format!("crash, seed {seed}"));
        if net == Net::Quiet {
            assert!(sim.spread() <= 1, "seed {seed}: {:?}", sim.loads());
        }
        times.0.append(&mut sim.gaps);
    }
    let beat = timers.heartbeat.as_millis();
    let more = format!("a heartbeat each {beat} ms");
    times.row(&format!("crash n={n} k={k} {net:?}"), count, &more);
    times
}

#[test]
fn a_crash_of_one_of_two_is_survived_within_550_ms() {
    assert!(crash(2, 100, Net::Quiet, 20).at(99) <= ms(550));
}

#[test]
fn a_crash_of_one_of_three_is_survived_within_550_ms() {
    assert!(crash(3, 1, Net::Quiet, 60).at(99) <= ms(550));
    assert!(crash(3, 100, Net::Quiet, 20).at(99) <= ms(550));
}

#[test]
fn a_crash_of_one_of_ten_is_survived_within_550_ms() {
    assert!(crash(10, 100, Net::Quiet, 8).at(99) <= ms(550));
}

#[test]
fn a_crash_in_a_large_cluster_is_survived_within_550_ms() {
    // The work grows with the cube of the nodes. `make simulate` has 500 of them.
    let setting = |name, usual| std::env::var(name).map_or(usual, |n| n.parse().unwrap());
    let (n, k) = (
        setting("FERROLB_NODES", 100),
        setting("FERROLB_ADDRESSES", 100),
    );
    assert!(crash(n, k, Net::Quiet, 1).at(99) <= ms(550));
}

#[test]
fn a_crash_on_a_bad_network_is_survived_within_a_second() {
    assert!(crash(3, 50, Net::Bad, 20).at(99) <= ms(1100));
    assert!(crash(10, 50, Net::Bad, 6).at(99) <= ms(1100));
}

#[test]
fn a_node_that_returns_after_a_crash_takes_nothing_back() {
    let (mut times, range) = (Times::default(), seeds(30));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let dead = victim(&mut sim);
        sim.crash(dead);
        sim.converge(ms(3000), "crash");
        let away = ms(5500) + sim.rng.up_to(ms(3000));
        sim.run(away);
        times.0.append(&mut sim.gaps);
        sim.mark();
        let jump = i64::try_from(sim.rng.below(2_000_000)).unwrap() - 1_000_000;
        sim.jump_clock(dead, jump);
        sim.start(dead);
        sim.run(ms(3000));
        assert_eq!(sim.disagreement(), None, "seed {seed}");
        assert_eq!(
            (sim.moves, sim.nodes[dead].announced),
            (0, 0),
            "seed {seed}: taken back"
        );
        assert_eq!(sim.dup, Duration::ZERO, "seed {seed}");
    }
    times.row("crash and return n=3 k=10", count, "nothing taken back");
    assert!(times.at(99) <= ms(550));
}

fn pause(n: usize, k: usize, base: u64) {
    let (mut times, range) = (Times::default(), seeds(base));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(n, k, Net::Quiet, seed, ms(50));
        let slept = victim(&mut sim);
        sim.nodes[slept].queue = Queue::Host;
        sim.pause(slept);
        sim.run(ms(6000));
        assert_eq!(sim.disagreement(), None, "seed {seed}: while paused");
        times.0.append(&mut sim.gaps);
        sim.mark();
        sim.resume(slept);
        // Every address is requested every 50 ms. Nobody but its one owner may answer.
        for _ in 0..60 {
            sim.run(ms(50));
            for addr in &sim.addrs {
                let answer = |n: &&sim::Node| {
                    n.machine
                        .as_ref()
                        .is_some_and(|m| m.may_answer(addr, sim.now))
                };
                let answers = sim.nodes.iter().filter(answer).count();
                assert_eq!(answers, 1, "seed {seed}: {addr}");
            }
        }
        assert_eq!(sim.disagreement(), None, "seed {seed}: after the pause");
        assert_eq!(sim.wrong_answers, 0, "seed {seed}: answered on waking");
        assert_eq!(
            (sim.moves, sim.nodes[slept].announced),
            (0, 0),
            "seed {seed}: taken back"
        );
        assert_eq!(sim.dup, Duration::ZERO, "seed {seed}");
    }
    times.row(
        &format!("pause 6 s n={n} k={k}"),
        count,
        "wrong ARP answers 0",
    );
    assert!(times.at(99) <= ms(550));
}

#[test]
fn a_node_paused_for_6_s_takes_nothing_and_answers_nothing_on_waking() {
    pause(2, 10, 20);
    pause(3, 10, 30);
    pause(10, 50, 5);
}

#[test]
fn a_pause_too_short_for_a_death_keeps_the_addresses() {
    for seed in seeds(30) {
        let mut sim = Simulation::booted(3, 10, Net::Ideal, seed, ms(50));
        let slept = victim(&mut sim);
        let before = sim.owned(slept);
        sim.pause(slept);
        sim.run(ms(380));
        sim.resume(slept);
        sim.converge(ms(2000), &format!("short pause, seed {seed}"));
        assert_eq!((sim.moves, sim.owned(slept)), (0, before), "seed {seed}");
        assert_eq!(sim.wrong_answers, 0, "seed {seed}");
    }
}

#[test]
fn all_nodes_paused_together_go_on_as_before() {
    let (mut times, range) = (Times::default(), seeds(60));
    let count = range.end;
    for seed in range {
        let n = 2 + usize::try_from(seed % 4).unwrap();
        let mut sim = Simulation::booted(n, 10, Net::Quiet, seed, ms(50));
        let queue = [Queue::Socket, Queue::Host, Queue::None][usize::try_from(seed % 3).unwrap()];
        sim.nodes.iter_mut().for_each(|node| node.queue = queue);
        (0..n).for_each(|i| sim.pause(i));
        sim.run(ms(5000));
        for i in 0..n {
            sim.resume(i);
            let next = sim.rng.up_to(ms(10));
            sim.run(next);
        }
        let took = sim.converge(ms(4000), &format!("all paused, seed {seed}"));
        assert_eq!(sim.moves, 0, "seed {seed}");
        if n <= 4 {
            times.0.push(took);
        }
    }
    times.row("all paused 5 s n=2..4 k=10", count, "0 moves");
    assert!(times.at(99) <= ms(400));
}

#[test]
fn nodes_that_took_an_address_and_then_slept_too_do_not_let_its_owner_go_on_at_once() {
    for seed in seeds(30) {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let queue = [Queue::Socket, Queue::Host, Queue::None][usize::try_from(seed % 3).unwrap()];
        sim.nodes.iter_mut().for_each(|node| node.queue = queue);
        let first = victim(&mut sim);
        sim.pause(first);
        sim.run(ms(6000));
        assert!(sim.moves > 0, "seed {seed}: nobody took them");
        (0..3).for_each(|i| sim.pause(i));
        sim.run(ms(2000));
        (0..3).for_each(|i| sim.resume(i));
        sim.run(ms(400));
        for addr in &sim.addrs {
            assert_eq!(sim.answering(addr), [0; 0], "seed {seed}: {addr}");
        }
        sim.converge(ms(4000), &format!("taken, then all paused, seed {seed}"));
    }
}

#[test]
fn a_lone_node_announces_everything_and_survives_a_pause() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(1, 10, Net::Quiet, seed, ms(50));
        assert_eq!(sim.owned(0), 10);
        sim.pause(0);
        sim.run(ms(3000));
        sim.resume(0);
        let took = sim.converge(ms(2000), "pause alone");
        assert!(took <= ms(20), "seed {seed}: {took:?}");
    }
}

fn agent_restart(n: usize, net: Net, base: u64) {
    let mut moved = 0;
    for seed in seeds(base) {
        let mut sim = Simulation::booted(n, 10, net, seed, ms(50));
        let node = victim(&mut sim);
        sim.stop_agent(node);
        sim.run(ms(1500));
        sim.start(node);
        sim.run(ms(4000));
        sim.converge(ms(3000), &format!("agent restart, seed {seed}"));
        if net == Net::Bad {
            // Both goodbyes may be lost, and then the kernel pings too. That is rare, and not a fault of the protocol.
            moved += u64::from(sim.moves > 0);
            continue;
        }
        assert_eq!(sim.moves, 0, "seed {seed}: moved");
        assert!(sim.gaps.is_empty(), "seed {seed}: {:?}", sim.gaps);
    }
    assert!(
        moved * 50 <= seeds(base).end,
        "{moved} restarts moved something"
    );
    println!(
        "| {:<34} | {:>5} seeds | {moved} with moves",
        format!("agent restart 1.5 s n={n} {net:?}"),
        seeds(base).end
    );
}

#[test]
fn an_agent_restart_of_1500_ms_moves_nothing() {
    agent_restart(2, Net::Quiet, 20);
    agent_restart(3, Net::Quiet, 30);
    agent_restart(5, Net::Bad, 8);
}

fn agent_killed(n: usize, base: u64) {
    for seed in seeds(base) {
        let mut sim = Simulation::booted(n, 10, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        sim.kill_agent(node);
        let away = ms(50) + sim.rng.up_to(ms(1200));
        sim.run(away);
        sim.start(node);
        sim.run(ms(4000));
        sim.converge(ms(3000), &format!("agent killed, seed {seed}"));
        assert_eq!(sim.moves, 0, "seed {seed}: moved after {away:?}");
    }
    println!(
        "| {:<34} | {:>5} seeds | 0 moves",
        format!("agent killed, back in 1.25 s n={n}"),
        seeds(base).end
    );
}

#[test]
fn an_agent_that_is_killed_and_back_within_the_crash_hold_loses_nothing() {
    agent_killed(2, 20);
    agent_killed(3, 30);
}

#[test]
fn the_addresses_of_a_killed_agent_that_stays_away_move() {
    let (mut times, range) = (Times::default(), seeds(20));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        sim.kill_agent(node);
        sim.run(ms(1500));
        assert_eq!(sim.moves, 0, "seed {seed}: moved within the hold");
        sim.converge(ms(1500), &format!("killed for good, seed {seed}"));
        times.0.append(&mut sim.gaps);
    }
    times.row("agent killed for good n=3 k=10", count, "crash hold 2 s");
    assert!(times.at(100) <= ms(2800));
}

#[test]
fn a_node_that_dies_in_the_hold_is_replaced_at_once() {
    let (mut times, range) = (Times::default(), seeds(30));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        sim.stop_agent(node);
        let after = ms(200) + sim.rng.up_to(ms(2000));
        sim.run(after);
        assert_eq!(sim.moves, 0, "seed {seed}");
        sim.crash(node);
        sim.run(ms(300));
        sim.converge(ms(3000), &format!("dies in the hold, seed {seed}"));
        times.0.append(&mut sim.gaps);
    }
    times.row("node dies in the hold n=3 k=10", count, "");
    assert!(times.at(99) <= ms(550));
}

#[test]
fn a_hold_that_expires_hands_over_within_50_ms() {
    let (mut times, range) = (Times::default(), seeds(10));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        sim.stop_agent(node);
        sim.run(ms(9900));
        assert_eq!(sim.moves, 0, "seed {seed}");
        sim.run(ms(200));
        sim.converge(ms(2000), &format!("hold expires, seed {seed}"));
        times.0.append(&mut sim.gaps);
    }
    times.row("hold expires n=3 k=10", count, "");
    assert!(times.at(100) <= ms(50));
}

#[test]
fn nodes_that_start_within_a_second_get_even_loads_and_move_nothing() {
    for (n, k, base) in [(3, 10, 30), (10, 100, 5)] {
        let (mut times, range) = (Times::default(), seeds(base));
        let count = range.end;
        let mut moves = 0;
        for seed in range {
            let mut sim = Simulation::new(n, k, Net::Quiet, seed);
            for i in 0..n {
                let after = sim.rng.up_to(ms(1000));
                sim.start_after(i, after);
            }
            sim.run(ms(1000));
            times
                .0
                .push(sim.converge(ms(4000), &format!("all start, seed {seed}")));
            sim.run(ms(2000));
            assert_eq!(sim.disagreement(), None, "seed {seed}");
            assert!(sim.spread() <= 1, "seed {seed}: {:?}", sim.loads());
            moves += sim.moves;
        }
        times.row(
            &format!("all start in 1 s n={n} k={k}"),
            count,
            &format!("{moves} moves; from 1 s to agreement"),
        );
        assert_eq!(moves, 0);
    }
}

#[test]
fn addresses_that_appear_at_different_times_are_spread_evenly_and_never_move() {
    for (n, k, base) in [(3, 10, 30), (5, 20, 10)] {
        for seed in seeds(base) {
            let mut sim = Simulation::booted(n, 1, Net::Quiet, seed, ms(50));
            let all = sim::addresses(k);
            sim.addrs = all.clone();
            let mut lags: Vec<(Duration, usize)> =
                (0..n).map(|i| (sim.rng.up_to(ms(250)), i)).collect();
            lags.sort_unstable();
            let begin = sim.now;
            for (at, i) in lags {
                let wait = (begin + at).saturating_sub(sim.now);
                sim.run(wait);
                sim.addresses(i, &all);
                sim.set_eligible(i, all.clone());
            }
            sim.converge(ms(3000), &format!("lag, seed {seed}"));
            sim.run(ms(1000));
            assert_eq!(sim.disagreement(), None, "seed {seed}");
            assert!(sim.spread() <= 1, "seed {seed}: {:?}", sim.loads());
            assert_eq!(sim.moves, 0, "seed {seed}");
        }
        println!(
            "| {:<34} | {:>5} seeds | 0 moves, spread <= 1",
            format!("addresses lag 250 ms n={n} k={k}"),
            seeds(base).end
        );
    }
}

#[test]
fn an_endpoint_that_goes_moves_its_address_without_a_gap() {
    let mut dup = Duration::ZERO;
    let range = seeds(30);
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let node = victim(&mut sim);
        let owned: BTreeSet<_> = sim
            .addrs
            .iter()
            .filter(|a| sim.announcers(a) == [node])
            .copied()
            .collect();
        let left: BTreeSet<_> = sim.addrs.difference(&owned).copied().collect();
        sim.set_eligible(node, left);
        sim.converge(ms(3000), &format!("endpoint gone, seed {seed}"));
        sim.run(ms(1500));
        assert_eq!(sim.owned(node), 0, "seed {seed}");
        assert_eq!(sim.moves, owned.len(), "seed {seed}: each moves once");
        assert!(sim.gaps.is_empty(), "seed {seed}: {:?}", sim.gaps);
        dup = dup.max(sim.dup);
    }
    println!(
        "| {:<34} | {count:>5} seeds | gap 0, dup <= {dup:?}",
        "endpoint gone n=3 k=10"
    );
    assert!(dup <= ms(300));
}

#[test]
fn an_address_that_nobody_can_serve_is_withdrawn_after_the_grace_and_taken_up_again() {
    for seed in seeds(10) {
        let mut sim = Simulation::booted(3, 5, Net::Quiet, seed, ms(50));
        let (addr, rest) = (
            *sim.addrs.first().unwrap(),
            sim.addrs.iter().skip(1).copied().collect::<BTreeSet<_>>(),
        );
        sim.set_eligible(0, rest.clone());
        sim.set_eligible(2, rest.clone());
        sim.converge(ms(1000), "only one left");
        sim.set_eligible(1, rest);
        sim.run(ms(900));
        assert_eq!(
            sim.announcers(&addr).len(),
            1,
            "seed {seed}: within the grace"
        );
        sim.run(ms(200));
        assert_eq!(
            sim.announcers(&addr).len(),
            0,
            "seed {seed}: after the grace"
        );
        let all = sim.addrs.clone();
        sim.set_eligible(1, all);
        sim.converge(ms(1000), &format!("served again, seed {seed}"));
        assert_eq!(sim.announcers(&addr), [1], "seed {seed}");
    }
}

#[test]
fn a_link_that_fails_between_two_nodes_moves_nothing() {
    for seed in seeds(20) {
        let mut sim = Simulation::booted(5, 20, Net::Quiet, seed, ms(50));
        let one = victim(&mut sim);
        let other = (one + 1 + usize::try_from(sim.rng.below(4)).unwrap()) % 5;
        sim.cut_link(one, other);
        if seed % 2 == 0 {
            sim.cut_link(other, one);
        }
        sim.run(ms(5000));
        assert_eq!(sim.disagreement(), None, "seed {seed}");
        assert_eq!(sim.moves, 0, "seed {seed}: a living node was declared dead");
    }
    println!(
        "| {:<34} | {:>5} seeds | 0 moves",
        "link lost n=5 k=20",
        seeds(20).end
    );
}

/// Who announces each address, among these nodes.
fn owners(sim: &Simulation, among: impl Fn(usize) -> bool) -> BTreeMap<IpAddr, Vec<usize>> {
    let of = |addr: &IpAddr| {
        let mut nodes = sim.announcers(addr);
        nodes.retain(|i| among(*i));
        (*addr, nodes)
    };
    sim.addrs.iter().map(of).collect()
}

fn partition(n: usize, k: usize, net: Net, base: u64) {
    let (mut heal, mut split, range) = (Times::default(), Times::default(), seeds(base));
    let count = range.end;
    let mut dup = Duration::ZERO;
    for seed in range {
        let mut sim = Simulation::booted(n, k, net, seed, ms(50));
        let cut = 1 + sim.rng.below(n as u64 - 1);
        let groups: Vec<u8> = (0..n as u64).map(|i| u8::from(i < cut)).collect();
        let before = owners(&sim, |_| true);
        sim.partition(&groups);
        split
            .0
            .push(sim.converge(ms(4000), &format!("partition, seed {seed}")));
        sim.run(ms(6000));
        let side = |group: u8| groups.iter().filter(|g| **g == group).count();
        let majority = [0, 1].into_iter().find(|group| side(*group) * 2 > n);
        // An even split has no majority, so the owners from before stay.
        let stay = majority.map_or(before, |group| owners(&sim, |i| groups[i] == group));
        sim.heal();
        sim.mark();
        heal.0
            .push(sim.converge(ms(4000), &format!("heal, seed {seed}")));
        sim.run(ms(3000));
        if net == Net::Quiet {
            assert_eq!(sim.disagreement(), None, "seed {seed}: after the heal");
            assert!(sim.dup <= ms(300), "seed {seed}: {:?}", sim.dup);
        }
        assert_eq!(owners(&sim, |_| true), stay, "seed {seed}: moved");
        dup = dup.max(sim.dup);
    }
    split.row(
        &format!("partition n={n} k={k} {net:?}"),
        count,
        "each side agrees",
    );
    heal.row(
        &format!("heal n={n} k={k} {net:?}"),
        count,
        &format!("dup <= {dup:?}"),
    );
}

#[test]
fn after_a_partition_every_address_stays_where_the_majority_or_else_the_time_before_has_it() {
    partition(2, 10, Net::Quiet, 20);
    partition(3, 10, Net::Quiet, 20);
    partition(5, 20, Net::Quiet, 10);
    partition(5, 10, Net::Bad, 6);
}

#[test]
fn a_node_that_is_cut_off_from_nineteen_finds_that_out_in_two_rounds() {
    let (mut times, range) = (Times::default(), seeds(4));
    let count = range.end;
    for seed in range {
        let mut sim = Simulation::booted(20, 20, Net::Quiet, seed, ms(50));
        let mut groups = vec![0; 20];
        groups[victim(&mut sim)] = 1;
        sim.partition(&groups);
        times
            .0
            .push(sim.converge(ms(5000), &format!("cut off, seed {seed}")));
    }
    times.row("one of 20 cut off k=20", count, "both sides agree");
    assert!(times.at(100) <= ms(1500));
}

#[test]
fn a_claim_to_an_address_that_no_other_node_has_is_confirmed_and_then_quiet() {
    for seed in seeds(5) {
        let mut sim = Simulation::booted(3, 10, Net::Quiet, seed, ms(50));
        let all = sim::addresses(11);
        let only = *all.difference(&sim.addrs).next().unwrap();
        sim.addresses(0, &all);
        sim.set_eligible(0, all);
        sim.run(ms(2000));
        assert_eq!(sim.announcers(&only), [0], "seed {seed}");
        let claim = sim.nodes[0].machine.as_ref().unwrap().owner(&only);
        assert!(!claim.unwrap().provisional, "seed {seed}: {claim:?}");
        let before = sim.sent;
        sim.run(ms(10_000));
        let rate = (sim.sent - before) / 30;
        assert!(
            rate <= 32,
            "seed {seed}: {rate} packets per second and node"
        );
    }
}

#[test]
fn an_idle_cluster_sends_few_packets() {
    let mut sim = Simulation::booted(10, 100, Net::Quiet, 1, ms(50));
    let before = sim.sent;
    sim.run(ms(10_000));
    let rate = (sim.sent - before) / 100;
    println!(
        "| {:<34} | {rate} packets/s sent per node",
        "idle n=10 k=100"
    );
    assert!(rate <= 32, "{rate} packets per second and node");
}
