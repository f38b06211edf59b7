//! Machines that are slow all the time: stalls of 0.2 to 2 s, for 10 to 70% of the time, on one node and on all.
//!
//! There are two kinds of stall. Either a process does not run while its kernel queues what arrives (`SIGSTOP`, a busy
//! processor), or the machine stands still and loses it (an overcommitted hypervisor).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_speaker::ownership::message::Status;

use super::sim::net::Net;
use super::sim::{Agent, Queue, Simulation, ms};
use super::{Times, seeds};

/// The interval at which the simulation is checked.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    One,
    AllInPhase,
    AllOutOfPhase,
}

#[derive(Clone, Copy, Debug)]
struct Slow {
    who: Who,
    stall: Duration,
    /// Percent of the time.
    duty: u64,
    /// What happens to packets during a stall.
    queue: Queue,
    net: Net,
    /// Whether the nodes are slow from their start, or only after they agreed.
    from_start: bool,
}

/// What was observed, summed over all addresses.
#[derive(Clone, Copy, Debug, Default)]
struct Observed {
    /// Time in which the last node to answer for an address was running.
    owned: Duration,
    /// The part of it in which the address was answered.
    answered: Duration,
    /// The longest time in which two nodes answered for one address.
    both: Duration,
    /// ARP answers by a node that just woke, for an address that another node answers for.
    wrong: usize,
    moves: usize,
    /// Nodes that were declared dead while they were alive.
    deaths: usize,
}

impl Observed {
    fn answered_ratio(&self) -> f64 {
        self.answered.as_secs_f64() / self.owned.as_secs_f64().max(1e-9)
    }

    fn add(&mut self, other: Self) {
        self.owned += other.owned;
        self.answered += other.answered;
        self.both = self.both.max(other.both);
        self.wrong += other.wrong;
        self.moves += other.moves;
        self.deaths += other.deaths;
    }
}

/// Pauses and resumes slow nodes, and watches which nodes answer.
struct Watcher {
    slow: Slow,
    /// When each node's pause begins or ends.
    turn: Vec<Duration>,
    owner: BTreeMap<IpAddr, usize>,
    both: BTreeMap<IpAddr, Duration>,
    seen: Observed,
    /// Which node declared which other dead, and in which incarnation.
    deaths: BTreeSet<(usize, String, u64)>,
}

impl Watcher {
    fn new(sim: &mut Simulation, slow: Slow) -> Self {
        let n = sim.nodes.len();
        let period = slow.stall * 100 / u32::try_from(slow.duty).unwrap();
        let same = sim.rng.up_to(period);
        let one = usize::try_from(sim.rng.below(n as u64)).unwrap();
        let mut begin = |i: usize| match slow.who {
            Who::One if i != one => Duration::MAX,
            Who::AllOutOfPhase => sim.now + sim.rng.up_to(period),
            _ => sim.now + same,
        };
        let turn = (0..n).map(&mut begin).collect();
        sim.nodes.iter_mut().for_each(|n| n.queue = slow.queue);
        Self {
            slow,
            turn,
            owner: BTreeMap::new(),
            both: BTreeMap::new(),
            seen: Observed::default(),
            deaths: BTreeSet::new(),
        }
    }

    /// A length within a tenth of `around`. All nodes get the same one if they are slow in phase.
    fn about(&self, sim: &mut Simulation, around: Duration, node: usize) -> Duration {
        if self.slow.who == Who::AllInPhase {
            // Two processors do not wake at the same microsecond.
            return around + ms(node as u64) / 2;
        }
        around * 9 / 10 + sim.rng.up_to(around / 5)
    }

    fn run(&mut self, sim: &mut Simulation, time: Duration) {
        let until = sim.now + time;
        let run = self.slow.stall * u32::try_from(100 - self.slow.duty).unwrap()
            / u32::try_from(self.slow.duty).unwrap();
        while sim.now < until {
            sim.run(SAMPLE_INTERVAL);
            for i in 0..sim.nodes.len() {
                if sim.now < self.turn[i] {
                    continue;
                }
                match sim.nodes[i].agent {
                    Agent::Running => {
                        sim.pause(i);
                        self.turn[i] = sim.now + self.about(sim, self.slow.stall, i);
                    }
                    Agent::Paused => {
                        sim.resume(i);
                        self.turn[i] = sim.now + self.about(sim, run, i);
                    }
                    Agent::Absent => {}
                }
            }
            self.look(sim);
        }
    }

