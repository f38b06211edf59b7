//! How long addresses are gone when their node dies, in six ways: the time from the death to the first and to the last announcement
//! (gratuitous ARP) of the new owners. A host on the same network records the frames. Run it with `make bench-failover`.
//!
//! `FERROLB_BIN` names another program to measure, such as an earlier version. `FERROLB_ROUNDS` is the number of deaths of each kind,
//! `FERROLB_ADDRESSES` the number of addresses on three nodes, and `FERROLB_TIMER_SCALE` the nodes' `--timer-scale`.
//! `FERROLB_ONLY=cut,killed` chooses kinds of death.
//!
//! Before that, it counts the addresses that move while nobody dies and the processors are overloaded twice, for `FERROLB_OVERLOAD` seconds.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ferrolb_tests::crowd::Crowd;
use ferrolb_tests::settle::settled;
use ferrolb_tests::usage::setting;
use ferrolb_tests::wait;
use nix::sys::signal::Signal;
use serde_json::json;

const SOON: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Death {
    /// The agent stops, and so does everything that it answers.
    Hang,
    /// The machine loses its link. It notices that.
    Link,
    /// The switch passes nothing to it or from it, but its link stays up.
    Cut,
    /// The agent ends, and its machine runs on.
    Kill,
    /// The machine is gone.
    Machine,
    /// The machine freezes with its link up, and the switch answers ARP in its name.
    Freeze,
}

const DEATHS: [(Death, &str); 6] = [
    (Death::Link, "link down"),
    (Death::Cut, "cable cut"),
    (Death::Kill, "agent killed"),
    (Death::Machine, "machine gone"),
    (Death::Hang, "agent hangs"),
    // The last one, because the switch stays as it is.
    (Death::Freeze, "switch answers"),
];

fn main() {
    ferrolb_tests::timers::use_defaults();
    let (rounds, addresses) = (
        setting("FERROLB_ROUNDS", 5),
        setting("FERROLB_ADDRESSES", 500),
    );
    let scale = std::env::var("FERROLB_TIMER_SCALE").ok();
    let extra = Vec::from_iter(scale.iter().map(|scale| format!("--timer-scale={scale}")));
    let seconds = setting("FERROLB_OVERLOAD", 20);
    let moves = overloaded(
        &mut Crowd::new(addresses, &extra),
        Duration::from_secs(seconds as u64),
    );
    println!("{moves} addresses moved in {seconds} s with two busy threads for each processor");
    println!(
        "{}",
        json!({ "overload_s": seconds, "addresses": addresses, "moves": moves })
    );
    let mut crowd = Crowd::new(addresses, &extra);
    println!(
        "{addresses} addresses on 3 nodes; {rounds} deaths of each kind; median, 99th percentile and longest, in ms"
    );
    println!(
        "{:>14} {:>20} {:>20}",
        "", "first announcement", "last announcement"
    );
    let only = std::env::var("FERROLB_ONLY").unwrap_or_default();
    let is_chosen = |(_, name): &(Death, &str)| only.split(',').any(|word| name.contains(word));
    for (death, name) in DEATHS.into_iter().filter(is_chosen) {
        let times: Vec<[u128; 2]> = (0..rounds).map(|_| dies(&mut crowd, death)).collect();
        let [first, last] = [0, 1].map(|of| {
            let mut all: Vec<u128> = times.iter().map(|both| both[of]).collect();
            all.sort_unstable();
            let at = |percent: usize| all[(all.len() * percent / 100).min(all.len() - 1)];
            [at(50), at(99), at(100)]
        });
        let shown = |of: [u128; 3]| of.map(|ms| ms.to_string()).join("/");
        println!("{name:>14} {:>20} {:>20}", shown(first), shown(last));
        let line = json!({ "death": name, "addresses": addresses, "rounds": rounds, "timer_scale": scale, "first_ms": first, "last_ms": last });
        println!("{line}");
    }
}

/// How many addresses move in this time.
fn overloaded(crowd: &mut Crowd, time: Duration) -> usize {
    let (began, busy) = (Instant::now(), AtomicBool::new(true));
    std::thread::scope(|scope| {
        for _ in 0..2 * std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while busy.load(Ordering::Relaxed) {
                    std::hint::spin_loop()
                }
            });
        }
        let mut moves = 0;
        while began.elapsed() < time {
            moves += crowd.calm();
        }
        busy.store(false, Ordering::Relaxed);
        moves
    })
}

/// The node with the most addresses dies and comes back. Returns when its first and its last address were announced by others.
fn dies(crowd: &mut Crowd, death: Death) -> [u128; 2] {
    if death == Death::Freeze {
        crowd.answer_arp();
    }
    crowd.calm();
    let (victim, mac, mut lost) = crowd.fullest();
    let died = Instant::now();
    if death == Death::Freeze {
        crowd.nodes[victim].silence(true);
    }
    let switch = crowd.lan.netns();
    let node = &mut crowd.nodes[victim];
    if matches!(death, Death::Link | Death::Machine) {
        crowd.lan.unplug(&node.host);
    }
    match death {
        Death::Hang => node.agent().unwrap().signal(Signal::SIGSTOP),
        Death::Kill | Death::Machine | Death::Freeze => {
            node.agent().unwrap().kill();
        }
        Death::Cut => switch.ip(&format!("link set {} nomaster\n", node.host.port)),
        Death::Link => {}
    }
    let mut times = Vec::new();
    wait::expect("others announce its addresses", SOON, || {
        for one in crowd.listener.take() {
            if one.mac != mac && one.at > died {
                crowd.owners.insert(one.address, one.mac);
                if let Some(at) = lost.iter().position(|address| *address == one.address) {
                    lost.swap_remove(at);
                    times.push((one.at - died).as_millis());
                }
            }
        }
        match lost.len() {
            0 => Ok(()),
            some => Err(format!("{some} are missing")),
        }
    });
    switch.ip(&format!("link set {} master br0 up\n", node.host.port));
    if death == Death::Freeze {
        node.silence(false);
    }
    if !matches!(death, Death::Link | Death::Cut) {
        // An agent that went on after it hung would raise its local health multiplier, and its next death would take longer.
        node.agent().unwrap().kill();
        node.start_agent(&crowd.setup);
    }
    settled(&crowd.nodes, &crowd.setup, &[]).unwrap();
    [*times.first().unwrap(), *times.last().unwrap()]
}