    fn look(&mut self, sim: &Simulation) {
        for addr in &sim.addrs {
            let answering = sim.answering(addr);
            if let Some(last) = answering.last() {
                self.owner.insert(*addr, *last);
            }
            let runs = |i: &usize| sim.nodes[*i].agent == Agent::Running && sim.nodes[*i].up;
            if self.owner.get(addr).is_some_and(runs) {
                self.seen.owned += SAMPLE_INTERVAL;
                self.seen.answered += if answering.is_empty() {
                    Duration::ZERO
                } else {
                    SAMPLE_INTERVAL
                };
            }
            let both = self.both.entry(*addr).or_default();
            *both = if answering.len() > 1 {
                *both + SAMPLE_INTERVAL
            } else {
                Duration::ZERO
            };
            self.seen.both = self.seen.both.max(*both);
        }
        if sim.now.as_millis() % 100 < SAMPLE_INTERVAL.as_millis() {
            for (i, node) in sim.nodes.iter().enumerate() {
                let members = node.machine.iter().flat_map(|m| m.members());
                let dead = members.filter(|m| m.status == Status::Dead);
                self.deaths
                    .extend(dead.map(|m| (i, m.node.to_string(), m.incarnation)));
            }
        }
    }
}

/// Three nodes that are slow for a minute.
fn slow_for_a_minute(slow: Slow, seed: u64) -> Observed {
    let (n, k) = (3, 4);
    let mut sim = if slow.from_start {
        let mut sim = Simulation::new(n, k, slow.net, seed);
        for i in 0..n {
            let after = sim.rng.up_to(ms(50));
            sim.start_after(i, after);
        }
        sim.run(ms(50));
        sim
    } else {
        Simulation::booted(n, k, slow.net, seed, ms(50))
    };
    sim.wrong_answers = 0;
    let mut watcher = Watcher::new(&mut sim, slow);
    watcher.run(&mut sim, ms(60_000));
    for i in 0..n {
        if sim.nodes[i].agent == Agent::Paused {
            sim.resume(i);
        }
    }
    let what = format!("after the minute, seed {seed}, {slow:?}");
    sim.converge(ms(8000), &what);
    sim.run(ms(2000));
    // On a bad network, the latest news may still be under way.
    if slow.net == Net::Quiet {
        assert_eq!(sim.disagreement(), None, "{what}");
    }
    let mut seen = watcher.seen;
    (seen.wrong, seen.moves) = (sim.wrong_answers, sim.moves);
    seen.deaths = watcher.deaths.len();
    seen
}

const STALLS: [u64; 5] = [200, 350, 500, 1000, 2000];
const DUTIES: [u64; 4] = [10, 30, 50, 70];

/// Every stall length at every duty, and one of them on a bad network. The seed decides where packets wait and whether the nodes were
/// slow from their start.
fn every_stall(who: Who) {
    println!("| {who:?}: answered %, false deaths, moves, two announcers (ms), by stall and duty");
    let rows = STALLS.map(|stall| (stall, Net::Quiet));
    for (stall, net) in rows.into_iter().chain([(500, Net::Bad)]) {
        let mut row = String::new();
        for (cell, duty) in (stall / 50..).zip(DUTIES) {
            let mut all = Observed::default();
            for seed in seeds(1) {
                let variant = cell + seed;
                let slow = Slow {
                    who,
                    stall: ms(stall),
                    duty,
                    queue: if variant % 2 == 0 {
                        Queue::Socket
                    } else {
                        Queue::Host
                    },
                    net,
                    from_start: variant / 2 % 2 == 0,
                };
                let seen = slow_for_a_minute(slow, seed);
                let what = format!("seed {seed}, {slow:?}: {seen:?}");
                assert!(seen.owned > Duration::ZERO, "{what}");
                assert!(
                    seen.answered_ratio() >= 0.9,
                    "answered {:.3}; {what}",
                    seen.answered_ratio()
                );
                assert_eq!(seen.wrong, 0, "{what}");
                // A borrower answers until it hears that the VIP has returned (rule 5), and a bad network may lose that message.
                let overlap = if net == Net::Bad && seen.moves > 0 {
                    300
                } else {
                    10
                };
                assert!(seen.both <= ms(overlap), "{what}");
                all.add(seen);
            }
            let (percent, both) = (100.0 * all.answered_ratio(), all.both.as_millis());
            let (deaths, moves) = (all.deaths, all.moves);
            row += &format!(" | {duty}% {percent:5.1} {deaths:>4} {moves:>4} {both:>2}");
        }
        println!("| {stall:>4} ms, {net:?}{row}");
    }
}

#[test]
fn one_slow_node_of_three_costs_no_address_a_tenth_of_its_owners_time() {
    every_stall(Who::One);
}

#[test]
fn three_nodes_that_are_slow_together_answer_nine_tenths_of_the_time_that_they_run() {
    every_stall(Who::AllInPhase);
}

#[test]
fn three_nodes_that_are_slow_by_turns_answer_nine_tenths_of_the_time_that_they_run() {
    every_stall(Who::AllOutOfPhase);
}

#[test]
fn a_machine_that_was_slow_is_replaced_as_quickly_as_ever_after_a_calm_minute() {
    let (mut times, range) = (Times::default(), seeds(5));
    let count = range.end;
    for seed in range {
        let slow = Slow {
            who: Who::AllOutOfPhase,
            stall: ms(500),
            duty: 50,
            queue: Queue::Socket,
            net: Net::Quiet,
            from_start: false,
        };
        let mut sim = Simulation::booted(3, 6, slow.net, seed, ms(50));
        let mut watcher = Watcher::new(&mut sim, slow);
        watcher.run(&mut sim, ms(10_000));
        for i in 0..3 {
            if sim.nodes[i].agent == Agent::Paused {
                sim.resume(i);
            }
        }
        let multiplier =
            |sim: &Simulation, i: usize| sim.nodes[i].machine.as_ref().unwrap().multiplier();
        sim.run(ms(1000));
        assert!((0..3).all(|i| multiplier(&sim, i) > 1), "seed {seed}");
        sim.run(ms(61_000));
        assert!((0..3).all(|i| multiplier(&sim, i) == 1), "seed {seed}");
        sim.converge(ms(2000), &format!("calm again, seed {seed}"));
        sim.mark();
        let dead = super::victim(&mut sim);
        sim.crash(dead);
        sim.run(ms(400));
        sim.converge(ms(2000), &format!("crash after a calm minute, seed {seed}"));
        times.0.append(&mut sim.gaps);
    }
    times.row("crash a minute after slowness n=3", count, "");
    assert!(times.at(99) <= ms(550));
}

#[test]
fn a_slow_node_that_dies_is_replaced_within_its_multiplied_timeout() {
    let (mut times, range) = (Times::default(), seeds(5));
    let count = range.end;
    for seed in range {
        let slow = Slow {
            who: Who::AllOutOfPhase,
            stall: ms(500),
            duty: 50,
            queue: Queue::Socket,
            net: Net::Quiet,
            from_start: false,
        };
        let mut sim = Simulation::booted(3, 6, slow.net, seed, ms(50));
        let mut watcher = Watcher::new(&mut sim, slow);
        watcher.run(&mut sim, ms(10_000));
        let dead = super::victim(&mut sim);
        sim.mark();
        sim.crash(dead);
        watcher.turn[dead] = Duration::MAX;
        watcher.run(&mut sim, ms(6000));
        let others = |i: &usize| *i != dead;
        for addr in &sim.addrs {
            let claims = (0..3)
                .filter(others)
                .filter_map(|i| sim.nodes[i].machine.as_ref());
            for machine in claims {
                let owner = machine.owner(addr).map(|c| c.node.clone());
                assert_ne!(
                    owner.as_ref(),
                    Some(&sim.nodes[dead].name),
                    "seed {seed}: {addr}"
                );
            }
        }
        times.0.append(&mut sim.gaps);
    }
    times.row(
        "crash while all are slow n=3",
        count,
        "stalls among the gaps",
    );
    assert!(times.at(100) <= ms(4000));
}
